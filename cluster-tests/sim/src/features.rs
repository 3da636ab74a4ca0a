//! The features that a world uses. Each is drawn from the seed alone, and a planted mistake gets
//! only those that it needs: it could otherwise be found by its effect on another feature first.

use proto::format::Format;

use crate::Options;
use crate::mistakes::Mistake;

/// Of each thousand seeds, those from this one on are extended: they have two of histories, tokens and
/// Centrifuge clients.
pub const FIRST_EXTENDED: u64 = 700;

/// What a world has in addition to Pusher clients that always read, and to messages of text.
#[derive(Debug, Clone, Copy, Default)]
pub struct Features {
    /// Clients sometimes stop reading.
    pub has_slow_clients: bool,
    /// Clients receive the numbers of subscribers.
    pub has_counts: bool,
    /// The app has an endpoint.
    pub has_webhooks: bool,
    /// Each publication takes the shared link.
    pub has_shared_links: bool,
    /// Every third client reads an event stream.
    pub has_event_streams: bool,
    /// The cluster also serves a Mastodon instance.
    pub has_mastodon: bool,
    /// Some messages have bytes or tags.
    pub has_bytes_and_tags: bool,
    /// Backends read and clear histories, clients rewind, and one history is closed to clients.
    pub has_history: bool,
    /// Most clients have tokens that expire.
    pub has_tokens: bool,
    /// Half of the clients speak the Centrifuge protocol.
    pub has_centrifuge: bool,
}

impl Features {
    /// The features of a seed whose cluster is founded with this format.
    pub fn of(seed: u64, options: &Options, format: Format) -> Self {
        let has_extension = |nth| seed % 1_000 >= FIRST_EXTENDED && seed % 11 % 3 != nth;
        match options.mistake {
            Some(mistake) => Self {
                has_shared_links: mistake == Mistake::SharedAssumed,
                has_event_streams: mistake == Mistake::CursorMisread,
                has_mastodon: mistake.concerns_mastodon(),
                has_bytes_and_tags: matches!(
                    mistake,
                    Mistake::TagsNotReplicated | Mistake::FormatAssumedByGateway
                ),
                has_history: mistake.concerns_history(),
                has_tokens: mistake == Mistake::ExpiryWithLeeway,
                has_centrifuge: mistake == Mistake::ConnectionExitLost,
                ..Self::default()
            },
            None if options.plain => Self::default(),
            None => Self {
                has_slow_clients: true,
                has_counts: seed % 4 == 1,
                has_webhooks: seed % 5 == 2,
                has_shared_links: !seed.is_multiple_of(3),
                has_event_streams: seed % 4 < 2,
                has_mastodon: seed % 5 == 3,
                has_bytes_and_tags: true,
                has_history: has_extension(2) && !format.is_one(),
                has_tokens: has_extension(0),
                has_centrifuge: has_extension(1) && !format.is_one(),
            },
        }
    }
}
