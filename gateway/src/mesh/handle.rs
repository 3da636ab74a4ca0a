//! How publishers, workers and the HTTP API reach the mesh: by a bounded mailbox of edge
//! inputs.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use proto::error::ErrorCode;
use proto::id::AppId;
use proto::inspection::{Answer, Question};
use proto::message::{CommandKind, QueryAnswer, QueryKind};
use proto::revocation::{Revocation, RevocationState};
use proto::shard::ShardId;
use proto::time::UnixTime;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::time::timeout;

use crate::budget::Budget;
use crate::core::access::{Authorization, Manage};
use crate::core::edge::{ASK_TIMEOUT, Input};
use crate::core::uplink::{Accepted, Action, DEADLINE, OwnerRequest, Ticket};
use crate::core::work::{Party, Resource, WAIT_MAX};
use crate::core::worker::Publisher;
use crate::metrics::PublishCount;
use crate::work::{NoRoom, Reservation, SharedLedger};

/// Inputs that may wait. When the mailbox is full, requests wait for it, and get room before the workers,
/// which try again. So the subscriptions of one app do not cost another its publishes.
const MAILBOX: usize = 8_192;
/// The part that the news of workers may take. The memory that they will need at the edge is not
/// counted while they are in the mailbox.
const NEWS_MAX: usize = 1_024;
/// The edge answers by its own deadline. Callers wait this much longer, in case the mesh
/// has ended.
const MARGIN: Duration = Duration::from_secs(1);

/// Memory of a publish in addition to its data.
const ORDER_BYTES: usize = 512;

/// What the mesh receives from other tasks.
#[derive(Debug)]
pub(super) enum Mail {
    /// An input for the edge, and the caller that waits for the answer.
    Input(Input, Ticket, Caller),
    /// An input from a worker, and its place among [`NEWS_MAX`].
    News(Input, OwnedSemaphorePermit),
    /// The orders of one request. Their tickets follow each other from this one on.
    Orders(Ticket, Vec<OwnerRequest>, Backend),
}

impl Mail {
    /// The number of inputs for the edge.
    pub(super) fn inputs(&self) -> usize {
        match self {
            Self::Input(..) | Self::News(..) => 1,
            Self::Orders(_, orders, _) => orders.len(),
        }
    }
}

/// The result of each order of a request.
pub(super) type Results = Vec<Result<Accepted, ErrorCode>>;

/// A request that waits for the results of all its orders.
#[derive(Debug)]
pub(super) struct Backend {
    pub(super) answer: oneshot::Sender<Results>,
    /// Takes the results too, because the caller may have left.
    pub(super) count: Option<Arc<PublishCount>>,
    /// Counts the orders until the edge has answered them.
    pub(super) _reservation: Reservation,
}

/// Where the answer to a ticket goes.
#[derive(Debug)]
pub(super) enum Caller {
    /// A client that publishes. It receives only failures.
    Client {
        publisher: Publisher,
        app: AppId,
        /// Counts the order until the edge has answered it.
        _reservation: Reservation,
    },
    /// A query of a backend.
    Query(oneshot::Sender<Result<QueryAnswer, ErrorCode>>),
    /// An operator's question.
    Inspector(oneshot::Sender<Answer>),
}

/// Why a call has no answer.
enum CallError {
    /// The mailbox is full.
    Full,
    /// The mesh had ended before the call.
    Ended,
    /// The mesh ended after it had taken the call.
    Dropped,
    /// No answer arrived in time.
    TimedOut,
}

/// Sends inputs to the mesh.
#[derive(Debug, Clone)]
pub(crate) struct Handle {
    mailbox: mpsc::Sender<Mail>,
    news: Arc<Semaphore>,
    tickets: Arc<AtomicU64>,
    publishes: SharedLedger,
    /// Shards of the cluster; 0 while that is unknown.
    shards: u16,
}

impl Handle {
    /// A handle, and the mailbox that it fills. `in_flight_bytes` limits unanswered publishes.
    pub(super) fn new(in_flight_bytes: usize, budget: &Budget) -> (Self, mpsc::Receiver<Mail>) {
        let (mailbox, receiver) = mpsc::channel(MAILBOX);
        let handle = Self {
            mailbox,
            news: Arc::new(Semaphore::new(NEWS_MAX)),
            tickets: Arc::default(),
            publishes: SharedLedger::new(Resource::Publishes, in_flight_bytes, budget),
            shards: 0,
        };
        (handle, receiver)
    }

    pub(super) fn with_shards(self, shards: u16) -> Self {
        Self { shards, ..self }
    }

    /// The number of shards of the cluster.
    pub(crate) fn shards(&self) -> u16 {
        self.shards
    }

    /// Publishes for a backend. Returns after [`DEADLINE`] at the latest, plus a margin.
    pub(crate) async fn publish(&self, order: OwnerRequest) -> Result<Accepted, ErrorCode> {
        let results = self.publish_all(Party::Backend, vec![order], None).await;
        results.map_err(|_| ErrorCode::Overloaded)?.remove(0)
    }

    /// Publishes for one app in order, and waits for all results under one deadline. `counted`:
    /// the publish that they belong to, unless they are orders of the server.
    pub(crate) async fn publish_all(
        &self,
        party: Party,
        orders: Vec<OwnerRequest>,
        counted: Option<&Arc<PublishCount>>,
    ) -> Result<Results, NoRoom> {
        let Some(first) = orders.first() else {
            return Ok(Vec::new());
        };
        let mut reservation = self.publishes.reservation(&first.key().app, party);
        reservation.grow(orders.iter().map(bytes_of).sum()).await?;
        let count = orders.len();
        let room = match self.room().await {
            Ok(room) => room,
            Err(CallError::Full) => return Ok(vec![Err(ErrorCode::Overloaded); count]),
            Err(_) => return Ok(vec![Err(ErrorCode::Unavailable); count]),
        };
        let (answer, answered) = oneshot::channel();
        let backend = Backend {
            answer,
            count: counted.cloned(),
            _reservation: reservation,
        };
        room.send(Mail::Orders(self.tickets(count), orders, backend));
        Ok(match timeout(DEADLINE + MARGIN, answered).await {
            Ok(Ok(results)) => results,
            _ => vec![Err(ErrorCode::UnknownOutcome); count],
        })
    }

    /// Closes all connections of a user, at all gateways. The command is a publication in the
    /// user's channel, to which these connections are subscribed.
    pub(crate) async fn disconnect(&self, user: Authorization<Manage>) -> Result<(), ErrorCode> {
        let order = user.order(CommandKind::Disconnect, UnixTime::now());
        self.publish(order).await.map(drop)
    }

    /// Changes the revocation state of a user. Returns it when it is on disk, and no gateway acts on an earlier
    /// one any more, or fails after [`DEADLINE`].
    pub(crate) async fn revoke(
        &self,
        user: Authorization<Manage>,
        change: Revocation,
    ) -> Result<RevocationState, ErrorCode> {
        let key = user.key().clone();
        let order = user.order(CommandKind::Revoke(change), UnixTime::now());
        let confirmed = async {
            self.publish(order).await?;
            match self.query(None, QueryKind::RevocationState { key }).await {
                // The shard can have lost its state between the two requests.
                Ok(QueryAnswer::RevocationState {
                    revocation_state, ..
                }) if revocation_state.includes(change) => Ok(revocation_state),
                Err(ErrorCode::DiskFull) => Err(ErrorCode::DiskFull),
                _ => Err(ErrorCode::UnknownOutcome),
            }
        };
        let confirmed = timeout(DEADLINE, confirmed).await;
        confirmed.unwrap_or(Err(ErrorCode::UnknownOutcome))
    }

    /// Queries the owner of a channel or of a shard. Returns after [`DEADLINE`] at the
    /// latest, plus a margin.
    pub(crate) async fn query(
        &self,
        shard: Option<ShardId>,
        what: QueryKind,
    ) -> Result<QueryAnswer, ErrorCode> {
        let input = |ticket| Input::Query {
            ticket,
            shard,
            what,
        };
        let answer = self.call(DEADLINE, input, Caller::Query).await;
        answer.unwrap_or_else(|unanswered| {
            Err(match unanswered {
                CallError::Full => ErrorCode::Overloaded,
                CallError::Ended | CallError::Dropped | CallError::TimedOut => {
                    ErrorCode::Unavailable
                }
            })
        })
    }

    /// Asks a node. Returns after [`ASK_TIMEOUT`] at the latest, plus a margin.
    pub(crate) async fn ask(&self, question: Question) -> Answer {
        let input = |ticket| Input::Ask { ticket, question };
        let answer = self.call(ASK_TIMEOUT, input, Caller::Inspector).await;
        answer.unwrap_or_else(|unanswered| {
            let why = match unanswered {
                CallError::Full => "the gateway is overloaded; ask again later",
                CallError::Ended | CallError::Dropped => "the gateway is shutting down",
                CallError::TimedOut => "the gateway did not answer in time; ask again later",
            };
            Answer::Unavailable(why.into())
        })
    }

    /// Publishes for a client. `false`: there is no room.
    pub(crate) fn publish_for(&self, publisher: Publisher, order: OwnerRequest) -> bool {
        let mut reservation = self.publishes.reservation(&order.key().app, Party::Clients);
        if !reservation.try_grow(bytes_of(&order)) {
            return false;
        }
        let (ticket, app) = (self.tickets(1), order.key().app.clone());
        let client = Caller::Client {
            publisher,
            app,
            _reservation: reservation,
        };
        let mail = Mail::Input(Input::Publish { ticket, order }, ticket, client);
        self.mailbox.try_send(mail).is_ok()
    }

    /// Sends inputs until there are none left, or until the mailbox is full. `false`: it is
    /// full. Takes an input only when there is room for it.
    pub(crate) fn send_all(&self, mut next: impl FnMut() -> Option<Input>) -> bool {
        loop {
            let place = Arc::clone(&self.news).try_acquire_owned();
            let (Ok(place), Ok(room)) = (place, self.mailbox.try_reserve()) else {
                return false;
            };
            let Some(input) = next() else {
                return true;
            };
            room.send(Mail::News(input, place));
        }
    }

    /// Sends an input that has an answer, and waits for it.
    async fn call<T>(
        &self,
        time_limit: Duration,
        input: impl FnOnce(Ticket) -> Input,
        caller: impl FnOnce(oneshot::Sender<T>) -> Caller,
    ) -> Result<T, CallError> {
        let room = self.room().await?;
        let (ticket, (answer, answered)) = (self.tickets(1), oneshot::channel());
        room.send(Mail::Input(input(ticket), ticket, caller(answer)));
        match timeout(time_limit + MARGIN, answered).await {
            Ok(Ok(answer)) => Ok(answer),
            Ok(Err(_)) => Err(CallError::Dropped),
            Err(_) => Err(CallError::TimedOut),
        }
    }

    /// A place in the mailbox.
    async fn room(&self) -> Result<mpsc::Permit<'_, Mail>, CallError> {
        if let Ok(room) = self.mailbox.try_reserve() {
            return Ok(room);
        }
        // Boxed, so that requests that do not wait have no room for the timer.
        let waited = Box::pin(timeout(WAIT_MAX, self.mailbox.reserve())).await;
        waited
            .map_err(|_| CallError::Full)?
            .map_err(|_| CallError::Ended)
    }

    /// Takes this many tickets, and returns the first.
    fn tickets(&self, count: usize) -> Ticket {
        Ticket(self.tickets.fetch_add(count as u64, Ordering::Relaxed) + 1)
    }
}

/// The memory of a publish. Ending the connections or the subscriptions of a user needs no room.
fn bytes_of(order: &OwnerRequest) -> usize {
    match order.action() {
        Action::Publish(content) if content.is_ending_order() => 0,
        Action::Publish(content) => content.bytes() - content.event.len() + ORDER_BYTES,
        Action::Command(CommandKind::Disconnect | CommandKind::Revoke(_)) => 0,
        Action::Command(_) => ORDER_BYTES,
    }
}
