//! The facts of a run, which the invariants check. They contain no text, because a run has
//! tens of thousands of them, and nearly all runs are discarded.

mod lineage;

use std::collections::{HashMap, HashSet};
use std::fmt;
use std::sync::Arc;

use proto::error::ErrorCode;
use proto::position::{Epoch, Gap, Offset, Position};
use proto::publication::Publication;

use super::clock::Moment;
use super::faults::Fault;

/// A process of the world.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Process {
    /// A node, by number.
    Node(u8),
    /// A gateway, by number.
    Gateway(u8),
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
/// The number of a publish request. It is also the payload.
pub type Order = u32;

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

/// A fact.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Fact {
    /// An owner has decided an event for the endpoint, and its standbys have it.
    HookDecided { channel: Channel, hook: Hook },
    /// The endpoint has processed an event.
    HookReceived { channel: Channel, hook: Hook },
    /// A process has started: a node is registered, or a gateway has its map.
    Started {
        /// The process.
        process: Process,
        /// Its incarnation.
        incarnation: u64,
    },
    /// A process has ended, by a fault or by itself.
    Ended {
        /// The process.
        process: Process,
    },
    /// A node begins to serve a shard, or stops serving it.
    Serves {
        /// The node.
        node: u8,
        /// The shard.
        shard: u16,
        /// Whether it begins.
        begins: bool,
    },
    /// A gateway that was declared dead continues under a new incarnation.
    Reborn {
        /// The gateway.
        gateway: u8,
        /// The new incarnation.
        incarnation: u64,
    },
    /// The cluster has declared an incarnation of a gateway dead.
    Gone {
        /// The gateway.
        gateway: u8,
        /// The incarnation.
        incarnation: u64,
        /// Whether the gateway was running all the time, and only the bus was away.
        needlessly: bool,
    },
    /// An owner has appended a publication to a channel.
    Published {
        /// The owner.
        node: u8,
        /// Its fence.
        fence: u64,
        /// The channel.
        channel: Channel,
        /// The position of the publication.
        position: Position,
        /// The publish request.
        order: Order,
    },
    /// The cluster has decided that a shard starts empty, if the entry applies.
    Afresh {
        /// The shard.
        shard: u16,
        /// The fence.
        fence: u64,
    },
    /// The cluster has decided that a shard starts empty, although a running standby has
    /// all of it.
    Forsaken {
        /// The shard.
        shard: u16,
        /// The standby.
        standby: u8,
    },
    /// The leader has changed the voters.
    Voters {
        /// One bit for each node that votes, from the lowest.
        nodes: u128,
    },
    /// A zone died 5 s ago, and nothing else has failed.
    ZoneDied {
        /// The time of its death.
        at: Moment,
        /// The number of shards that are still not served.
        unserved: u16,
    },
    /// Two nodes could act as the owner of a shard at the same time.
    TwoOwners {
        /// The shard.
        shard: u16,
        /// The nodes.
        nodes: [u8; 2],
    },
    /// An owner has sent the position of a channel to a gateway.
    Told {
        /// The owner.
        node: u8,
        /// Its fence.
        fence: u64,
        /// The position.
        position: Position,
    },
    /// A publisher sends a request to a gateway.
    Asked {
        /// The request.
        order: Order,
        /// The gateway.
        gateway: u8,
        /// The channel.
        channel: Channel,
        /// Whether it checks, after the faults, that publishing works again.
        probe: bool,
        /// The request that it repeats with the same idempotency key.
        repeats: Option<Order>,
    },
    /// A publisher has received an answer. If its gateway ends, it receives none.
    Answered {
        /// The request.
        order: Order,
        /// The answer.
        answer: Answer,
    },
    /// A client has connected.
    Connected {
        /// The connection.
        connection: Connection,
        /// The gateway.
        gateway: u8,
    },
    /// A connection has ended.
    Closed {
        /// The connection.
        connection: Connection,
    },
    /// A client subscribes to a channel.
    Subscribed {
        /// The connection.
        connection: Connection,
        /// The channel.
        channel: Channel,
        /// The position from which it resumes.
        cursor: Option<Position>,
    },
    /// A client unsubscribes from a channel.
    Unsubscribed {
        /// The connection.
        connection: Connection,
        /// The channel.
        channel: Channel,
    },
    /// A subscription was acknowledged: the client receives everything after this position.
    Attached {
        /// The connection.
        connection: Connection,
        /// The channel.
        channel: Channel,
        /// The position.
        position: Position,
    },
    /// A client has received a publication.
    Delivered {
        /// The connection.
        connection: Connection,
        /// The channel.
        channel: Channel,
        /// The position of the publication.
        position: Position,
        /// The publish request.
        order: Order,
    },
    /// A client has received a gap.
    Gap {
        /// The connection.
        connection: Connection,
        /// The channel.
        channel: Channel,
        /// The gap.
        gap: Gap,
    },
    /// A subscription to a cache channel was acknowledged: the client has received the
    /// retained publication.
    Retained {
        /// The connection.
        connection: Connection,
        /// The channel.
        channel: Channel,
        /// The publish request; `None`: the channel retains nothing.
        order: Option<Order>,
    },
    /// A client has received the number of subscribers.
    Count {
        /// The connection.
        connection: Connection,
        /// The channel.
        channel: Channel,
        /// The number.
        count: u32,
    },
    /// A client stops reading, or continues.
    Stalls {
        /// The connection.
        connection: Connection,
        /// Whether it stops.
        begins: bool,
    },
    /// A client enters a presence channel.
    Enters {
        /// The connection.
        connection: Connection,
        /// The channel.
        channel: Channel,
        /// Its user.
        user: User,
    },
    /// A client leaves a presence channel.
    Exits {
        /// The connection.
        connection: Connection,
        /// The channel.
        channel: Channel,
    },
    /// A client has become a member and has received the list of users.
    Entered {
        /// The connection.
        connection: Connection,
        /// The channel.
        channel: Channel,
        /// The users.
        users: Users,
    },
    /// A member has received that a user has joined.
    Came {
        /// The connection.
        connection: Connection,
        /// The channel.
        channel: Channel,
        /// The user.
        user: User,
    },
    /// A member has received that a user has left.
    Went {
        /// The connection.
        connection: Connection,
        /// The channel.
        channel: Channel,
        /// The user.
        user: User,
    },
    /// A gateway follows a channel and the owner does not know it, or the reverse.
    Differs {
        /// The gateway.
        gateway: u8,
        /// The channel.
        channel: Channel,
        /// Whether the gateway follows the channel.
        wanted: bool,
    },
    /// Gateway and owner agree again, or one of them has ended.
    Agrees {
        /// The gateway.
        gateway: u8,
        /// The channel.
        channel: Channel,
    },
    /// An owner keeps the interest of an earlier incarnation of a gateway, although it
    /// knows a later one.
    Ghost {
        /// The owner.
        node: u8,
        /// The gateway.
        gateway: u8,
        /// The channel.
        channel: Channel,
    },
    /// A queue has a new maximum length.
    Queued {
        /// The process.
        process: Process,
        /// The queue.
        queue: &'static str,
        /// Its length.
        length: usize,
        /// The limit.
        bound: usize,
    },
    /// The memory of a node whose tasks all run.
    Memory {
        /// The node.
        node: u8,
        /// Its bytes.
        sample: MemorySample,
    },
    /// A node has evicted history of the small app, or refused one of its requests.
    SmallAppHit {
        /// The node.
        node: u8,
    },
    /// The pinned bytes of a node are so high that it refuses all apps.
    AllRefused {
        /// The node.
        node: u8,
    },
    /// A node of a cluster with format 1 has sent something that only format 2 has.
    TooNew {
        /// The node.
        node: u8,
        /// What it has sent.
        what: &'static str,
    },
    /// The disk of a node has hung for a while, and nothing else has failed.
    DiskHung {
        /// The node.
        node: u8,
        /// The number of shards that are not on two other nodes.
        shards: usize,
    },
    /// A fault begins.
    Begins(Fault),
    /// A fault ends.
    Ends(Fault),
    /// All faults have ended.
    Healing,
    /// All processes run as well. The promises about healing count from here.
    Whole,
    /// This number of shards has the wrong owner or standby, and not all shards were placed
    /// correctly at any time since all processes run.
    Unsettled(usize),
    /// The time for healing is over. The probes follow.
    Settled,
    /// The run has ended.
    End,
}

/// The memory of a node, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemorySample {
    /// The budget.
    pub budget: usize,
    /// What a visit of all shards finds.
    pub total: usize,
    /// The part of `total` that cannot be evicted.
    pub pinned: usize,
    /// Whether the counters show the same, for each app and kind.
    pub is_exact: bool,
    /// Whether the node may have received whole shards since the flood began, or records that it
    /// had no way to refuse.
    pub is_disturbed: bool,
}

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
    /// The entries.
    pub entries: Vec<Entry>,
    /// The shard of each channel.
    pub shards: Vec<u16>,
    /// The positions that clients remember: the latest, and the one before.
    cursors: HashMap<(Connection, Channel), [Position; 2]>,
    /// The last offset of each epoch, and its fence.
    heads: HashMap<Epoch, (Offset, u64)>,
    /// Publications that an earlier owner had not announced when a new owner inherited
    /// them.
    inherited: HashSet<Position>,
    lineage: lineage::Lineage,
    /// The publications that owners have recorded, whether they were announced or not.
    pub recorded: HashMap<Position, Arc<Publication>>,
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
        }
        self.add(fact);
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
        if let Fact::Told {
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

    /// Adds a fact.
    pub fn add(&mut self, fact: Fact) {
        self.remember(&fact);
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

    /// The same with times, in milliseconds.
    pub fn timed(facts: impl IntoIterator<Item = (u64, Fact)>) -> Self {
        let mut trace = Self::default();
        for (step, (at, fact)) in (1..).zip(facts) {
            trace.set_now(Moment::ms(at), step);
            trace.add(fact);
        }
        trace
    }
}

impl fmt::Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (secs, micros) = (self.at.0 / 1_000_000, self.at.0 % 1_000_000);
        write!(f, "{secs:>3}.{micros:06} #{:<7} {}", self.step, self.fact)
    }
}

impl fmt::Display for Fact {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Started {
                process,
                incarnation,
            } => write!(f, "{process} runs as incarnation {incarnation}"),
            Self::Ended { process } => write!(f, "{process} has ended"),
            Self::Serves {
                node,
                shard,
                begins,
            } => {
                let what = if *begins {
                    "serves"
                } else {
                    "serves no longer"
                };
                write!(f, "n{node} {what} shard {shard}")
            }
            Self::Reborn {
                gateway,
                incarnation,
            } => write!(f, "g{gateway} goes on as incarnation {incarnation}"),
            Self::Gone {
                gateway,
                incarnation,
                needlessly,
            } => {
                let why = if *needlessly { " for nothing" } else { "" };
                write!(
                    f,
                    "g{gateway}, incarnation {incarnation}, is declared gone{why}"
                )
            }
            Self::Published {
                node,
                fence,
                channel,
                position,
                order,
            } => write!(
                f,
                "n{node} puts order {order} into channel {channel} at {position}, fence {fence}"
            ),
            Self::TwoOwners { shard, nodes } => {
                write!(
                    f,
                    "n{} and n{} both act for shard {shard}",
                    nodes[0], nodes[1]
                )
            }
            Self::Told {
                node,
                fence,
                position,
            } => write!(
                f,
                "n{node} says that it stands at {position}, fence {fence}"
            ),
            Self::Afresh { shard, fence } => {
                write!(f, "shard {shard} begins anew under fence {fence}")
            }
            Self::Voters { nodes } => {
                f.write_str("the voters are")?;
                let mut voters = (0..u128::BITS).filter(|node| (nodes >> node) & 1 == 1);
                voters.try_for_each(|node| write!(f, " n{node}"))
            }
            Self::ZoneDied { unserved, .. } => {
                write!(f, "{unserved} shards are not served 5 s after a zone died")
            }
            Self::Forsaken { shard, standby } => {
                write!(f, "shard {shard} begins anew without n{standby}")
            }
            Self::Asked {
                order,
                gateway,
                channel,
                probe,
                repeats,
            } => {
                let what = if *probe { "probe" } else { "order" };
                write!(f, "g{gateway} takes {what} {order} for channel {channel}")?;
                match repeats {
                    Some(first) => write!(f, ", order {first} again"),
                    None => Ok(()),
                }
            }
            Self::Answered { order, answer } => match answer {
                Answer::Accepted(position) => write!(f, "order {order} is accepted at {position}"),
                Answer::Failed(code) => write!(f, "order {order} fails: {code}"),
            },
            Self::Connected {
                connection,
                gateway,
            } => write!(f, "connection {connection} begins at g{gateway}"),
            Self::Closed { connection } => write!(f, "connection {connection} ends"),
            Self::Subscribed {
                connection,
                channel,
                cursor: None,
            } => write!(f, "connection {connection} wants channel {channel}"),
            Self::Subscribed {
                connection,
                channel,
                cursor: Some(cursor),
            } => write!(
                f,
                "connection {connection} wants channel {channel} after {cursor}"
            ),
            Self::Unsubscribed {
                connection,
                channel,
            } => write!(f, "connection {connection} wants channel {channel} no more"),
            Self::Attached {
                connection,
                channel,
                position,
            } => write!(
                f,
                "connection {connection} has channel {channel} from {position}"
            ),
            Self::Delivered {
                connection,
                channel,
                position,
                order,
            } => write!(
                f,
                "connection {connection} gets order {order} of channel {channel} at {position}"
            ),
            Self::Gap {
                connection,
                channel,
                gap,
            } => write!(
                f,
                "connection {connection} is told of a gap in channel {channel}: {}, earliest {}, on after {}",
                gap.reason.as_str(),
                gap.earliest,
                gap.latest
            ),
            Self::Retained {
                connection,
                channel,
                order: Some(order),
            } => write!(
                f,
                "connection {connection} gets the retained order {order} of channel {channel}"
            ),
            Self::Retained {
                connection,
                channel,
                order: None,
            } => write!(
                f,
                "connection {connection} gets nothing retained of channel {channel}"
            ),
            Self::Count {
                connection,
                channel,
                count,
            } => write!(
                f,
                "connection {connection} gets the count of channel {channel}: {count}"
            ),
            Self::Stalls { connection, begins } => {
                let what = if *begins {
                    "stops reading"
                } else {
                    "reads again"
                };
                write!(f, "connection {connection} {what}")
            }
            Self::Enters {
                connection,
                channel,
                user,
            } => write!(
                f,
                "connection {connection} of user {user} enters channel {channel}"
            ),
            Self::Exits {
                connection,
                channel,
            } => write!(f, "connection {connection} exits channel {channel}"),
            Self::Entered {
                connection,
                channel,
                users,
            } => write!(
                f,
                "connection {connection} is in channel {channel} with users {users:#b}"
            ),
            Self::Came {
                connection,
                channel,
                user,
            } => write!(
                f,
                "connection {connection} is told that user {user} has come into channel {channel}"
            ),
            Self::Went {
                connection,
                channel,
                user,
            } => write!(
                f,
                "connection {connection} is told that user {user} has gone from channel {channel}"
            ),
            Self::Differs {
                gateway,
                channel,
                wanted,
            } => {
                let what = if *wanted { "wants" } else { "does not want" };
                write!(
                    f,
                    "g{gateway} {what} channel {channel}, and its owner knows otherwise"
                )
            }
            Self::Agrees { gateway, channel } => {
                write!(f, "g{gateway} and the owner of channel {channel} agree")
            }
            Self::HookDecided { channel, hook } => {
                write!(f, "channel {channel}: {hook:?} is decided")
            }
            Self::HookReceived { channel, hook } => {
                write!(f, "channel {channel}: {hook:?} reaches the endpoint")
            }
            Self::Ghost {
                node,
                gateway,
                channel,
            } => write!(
                f,
                "n{node} keeps interest of an earlier life of g{gateway} in channel {channel}"
            ),
            Self::Queued {
                process,
                queue,
                length,
                bound,
            } => write!(f, "{process}: {length} in {queue}, of {bound} at most"),
            Self::Memory { node, sample } => write!(f, "n{node}: {sample:?}"),
            Self::SmallAppHit { node } => write!(f, "n{node} evicts or refuses the small app"),
            Self::AllRefused { node } => write!(f, "n{node} refuses all apps"),
            Self::TooNew { node, what } => write!(f, "n{node} sends {what} in format 1"),
            Self::DiskHung { node, shards } => write!(
                f,
                "{shards} shards lack a copy beside n{node}, whose disk hangs"
            ),
            Self::Begins(fault) => write!(f, "--- {fault}"),
            Self::Ends(fault) => write!(f, "--- over: {fault}"),
            Self::Healing => f.write_str("=== no fault is left"),
            Self::Whole => f.write_str("=== every process runs"),
            Self::Unsettled(shards) => {
                write!(f, "{shards} shards are not where they should be")
            }
            Self::Settled => f.write_str("=== everything must have healed"),
            Self::End => f.write_str("=== the end"),
        }
    }
}
