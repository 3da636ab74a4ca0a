//! Decides which nodes are dead.
//!
//! Every voter receives the beats of all nodes, so a new leader starts with a complete
//! table. [`Beats`] may be wrong: a node that counts as dead may be alive, and leases make
//! that safe. A gateway is declared dead only through [`judge::GatewayJudge`], because its members
//! then leave their channels.
//!
//! Two kinds of faults must not be mistaken for the death of a node:
//!
//! - **The leader itself is cut off.** A leader that receives no beats from a majority of
//!   the voters considers no node dead, and stops leading.
//! - **A node can send but not receive.** Its beats report that it has no lease, so it does
//!   not serve. After some time its standbys take over. Shards that only this node has wait
//!   for it. The same applies to a node whose beats do not reach the leader but reach
//!   another voter: each voter's beats list the nodes that it [misses](Beats::missed).
//!
//! Without these lists, a node that only the leader misses would lose its unprotected shards while
//! it still has them. Its former standby cannot take over, because the node may have continued
//! alone. Gossip would delay every such shard by seconds, and asking the voters would be one more
//! round that can fail.
//!
//! Until another node leads, a leader that is cut off proposes only what admits a node, because a
//! restarted node sends no beats before it has registered.

pub mod bus;
pub mod judge;
pub mod pairs;
mod probation;
pub mod resignation;
pub mod stalls;
pub mod sync_time;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use proto::id::NodeRef;
use proto::time::Timestamp;

use super::{Cluster, Member, RaftId};

/// How often a node sends a beat to every voter.
pub const NODE_BEAT: Duration = Duration::from_millis(100);
/// Silence after which a node counts as dead.
pub const NODE_SILENCE: Duration = Duration::from_millis(500);
/// After its own start, a voter does not consider a node dead from which it has received
/// nothing yet. The other nodes first have to notice that the voter is back.
const FIRST_WORD: Duration = Duration::from_secs(3);
/// A leader judges the silence of others only if it has received beats from a majority of
/// the voters within this time. It is three beats long, so that the leader notices its own
/// isolation before any node has been silent for too long.
const FRESH: Duration = Duration::from_millis(300);
/// A node counts as unreachable after it has reported for this long that it has no lease. A
/// leader grants a lease in a fraction of that time.
const LEASELESS: Duration = Duration::from_secs(1);
/// If a voter has not checked its table for this long, its process was paused, and the
/// silence may have been its own.
const SLEPT: Duration = Duration::from_millis(250);
/// Most nodes that a beat lists as missed, because a beat is a datagram. The state of the
/// others is unknown, so the cluster waits for them.
const MISSED_MAX: usize = 64;

/// The time of the last beat of each node. [`observe`](Self::observe) has to be called about every
/// 100 ms.
#[derive(Debug, Default)]
pub struct Beats {
    heard: BTreeMap<NodeRef, BeatRecord>,
    /// Nodes that have announced their end.
    left: BTreeSet<NodeRef>,
    /// When `observe` was called first and last.
    began: Option<Timestamp>,
    observed: Option<Timestamp>,
    /// Silence is counted from this time at the earliest.
    since: Option<Timestamp>,
    /// The time that slow disks add until a node can use a lease.
    disk_delay: Duration,
    /// Whether this node has no vote, and therefore receives no beats.
    is_learner: bool,
}

/// The beats of one incarnation.
#[derive(Debug, Clone)]
struct BeatRecord {
    /// Time of the last beat, or when the node became a member.
    at: Timestamp,
    /// Whether there was any beat.
    once: bool,
    /// Since when it reports that it has no lease.
    leaseless: Option<Timestamp>,
    /// Nodes from which it receives nothing, if it reports them.
    misses: Option<BTreeSet<RaftId>>,
}

/// The content of a beat.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BeatContent {
    /// Whether the node has a lease from the leader.
    pub has_lease: bool,
    /// Nodes from which it receives nothing. `None`: unknown.
    pub misses: Option<BTreeSet<RaftId>>,
}

/// Nodes that do not serve, as far as the leader can tell.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Unavailable {
    /// They have ended or are silent.
    pub dead: BTreeSet<NodeRef>,
    /// They are alive, but cannot receive anything, or their beats do not reach the leader.
    pub unreachable: BTreeSet<NodeRef>,
}

impl Unavailable {
    /// Whether a node is in either set.
    pub fn has(&self, node: &NodeRef) -> bool {
        self.dead.contains(node) || self.unreachable.contains(node)
    }
}

/// Why other nodes took over a node's shards.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// It has started again.
    Restart,
    /// It has announced its end.
    Farewell,
    /// It was silent, or unreachable.
    Silence,
}

/// The leader that judges the other nodes.
#[derive(Debug, Clone, Copy)]
pub struct Leader<'a> {
    /// This node.
    pub me: RaftId,
    /// Since when it is the leader.
    pub since: Timestamp,
    /// All voters.
    pub voters: &'a BTreeSet<RaftId>,
}

impl Beats {
    /// Records a beat.
    pub fn beat(&mut self, now: Timestamp, from: &NodeRef, content: BeatContent) {
        // Beats of unknown nodes are ignored. A new member has the full time from when it
        // is known.
        if let Some(heard) = self.heard.get_mut(from) {
            heard.at = now.max(heard.at);
            heard.once = true;
            heard.leaseless = if content.has_lease {
                None
            } else {
                heard.leaseless.or(Some(now))
            };
            heard.misses = content.misses;
        }
    }

    /// The time since the last beat of a member. `None`: no beat has arrived here.
    pub fn silence(&self, now: Timestamp, node: &NodeRef) -> Option<Duration> {
        let heard = self.heard.get(node).filter(|heard| heard.once)?;
        Some(now.since(heard.at))
    }

    /// The time since the last beat of each member that has sent one and has not announced its end.
    pub fn silences(&self, now: Timestamp, cluster: &Cluster) -> BTreeMap<RaftId, Duration> {
        let running = self
            .heard
            .keys()
            .filter(|node| !self.is_over(cluster, node));
        let silence = |node: &NodeRef| {
            let member = cluster.members().get(&node.id)?;
            Some((member.registration.raft_id, self.silence(now, node)?))
        };
        running.filter_map(silence).collect()
    }

    /// Takes whether this node votes. A new voter begins like one that has just started, because
    /// the others send it beats only when they have learned of its vote.
    pub fn observe_vote(&mut self, now: Timestamp, votes: bool) {
        if std::mem::replace(&mut self.is_learner, !votes) && votes {
            (self.began, self.since) = (Some(now), Some(now));
            self.heard
                .values_mut()
                .for_each(|record| record.once = false);
        }
    }

    /// Records that a node has announced its end.
    pub fn leave(&mut self, from: &NodeRef) {
        if self.heard.contains_key(from) {
            self.left.insert(from.clone());
        }
    }

    /// Takes the current members. The silence of a new member begins now, and after a start
    /// or pause of this process the silence of all members does.
    pub fn observe(&mut self, now: Timestamp, cluster: &Cluster) {
        let slept = |before| now.since(before) >= SLEPT;
        if self.observed.is_none_or(slept) {
            self.since = Some(now);
        }
        self.observed = Some(now);
        self.began.get_or_insert(now);
        let members = cluster.members().iter().map(|(name, member)| NodeRef {
            id: name.clone(),
            incarnation: member.incarnation,
        });
        let before = std::mem::take(&mut self.heard);
        self.heard = members
            .map(|node| {
                let new = BeatRecord {
                    at: now,
                    once: false,
                    leaseless: None,
                    misses: None,
                };
                let heard = before.get(&node).cloned().unwrap_or(new);
                (node, heard)
            })
            .collect();
        self.left.retain(|node| self.heard.contains_key(node));
    }

    /// Whether an incarnation counts as dead: a later one has registered, it is not a
    /// member, it has announced its end, or it is silent.
    pub fn is_dead(&self, now: Timestamp, cluster: &Cluster, node: &NodeRef) -> bool {
        self.is_over(cluster, node) || self.is_silent(now, node, NODE_SILENCE)
    }

    /// Why other nodes took over the shards of a node, as far as this node knows.
    pub fn cause(&self, cluster: &Cluster, node: &NodeRef) -> Cause {
        if cluster.has_ended(node) {
            Cause::Restart
        } else if self.left.contains(node) {
            Cause::Farewell
        } else {
            Cause::Silence
        }
    }

    /// Whether the leader, this node, receives beats from a majority of the voters. If not,
    /// it cannot get anything agreed, or it is cut off. A leader that has given its
    /// vote away receives no more beats.
    pub fn receives_from_majority(
        &self,
        now: Timestamp,
        cluster: &Cluster,
        me: RaftId,
        voters: &BTreeSet<RaftId>,
    ) -> bool {
        let is_there = |node: &NodeRef| !self.is_silent(now, node, NODE_SILENCE);
        !self.is_learner && self.are_majority(cluster, me, voters, is_there)
    }

    /// Whether the leader, this node, may judge the silence of others. Only nodes that have
    /// sent a beat count, not those that have just become members.
    fn may_judge(&self, now: Timestamp, cluster: &Cluster, leader: Leader<'_>) -> bool {
        let has_beaten = |node: &NodeRef| self.heard.get(node).is_some_and(|heard| heard.once);
        let is_heard = |node: &NodeRef| has_beaten(node) && !self.is_silent(now, node, FRESH);
        self.are_majority(cluster, leader.me, leader.voters, is_heard)
    }

    fn are_majority(
        &self,
        cluster: &Cluster,
        me: RaftId,
        voters: &BTreeSet<RaftId>,
        is_heard: impl Fn(&NodeRef) -> bool,
    ) -> bool {
        // While the founders register, no node has shards, so no node is needed.
        if cluster.rows().iter().all(Option::is_none) {
            return true;
        }
        let members = cluster.members().iter();
        let heard = members.filter(|(name, member)| {
            let node = NodeRef {
                id: (*name).clone(),
                incarnation: member.incarnation,
            };
            let raft_id = member.registration.raft_id;
            let is_heard = !self.left.contains(&node) && is_heard(&node);
            voters.contains(&raft_id) && (raft_id == me || is_heard)
        });
        2 * heard.count() > voters.len()
    }

    /// The members that have been silent long enough for a leader to consider them dead, or
    /// that have never sent a beat.
    pub fn missed(&self, now: Timestamp, cluster: &Cluster) -> BTreeSet<RaftId> {
        let members = cluster.members().iter();
        let missed = members.filter(|(name, member)| {
            let node = NodeRef {
                id: (*name).clone(),
                incarnation: member.incarnation,
            };
            let heard = self.heard.get(&node);
            heard.is_none_or(|heard| !heard.once || now.since(heard.at) >= NODE_SILENCE)
        });
        let missed = missed.map(|(_, member)| member.registration.raft_id);
        missed.take(MISSED_MAX).collect()
    }

    /// Whether another voter, whose beats reach the leader, receives beats of this node.
    pub fn reaches_another_voter(
        &self,
        now: Timestamp,
        cluster: &Cluster,
        leader: Leader<'_>,
        node: &NodeRef,
    ) -> bool {
        let Some(member) = cluster.members().get(&node.id) else {
            return false;
        };
        let raft_id = member.registration.raft_id;
        self.missed_by_others(now, cluster, leader.me, leader.voters)
            .any(|(voter, misses)| {
                voter.registration.raft_id != raft_id && !misses.contains(&raft_id)
            })
    }

    /// Whether a voter that is fit to lead receives the beats of a node that this one misses, and of
    /// all that this one receives.
    pub fn is_another_voter_better(
        &self,
        now: Timestamp,
        cluster: &Cluster,
        me: RaftId,
        voters: &BTreeSet<RaftId>,
    ) -> bool {
        let mut mine = self.missed(now, cluster);
        mine.remove(&me);
        self.missed_by_others(now, cluster, me, voters)
            .filter(|(voter, _)| !voter.is_stalled && !voter.drains)
            .any(|(voter, misses)| {
                let is_itself = |node: &RaftId| *node == voter.registration.raft_id;
                mine.difference(misses).next().is_some() && misses.difference(&mine).all(is_itself)
            })
    }

    /// The other voters whose beats arrive, each with the nodes that it misses.
    fn missed_by_others<'a>(
        &'a self,
        now: Timestamp,
        cluster: &'a Cluster,
        me: RaftId,
        voters: &'a BTreeSet<RaftId>,
    ) -> impl Iterator<Item = (&'a Member, &'a BTreeSet<RaftId>)> {
        self.heard.iter().filter_map(move |(node, heard)| {
            let member = cluster.members().get(&node.id)?;
            let raft_id = member.registration.raft_id;
            let is_fresh = heard.once && now.since(heard.at) < FRESH && !self.left.contains(node);
            (raft_id != me && voters.contains(&raft_id) && is_fresh)
                .then_some((member, heard.misses.as_ref()?))
        })
    }

    fn is_over(&self, cluster: &Cluster, node: &NodeRef) -> bool {
        !cluster.is_current(node) || self.left.contains(node)
    }

    fn is_silent(&self, now: Timestamp, node: &NodeRef, silence: Duration) -> bool {
        let (Some(heard), Some(since)) = (self.heard.get(node), self.since) else {
            return false;
        };
        // If the last check is too long ago, this process may have been paused.
        let awake = self.observed.is_some_and(|at| now.since(at) < SLEPT);
        let is_young = self.began.is_some_and(|at| now.since(at) < FIRST_WORD);
        let may_be_late = is_young && !heard.once;
        awake && !may_be_late && now.since(since.max(heard.at)) >= silence
    }

    /// Gives nodes more time to get a lease. A lease is usable only after its holder has applied
    /// the log, which waits for disks.
    pub fn set_disk_delay(&mut self, delay: Duration) {
        self.disk_delay = delay;
    }

    fn is_leaseless(&self, now: Timestamp, since: Timestamp, node: &NodeRef) -> bool {
        let leaseless = self.heard.get(node).and_then(|heard| heard.leaseless);
        leaseless.is_some_and(|at| now.since(at.max(since)) >= LEASELESS + self.disk_delay)
    }

    /// The unavailable nodes among members, owners and standbys.
    pub fn out(&self, now: Timestamp, cluster: &Cluster, leader: Leader<'_>) -> Unavailable {
        let hears = self.may_judge(now, cluster, leader);
        let rows = cluster.rows().iter().flatten();
        let named = rows.flat_map(|row| {
            let standbys = row.standbys.iter().map(|standby| &standby.node);
            standbys.chain([&row.owner])
        });
        let all: BTreeSet<&NodeRef> = self.heard.keys().chain(named).collect();
        let mut out = Unavailable::default();
        for node in all {
            let is_silent = self.is_silent(now, node, NODE_SILENCE);
            if self.is_over(cluster, node) {
                out.dead.insert(node.clone());
            } else if !hears {
                // The leader itself may be cut off.
            } else if is_silent && !self.reaches_another_voter(now, cluster, leader, node) {
                out.dead.insert(node.clone());
            } else if is_silent || self.is_leaseless(now, leader.since, node) {
                out.unreachable.insert(node.clone());
            }
        }
        out
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::tests::{founding, node, registration};
    use crate::cluster::{Assignment, AssignmentKind, Command};
    use proto::shard::ShardId;

    fn at(millis: u64) -> Timestamp {
        Timestamp(millis)
    }

    /// A beat with a lease, from a node that does not vote.
    fn well() -> BeatContent {
        BeatContent {
            has_lease: true,
            misses: None,
        }
    }

    fn cluster(names: &[&str]) -> Cluster {
        let mut cluster = Cluster::default();
        for (at, name) in names.iter().enumerate() {
            cluster.apply(at as u64 + 2, Command::Register(registration(name, 1)));
        }
        cluster
    }

    /// Checks every 100 ms, and receives the beats of these nodes.
    fn go_on(beats: &mut Beats, cluster: &Cluster, from: u64, to: u64, hear: &[&NodeRef]) {
        for now in (from..=to).step_by(100) {
            beats.observe(at(now), cluster);
            hear.iter()
                .for_each(|node| beats.beat(at(now), node, well()));
        }
    }

    /// For a leader that is never cut off, because no node has shards yet.
    fn dead(beats: &Beats, now: u64, cluster: &Cluster) -> BTreeSet<NodeRef> {
        let leader = Leader {
            me: 0,
            since: at(0),
            voters: &BTreeSet::new(),
        };
        beats.out(at(now), cluster, leader).dead
    }

    #[test]
    fn started_voter_waits_for_its_first_beat() {
        let (cluster, mut beats) = (cluster(&["a", "b"]), Beats::default());
        let (a, b) = (node("a", 2), node("b", 3));
        go_on(&mut beats, &cluster, 0, 2_900, &[]);
        assert_eq!(dead(&beats, 2_999, &cluster), [].into());
        let mut late = Beats::default();
        go_on(&mut late, &cluster, 0, 1_000, &[&a]);
        go_on(&mut late, &cluster, 1_100, 1_500, &[]);
        assert_eq!(dead(&late, 1_500, &cluster), [a].into(), "heard once");
        go_on(&mut late, &cluster, 1_600, 3_000, &[]);
        assert!(late.is_dead(at(3_000), &cluster, &b));
    }

    #[test]
    fn a_new_voter_waits_for_the_first_beats() {
        let (cluster, mut beats) = (cluster(&["a", "b"]), Beats::default());
        let (a, b) = (node("a", 2), node("b", 3));
        go_on(&mut beats, &cluster, 0, 1_000, &[&a, &b]);
        beats.observe_vote(at(1_000), false);
        go_on(&mut beats, &cluster, 1_100, 9_000, &[]);
        beats.observe_vote(at(9_000), true);
        go_on(&mut beats, &cluster, 9_100, 11_900, &[&a]);
        assert_eq!(dead(&beats, 11_999, &cluster), [].into());
        assert_eq!(dead(&beats, 12_000, &cluster), [b].into());
    }

    #[test]
    fn a_leader_without_a_vote_stops_leading_at_once() {
        let (cluster, mut beats) = (cluster(&["a"]), Beats::default());
        let voters = [registration("a", 1).raft_id].into();
        go_on(&mut beats, &cluster, 0, 1_000, &[&node("a", 2)]);
        assert!(beats.receives_from_majority(at(1_000), &cluster, 7, &voters));
        beats.observe_vote(at(1_000), false);
        assert!(!beats.receives_from_majority(at(1_000), &cluster, 7, &voters));
    }

    #[test]
    fn a_voter_is_better_if_it_misses_only_a_part_of_what_this_one_misses() {
        let cluster = cluster(&["a", "b", "c", "d"]);
        let id = |name: &&str| registration(name, 1).raft_id;
        let voters = ["a", "b", "c"].iter().map(id).collect();
        // This is `a`, which misses `c`.
        let is_better = |reporter: NodeRef, misses: &[&str]| {
            let mut beats = Beats::default();
            go_on(
                &mut beats,
                &cluster,
                0,
                900,
                &[&node("b", 3), &node("d", 5)],
            );
            let misses = Some(misses.iter().map(id).collect());
            beats.beat(at(900), &reporter, BeatContent { misses, ..well() });
            beats.is_another_voter_better(at(900), &cluster, id(&"a"), &voters)
        };
        assert!(is_better(node("b", 3), &[]));
        assert!(is_better(node("b", 3), &["b"]));
        assert!(!is_better(node("b", 3), &["c"]), "c is dead");
        assert!(!is_better(node("b", 3), &["d"]), "it lacks another path");
        assert!(!is_better(node("d", 5), &[]), "d does not vote");
    }

    #[test]
    fn node_is_dead_after_half_a_second_of_silence() {
        let (cluster, mut beats) = (cluster(&["a", "b"]), Beats::default());
        let (a, b) = (node("a", 2), node("b", 3));
        go_on(&mut beats, &cluster, 0, 1_000, &[&a, &b]);
        go_on(&mut beats, &cluster, 1_100, 1_400, &[&a]);
        assert!(!beats.is_dead(at(1_499), &cluster, &b));
        assert_eq!(dead(&beats, 1_500, &cluster), [b.clone()].into());
        beats.beat(at(1_500), &b, well());
        assert_eq!(dead(&beats, 1_500, &cluster), [].into());
    }

    #[test]
    fn replaced_or_forgotten_incarnation_is_dead_at_once() {
        let (mut cluster, mut beats) = (cluster(&["a", "b"]), Beats::default());
        let (a, b) = (node("a", 2), node("b", 3));
        go_on(&mut beats, &cluster, 0, 1_000, &[&a, &b]);
        cluster.apply(9, Command::Register(registration("a", 2)));
        cluster.apply(10, Command::Forget(registration("b", 1).raft_id));
        let is_dead = |node| beats.is_dead(at(1_001), &cluster, node);
        assert!(is_dead(&a) && is_dead(&b));
        assert!(!is_dead(&node("a", 9)), "the new one has its full time");
    }

    #[test]
    fn started_or_paused_voter_restarts_all_timeouts() {
        let (cluster, mut beats) = (cluster(&["a"]), Beats::default());
        let a = node("a", 2);
        assert!(!beats.is_dead(at(900), &cluster, &a));
        go_on(&mut beats, &cluster, 1_000, 4_000, &[]);
        assert!(!beats.is_dead(at(3_999), &cluster, &a));
        assert!(beats.is_dead(at(4_000), &cluster, &a));
        assert!(!beats.is_dead(at(9_000), &cluster, &a), "we slept");
        go_on(&mut beats, &cluster, 9_000, 9_400, &[]);
        assert!(!beats.is_dead(at(9_499), &cluster, &a));
        assert!(beats.is_dead(at(9_500), &cluster, &a));
    }

    #[test]
    fn leaving_incarnation_is_dead_at_once_and_the_next_is_not() {
        let (mut cluster, mut beats) = (cluster(&["a", "b"]), Beats::default());
        let (a, b) = (node("a", 2), node("b", 3));
        go_on(&mut beats, &cluster, 0, 1_000, &[&a, &b]);
        assert_eq!(beats.cause(&cluster, &a), Cause::Silence);
        beats.leave(&a);
        beats.leave(&node("x", 1));
        assert_eq!(beats.cause(&cluster, &a), Cause::Farewell);
        assert_eq!(dead(&beats, 1_000, &cluster), [a.clone()].into());
        cluster.apply(9, Command::Register(registration("a", 2)));
        assert_eq!(beats.cause(&cluster, &a), Cause::Restart);
        go_on(&mut beats, &cluster, 1_100, 1_200, &[&b]);
        assert_eq!(dead(&beats, 1_200, &cluster), [].into());
    }

    #[test]
    fn newly_registered_node_gets_the_full_timeout() {
        let (mut known, mut beats) = (cluster(&["a"]), Beats::default());
        go_on(&mut beats, &known, 0, 4_000, &[]);
        known.apply(9, Command::Register(registration("b", 1)));
        go_on(&mut beats, &known, 4_100, 4_500, &[]);
        assert!(!beats.is_dead(at(4_599), &known, &node("b", 9)));
        assert!(beats.is_dead(at(4_600), &known, &node("b", 9)));
    }

    #[test]
    fn leader_without_majority_ignores_silence() {
        let (mut cluster, mut beats) = (cluster(&["a", "b", "c"]), Beats::default());
        let (a, b, c) = (node("a", 2), node("b", 3), node("c", 4));
        let id = |name: &str| registration(name, 1).raft_id;
        // While the founders register, no node is missed.
        let (known, stranger) = ([id("a")].into(), [id("a"), 7, 8].into());
        assert!(beats.receives_from_majority(at(0), &cluster, id("a"), &stranger));
        cluster.apply(5, Command::Found(founding(1, 3)));
        let first = Assignment {
            shard: ShardId(0),
            owner: a.clone(),
            under: None,
            version: None,
            how: AssignmentKind::Fresh,
        };
        cluster.apply(6, Command::Assign(vec![first]));
        assert!(beats.receives_from_majority(at(0), &cluster, id("a"), &known));
        assert!(!beats.receives_from_majority(at(0), &cluster, id("a"), &stranger));
        let voters = [id("a"), id("b"), id("c")].into();
        let leader = Leader {
            me: id("a"),
            since: at(0),
            voters: &voters,
        };
        let deaf =
            |beats: &Beats, now| !beats.receives_from_majority(at(now), &cluster, id("a"), &voters);
        go_on(&mut beats, &cluster, 0, 1_000, &[&a, &b, &c]);
        go_on(&mut beats, &cluster, 1_100, 1_500, &[&a, &b]);
        assert!(!deaf(&beats, 1_500));
        let out = |beats: &Beats, now| beats.out(at(now), &cluster, leader).dead;
        assert_eq!(out(&beats, 1_500), [c.clone()].into());
        go_on(&mut beats, &cluster, 1_600, 2_000, &[&a]);
        assert!(deaf(&beats, 2_000));
        assert_eq!(out(&beats, 2_000), [].into());
        // An announced end still counts.
        beats.leave(&b);
        assert_eq!(out(&beats, 2_000), [b].into());
        beats.beat(at(2_000), &c, well());
        assert!(!deaf(&beats, 2_000));
        // The leader does not need its own beats, and nodes without a vote do not count.
        let alone = [id("a")].into();
        go_on(&mut beats, &cluster, 2_100, 3_000, &[]);
        assert!(beats.receives_from_majority(at(3_000), &cluster, id("a"), &alone));
    }

    #[test]
    fn new_registration_gives_an_isolated_leader_no_majority() {
        let (mut cluster, mut beats) = (cluster(&["a", "b", "c"]), Beats::default());
        let (a, b, c) = (node("a", 2), node("b", 3), node("c", 4));
        cluster.apply(5, Command::Found(founding(1, 3)));
        let first = Assignment {
            shard: ShardId(0),
            owner: b.clone(),
            under: None,
            version: None,
            how: AssignmentKind::Fresh,
        };
        cluster.apply(6, Command::Assign(vec![first]));
        let id = |name: &str| registration(name, 1).raft_id;
        let voters = [id("a"), id("b"), id("c")].into();
        let leader = Leader {
            me: id("a"),
            since: at(0),
            voters: &voters,
        };
        go_on(&mut beats, &cluster, 0, 1_000, &[&a, &b, &c]);
        go_on(&mut beats, &cluster, 1_100, 1_600, &[&a]);
        cluster.apply(9, Command::Register(registration("c", 2)));
        go_on(&mut beats, &cluster, 1_700, 1_700, &[&a]);
        let out = |beats: &Beats| beats.out(at(1_700), &cluster, leader).dead;
        assert_eq!(out(&beats), [].into(), "the leader is cut off");
        beats.beat(at(1_700), &node("c", 9), well());
        assert_eq!(out(&beats), [b].into());
    }

    #[test]
    fn node_that_stays_without_a_lease_is_unreachable() {
        let (cluster, mut beats) = (cluster(&["a", "b"]), Beats::default());
        let (a, b) = (node("a", 2), node("b", 3));
        let voters = BTreeSet::new();
        let unreachable = |beats: &Beats, now, since| {
            let leader = Leader {
                me: 0,
                since: at(since),
                voters: &voters,
            };
            let out = beats.out(at(now), &cluster, leader);
            assert_eq!(out.dead, [].into());
            out.unreachable
        };
        for now in (0..=1_900).step_by(100) {
            go_on(&mut beats, &cluster, now, now, &[&a]);
            let content = BeatContent {
                has_lease: now < 1_000,
                ..well()
            };
            beats.beat(at(now), &b, content);
        }
        assert_eq!(unreachable(&beats, 1_999, 0), [].into());
        assert_eq!(unreachable(&beats, 2_000, 0), [b.clone()].into());
        assert_eq!(
            unreachable(&beats, 2_000, 1_001),
            [].into(),
            "a new leader waits"
        );
        beats.set_disk_delay(Duration::from_millis(50));
        assert_eq!(unreachable(&beats, 2_049, 0), [].into(), "slow disks");
        assert_eq!(unreachable(&beats, 2_050, 0), [b.clone()].into());
        beats.beat(at(2_000), &b, well());
        assert_eq!(unreachable(&beats, 2_000, 0), [].into());
    }

    #[test]
    fn node_is_dead_only_when_no_voter_receives_its_beats() {
        let (mut cluster, mut beats) = (cluster(&["a", "b", "c", "d"]), Beats::default());
        let [a, b, c, d] = [("a", 2), ("b", 3), ("c", 4), ("d", 5)].map(|(n, i)| node(n, i));
        cluster.apply(6, Command::Found(founding(1, 3)));
        let id = |name: &str| registration(name, 1).raft_id;
        let voters = [id("a"), id("b"), id("c")].into();
        let leader = Leader {
            me: id("a"),
            since: at(0),
            voters: &voters,
        };
        go_on(&mut beats, &cluster, 0, 1_000, &[&a, &b, &c, &d]);
        let say = |beats: &mut Beats, now, from: &NodeRef, misses: Option<&[RaftId]>| {
            let misses = misses.map(|misses| misses.iter().copied().collect());
            beats.beat(at(now), from, BeatContent { misses, ..well() });
            beats.out(at(now), &cluster, leader)
        };
        let of = |dead: &[&NodeRef], unreachable: &[&NodeRef]| Unavailable {
            dead: dead.iter().copied().cloned().collect(),
            unreachable: unreachable.iter().copied().cloned().collect(),
        };
        go_on(&mut beats, &cluster, 1_100, 1_600, &[&a, &b, &d]);
        assert_eq!(say(&mut beats, 1_600, &b, None), of(&[&c], &[]), "not said");
        assert_eq!(say(&mut beats, 1_600, &b, Some(&[])), of(&[], &[&c]));
        let misses = &[id("c")];
        assert_eq!(say(&mut beats, 1_600, &b, Some(misses)), of(&[&c], &[]));
        // A node without a vote receives no beats.
        say(&mut beats, 1_600, &d, Some(&[]));
        assert_eq!(say(&mut beats, 1_600, &b, Some(misses)), of(&[&c], &[]));
        // Old reports do not count.
        say(&mut beats, 1_600, &b, Some(&[]));
        go_on(&mut beats, &cluster, 1_700, 1_900, &[&a]);
        beats.observe(at(1_950), &cluster);
        let wide = [id("a"), id("d")].into();
        let late = Leader {
            voters: &wide,
            ..leader
        };
        say(&mut beats, 1_950, &d, None);
        assert_eq!(beats.out(at(1_950), &cluster, late), of(&[&c], &[]));
    }

    #[test]
    fn voter_reports_nodes_silent_for_half_a_second() {
        let (cluster, mut beats) = (cluster(&["a", "b", "c"]), Beats::default());
        let (a, b) = (node("a", 2), node("b", 3));
        let id = |name: &str| registration(name, 1).raft_id;
        go_on(&mut beats, &cluster, 0, 1_000, &[&a, &b]);
        assert_eq!(beats.missed(at(1_000), &cluster), [id("c")].into());
        go_on(&mut beats, &cluster, 1_100, 1_500, &[&a]);
        assert_eq!(beats.missed(at(1_499), &cluster), [id("c")].into());
        assert_eq!(beats.missed(at(1_500), &cluster), [id("b"), id("c")].into());
    }
}
