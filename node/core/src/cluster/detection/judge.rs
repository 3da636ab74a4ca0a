//! Decides which gateways are dead, from the reports of all nodes. Every voter collects the
//! reports, but only the leader's decision counts, and it goes through Raft.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use proto::id::{GatewayRef, Incarnation, NodeId, NodeRef};
use proto::time::Timestamp;

use crate::cluster::gateways::Silence;
use crate::cluster::{Cluster, Member};

/// Most gateways that one entry declares dead. The next entry follows at once.
const GONE_PER_ENTRY: usize = 1_024;
/// How long a report counts. Nodes must report more often.
pub const REPORT_LASTS: Duration = Duration::from_secs(1);
/// A node that has started this long before the first report of a gateway may never have heard it.
const REPORTED_WITHIN: Duration = Duration::from_secs(6);
/// After reports for this long, a minority is enough. The other nodes may never have heard the gateway,
/// because they were paused or lacked the bus.
const MINORITY_AFTER: Duration = Duration::from_secs(6);

/// The reports of the nodes about silent gateways, at the leader.
#[derive(Debug, Default)]
pub struct GatewayJudge {
    reports: BTreeMap<NodeId, Report>,
    /// The members, with the time of their start if this node has seen it.
    started: BTreeMap<Incarnation, Option<Timestamp>>,
    /// When each silent gateway was first reported.
    reported: BTreeMap<GatewayRef, Timestamp>,
    /// When the reports were last judged.
    judged_at: Option<Timestamp>,
}

#[derive(Debug)]
struct Report {
    at: Timestamp,
    incarnation: Incarnation,
    silent: BTreeSet<GatewayRef>,
}

impl GatewayJudge {
    /// Takes the current members. Has to be called regularly, also at a node that does not lead.
    pub fn observe(&mut self, now: Timestamp, cluster: &Cluster) {
        let new = (!self.started.is_empty()).then_some(now);
        let started = |member: &Member| {
            let known = self.started.get(&member.incarnation);
            (member.incarnation, known.copied().unwrap_or(new))
        };
        self.started = cluster.members().values().map(started).collect();
    }

    /// Records a report. It replaces the previous one of that node.
    pub fn report(&mut self, now: Timestamp, from: NodeRef, silence: Silence) {
        let NodeRef { id, incarnation } = from;
        let known = self.reports.get(&id);
        if known.is_some_and(|known| known.incarnation > incarnation) {
            return;
        }
        let silent = if silence.hears_echo {
            silence.gateways
        } else {
            BTreeSet::new()
        };
        let heard = Report {
            at: now,
            incarnation,
            silent,
        };
        self.reports.insert(id, heard);
    }

    /// The gateways to declare dead: a majority of the members, including those without a
    /// report, has reported their silence, and they have not been declared dead before. Nodes that
    /// are `dead` do not count, because a zone that fails may have most of the members. Nor do
    /// nodes that have started too late to know the gateway. Reports that last need no majority.
    pub fn gone(
        &mut self,
        now: Timestamp,
        cluster: &Cluster,
        dead: impl FnOnce() -> BTreeSet<NodeRef>,
    ) -> Vec<GatewayRef> {
        let members = cluster.members();
        self.reports.retain(|id, heard| {
            let current = members.get(id).map(|member| member.incarnation);
            let passed = current.is_none_or(|current| current > heard.incarnation);
            now.since(heard.at) <= REPORT_LASTS && !passed
        });
        let mut votes: BTreeMap<&GatewayRef, Vec<Incarnation>> = BTreeMap::new();
        for (id, heard) in &self.reports {
            // Reports of an incarnation that is not registered yet are kept for later.
            if members[id].incarnation == heard.incarnation {
                for gateway in &heard.silent {
                    votes.entry(gateway).or_default().push(heard.incarnation);
                }
            }
        }
        // While this node did not lead, a gateway may have been heard again.
        let is_continuous =
            (self.judged_at.replace(now)).is_some_and(|at| now.since(at) < MINORITY_AFTER);
        self.reported
            .retain(|gateway, _| is_continuous && votes.contains_key(gateway));
        if votes.is_empty() {
            return Vec::new();
        }
        let dead = dead();
        let is_dead = |(gateway, votes): &(&GatewayRef, Vec<Incarnation>)| {
            let reported = *self.reported.entry((*gateway).clone()).or_insert(now);
            let could_know = |member: &&Member| {
                let started = self.started.get(&member.incarnation).copied().flatten();
                votes.iter().any(|vote| member.incarnation <= *vote)
                    || started.is_none_or(|at| at + REPORTED_WITHIN < reported)
            };
            let living = members
                .values()
                .filter(|member| !dead.contains(&member.node()));
            votes.len() > living.filter(could_know).count() / 2
                || now.since(reported) >= MINORITY_AFTER
        };
        let silent = votes.into_iter().filter(is_dead);
        let silent = silent.map(|(gateway, _)| gateway);
        let new = silent.filter(|gateway| !cluster.gone().contains(gateway));
        new.take(GONE_PER_ENTRY).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::tests::{node, registration};
    use crate::cluster::{Command, Registration};

    /// `a` (2), `b` (3) and `w` (4), a witness.
    fn cluster() -> Cluster {
        let mut cluster = Cluster::default();
        for (at, name) in ["a", "b", "w"].into_iter().enumerate() {
            let registration = Registration {
                witness: name == "w",
                ..registration(name, 1)
            };
            cluster.apply(at as u64 + 2, Command::Register(registration));
        }
        cluster
    }

    fn gateway(incarnation: u64) -> GatewayRef {
        GatewayRef {
            id: "g".parse().unwrap(),
            incarnation: Incarnation(incarnation),
        }
    }

    fn silent() -> Silence {
        Silence {
            hears_echo: true,
            gateways: [gateway(1)].into(),
        }
    }

    fn at(millis: u64) -> Timestamp {
        Timestamp(millis)
    }

    #[test]
    fn a_majority_of_all_members_declares_a_gateway_gone_once() {
        let (mut cluster, mut judge) = (cluster(), GatewayJudge::default());
        judge.report(at(0), node("a", 2), silent());
        judge.report(at(1), node("a", 2), silent());
        assert_eq!(
            judge.gone(at(1), &cluster, BTreeSet::new),
            [],
            "one node is not a majority"
        );
        judge.report(at(2), node("w", 4), silent());
        assert_eq!(judge.gone(at(2), &cluster, BTreeSet::new), [gateway(1)]);
        cluster.apply(9, Command::GatewaysGone(vec![gateway(1)]));
        assert_eq!(judge.gone(at(2), &cluster, BTreeSet::new), []);
    }

    #[test]
    fn dead_nodes_do_not_count_for_the_majority() {
        let (mut cluster, mut judge) = (cluster(), GatewayJudge::default());
        cluster.apply(5, Command::Register(registration("c", 1)));
        judge.report(at(0), node("a", 2), silent());
        judge.report(at(0), node("w", 4), silent());
        assert_eq!(judge.gone(at(0), &cluster, BTreeSet::new), []);
        let dead = || [node("b", 3), node("c", 5)].into();
        assert_eq!(judge.gone(at(0), &cluster, dead), [gateway(1)]);
    }

    #[test]
    fn nodes_that_have_started_after_a_gateway_fell_silent_do_not_count() {
        for (reported_at, is_gone) in [(6_000, true), (6_001, false)] {
            let (mut cluster, mut judge) = (cluster(), GatewayJudge::default());
            judge.observe(at(0), &cluster);
            for (index, name) in [(5, "b"), (6, "w")] {
                cluster.apply(index, Command::Register(registration(name, 2)));
            }
            judge.observe(at(0), &cluster);
            judge.report(at(reported_at), node("a", 2), silent());
            let gone = judge.gone(at(reported_at), &cluster, BTreeSet::new);
            assert_eq!(gone == [gateway(1)], is_gone);
        }
    }

    #[test]
    fn a_minority_is_enough_after_six_seconds_of_reports() {
        let (cluster, mut judge) = (cluster(), GatewayJudge::default());
        let mut first_death = |times: std::ops::Range<u64>| {
            times.step_by(250).find(|ms| {
                judge.report(at(*ms), node("a", 2), silent());
                judge.gone(at(*ms), &cluster, BTreeSet::new) == [gateway(1)]
            })
        };
        assert_eq!(first_death(0..5_000), None);
        assert_eq!(first_death(20_000..30_000), Some(26_000));
    }

    #[test]
    fn report_of_a_node_without_bus_does_not_count() {
        let (cluster, mut judge) = (cluster(), GatewayJudge::default());
        judge.report(at(0), node("a", 2), silent());
        let deaf = Silence {
            hears_echo: false,
            ..silent()
        };
        judge.report(at(0), node("b", 3), deaf);
        assert_eq!(judge.gone(at(0), &cluster, BTreeSet::new), []);
    }

    #[test]
    fn expired_or_withdrawn_reports_do_not_count() {
        let (cluster, mut judge) = (cluster(), GatewayJudge::default());
        judge.report(at(0), node("a", 2), silent());
        judge.report(at(1_000), node("b", 3), silent());
        assert_eq!(judge.gone(at(1_000), &cluster, BTreeSet::new), [gateway(1)]);
        assert_eq!(judge.gone(at(1_001), &cluster, BTreeSet::new), []);
        judge.report(at(1_001), node("a", 2), silent());
        let hears = Silence {
            gateways: BTreeSet::new(),
            ..silent()
        };
        judge.report(at(1_001), node("b", 3), hears);
        assert_eq!(judge.gone(at(1_001), &cluster, BTreeSet::new), []);
    }

    #[test]
    fn only_reports_of_current_incarnations_count() {
        let (mut cluster, mut judge) = (cluster(), GatewayJudge::default());
        judge.report(at(0), node("a", 2), silent());
        judge.report(at(0), node("x", 1), silent());
        judge.report(at(0), node("b", 2), silent());
        assert_eq!(judge.gone(at(0), &cluster, BTreeSet::new), []);
        judge.report(at(0), node("b", 9), silent());
        assert_eq!(
            judge.gone(at(0), &cluster, BTreeSet::new),
            [],
            "not yet registered"
        );
        cluster.apply(9, Command::Register(registration("b", 2)));
        assert_eq!(judge.gone(at(0), &cluster, BTreeSet::new), [gateway(1)]);
    }
}
