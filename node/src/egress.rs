//! Shell: sends the messages of [`Outbound`] over the bus. One task, so that each
//! gateway has one link with one sequence. Effects that arrive while a round is being
//! sent go out together in the next one, so batches grow with the load. Nothing here
//! waits for a recipient or for the bus: publishing to a bus that is full or
//! disconnected returns at once, and links repair the loss.

use std::pin::pin;
use std::sync::Arc;

use proto::subject::{Address, Subject};
use proto::time::Timestamp;
use runtime::BusHandle;
use runtime::ticks::{self, Ticker};
use tokio::sync::{mpsc, watch};

use crate::core::cluster::gateways::BEAT;
use crate::core::serving::outbound::{Kind, Outbound, Parcel, TICK};
use crate::core::shard::effect::{ToEgress, ToReplicator};
use crate::core::shard::replication::Leases;
use crate::lease_clock::LeaseClock;
use crate::metrics::Metrics;
use crate::replicator::{self, ShardAssignment};
use crate::turn::Turn;
use crate::{Config, View};

/// Most rounds of effects that wait for the egress. Beyond it, workers wait.
pub(crate) const MAILBOX: usize = 1_024;
/// Most rounds of effects that are sent together.
const ROUND: usize = 256;

/// The channels of the egress to other tasks.
pub(crate) struct Channels {
    pub(crate) mailbox: mpsc::Receiver<Vec<ToEgress>>,
    /// `None`: the node has no cluster.
    pub(crate) replicator: Option<mpsc::Sender<Vec<replicator::Mail>>>,
}

/// Runs until shutdown.
pub(crate) async fn run(
    config: Arc<Config>,
    mut assignments: watch::Receiver<ShardAssignment>,
    bus: BusHandle,
    mut channels: Channels,
    metrics: Arc<Metrics>,
    mut shutdown: watch::Receiver<bool>,
) {
    let mut known = assignments.borrow_and_update().clone();
    let ShardAssignment { snapshot, leases } = known.clone();
    let map = Arc::clone(snapshot.map());
    metrics.map_version.set(map.version as i64);
    let mut outbound = Outbound::new(config.node.clone(), config.namespaces.digests(), map);
    if let Some(budget) = config.memory_budget {
        outbound.limit_to_budget(budget);
    }
    let mut clock = LeaseClock::new(Arc::clone(&leases));
    outbound.lease(leases);
    outbound.set_format(snapshot.agreed.format);
    let mut tick = Ticker::for_traffic(TICK, ticks::QUIET_STEP);
    let mut beat = ticks::every(BEAT);
    let mut round = Vec::with_capacity(ROUND);
    let mut parcels = Vec::new();
    let mut stopped = pin!(async { drop(shutdown.wait_for(|stop| *stop).await) });
    let mut turn = Turn::default();
    loop {
        turn.end_round(!channels.mailbox.is_empty()).await;
        tokio::select! {
            biased;
            () = &mut stopped => return,
            () = View::changed(&mut assignments) => {
                known = assignments.borrow_and_update().clone();
                let ShardAssignment { snapshot, leases } = known.clone();
                outbound.lease(clock.lease(leases));
                outbound.set_format(snapshot.agreed.format);
                outbound.lose(Arc::clone(&snapshot.agreed.gone));
                let map = Arc::clone(snapshot.map());
                metrics.map_version.set(map.version as i64);
                parcels.extend(outbound.follow(map, snapshot.leads));
            }
            _ = beat.tick() => parcels.extend(outbound.beat()),
            () = tick.tick() => {
                let now = read_clock(&mut clock, known.extend(&assignments), &mut outbound);
                outbound.set_payload_limit(bus.payload_limit());
                outbound.tick(now, &mut parcels);
                metrics.gateways_direct_only.set(outbound.direct_only() as i64);
            }
            count = channels.mailbox.recv_many(&mut round, ROUND) => {
                if count == 0 {
                    return;
                }
                let now = read_clock(&mut clock, known.extend(&assignments), &mut outbound);
                outbound.send(now, round.drain(..).flatten(), &mut parcels);
            }
        }
        if parcels.iter().any(|parcel| parcel.kind != Kind::Beat) {
            ticks::mark_traffic();
        }
        for parcel in parcels.drain(..) {
            publish(&config, &bus, &metrics, parcel);
        }
        let released = outbound.released();
        let released = released.map(|(to, part)| ToReplicator::Replicate { to, part });
        let released: Vec<_> = released.map(replicator::Mail::Effect).collect();
        if let Some(to) = &channels.replicator
            && !released.is_empty()
            && to.send(released).await.is_err()
        {
            return;
        }
    }
}

/// Returns the time, after taking extended leases and checking that they are still valid.
fn read_clock(
    clock: &mut LeaseClock,
    extended: Option<Arc<Leases>>,
    outbound: &mut Outbound,
) -> Timestamp {
    if let Some(leases) = extended {
        outbound.lease(clock.lease(leases));
    }
    let (now, woke) = clock.read_clocks();
    if let Some((jump, leases)) = woke {
        outbound.lease(leases);
        tracing::warn!(
            "the wall clock has jumped {jump:?} ahead: this machine was paused, or its clock was set; the node requests new leases before it continues"
        );
    }
    now
}

fn publish(config: &Config, bus: &BusHandle, metrics: &Metrics, parcel: Parcel) {
    match parcel.kind {
        Kind::Batch => metrics.bus.batches.inc(),
        Kind::Repair => metrics.bus.repairs.inc(),
        Kind::SharedBatch => metrics.bus.shared_batches.inc(),
        Kind::SharedRepair if parcel.to == Address::Shared => metrics.bus.shared_repairs.all.inc(),
        Kind::SharedRepair => metrics.bus.shared_repairs.one.inc(),
        Kind::Replies => metrics.bus.replies.inc(),
        Kind::Beat => metrics.bus.beats.inc(),
        Kind::Map => metrics.bus.maps.inc(),
    }
    let subject = Subject {
        cluster: config.cluster.clone(),
        address: parcel.to,
    };
    if let Err(error) = bus.publish(&subject, parcel.bytes) {
        metrics.bus.refused.inc();
        tracing::warn!(node = %config.node.id, %subject, %error, "the bus did not take a message");
    }
}
