//! Shell: reports the work of this node's shards to the leader, which exchanges shards
//! between busy and idle nodes.

use std::time::Duration;

use proto::id::NodeRef;
use proto::time::Timestamp;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{MissedTickBehavior, interval, timeout};

use crate::agreement::MapWatch;
use crate::core::cluster::periods::Periods;
use crate::core::shard::work::Meter;
use crate::worker::Mail;

/// Longest time in which a worker must answer. Otherwise there is no report this time.
const ANSWER: Duration = Duration::from_secs(2);

/// Reports until shutdown.
pub(crate) async fn report(
    me: NodeRef,
    agreement: MapWatch,
    workers: Vec<mpsc::Sender<Mail>>,
    mut shutdown: watch::Receiver<bool>,
) {
    let mut meter = Meter::default();
    let mut pace = interval(Periods::DEFAULT.work_report);
    pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let reading = async {
            pace.tick().await;
            let mut totals = Vec::new();
            for worker in &workers {
                let (answer, answered) = oneshot::channel();
                worker.send(Mail::Work(answer)).await.ok()?;
                totals.extend(timeout(ANSWER, answered).await.ok()?.ok()?);
            }
            let work = meter.read(Timestamp::now(), totals);
            agreement.report_work(me.clone(), work).await;
            Some(())
        };
        tokio::select! {
            _ = shutdown.wait_for(|stop| *stop) => return,
            _ = reading => {}
        }
    }
}
