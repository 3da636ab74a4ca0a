//! Asks the real findings of `dunlin status` what they say about the world.
//!
//! The members are those that one node knows. The stats come from the processes that reach this
//! node on the bus. The journal is idealised: all nodes have the same one, and lose nothing of it.

use std::collections::{BTreeMap, VecDeque};

use admin_core::events::journal::{GATEWAYS_HEARD, Journal};
use admin_core::events::outages::Outages;
use admin_core::events::roster::Roster;
use admin_core::stats::cache::StatsCache;
use admin_core::status::cluster_view::{ClusterView, Members};
use admin_core::status::findings::{Findings, Question, State};
use admin_core::wire::entry::Entry;
use admin_core::wire::messages::{Clients, GatewayNotice, Outage, Report};
use admin_core::wire::stats::NodeStats;
use node_core::cluster::{Cluster, events, inspection};
use proto::id::{GatewayRef, NodeRef};
use proto::inspection::Answer;
use proto::time::UnixTime;

use super::{Program, World};
use crate::clock::Moment;
use crate::coverage::Case;
use crate::mistakes::Mistake;
use crate::trace::{Fact, Missed};

/// What the nodes have recorded.
#[derive(Debug, Default)]
pub(super) struct Records {
    pub(super) journal: Journal,
    roster: Roster,
    outages: Outages,
    /// By gateway: its first incarnation and its rebirths, for a notice that has not left yet.
    pub(super) unsent: BTreeMap<usize, (GatewayRef, u64)>,
    /// By incarnation of a node: since when it has the bus. `None`: it has looked for vanished gateways.
    on_bus_since: BTreeMap<NodeRef, Option<Moment>>,
}

impl World {
    fn unix_time(&self) -> UnixTime {
        UnixTime(self.now.0)
    }

    /// Records the events of the last entry.
    pub(super) fn record_events(&mut self, before: &Cluster) {
        let (at, after, mut events) = (
            self.unix_time(),
            &self.agreement.last().cluster,
            VecDeque::new(),
        );
        events::record(&mut events, at, before, after);
        if self.scenario.mistake != Some(Mistake::LossHidden) {
            events
                .iter()
                .for_each(|event| self.records.journal.add_event(event));
        }
        for gateway in after.gone().since(before.gone()) {
            self.records
                .roster
                .declare_dead(gateway)
                .into_iter()
                .for_each(|what| self.records.journal.add(Entry { at, what }));
        }
    }

    /// Records the shards that have continued from a partial copy at a node.
    pub(super) fn record_partial(&mut self, at: usize) {
        if let shards @ 1.. = std::mem::take(&mut self.node_out.partial_shards)
            && let Program::Node(node) = &self.slots[at].program
        {
            self.records.journal.add(Entry::partial_copy(
                self.unix_time(),
                node.me.clone(),
                shards,
            ));
        }
    }

    /// Records the notices of the gateways that reach the bus.
    pub(super) fn record_notices(&mut self) {
        let lines = &self.network.lines[self.nodes()..];
        let sent = self
            .records
            .unsent
            .extract_if(.., |at, _| !lines[*at].cut_out);
        for (_, (first, rebirths)) in Vec::from_iter(sent) {
            self.record_notice(first, rebirths);
        }
    }

    /// Records the notice of a gateway that has begun to serve, or continues as this incarnation.
    fn record_notice(&mut self, first: GatewayRef, rebirths: u64) {
        let notice = GatewayNotice {
            gateway: first,
            rebirths,
            is_new: rebirths == 0,
            stops: false,
            // A gateway sends only one notice here, so this client stands for all its later ones.
            clients: Clients {
                all: 1,
                ..Clients::default()
            },
        };
        for what in self.records.roster.receive(notice) {
            self.records.journal.add(Entry {
                at: self.unix_time(),
                what,
            });
        }
    }

    /// Each node looks once for gateways that have vanished before its start.
    fn record_vanished(&mut self) {
        for at in 0..self.nodes() {
            let Some(node) = self.serving(at).filter(|_| self.slots[at].pause.is_none()) else {
                continue;
            };
            let heard = node.ingress.gateways.describe(self.timestamp(at));
            let (me, has_bus, now) = (node.me.clone(), self.has_bus(at), self.unix_time());
            let since = (self.records.on_bus_since.entry(me)).or_insert(Some(self.now));
            if !has_bus {
                *since = since.map(|_| self.now);
            } else if (since.take_if(|since| self.now.since(*since) >= GATEWAYS_HEARD)).is_some() {
                self.records.journal.record_vanished(now, &heard);
            }
        }
    }

    fn has_bus(&self, at: usize) -> bool {
        let line = self.network.lines[at];
        self.network.bus_is_up && !(line.cut_in && line.cut_out)
    }

    /// Records the outages that gateways report.
    fn record_outages(&mut self) {
        let now = self.unix_time();
        for at in self.nodes()..self.slots.len() {
            if let Program::Gateway(gateway) = &self.slots[at].program
                && let Some(Report::Gateway(name, stats)) = gateway.stats(self.timestamp(at))
                && !self.network.lines[at].cut_out
                && self.slots[at].pause.is_none()
            {
                let outage = stats.conditions.into_iter().next().map(|worst| Outage {
                    depth: worst.depth,
                    summary: worst.summary,
                    lasted_s: worst.lasted_s,
                });
                self.records.outages.receive(now, name.as_str(), outage);
            }
        }
        if self.records.outages.record(now, &mut self.records.journal) {
            self.trace.count(Case::OutageRecorded);
        }
    }

    /// Records what status says at one of the nodes that serve.
    pub(super) fn ask_status(&mut self) {
        self.record_notices();
        self.record_vanished();
        self.record_outages();
        let at = self.random.index(self.nodes());
        let Some(members) = self.members_at(at) else {
            return;
        };
        let name = self.slots[at].process.to_string();
        let findings = Findings::of(&ClusterView {
            now: self.unix_time(),
            by: &name,
            has_bus: self.has_bus(at),
            members: Ok(&members),
            journal: self.records.journal.entries(),
            stats_cache: &self.stats_cache_at(at),
            conditions: &[],
        });
        let answer = |question| {
            findings
                .answer(question)
                .expect("all questions are answered")
        };
        let is_served = answer(Question::Served).state == State::Good;
        let missed = match answer(Question::Missed).say.as_str() {
            "No" => Missed::No,
            "Only by choice" => Missed::OnlyByChoice,
            _ => Missed::Other,
        };
        self.trace.count(if is_served {
            Case::StatusServed
        } else {
            Case::StatusNotServed
        });
        self.trace.count(match missed {
            Missed::No => Case::StatusNothingMissed,
            Missed::OnlyByChoice => Case::StatusMissedByChoice,
            Missed::Other => Case::StatusMissed,
        });
        self.trace.add(Fact::Status {
            node: at as u8,
            is_served,
            missed,
        });
    }

    pub(super) fn members_at(&self, at: usize) -> Option<Members> {
        let (node, slot) = (self.serving(at)?, &self.slots[at]);
        let state = self.agreement.state(slot.applied);
        let Answer::Standbys(standbys) =
            inspection::standbys(&state.cluster, &slot.membership.targets)
        else {
            unreachable!("it answers with standbys")
        };
        Some(Members {
            nodes: inspection::members(&state.cluster, &self.raft_status(at), &node.gossip_states),
            gateways: node.ingress.gateways.describe(self.timestamp(at)),
            map: state.map.since(0),
            standbys,
            pins: Vec::new(),
            format: state.cluster.format(),
        })
    }

    /// Whether a process runs, and the bus carries messages between it and another.
    pub(super) fn replies_to(&self, other: usize, at: usize) -> bool {
        let network = &self.network;
        let is_cut = [at, other]
            .iter()
            .any(|end| network.lines[*end].cut_in || network.lines[*end].cut_out);
        let is_apart = !network.bus_is_up || network.at_second[at] != network.at_second[other];
        self.slots[other].pause.is_none() && (other == at || !is_cut && !is_apart)
    }

    fn stats_cache_at(&self, at: usize) -> StatsCache {
        let mut stats_cache = StatsCache::default();
        for (other, slot) in self.slots.iter().enumerate() {
            // A process sends its stats while it receives requests for them.
            if !self.replies_to(other, at) {
                continue;
            }
            let now = self.timestamp(other);
            let report = match &slot.program {
                Program::Node(node) => Some(Report::Node(
                    node.me.id.clone(),
                    NodeStats {
                        is_paused: node.lacks_lease(now),
                        ..NodeStats::default()
                    },
                )),
                Program::Gateway(gateway) => gateway.stats(now),
                Program::Down | Program::Starting { .. } => None,
            };
            report
                .into_iter()
                .for_each(|report| stats_cache.receive(self.timestamp(at), report));
        }
        stats_cache
    }
}
