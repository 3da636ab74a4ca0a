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
use admin_core::wire::api::plan::Plan;
use admin_core::wire::entry::{Entry, EventDetails};
use admin_core::wire::errand::Errand;
use admin_core::wire::errand::Inquiry;
use admin_core::wire::messages::Order;
use apps_core::edit::{Refusal, Settings};
use axum::extract::{FromRequest, Request};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Json, Response};
use bytes::Bytes;
use dunlin_config::tokens::Holder;
use node::core::cluster::placement::requests::PlacementRequest;
use proto::console::Subject;
use proto::inspection::{Answer, Question};
use proto::subject::Address;
use proto::time::UnixTime;
use serde::Deserialize;
use serde_json::json;

use super::inspect::answer;
use super::{Admin, Role, problem};
use crate::errands;

/// A request for a change.
pub(super) struct Change {
    pub(super) admin: Admin,
    pub(super) body: ChangeBody,
    by: String,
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

    /// The plan, or the refusal of its confirmation. `None`: the action is to be done.
    pub(super) fn respond(&self, plan: &Plan) -> Option<Response> {
        if self.plan {
            return Some(Json(plan).into_response());
        }
        let error = plan.refusal(self.expect.as_ref()?)?;
        let body = json!({ "error": error, "status": 409, "plan": plan });
        Some((StatusCode::CONFLICT, Json(body)).into_response())
    }
}

impl FromRequest<Admin> for Change {
    type Rejection = Response;

    async fn from_request(request: Request, admin: &Admin) -> Result<Self, Response> {
        let (by, text) = read(request).await?;
        // Any other body is ignored. A mistyped request for a plan must not be carried out.
        let body = if ["{", "plan", "expect"]
            .iter()
            .any(|sign| text.contains(sign))
        {
            serde_json::from_str(&text).map_err(|error| {
                problem(
                    StatusCode::BAD_REQUEST,
                    format!("expected JSON such as {{\"plan\": true}}: {error}"),
                )
            })?
        } else {
            ChangeBody::default()
        };
        Ok(Self {
            admin: admin.clone(),
            body,
            by,
        })
    }
}

impl Change {
    /// Answers with the plan of an action, or awaits `perform` and records its success.
    pub(super) async fn run(
        &self,
        action: Action,
        perform: impl Future<Output = Response>,
    ) -> Response {
        let Self { admin, body, by } = self;
        if body.step.needs_plan() {
            let preview = preview(admin, &action).await;
            let plan = admin.with_view(|seen| action.plan(seen, preview)).await;
            if let Some(response) = body.step.respond(&plan) {
                return response;
            }
        }
        // Before its consequences.
        let entry = Entry {
            at: UnixTime::now(),
            what: action.journal_entry(by),
        };
        let response = perform.await;
        if response.status().is_success() {
            tracing::info!(by, ?action, "an operator has changed the cluster");
            record(admin, entry);
        }
        response
    }
}

/// A request for a change whose body is a JSON object, or empty.
pub(super) struct ChangeRequest {
    pub(super) admin: Admin,
    pub(super) body: Settings,
    by: String,
}

impl FromRequest<Admin> for ChangeRequest {
    type Rejection = Response;

    async fn from_request(request: Request, admin: &Admin) -> Result<Self, Response> {
        let (by, text) = read(request).await?;
        let body = serde_json::from_str(if text.trim().is_empty() { "{}" } else { &text });
        let body = body.map_err(|error| {
            problem(
                StatusCode::BAD_REQUEST,
                format!("expected a JSON object: {error}"),
            )
        })?;
        Ok(Self {
            admin: admin.clone(),
            body,
            by,
        })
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
        tracing::info!(by = self.by, "an operator has {did}");
        let what = EventDetails::Acted {
            by: self.by.clone(),
            did,
            subject: String::new(),
        };
        record(
            &self.admin,
            Entry {
                at: UnixTime::now(),
                what,
            },
        );
    }
}

/// The name of the sender, and the body.
async fn read(request: Request) -> Result<(String, String), Response> {
    const PATIENCE: Duration = Duration::from_secs(10);
    let holder = request.extensions().get::<Holder>();
    let by = holder.map(|holder| holder.name.clone()).unwrap_or_default();
    let bytes = tokio::time::timeout(PATIENCE, Bytes::from_request(request, &())).await;
    let bytes = bytes.map_err(|_| {
        problem(
            StatusCode::REQUEST_TIMEOUT,
            "the body has not arrived in time".into(),
        )
    })?;
    let bytes = bytes.map_err(IntoResponse::into_response)?;
    // Bytes that are no text must not count as an empty body.
    let text = proto::text::decode(&bytes).unwrap_or("\u{fffd}".into());
    Ok((by, text.into_owned()))
}

fn record(admin: &Admin, entry: Entry) {
    admin
        .journal
        .send_modify(|journal| journal.add(entry.clone()));
    if admin.role == Role::Node {
        admin.relay.send(Address::Orders, &Order::Record(entry));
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
            let all = errands::peers(admin, Question::Gateways)
                .await
                .unwrap_or_default();
            let (found, _) = errands::ask_all::<Evidence>(
                admin,
                all,
                Errand::Inquiry(Inquiry::Clients(user, None)),
                errands::QUICK,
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
