//! The routes about this process: health checks, metrics, and its name.

use admin_core::routes;
use admin_core::text::escape::one_line;
use admin_core::wire::api::process::{Caller, Status};
use apps_core::edit::Refusal;
use axum::extract::{RawQuery, State};
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};

use super::Admin;
use super::parameters::Call;
use super::router::Routes;
use super::telemetry::Shards;

pub(super) fn add_to(router: &mut Routes) {
    router.other(&routes::LIVE, async || "ok\n");
    router.other(&routes::READY, readyz);
    router.other(&routes::METRICS, metrics);
    router.json(&routes::STATUS, status);
    router.json(&routes::WHOAMI, whoami);
}

pub(super) async fn readyz(State(admin): State<Admin>, RawQuery(query): RawQuery) -> Response {
    let query = query.unwrap_or_default();
    let mut names = form_urlencoded::parse(query.as_bytes()).map(|(name, _)| name);
    let nodes = admin.nodes.as_ref();
    // Gateways have no shards to protect.
    let nodes = nodes.filter(|_| names.any(|name| name == "protected"));
    let (status, mut body) =
        match (admin.ready)().and_then(|()| nodes.map_or(Ok(()), |nodes| nodes.protection())) {
            Ok(()) => (StatusCode::OK, "ready\n".to_owned()),
            Err(why) => (
                StatusCode::SERVICE_UNAVAILABLE,
                format!("not ready: {why}\n"),
            ),
        };
    for condition in runtime::conditions::current() {
        body += &one_line(&condition.to_string());
        body.push('\n');
    }
    (status, body).into_response()
}

pub(super) async fn metrics(State(admin): State<Admin>) -> Response {
    let headers = [(CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")];
    let ready = (admin.ready)().is_ok();
    let page = admin.exporter.page(ready, Shards::Shown).await;
    let page = page.ok_or(StatusCode::SERVICE_UNAVAILABLE);
    page.map(|page| (headers, page)).into_response()
}

async fn status(call: Call) -> Result<Status, Refusal> {
    Ok(call.admin.status)
}

async fn whoami(Call { admin, holder, .. }: Call) -> Result<Caller, Refusal> {
    Ok(Caller {
        name: holder.name,
        scopes: holder
            .scopes
            .iter()
            .map(|scope| scope.as_str().into())
            .collect(),
        tokens: admin.tokens.is_some(),
    })
}
