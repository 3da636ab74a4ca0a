//! The queries of a gateway's shell to owners: pages for backends and for rewinds, the presence for
//! Centrifuge clients, and revocations. Equal reads do not share a query here.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use gateway_core::edge;
use gateway_core::history::Rewound;
use gateway_core::protocol::Opaque;
use gateway_core::protocol::centrifuge::messages::{PresenceEntry, PresenceResult, Reply};
use gateway_core::protocol::centrifuge::questions::{Answer, Found, Question};
use gateway_core::protocol::centrifuge::{Refusal, convert};
use gateway_core::uplink::Ticket;
use gateway_core::worker::{Input, Lookup, Rewinder};
use gateway_core::workers::WorkerId;
use proto::channel::ChannelKey;
use proto::error::ErrorCode;
use proto::message::{HistoryPage, QueryAnswer, QueryKind, Read, ReadFrom};
use proto::position::{Offset, Position};
use proto::revocation::Revocation;
use proto::rules::NamespaceRules;
use proto::time::{Timestamp, UnixTime};

use crate::client::{crowd, visitor};
use crate::mistakes::Mistake;
use crate::trace::{Call, Fact, HistoryFact, Page, RevocationFact, Trace};
use crate::workload::{channel_of, order_of};

/// The pause of a backend between two pages, and that before a worker learns of a failed rewind.
const PAUSE: Duration = Duration::from_millis(500);

/// A query, with the receiver of its answer.
#[derive(Debug)]
pub enum Query {
    /// A backend reads this page, and follows `next` to the end.
    Pages(Read),
    Rewind(WorkerId, Rewinder),
    Presence(WorkerId, Lookup, ChannelKey),
    /// A backend waits until all gateways act on its change.
    RevocationState(Call, Revocation),
}

#[derive(Debug, Default)]
pub(super) struct Queries {
    last_ticket: u64,
    /// Each with the length of the trace when it was sent.
    unanswered: HashMap<Ticket, (Query, usize)>,
    /// Each with the time at which it is sent.
    pub(super) planned: Vec<(Timestamp, Query)>,
    /// Each with the time at which its worker receives it.
    pub(super) answers: Vec<(Timestamp, WorkerId, Input)>,
}

impl Queries {
    /// The next query that is due.
    pub(super) fn next_for_edge(&mut self, now: Timestamp, trace: &Trace) -> Option<edge::Input> {
        let (_, query) = self.planned.extract_if(.., |(at, _)| *at <= now).next()?;
        let what = match &query {
            Query::Pages(read) | Query::Rewind(_, Rewinder { read, .. }) => {
                QueryKind::Read(read.clone())
            }
            Query::Presence(.., key) => QueryKind::Members {
                key: key.clone(),
                after: None,
            },
            Query::RevocationState(call, _) => QueryKind::RevocationState {
                key: visitor::channel_of(call.user),
            },
        };
        self.last_ticket += 1;
        let (ticket, shard) = (Ticket(self.last_ticket), None);
        self.unanswered.insert(ticket, (query, trace.entries.len()));
        Some(edge::Input::Query {
            ticket,
            shard,
            what,
        })
    }

    /// Takes the answer of the edge.
    pub(super) fn receive(
        &mut self,
        now: Timestamp,
        ticket: Ticket,
        result: Result<QueryAnswer, ErrorCode>,
        namespace_rules: &NamespaceRules,
        mistake: Option<Mistake>,
        facts: &mut Vec<Fact>,
    ) {
        let (query, requested_at) = self
            .unanswered
            .remove(&ticket)
            .expect("a query has one answer");
        match (query, result) {
            (Query::Pages(read), Ok(QueryAnswer::History(mut page))) => {
                if let (Some(next), Some(Mistake::NextOffByOne)) = (&mut page.next, mistake) {
                    next.offset = next.offset.next();
                }
                record(&read, &page, requested_at, facts);
                let from = match read.from {
                    ReadFrom::Oldest | ReadFrom::After(_) => page.next.map(ReadFrom::After),
                    _ => page.next.map(ReadFrom::Before),
                };
                let next = from.map(|from| (now + PAUSE, Query::Pages(Read { from, ..read })));
                self.planned.extend(next);
            }
            (query @ Query::Pages(_), Err(_)) => self.planned.push((now + PAUSE, query)),
            (Query::Rewind(worker, rewinder), Ok(QueryAnswer::History(page))) => {
                record(&rewinder.read, &page, requested_at, facts);
                let key = &rewinder.read.key;
                let page = Arc::new(Rewound::new(
                    &rewinder.read,
                    &page,
                    &namespace_rules.rules(key),
                ));
                self.answers
                    .push((now, worker, Input::Rewound(rewinder, Ok(page))));
            }
            (Query::Rewind(worker, rewinder), Err(code)) => {
                self.answers
                    .push((now + PAUSE, worker, Input::Rewound(rewinder, Err(code))));
            }
            (Query::Presence(worker, lookup, key), result) => {
                let question: &Question = lookup
                    .question
                    .get()
                    .expect("a Centrifuge session has asked");
                let result =
                    result.map(|answer| Found::Reply(question.encode(presence(&key, answer))));
                let answer = Opaque::new(Answer {
                    now: UnixTime(now.0 * 1_000),
                    result: result.map_err(|code| Refusal::from(code).into()),
                });
                self.answers
                    .push((now, worker, Input::Answer(lookup, answer)));
            }
            (Query::RevocationState(call, change), result) => {
                let is_done = matches!(result, Ok(QueryAnswer::RevocationState { revocation_state, .. }) if revocation_state.includes(change));
                let error = (!is_done).then_some(ErrorCode::UnknownOutcome);
                facts.push(RevocationFact::Answered(call, error).into());
            }
            (query, Ok(answer)) => panic!("{answer:?} does not answer {query:?}"),
        }
    }
}

fn record(read: &Read, page: &HistoryPage, requested_at: usize, facts: &mut Vec<Fact>) {
    if visitor::owns(&read.key) || crowd::owns(&read.key) {
        return;
    }
    let channel = channel_of(&read.key);
    for (position, message) in page.iter() {
        facts.push(HistoryFact::Message(position, order_of(message)).of(channel));
    }
    let before = |position: Position| Position {
        offset: Offset(position.offset.0.saturating_sub(1)),
        ..position
    };
    let (is_forward, start) = match read.from {
        ReadFrom::Oldest => (true, None),
        ReadFrom::After(position) | ReadFrom::Delivered(position) => (true, Some(position)),
        ReadFrom::Newest | ReadFrom::Younger(_) => (false, None),
        ReadFrom::Before(position) => (false, Some(before(position))),
    };
    let page = Page {
        requested_at,
        is_forward,
        start,
        next: if is_forward {
            page.next
        } else {
            page.next.map(before)
        },
        head: page.position,
        is_partial: page.gap.is_some() || matches!(read.from, ReadFrom::Younger(_)),
    };
    facts.push(HistoryFact::Page(page).of(channel));
}

fn presence(key: &ChannelKey, answer: QueryAnswer) -> Reply {
    let QueryAnswer::Members(page) = answer else {
        panic!("{answer:?} has no members");
    };
    let infos = page.members.iter().map(|member| {
        let (id, info) = (&member.user.id, member.user.info.as_deref());
        convert::client_info(&key.channel, Some(member.connection), id, info)
    });
    let presence = infos.map(PresenceEntry::from).collect();
    Reply {
        presence: Some(PresenceResult { presence }),
        ..Reply::default()
    }
}
