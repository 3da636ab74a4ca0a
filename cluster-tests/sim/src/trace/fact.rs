//! The kinds of facts.

use proto::position::{Gap, Position};

use super::{
    Answer, Channel, Connection, HistoryFact, Hook, MastodonFact, Process, Protocol, RequestNumber,
    RevocationFact, SessionFact, User, Users,
};
use crate::clock::Moment;
use crate::coverage::Case;
use crate::faults::Fault;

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
        order: RequestNumber,
    },
    /// The cluster has decided that a shard starts empty.
    StartedEmpty {
        /// The shard.
        shard: u16,
        /// The fence.
        fence: u64,
    },
    /// A shard continues from a log, which may lack the channels that are not durable.
    StartedPartial {
        /// The shard.
        shard: u16,
        /// The fence.
        fence: u64,
    },
    /// A fault has lasted for so long that the other processes have to serve this request.
    MustServe {
        /// The request.
        order: RequestNumber,
        /// The gateways without a fault, one bit for each.
        gateways: u32,
    },
    /// A fault has lasted for long, and a shard has no standby although there is a node for it.
    Unprotected {
        /// The shard.
        shard: u16,
    },
    /// A publication that requires a standby was acknowledged with one copy.
    OneCopy {
        /// The request.
        order: RequestNumber,
    },
    /// What `dunlin status` says at a node.
    Status {
        /// The node.
        node: u8,
        /// Whether it says that everything is served.
        is_served: bool,
        /// Whether it says that clients have missed messages.
        missed: Missed,
    },
    /// A client is about to make a connection.
    Belongs {
        /// The connection.
        connection: Connection,
        /// Its user.
        user: User,
        /// Whether it proves its user before it subscribes.
        is_identified: bool,
    },
    /// What `dunlin explain` says about a publication.
    Explained {
        /// For whom.
        asked: Asked,
        /// Its channel.
        channel: Channel,
        /// Its position.
        position: Position,
        /// The publish request.
        order: RequestNumber,
        /// The answer.
        claim: Claim,
    },
    /// The cluster has decided that a shard starts empty, although a running standby has
    /// all of it.
    StandbyIgnored {
        /// The shard.
        shard: u16,
        /// The standby.
        standby: u8,
    },
    /// A rare path is taken.
    Reached(Case),
    /// An entry of the log is committed.
    Committed {
        /// Its index.
        index: u64,
        /// Its command.
        command: Case,
    },
    /// The last entry has changed the row of a shard.
    Row {
        /// The shard.
        shard: u16,
        /// The transition.
        change: Case,
        /// The owner.
        owner: u8,
        /// The standbys.
        standbys: [Option<u8>; 2],
    },
    /// A node has become the leader.
    Elected {
        /// The node.
        node: u8,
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
    PositionSent {
        /// The owner.
        node: u8,
        /// Its fence.
        fence: u64,
        /// The position.
        position: Position,
    },
    /// A publisher sends a request to a gateway.
    PublishRequested {
        /// The request.
        order: RequestNumber,
        /// The gateway.
        gateway: u8,
        /// The channel.
        channel: Channel,
        /// Whether it checks, after the faults, that publishing works again.
        probe: bool,
        /// The request that it repeats with the same idempotency key.
        repeats: Option<RequestNumber>,
    },
    /// A publisher has received an answer. If its gateway ends, it receives none.
    Answered {
        /// The request.
        order: RequestNumber,
        /// The answer.
        answer: Answer,
    },
    /// A client has connected.
    Connected {
        /// The connection.
        connection: Connection,
        /// The gateway.
        gateway: u8,
        /// The protocol of the client.
        protocol: Protocol,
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
        order: RequestNumber,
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
        order: Option<RequestNumber>,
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
    MemberAdded {
        /// The connection.
        connection: Connection,
        /// The channel.
        channel: Channel,
        /// The user.
        user: User,
    },
    /// A member has received that a user has left.
    MemberRemoved {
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
    /// In a world with a crowd: what the bus has brought to a gateway in the last second.
    Carried {
        /// The gateway.
        gateway: u8,
        /// The size of all messages.
        bytes: usize,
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
    /// A process of a cluster with format 1 has sent something that only format 2 has.
    TooNew {
        /// The process.
        process: Process,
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
    /// A gateway has received a message with bytes or tags, or a client has received one that is
    /// damaged.
    Arrived {
        /// The channel.
        channel: Channel,
        /// The publish request.
        order: RequestNumber,
        /// Whether it is equal to the message that was published.
        is_intact: bool,
    },
    /// Something has happened in the Mastodon instance.
    Mastodon(MastodonFact),
    /// Something has happened to the history of a channel.
    History(Channel, HistoryFact),
    /// Something has happened to a client with a token.
    Session(Connection, SessionFact),
    /// Something has happened in the app that revokes tokens.
    Revocation(RevocationFact),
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

/// Whom an operator asks about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Asked {
    User(User),
    Connection(Connection),
}

/// What an answer of the console says about the clients of its question.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Claim {
    /// It was written to one of them.
    Written,
    /// It was written to this connection, whose user is not known.
    WrittenTo(Connection),
    /// It was written to none of them.
    Missed,
    /// It was written to none that has proved its user.
    MissedByIdentified,
    /// It is not known.
    Nothing,
}

/// The answer of status to "Did anyone miss messages?".
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Missed {
    No,
    OnlyByChoice,
    /// Yes, possibly, or it is not known.
    Other,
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
