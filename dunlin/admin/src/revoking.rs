//! `/admin/users/revoke`: revokes the tokens of a user, or blocks it. Only gateways can send commands
//! to owners, so the request becomes an admin request for one of them.

use admin_core::routes;
use admin_core::wire::admin_request::{AdminRequest, Reply};
use admin_core::wire::api::revoking::{Restrictions, Revoked, UserChange};
use apps_core::edit::{Refusal, Settings};
use proto::channel::{ChannelKey, ChannelName};
use proto::id::AppId;
use proto::revocation::{self, Revocation};
use proto::time::UnixTime;
use serde_json::json;

use super::actions::ChangeRequest;
use super::admin_requests::{self, GatewayHandles, ask, gateway_of};
use super::gateways::close_connections;
use super::parameters::Call;
use super::router::{EarlyResponse, Routes};
use super::{NOT_A_NODE, Role};

pub(super) fn add_to(router: &mut Routes) {
    router.json(&routes::REVOKE_USER, revoke);
}

async fn revoke(mut request: ChangeRequest) -> Result<Revoked, EarlyResponse> {
    let step = request.take_step()?;
    // A gateway cannot record an event for the cluster.
    if request.call.admin.role == Role::Gateway {
        return Err((404, NOT_A_NODE.into()).into());
    }
    let change = parse(&request.call, std::mem::take(&mut request.body))?;
    let (admin, app, verb) = (&request.call.admin, change.user.app.clone(), change.verb());
    let gateway = gateway_of(admin, &app).await?;
    let checked = ask(
        admin,
        &gateway,
        AdminRequest::CheckRevocation(change.clone()),
    )
    .await?;
    step.check(change.plan(checked == true))?;
    let blocked = change.is_block().then(|| change.user.clone());
    let reply = ask(admin, &gateway, AdminRequest::Revoke(change)).await;
    let mut done = reply.and_then(admin_requests::parse::<Revoked>);
    // An operator also reaches the members with this id, which a revocation state may not concern.
    if let (Some(user), Ok(done)) = (blocked, &mut done) {
        let closed = close_connections(admin, &user).await;
        if done.restrictions.members_can_return {
            done.unanswered = closed.unanswered;
        }
    }
    // The event does not name the user, because every viewer reads it.
    let doubt = done.as_ref().map_or(", without a confirmation", |_| "");
    request.record(format!("{verb} a user of {app}{doubt}"));
    Ok(done?)
}

fn parse(call: &Call, mut body: Settings) -> Result<UserChange, Refusal> {
    let times = ["issued_before", "block_s"].map(|key| body.remove_entry(key));
    let times: Settings = times.into_iter().flatten().collect();
    let given = call.parameters_in(&body)?;
    let user = ChannelName::of_user(&given.required::<String>("user")?);
    Ok(UserChange {
        user: ChannelKey {
            app: given.required("app")?,
            channel: user.map_err(|error| (400, format!("user: {error}")))?,
        },
        request: serde_json::from_value(times.into())
            .map_err(|error| (400, format!("issued_before or block_s: {error}")))?,
    })
}

/// What a change means at a gateway.
pub(super) fn check(gateway: &GatewayHandles, change: &UserChange) -> Result<Revocation, Refusal> {
    let app = gateway.app(&change.user.app);
    let checked = app.map_or(Err(revocation::Error::NotRevocable), |app| {
        change.request.check(&app, UnixTime::now())
    });
    checked.map_err(|why| (400, why.to_string()))
}

pub(super) fn members_are_users(gateway: &GatewayHandles, app: &AppId) -> bool {
    gateway.app(app).is_some_and(|app| app.members_are_users)
}

/// Performs a change at a gateway.
pub(super) async fn perform(gateway: &GatewayHandles, change: UserChange) -> Reply {
    let revocation = check(gateway, &change)?;
    let are_users = members_are_users(gateway, &change.user.app);
    match gateway.inspector.revoke(change.user, revocation).await {
        Ok(revocation_state) => Ok(json!(Restrictions::of(
            revocation_state,
            are_users,
            UnixTime::now()
        ))),
        Err(code) => {
            let why = format!("{} ({code})", revocation::failure(code));
            Err((code.http_status(), why))
        }
    }
}

/// The restrictions of a user in the copy of a gateway. `None`: its app is not revocable.
pub(super) fn restrictions(
    gateway: &GatewayHandles,
    app: &AppId,
    user: &str,
) -> Option<Restrictions> {
    let app = gateway.app(app).filter(|app| app.revocable_for.is_some())?;
    let user = app.channel(ChannelName::of_user(user).ok()?);
    let revocation_state = gateway
        .inspector
        .revocation_state(&user)
        .unwrap_or_default();
    Some(Restrictions::of(
        revocation_state,
        app.members_are_users,
        UnixTime::now(),
    ))
}
