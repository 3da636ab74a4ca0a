//! The features that a world uses. Each is drawn from the seed alone, and a planted mistake gets
//! only those that it needs: it could otherwise be found by its effect on another feature first.

use crate::Options;
use crate::mistakes::Mistake;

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
}

impl Features {
    /// The features of a seed.
    pub fn of(seed: u64, options: &Options) -> Self {
        match options.mistake {
            Some(mistake) => Self {
                has_shared_links: mistake == Mistake::SharedAssumed,
                has_event_streams: mistake == Mistake::CursorMisread,
                has_mastodon: mistake.concerns_mastodon(),
                has_bytes_and_tags: matches!(
                    mistake,
                    Mistake::TagsNotReplicated | Mistake::FormatAssumedByGateway
                ),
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
            },
        }
    }
}
