//! How publishers, workers and the HTTP API reach the mesh: by a bounded mailbox of edge
//! inputs.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use proto::channel::ChannelKey;
use proto::error::ErrorCode;
use proto::id::AppId;
use proto::inspection::{Answer, Question};
use proto::message::{CommandKind, QueryAnswer, QueryKind};
use proto::shard::ShardId;
use proto::time::UnixTime;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout_at};

use crate::core::edge::{ASK_PATIENCE, Input};
use crate::core::uplink::{Accepted, Action, DEADLINE, Order, Ticket};
use crate::core::worker::Publisher;
use crate::in_flight::{Permit, SharedInFlight};

/// Inputs that may wait. When the mailbox is full, publishes are refused, and workers try
/// again.
const MAILBOX: usize = 8_192;
/// The edge answers by its own deadline. Callers wait this much longer, in case the mesh
/// has ended.
const MARGIN: Duration = Duration::from_secs(1);

/// Memory of a publish in addition to its data.
const ORDER_BYTES: usize = 512;

/// An input for the edge, and the caller that waits for the answer.
#[derive(Debug)]
pub(super) struct Mail {
    pub(super) input: Input,
    pub(super) caller: Option<(Ticket, Caller)>,
    /// Counts a publish until the edge has answered it.
    pub(super) permit: Option<Arc<Permit>>,
}

/// Where the answer to a ticket goes.
#[derive(Debug)]
pub(super) enum Caller {
    /// A backend that publishes.
    Backend(oneshot::Sender<Result<Accepted, ErrorCode>>),
    /// A client that publishes. It receives only failures.
    Client(Publisher, AppId),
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
    tickets: Arc<AtomicU64>,
    publishes: SharedInFlight,
    /// Shards of the cluster; 0 while that is unknown.
    shards: u16,
}

impl Handle {
    /// A handle, and the mailbox that it fills. `in_flight_bytes` limits unanswered publishes.
    pub(super) fn new(in_flight_bytes: usize) -> (Self, mpsc::Receiver<Mail>) {
        let (mailbox, receiver) = mpsc::channel(MAILBOX);
        let handle = Self {
            mailbox,
            tickets: Arc::default(),
            publishes: SharedInFlight::new(in_flight_bytes),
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
    pub(crate) async fn publish(&self, order: Order) -> Result<Accepted, ErrorCode> {
        self.publish_all([order]).await.remove(0)
    }

    /// Publishes for one app in order, and waits for all results under one deadline.
    pub(crate) async fn publish_all(
        &self,
        orders: impl IntoIterator<Item = Order>,
    ) -> Vec<Result<Accepted, ErrorCode>> {
        let orders = Vec::from_iter(orders);
        let Some(permit) = self.admit(&orders) else {
            return vec![Err(ErrorCode::Overloaded); orders.len()];
        };
        let send = |order| {
            let input = |ticket| Input::Publish { ticket, order };
            self.send(input, Caller::Backend, Some(Arc::clone(&permit)))
        };
        let sent: Vec<_> = orders.into_iter().map(send).collect();
        let deadline = Instant::now() + DEADLINE + MARGIN;
        let mut results = Vec::with_capacity(sent.len());
        for answered in sent {
            results.push(match answered {
                Ok(answered) => match timeout_at(deadline, answered).await {
                    Ok(Ok(result)) => result,
                    _ => Err(ErrorCode::UnknownOutcome),
                },
                Err(CallError::Full) => Err(ErrorCode::Overloaded),
                Err(_) => Err(ErrorCode::Unavailable),
            });
        }
        results
    }

    /// Closes all connections of a user, at all gateways. The command is a publication in the
    /// user's channel, to which these connections are subscribed.
    pub(crate) async fn disconnect(&self, user: ChannelKey) -> Result<(), ErrorCode> {
        let order = Order {
            accepted_at: UnixTime::now(),
            ..Order::command(user, CommandKind::Disconnect)
        };
        self.publish(order).await.map(drop)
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

    /// Asks a node. Returns after [`ASK_PATIENCE`] at the latest, plus a margin.
    pub(crate) async fn ask(&self, question: Question) -> Answer {
        let input = |ticket| Input::Ask { ticket, question };
        let answer = self.call(ASK_PATIENCE, input, Caller::Inspector).await;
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
    pub(crate) fn publish_for(&self, publisher: Publisher, order: Order) -> bool {
        let Some(permit) = self.admit(std::slice::from_ref(&order)) else {
            return false;
        };
        let (ticket, app) = (self.ticket(), order.key.app.clone());
        let mail = Mail {
            input: Input::Publish { ticket, order },
            caller: Some((ticket, Caller::Client(publisher, app))),
            permit: Some(permit),
        };
        self.mailbox.try_send(mail).is_ok()
    }

    /// Sends inputs until there are none left, or until the mailbox is full. `false`: it is
    /// full. Takes an input only when there is room for it.
    pub(crate) fn send_all(&self, mut next: impl FnMut() -> Option<Input>) -> bool {
        loop {
            let Ok(room) = self.mailbox.try_reserve() else {
                return false;
            };
            let Some(input) = next() else {
                return true;
            };
            room.send(Mail {
                input,
                caller: None,
                permit: None,
            });
        }
    }

    /// Sends an input that has an answer, and waits for it.
    async fn call<T>(
        &self,
        time_limit: Duration,
        input: impl FnOnce(Ticket) -> Input,
        caller: impl FnOnce(oneshot::Sender<T>) -> Caller,
    ) -> Result<T, CallError> {
        let answered = self.send(input, caller, None)?;
        match tokio::time::timeout(time_limit + MARGIN, answered).await {
            Ok(Ok(answer)) => Ok(answer),
            Ok(Err(_)) => Err(CallError::Dropped),
            Err(_) => Err(CallError::TimedOut),
        }
    }

    fn send<T>(
        &self,
        input: impl FnOnce(Ticket) -> Input,
        caller: impl FnOnce(oneshot::Sender<T>) -> Caller,
        permit: Option<Arc<Permit>>,
    ) -> Result<oneshot::Receiver<T>, CallError> {
        let (answer, answered) = oneshot::channel();
        let ticket = self.ticket();
        let mail = Mail {
            input: input(ticket),
            caller: Some((ticket, caller(answer))),
            permit,
        };
        self.mailbox.try_send(mail).map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => CallError::Full,
            mpsc::error::TrySendError::Closed(_) => CallError::Ended,
        })?;
        Ok(answered)
    }

    /// Counts the publishes of one request. `None`: there is no room. Closing the connections of a
    /// user needs none.
    fn admit(&self, orders: &[Order]) -> Option<Arc<Permit>> {
        let mut permit = self.publishes.permit(&orders.first()?.key.app);
        let bytes = orders.iter().map(|order| match &order.action {
            Action::Publish(content) => content.bytes() - content.event.len() + ORDER_BYTES,
            Action::Command(CommandKind::Disconnect) => 0,
            Action::Command(_) => ORDER_BYTES,
        });
        let bytes = bytes.sum();
        permit.grow(bytes).then(|| Arc::new(permit))
    }

    fn ticket(&self) -> Ticket {
        Ticket(self.tickets.fetch_add(1, Ordering::Relaxed) + 1)
    }
}
