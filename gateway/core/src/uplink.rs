//! The publishes of one gateway to one shard: numbered, in order, and repeated
//! until the owner answers.
//!
//! ```text
//!              room in the window          answered
//!   waiting ──────────────────────▶ Open ───────────▶ settled
//!      │                             │                   ▲
//!      │ 5 s                         │ 5 s               │ answered
//!      ▼                             ▼                   │
//!   Unavailable               Skipped: UnknownOutcome ───┘
//! ```
//!
//! A publish that was sent may be in the channel even if no answer arrives. So
//! after the deadline the outcome is reported to its publisher as unknown, and a
//! skip takes its sequence number: the owner either has the publish already or
//! closes the number, and no later publish has to wait for it.
//!
//! Statements about members (joined, left) use the same sequence, so that they
//! stay in order with what the members publish. A statement has no deadline and
//! never becomes a skip: no other process would repeat it.

mod request;
pub use request::{Action, OwnerRequest};

use std::collections::VecDeque;

use std::time::Duration;

use proto::channel::ChannelKey;
use proto::error::ErrorCode;
use proto::id::ConnectionId;
use proto::message::{
    Enter, Exit, MembersComplete, PublishResult, Published, Refusal, Request, SequenceNumber,
};
use proto::position::Position;
use proto::presence::Member;
use proto::shard::{Fence, ShardId};
use proto::time::Timestamp;

/// How long a publisher waits for an answer.
pub const DEADLINE: Duration = Duration::from_secs(5);
/// After this time without an answer, everything unanswered is sent again.
const RESEND_AFTER: Duration = Duration::from_millis(500);
/// The time after [`DEAD_AFTER`] rounds without an answer: message loss does not
/// explain such a silence.
const RESEND_AFTER_MAX: Duration = Duration::from_secs(2);
const DEAD_AFTER: u32 = 10;
/// When to repeat requests that reached a new owner before it knew its role.
const RESEND_SOON: Duration = Duration::from_millis(100);
/// Requests repeated per round to an owner that did not answer the last round. If
/// it is back, its answer releases the rest.
const PROBE: usize = 4;
/// Requests younger than this are not repeated to fill a hole: after one lost
/// batch, the owner reports the same hole for every later batch.
const RESEND_MIN: Duration = Duration::from_millis(50);
/// Most unanswered publishes. The owner remembers as many results.
const WINDOW: u64 = 1_024;
/// Most publishes that wait for room in the window. Further ones are refused.
const WAITING_MAX: usize = 8_192;
/// An idle uplink keeps the memory for at most so many requests.
const KEPT: usize = 32;

/// Identifies a publisher's request, to match it with the answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ticket(pub u64);

/// What a gateway reports about its members.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Statement {
    /// A member is in a channel. The number is the channel's limit of users.
    Enter(ChannelKey, Member, Option<u32>),
    /// A member has left a channel.
    Exit(ChannelKey, ConnectionId),
    /// The owner under this fence has received all members of the gateway.
    All(Fence),
}

impl Statement {
    /// Its memory in a queue that grows by doubling.
    fn bytes(&self) -> usize {
        2 * size_of::<Sent>()
            + match self {
                Self::Enter(key, member, _) => key.channel.as_str().len() + member.user.bytes(),
                Self::Exit(key, _) => key.channel.as_str().len(),
                Self::All(_) => 0,
            }
    }
}

/// The result of an answered request.
#[derive(Debug, PartialEq, Eq)]
pub enum Settled {
    /// The answer for a publisher.
    Publish(Answer),
    /// A member is in a channel from this position on, or was refused.
    Entered(ChannelKey, ConnectionId, Result<Position, ErrorCode>),
    /// No client waits for this result.
    Nothing,
}

/// A publication that the owner has accepted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Accepted {
    /// Its position in the channel.
    pub position: Position,
    /// How many processes hold it.
    pub copies: u8,
}

/// The result for one publisher.
pub type Answer = (Ticket, Result<Accepted, ErrorCode>);

/// The unanswered requests for one shard.
#[derive(Debug)]
pub struct Uplink {
    shard: ShardId,
    /// The next sequence number.
    next: u64,
    /// Unanswered requests by sequence number. Answered ones are removed.
    sent: VecDeque<Sent>,
    /// Items that have no sequence number yet.
    waiting: VecDeque<Item>,
    /// How many items in `sent` and `waiting` are statements.
    statements: usize,
    statement_bytes: usize,
    /// How often requests were repeated since the owner last answered.
    silent_rounds: u32,
    /// An earlier time than usual at which to repeat everything.
    resend_at: Option<Timestamp>,
}

/// A request with a sequence number.
#[derive(Debug)]
struct Sent {
    sequence: u64,
    sent_at: Timestamp,
    stage: Stage,
}

/// What the owner receives under a sequence number.
#[derive(Debug)]
enum Stage {
    /// The item.
    Open(Item),
    /// A skip: the publisher has received [`ErrorCode::UnknownOutcome`].
    Skipped,
}

#[derive(Debug)]
enum Item {
    Publish {
        ticket: Ticket,
        deadline: Timestamp,
        order: Box<OwnerRequest>,
    },
    Statement(Statement),
}

impl Item {
    /// The publisher's ticket, if the deadline has passed.
    fn late(&self, now: Timestamp) -> Option<Ticket> {
        match self {
            Self::Publish {
                ticket, deadline, ..
            } => (*deadline <= now).then_some(*ticket),
            Self::Statement(_) => None,
        }
    }

    fn ticket(&self) -> Option<Ticket> {
        match self {
            Self::Publish { ticket, .. } => Some(*ticket),
            Self::Statement(_) => None,
        }
    }
}

impl Uplink {
    /// An uplink without requests.
    pub fn new(shard: ShardId) -> Self {
        Self {
            shard,
            next: 1,
            sent: VecDeque::new(),
            waiting: VecDeque::new(),
            statements: 0,
            statement_bytes: 0,
            silent_rounds: 0,
            resend_at: None,
        }
    }

    /// Whether every request is answered.
    pub fn is_idle(&self) -> bool {
        self.sent.is_empty() && self.waiting.is_empty()
    }

    /// Queues a publish. `Err`: too many are waiting.
    pub fn push(
        &mut self,
        now: Timestamp,
        ticket: Ticket,
        order: OwnerRequest,
    ) -> Result<(), ErrorCode> {
        if self.waiting.len() >= WAITING_MAX {
            return Err(ErrorCode::Overloaded);
        }
        self.waiting.push_back(Item::Publish {
            ticket,
            deadline: now + DEADLINE,
            order: Box::new(order),
        });
        Ok(())
    }

    /// Queues a statement. Their number is bounded by the joins and leaves of
    /// members.
    pub fn state(&mut self, statement: Statement) {
        self.statements += 1;
        self.statement_bytes += statement.bytes();
        self.waiting.push_back(Item::Statement(statement));
    }

    /// How many statements are unanswered.
    pub fn statements(&self) -> usize {
        self.statements
    }

    /// Their memory.
    pub fn statement_bytes(&self) -> usize {
        self.statement_bytes
    }

    /// Sends as many waiting items as the window has room for.
    pub fn send(&mut self, now: Timestamp, fence: Fence, mut request: impl FnMut(Request)) {
        while self.next - self.low_mark() < WINDOW
            && let Some(item) = self.waiting.pop_front()
        {
            let sent = Sent {
                sequence: self.next,
                sent_at: now,
                stage: Stage::Open(item),
            };
            assert!(
                self.sent
                    .back()
                    .is_none_or(|last| last.sequence < self.next),
                "sequence numbers only rise"
            );
            self.next += 1;
            self.sent.push_back(sent);
            let low_mark = self.low_mark();
            let last = self.sent.back().expect("it was just put there");
            request(last.request(self.shard, fence, low_mark));
        }
    }

    /// Repeats everything unanswered, in order, to a new owner.
    pub fn resend(&mut self, now: Timestamp, fence: Fence, request: impl FnMut(Request)) {
        self.silent_rounds = 0;
        self.resend_at = None;
        self.resend_from(now, fence, 0, usize::MAX, request);
    }

    /// The new owner does not know its role yet: repeats everything soon.
    pub fn hurry(&mut self, now: Timestamp) {
        self.silent_rounds = 0;
        self.resend_at.get_or_insert(now + RESEND_SOON);
    }

    /// The owner misses the requests from `expected` on.
    pub fn fill_hole(
        &mut self,
        now: Timestamp,
        fence: Fence,
        expected: u64,
        request: impl FnMut(Request),
    ) {
        self.silent_rounds = 0;
        let at = self.sent.partition_point(|sent| sent.sequence < expected);
        if self
            .sent
            .get(at)
            .is_some_and(|sent| now.since(sent.sent_at) >= RESEND_MIN)
        {
            self.resend_from(now, fence, expected, usize::MAX, request);
        }
    }

    /// Repeats requests without an answer, and gives up those past their deadline.
    pub fn tick(
        &mut self,
        now: Timestamp,
        fence: Fence,
        answers: &mut Vec<Answer>,
        request: impl FnMut(Request),
    ) {
        if self.is_any_late(now) {
            self.waiting.retain(|item| {
                let late = item.late(now);
                answers.extend(late.map(|ticket| (ticket, Err(ErrorCode::Unavailable))));
                late.is_none()
            });
        }
        for sent in &mut self.sent {
            if sent.is_late(now) {
                answers.push((sent.skip(), Err(ErrorCode::UnknownOutcome)));
            }
        }
        let timeout = if self.silent_rounds < DEAD_AFTER {
            RESEND_AFTER
        } else {
            RESEND_AFTER_MAX
        };
        let sent_at = self.sent.front().map(|sent| sent.sent_at);
        if self.resend_at.is_some_and(|at| at <= now) {
            self.resend(now, fence, request);
        } else if sent_at.is_some_and(|at| now.since(at) >= timeout) {
            // An owner that does not answer may be overloaded or dead. It gets a
            // few requests, not the whole backlog each time.
            let count = if self.silent_rounds == 0 {
                usize::MAX
            } else {
                PROBE
            };
            self.silent_rounds += 1;
            self.resend_from(now, fence, 0, count, request);
        }
    }

    /// The gateway has a new incarnation, which starts a new sequence. Publishes that were sent may
    /// be in their channels: they are never sent under another number, and their outcome is
    /// reported as unknown. Waiting publishes keep waiting. Statements are dropped, because the
    /// gateway states all its members again.
    pub fn begin_life(&mut self, answers: &mut Vec<Answer>) {
        let sent = self.sent.drain(..).filter_map(|sent| sent.item()?.ticket());
        answers.extend(sent.map(|ticket| (ticket, Err(ErrorCode::UnknownOutcome))));
        self.waiting.retain(|item| item.ticket().is_some());
        *self = Self {
            waiting: std::mem::take(&mut self.waiting),
            ..Self::new(self.shard)
        };
    }

    /// Takes an answer of the owner. `None`: no request is settled, because the
    /// answer came before, the publisher has given up, or the refusal concerns the
    /// owner and not the request.
    pub fn answered(&mut self, sequence: u64, result: PublishResult) -> Option<Settled> {
        self.silent_rounds = 0;
        let result = match result {
            Ok(Published::Accepted {
                position, copies, ..
            }) => Ok(Accepted { position, copies }),
            // The number was closed, or its result is forgotten.
            Ok(Published::Skipped) | Err(Refusal::Forgotten) => Err(ErrorCode::UnknownOutcome),
            Err(Refusal::Overloaded) => Err(ErrorCode::Overloaded),
            Err(Refusal::IdempotencyMismatch) => Err(ErrorCode::IdempotencyMismatch),
            Err(Refusal::IdempotencyFull) => Err(ErrorCode::IdempotencyFull),
            Err(Refusal::DiskFull) => Err(ErrorCode::DiskFull),
            Err(Refusal::RevocationsFull) => Err(ErrorCode::RevocationsFull),
            Err(Refusal::NoStandby) => Err(ErrorCode::NoStandby),
            Err(Refusal::AcceptedUnreplicated) => Err(ErrorCode::Unprotected),
            Err(Refusal::RosterFull) => Err(ErrorCode::RosterFull),
            Err(
                Refusal::NotOwner { .. } | Refusal::OutOfSequence { .. } | Refusal::TooLarge { .. },
            ) => return None,
        };
        let at = self
            .sent
            .binary_search_by_key(&sequence, |sent| sent.sequence)
            .ok()?;
        let sent = self.sent.remove(at)?;
        // There are many shards, so what a crowd has left adds up.
        if self.is_idle() && self.sent.capacity() + self.waiting.capacity() > KEPT {
            (self.sent, self.waiting) = Default::default();
        }
        Some(match sent.item()? {
            Item::Publish { ticket, .. } => Settled::Publish((ticket, result)),
            Item::Statement(statement) => {
                self.statements -= 1;
                self.statement_bytes -= statement.bytes();
                assert!(
                    self.statements <= self.sent.len() + self.waiting.len(),
                    "only unanswered statements are counted"
                );
                match statement {
                    Statement::Enter(key, member, _) => {
                        let position = result.map(|accepted| accepted.position);
                        Settled::Entered(key, member.connection, position)
                    }
                    Statement::Exit(..) | Statement::All(_) => Settled::Nothing,
                }
            }
        })
    }

    /// Whether a waiting publish is past its deadline. The first publish has the
    /// earliest deadline, so only that one is checked.
    fn is_any_late(&self, now: Timestamp) -> bool {
        let is_publish = |item: &&Item| item.ticket().is_some();
        let first = self.waiting.iter().find(is_publish);
        first.is_some_and(|first| first.late(now).is_some())
    }

    /// The lowest unanswered sequence number.
    fn low_mark(&self) -> u64 {
        self.sent.front().map_or(self.next, |sent| sent.sequence)
    }

    fn resend_from(
        &mut self,
        now: Timestamp,
        fence: Fence,
        from: u64,
        count: usize,
        mut request: impl FnMut(Request),
    ) {
        let low_mark = self.low_mark();
        let wanted = self.sent.iter_mut().filter(|sent| sent.sequence >= from);
        for sent in wanted.take(count) {
            sent.sent_at = now;
            request(sent.request(self.shard, fence, low_mark));
        }
    }
}

impl Sent {
    fn is_late(&self, now: Timestamp) -> bool {
        matches!(&self.stage, Stage::Open(item) if item.late(now).is_some())
    }

    /// Replaces a publish by a skip. The only change of a stage.
    fn skip(&mut self) -> Ticket {
        match std::mem::replace(&mut self.stage, Stage::Skipped) {
            Stage::Open(Item::Publish { ticket, .. }) => ticket,
            other => panic!("only an open publish may become a skip, not {other:?}"),
        }
    }

    fn item(self) -> Option<Item> {
        match self.stage {
            Stage::Open(item) => Some(item),
            Stage::Skipped => None,
        }
    }

    fn request(&self, shard: ShardId, fence: Fence, low_mark: u64) -> Request {
        assert!(
            (low_mark..low_mark + WINDOW).contains(&self.sequence),
            "a request is within the window above the low mark"
        );
        let place = SequenceNumber {
            shard,
            fence,
            sequence: self.sequence,
            low_mark,
        };
        match &self.stage {
            Stage::Skipped => Request::Skip(place),
            Stage::Open(Item::Statement(statement)) => statement.request(place),
            Stage::Open(Item::Publish { order, .. }) => order.request(place),
        }
    }
}

impl Statement {
    fn request(&self, place: SequenceNumber) -> Request {
        match self {
            Self::Enter(key, member, users_max) => Request::Enter(Enter {
                place,
                key: key.clone(),
                member: member.clone(),
                users_max: *users_max,
            }),
            Self::Exit(key, connection) => Request::Exit(Exit {
                place,
                key: key.clone(),
                connection: *connection,
            }),
            Self::All(to) => Request::MembersComplete(MembersComplete { place, to: *to }),
        }
    }
}

#[cfg(test)]
mod tests {
    use proto::content::Content;
    use proto::time::UnixTime;

    use super::*;
    use proto::position::{Epoch, Offset};

    const FENCE: Fence = Fence(1);

    fn order(data: &str) -> OwnerRequest {
        OwnerRequest {
            key: ChannelKey {
                app: "a".parse().unwrap(),
                channel: "c".parse().unwrap(),
            },
            action: Action::Publish(Content::new("e", data)),
            accepted_at: UnixTime(0),
            idempotency: None,
        }
    }

    fn uplink(publishes: u64) -> (Uplink, Vec<String>) {
        let mut uplink = Uplink::new(ShardId(0));
        for ticket in 0..publishes {
            uplink
                .push(Timestamp(0), Ticket(ticket), order("d"))
                .unwrap();
        }
        let mut requests = Vec::new();
        uplink.send(Timestamp(0), FENCE, |request| {
            requests.push(short(&request))
        });
        (uplink, requests)
    }

    /// `p3/1` is publish 3 with low mark 1, `s3/1` a skip.
    fn short(request: &Request) -> String {
        match request {
            Request::Publish(publish) => {
                format!("p{}/{}", publish.place.sequence, publish.place.low_mark)
            }
            Request::Skip(place) => format!("s{}/{}", place.sequence, place.low_mark),
            other => panic!("not a publish: {other:?}"),
        }
    }

    fn accepted() -> PublishResult {
        let position = Position {
            epoch: Epoch(1),
            offset: Offset(1),
        };
        Ok(Published::Accepted {
            fence: FENCE,
            position,
            copies: 1,
        })
    }

    fn tick(uplink: &mut Uplink, at: u64) -> (Vec<Answer>, Vec<String>) {
        let (mut answers, mut requests) = (Vec::new(), Vec::new());
        uplink.tick(Timestamp(at), FENCE, &mut answers, |request| {
            requests.push(short(&request))
        });
        (answers, requests)
    }

    #[test]
    fn sequences_count_from_one_and_the_low_mark_follows_the_answers() {
        let (mut uplink, requests) = uplink(3);
        assert_eq!(requests, ["p1/1", "p2/1", "p3/1"]);
        assert!(matches!(
            uplink.answered(2, accepted()),
            Some(Settled::Publish((Ticket(1), Ok(_))))
        ));
        assert_eq!(uplink.answered(2, accepted()), None, "answered once");
        uplink.push(Timestamp(0), Ticket(3), order("d")).unwrap();
        let mut requests = Vec::new();
        uplink.send(Timestamp(0), FENCE, |request| {
            requests.push(short(&request))
        });
        assert_eq!(requests, ["p4/1"]);
        uplink.answered(1, accepted());
        let mut requests = Vec::new();
        uplink.resend(Timestamp(0), FENCE, |request| {
            requests.push(short(&request))
        });
        assert_eq!(requests, ["p3/3", "p4/3"]);
    }

    #[test]
    fn a_new_incarnation_keeps_only_unsent_publishes() {
        let (mut uplink, requests) = uplink(WINDOW + 1);
        assert_eq!(requests.len() as u64, WINDOW);
        uplink.answered(2, accepted());
        let mut answers = Vec::new();
        uplink.begin_life(&mut answers);
        let unknown = Err(ErrorCode::UnknownOutcome);
        assert_eq!(answers.len() as u64, WINDOW - 1);
        assert_eq!(answers[..2], [(Ticket(0), unknown), (Ticket(2), unknown)]);
        let mut requests = Vec::new();
        uplink.send(Timestamp(0), FENCE, |request| {
            requests.push(short(&request))
        });
        assert_eq!(requests, ["p1/1"]);
        assert!(matches!(
            uplink.answered(1, accepted()),
            Some(Settled::Publish((Ticket(WINDOW), Ok(_))))
        ));
        assert!(uplink.is_idle());
    }

    #[test]
    fn unanswered_requests_are_repeated_in_order() {
        let (mut uplink, _) = uplink(2);
        assert_eq!(tick(&mut uplink, 499).1, [""; 0]);
        assert_eq!(tick(&mut uplink, 500).1, ["p1/1", "p2/1"]);
        assert_eq!(tick(&mut uplink, 999).1, [""; 0]);
    }

    #[test]
    fn a_silent_owner_gets_few_repeated_requests() {
        let (mut uplink, _) = uplink(100);
        assert_eq!(tick(&mut uplink, 500).1.len(), 100, "once, in case of loss");
        let sent: Vec<usize> = (501..=60_000)
            .step_by(20)
            .map(|at| tick(&mut uplink, at).1.len())
            .collect();
        assert!(sent.iter().all(|count| *count <= PROBE));
        let total: usize = sent.iter().sum();
        assert!(
            (4 * 34..=4 * 38).contains(&total),
            "every 2 s, later on: {total}"
        );
        // After the owner has answered, the rest follows at once.
        uplink.answered(1, Ok(Published::Skipped));
        assert_eq!(tick(&mut uplink, 63_000).1.len(), 99);
    }

    #[test]
    fn a_publish_whose_time_ran_out_is_unknown_and_becomes_a_skip() {
        let (mut uplink, _) = uplink(2);
        uplink.answered(2, accepted());
        let (answers, requests) = tick(&mut uplink, 5_000);
        assert_eq!(answers, [(Ticket(0), Err(ErrorCode::UnknownOutcome))]);
        assert_eq!(requests, ["s1/1"]);
        assert_eq!(
            uplink.answered(1, Ok(Published::Skipped)),
            None,
            "answered at the deadline"
        );
        assert!(uplink.is_idle());
    }

    #[test]
    fn a_publish_that_never_left_is_certainly_not_published() {
        let (mut uplink, requests) = uplink(WINDOW + 2);
        assert_eq!(requests.len() as u64, WINDOW);
        let (answers, _) = tick(&mut uplink, 5_000);
        let unavailable = answers
            .iter()
            .filter(|(_, result)| *result == Err(ErrorCode::Unavailable));
        assert_eq!(unavailable.count(), 2);
    }

    #[test]
    fn the_window_opens_with_the_low_mark() {
        let (mut uplink, _) = uplink(WINDOW + 1);
        let mut sent = 0;
        uplink.answered(2, accepted());
        uplink.send(Timestamp(0), FENCE, |_| sent += 1);
        assert_eq!(sent, 0, "1 is unanswered");
        uplink.answered(1, accepted());
        uplink.send(Timestamp(0), FENCE, |_| sent += 1);
        assert_eq!(sent, 1);
    }

    #[test]
    fn a_lost_batch_is_sent_again_once_however_often_the_owner_complains() {
        let (mut uplink, _) = uplink(4);
        let mut requests = Vec::new();
        for _ in 0..3 {
            uplink.fill_hole(Timestamp(60), FENCE, 2, |request| {
                requests.push(short(&request))
            });
        }
        assert_eq!(requests, ["p2/1", "p3/1", "p4/1"]);
    }

    #[test]
    fn too_many_that_wait_are_refused() {
        let (mut uplink, _) = uplink(WINDOW);
        for ticket in 0..WAITING_MAX as u64 {
            uplink
                .push(Timestamp(0), Ticket(ticket), order("d"))
                .unwrap();
        }
        assert_eq!(
            uplink.push(Timestamp(0), Ticket(0), order("d")),
            Err(ErrorCode::Overloaded)
        );
    }
}
