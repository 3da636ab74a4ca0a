//! The tasks of a stream between an owner and a standby: one reads, one writes.

use std::time::Duration;

use proto::id::{NodeId, NodeRef};
use tokio::sync::mpsc;

use crate::agreement::MapWatch;
use crate::core::cluster::lease::Grant;
use crate::core::serving::pairs::{Batch, Echo};
use crate::core::wire;
use crate::peers::streams::{Stream, read, write};

/// Encoded frames for the task that writes them.
pub(super) type Frames = mpsc::Sender<Vec<u8>>;

/// Most frames that wait. Beyond it, the stream is closed.
const FRAMES: usize = 1_024;
/// Most frames that are written together.
const TOGETHER: usize = 64;
/// How soon to try again when a stream could not be opened.
const AGAIN: Duration = Duration::from_millis(50);

/// What the replicator receives from other tasks. `number` identifies the stream.
pub(super) enum Event {
    /// A stream to a standby is open.
    Opened {
        to: NodeRef,
        number: u64,
        frames: Frames,
    },
    /// A standby has sent an echo.
    Echo {
        to: NodeRef,
        number: u64,
        echo: Echo,
    },
    /// A stream to a standby could not be opened, or has broken.
    Broke { to: NodeRef, number: u64 },
    /// An owner has sent a batch.
    Batch {
        from: NodeId,
        number: u64,
        batch: Box<Batch>,
    },
    /// A stream from an owner has broken.
    Left { from: NodeId, number: u64 },
    /// The leader has granted a lease.
    Granted(Grant),
    /// The last proposal was decided, or was given up.
    Proposed,
}

/// Opens a stream to a standby, and reads echoes until it breaks.
pub(super) async fn open(
    agreement: MapWatch,
    to: NodeRef,
    number: u64,
    events: mpsc::Sender<Event>,
) {
    match agreement.open(&to).await {
        Ok(Stream { send, mut receive }) => {
            let (frames, out) = mpsc::channel(FRAMES);
            let opened = Event::Opened {
                to: to.clone(),
                number,
                frames,
            };
            let writing = tokio::spawn(write_all(send, out));
            if events.send(opened).await.is_err() {
                return;
            }
            let why = loop {
                let echo = match read(&mut receive)
                    .await
                    .and_then(|frame| wire::decode(&frame))
                {
                    Ok(echo) => echo,
                    Err(why) => break why,
                };
                let to = to.clone();
                if events.send(Event::Echo { to, number, echo }).await.is_err() {
                    break "the node stops".into();
                }
            };
            writing.abort();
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

/// Reads batches from a stream that an owner has opened. Returns the queue for echoes.
pub(super) fn accept(
    way: Stream,
    from: NodeId,
    number: u64,
    events: mpsc::Sender<Event>,
) -> Frames {
    let Stream { send, mut receive } = way;
    let (frames, out) = mpsc::channel(FRAMES);
    tokio::spawn(async move {
        let writing = tokio::spawn(write_all(send, out));
        let why = loop {
            let batch = match read(&mut receive)
                .await
                .and_then(|frame| Batch::decode(&frame))
            {
                Ok(batch) => Box::new(batch),
                Err(why) => break why,
            };
            let event = Event::Batch {
                from: from.clone(),
                number,
                batch,
            };
            // The stream was replaced by another, or the node stops.
            if writing.is_finished() || events.send(event).await.is_err() {
                break "it is no longer used".into();
            }
        };
        writing.abort();
        tracing::debug!(%from, why, "a stream from an owner has ended");
        // The replicator has ended if the node stops.
        let _ = events.send(Event::Left { from, number }).await;
    });
    frames
}

/// Writes frames until the queue is closed or the stream breaks.
async fn write_all(mut send: quinn::SendStream, mut out: mpsc::Receiver<Vec<u8>>) {
    let mut frames = Vec::with_capacity(TOGETHER);
    while out.recv_many(&mut frames, TOGETHER).await > 0 {
        if !write(&mut send, &frames).await {
            return;
        }
        frames.clear();
    }
}
