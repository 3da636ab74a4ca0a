//! Drives the [`Audience`]. All publications of shared channels pass one queue, so a delete cannot
//! overtake its status. Statuses that arrive during a query share the next one.
//!
//! While the database does not answer, the queue waits. What exceeds its time or its bytes is lost,
//! and the readers of that channel reload.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use proto::pace::Pace;
use proto::publication::Publication;
use proto::time::{Timestamp, UnixTime};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::{sleep, timeout};

use super::Metrics;
use super::database::Database;
use crate::core::broadcast::{Broadcast, Content};
use crate::core::worker::Input;
use crate::protocol::mastodon::audience::{Audience, Relation};
use crate::protocol::mastodon::message::Message;
use crate::protocol::mastodon::session::Change;
use crate::protocol::mastodon::status::Status;
use crate::protocol::mastodon::{AccountId, Refusal};
use crate::worker::Mailbox;

/// Most mail of one round.
const ROUND: usize = 256;
/// The age from which a status is in no further query.
const WAIT_MAX: Duration = Duration::from_secs(30);
/// The pause after a query that has failed.
const RETRY: Duration = Duration::from_millis(500);
/// How long filters are kept. The news of a change is lost while Redis is away.
const FILTER_AGE: Duration = Duration::from_secs(300);

pub(super) enum Mail {
    Change(Change),
    FiltersChanged(AccountId),
    Publication(QueuedPublication),
}

pub(super) struct QueuedPublication {
    broadcast: Arc<Broadcast>,
    publication: Arc<Publication>,
    workers: Vec<Mailbox>,
    since: Timestamp,
    _room: OwnedSemaphorePermit,
}

/// The handle of the task that filters statuses. The task ends with it.
pub(super) struct StatusFilter {
    mailbox: mpsc::UnboundedSender<Mail>,
    room: Arc<Semaphore>,
    metrics: Metrics,
}

struct Task {
    audience: Audience,
    database: Database,
    metrics: Metrics,
}

impl StatusFilter {
    /// `bytes_max` may wait for the database.
    pub(super) fn start(database: Database, bytes_max: usize, metrics: Metrics) -> Self {
        #[expect(
            clippy::disallowed_methods,
            reason = "bound: bytes_max of publications, and the changes of subscriptions during one round"
        )]
        let (mailbox, mail) = mpsc::unbounded_channel();
        let task = Task {
            audience: Audience::default(),
            database,
            metrics: metrics.clone(),
        };
        tokio::spawn(task.run(mail));
        Self {
            mailbox,
            room: Arc::new(Semaphore::new(bytes_max)),
            metrics,
        }
    }

    pub(super) fn send(&self, mail: Mail) {
        // The task has ended if the gateway stops.
        let _ = self.mailbox.send(mail);
    }

    /// `false`: there is no room, and the broadcast announces its own loss instead.
    pub(super) fn push(&self, broadcast: &Arc<Broadcast>, workers: Vec<Mailbox>) -> bool {
        let Content::Publication(publication) = &broadcast.content else {
            return false;
        };
        let bytes = publication.bytes() + size_of::<Broadcast>();
        let Ok(_room) = Arc::clone(&self.room).try_acquire_many_owned(bytes as u32) else {
            self.metrics.withhold("overflow");
            Message::Lost.store_in(broadcast);
            return false;
        };
        self.send(Mail::Publication(QueuedPublication {
            broadcast: Arc::clone(broadcast),
            publication: Arc::clone(publication),
            workers,
            since: Timestamp::now(),
            _room,
        }));
        true
    }
}

impl QueuedPublication {
    async fn pass(self) {
        for worker in &self.workers {
            worker
                .send(Input::Broadcast(Arc::clone(&self.broadcast)))
                .await;
        }
    }
}

impl Task {
    async fn run(mut self, mut mailbox: mpsc::UnboundedReceiver<Mail>) {
        let (mut mail, mut refresh) = (Vec::new(), Pace::new(FILTER_AGE));
        while timeout(Duration::from_secs(1), mailbox.recv_many(&mut mail, ROUND)).await != Ok(0) {
            if refresh.allows(Timestamp::now()) {
                self.audience.forget_filters(None);
            }
            let mut round = VecDeque::new();
            for mail in mail.drain(..) {
                match mail {
                    Mail::Change(change) => self.audience.change(change),
                    Mail::FiltersChanged(account) => self.audience.forget_filters(Some(account)),
                    Mail::Publication(waiting) => round.push_back((self.status(&waiting), waiting)),
                }
            }
            self.deliver(round).await;
        }
    }

    fn status(&self, waiting: &QueuedPublication) -> Option<Status> {
        if !matches!(
            Message::of(&waiting.broadcast.key.channel, &waiting.publication),
            Message::Unfiltered
        ) {
            return None;
        }
        let status = Status::parse(&String::from_utf8_lossy(waiting.publication.data()));
        if status.is_none() {
            self.metrics.withhold("malformed");
        }
        status
    }

    async fn deliver(&mut self, mut round: VecDeque<(Option<Status>, QueuedPublication)>) {
        let relations = loop {
            let now = Timestamp::now();
            let needs_no_query = |(status, waiting): &mut (Option<Status>, QueuedPublication)| {
                status.is_none() || now.since(waiting.since) >= WAIT_MAX
            };
            while let Some((status, waiting)) = round.pop_front_if(needs_no_query) {
                if status.is_some() {
                    self.metrics.withhold("database");
                    Message::Lost.store_in(&waiting.broadcast);
                }
                waiting.pass().await;
            }
            match self.ask(round.make_contiguous()).await {
                Ok(relations) => break relations,
                Err(_) => sleep(RETRY).await,
            }
        };
        for (status, waiting) in round {
            if let Some(status) = status {
                let QueuedPublication {
                    broadcast,
                    publication,
                    ..
                } = &waiting;
                let message = self.audience.filter(
                    UnixTime::now(),
                    &broadcast.key.channel,
                    publication,
                    status,
                    &relations,
                );
                message.store_in(broadcast);
                tokio::task::yield_now().await;
            }
            waiting.pass().await;
        }
    }

    /// One query, and a second one if the filters of some reader are not known.
    async fn ask(
        &mut self,
        round: &[(Option<Status>, QueuedPublication)],
    ) -> Result<Vec<Relation>, Refusal> {
        let (statuses, channels): (Vec<_>, _) = round
            .iter()
            .filter_map(|(status, queued)| Some((status.as_ref()?, &queued.broadcast.key.channel)))
            .unzip();
        let (readers, unknown) = self.audience.readers(channels);
        if readers.is_empty() {
            return Ok(Vec::new());
        }
        if !unknown.is_empty() {
            self.audience
                .learn(&unknown, self.database.filters(&unknown).await?);
        }
        self.database.relations(&readers, &statuses).await
    }
}
