//! Whether the other nodes have room for the shards of a node that restarts.

use super::{Answer, State};
use crate::status::cluster_view::{ClusterView, Members};
use crate::text::words::mebibytes;
use crate::wire::stats::MemoryStats;

/// The pinned part of its budget at which a node refuses requests.
const REFUSES_AT_PERCENT: u64 = 80;

/// The copies of a node that leaves are spread evenly over the other nodes. Of two nodes, each has
/// all shards already.
pub(super) fn lack_of_room(seen: &ClusterView<'_>, members: &Members) -> Option<Answer> {
    let holders = members.nodes.iter().filter(|node| seen.can_own(node));
    let others = (holders.clone().count() as u64)
        .checked_sub(1)
        .filter(|others| *others > 1)?;
    let nodes: Vec<_> = holders
        .filter_map(|node| {
            Some((
                &node.name,
                seen.stats_cache.node(&node.name)?.memory.as_ref()?,
            ))
        })
        .collect();
    let exceeds = |bytes: fn(&MemoryStats) -> u64, percent: u64, result: &str| {
        let mut budgeted = nodes.iter().filter(|(_, memory)| memory.budget_bytes > 0);
        budgeted.find_map(|(name, memory)| {
            let rest = nodes.iter().filter(|(other, _)| other != name);
            let (leaving, largest) = rest.max_by_key(|(_, other)| bytes(other))?;
            let needed = bytes(memory).saturating_add(bytes(largest) / others);
            (needed > memory.budget_bytes / 100 * percent).then(|| {
                format!(
                    "The nodes have no room for the shards of another. Without {leaving}, {name} \
                     would need {} of its budget of {}, and {result}. Raise --memory-budget or \
                     add a node.",
                    mebibytes(needed),
                    mebibytes(memory.budget_bytes),
                )
            })
        })
    };
    let why = exceeds(
        |memory| memory.pinned_bytes,
        REFUSES_AT_PERCENT,
        "refuse requests",
    )
    .or_else(|| exceeds(used_bytes, 100, "evict history"))?;
    Some(Answer::new(State::Bad, "No", why))
}

fn used_bytes(memory: &MemoryStats) -> u64 {
    memory
        .used_bytes
        .values()
        .copied()
        .fold(0, u64::saturating_add)
}
