//! The way from the mesh to a worker: a queue, and a [`Shortcut`] around it.
//!
//! The shortcut must not overtake the queue. So the mailbox counts each input until the worker
//! has handled it, and not only until it has left the queue.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

use super::tasks::Worker;
use crate::core::shortcut::Shortcut;
use crate::core::worker::Input;

/// Inputs taken in one round at most.
const ROUND: usize = 64;

/// An input, and the further places that its publications take.
type Queued = (Input, Option<OwnedSemaphorePermit>);

/// The sending side. Inputs for a worker that has ended are dropped: the gateway notices that end
/// by other means.
#[derive(Debug, Clone)]
pub(crate) struct Mailbox {
    queue: mpsc::Sender<Queued>,
    further_places: Arc<Semaphore>,
    unhandled: Arc<AtomicUsize>,
    worker: Weak<Worker>,
}

/// The worker's side.
pub(super) struct Inbox {
    queue: mpsc::Receiver<Queued>,
    unhandled: Arc<AtomicUsize>,
    received: Vec<Queued>,
    round: Vec<Input>,
}

/// This many inputs may wait, with as many further [places](Input::places). Then the mesh waits.
pub(super) fn new(worker: Weak<Worker>, places: usize) -> (Mailbox, Inbox) {
    let (sender, receiver) = mpsc::channel(places);
    let unhandled = Arc::<AtomicUsize>::default();
    let mailbox = Mailbox {
        queue: sender,
        further_places: Arc::new(Semaphore::new(places)),
        unhandled: Arc::clone(&unhandled),
        worker,
    };
    let inbox = Inbox {
        queue: receiver,
        unhandled,
        received: Vec::with_capacity(ROUND),
        round: Vec::with_capacity(ROUND),
    };
    (mailbox, inbox)
}

impl Mailbox {
    /// Waits while the queue is full.
    pub(crate) async fn send(&self, input: Input) {
        let further = match (input.places() - 1).min(self.queue.max_capacity()) as u32 {
            0 => None,
            places => {
                let semaphore = Arc::clone(&self.further_places);
                semaphore.acquire_many_owned(places).await.ok()
            }
        };
        if let Ok(permit) = self.queue.reserve().await {
            self.put(permit, (input, further));
        }
    }

    /// Drops the input if the queue is full.
    pub(crate) fn offer(&self, input: Input) {
        if let Ok(permit) = self.queue.try_reserve() {
            self.put(permit, (input, None));
        }
    }

    /// Delivers a broadcast on the calling thread. `false`: the input has to be sent.
    pub(crate) fn bypass(&self, input: &Input, shortcut: &mut Shortcut) -> bool {
        match (input, self.worker.upgrade()) {
            (Input::Broadcast(broadcast), Some(worker)) if self.is_settled() => {
                worker.deliver_if_idle(broadcast, shortcut)
            }
            _ => false,
        }
    }

    /// Whether the worker has handled everything that was sent.
    fn is_settled(&self) -> bool {
        self.unhandled.load(Ordering::Acquire) == 0
    }

    fn put(&self, permit: mpsc::Permit<'_, Queued>, input: Queued) {
        self.unhandled.fetch_add(1, Ordering::Relaxed);
        permit.send(input);
    }
}

impl Inbox {
    /// Waits for inputs, and passes some to `handle`. `false`: the mesh has ended. Safe to cancel.
    pub(super) async fn receive(
        &mut self,
        handle: impl FnOnce(std::vec::Drain<'_, Input>),
    ) -> bool {
        let count = self.queue.recv_many(&mut self.received, ROUND).await;
        let inputs = self.received.drain(..).map(|(input, _)| input);
        self.round.extend(inputs);
        handle(self.round.drain(..));
        self.unhandled.fetch_sub(count, Ordering::Release);
        count > 0
    }

    pub(super) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use proto::channel::ChannelKey;
    use proto::position::Offset;

    use super::*;
    use crate::core::step::Step;

    #[test]
    fn nothing_overtakes_an_input_that_has_only_left_the_queue() {
        let (mailbox, mut inbox) = new(Weak::new(), 4);
        assert!(mailbox.is_settled());
        let key = ChannelKey {
            app: "app".parse().unwrap(),
            channel: "news".parse().unwrap(),
        };
        let (offset, bytes) = (Offset::ZERO, 0);
        mailbox.offer(Input::Step(key, Step::Stored { offset, bytes }));
        let receiving = inbox.receive(|inputs| {
            assert_eq!(inputs.count(), 1);
            assert!(!mailbox.is_settled());
        });
        assert_eq!(receiving.now_or_never(), Some(true));
        assert!(mailbox.is_settled());
    }
}
