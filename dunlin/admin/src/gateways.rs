//! Changes that a gateway carries out: draining it, and disconnecting a user. A node sends them
//! to a gateway as an order over the bus.

use std::time::Duration;

use admin_core::actions::plans::{self, Action};
use admin_core::wire::api::console::{Disconnected, Unanswered};
use admin_core::wire::errand::Errand;
use admin_core::wire::messages::{Order, Report, Task};
use axum::Router;
use axum::extract::Path;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Json, Response};
use axum::routing::post;
use proto::channel::{ChannelKey, ChannelName};
use proto::id::GatewayId;
use proto::inspection::Question;
use proto::subject::Address;
use serde_json::json;

use super::actions::{Change, ChangeBody};
use super::{Admin, NOT_A_NODE, Role, problem};
use crate::errands;

/// Maximum time for a gateway's answer; longer than a publish can take.
const PATIENCE: Duration = Duration::from_secs(7);

pub(super) fn routes() -> Router<Admin> {
    Router::new()
        .route("/admin/drain", post(leave))
        .route("/admin/gateways/{name}/drain", post(drain))
        .route("/admin/users/disconnect", post(disconnect))
}

fn draining() -> Response {
    (StatusCode::ACCEPTED, Json(json!({ "draining": true }))).into_response()
}

async fn leave(change: Change) -> Response {
    let (Some(leave), Ok(name)) = (&change.admin.leave, change.admin.name().parse()) else {
        let error = "this process is not a gateway; to drain a node, use POST /admin/nodes/NAME/drain, and to stop it, SIGTERM";
        return problem(StatusCode::NOT_FOUND, error.to_owned());
    };
    let perform = async {
        // The channel is full or closed if the gateway is already stopping.
        let _ = leave.try_send(());
        draining()
    };
    change.run(Action::DrainGateway(name), perform).await
}

async fn drain(Path(name): Path<String>, change: Change) -> Response {
    let name = match name.parse::<GatewayId>() {
        _ if change.admin.role != Role::Node => {
            return problem(StatusCode::NOT_FOUND, NOT_A_NODE.into());
        }
        Err(error) => return problem(StatusCode::NOT_FOUND, format!("name: {error}")),
        Ok(name) => name,
    };
    let perform = order(&change.admin, name.clone(), Task::Drain, draining());
    change.run(Action::DrainGateway(name), perform).await
}

async fn disconnect(change: Change) -> Response {
    let user = match user(&change.body) {
        _ if change.admin.role == Role::Gateway => {
            return problem(StatusCode::NOT_FOUND, NOT_A_NODE.into());
        }
        Err(error) => return problem(StatusCode::BAD_REQUEST, error),
        Ok(user) => user,
    };
    let task = Task::Disconnect(user.clone());
    let perform = async {
        let Some(gateway) = change.admin.with_view(plans::publishing_gateway).await else {
            return problem(StatusCode::SERVICE_UNAVAILABLE, plans::NO_MESSENGER.into());
        };
        let done = close_connections(&change.admin, &user).await;
        // The order in the user's channel also reaches a gateway that is away.
        order(&change.admin, gateway, task, Json(done).into_response()).await
    };
    change.run(Action::Disconnect(user.clone()), perform).await
}

/// Closes the connections that an operator sees for a user, at each gateway that answers.
pub(super) async fn close_connections(admin: &Admin, user: &ChannelKey) -> Disconnected {
    let errand = Errand::Disconnect(
        user.app.clone(),
        user.channel.user().unwrap_or_default().into(),
    );
    let gateways = errands::peers(admin, Question::Gateways)
        .await
        .unwrap_or_default();
    let (closed, missing) =
        errands::ask_all::<Option<u64>>(admin, gateways, errand, errands::QUICK).await;
    let unanswered = missing.into_iter().map(|missing| Unanswered {
        name: missing.peer.name,
        why: missing.why,
    });
    // Some gateways can lack an app on purpose.
    let is_unknown = closed.values().all(Option::is_none);
    let lacking = closed.keys().filter(|_| is_unknown).map(|peer| Unanswered {
        name: peer.name.clone(),
        why: format!("no app has the id {}", user.app),
    });
    Disconnected {
        connections: closed.values().flatten().sum(),
        unanswered: unanswered.chain(lacking).collect(),
    }
}

fn user(body: &ChangeBody) -> Result<ChannelKey, String> {
    let (Some(app), Some(user)) = (&body.app, &body.user) else {
        return Err(r#"expected the body {"app": "ID", "user": "ID"}"#.into());
    };
    Ok(ChannelKey {
        app: app.parse().map_err(|error| format!("app: {error}"))?,
        channel: ChannelName::of_user(user).map_err(|error| format!("user: {error}"))?,
    })
}

/// Sends an order, and returns `done` when the gateway has confirmed it.
async fn order(admin: &Admin, gateway: GatewayId, task: Task, done: Response) -> Response {
    let mut reports = admin.relay.subscribe(Address::Vitals).await;
    let silent = format!(
        "gateway {gateway} has not confirmed the order; check its name, its version and its permissions at NATS"
    );
    let id = proto::random::number();
    admin
        .relay
        .send(Address::Orders, &Order::Do { id, gateway, task });
    let result = async {
        loop {
            if let Report::Done { id: its, error } = reports.next().await
                && its == id
            {
                return error;
            }
        }
    };
    let error = tokio::time::timeout(PATIENCE, result)
        .await
        .unwrap_or(Some(silent));
    error.map_or(done, |error| {
        problem(StatusCode::SERVICE_UNAVAILABLE, error)
    })
}
