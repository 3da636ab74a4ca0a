//! Failures of the services around Dunlin: Mastodon's databases, and the endpoints of webhooks.

use super::{Answer, State, alerts};
use crate::seen::{Members, Seen};
use crate::words::{counted, list};

/// Why clients of Mastodon are not served, although all shards are.
pub(super) fn mastodon(seen: &Seen<'_>, members: &Members) -> Option<Answer> {
    let nodes = members.names(|node| {
        node.shards > 0 && seen.board.node(&node.name).is_some_and(|it| it.lacks_redis)
    });
    if !nodes.is_empty() {
        let why = format!(
            "Events of Mastodon are lost, or delayed if Redis is only stalled. See the log of {}.",
            list(&nodes)
        );
        return Some(Answer::new(State::Bad, "No", why).like(alerts::REDIS_DOWN));
    }
    let gateways = seen
        .board
        .gateways
        .iter()
        .filter(|(_, heard)| heard.fresh().is_some_and(|it| it.lacks_postgres));
    let gateways: Vec<_> = gateways.map(|(name, _)| name.as_str()).collect();
    (!gateways.is_empty()).then(|| {
        let why = format!(
            "New clients are refused, and public statuses withheld. See the log of {}.",
            list(&gateways)
        );
        Answer::new(State::Bad, "No", why).like(alerts::POSTGRES_FAILS)
    })
}

/// The headline for webhooks that fail.
pub(super) fn webhooks(seen: &Seen<'_>) -> Option<String> {
    let mut nodes = seen.board.nodes.values().filter_map(|heard| heard.fresh());
    match nodes.clone().map(|it| it.jobs_failed).sum() {
        0 => nodes
            .any(|it| it.webhooks_fail)
            .then(|| "A webhook endpoint fails. Its jobs are retried.".into()),
        failed => Some(format!(
            "{} failed for good.",
            counted(failed, "webhook job")
        )),
    }
}
