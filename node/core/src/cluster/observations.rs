//! What a node receives from the others, for the decisions of the leader. Every voter collects the
//! beats, so that a new leader begins with a complete table. Only the leader receives reports.

use proto::id::NodeRef;
use proto::time::Timestamp;

use super::detection::bus::BusOutages;
use super::detection::judge::GatewayJudge;
use super::detection::resignation::Resignation;
use super::detection::stalls::Stalls;
use super::detection::{Beats, Leader, Unavailable};
use super::gateways::Silence;
use super::periods::Periods;
use super::placement::Exchanges;
use super::raft_status::RaftStatus;
use super::{Cluster, Member, RaftId};

/// The beats and reports of all nodes.
#[derive(Debug)]
pub struct Observations {
    me: RaftId,
    /// The last beat of each node.
    pub beats: Beats,
    /// The health of each node, according to the beats.
    pub stalls: Stalls,
    /// The work of the shards.
    pub exchanges: Exchanges,
    pub(super) gateways: GatewayJudge,
    pub(super) buses: BusOutages,
    resignation: Resignation,
}

impl Observations {
    /// For the node `me`, which has received nothing yet.
    pub fn new(me: RaftId, periods: Periods) -> Self {
        Self {
            me,
            beats: Beats::default(),
            stalls: Stalls::default(),
            exchanges: Exchanges::new(periods),
            gateways: GatewayJudge::default(),
            buses: BusOutages::default(),
            resignation: Resignation::default(),
        }
    }

    /// Takes the current members and voters. Has to be called about every 100 ms.
    pub fn observe(&mut self, now: Timestamp, cluster: &Cluster, status: &RaftStatus) {
        self.beats
            .observe_vote(now, status.voters.contains(&self.me));
        self.beats.observe(now, cluster);
        self.stalls.observe(now, cluster);
        self.exchanges.observe(now, cluster);
        self.gateways.observe(now, cluster);
        let is_another_better = status.leads
            && (self.beats).is_another_voter_better(now, cluster, self.me, &status.voters);
        self.resignation.observe(now, is_another_better);
    }

    /// Records a node's report about the bus and about silent gateways.
    pub fn report(&mut self, now: Timestamp, node: NodeRef, silence: Silence) {
        self.buses.report(now, &node, silence.hears_echo);
        self.gateways.report(now, node, silence);
    }

    /// Whether this node leads, and should let another one be elected: it receives nothing from a
    /// majority of the voters, is far from such a majority, or lacks a path that another voter has.
    pub fn is_isolated(&self, now: Timestamp, cluster: &Cluster, status: &RaftStatus) -> bool {
        status.leads
            && (!self
                .beats
                .receives_from_majority(now, cluster, self.me, &status.voters)
                || self.is_far(now, cluster, status)
                || self.resignation.is_due(now))
    }

    fn is_far(&self, now: Timestamp, cluster: &Cluster, status: &RaftStatus) -> bool {
        let voters = cluster
            .members()
            .values()
            .filter(|member| status.voters.contains(&member.registration.raft_id));
        let is_me = |member: &Member| member.registration.raft_id == self.me;
        let could_elect = |member: &&Member| {
            let node = member.node();
            !member.is_stalled
                && !self.stalls.is_far(&node)
                && !self.beats.is_dead(now, cluster, &node)
        };
        voters
            .clone()
            .any(|member| is_me(member) && self.stalls.is_far(&member.node()))
            && 2 * voters.filter(could_elect).count() > status.voters.len()
    }

    /// The nodes that do not serve, as seen by this node, which has led since this time.
    pub fn out(
        &self,
        now: Timestamp,
        cluster: &Cluster,
        status: &RaftStatus,
        since: Timestamp,
    ) -> Unavailable {
        let leader = Leader {
            me: self.me,
            since,
            voters: &status.voters,
        };
        self.beats.out(now, cluster, leader)
    }
}
