//! Sends and performs [admin requests](admin_core::wire::admin_request). A process with a gateway performs its own, and
//! a node asks over the bus.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use admin_core::stats::outcomes::Outcomes;
use admin_core::wire::admin_request::{
    AdminRequest, Fragment, MissingPeer, Peer, PeerRole, Replies, Reply, Request, not_understood,
};
use admin_core::wire::messages::AdminMessage;
use apps_core::edit::Refusal;
use proto::app::{App, Apps};
use proto::console::Subject;
use proto::id::AppId;
use proto::inspection::{Answer, Question};
use proto::rules::NamespaceRules;
use proto::subject::Address;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::sync::{Semaphore, watch};
use tokio::time::timeout;

use super::channels::owners::Owners;
use super::console::evidence::{self, Sources};
use super::inspect::answer;
use super::reporter::GatewayPart;
use super::{Admin, Role, bundle, differences, revoking, usage};

/// Maximum time for an admin request that needs no other process.
pub(super) const QUICK: Duration = Duration::from_secs(2);
/// Maximum time for an admin request that needs owners; longer than a publish can take.
const SLOW: Duration = Duration::from_secs(7);
/// Most admin requests that a process performs at once. It refuses further ones.
const RUNNING_MAX: usize = 32;

/// What a process needs for its admin requests.
pub struct AdminRequests {
    pub(super) configuration: OnceLock<Value>,
    gateway: OnceLock<GatewayHandles>,
    pub(super) sources: Sources,
    outcomes: Mutex<Outcomes>,
    running: Semaphore,
    /// One bundle is made at a time, because it is held in memory.
    pub(super) bundling: Semaphore,
}

pub(super) struct GatewayHandles {
    pub(super) inspector: gateway::Inspector,
    pub(super) admission: gateway::SharedAdmission,
    pub(super) apps: watch::Receiver<Arc<Apps>>,
    pub(super) serves_mastodon: bool,
    namespace_rules: watch::Receiver<Arc<NamespaceRules>>,
    /// The port for clients, and whether it has TLS.
    pub(super) port: (u16, bool),
}

impl GatewayHandles {
    /// The rules of channels in force.
    pub(super) fn namespace_rules(&self) -> Arc<NamespaceRules> {
        Arc::clone(&self.namespace_rules.borrow())
    }

    /// The app with exactly this id.
    pub(super) fn app(&self, id: &AppId) -> Option<Arc<App>> {
        let app = self.apps.borrow().by_id(id.as_str()).cloned();
        app.filter(|app| app.id == *id)
    }
}

impl Default for AdminRequests {
    fn default() -> Self {
        Self {
            configuration: OnceLock::new(),
            gateway: OnceLock::new(),
            sources: Sources::default(),
            outcomes: Mutex::default(),
            running: Semaphore::new(RUNNING_MAX),
            bundling: Semaphore::new(1),
        }
    }
}

impl AdminRequests {
    /// Keeps the settings for support bundles. They must mask their secrets when they are serialised.
    pub fn set_configuration(&self, config: &impl Serialize) {
        let settings = serde_json::to_value(config);
        let _ = self
            .configuration
            .set(settings.unwrap_or_else(|error| json!({ "error": error.to_string() })));
    }

    /// Lets the process perform the admin requests of a gateway.
    pub fn set_gateway(&self, part: &GatewayPart) {
        let _ = self.gateway.set(GatewayHandles {
            inspector: part.inspector.clone(),
            admission: part.admission.clone(),
            apps: part.apps.clone(),
            serves_mastodon: part.mastodon.is_some(),
            namespace_rules: part.namespace_rules.clone(),
            port: (part.port, part.has_tls),
        });
    }

    /// The recent requests at the gateway, which the reporter keeps up to date.
    pub(super) fn outcomes(&self) -> MutexGuard<'_, Outcomes> {
        self.outcomes.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// This process.
pub(super) fn own(admin: &Admin) -> Peer {
    let role = match admin.role {
        Role::Node => PeerRole::Node,
        Role::Gateway => PeerRole::Gateway,
        Role::Dev | Role::Server => PeerRole::Server,
    };
    Peer {
        role,
        name: admin.name().into(),
    }
}

/// The processes in the answer to `Question::Gateways` or `Question::Nodes`.
pub(super) async fn peers(admin: &Admin, question: Question) -> Result<BTreeSet<Peer>, Refusal> {
    let me = own(admin);
    if me.role == PeerRole::Server {
        return Ok([me].into());
    }
    let peer = |role, name: &str| Peer {
        role,
        name: name.into(),
    };
    match answer(admin, question).await {
        Answer::Gateways(all) => Ok(all
            .iter()
            .map(|one| peer(PeerRole::Gateway, one.name.as_str()))
            .collect()),
        Answer::Nodes(all) => Ok(all
            .iter()
            .map(|one| peer(PeerRole::Node, one.name.as_str()))
            .collect()),
        other => Err(unanswered(other)),
    }
}

/// The error for an answer of a node that is not the expected one.
pub(super) fn unanswered(answer: Answer) -> Refusal {
    match answer {
        Answer::Unavailable(why) => (503, why),
        Answer::NotOwner { owner } => (
            503,
            format!(
                "the shard is moving, probably to node {}; try again",
                owner.id
            ),
        ),
        _ => not_understood(),
    }
}

pub(super) fn parse<T: DeserializeOwned>(reply: Value) -> Result<T, Refusal> {
    serde_json::from_value(reply).map_err(|_| not_understood())
}

/// The first gateway that reports that it serves an app.
pub(super) async fn gateway_of(admin: &Admin, app: &AppId) -> Result<Peer, Refusal> {
    if admin.role != Role::Node {
        return Ok(own(admin));
    }
    let gateways = peers(admin, Question::Gateways).await?;
    let mut worst = None;
    for (peer, reply) in send(admin, gateways, AdminRequest::Serves(app.clone()), QUICK).await {
        match reply {
            Ok(_) => return Ok(peer),
            // The app is unknown only if no gateway is silent.
            Err(refusal) => worst = worst.max(Some(with_name(&peer, refusal))),
        }
    }
    Err(worst.unwrap_or_else(|| (503, "this needs a gateway, and none is running".into())))
}

/// Lets one process perform an admin request.
pub(super) async fn ask(admin: &Admin, peer: &Peer, admin_request: AdminRequest) -> Reply {
    if *peer == own(admin) {
        return perform(admin, admin_request).await;
    }
    let mut replies = send(
        admin,
        [peer.clone()].into(),
        admin_request,
        SLOW + QUICK / 2,
    )
    .await;
    let reply = replies.remove(peer).expect("each process has a reply");
    reply.map_err(|refusal| with_name(peer, refusal))
}

/// Lets several processes perform an admin request. Each of them is in one of the two results.
pub(super) async fn ask_all<T: DeserializeOwned>(
    admin: &Admin,
    mut peers: BTreeSet<Peer>,
    admin_request: AdminRequest,
    time_limit: Duration,
) -> (BTreeMap<Peer, T>, Vec<MissingPeer>) {
    let me = peers.take(&own(admin));
    let mut replies = send(admin, peers, admin_request.clone(), time_limit).await;
    if let Some(me) = me {
        replies.insert(me, perform(admin, admin_request).await);
    }
    let (mut answered, mut missing) = (BTreeMap::new(), Vec::new());
    for (peer, reply) in replies {
        match reply.and_then(|value| T::deserialize(value).map_err(|_| not_understood())) {
            Ok(answer) => _ = answered.insert(peer, answer),
            Err((_, why)) => missing.push(MissingPeer { peer, why }),
        }
    }
    (answered, missing)
}

/// Names the gateway, unless the request itself is wrong.
fn with_name(gateway: &Peer, (status, why): Refusal) -> Refusal {
    match status {
        500.. => (status, format!("gateway {}: {why}", gateway.name)),
        _ => (status, why),
    }
}

async fn send(
    admin: &Admin,
    to: BTreeSet<Peer>,
    admin_request: AdminRequest,
    time_limit: Duration,
) -> BTreeMap<Peer, Reply> {
    let may_ask = admin.role == Role::Node || matches!(admin_request, AdminRequest::Inquiry(_));
    if to.is_empty() || !may_ask || !admin.relay.is_connected() {
        let why = match may_ask {
            true => "not asked, because this process has lost NATS",
            false => "not asked, because only nodes may ask; use the admin address of a node",
        };
        return to
            .into_iter()
            .map(|peer| (peer, Err((503, why.into()))))
            .collect();
    }
    let is_one_enough = matches!(admin_request, AdminRequest::Serves(_));
    let request = Request {
        id: proto::random::number(),
        to,
        admin_request,
    };
    let mut replies = Replies::to(&request);
    let collect = async {
        let mut fragments = admin.relay.subscribe(Address::Stats).await;
        match admin.role {
            Role::Node => admin
                .relay
                .send(Address::Orders, &AdminMessage::AdminRequest(request)),
            _ => admin.relay.send(Address::Watch, &("inquiry", request)),
        }
        while !(replies.are_complete() || is_one_enough && replies.have_success()) {
            replies.receive(fragments.next().await);
        }
    };
    let _ = timeout(time_limit, collect).await;
    replies.finish()
}

/// Replies to a node's request in a task of its own, if it is for this process.
pub(super) fn receive(admin: &Admin, request: Request) {
    let (admin, me) = (admin.clone(), own(admin));
    if request.to.contains(&me) {
        tokio::spawn(async move {
            let reply = perform(&admin, request.admin_request).await;
            for fragment in Fragment::all(request.id, &me, &reply, admin.relay.bus.payload_limit())
            {
                admin.relay.send(Address::Stats, &fragment);
            }
        });
    }
}

/// Replies to a gateway's request, which must not change anything.
pub(super) fn receive_inquiry(admin: &Admin, request: Request) {
    if matches!(request.admin_request, AdminRequest::Inquiry(_)) {
        receive(admin, request);
    }
}

async fn perform(admin: &Admin, admin_request: AdminRequest) -> Reply {
    let Ok(_permit) = admin.admin_requests.running.try_acquire() else {
        return Err((
            503,
            "too many requests of operators are open; try again".into(),
        ));
    };
    let gateway = || {
        admin
            .admin_requests
            .gateway
            .get()
            .ok_or((404, "this process has no gateway".to_owned()))
    };
    let owners = |app: &AppId| Owners::of(admin, gateway()?, app);
    let reply = async {
        Ok(match admin_request {
            AdminRequest::Inquiry(inquiry) => evidence::reply(admin, gateway(), inquiry).await?,
            AdminRequest::Disconnect(app, _) if matches!(owners(&app), Err((404, _))) => {
                Value::Null
            }
            AdminRequest::Disconnect(app, user) => {
                let closed = admin
                    .admin_requests
                    .sources
                    .recorder()?
                    .disconnect(&Subject::User(app, user))
                    .await;
                json!(closed.ok_or((503, "the gateway is shutting down".to_owned()))?)
            }
            AdminRequest::CheckRevocation(change) => {
                revoking::check(gateway()?, &change)?;
                revoking::members_are_users(gateway()?, &change.user.app).into()
            }
            AdminRequest::Revoke(change) => revoking::perform(gateway()?, change).await?,
            AdminRequest::Digests { salt, by_app } => {
                differences::at_gateway(gateway()?, salt, by_app).await?
            }
            AdminRequest::Describe => json!(bundle::describe(admin).await?),
            AdminRequest::Usage(range) => json!(usage::at_gateway(admin, gateway()?, &range)),
            AdminRequest::Serves(app) => owners(&app).map(|_| Value::Null)?,
            AdminRequest::Channels {
                app,
                prefix,
                after,
                limit,
                hides_users,
            } => json!(
                owners(&app)?
                    .channels(&prefix, after, limit, hides_users)
                    .await?
            ),
            AdminRequest::Members { key, after, limit } => {
                json!(owners(&key.app)?.members(key, after, limit).await?)
            }
            AdminRequest::History(search) => json!(owners(&search.key.app)?.history(search).await?),
            AdminRequest::Check(event) => {
                owners(&event.key.app)?.order(event).map(|_| Value::Null)?
            }
            AdminRequest::Publish(event) => owners(&event.key.app)?.publish(event).await?,
        })
    };
    let late = |_| Err((503, "an owner did not answer in time".into()));
    timeout(SLOW, reply).await.unwrap_or_else(late)
}
