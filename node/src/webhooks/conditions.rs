//! The conditions of webhook endpoints. The names of endpoints contain no credentials.

use std::collections::BTreeMap;
use std::time::Duration;

use proto::id::AppId;
use proto::webhook::EndpointInfo;
use runtime::conditions::{self, of_nodes};

/// An endpoint that accepts requests is too slow when a job has waited this long.
const LATE: Duration = Duration::from_secs(300);
/// For how long dropped jobs are reported.
const LOSS_LASTS: Duration = Duration::from_secs(900);

/// Takes all endpoints, each with the age of its oldest job.
pub(super) fn observe(endpoints: &[(EndpointInfo, Duration)]) {
    let (mut failing, mut given_up) = (BTreeMap::new(), BTreeMap::new());
    for (info, age) in endpoints {
        // Without jobs, nothing would show that the endpoint has returned.
        let problem = match info.response.as_ref().filter(|_| info.waiting > 0) {
            Some(response) => Some(response.brief()),
            None => (*age >= LATE).then(|| format!("it is {} s behind", age.as_secs())),
        };
        if let Some(problem) = problem {
            let cause = format!("{problem} ({} waiting)", jobs(info.waiting));
            failing.insert(subject(&info.app, &info.name), cause);
        }
        if info.failed > 0 {
            let cause = format!("{} given up", jobs(info.failed));
            given_up.insert(subject(&info.app, &info.name), cause);
        }
    }
    conditions::replace(of_nodes::WEBHOOK_FAILS, &failing);
    conditions::replace(of_nodes::JOBS_FAILED, &given_up);
}

/// The queue of an endpoint has overflowed. `total` counts since the start of the process.
pub(super) fn overflowed(app: &AppId, endpoint: &str, total: u64) {
    let cause = format!(
        "{} dropped since the node started, because the queue was full",
        jobs(total)
    );
    conditions::raise_for(
        LOSS_LASTS,
        of_nodes::JOBS_DROPPED,
        &subject(app, endpoint),
        cause,
    );
}

fn subject(app: &AppId, endpoint: &str) -> String {
    format!("endpoint {endpoint} of app {app}")
}

fn jobs(count: u64) -> String {
    format!("{count} job{}", if count == 1 { "" } else { "s" })
}
