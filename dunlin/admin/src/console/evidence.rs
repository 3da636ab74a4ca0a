//! The reply of this process to an inquiry.

use std::ops::ControlFlow;
use std::sync::{Arc, OnceLock};

use admin_core::console::search::{Located, Search};
use admin_core::console::verdict::in_channel;
use admin_core::console::{Evidence, Inquiry, ROWS_MAX};
use admin_core::errand::{Reply, not_understood};
use apps_core::edit::Refusal;
use gateway::Recorder;
use gateway::core::worker::Selection;
use proto::channel::ChannelKey;
use proto::console::traces::{Poll, TRACES_MAX};
use proto::console::{Event, Subject};
use proto::message::{QueryAnswer, QueryKind};
use serde_json::json;

use crate::channels::owners::Owners;
use crate::errands::GatewayHandles;
use crate::reporter::Parts;
use crate::{Admin, Role};

/// Most events of a channel that belong to no user.
const ANONYMOUS_MAX: usize = 16;
/// Refused tokens among these events. They concern no particular channel.
const TOKENS_MAX: usize = 3;

/// The parts of this process that have evidence.
#[derive(Default)]
pub(crate) struct Sources {
    gateway: OnceLock<Arc<gateway::Metrics>>,
    node: OnceLock<Arc<node::Metrics>>,
}

impl Sources {
    pub(crate) fn set(&self, parts: &Parts) {
        if let Some(part) = &parts.gateway {
            self.gateway.get_or_init(|| Arc::clone(&part.metrics));
        }
        if let Some(part) = &parts.node {
            self.node.get_or_init(|| Arc::clone(&part.metrics));
        }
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
        let of_node = self.node.get().map(|metrics| metrics.traces.poll(poll));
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
    let sources = &admin.errands.sources;
    let evidence = match inquiry {
        Inquiry::Clients(subject, only) => clients(sources.recorder()?, subject, only).await?,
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
            return Ok(json!(
                locate(&gateway.inspector, Search::new(key, wanted)).await?
            ));
        }
    };
    Ok(json!(evidence))
}

async fn connections(recorder: &Recorder, selection: Selection) -> Result<Evidence, Refusal> {
    let found = recorder.connections(&selection, ROWS_MAX).await;
    let (connections, left_out) = found.ok_or((503, "it is stopping".to_owned()))?;
    Ok(Evidence {
        connections,
        left_out: left_out as u64,
        started_at: recorder.started_at().millis(),
        ..Evidence::default()
    })
}

async fn clients(
    recorder: &Recorder,
    subject: Subject,
    only: Option<ChannelKey>,
) -> Result<Evidence, Refusal> {
    // The record comes second, so that it has each connection that closes during the search.
    let mut evidence = connections(recorder, Selection::Of(subject.clone(), only.clone())).await?;
    let open = evidence
        .connections
        .iter()
        .filter_map(|connection| connection.id.parse().ok());
    let record = recorder.record();
    let own = record.find(&subject, open.collect());
    let narrow = |event: &&Event| {
        only.as_ref()
            .map_or_else(|| Some(Event::clone(event)), |key| in_channel(event, key))
    };
    let mut rest = own.iter();
    evidence.events = rest.by_ref().filter_map(narrow).take(ROWS_MAX).collect();
    evidence.left_out += rest.len() as u64;
    if let Some(key) = &only {
        let anonymous = record
            .anonymous(key)
            .into_iter()
            .chain(record.refused_tokens(&key.app).into_iter().take(TOKENS_MAX))
            .filter(|event| !evidence.events.contains(event));
        evidence.anonymous = anonymous.take(ANONYMOUS_MAX).cloned().collect();
        evidence
            .connections
            .retain(|connection| connection.app == key.app.as_str());
        evidence.horizon = record.horizon(&key.app);
    }
    Ok(evidence)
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
