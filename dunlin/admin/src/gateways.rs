//! Changes that a gateway carries out: draining it, and disconnecting a user. A node sends them
//! to a gateway as an order over the bus.

use std::time::Duration;

use admin_core::actions::plans::{self, Action};
use admin_core::routes;
use admin_core::wire::admin_request::AdminRequest;
use admin_core::wire::api::console::{Disconnected, Unanswered};
use admin_core::wire::messages::{AdminMessage, Report, Task};
use apps_core::edit::Refusal;
use proto::channel::{ChannelKey, ChannelName};
use proto::id::GatewayId;
use proto::inspection::Question;
use proto::subject::Address;

use super::actions::{Change, ChangeBody};
use super::router::{EarlyResponse, Routes};
use super::{Admin, NOT_A_NODE, Role};
use crate::admin_requests;
use admin_core::wire::api::process::Draining;

/// Maximum time for a gateway's answer; longer than a publish can take.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(7);

pub(super) fn add_to(router: &mut Routes) {
    router.json(&routes::DRAIN, leave);
    router.json(&routes::DRAIN_GATEWAY, drain);
    router.json(&routes::DISCONNECT_USER, disconnect);
}

async fn leave(change: Change) -> Result<Draining, EarlyResponse> {
    let admin = &change.call.admin;
    let (Some(leave), Ok(name)) = (&admin.leave, admin.name().parse()) else {
        let error = "this process is not a gateway; to drain a node, use POST /admin/nodes/NAME/drain, and to stop it, SIGTERM";
        return Err((404, error.to_owned()).into());
    };
    let perform = async {
        // The channel is full or closed if the gateway is already stopping.
        let _ = leave.try_send(());
        Ok::<_, Refusal>(())
    };
    change.run(Action::DrainGateway(name), perform).await?;
    Ok(Draining { draining: true })
}

async fn drain(change: Change) -> Result<Draining, EarlyResponse> {
    let admin = &change.call.admin;
    if admin.role != Role::Node {
        return Err((404, NOT_A_NODE.into()).into());
    }
    let name = change.call.in_path("name").parse::<GatewayId>();
    let name = name.map_err(|error| (404, format!("name: {error}")))?;
    let perform = order(admin, name.clone(), Task::Drain);
    change.run(Action::DrainGateway(name), perform).await?;
    Ok(Draining { draining: true })
}

async fn disconnect(change: Change) -> Result<Disconnected, EarlyResponse> {
    let admin = &change.call.admin;
    if admin.role == Role::Gateway {
        return Err((404, NOT_A_NODE.into()).into());
    }
    let user = user(&change.body).map_err(|error| (400, error))?;
    let perform = async {
        let gateway = admin.with_view(plans::publishing_gateway).await;
        let gateway = gateway.ok_or((503, plans::NO_MESSENGER.to_owned()))?;
        let done = close_connections(admin, &user).await;
        // The order in the user's channel also reaches a gateway that is away.
        order(admin, gateway, Task::Disconnect(user.clone())).await?;
        Ok::<_, Refusal>(done)
    };
    change.run(Action::Disconnect(user.clone()), perform).await
}

/// Closes the connections that an operator sees for a user, at each gateway that answers.
pub(super) async fn close_connections(admin: &Admin, user: &ChannelKey) -> Disconnected {
    let admin_request = AdminRequest::Disconnect(
        user.app.clone(),
        user.channel.user().unwrap_or_default().into(),
    );
    let gateways = admin_requests::peers(admin, Question::Gateways)
        .await
        .unwrap_or_default();
    let (closed, missing) = admin_requests::ask_all::<Option<u64>>(
        admin,
        gateways,
        admin_request,
        admin_requests::QUICK,
    )
    .await;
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

/// Sends an order, and waits until the gateway has confirmed it.
async fn order(admin: &Admin, gateway: GatewayId, task: Task) -> Result<(), Refusal> {
    let mut reports = admin.relay.subscribe(Address::Stats).await;
    let silent = format!(
        "gateway {gateway} has not confirmed the order; check its name, its version and its permissions at NATS"
    );
    let id = proto::random::number();
    admin
        .relay
        .send(Address::Orders, &AdminMessage::Do { id, gateway, task });
    let result = async {
        loop {
            if let Report::Done { id: its, error } = reports.next().await
                && its == id
            {
                return error;
            }
        }
    };
    let error = tokio::time::timeout(ANSWER_TIMEOUT, result)
        .await
        .unwrap_or(Some(silent));
    error.map_or(Ok(()), |error| Err((503, error)))
}
