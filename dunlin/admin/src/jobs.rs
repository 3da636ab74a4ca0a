//! `/admin/jobs`: the webhook deliveries of all nodes.

use admin_core::routes;
use admin_core::wire::api::jobs::{JobChange, JobList};
use admin_core::wire::api::plan::Plan;
use apps_core::edit::Refusal;
use axum::response::Json;
use proto::webhook::{JobAction, JobFilter, Jobs};
use serde::Deserialize;

use super::access::hidden_channel;
use super::actions::ChangeRequest;
use super::parameters::Call;
use super::router::{EarlyResponse, Routes};
use super::{Admin, NOT_A_NODE};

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

pub(super) fn add_to(router: &mut Routes) {
    router.json(&routes::LIST_JOBS, list);
    router.json(&routes::RETRY_JOBS, |request| {
        change(request, JobAction::Retry, "retried")
    });
    router.json(&routes::DELETE_JOBS, |request| {
        change(request, JobAction::Delete, "deleted")
    });
}

async fn ask(admin: &Admin, action: JobAction, filter: &JobFilter) -> Result<JobList, Refusal> {
    let tenants = admin.tenants.as_ref().ok_or((404, NOT_A_NODE.to_owned()))?;
    let (jobs, silent) = tenants.jobs(action, filter).await;
    Ok(JobList { jobs, silent })
}

async fn list(call: Call) -> Result<JobList, EarlyResponse> {
    let filter = call.lenient_query()?;
    let mut found = ask(&call.admin, JobAction::List, &filter).await?;
    if !call.may_read() {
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
    Ok(found)
}

async fn change(
    request: ChangeRequest,
    action: JobAction,
    done: &str,
) -> Result<JobChange, EarlyResponse> {
    let wish: JobRequest =
        serde_json::from_value(request.body.clone().into()).map_err(|error| {
            (
                400,
                format!(r#"expected a body such as {{"filter": {{"state": "failed"}}}}: {error}"#),
            )
        })?;
    let action = if wish.plan { JobAction::List } else { action };
    let JobList { jobs, silent } = ask(&request.call.admin, action, &wish.filter).await?;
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
        return Err(EarlyResponse::of(Json(Plan {
            says,
            blocked: None,
            expect: String::new(),
        })));
    }
    request.record(format!("{done} {count}"));
    Ok(JobChange {
        found: jobs.found,
        silent,
    })
}
