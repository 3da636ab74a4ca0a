//! What all requests that change something have in common: a plan on request, its
//! confirmation, and an event with the name of the token.
//!
//! | body | effect |
//! |---|---|
//! | none | the action is done |
//! | `{"plan": true}` | nothing is done; the response is the plan |
//! | `{"expect": "…"}` | the action is done if that plan still holds; otherwise 409 with the new plan |

use std::collections::BTreeSet;
use std::time::Duration;

use admin_core::actions::plans::{Action, Preview};
use admin_core::console::Evidence;
use admin_core::wire::admin_request::AdminRequest;
use admin_core::wire::admin_request::Inquiry;
use admin_core::wire::api::Error;
use admin_core::wire::api::plan::Plan;
use admin_core::wire::entry::{Entry, EventDetails};
use admin_core::wire::messages::AdminMessage;
use apps_core::edit::{Refusal, Settings};
use axum::extract::{FromRequest, FromRequestParts, Request};
use axum::response::Json;
use bytes::Bytes;
use node::core::cluster::placement::requests::PlacementRequest;
use proto::console::Subject;
use proto::inspection::{Answer, Question};
use proto::subject::Address;
use proto::time::UnixTime;
use serde::Deserialize;

use super::inspect::answer;
use super::parameters::Call;
use super::router::EarlyResponse;
use super::{Admin, Role};
use crate::admin_requests;

/// A request for a change.
pub(super) struct Change {
    pub(super) call: Call,
    pub(super) body: ChangeBody,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct ChangeBody {
    #[serde(flatten)]
    step: Step,
    pub(super) app: Option<String>,
    pub(super) user: Option<String>,
}

/// Whether a request asks for a plan, or confirms one.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Step {
    plan: bool,
    expect: Option<String>,
}

impl Step {
    pub(super) fn needs_plan(&self) -> bool {
        self.plan || self.expect.is_some()
    }

    /// Fails with the plan, or with the refusal of its confirmation, unless the action is to be done.
    pub(super) fn check(&self, plan: Plan) -> Result<(), EarlyResponse> {
        if self.plan {
            return Err(EarlyResponse::of(Json(plan)));
        }
        let Some(why) = self.expect.as_ref().and_then(|expect| plan.refusal(expect)) else {
            return Ok(());
        };
        let mut error = Error::from((409, why.to_owned()));
        error.plan = Some(plan.into());
        Err(error.into())
    }
}

impl FromRequest<Admin> for Change {
    type Rejection = EarlyResponse;

    async fn from_request(request: Request, admin: &Admin) -> Result<Self, EarlyResponse> {
        let (call, text) = read(request, admin).await?;
        // Any other body is ignored. A mistyped request for a plan must not be carried out.
        let signs = ["{", "plan", "expect"];
        let is_json = signs.iter().any(|sign| text.contains(sign));
        let body = serde_json::from_str(if is_json { &text } else { "{}" });
        let body = body.map_err(|error| {
            (
                400,
                format!("expected JSON such as {{\"plan\": true}}: {error}"),
            )
        })?;
        Ok(Self { call, body })
    }
}

impl Change {
    /// Answers with the plan of an action, or awaits `perform` and records its success.
    pub(super) async fn run<R>(
        &self,
        action: Action,
        perform: impl Future<Output = Result<R, impl Into<EarlyResponse>>>,
    ) -> Result<R, EarlyResponse> {
        let (admin, by, step) = (&self.call.admin, &self.call.holder.name, &self.body.step);
        if step.needs_plan() {
            let preview = preview(admin, &action).await;
            step.check(admin.with_view(|seen| action.plan(seen, preview)).await)?;
        }
        // Before its consequences.
        let entry = Entry {
            at: UnixTime::now(),
            what: action.journal_entry(by),
        };
        let result = perform.await.map_err(Into::into)?;
        tracing::info!(by, ?action, "an operator has changed the cluster");
        record(admin, entry);
        Ok(result)
    }
}

/// A request for a change whose body is a JSON object, or empty.
pub(super) struct ChangeRequest {
    pub(super) call: Call,
    pub(super) body: Settings,
}

impl FromRequest<Admin> for ChangeRequest {
    type Rejection = EarlyResponse;

    async fn from_request(request: Request, admin: &Admin) -> Result<Self, EarlyResponse> {
        let (call, text) = read(request, admin).await?;
        let body = serde_json::from_str(if text.trim().is_empty() { "{}" } else { &text });
        let body = body.map_err(|error| (400, format!("expected a JSON object: {error}")))?;
        Ok(Self { call, body })
    }
}

impl ChangeRequest {
    /// Removes `plan` and `expect` from the body.
    pub(super) fn take_step(&mut self) -> Result<Step, Refusal> {
        let own = ["plan", "expect"].map(|key| self.body.remove_entry(key));
        let own: Settings = own.into_iter().flatten().collect();
        serde_json::from_value(own.into())
            .map_err(|error| (400, format!("plan or expect: {error}")))
    }

    /// Records what the sender has done.
    pub(super) fn record(&self, did: String) {
        let by = self.call.holder.name.clone();
        tracing::info!(by, "an operator has {did}");
        let (at, subject) = (UnixTime::now(), String::new());
        let what = EventDetails::Acted { by, did, subject };
        record(&self.call.admin, Entry { at, what });
    }
}

/// The head of a request, and its body.
async fn read(request: Request, admin: &Admin) -> Result<(Call, String), EarlyResponse> {
    const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
    let (mut parts, body) = request.into_parts();
    let call = Call::from_request_parts(&mut parts, admin).await?;
    let reading = Bytes::from_request(Request::from_parts(parts, body), &());
    let bytes = tokio::time::timeout(REQUEST_TIMEOUT, reading).await;
    let bytes = bytes.map_err(|_| (408, "the body has not arrived in time".to_owned()))?;
    let bytes = bytes.map_err(EarlyResponse::of)?;
    // Bytes that are no text must not count as an empty body.
    let text = proto::text::decode(&bytes).unwrap_or("\u{fffd}".into());
    Ok((call, text.into_owned()))
}

fn record(admin: &Admin, entry: Entry) {
    admin
        .journal
        .send_modify(|journal| journal.add(entry.clone()));
    if admin.role == Role::Node {
        admin
            .relay
            .send(Address::Orders, &AdminMessage::Record(entry));
    }
}

async fn preview(admin: &Admin, action: &Action) -> Result<Preview, String> {
    let (shard, request) = match action {
        Action::Move(shard, node) => (shard, PlacementRequest::Move(node.clone())),
        Action::Pin(shard, node) => (shard, PlacementRequest::Pin(node.clone())),
        Action::Unpin(shard) => (shard, PlacementRequest::Unpin),
        Action::Disconnect(key) => {
            let Answer::Channel(info) = answer(admin, Question::Channel { key: key.clone() }).await
            else {
                return Err("The node that knows the user does not answer.".into());
            };
            let followers = info.state.into_iter().flat_map(|state| state.followers);
            let mut gateways = BTreeSet::from_iter(followers.map(|(gateway, _)| gateway.id));
            // Members with this id follow no channel of the user.
            let user = Subject::User(
                key.app.clone(),
                key.channel.user().unwrap_or_default().into(),
            );
            let all = admin_requests::peers(admin, Question::Gateways)
                .await
                .unwrap_or_default();
            let (found, _) = admin_requests::ask_all::<Evidence>(
                admin,
                all,
                AdminRequest::Inquiry(Inquiry::Clients(user, None)),
                admin_requests::QUICK,
            )
            .await;
            let connections = found
                .into_values()
                .flat_map(|evidence| evidence.connections);
            gateways.extend(connections.filter_map(|connection| connection.gateway.parse().ok()));
            let gateways = Vec::from_iter(gateways);
            return Ok(Preview {
                gateways,
                ..Preview::default()
            });
        }
        Action::DrainNode(_) | Action::RemoveNode(_) | Action::DrainGateway(_) => {
            return Ok(Preview::default());
        }
    };
    let nodes = admin.nodes.as_ref().ok_or("This process is not a node.")?;
    let moves = nodes
        .would_place(*shard, &request)
        .map_err(|why| format!("Not possible: {why}."))?;
    Ok(Preview {
        moves,
        ..Preview::default()
    })
}
