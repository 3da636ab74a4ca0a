//! The facts of a run, which the invariants check. They contain no text, because a run has
//! tens of thousands of them, and nearly all runs are discarded.

mod display;
mod fact;
mod history;
mod lineage;
mod mastodon;
mod revocation;
mod session;

use std::cell::RefCell;
use std::collections::{HashMap, HashSet};
use std::fmt;
use std::sync::Arc;

use proto::error::ErrorCode;
use proto::id::NodeId;
use proto::position::{Epoch, Offset, Position};
use proto::publication::Publication;

use serde::{Deserialize, Serialize};

use super::clock::Moment;
use super::coverage::{Case, Coverage};
use super::rules::Rules;
use super::workload::CHANNELS;
pub use fact::{Asked, Claim, Fact, MemorySample, Missed};
pub use history::{HistoryFact, Page};
pub use lineage::FAR_AHEAD;
pub use mastodon::MastodonFact;
pub use revocation::{Call, Change, Credential, RevocationFact, Secret};
pub use session::SessionFact;

/// A process of the world.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Process {
    /// A node, by number.
    Node(u8),
    /// A gateway, by number.
    Gateway(u8),
}

impl Process {
    /// Its name, if it is a node.
    pub fn node_id(self) -> NodeId {
        self.to_string().parse().expect("a valid id")
    }

    /// The number in the name of a process.
    pub fn number_of(name: &NodeId) -> usize {
        name.as_str()[1..]
            .parse()
            .expect("our ids are a letter and a number")
    }
}

impl fmt::Display for Process {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node(number) => write!(f, "n{number}"),
            Self::Gateway(number) => write!(f, "g{number}"),
        }
    }
}

/// The number of a channel.
pub type Channel = u8;
/// The number of a user, below 64.
pub type User = u8;
/// A set of users, one bit for each.
pub type Users = u64;
/// The number of a connection. A client has a new one each time it connects.
pub type Connection = u32;
/// The number of a publish request. Its message contains it.
pub type RequestNumber = u32;

/// The protocol of a client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protocol {
    Pusher,
    EventStream,
    Mastodon,
    Centrifuge,
}

/// The event of a webhook.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Hook {
    Occupied,
    Vacated,
    Added(User),
    Removed(User),
}

/// The result of a publish, as its publisher knows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Answer {
    /// It is in the channel.
    Accepted(Position),
    /// It was not published, or the outcome is unknown.
    Failed(ErrorCode),
}

/// The fence of a publication that no process knew before a new owner inherited it. Real
/// fences are higher.
pub const UNKNOWN: u64 = 0;

/// A fact and its time.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Entry {
    /// The time.
    pub at: Moment,
    /// The step of the run.
    pub step: u64,
    /// The fact.
    pub fact: Fact,
}

/// All facts in order.
#[derive(Debug, Default)]
pub struct Trace {
    /// The members that wait for their welcome, and those that have got no place in a list.
    entering: HashSet<(Connection, Channel)>,
    beyond_list: HashSet<(Connection, Channel)>,
    /// The entries.
    pub entries: Vec<Entry>,
    /// The shard of each channel.
    pub shards: Vec<u16>,
    /// The settings of the channels.
    pub rules: Rules,
    /// The format with which the cluster was founded.
    pub first_format: proto::format::Format,
    /// From then on, the models of databases and endpoints answer all requests.
    pub faults_end: Moment,
    /// The rare paths that the run has taken, and the excuses that its checks have needed.
    pub cases: RefCell<Coverage>,
    /// The positions that clients remember: the latest, and the one before.
    cursors: HashMap<(Connection, Channel), [Position; 2]>,
    /// The last offset of each epoch, and its fence.
    heads: HashMap<Epoch, (Offset, u64)>,
    /// Publications that an earlier owner had not announced when a new owner inherited
    /// them.
    inherited: HashSet<Position>,
    lineage: lineage::Lineage,
    /// The publications that owners have recorded, and when, whether they were announced or not.
    pub recorded: HashMap<Position, (Arc<Publication>, Moment)>,
    /// For the entries about inherited publications: when the earlier owner recorded them.
    backdated: HashMap<usize, Moment>,
    joined: HashMap<Position, Moment>,
    now: Moment,
    step: u64,
}

impl Trace {
    /// The time of the next fact.
    pub fn now(&self) -> Moment {
        self.now
    }

    /// Sets the time of the following facts.
    pub fn set_now(&mut self, now: Moment, step: u64) {
        (self.now, self.step) = (now, step);
    }

    /// The latest position of a client in a channel, and the one before. The last message
    /// to a client may be lost with its connection.
    pub fn cursors(&self, connection: Connection, channel: Channel) -> Option<[Position; 2]> {
        self.cursors.get(&(connection, channel)).copied()
    }

    /// The last announced publication of an epoch, and its fence.
    pub fn head(&self, epoch: Epoch) -> (Offset, u64) {
        let known = self.heads.get(&epoch);
        known.copied().unwrap_or((Offset::ZERO, UNKNOWN))
    }

    /// The channel of an epoch, if any process knows the epoch.
    pub fn channel_of(&self, epoch: Epoch) -> Option<Channel> {
        self.facts().find_map(|(_, fact)| match fact {
            Fact::Published {
                channel, position, ..
            } if position.epoch == epoch => Some(*channel),
            _ => None,
        })
    }

    /// A new owner has a publication that the earlier owner has not announced. The earlier
    /// owner may still announce it while its lease lasts.
    pub fn inherit(&mut self, fact: Fact) {
        if let Fact::Published { position, .. } = &fact {
            self.inherited.insert(*position);
            self.lineage.detach_if_abandoned(*position);
        }
        self.add(fact);
    }

    /// The entries from `first` on are about the inherited publication at this position.
    pub fn backdate(&mut self, first: usize, position: Position) {
        if let Some((_, at)) = self.recorded.get(&position) {
            let entries = first..self.entries.len();
            self.backdated.extend(entries.map(|entry| (entry, *at)));
        }
    }

    /// When the publication of an entry began to age.
    pub fn aging_since(&self, entry: usize) -> Moment {
        *self
            .backdated
            .get(&entry)
            .unwrap_or(&self.entries[entry].at)
    }

    /// A position as the facts have it, which count only messages.
    pub fn plain(&self, position: Position) -> Position {
        self.lineage.plain(position)
    }

    /// Whether this publication was inherited.
    pub fn is_inherited(&self, position: &Position) -> bool {
        self.inherited.contains(position)
    }

    fn remember(&mut self, fact: &Fact) {
        if let Fact::Published {
            position, fence, ..
        } = fact
        {
            let head = (position.offset, *fence);
            self.heads.insert(position.epoch, head);
        }
        if let Fact::PositionSent {
            position, fence, ..
        } = fact
            && let Some(head) = self.heads.get_mut(&position.epoch)
        {
            head.1 = head.1.max(*fence);
        }
        let (connection, channel, position) = match fact {
            Fact::Attached {
                connection,
                channel,
                position,
            }
            | Fact::Delivered {
                connection,
                channel,
                position,
                ..
            } => (*connection, *channel, *position),
            Fact::Gap {
                connection,
                channel,
                gap,
            } => (*connection, *channel, gap.latest),
            _ => return,
        };
        let cursors = self.cursors.entry((connection, channel));
        let cursors = cursors.or_insert([position; 2]);
        *cursors = [position, cursors[0]];
    }

    /// Counts a case. Returns `true`, so that a check can count an excuse in its condition.
    pub fn count(&self, case: Case) -> bool {
        self.cases.borrow_mut().record(case);
        true
    }

    /// A client that has entered a channel gets no place in its list.
    pub fn add_counted(&mut self, connection: Connection, channel: Channel) {
        if self.entering.remove(&(connection, channel)) {
            self.add(Fact::Exits {
                connection,
                channel,
            });
            self.beyond_list.insert((connection, channel));
            self.add(Fact::Subscribed {
                connection,
                channel,
                cursor: None,
            });
            self.add(Fact::Reached(Case::MemberBeyondList));
        }
    }

    /// Whether a member is only counted.
    pub fn is_counted(&self, connection: Connection, channel: Channel) -> bool {
        self.rules.of(channel).counts_members || self.beyond_list.contains(&(connection, channel))
    }

    /// A member that is only counted is a subscriber, without a position.
    fn without_members(&mut self, fact: Fact) -> Fact {
        let is_beyond_list = match fact {
            Fact::Enters {
                connection,
                channel,
                ..
            } if !self.rules.of(channel).counts_members => {
                self.entering.insert((connection, channel));
                false
            }
            Fact::Entered {
                connection,
                channel,
                ..
            } => {
                self.entering.remove(&(connection, channel));
                self.beyond_list.contains(&(connection, channel))
            }
            Fact::Exits {
                connection,
                channel,
            } => {
                self.entering.remove(&(connection, channel));
                self.beyond_list.remove(&(connection, channel))
            }
            _ => false,
        };
        match fact {
            Fact::Enters {
                connection,
                channel,
                ..
            } if self.rules.of(channel).counts_members => Fact::Subscribed {
                connection,
                channel,
                cursor: None,
            },
            Fact::Entered {
                connection,
                channel,
                ..
            } if is_beyond_list || self.rules.of(channel).counts_members => {
                let position = Position {
                    epoch: Epoch(0),
                    offset: Offset::ZERO,
                };
                Fact::Attached {
                    connection,
                    channel,
                    position,
                }
            }
            Fact::Exits {
                connection,
                channel,
            } if is_beyond_list || self.rules.of(channel).counts_members => Fact::Unsubscribed {
                connection,
                channel,
            },
            fact => fact,
        }
    }

    /// Adds a fact.
    pub fn add(&mut self, fact: Fact) {
        let fact = self.without_members(fact);
        self.remember(&fact);
        if let Fact::Published { position, .. } = fact {
            self.lineage.publish(position);
        }
        self.entries.push(Entry {
            at: self.now,
            step: self.step,
            fact: self.lineage.apply(fact),
        });
    }

    /// A channel has a new epoch from this position on. `from` is the epoch that it continues.
    pub fn branch(&mut self, from: Option<Epoch>, at: Position, fence: u64) {
        self.lineage.insert(from, at);
        self.heads.entry(at.epoch).or_insert((at.offset, fence));
    }

    /// An owner has released or inherited an entry that is no message. Positions in presence channels
    /// are not judged.
    pub fn skip(&mut self, channel: Channel, at: Position, entry: &Publication, fence: u64) {
        if channel >= CHANNELS || at.offset <= self.head(at.epoch).0 {
            return;
        }
        self.lineage.skip(at);
        self.heads.insert(at.epoch, (at.offset, fence));
        if entry.is_clear() {
            self.add(HistoryFact::Cleared(at).of(channel));
        } else {
            let made = self.recorded.get(&at).map_or(self.now, |(_, made)| *made);
            self.joined.entry(self.lineage.plain(at)).or_insert(made);
        }
    }

    /// When the first join or leave after the message at this position began to age.
    pub fn joined_after(&self, message: Position) -> Option<Moment> {
        self.joined.get(&message).copied()
    }

    /// All connections that have spoken a protocol.
    pub fn connections_of(&self, wanted: Protocol) -> HashSet<Connection> {
        let connections = self.facts().filter_map(|(_, fact)| match *fact {
            Fact::Connected {
                connection,
                protocol,
                ..
            } if protocol == wanted => Some(connection),
            _ => None,
        });
        connections.collect()
    }

    /// All facts with their indices.
    pub fn facts(&self) -> impl Iterator<Item = (usize, &Fact)> {
        let facts = self.entries.iter().map(|entry| &entry.fact);
        facts.enumerate()
    }

    /// A trace for tests, with one fact per millisecond.
    pub fn of(facts: impl IntoIterator<Item = Fact>) -> Self {
        let mut trace = Self::default();
        for (step, fact) in (1..).zip(facts) {
            trace.set_now(Moment::ms(step), step);
            trace.add(fact);
        }
        trace
    }

    /// A trace for tests, with the time of each fact in milliseconds.
    pub fn timed(facts: impl IntoIterator<Item = (u64, Fact)>) -> Self {
        let mut trace = Self::default();
        for (step, (at, fact)) in (1..).zip(facts) {
            trace.set_now(Moment::ms(at), step);
            trace.add(fact);
        }
        trace
    }
}
