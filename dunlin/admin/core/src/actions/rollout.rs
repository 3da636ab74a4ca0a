//! Whether a StatefulSet of nodes can be changed without endangering its cluster.
//!
//! Kubernetes stops all pods beyond the new number at once. Beside that, it replaces outdated
//! pods from the highest ordinal down, and waits only for pods with higher ordinals. So a pod
//! that is not ready is a danger only below a serving pod that gets replaced. A rollout that is
//! stuck at a bad value can therefore be undone or corrected.

use std::collections::BTreeMap;

use proto::node_state::Liveness;

use crate::wire::api::inspect::Node;

/// Most running nodes that stop together: five voters tolerate the loss of two.
const LEAVING_MAX: usize = 2;

/// The pods of a StatefulSet after a change.
#[derive(Debug, Clone, Copy)]
pub struct PlannedPods<'a> {
    /// The name of the StatefulSet. Its nodes are `NAME-0`, `NAME-1` and so on.
    pub name: &'a str,
    pub replicas: u32,
    /// Nodes with another revision are restarted. `None`: no node is.
    pub revision: Option<&'a str>,
    /// The name of the cluster. `None`: it is not checked.
    pub cluster: Option<&'a str>,
}

/// A node that answers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pod {
    /// Empty if it reports none.
    pub revision: String,
    /// The name of its cluster; empty if it reports none.
    pub cluster: String,
    /// Whether it has the bus and a leader.
    pub serves: bool,
    /// Why Kubernetes does not count it as ready.
    pub unready: Option<String>,
}

/// The nodes that answer, by ordinal.
pub type Pods = BTreeMap<u32, Pod>;

impl PlannedPods<'_> {
    /// The name of the node with this ordinal.
    pub fn pod(&self, ordinal: u32) -> String {
        format!("{}-{ordinal}", self.name)
    }

    /// The ordinal of a node, if it belongs to this StatefulSet.
    pub fn ordinal(&self, node: &str) -> Option<u32> {
        let ordinal = node.rsplit_once('-')?.1.parse().ok()?;
        (self.pod(ordinal) == node).then_some(ordinal)
    }

    /// Whether a node has no pod after the change.
    pub fn drops(&self, node: &str) -> bool {
        self.ordinal(node)
            .is_some_and(|ordinal| ordinal >= self.replicas)
    }

    /// Checks the change. `members` is empty if no node is in a cluster yet.
    ///
    /// # Errors
    /// Why the change is not safe, and what to do instead.
    pub fn check(&self, pods: &Pods, members: &[Node]) -> Result<(), String> {
        if members.is_empty() {
            return Ok(());
        }
        self.check_name(pods)?;
        let voters = members.iter().filter(|node| node.role.votes());
        let voters: Vec<&Node> = voters.collect();
        self.check_majority(pods, &voters)?;
        let leaving = pods
            .range(self.replicas..)
            .map(|(ordinal, _)| self.pod(*ordinal));
        let leaving: Vec<String> = leaving.collect();
        let names = leaving.join(", ");
        if leaving.len() > LEAVING_MAX {
            let first = self.replicas as usize + leaving.len() - LEAVING_MAX;
            return Err(format!(
                "{names} would stop together, but at most two nodes can leave at once. Go to {first} nodes first"
            ));
        }
        let is_replaced =
            |pod: &Pod| pod.serves && self.revision.is_some_and(|new| new != pod.revision);
        let Some((replaced, _)) = pods
            .range(..self.replicas)
            .rfind(|(_, pod)| is_replaced(pod))
        else {
            return Ok(());
        };
        if !leaving.is_empty() {
            let restarted = self.pod(*replaced);
            return Err(format!(
                "the pod template changes together with fewer nodes, so {restarted} would restart while {names} stop. Change only the number of nodes first, and the rest afterwards"
            ));
        }
        self.check_lower(pods, *replaced)?;
        self.check_dropped_votes(&voters)
    }

    /// A node does not open the data directory of another cluster.
    fn check_name(&self, pods: &Pods) -> Result<(), String> {
        let mut present = pods.values().map(|pod| pod.cluster.as_str());
        let other = self
            .cluster
            .and_then(|new| Some((new, present.find(|old| !old.is_empty() && *old != new)?)));
        other.map_or(Ok(()), |(new, old)| {
            Err(format!(
                "the cluster would be called {new}, but the volumes of its nodes belong to {old}, \
                 so no node would start. Keep the name, or install again with empty volumes"
            ))
        })
    }

    fn check_majority(&self, pods: &Pods, voters: &[&Node]) -> Result<(), String> {
        let answers = |node: &Node| {
            self.ordinal(&node.name)
                .map(|ordinal| pods.contains_key(&ordinal))
        };
        let is_seen = |node: &Node| node.gossip != Liveness::Down;
        let (dropped, kept): (Vec<&Node>, Vec<&Node>) =
            voters.iter().partition(|node| self.drops(&node.name));
        let running = kept
            .iter()
            .filter(|node| is_seen(node) && answers(node) != Some(false))
            .count();
        let stops_a_voter = dropped
            .iter()
            .any(|node| is_seen(node) || answers(node) == Some(true));
        let (all, needed, replicas) = (voters.len(), voters.len() / 2 + 1, self.replicas);
        if !dropped.is_empty() && kept.len() < needed {
            return Err(format!(
                "with {replicas} nodes the cluster would lose its majority and stop: {} of {all} voters would remain, and it needs {needed}. Remove at most two nodes at a time, and keep at least three",
                kept.len()
            ));
        }
        if stops_a_voter && running < needed {
            return Err(format!(
                "with {replicas} nodes the cluster would lose its majority and stop: {running} of {all} voters would run, and it needs {needed}. Repair the nodes that are down first"
            ));
        }
        Ok(())
    }

    /// Kubernetes does not wait for the pods below the one that it replaces.
    fn check_lower(&self, pods: &Pods, replaced: u32) -> Result<(), String> {
        let unready = (0..replaced).find_map(|ordinal| match pods.get(&ordinal) {
            Some(pod) => Some((ordinal, pod.unready.as_deref()?)),
            None => Some((ordinal, "it does not answer")),
        });
        let Some((ordinal, why)) = unready else {
            return Ok(());
        };
        let (unready, replaced) = (self.pod(ordinal), self.pod(replaced));
        Err(format!(
            "the pod template changes while {unready} is not ready ({why}), and Kubernetes would restart {replaced} without waiting for it. Repair {unready} first. \
             If it needs this change: apply the change with the update strategy OnDelete (node.updateStrategy in the chart), delete the pod {unready}, and return to RollingUpdate when it is ready"
        ))
    }

    /// Members that have stopped for good count as voters until they are removed.
    fn check_dropped_votes(&self, voters: &[&Node]) -> Result<(), String> {
        let names = voters.iter().map(|node| node.name.as_str());
        let dropped: Vec<&str> = names.filter(|name| self.drops(name)).collect();
        if dropped.is_empty() || voters.len() - dropped.len() > voters.len() / 2 + 1 {
            return Ok(());
        }
        let names = dropped.join(" ");
        Err(format!(
            "the pod template changes while stopped nodes still have votes, so a restart would take the majority away. Run `dunlin nodes remove {names}` first"
        ))
    }
}

#[cfg(test)]
mod tests;
