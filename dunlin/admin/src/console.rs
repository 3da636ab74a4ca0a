//! The routes about single clients: users, connections, errors, live traces and explanations.
//! [`admin_core::console`] decides.

pub(super) mod evidence;

use std::collections::BTreeSet;

use admin_core::console::search::Located;
use admin_core::console::subscribers::{ChannelPart, Subscribers};
use admin_core::console::verdict::Case;
use admin_core::console::{Cursor, Survey, prefixed_names};
use admin_core::routes;
use admin_core::wire::admin_request::Inquiry;
use admin_core::wire::admin_request::Wanted;
use admin_core::wire::admin_request::{AdminRequest, MissingPeer, Peer, PeerRole};
use admin_core::wire::api::console::{Clients, Errors, Explanation, Trace, Unanswered, WITHIN_S};
use apps_core::edit::Refusal;
use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use proto::channel::{Alphabet, ChannelKey, ChannelName};
use proto::console::traces::Poll;
use proto::console::{Connection, Subject};
use proto::id::{AppId, ConnectionId, GatewayRef};
use proto::inspection::{Answer, Question};
use proto::mastodon;
use proto::time::UnixTime;

use super::admin_requests::{self, QUICK};
use super::inspect::answer;
use super::parameters::{Call, Parameters};
use super::router::{EarlyResponse, Routes};
use super::{Admin, Role};

/// One request of an operator, with its query.
struct Lookup {
    admin: Admin,
    parameters: Parameters,
    /// Whether the operator has the scope `content:read`.
    may_read: bool,
}

impl FromRequestParts<Admin> for Lookup {
    type Rejection = EarlyResponse;

    async fn from_request_parts(parts: &mut Parts, admin: &Admin) -> Result<Self, EarlyResponse> {
        let call = Call::from_request_parts(parts, admin).await?;
        Ok(Self {
            parameters: call.query()?,
            may_read: call.may_read(),
            admin: call.admin,
        })
    }
}

pub(super) fn add_to(router: &mut Routes) {
    router.json(&routes::INSPECT_USER, user);
    router.json(&routes::INSPECT_CONNECTION, connection);
    router.json(&routes::INSPECT_CLIENTS, sample);
    router.json(&routes::INSPECT_SUBSCRIBERS, subscribers);
    router.json(&routes::INSPECT_LAGGING, lagging);
    router.json(&routes::INSPECT_LARGEST, largest);
    router.json(&routes::INSPECT_ERRORS, errors);
    router.json(&routes::TRACE, trace);
    router.json(&routes::EXPLAIN, explain);
}

async fn user(call: Lookup) -> Result<Clients, Refusal> {
    let subject = call.user(call.parameters.required("id")?)?;
    call.check_app().await?;
    let mut survey = call.clients(&subject, None).await?;
    survey.add_dead(
        call.admin.journal.borrow().entries(),
        UnixTime::now().millis(),
    );
    Ok(survey.into_clients())
}

async fn connection(call: Lookup) -> Result<Clients, Refusal> {
    let subject = Subject::Connection(call.parameters.required("id")?);
    Ok(call.clients(&subject, None).await?.into_clients())
}

async fn sample(call: Lookup) -> Result<Clients, Refusal> {
    let inquiry = Inquiry::Sample(call.parameters.optional("app")?);
    call.check_app().await?;
    let gateways = call.gateways(&Subject::All).await?;
    Ok(call.survey(gateways, inquiry).await.into_sample())
}

/// Asks all gateways, because an owner knows no connection, and the owner for its rules.
async fn subscribers(call: Lookup) -> Result<Subscribers, Refusal> {
    let expected = || (400, "expected app and channel".to_owned());
    let key = call.channel()?.ok_or_else(expected)?;
    call.check_app().await?;
    let admin = &call.admin;
    let mut processes = call.gateways(&Subject::All).await?;
    let mut owner = None;
    if matches!(admin.role, Role::Node | Role::Gateway) {
        let name = match answer(admin, Question::Channel { key: key.clone() }).await {
            Answer::Channel(info) => info.owner.id,
            Answer::NotOwner { owner } => owner.id,
            other => return Err(admin_requests::unanswered(other)),
        };
        processes.insert(Peer {
            role: PeerRole::Node,
            name: owner.insert(name.to_string()).clone(),
        });
    }
    let admin_request = AdminRequest::Inquiry(Inquiry::Channel(key));
    let (parts, missing) =
        admin_requests::ask_all::<ChannelPart>(admin, processes, admin_request, QUICK).await;
    let parts = parts.into_iter().map(|(peer, part)| (peer.name, part));
    let mut all = Subscribers::of(owner.as_deref(), parts.collect(), unanswered(missing));
    if !call.may_read {
        all.connections.iter_mut().for_each(Connection::redact);
    }
    Ok(all)
}

fn unanswered(missing: Vec<MissingPeer>) -> Vec<Unanswered> {
    let named = missing.into_iter().map(|missing| Unanswered {
        name: missing.peer.name,
        why: missing.why,
    });
    named.collect()
}

async fn lagging(call: Lookup) -> Result<Clients, Refusal> {
    let inquiry = Inquiry::Lagging(call.parameters.optional("app")?);
    let gateways = call.gateways(&Subject::All).await?;
    Ok(call.survey(gateways, inquiry).await.into_clients())
}

async fn largest(call: Lookup) -> Result<Clients, Refusal> {
    let inquiry = Inquiry::Largest(call.parameters.optional("app")?);
    let gateways = call.gateways(&Subject::All).await?;
    Ok(call
        .survey(gateways, inquiry)
        .await
        .into_clients_by(Connection::subscriptions))
}

async fn errors(call: Lookup) -> Result<Errors, Refusal> {
    let inquiry = Inquiry::Errors(call.parameters.optional("app")?);
    let gateways = call.gateways(&Subject::All).await?;
    Ok(call.survey(gateways, inquiry).await.into_errors())
}

async fn trace(call: Lookup) -> Result<Trace, Refusal> {
    let subject = match (
        call.client()?,
        call.channel()?,
        call.parameters.optional("all")?,
    ) {
        (Some(client), None, None) => client,
        (None, Some(key), None) => Subject::Channel(key),
        (None, None, Some(true)) if call.admin.role == Role::Dev => Subject::All,
        (None, None, Some(true)) => {
            return Err((
                403,
                "only `dunlin dev` traces everything; name a user, a connection or a channel"
                    .into(),
            ));
        }
        _ => {
            return Err((
                400,
                "expected exactly one of user, connection, channel and all=true".into(),
            ));
        }
    };
    let now = UnixTime::now().millis();
    let cursor = match call.parameters.optional("cursor")? {
        Some(cursor) => cursor,
        None => {
            call.check_app().await?;
            Cursor {
                trace: proto::random::number(),
                number: 0,
                started_at: now,
            }
        }
    };
    if cursor.ends_in_s(now) == 0 {
        return Ok(Survey::default().into_trace(cursor, now));
    }
    let mut processes = call.gateways(&subject).await?;
    processes.extend(admin_requests::peers(&call.admin, Question::Nodes).await?);
    let Cursor { trace, number, .. } = cursor;
    let inquiry = Inquiry::Trace(Poll {
        trace,
        number,
        subject,
    });
    Ok(call
        .survey(processes, inquiry)
        .await
        .into_trace(cursor, now))
}

async fn explain(call: Lookup) -> Result<Explanation, Refusal> {
    let (Some(subject), Some(key)) = (call.client()?, call.channel()?) else {
        return Err((400, "expected app, channel, and user or connection".into()));
    };
    let Lookup {
        admin, parameters, ..
    } = &call;
    let at = parameters.optional("at")?;
    let wanted = match (
        parameters.optional("position")?,
        at,
        parameters.optional("within_s")?,
    ) {
        (None, None, None) => Wanted::Latest,
        (Some(position), _, None) => position,
        (None, Some(at), within_s) => Wanted::Nearest {
            at,
            within: u64::from(within_s.unwrap_or(WITHIN_S)) * 1_000,
        },
        _ => return Err((400, "within_s needs at, and no position".into())),
    };
    // In this order, each step also covers what has happened during the one before.
    let (located, elsewhere) = tokio::join!(
        locate(admin, &key, wanted),
        locate_elsewhere(admin, &key, wanted)
    );
    let located = match located {
        Err((500.. | 409, why)) => Located::Unreadable(why),
        located => at.into_iter().fold(located?, Located::published_at),
    };
    let survey = call.clients(&subject, Some(key.clone())).await?;
    let journal = admin.with_view(|seen| seen.journal.to_vec()).await;
    let now = UnixTime::now().millis();
    let has_crashed = admin.admin_requests.sources.may_have_lost(&key);
    Ok(Case {
        now,
        subject,
        key,
        wanted,
        located,
        elsewhere,
        survey,
        journal,
        has_one_clock: matches!(admin.role, Role::Dev | Role::Server),
        has_crashed,
    }
    .explain())
}

async fn locate(admin: &Admin, key: &ChannelKey, wanted: Wanted) -> Result<Located, Refusal> {
    let gateway = admin_requests::gateway_of(admin, &key.app).await?;
    let admin_request = AdminRequest::Inquiry(Inquiry::Locate(key.clone(), wanted));
    admin_requests::parse(admin_requests::ask(admin, &gateway, admin_request).await?)
}

/// Searches the channels to which a backend publishes if it has the wrong prefix. They only add advice,
/// so the answer does not wait long for them.
async fn locate_elsewhere(
    admin: &Admin,
    key: &ChannelKey,
    wanted: Wanted,
) -> Vec<(ChannelName, Located)> {
    if matches!(wanted, Wanted::Position(..)) || key.app == mastodon::app() {
        return Vec::new();
    }
    let searches = prefixed_names(key).into_iter().map(|other| async move {
        let located = match tokio::time::timeout(QUICK, locate(admin, &other, wanted)).await {
            Ok(result) => result.unwrap_or_else(|(_, why)| Located::Unreadable(why)),
            Err(_) => Located::Unreadable("no answer in time".into()),
        };
        (other.channel, located)
    });
    futures_util::future::join_all(searches).await
}

impl Lookup {
    fn user(&self, id: String) -> Result<Subject, Refusal> {
        self.check_scope()?;
        Ok(Subject::User(self.parameters.required("app")?, id.into()))
    }

    fn client(&self) -> Result<Option<Subject>, Refusal> {
        match (
            self.parameters.optional("user")?,
            self.parameters.optional("connection")?,
        ) {
            (Some(_), Some(_)) => Err((400, "expected user or connection, not both".into())),
            (Some(user), None) => self.user(user).map(Some),
            (None, connection) => Ok(connection.map(Subject::Connection)),
        }
    }

    fn channel(&self) -> Result<Option<ChannelKey>, Refusal> {
        let Some(name) = self.parameters.optional::<String>("channel")? else {
            return Ok(None);
        };
        let channel = ChannelName::new(&name, Alphabet::Wide)
            .map_err(|error| (400, format!("channel: {error}")))?;
        let app = self.parameters.required("app")?;
        // Operators of Mastodon know the names in Redis.
        let timeline = name
            .strip_prefix("timeline:")
            .filter(|_| app == mastodon::app());
        let channel = timeline.and_then(mastodon::channel).unwrap_or(channel);
        Ok(Some(ChannelKey { app, channel }))
    }

    fn check_scope(&self) -> Result<(), Refusal> {
        self.admin.check_content(self.may_read, "looking up a user")
    }

    /// A mistyped app must not look like an app without clients. Other errors show in the survey.
    async fn check_app(&self) -> Result<(), Refusal> {
        let Some(app) = self.parameters.optional::<AppId>("app")? else {
            return Ok(());
        };
        let admin = &self.admin;
        let refusal = match admin.role {
            Role::Node => admin_requests::gateway_of(admin, &app).await.err(),
            _ => admin_requests::ask(
                admin,
                &admin_requests::own(admin),
                AdminRequest::Serves(app),
            )
            .await
            .err(),
        };
        refusal
            .filter(|(status, _)| *status == 404)
            .map_or(Ok(()), Err)
    }

    /// The gateways that may know a subject. The id of a connection shows its gateway, unless that
    /// has ended or has got a new incarnation.
    async fn gateways(&self, subject: &Subject) -> Result<BTreeSet<Peer>, Refusal> {
        if let (Subject::Connection(connection), Role::Node | Role::Gateway) =
            (subject, self.admin.role)
            && let Answer::Gateways(all) = answer(&self.admin, Question::Gateways).await
        {
            let mut all = all.into_iter().map(|info| GatewayRef {
                id: info.name,
                incarnation: info.incarnation,
            });
            if let Some(own) =
                all.find(|gateway| ConnectionId::gateway_half(gateway) == connection.gateway)
            {
                return Ok([Peer {
                    role: PeerRole::Gateway,
                    name: own.id.to_string(),
                }]
                .into());
            }
        }
        admin_requests::peers(&self.admin, Question::Gateways).await
    }

    async fn clients(
        &self,
        subject: &Subject,
        only: Option<ChannelKey>,
    ) -> Result<Survey, Refusal> {
        let gateways = self.gateways(subject).await?;
        let mut survey = self
            .survey(gateways, Inquiry::Clients(subject.clone(), only))
            .await;
        if !survey.unanswered.is_empty() {
            let followers = self.gateways_of_user(subject).await.unwrap_or_default();
            for silent in survey
                .unanswered
                .iter_mut()
                .filter(|silent| followers.contains(&silent.name))
            {
                silent.why +=
                    "; the user's owner lists this gateway, so the user may be connected there";
            }
        }
        Ok(survey)
    }

    /// The gateways that follow the channel of a user, according to its owner.
    async fn gateways_of_user(&self, subject: &Subject) -> Option<Vec<String>> {
        let Subject::User(app, user) = subject else {
            return None;
        };
        let key = ChannelKey {
            app: app.clone(),
            channel: ChannelName::of_user(user).ok()?,
        };
        let asked = tokio::time::timeout(QUICK, answer(&self.admin, Question::Channel { key }));
        let Ok(Answer::Channel(info)) = asked.await else {
            return None;
        };
        Some(
            info.state?
                .followers
                .iter()
                .map(|(gateway, _)| gateway.id.to_string())
                .collect(),
        )
    }

    async fn survey(&self, processes: BTreeSet<Peer>, inquiry: Inquiry) -> Survey {
        let (replies, missing) = admin_requests::ask_all(
            &self.admin,
            processes,
            AdminRequest::Inquiry(inquiry),
            QUICK,
        )
        .await;
        let mut survey = Survey::default();
        for (peer, evidence) in replies {
            survey.add(peer.name, evidence, self.may_read);
        }
        survey.unanswered = unanswered(missing);
        survey
    }
}
