//! The replicator of a node, driven as `node/src/replicator.rs` drives it.

use std::sync::Arc;
use std::time::Duration;

use node_core::cluster::agreed::Agreed;
use node_core::cluster::detection::pairs::PairReport;
use node_core::cluster::lease::{Grant, PAIR_BEAT, RENEW_PACE};
use node_core::cluster::placement::Targets;
use node_core::serving::pairs;
use node_core::serving::replicas::{self, Succession};
use node_core::serving::replicator::{self, Effect};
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
use crate::coverage::Case;
use crate::invariants::format_1_until_finished::REVOCATIONS;
use crate::mistakes::Mistake;
use crate::trace::{Fact, Process, Trace};
use crate::workload::{self, order_of};

/// For how long traffic or trouble keeps the timers fast, as in `runtime::ticks`.
const MARK: Duration = Duration::from_secs(1);

/// The pace of a node's timers.
#[derive(Debug)]
pub(super) struct Marks {
    traffic_at: Timestamp,
    trouble_at: Timestamp,
    ticked_at: Timestamp,
}

impl Marks {
    pub(super) fn new(now: Timestamp) -> Self {
        Self {
            traffic_at: now,
            trouble_at: now,
            ticked_at: now,
        }
    }

    pub(super) fn traffic(&mut self, now: Timestamp) {
        self.traffic_at = now;
    }

    pub(super) fn trouble(&mut self, now: Timestamp) {
        (self.traffic_at, self.trouble_at) = (now, now);
    }

    fn is_quiet(&self, now: Timestamp) -> bool {
        now.since(self.traffic_at) >= MARK
    }
}

impl Node {
    /// Sends beats to standbys, and lets the workers check their leases. A quiet node leaves out every
    /// second tick.
    pub fn tick_pairs(&mut self, now: Timestamp, trace: &mut Trace, out: &mut Outgoing) {
        let is_quiet = self.marks.is_quiet(now);
        if is_quiet && now.since(self.marks.ticked_at) < PAIR_BEAT * 3 / 2 {
            return;
        }
        if is_quiet && self.replicator.standbys().next().is_some() {
            trace.count(Case::IdleBeat);
        }
        self.marks.ticked_at = now;
        self.hurry_reports();
        let disk = self.log.as_ref().map(super::writing::Log::state);
        self.tell(now, replicator::Input::Tick { is_quiet, disk }, trace, out);
        if self.replicator.has_more() {
            self.tell(now, replicator::Input::Continue, trace, out);
        }
        self.flush(now, trace, out);
        self.send_leases();
        self.run(now, trace, out);
        if self.lacks_lease(now) {
            self.marks.trouble(now);
        }
    }

    /// Asks for a lease, if it is time. Returns the number of the renewal.
    pub fn renew(&mut self, now: Timestamp) -> Option<u64> {
        let is_soon = self.renewed_at.is_some_and(|at| now.since(at) < RENEW_PACE);
        if is_soon {
            return None;
        }
        self.renewed_at = Some(now);
        Some(self.replicator.renew(now))
    }

    /// The leader has granted a renewal.
    pub fn granted(
        &mut self,
        now: Timestamp,
        grant: &Grant,
        trace: &mut Trace,
        out: &mut Outgoing,
    ) {
        self.tell(now, replicator::Input::Granted(grant), trace, out);
        self.run(now, trace, out);
    }

    /// Its last proposal of standbys was decided, or is lost.
    pub fn proposed(&mut self, now: Timestamp) {
        self.replicator
            .handle(now, replicator::Input::Proposed, &mut Vec::new());
    }

    /// Whether the node has a lease from the leader.
    pub fn has_lease(&self, now: Timestamp) -> bool {
        self.replicator.has_lease(now)
    }

    /// Its results with its standbys.
    pub fn pair_report(&self, now: Timestamp) -> PairReport {
        PairReport::of(now, &self.leases.pairs)
    }

    /// The nodes to which it needs a connection.
    pub fn standbys(&self) -> Vec<NodeRef> {
        self.replicator.standbys().cloned().collect()
    }

    /// A connection to a standby was opened.
    pub fn opened(&mut self, now: Timestamp, to: &NodeRef, trace: &mut Trace, out: &mut Outgoing) {
        self.tell(now, replicator::Input::Opened(to), trace, out);
        self.run(now, trace, out);
    }

    /// A connection to a standby has broken.
    pub fn closed(&mut self, now: Timestamp, to: &NodeRef) {
        self.replicator
            .handle(now, replicator::Input::Closed(to), &mut Vec::new());
    }

    /// An owner has opened a connection to this node.
    pub fn welcomed(&mut self, now: Timestamp, from: &NodeRef) {
        self.replicator
            .handle(now, replicator::Input::Accepted(from), &mut Vec::new());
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
        self.tell(now, replicator::Input::Batch(batch), trace, out);
    }

    /// An ack of a standby has arrived.
    pub fn receive_ack(
        &mut self,
        now: Timestamp,
        bytes: &[u8],
        trace: &mut Trace,
        out: &mut Outgoing,
    ) {
        let mut ack = wire::decode(bytes).expect("nodes of one version understand each other");
        self.mistake.ack(now, &mut ack);
        self.tell(now, replicator::Input::Ack(ack), trace, out);
        self.flush(now, trace, out);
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
            worker.unread_leases = None;
            worker.mail.push_front(vec![leases]);
        }
    }

    /// Wakes the workers with the published leases.
    pub(super) fn send_leases(&mut self) {
        if self.workers_lag {
            return;
        }
        for worker in &mut self.workers {
            let leases = Arc::clone(&self.leases);
            worker.unread_leases = None;
            worker.mail.push_back(vec![Input::Leases(leases)]);
        }
    }

    fn publish_leases(&mut self, mut leases: Arc<Leases>) {
        if self.mistake.changes_leases() {
            self.mistake
                .leases(&self.me, &self.agreed, Arc::make_mut(&mut leases));
        }
        self.leases = self.wakes.valid(&leases);
    }

    /// Ends a round of the replicator.
    pub(super) fn flush(&mut self, now: Timestamp, trace: &mut Trace, out: &mut Outgoing) {
        let is_quiet = self.marks.is_quiet(now);
        self.tell(now, replicator::Input::Flush { is_quiet }, trace, out);
    }

    /// Passes an input to the replicator.
    pub(super) fn tell(
        &mut self,
        now: Timestamp,
        input: replicator::Input<'_>,
        trace: &mut Trace,
        out: &mut Outgoing,
    ) {
        let mut effects = Vec::new();
        self.replicator.handle(now, input, &mut effects);
        self.perform(now, effects, trace, out);
    }

    pub(super) fn perform(
        &mut self,
        now: Timestamp,
        effects: Vec<Effect>,
        trace: &mut Trace,
        out: &mut Outgoing,
    ) {
        self.balance_replicas(now, trace);
        for effect in effects {
            match effect {
                Effect::Send(batch) => out
                    .batches
                    .push((batch.to.clone(), wire::encode(&batch).into())),
                Effect::Ack(mut ack) => {
                    self.mistake.refuse(&mut ack);
                    self.check_format(!ack.refused_apps.is_none(), "refused apps", trace);
                    out.acks.push((ack.to.clone(), wire::encode(&ack).into()));
                }
                Effect::Pair(shard, news) => {
                    let its = shard.map(|shard| usize::from(shard.0) % WORKERS);
                    for (at, worker) in self.workers.iter_mut().enumerate() {
                        if its.is_none_or(|its| its == at) {
                            worker.mail.push_back(vec![Input::Pair(news.clone())]);
                        }
                    }
                }
                Effect::Begin(succession) => self.begin(now, succession, trace, out),
                Effect::Write(entries, number) => self.write(now, entries, number, trace, out),
                Effect::Propose(command) => out.proposals.push(command),
                Effect::Assign(leases) => self.publish_leases(leases),
                Effect::Extend { leases, is_awaited } => {
                    self.publish_leases(leases);
                    if is_awaited || now.since(self.marks.trouble_at) < MARK {
                        self.send_leases();
                    } else if !self.workers_lag {
                        trace.count(Case::LeaseExtendedUnread);
                        for worker in &mut self.workers {
                            worker.unread_leases = Some(Arc::clone(&self.leases));
                        }
                    }
                }
                Effect::Lag(_) => {}
                Effect::Traffic => self.marks.traffic(now),
                Effect::Trouble => self.marks.trouble(now),
            }
        }
    }

    /// By mistake: takes over shards while earlier owners may have a lease.
    pub(super) fn begin_early(&mut self, now: Timestamp, trace: &mut Trace, out: &mut Outgoing) {
        let (replicas, mut effects) = (self.replicator.replicas_mut(), Vec::new());
        replicas.begin(Timestamp(u64::MAX), &mut effects);
        for effect in effects {
            if let replicas::Effect::Begin(succession) = effect {
                self.begin(now, succession, trace, out);
            }
        }
    }

    fn begin(
        &mut self,
        now: Timestamp,
        mut succession: Box<Succession>,
        trace: &mut Trace,
        out: &mut Outgoing,
    ) {
        self.mistake.begin(now, &mut succession, trace);
        let (shard, fence) = (succession.tenure.shard, succession.tenure.fence);
        if succession.is_partial {
            out.partial_shards += 1;
            trace.add(Fact::StartedPartial {
                shard: shard.0,
                fence: fence.0,
            });
        }
        let state = succession.shard.as_ref();
        let inherited = state.map(|state| Inheritance::of(state, trace));
        match (inherited, self.log.as_mut().filter(|log| log.is_awaited)) {
            (Some(inherited), Some(log)) => drop(log.inherited.insert((shard, fence), inherited)),
            (Some(inherited), None) => inherited.record(self.number, trace),
            (None, _) => {}
        }
        let worker = &mut self.workers[usize::from(shard.0) % WORKERS];
        worker.mail.push_back(vec![Input::Begin(succession)]);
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
        match &effect {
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
                let is_revocation =
                    |record: &Arc<Record>| matches!(**record, Record::Revocations(_));
                self.check_format(part.records.iter().any(is_revocation), REVOCATIONS, trace);
                note_records(&part.records, trace);
                if let Some(proposal) = self.mistake.recruited(&self.agreed, to, part) {
                    let input = replicator::Input::Shard(ToReplicator::Propose(proposal));
                    self.tell(now, input, trace, out);
                }
                self.fan_out(now, part, trace);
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
            }
            ToReplicator::Propose(proposal) => self.assume_committed(proposal),
            ToReplicator::KeepLogs => {}
        }
        self.tell(now, replicator::Input::Shard(effect), trace, out);
    }
}
