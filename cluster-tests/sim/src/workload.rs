//! What clients and publishers do. Subscribers connect, change their channels, disconnect,
//! and connect to another gateway. Publishers number their publications.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use gateway_core::uplink;
use gateway_core::uplink::Action;
use proto::channel::ChannelKey;
use proto::content::Content;
use proto::message::{Digest, Idempotency};
use proto::position::Position;
use proto::publication::Publication;
use proto::time::UnixTime;

use super::payloads;
use super::random::Random;
use super::rules::{NAMES, namespace_of};
use super::trace::{Channel, Connection, RequestNumber, User};

/// The number of ordinary channels.
pub const CHANNELS: Channel = 12;
/// A cache channel.
pub const CACHE: Channel = 2;
/// No client subscribes to these. They only have publications, so their state is created and removed
/// again and again.
const UNFOLLOWED: [Channel; 2] = [9, 11];

/// The number of presence channels, after the ordinary ones. Nothing is published there.
pub const ROOMS: Channel = 3;
/// The channels by number.
pub fn channels() -> Vec<ChannelKey> {
    let key = |channel: Channel| {
        let kind = match channel {
            CHANNELS.. => "presence-",
            CACHE => "cache-",
            _ => "",
        };
        ChannelKey {
            app: "app".parse().expect("a valid id"),
            channel: format!("{kind}{}-{channel}", NAMES[namespace_of(channel)])
                .parse()
                .expect("a valid name"),
        }
    };
    (0..CHANNELS + ROOMS).map(key).collect()
}

/// The number of a channel.
pub fn channel_of(key: &ChannelKey) -> Channel {
    channel_number(key.channel.as_str())
}

/// The number in the name of a channel.
pub fn channel_number(name: &str) -> Channel {
    let number = name.rsplit('-').next().unwrap_or_default();
    number.parse().expect("our channels end in a number")
}

/// Whether the trace has the publications of a channel: those of the flood, of Mastodon and of
/// users are left out.
pub fn is_traced(key: &ChannelKey) -> bool {
    key.app.as_str() == "app" && key.channel.user().is_none()
}

/// The publish request of a publication.
pub fn order_of(publication: &Publication) -> RequestNumber {
    payloads::order_of(publication.content().expect("a message"))
}

/// How often a publisher repeats a request with the same key at most.
pub const REPEATS: u8 = 5;

/// Whether a publish has an idempotency key.
pub fn is_keyed(order: RequestNumber) -> bool {
    order.is_multiple_of(3)
}

/// The order for a publish request.
pub fn publish(
    key: &ChannelKey,
    order: RequestNumber,
    content: Content,
    accepted_at: UnixTime,
) -> uplink::OwnerRequest {
    uplink::OwnerRequest::unchecked(key.clone(), Action::Publish(content), accepted_at)
        .with_idempotency(is_keyed(order).then(|| {
            let digest = Digest(u128::from(order));
            Idempotency {
                key: digest,
                body: digest,
            }
        }))
}

/// The place of a connected client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Place {
    /// The gateway.
    pub gateway: u8,
    /// The worker.
    pub worker: u8,
    /// The connection.
    pub connection: Connection,
}

/// The user of a client. Two clients share a user.
pub fn user_of(client: usize) -> User {
    (client / 2) as User
}

/// A subscriber.
#[derive(Debug)]
pub struct Client {
    /// Its place, while it is connected.
    pub place: Option<Place>,
    /// Its channels, with the position that it remembers. It keeps them while it is
    /// disconnected.
    pub wants: BTreeMap<Channel, Option<Position>>,
    /// Whether it resumes from these positions.
    pub resumes: bool,
    /// Whether it does not read at the moment.
    pub stalls: bool,
    /// Whether its present connection speaks the Centrifuge protocol.
    pub speaks_centrifuge: bool,
    /// Its presence channels. It keeps them while it is disconnected.
    pub rooms: BTreeSet<Channel>,
}

/// The next action of a client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Move {
    /// Subscribes.
    Subscribe(Channel),
    /// Unsubscribes.
    Unsubscribe(Channel),
    /// Loses its connection, and connects again after this time.
    Leave(Duration),
    /// Nothing.
    Stay,
}

impl Client {
    /// A client with a few channels.
    pub fn new(random: &mut Random) -> Self {
        let count = random.between(1, 6);
        let wants = (0..count).map(|_| (some_channel(random), None)).collect();
        Self {
            place: None,
            wants,
            resumes: random.chance(700),
            stalls: false,
            speaks_centrifuge: false,
            rooms: BTreeSet::new(),
        }
    }

    /// Draws the next action.
    pub fn draw(&self, random: &mut Random) -> Move {
        match random.below(10) {
            0..4 => Move::Subscribe(some_channel(random)),
            4..7 if self.wants.len() > 1 => {
                let nth = random.index(self.wants.len());
                Move::Unsubscribe(*self.wants.keys().nth(nth).expect("there are as many"))
            }
            7 => Move::Leave(Duration::from_millis(random.between(50, 8_000))),
            // A page that is reloaded.
            8 => Move::Leave(Duration::from_millis(random.between(1, 100))),
            _ => Move::Stay,
        }
    }
}

fn some_channel(random: &mut Random) -> Channel {
    loop {
        let channel = random.below(u64::from(CHANNELS)) as Channel;
        if !UNFOLLOWED.contains(&channel) {
            return channel;
        }
    }
}

/// Draws the channel of a publication. Some channels are busy, some quiet.
pub fn published_channel(random: &mut Random) -> Channel {
    let most = if random.chance(700) { 4 } else { CHANNELS };
    random.below(u64::from(most)) as Channel
}
