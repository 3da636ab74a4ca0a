//! The streams between owners and standbys. A task reads and decodes each. The replicator writes
//! them itself, because QUIC takes most frames at once.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::Context;
use std::time::Duration;

use proto::id::{NodeId, NodeRef};
use quinn::{RecvStream, SendStream};
use tokio::sync::mpsc;

use super::{OwnerStream, StandbyStream};
use crate::agreement::MapWatch;
use crate::core::cluster::lease::Grant;
use crate::core::serving::pairs::{Ack, Batch};
use crate::peers::streams::{Reader, Stream};

/// How soon to try again when a stream could not be opened.
const AGAIN: Duration = Duration::from_millis(50);

/// What the replicator receives from other tasks. `number` identifies the stream.
pub(super) enum Event {
    /// A stream to a standby is open.
    Opened {
        to: NodeRef,
        number: u64,
        send: SendStream,
    },
    /// A standby has sent an ack.
    Ack { to: NodeRef, number: u64, ack: Ack },
    /// A stream to a standby could not be opened, or has broken.
    Broke { to: NodeRef, number: u64 },
    /// An owner has sent a batch.
    Batch {
        from: NodeId,
        number: u64,
        batch: Batch,
    },
    /// A stream from an owner has broken.
    Left { from: NodeId, number: u64 },
    /// The leader has granted a lease.
    Granted(Grant),
    /// The last proposal was decided, or was given up.
    Proposed,
}

/// Opens a stream to a standby, and reads acks until it breaks.
pub(super) async fn open(
    agreement: MapWatch,
    to: NodeRef,
    number: u64,
    events: mpsc::Sender<Event>,
) {
    match agreement.open(&to).await {
        Ok(Stream { send, receive }) => {
            let mut reader = Reader::new(receive);
            let opened = Event::Opened {
                to: to.clone(),
                number,
                send,
            };
            if events.send(opened).await.is_err() {
                return;
            }
            let why = loop {
                let ack = match reader.next().await.and_then(Ack::decode) {
                    Ok(ack) => ack,
                    Err(why) => break why,
                };
                let to = to.clone();
                if events.send(Event::Ack { to, number, ack }).await.is_err() {
                    break "the node stops".into();
                }
            };

            tracing::debug!(to = %to.id, why, "a stream to a standby has broken");
        }
        Err(why) => {
            tracing::debug!(to = %to.id, why, "no stream to a standby");
            tokio::time::sleep(AGAIN).await;
        }
    }
    // The replicator has ended if the node stops.
    let _ = events.send(Event::Broke { to, number }).await;
}

/// Reads batches from a stream that an owner has opened, until the result is dropped.
pub(super) fn accept(
    receive: RecvStream,
    from: NodeId,
    number: u64,
    events: mpsc::Sender<Event>,
) -> Arc<()> {
    let in_use = Arc::new(());
    let (mut reader, users) = (Reader::new(receive), Arc::downgrade(&in_use));
    tokio::spawn(async move {
        let why = loop {
            let batch = match reader.next().await.and_then(Batch::decode) {
                Ok(batch) => batch,
                Err(why) => break why,
            };
            let event = Event::Batch {
                from: from.clone(),
                number,
                batch,
            };
            // The stream was replaced by another, or the node stops.
            if users.strong_count() == 0 || events.send(event).await.is_err() {
                break "it is no longer used".into();
            }
        };

        tracing::debug!(%from, why, "a stream from an owner has ended");
        // The replicator has ended if the node stops.
        let _ = events.send(Event::Left { from, number }).await;
    });
    in_use
}

/// Writes the frames that wait. The task is woken when a full stream has room again.
pub(super) fn write(
    outgoing: &mut BTreeMap<NodeRef, StandbyStream>,
    incoming: &mut BTreeMap<NodeId, OwnerStream>,
    task: &mut Context<'_>,
) {
    let to_standbys = outgoing.values_mut().filter_map(|way| way.writer.as_mut());
    let to_owners = incoming.values_mut().map(|way| &mut way.writer);
    to_owners
        .chain(to_standbys)
        .for_each(|writer| writer.write(task));
}
