//! `/admin/upgrade`: the formats of all processes, and the last step of an upgrade.

use admin_core::status::upgrade::Upgrade;
use axum::Router;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{Json, Response};
use axum::routing::{get, post};
use proto::format::Format;

use super::actions::ChangeRequest;
use super::{Admin, NOT_A_NODE, problem};

pub(super) fn reading() -> Router<Admin> {
    Router::new().route("/admin/upgrade", get(show))
}

pub(super) fn changing() -> Router<Admin> {
    Router::new().route("/admin/upgrade/finish", post(finish))
}

impl Admin {
    /// The format of the cluster, as this process knows it.
    pub(super) fn format(&self) -> Format {
        let of_node = self.tenants.as_ref().map(node::Tenants::format);
        let of_gateway = self.gateway_format.as_ref().map(|format| *format.borrow());
        of_node.or(of_gateway).unwrap_or_default()
    }
}

async fn show(State(admin): State<Admin>) -> Result<Json<Upgrade>, Response> {
    let upgrade = admin.with_view(Upgrade::of).await;
    upgrade.map(Json).map_err(unavailable)
}

async fn finish(request: ChangeRequest) -> Result<Json<Upgrade>, Response> {
    let Some(tenants) = &request.admin.tenants else {
        return Err(problem(StatusCode::NOT_FOUND, NOT_A_NODE.into()));
    };
    // A request for a plan must not be carried out.
    if !request.body.is_empty() {
        let error = "this request takes no body; GET /admin/upgrade shows what it would do";
        return Err(problem(StatusCode::BAD_REQUEST, error.into()));
    }
    let mut upgrade = request
        .admin
        .with_view(Upgrade::of)
        .await
        .map_err(unavailable)?;
    if let Some(why) = &upgrade.blocked {
        let error = format!(
            "the upgrade cannot be finished: {why}. Start these processes with this version, or remove them"
        );
        return Err(problem(StatusCode::CONFLICT, error));
    }
    if upgrade.is_pending() {
        tenants
            .raise_format(Format::LATEST)
            .await
            .map_err(unavailable)?;
        request.record(format!("raised the format to {}", Format::LATEST));
        upgrade.format = upgrade.latest;
    }
    Ok(Json(upgrade))
}

fn unavailable(why: String) -> Response {
    problem(StatusCode::SERVICE_UNAVAILABLE, why)
}
