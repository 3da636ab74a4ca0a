//! The reply of this process to an inquiry.

use std::ops::ControlFlow;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use admin_core::console::rules;
use admin_core::console::search::{Located, Search};
use admin_core::console::subscribers::ChannelPart;
use admin_core::console::{
    Evidence, ROWS_MAX, SAMPLE_MAX, UNIDENTIFIED_MAX, prefixed_names, survives_crash,
};
use admin_core::wire::admin_request::Inquiry;
use admin_core::wire::admin_request::{Reply, not_understood};
use apps_core::edit::Refusal;
use gateway::Recorder;
use gateway::core::worker::{Selection, Subscribers};
use proto::channel::ChannelKey;
use proto::console::traces::{Poll, TRACES_MAX};
use proto::console::{Connection, Subject};
use proto::inspection::{Answer, Question};
use proto::message::{QueryAnswer, QueryKind};
use proto::namespace::Namespaces;
use proto::time::UnixTime;
use runtime::conditions::{self, of_nodes};
use serde_json::json;

use crate::admin_requests::GatewayHandles;
use crate::channels::owners::Owners;
use crate::inspect::answer;
use crate::reporter::Parts;
use crate::{Admin, Role, revoking};

/// The parts of this process that have evidence.
#[derive(Default)]
pub(crate) struct Sources {
    gateway: OnceLock<Arc<gateway::Metrics>>,
    node: OnceLock<(Arc<node::Metrics>, Namespaces)>,
    /// It stays set when the condition `server_crashed` has ended.
    pub(crate) has_crashed: AtomicBool,
}

impl Sources {
    pub(crate) fn set(&self, parts: &Parts) {
        if let Some(part) = &parts.gateway {
            self.gateway.get_or_init(|| Arc::clone(&part.metrics));
        }
        if let Some(part) = &parts.node {
            self.node
                .get_or_init(|| (Arc::clone(&part.metrics), part.namespaces.clone()));
        }
    }

    /// Whether a crash of this server may have lost a channel.
    pub(crate) fn may_have_lost(&self, key: &ChannelKey) -> bool {
        let is_truncated =
            (conditions::current().iter()).any(|it| it.name == of_nodes::LOG_TRUNCATED.name);
        let survives = (self.node.get())
            .is_some_and(|(_, namespaces)| survives_crash(namespaces, key, is_truncated));
        self.has_crashed.load(Ordering::Relaxed) && !survives
    }

    pub(crate) fn recorder(&self) -> Result<&Recorder, Refusal> {
        let metrics = self
            .gateway
            .get()
            .ok_or((503, "this process has no gateway".to_owned()))?;
        Ok(&metrics.recorder)
    }

    async fn trace(&self, poll: &Poll) -> Result<Evidence, Refusal> {
        let of_gateway = match self.gateway.get() {
            Some(metrics) => Some(metrics.recorder.poll(poll).await),
            None => None,
        };
        let of_node = self
            .node
            .get()
            .map(|(metrics, _)| metrics.traces.poll(poll));
        let mut evidence = Evidence::default();
        for batch in of_gateway.into_iter().chain(of_node) {
            let batch = batch.ok_or_else(|| {
                (
                    503,
                    format!(
                        "it has {TRACES_MAX} traces already, or the cursor belongs to another trace"
                    ),
                )
            })?;
            evidence.events.extend(batch.events);
            evidence.left_out += batch.left_out;
            evidence.is_first |= batch.is_first;
        }
        Ok(evidence)
    }
}

pub(crate) async fn reply(
    admin: &Admin,
    gateway: Result<&GatewayHandles, Refusal>,
    inquiry: Inquiry,
) -> Reply {
    let sources = &admin.admin_requests.sources;
    let evidence = match inquiry {
        Inquiry::Clients(subject, only) => Evidence {
            restrictions: match (&subject, gateway) {
                (Subject::User(app, user), Ok(gateway)) => {
                    revoking::restrictions(gateway, app, user)
                }
                _ => None,
            },
            ..clients(sources.recorder()?, subject, only).await?
        },
        Inquiry::Lagging(app) => connections(sources.recorder()?, Selection::Lagging(app)).await?,
        Inquiry::Largest(app) => connections(sources.recorder()?, Selection::Largest(app)).await?,
        Inquiry::Errors(app) => {
            let (groups, left_out) = sources.recorder()?.record().errors(app.as_ref(), ROWS_MAX);
            Evidence {
                groups,
                left_out: left_out as u64,
                ..Evidence::default()
            }
        }
        Inquiry::Trace(poll) if poll.subject == Subject::All && admin.role != Role::Dev => {
            return Err(not_understood());
        }
        Inquiry::Trace(poll) => sources.trace(&poll).await?,
        Inquiry::Locate(key, wanted) => {
            let gateway = gateway?;
            Owners::of(admin, gateway, &key.app)?;
            let latest = match answer(admin, Question::Latest { key: key.clone() }).await {
                Answer::Latest(excerpts) => excerpts,
                _ => Vec::new(),
            };
            let search = Search::new(gateway.app(&key.app).as_deref(), key, wanted, latest);
            return Ok(json!(locate(&gateway.inspector, search).await?));
        }
        Inquiry::Sample(app) => {
            let found = sources
                .recorder()?
                .connections(&Selection::Any(app), SAMPLE_MAX)
                .await;
            Evidence {
                connections: found.ok_or_else(stopping)?.0,
                ..Evidence::default()
            }
        }
        Inquiry::Channel(key) => return Ok(json!(channel(admin, gateway.ok(), key).await?)),
        Inquiry::Counts(keys) => return Ok(json!(counts(sources.recorder()?, keys).await?)),
    };
    Ok(json!(evidence))
}

async fn connections(recorder: &Recorder, selection: Selection) -> Result<Evidence, Refusal> {
    let found = recorder.connections(&selection, ROWS_MAX).await;
    let (connections, left_out) = found.ok_or_else(stopping)?;
    Ok(Evidence {
        connections,
        left_out: left_out as u64,
        started_at: recorder.started_at().millis(),
        at: Some(UnixTime::now().millis()),
        ..Evidence::default()
    })
}

async fn clients(
    recorder: &Recorder,
    subject: Subject,
    only: Option<ChannelKey>,
) -> Result<Evidence, Refusal> {
    let mut evidence = connections(recorder, Selection::Of(subject.clone(), only.clone())).await?;
    if let Some(key) = &only {
        let publishes = recorder.publishes().of(&key.app);
        evidence.add_publishes(&subject, key, publishes);
        if matches!(subject, Subject::User(..)) {
            let (listed, further) = subscribers(recorder, key, true, UNIDENTIFIED_MAX).await?;
            (evidence.unidentified, evidence.has_more_unidentified) = (listed, further > 0);
        }
        if evidence
            .connections
            .iter()
            .all(|open| open.channels.is_empty())
        {
            add_similar(&mut evidence, recorder, &subject, key).await?;
        }
    }
    evidence.add_record(&recorder.record(), &subject, only.as_ref());
    Ok(evidence)
}

/// Looks at the other channels of the subject. Without a connection of it, any subscriber may be it.
async fn add_similar(
    evidence: &mut Evidence,
    recorder: &Recorder,
    subject: &Subject,
    key: &ChannelKey,
) -> Result<(), Refusal> {
    let names: Vec<_> = if !evidence.connections.is_empty() {
        let own = connections(recorder, Selection::Of(subject.clone(), None)).await?;
        let channels = own.connections.into_iter().flat_map(|open| open.channels);
        channels.map(|subscription| subscription.name).collect()
    } else if matches!(subject, Subject::User(..)) && evidence.unidentified.is_empty() {
        let mut names = Vec::new();
        for other in prefixed_names(key) {
            let (_, unidentified) = subscribers(recorder, &other, true, 0).await?;
            names.extend((unidentified > 0).then(|| other.channel.into()));
        }
        names
    } else {
        Vec::new()
    };
    evidence.add_similar(key, names.iter());
    Ok(())
}

async fn subscribers(
    recorder: &Recorder,
    key: &ChannelKey,
    are_unidentified: bool,
    most: usize,
) -> Result<(Vec<Connection>, usize), Refusal> {
    let wanted = Subscribers {
        key: key.clone(),
        are_unidentified,
        most,
    };
    let found = recorder.subscribers(vec![wanted]).await;
    found.and_then(|mut found| found.pop()).ok_or_else(stopping)
}

async fn counts(recorder: &Recorder, keys: Vec<ChannelKey>) -> Result<Vec<usize>, Refusal> {
    let wanted = keys.into_iter().map(|key| Subscribers {
        key,
        are_unidentified: false,
        most: 0,
    });
    let found = recorder
        .subscribers(wanted.collect())
        .await
        .ok_or_else(stopping)?;
    Ok(found.into_iter().map(|(_, count)| count).collect())
}

async fn channel(
    admin: &Admin,
    gateway: Option<&GatewayHandles>,
    key: ChannelKey,
) -> Result<ChannelPart, Refusal> {
    let (sources, mut part) = (&admin.admin_requests.sources, ChannelPart::default());
    if let Some((_, namespaces)) = sources.node.get() {
        part.owner_rules = rules::at_owner(namespaces, &key, admin.role != Role::Node);
    }
    if let Some((gateway, metrics)) = gateway.zip(sources.gateway.get()) {
        let (listed, further) = subscribers(&metrics.recorder, &key, false, SAMPLE_MAX).await?;
        part.subscribers = (listed.len() + further) as u64;
        part.connections = listed;
        part.clients = metrics.read().clients;
        let app = gateway.app(&key.app);
        if app.is_some() || key.app == proto::mastodon::app() {
            part.gateway_rules = rules::at_gateway(
                app.as_deref(),
                &gateway.namespace_rules(),
                &key,
                admin.role != Role::Gateway,
            );
        }
    }
    Ok(part)
}

fn stopping() -> Refusal {
    (503, "it is stopping".into())
}

async fn locate(inspector: &gateway::Inspector, mut search: Search) -> Result<Located, Refusal> {
    loop {
        let page = match inspector.query(None, QueryKind::Read(search.read())).await {
            Ok(QueryAnswer::History(page)) => page,
            Ok(_) => return Err(not_understood()),
            Err(code) => return Ok(Located::Unreadable(code.to_string())),
        };
        if let ControlFlow::Break(located) = search.receive(&page) {
            return Ok(located);
        }
    }
}
