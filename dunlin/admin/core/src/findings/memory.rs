//! Nodes whose memory budget is used up: they evict history first, and refuse requests later.

use proto::id::NodeId;

use super::{Answer, State, alerts};
use crate::messages::MemoryVitals;
use crate::seen::Seen;
use crate::words::{counted, list, mebibytes};

const REMEDY: &str = "Raise --memory-budget or add nodes";

/// The nodes with current figures.
fn nodes<'a>(seen: &Seen<'a>) -> Vec<(&'a NodeId, &'a MemoryVitals)> {
    let board = seen.board;
    board
        .nodes
        .iter()
        .filter_map(|(name, heard)| Some((name, heard.fresh()?.memory.as_ref()?)))
        .collect()
}

/// An owner also refuses for its standby, so the answer names the fullest node.
pub(super) fn refusing(seen: &Seen<'_>) -> Option<Answer> {
    let nodes = nodes(seen);
    let refusals = nodes.iter().map(|(_, memory)| memory.refusals);
    let refusals = refusals.fold(0, u64::saturating_add);
    if refusals == 0 {
        return None;
    }
    let (name, memory) = nodes.into_iter().max_by_key(|(_, memory)| {
        let pinned = memory.pinned_bytes.saturating_mul(1_000);
        pinned.checked_div(memory.budget_bytes)
    })?;
    let largest = match &memory.most_pinned {
        Some((app, kind)) => {
            format!(" The largest user is the app {app}, with the kind \"{kind}\".")
        }
        None => String::new(),
    };
    let why = format!(
        "{name} has {} that cannot be evicted, with a budget of {}.{largest} {} in the last 10 seconds. {REMEDY}.",
        mebibytes(memory.pinned_bytes),
        mebibytes(memory.budget_bytes),
        counted(refusals, "refusal"),
    );
    Some(Answer::new(State::Bad, "No", why).like(alerts::MEMORY_FULL))
}

pub(super) fn evicting(seen: &Seen<'_>) -> Option<Answer> {
    let mut nodes = nodes(seen);
    nodes.retain(|(_, memory)| memory.evicted_bytes > 0);
    let (_, most) = nodes
        .iter()
        .max_by_key(|(_, memory)| memory.evicted_bytes)?;
    let largest = match &most.most_evictable {
        Some(app) => format!(" The app {app} has the most history."),
        None => String::new(),
    };
    let names: Vec<&str> = nodes.iter().map(|(name, _)| name.as_str()).collect();
    let evicted = nodes.iter().map(|(_, memory)| memory.evicted_bytes);
    let why = format!(
        "{} evicted {} in the last 10 minutes, so clients that resume may get a gap.{largest} {REMEDY}, or keep less history.",
        list(&names),
        mebibytes(evicted.fold(0, u64::saturating_add)),
    );
    Some(Answer::new(State::Bad, "Possibly", why).like(alerts::MEMORY_EVICTING))
}
