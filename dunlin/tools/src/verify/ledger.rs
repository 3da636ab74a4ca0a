//! The ledger of `dunlin verify`. It records each publication, its response and its
//! deliveries, and finds the errors. Pure.
//!
//! The ledger uses only what clients can see. Each publication has a number of this run,
//! and each delivery has a position from the server. From these the ledger learns which
//! number is at which position of a channel, and compares all clients:
//!
//! - *duplicated*: a client receives a position twice, or a number is at two positions of
//!   one epoch;
//! - *reordered*: a client receives a position after a later one, or a publication was
//!   acknowledged before another one was sent, and has the higher position;
//! - *silent gap*: positions are skipped without an announcement. Their publications are
//!   *lost*, as are acknowledged publications that never arrive;
//! - *stale answer*: the server sends a client a position before its own, or an epoch that
//!   the client has left;
//! - *contradiction*: two clients receive different publications at one position, or a
//!   refused publication is delivered.
//!
//! A publication without a response is *unknown*: it may be delivered once, or not at all.
//! Announced gaps are counted, but they are not errors. A move to the next offset in a new epoch
//! is a *branch*, after which nothing is missing. With Centrifuge clients, `receipts` finds the
//! losses.
//!
//! Memory is bounded: publications that every client has passed are removed, and
//! publishers pause while [`Ledger::open`] is too high.

use std::collections::{BTreeMap, HashMap, VecDeque};

use hdrhistogram::Histogram;
use proto::position::{Epoch, Offset, Position};

mod closing;
mod receipts;
#[cfg(test)]
mod tests;

/// Nanoseconds since the run began.
pub(super) type Nanos = u64;
/// The number of a publication, counted over all channels and publishers.
pub(super) type Number = u64;

/// Maximum number of errors that are described; all are counted.
const EXAMPLES_MAX: usize = 20;
/// Maximum number of skipped ranges that a reader remembers. They distinguish late
/// messages from duplicates.
const HOLES_MAX: usize = 64;
/// The longest delay that is distinguished: an hour.
const DELAY_US_MAX: u64 = 3_600_000_000;
/// No publisher repeats a request sooner.
const SECOND_ATTEMPT: Nanos = 10_000_000;
/// Most removed publications that are remembered.
const SLOW_MAX: usize = 100_000;
/// Maximum number of former epochs that a reader remembers.
const LEFT_MAX: usize = 64;

/// The outcome of a publication.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    Accepted,
    /// The server responded that it was not published.
    Refused,
    /// It may have been published.
    Unknown,
}

/// One client in one channel.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Reader {
    channel: usize,
    index: usize,
}

/// The results.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Findings {
    pub(super) accepted: u64,
    pub(super) refused: u64,
    pub(super) unknown: u64,
    pub(super) deliveries: u64,
    /// Missing deliveries, counted for each client.
    pub(super) lost: u64,
    pub(super) duplicated: u64,
    pub(super) reordered: u64,
    pub(super) silent_gaps: u64,
    pub(super) stale_answers: u64,
    pub(super) contradictions: u64,
    /// Announced gaps, by reason.
    pub(super) gaps: BTreeMap<String, u64>,
    /// Publications inside announced gaps, as far as they can be counted.
    pub(super) missed_in_gaps: u64,
    /// Publications that are in two epochs of their channel. This happens when the first
    /// owner is lost together with the idempotency key.
    pub(super) repeated_in_new_epoch: u64,
    /// Descriptions of the first errors.
    pub(super) examples: Vec<String>,
}

impl Findings {
    /// The number of errors.
    pub(super) fn breaches(&self) -> u64 {
        self.lost
            + self.duplicated
            + self.reordered
            + self.silent_gaps
            + self.stale_answers
            + self.contradictions
    }

    fn example(&mut self, text: impl FnOnce() -> String) {
        if self.examples.len() < EXAMPLES_MAX {
            self.examples.push(text());
        }
    }
}

/// A publication that not every client has passed.
#[derive(Debug)]
struct Publication {
    channel: usize,
    sent: Nanos,
    /// `None` while there is no response.
    answer: Option<(Outcome, Nanos)>,
    /// Its position, known from the first delivery.
    position: Option<Position>,
}

/// The publication at a position.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Content {
    Ours(Number),
    /// A publication of another program.
    Foreign,
}

/// One epoch of a channel.
#[derive(Debug)]
struct EpochLog {
    epoch: Epoch,
    /// The known publications after `closed`.
    log: BTreeMap<Offset, Content>,
    /// The highest offset that any client has received.
    head: Offset,
    /// All clients have passed this offset.
    closed: Offset,
    /// The latest time at which one of the closed publications was sent.
    sent_max: Nanos,
    /// The last position of the epoch that this one continues.
    previous: Option<Position>,
}

impl EpochLog {
    fn new(epoch: Epoch) -> Self {
        Self {
            epoch,
            log: BTreeMap::new(),
            head: Offset::ZERO,
            closed: Offset::ZERO,
            sent_max: 0,
            previous: None,
        }
    }
}

/// A range of offsets that a reader did not receive.
#[derive(Debug, Clone, Copy)]
struct Hole {
    epoch: Epoch,
    first: Offset,
    last: Offset,
    announced: bool,
}

impl Hole {
    fn size(&self) -> u64 {
        (self.last.0 + 1).saturating_sub(self.first.0)
    }

    fn has(&self, position: Position) -> bool {
        self.epoch == position.epoch
            && self.first <= position.offset
            && position.offset <= self.last
    }
}

/// The progress of one client in one channel.
#[derive(Debug)]
struct State {
    client: usize,
    /// The client has received everything up to here, except for `holes`. `None` until it
    /// has subscribed.
    cursor: Option<Position>,
    /// The time of its last subscription.
    attached: Nanos,
    holes: VecDeque<Hole>,
    /// Positions to which it moved in a new epoch, without an announced gap so far.
    leaps: Vec<Position>,
    /// Epochs that it has left.
    left: VecDeque<Epoch>,
    /// The time of the last announced gap.
    gap: Option<Nanos>,
    /// Empty unless the channels are sparse.
    receipts: receipts::Receipts,
}

#[derive(Debug)]
struct Channel {
    name: String,
    /// In the order in which clients first received them.
    lives: Vec<EpochLog>,
    readers: Vec<State>,
}

impl Channel {
    /// Records that the channel has reached a position.
    fn reached(&mut self, position: Position) -> &mut EpochLog {
        let epoch = position.epoch;
        let known = self.lives.iter().position(|life| life.epoch == epoch);
        let at = known.unwrap_or_else(|| {
            self.lives.push(EpochLog::new(epoch));
            self.lives.len() - 1
        });
        let life = &mut self.lives[at];
        life.head = life.head.max(position.offset);
        life
    }

    /// The index of a reader's epoch in `lives`, and its offset.
    fn place_of(&self, reader: &State) -> Option<(usize, Offset)> {
        let cursor = reader.cursor?;
        let at = self
            .lives
            .iter()
            .position(|life| life.epoch == cursor.epoch)?;
        Some((at, cursor.offset))
    }

    /// How many positions a reader is behind the highest known one.
    fn behind(&self, reader: &State) -> u64 {
        let (at, offset) = match self.place_of(reader) {
            Some(place) => place,
            None => (0, Offset::ZERO),
        };
        let length = |life: &EpochLog| {
            let begin = life.previous.map_or(0, |previous| previous.offset.0);
            life.head.0.saturating_sub(begin)
        };
        let ahead = self.lives.iter().skip(at + 1).map(length);
        let here = self.lives.get(at);
        here.map_or(0, |life| life.head.0.saturating_sub(offset.0)) + ahead.sum::<u64>()
    }
}

#[derive(Debug)]
struct Client {
    name: String,
    connected: bool,
}

#[derive(Debug)]
pub(super) struct Ledger {
    channels: Vec<Channel>,
    clients: Vec<Client>,
    publications: HashMap<Number, Publication>,
    /// The positions of the last removed publications that took long enough for a second attempt. If
    /// their epoch was lost, the repetition may be delivered after its response.
    slow: BTreeMap<Number, Position>,
    next: Number,
    /// Whether offsets can be without a publication.
    is_sparse: bool,
    findings: Findings,
    /// Microseconds from the response, or from the client's subscription if that was
    /// later, to each delivery.
    delays: Histogram<u64>,
}

impl Ledger {
    pub(super) fn new(channels: impl IntoIterator<Item = String>) -> Self {
        let channel = |name| Channel {
            name,
            lives: Vec::new(),
            readers: Vec::new(),
        };
        Self {
            channels: channels.into_iter().map(channel).collect(),
            clients: Vec::new(),
            publications: HashMap::new(),
            slow: BTreeMap::new(),
            next: 1,
            is_sparse: false,
            findings: Findings::default(),
            delays: Histogram::new_with_bounds(1, DELAY_US_MAX, 3).expect("valid bounds"),
        }
    }

    /// Adds a client of these channels. Returns its readers in the same order.
    pub(super) fn add_client(&mut self, name: String, channels: &[usize]) -> (usize, Vec<Reader>) {
        let client = self.clients.len();
        self.clients.push(Client {
            name,
            connected: false,
        });
        let readers = channels.iter().map(|&channel| {
            let readers = &mut self.channels[channel].readers;
            readers.push(State {
                client,
                cursor: None,
                attached: 0,
                holes: VecDeque::new(),
                leaps: Vec::new(),
                left: VecDeque::new(),
                gap: None,
                receipts: receipts::Receipts::default(),
            });
            let index = readers.len() - 1;
            Reader { channel, index }
        });
        (client, readers.collect())
    }

    /// Records whether a client is connected. A disconnected client cannot miss messages.
    pub(super) fn connected(&mut self, client: usize, connected: bool) {
        self.clients[client].connected = connected;
    }

    /// The number of publications that not every client has passed.
    pub(super) fn open(&self) -> usize {
        self.publications.len()
    }

    pub(super) fn findings(&self) -> &Findings {
        &self.findings
    }

    /// Records a new publication before it is sent.
    pub(super) fn sent(&mut self, channel: usize, now: Nanos) -> Number {
        let number = self.next;
        self.next += 1;
        let publication = Publication {
            channel,
            sent: now,
            answer: None,
            position: None,
        };
        self.publications.insert(number, publication);
        number
    }

    /// Records the final outcome of a publication.
    pub(super) fn answered(&mut self, number: Number, outcome: Outcome, now: Nanos) {
        match outcome {
            Outcome::Accepted => self.findings.accepted += 1,
            Outcome::Refused => self.findings.refused += 1,
            Outcome::Unknown => self.findings.unknown += 1,
        }
        let Some(publication) = self.publications.get_mut(&number) else {
            return;
        };
        publication.answer = Some((outcome, now));
        if let (Outcome::Refused, Some(position)) = (outcome, publication.position) {
            self.findings.contradictions += 1;
            let channel = &self.channels[publication.channel].name;
            self.findings.example(|| {
                format!("{channel}: publication {number} was refused, but delivered at {position}")
            });
        }
    }

    /// Records a subscription that continues after a position.
    pub(super) fn attached(&mut self, reader: Reader, position: Position, now: Nanos) {
        self.channels[reader.channel].readers[reader.index].attached = now;
        self.moved(reader, position);
    }

    /// Records that a client has moved without a publication, perhaps by a branch.
    pub(super) fn moved(&mut self, reader: Reader, position: Position) {
        let channel = &mut self.channels[reader.channel];
        let state = &mut channel.readers[reader.index];
        let is_new = !state.left.contains(&position.epoch);
        let previous = state.cursor.filter(|cursor| {
            is_new && cursor.epoch != position.epoch && cursor.offset.next() == position.offset
        });
        let Some(previous) = previous else {
            return self.record_position(reader, position);
        };
        leave(state, previous.epoch);
        state.cursor = Some(position);
        channel.reached(position).previous = Some(previous);
    }

    /// Records a position that a client received without a publication.
    fn record_position(&mut self, reader: Reader, position: Position) {
        let channel = &mut self.channels[reader.channel];
        let state = &channel.readers[reader.index];
        let stale = state.cursor.filter(|cursor| {
            if cursor.epoch == position.epoch {
                position.offset < cursor.offset
            } else {
                state.left.contains(&position.epoch)
            }
        });
        if let Some(cursor) = stale {
            self.findings.stale_answers += 1;
            let (name, client) = (&channel.name, &self.clients[state.client].name);
            self.findings.example(|| {
                format!("{client}, {name}: received position {position} after {cursor}")
            });
            return;
        }
        channel.reached(position);
        self.skip_to(reader, position);
    }

    /// Moves a reader to a position, and remembers what it skipped.
    fn skip_to(&mut self, reader: Reader, position: Position) {
        let state = &mut self.channels[reader.channel].readers[reader.index];
        let Some(cursor) = state.cursor.replace(position) else {
            // The first position of the reader.
            return;
        };
        if cursor.epoch != position.epoch {
            leave(state, cursor.epoch);
            // In a sparse channel, a branch can be at any later offset.
            if !self.is_sparse || position.offset < cursor.offset {
                state.leaps.push(position);
            }
        } else if cursor.offset < position.offset {
            let hole = Hole {
                epoch: cursor.epoch,
                first: cursor.offset.next(),
                last: position.offset,
                announced: false,
            };
            self.remember(reader, hole);
        }
    }

    fn remember(&mut self, reader: Reader, hole: Hole) {
        let state = &mut self.channels[reader.channel].readers[reader.index];
        state.holes.push_back(hole);
        if state.holes.len() > HOLES_MAX
            && let Some(oldest) = state.holes.pop_front()
        {
            self.judge_hole(reader, oldest);
        }
    }

    /// Counts a hole that can no longer be filled.
    fn judge_hole(&mut self, reader: Reader, hole: Hole) {
        if self.is_sparse || hole.announced || hole.size() == 0 {
            return;
        }
        self.findings.silent_gaps += 1;
        self.findings.lost += hole.size();
        let channel = &self.channels[reader.channel];
        let client = &self.clients[channel.readers[reader.index].client].name;
        let (
            name,
            Hole {
                epoch, first, last, ..
            },
        ) = (&channel.name, hole);
        self.findings.example(|| {
            format!("{client}, {name}: {epoch}-{first} to {last} are missing without a gap notice")
        });
    }

    /// Records a gap notice: publications up to `latest` are missing.
    pub(super) fn gap(&mut self, reader: Reader, reason: &str, latest: Position, now: Nanos) {
        *self.findings.gaps.entry(reason.to_owned()).or_default() += 1;
        let channel = &mut self.channels[reader.channel];
        if !channel.readers[reader.index].left.contains(&latest.epoch) {
            channel.reached(latest);
        }
        let state = &mut channel.readers[reader.index];
        state.gap = Some(now);
        state.receipts.skipped.clear();
        // The confirmation of the subscription can arrive before the gap notice.
        let skipped = state.holes.iter_mut().find(|hole| {
            !hole.announced && hole.epoch == latest.epoch && hole.last == latest.offset
        });
        if let Some(hole) = skipped {
            hole.announced = true;
            self.findings.missed_in_gaps += hole.size();
            return;
        }
        if let Some(at) = state.leaps.iter().position(|leap| *leap == latest) {
            state.leaps.swap_remove(at);
            self.findings.missed_in_gaps += latest.offset.0;
            return;
        }
        match state.cursor {
            None => state.cursor = Some(latest),
            Some(cursor) if cursor.epoch == latest.epoch && cursor.offset < latest.offset => {
                state.cursor = Some(latest);
                let hole = Hole {
                    epoch: latest.epoch,
                    first: cursor.offset.next(),
                    last: latest.offset,
                    announced: true,
                };
                self.findings.missed_in_gaps += hole.size();
                self.remember(reader, hole);
            }
            Some(cursor) if cursor.epoch != latest.epoch && !state.left.contains(&latest.epoch) => {
                leave(state, cursor.epoch);
                state.cursor = Some(latest);
                self.findings.missed_in_gaps += latest.offset.0;
            }
            // An empty gap: the owner had removed the channel, but there was nothing new.
            Some(cursor) if cursor == latest => {}
            Some(cursor) => {
                self.findings.stale_answers += 1;
                let (name, client) = (&channel.name, &self.clients[state.client].name);
                self.findings.example(|| {
                    format!(
                        "{client}, {name}: received a gap notice ({reason}) up to {latest} after \
                         {cursor}"
                    )
                });
            }
        }
    }

    /// Records a delivery. `number` is `None` for a publication of another program.
    pub(super) fn record_delivery(
        &mut self,
        reader: Reader,
        position: Position,
        number: Option<Number>,
        now: Nanos,
    ) {
        self.findings.deliveries += 1;
        self.record(reader, position, number);
        self.advance(reader, position);
        if self.is_sparse {
            self.record_receipt(reader, number);
        }
        let attached = self.channels[reader.channel].readers[reader.index].attached;
        if let Some(publication) = number.and_then(|number| self.publications.get(&number)) {
            // A delivery before the response has no delay.
            let accepted = match publication.answer {
                Some((Outcome::Accepted, at)) => at,
                _ => now,
            };
            let delay = now.saturating_sub(accepted.max(attached));
            self.delays.saturating_record(delay / 1_000);
        }
    }

    /// Records the publication at a position, and compares it with other clients.
    fn record(&mut self, reader: Reader, position: Position, number: Option<Number>) {
        let channel = &mut self.channels[reader.channel];
        if channel.readers[reader.index].left.contains(&position.epoch) {
            return;
        }
        let life = channel.reached(position);
        if position.offset <= life.closed {
            // A duplicate, because all clients have passed it. `advance` counts it.
            return;
        }
        let content = number.map_or(Content::Foreign, Content::Ours);
        let before = life.log.insert(position.offset, content);
        let previous = life.previous;
        let is_continued = |first: Position| {
            previous.is_some_and(|last| first.epoch == last.epoch && first.offset <= last.offset)
        };
        let name = &channel.name;
        if let Some(before) = before {
            if before != content {
                self.findings.contradictions += 1;
                self.findings.example(|| {
                    format!(
                        "{name}: clients received both {before:?} and {content:?} at {position}"
                    )
                });
            }
            return;
        }
        let Some(number) = number else { return };
        let first = self.slow.remove(&number);
        if first.is_some_and(|first| first.epoch != position.epoch && !is_continued(first)) {
            self.findings.repeated_in_new_epoch += 1;
            return;
        }
        let publication = self.publications.get_mut(&number);
        let Some(publication) = publication.filter(|known| known.channel == reader.channel) else {
            let (count, what) = if number < self.next && !self.publications.contains_key(&number) {
                (&mut self.findings.duplicated, "was delivered again")
            } else {
                (
                    &mut self.findings.contradictions,
                    "of another channel was delivered",
                )
            };
            *count += 1;
            self.findings
                .example(|| format!("{name}: publication {number} {what} at {position}"));
            return;
        };
        if matches!(publication.answer, Some((Outcome::Refused, _))) {
            self.findings.contradictions += 1;
            self.findings.example(|| {
                format!("{name}: publication {number} was refused, but delivered at {position}")
            });
        }
        match publication.position.replace(position) {
            None => {}
            // A Centrifuge client recovers it under the epoch that continues its own.
            Some(first) if self.is_sparse && first.offset == position.offset => {}
            Some(first) if first.epoch == position.epoch || is_continued(first) => {
                self.findings.duplicated += 1;
                self.findings.example(|| {
                    format!("{name}: publication {number} is at {first} and at {position}")
                });
            }
            Some(_) => self.findings.repeated_in_new_epoch += 1,
        }
    }

    /// Moves a reader to the position of a delivery.
    fn advance(&mut self, reader: Reader, position: Position) {
        let state = &mut self.channels[reader.channel].readers[reader.index];
        let Some(cursor) = state.cursor else {
            state.cursor = Some(position);
            return;
        };
        let before = Position {
            offset: Offset(position.offset.0.saturating_sub(1)),
            ..position
        };
        if cursor == before {
            state.cursor = Some(position);
        } else if cursor.epoch == position.epoch && position.offset <= cursor.offset
            || state.left.contains(&position.epoch)
        {
            self.late(reader, position);
        } else {
            self.skip_to(reader, before);
            self.channels[reader.channel].readers[reader.index].cursor = Some(position);
        }
    }

    /// Counts a delivery that the reader has already passed: late or duplicated.
    fn late(&mut self, reader: Reader, position: Position) {
        let channel = &mut self.channels[reader.channel];
        let state = &mut channel.readers[reader.index];
        let (name, client) = (&channel.name, &self.clients[state.client].name);
        let at = state.holes.iter().position(|hole| hole.has(position));
        let Some(hole) = at.and_then(|at| state.holes.remove(at)) else {
            self.findings.duplicated += 1;
            self.findings
                .example(|| format!("{client}, {name}: received {position} twice"));
            return;
        };
        let parts = [
            Hole {
                last: Offset(position.offset.0 - 1),
                ..hole
            },
            Hole {
                first: position.offset.next(),
                ..hole
            },
        ];
        state
            .holes
            .extend(parts.into_iter().filter(|part| part.size() > 0));
        self.findings.reordered += 1;
        self.findings
            .example(|| format!("{client}, {name}: received {position} after later positions"));
    }
}

fn leave(state: &mut State, epoch: Epoch) {
    state.left.push_back(epoch);
    if state.left.len() > LEFT_MAX {
        state.left.pop_front();
    }
}
