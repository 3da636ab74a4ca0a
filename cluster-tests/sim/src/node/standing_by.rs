//! The standbys of a node, the shards for which it is a standby, and its leases.

use std::sync::Arc;

use node_core::cluster::agreed::Agreed;
use node_core::cluster::detection::pairs::PairReport;
use node_core::cluster::lease::{Grant, RENEW_PACE};
use node_core::cluster::placement::Targets;
use node_core::serving::pairs;
use node_core::serving::replicas;
use node_core::serving::shards::Input;
use node_core::shard::effect::{Proposal, ToEgress, ToReplicator};
use node_core::shard::record::{Changes, Record};
use node_core::shard::replication::Leases;
use node_core::wire;
use proto::id::NodeRef;

use proto::position::Position;
use proto::shard::ShardId;
use proto::time::{Timestamp, UnixTime};

use super::inheriting::{Inheritance, note_records};
use super::{Node, Outgoing, WORKERS, Worker};
use crate::invariants::format_1_until_finished::STANDINGS;
use crate::mistakes::Mistake;
use crate::trace::{Fact, Process, Trace};
use crate::workload::{self, order_of};

impl Node {
    /// Sends beats to standbys, and renews leases.
    pub fn tick_pairs(&mut self, now: Timestamp, trace: &mut Trace, out: &mut Outgoing) {
        self.hurry_reports();
        let mut effects = Vec::new();
        self.pairs.tick(now, &mut effects);
        self.perform_pairs(effects, out);
        let mut effects = Vec::new();
        self.replicas.begin(now, &mut effects);
        self.replicas.resume(now, &mut effects);
        self.perform_replicas(now, effects, trace, out);
        self.send_leases();
        self.run(now, trace, out);
    }

    /// Asks for a lease, if it is time. Returns the number of the renewal.
    pub fn renew(&mut self, now: Timestamp) -> Option<u64> {
        let is_soon = self.renewed_at.is_some_and(|at| now.since(at) < RENEW_PACE);
        if is_soon {
            return None;
        }
        self.renewed_at = Some(now);
        Some(self.lease.renew(now))
    }

    /// The leader has granted a renewal.
    pub fn granted(
        &mut self,
        now: Timestamp,
        grant: &Grant,
        trace: &mut Trace,
        out: &mut Outgoing,
    ) {
        self.lease.granted(grant.renewal, grant.applied);
        self.send_leases();
        self.run(now, trace, out);
    }

    /// The leases of this node as an owner.
    fn leases(&self) -> Leases {
        let mut leases = Leases {
            node: self.lease.until(self.applied).unwrap_or(Timestamp(0)),
            pairs: self.pairs.leases(),
        };
        self.mistake.leases(&self.me, &self.agreed, &mut leases);
        leases
    }

    /// Whether the node has a lease from the leader.
    pub fn has_lease(&self, now: Timestamp) -> bool {
        now < self.leases().node
    }

    /// Its results with its standbys.
    pub fn pair_report(&self, now: Timestamp) -> PairReport {
        PairReport::of(now, &self.leases.pairs)
    }

    /// The nodes to which it needs a connection.
    pub fn standbys(&self) -> Vec<NodeRef> {
        self.pairs.standbys().cloned().collect()
    }

    /// A connection to a standby was opened.
    pub fn opened(&mut self, now: Timestamp, to: &NodeRef, trace: &mut Trace, out: &mut Outgoing) {
        let mut effects = Vec::new();
        self.pairs.opened(now, to, &mut effects);
        self.perform_pairs(effects, out);
        self.send_leases();
        self.run(now, trace, out);
    }

    /// A connection to a standby has broken.
    pub fn closed(&mut self, to: &NodeRef) {
        self.pairs.closed(to);
    }

    /// An owner has opened a connection to this node.
    pub fn welcomed(&mut self, from: &NodeRef) {
        self.replicas.opened(from);
    }

    /// A batch of an owner has arrived.
    pub fn receive_batch(
        &mut self,
        now: Timestamp,
        bytes: &[u8],
        trace: &mut Trace,
        out: &mut Outgoing,
    ) {
        let mut batch =
            pairs::Batch::decode(bytes).expect("nodes of one version understand each other");
        self.mistake.batch(&mut batch);
        let mut effects = Vec::new();
        self.replicas.batch(now, batch, &mut effects);
        self.perform_replicas(now, effects, trace, out);
    }

    /// An echo of a standby has arrived.
    pub fn receive_echo(
        &mut self,
        now: Timestamp,
        bytes: &[u8],
        trace: &mut Trace,
        out: &mut Outgoing,
    ) {
        let mut echo = wire::decode(bytes).expect("nodes of one version understand each other");
        self.mistake.echo(now, &mut echo);
        let mut effects = Vec::new();
        self.pairs.echo(now, echo, &mut effects);
        self.perform_pairs(effects, out);
        self.send_leases();
        self.run(now, trace, out);
    }

    /// The workers give their shards the planned standbys, as far as these have room.
    pub fn recruit(
        &mut self,
        now: Timestamp,
        targets: &Targets,
        trace: &mut Trace,
        out: &mut Outgoing,
    ) {
        // A worker receives the targets together with the rows for which they were computed.
        let is_current = |worker: &&mut Worker| {
            !worker.is_paused && !self.workers_lag && worker.agreed.is_none()
        };
        for worker in self.workers.iter_mut().filter(is_current) {
            worker.recruiter.plan(now, &worker.shards, targets);
        }
        self.run(now, trace, out);
    }

    /// Whether its shards wait for a lease.
    pub fn lacks_lease(&self, now: Timestamp) -> bool {
        self.workers
            .iter()
            .any(|worker| worker.shards.missing_lease(now).is_some())
    }

    /// The shards for which the node could act as the owner now.
    pub fn acting(&self, now: Timestamp) -> impl Iterator<Item = ShardId> {
        let awake = self.workers.iter();
        let awake = awake.filter(|worker| !worker.is_paused && worker.agreed.is_none());
        let acting = awake.flat_map(move |worker| worker.shards.acting(now));
        acting.map(|(shard, _)| shard)
    }

    /// The tasks that act as owners read their clocks before everything else.
    pub fn look_at_clocks(&mut self, now: Timestamp, wall: UnixTime) {
        if self.mistake.is(Mistake::PauseUnnoticed) || self.wakes.read_clocks(now, wall).is_none() {
            return;
        }
        self.leases = self.wakes.valid(&self.leases);
        for worker in &mut self.workers {
            for inputs in &mut worker.mail {
                inputs.retain(|input| !matches!(input, Input::Leases(_)));
            }
            let leases = Input::Leases(Arc::clone(&self.leases));
            worker.mail.push_front(vec![leases]);
        }
    }

    pub(super) fn send_leases(&mut self) {
        self.leases = self.wakes.valid(&Arc::new(self.leases()));
        if self.workers_lag {
            return;
        }
        for worker in &mut self.workers {
            let leases = Arc::clone(&self.leases);
            worker.mail.push_back(vec![Input::Leases(leases)]);
        }
    }

    pub(super) fn perform_pairs(&mut self, effects: Vec<pairs::Effect>, out: &mut Outgoing) {
        for effect in effects {
            let shard = match &effect {
                pairs::Effect::Send(batch) => {
                    out.batches
                        .push((batch.to.clone(), wire::encode(batch).into()));
                    continue;
                }
                pairs::Effect::Confirmed(_, confirmed) => confirmed.shard,
                pairs::Effect::Refused(_, shard, _) | pairs::Effect::Lost(_, shard, _) => *shard,
                pairs::Effect::Reopened(_)
                | pairs::Effect::Ended(_)
                | pairs::Effect::RefusedApps(..) => {
                    for worker in &mut self.workers {
                        worker.mail.push_back(vec![Input::Pair(effect.clone())]);
                    }
                    continue;
                }
            };
            let worker = &mut self.workers[usize::from(shard.0) % WORKERS];
            worker.mail.push_back(vec![Input::Pair(effect)]);
        }
    }

    pub(super) fn perform_replicas(
        &mut self,
        now: Timestamp,
        effects: Vec<replicas::Effect>,
        trace: &mut Trace,
        out: &mut Outgoing,
    ) {
        self.write_replicas();
        self.balance_replicas(now, trace);
        for effect in effects {
            match effect {
                replicas::Effect::Echo(mut echo) => {
                    self.mistake.refuse(&mut echo);
                    self.hold_confirmations(now, &mut echo);
                    self.check_format(!echo.refused_apps.is_none(), "refused apps", trace);
                    out.echo(&echo);
                }
                replicas::Effect::Begin(mut succession) => {
                    self.mistake.begin(now, &mut succession, trace);
                    let shard = succession.tenure.shard;
                    if succession.is_partial {
                        out.partial_shards += 1;
                        trace.add(Fact::StartedPartial {
                            shard: shard.0,
                            fence: succession.tenure.fence.0,
                        });
                    }
                    let inherited = succession
                        .shard
                        .as_ref()
                        .map(|state| Inheritance::of(state, trace));
                    match (inherited, self.log.as_mut().filter(|log| log.is_awaited)) {
                        (Some(inherited), Some(log)) => drop(
                            log.inherited
                                .insert((shard, succession.tenure.fence), inherited),
                        ),
                        (Some(inherited), None) => inherited.record(self.number, trace),
                        (None, _) => {}
                    }
                    let worker = &mut self.workers[usize::from(shard.0) % WORKERS];
                    worker.mail.push_back(vec![Input::Begin(succession)]);
                }
            }
        }
    }

    fn check_format(&self, is_new: bool, what: &'static str, trace: &mut Trace) {
        if is_new && self.agreed.format.is_one() {
            trace.add(Fact::TooNew {
                process: Process::Node(self.number),
                what,
            });
        }
    }

    /// By mistake: treats a proposal as committed.
    fn assume_committed(&mut self, proposal: &Proposal) {
        let shard = proposal.shard;
        let worker = &mut self.workers[usize::from(shard.0) % WORKERS];
        if self.mistake.is(Mistake::DroppedAlone) {
            let mut agreed = Agreed::clone(&self.agreed);
            if let Some(replicas) = agreed.shards.get_mut(usize::from(shard.0))
                && !replicas.row.in_sync.is_empty()
                && replicas.row.version == proposal.version
            {
                replicas.row.version += 1;
                replicas.row.in_sync = proposal.in_sync.clone();
                worker.mail.push_back(vec![Input::Agreed(Arc::new(agreed))]);
            }
        }
    }

    /// By mistake: delivers unconfirmed publications.
    fn fan_out(&mut self, now: Timestamp, part: &Changes, trace: &mut Trace) {
        let shards = &self.workers[usize::from(part.shard.0) % WORKERS].shards;
        let effects = self.mistake.fanned_out(now, part, shards);
        for effect in &effects {
            let ToEgress::Deliver { entry, .. } = effect else {
                continue;
            };
            let position = Position {
                epoch: entry.epoch,
                offset: entry.publication.offset,
            };
            let is_message = entry.publication.content().is_some();
            if is_message && !trace.is_inherited(&position) {
                trace.inherit(Fact::Published {
                    node: self.number,
                    fence: entry.fence.0,
                    channel: workload::channel_of(&entry.key),
                    position,
                    order: order_of(&entry.publication),
                });
            }
        }
        self.effects.push_back(effects);
    }

    /// Performs the effects for the replicator.
    pub(super) fn replicate(
        &mut self,
        now: Timestamp,
        effect: ToReplicator,
        trace: &mut Trace,
        out: &mut Outgoing,
    ) {
        match effect {
            ToReplicator::Replicate { to, part } => {
                let is_new = |record: &Arc<Record>| match &**record {
                    Record::Append { publication, .. } => publication.branch().is_some(),
                    Record::Publish(performed) => performed.is_unfollowed,
                    Record::Evict { skipped, .. } => *skipped > 0,
                    other => matches!(
                        other,
                        Record::Closed(_)
                            | Record::Dismiss
                            | Record::Fragment(_)
                            | Record::Skipped { .. }
                    ),
                };
                self.check_format(
                    part.records.iter().any(is_new),
                    "a new kind of record",
                    trace,
                );
                let is_standing = |record: &Arc<Record>| matches!(**record, Record::Standings(_));
                self.check_format(part.records.iter().any(is_standing), STANDINGS, trace);
                note_records(&part.records, trace);
                let proposal = self.mistake.recruited(&self.agreed, &to, &part);
                out.proposals.extend(proposal);
                self.fan_out(now, &part, trace);
                // A dismissal has no number, and no standby confirms it.
                if self.mistake.is(Mistake::Unconfirmed) && part.first > 0 {
                    let confirmed = pairs::Confirmation {
                        shard: part.shard,
                        fence: part.fence,
                        fill: part.fill,
                        number: part.first + part.records.len() as u64 - 1,
                    };
                    let confirmed = pairs::Effect::Confirmed(to.clone(), confirmed);
                    let worker = &mut self.workers[usize::from(part.shard.0) % WORKERS];
                    worker.mail.push_back(vec![Input::Pair(confirmed)]);
                }
                self.pairs.push(now, to, part);
            }
            ToReplicator::Propose(proposal) => {
                self.assume_committed(&proposal);
                out.proposals.push(proposal);
            }
        }
    }
}
