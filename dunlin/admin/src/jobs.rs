//! `/admin/jobs`: the webhook deliveries of all nodes.

use admin_core::wire::api::jobs::JobList;
use admin_core::wire::api::plan::Plan;
use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Json, Response};
use axum::routing::{get, post};
use axum::{Extension, Router};
use dunlin_config::tokens::{Holder, Scope};
use proto::webhook::{JobAction, JobFilter, Jobs};
use serde::Deserialize;
use serde_json::json;

use super::access::hidden_channel;
use super::actions::ChangeRequest;
use super::{Admin, NOT_A_NODE, problem};

/// A request for a change. The filter is required, so that an empty body changes nothing.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct JobRequest {
    filter: JobFilter,
    #[serde(default)]
    plan: bool,
    /// Jobs change all the time, so a plan always holds.
    #[serde(rename = "expect")]
    _expect: Option<String>,
}

pub(super) fn reading() -> Router<Admin> {
    Router::new().route("/admin/jobs", get(list))
}

pub(super) fn changing() -> Router<Admin> {
    Router::new()
        .route(
            "/admin/jobs/retry",
            post(|request| change(request, JobAction::Retry, "retried")),
        )
        .route(
            "/admin/jobs/delete",
            post(|request| change(request, JobAction::Delete, "deleted")),
        )
}

async fn ask(admin: &Admin, action: JobAction, filter: &JobFilter) -> Result<JobList, Response> {
    let tenants = admin
        .tenants
        .as_ref()
        .ok_or_else(|| problem(StatusCode::NOT_FOUND, NOT_A_NODE.into()))?;
    let (jobs, silent) = tenants.jobs(action, filter).await;
    Ok(JobList { jobs, silent })
}

async fn list(
    State(admin): State<Admin>,
    Extension(holder): Extension<Holder>,
    Query(filter): Query<JobFilter>,
) -> Result<Json<JobList>, Response> {
    let mut found = ask(&admin, JobAction::List, &filter).await?;
    if !holder.may(Scope::ContentRead) {
        let Jobs {
            jobs, endpoints, ..
        } = &mut found.jobs;
        for job in jobs.iter_mut() {
            let hidden = hidden_channel(&job.app, &job.channel);
            job.channel = hidden.as_deref().unwrap_or(&job.channel).to_owned();
            job.body = None;
        }
        // Error pages often repeat the request.
        let responses = jobs
            .iter_mut()
            .map(|job| &mut job.response)
            .chain(endpoints.iter_mut().map(|endpoint| &mut endpoint.response));
        responses
            .flatten()
            .filter(|response| response.has_body())
            .for_each(|response| response.text.clear());
    }
    Ok(Json(found))
}

async fn change(
    request: ChangeRequest,
    action: JobAction,
    done: &str,
) -> Result<Response, Response> {
    let wish: JobRequest =
        serde_json::from_value(request.body.clone().into()).map_err(|error| {
            problem(
                StatusCode::BAD_REQUEST,
                format!(r#"expected a body such as {{"filter": {{"state": "failed"}}}}: {error}"#),
            )
        })?;
    let action = if wish.plan { JobAction::List } else { action };
    let JobList { jobs, silent } = ask(&request.admin, action, &wish.filter).await?;
    let count = format!(
        "{} webhook job{}",
        jobs.found,
        if jobs.found == 1 { "" } else { "s" }
    );
    if wish.plan {
        let absent = silent
            .iter()
            .map(|node| format!("{node} does not answer, so its jobs stay as they are."));
        let says = [format!("{count} will be {done}.")]
            .into_iter()
            .chain(absent)
            .collect();
        return Ok(Json(Plan {
            says,
            blocked: None,
            expect: String::new(),
        })
        .into_response());
    }
    request.record(format!("{done} {count}"));
    Ok(Json(json!({ "found": jobs.found, "silent": silent })).into_response())
}
