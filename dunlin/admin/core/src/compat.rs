//! A process that reads only format 1 sends no conditions. Its vitals have flags for a few.

use proto::condition::{Condition, Depth, Impact};
use proto::format::Format;

use crate::messages::{Process, Report};

/// Adds the conditions for which the flags stand.
pub(crate) fn add_conditions(report: &mut Report) {
    let is_older = |process: &Process| process.format == u8::from(Format::One);
    let (conditions, flags) = match report {
        Report::Node(_, vitals) if is_older(&vitals.process) => {
            let flags = vec![
                (
                    vitals.lacks_redis,
                    "redis_down",
                    Impact::Outage,
                    "A node has no connection to Redis",
                ),
                (
                    vitals.jobs_failed > 0,
                    "webhook_jobs_failed",
                    Impact::Loss,
                    "Webhook jobs have failed for good",
                ),
                (
                    vitals.webhooks_fail,
                    "webhook_fails",
                    Impact::Risk,
                    "A webhook endpoint fails",
                ),
            ];
            (&mut vitals.conditions, flags)
        }
        Report::Gateway(_, vitals) if is_older(&vitals.process) => {
            let flag = (
                vitals.lacks_postgres,
                "postgres_fails",
                Impact::Outage,
                "Queries to PostgreSQL fail",
            );
            (&mut vitals.conditions, vec![flag])
        }
        Report::Node(..) | Report::Gateway(..) | Report::Done { .. } => return,
    };
    for (_, name, impact, summary) in flags.into_iter().filter(|(is_raised, ..)| *is_raised) {
        conditions.push(Condition {
            name: name.into(),
            impact,
            depth: Depth::Cause,
            summary: summary.into(),
            step: "Read the log of the process.".into(),
            alert: None,
            lasted_s: 0,
            count: 1,
            causes: [(
                String::new(),
                "its release does not report the cause".into(),
            )]
            .into(),
        });
    }
}
