//! Is everything served? Can I restart a node?

use std::collections::BTreeSet;

use proto::id::NodeRef;
use proto::inspection::NodeInfo;
use proto::node_state::Liveness;

use super::{Answer, State, alerts};

use crate::status::cluster_view::{ClusterView, Members, votes};
use crate::text::words::{are, have, list, names_or_count, shards};

/// The number of voters that respond, and of all voters.
fn voters(seen: &ClusterView<'_>, members: &Members) -> (usize, usize) {
    let responding =
        members.names(|node| votes(node) && seen.responds(node) && !seen.restarts(node));
    (responding.len(), members.names(votes).len())
}

pub(super) fn served(seen: &ClusterView<'_>, members: &Members) -> Answer {
    let silent = seen.silent(members);
    // Gossip gives up dead nodes one after another. Without a leader, the first one is enough
    // to count the others by their stats.
    let counts_stats = seen.has_bus && !members.has_leader() && !silent.is_empty();
    let is_missing = |node: &NodeInfo| {
        let has_stats =
            node.name.as_str() == seen.by || seen.stats_cache.node(&node.name).is_some();
        !seen.responds(node) || counts_stats && !has_stats
    };
    let responding = members.names(|node| votes(node) && !is_missing(node)).len();
    let voters = members.names(votes).len();
    if responding * 2 <= voters {
        let why = format!(
            "Only {responding} of {voters} voters can be reached, and nodes do not serve without a majority. Start {}.",
            list(&members.names(is_missing)),
        );
        let step = format!(
            "Start {}.",
            names_or_count(&members.names(is_missing), "node")
        );
        return Answer::new(State::Bad, "No", why)
            .with_alert(alerts::NO_LEADER)
            .step(&step);
    }
    let living = members.nodes.iter().filter(|node| seen.responds(node));
    let owners: BTreeSet<_> = living.map(|node| (&node.name, node.incarnation)).collect();
    let is_served = |owner: &NodeRef| owners.contains(&(&owner.id, Some(owner.incarnation)));
    let map = &members.map;
    let served = map
        .rows
        .iter()
        .filter(|(_, row)| map.owner(row).is_some_and(is_served));
    let all = usize::from(map.sharding.count);
    if all == 0 {
        let why = "The cluster is waiting for its first nodes.";
        return Answer::new(State::Wait, "Not yet", why).with_alert(alerts::UNASSIGNED);
    }
    let away = all.saturating_sub(served.count());
    if away > 0 {
        let cause = if silent.is_empty() {
            String::new()
        } else {
            format!(", because {} cannot be reached", list(&silent))
        };
        let why = format!("{} {} waiting{cause}.", shards(away), are(away));
        return Answer::new(State::Wait, "Not yet", why).with_alert(alerts::UNASSIGNED);
    }
    // A leader that stops causes an election, which takes a moment. Probes show whether that harms.
    if !members.has_leader() && members.names(|node| seen.has_just_stopped(node)).is_empty() {
        return Answer::unknown("They serve until their leases expire.")
            .with_alert(alerts::NO_LEADER);
    }
    if !seen.has_bus {
        return Answer::without_bus(seen);
    }
    let paused = members.names(|node| {
        seen.stats_cache
            .node(&node.name)
            .is_some_and(|stats| stats.is_paused)
    });
    if !paused.is_empty() {
        let why = format!("Shards of {} are waiting for a lease.", list(&paused));
        return Answer::new(State::Wait, "Not yet", why);
    }

    let why = match members.names(|node| node.shards > 0).len() {
        1 => format!("One node serves all {}.", shards(all)),
        serving => format!("{serving} nodes serve all {}.", shards(all)),
    };
    Answer::new(State::Good, "Yes", why)
}

/// The sentence about nodes that have stopped as planned.
pub(super) fn restart_of(names: &[&str]) -> String {
    let verb = if names.len() == 1 {
        "restarts"
    } else {
        "restart"
    };
    format!("{} {verb}.", names_or_count(names, "node"))
}

pub(super) fn restart(seen: &ClusterView<'_>, members: &Members, served: &Answer) -> Answer {
    if served.state != State::Good {
        return Answer::new(
            served.state,
            served.say,
            "First, all shards must be served.",
        );
    }
    if members.names(|node| !node.witness).len() == 1 {
        let why = "There is only one node. While it restarts, publications wait or are refused.";
        return Answer::new(State::Bad, "No", why);
    }
    let silent = seen.silent(members);
    let remedy = match silent.is_empty() {
        true => "Add a node.".to_owned(),
        false => format!("Start {}.", list(&silent)),
    };
    let restarting = members.names(|node| seen.restarts(node));
    let is_planned = !restarting.is_empty() && silent.iter().all(|name| restarting.contains(name));
    let no = |reason: &str, alert| match is_planned {
        true => Answer::new(
            State::Wait,
            "Not yet",
            format!("{} {reason}.", restart_of(&restarting)),
        ),
        false => Answer::new(State::Bad, "No", format!("{reason}. {remedy}")).with_alert(alert),
    };
    let alone = members.one_copy();
    let one_copy = format!("{} {} one copy", shards(alone), have(alone));
    if alone > 0 && members.names(|node| seen.can_own(node)).len() < 2 {
        let reason = format!("{one_copy}, and no node can hold a second one");
        return no(&reason, alerts::NO_STANDBY);
    }
    // Before the answers that mean "wait": waiting does not bring a voter back.
    let (responding, voters) = voters(seen, members);
    if responding.saturating_sub(1) * 2 <= voters {
        let reason = format!("{responding} of {voters} voters can be reached");
        return no(&reason, alerts::QUORUM_AT_RISK);
    }
    if alone > 0 {
        let why = format!("{one_copy}; the nodes are making the second one.");
        return Answer::new(State::Wait, "Not yet", why).with_alert(alerts::NO_STANDBY);
    }
    let moving = members
        .standbys
        .iter()
        .filter(|standby| standby.moves_to.is_some())
        .count();
    if moving > 0 {
        let why = format!("{} {} moving to another node.", shards(moving), are(moving));
        return Answer::new(State::Wait, "Not yet", why);
    }
    // A stop looks like a drain until the stats of the node cease.
    let leaving = members.names(|node| seen.has_just_stopped(node) && !seen.restarts(node));
    if !leaving.is_empty() {
        let why = format!("{} may be stopping.", list(&leaving));
        return Answer::new(State::Wait, "Not yet", why);
    }
    let doubtful = members.names(|node| {
        seen.responds(node)
            && node.gossip != Liveness::Alive
            && seen.stats_cache.node(&node.name).is_none()
    });
    if !doubtful.is_empty() {
        return Answer::unknown(format!("{} may be down.", list(&doubtful)));
    }
    if let Some(answer) = super::memory::lack_of_room(seen, members) {
        return answer;
    }
    let misconfigured = members.names(|node| {
        let stats = seen.stats_cache.node(&node.name);
        let mut conditions = stats.iter().flat_map(|stats| &stats.conditions);
        conditions.any(|condition| condition.name == "config_rejected")
    });
    if !misconfigured.is_empty() {
        let why = format!(
            "{} would not start again. Correct the configuration file first.",
            list(&misconfigured)
        );
        return Answer::new(State::Bad, "No", why);
    }
    let why = "Every shard has two copies, and the other voters are a majority.";
    Answer::new(State::Good, "Yes, any one", why)
}
