//! The channels to which a gateway has recently sent a message. They show a misspelt name, which has no
//! subscribers and is therefore in no list of channels.
//!
//! Each channel has one place in a table, and displaces the channel that had it. So a busy channel
//! displaces at most one other, and the absence of a channel proves nothing.

use crate::channel::{ChannelKey, ChannelName};
use crate::id::AppId;
use crate::time::UnixTime;

const PLACES: usize = 4_096;

/// The time of the last publish to some channels.
#[derive(Debug, Default)]
pub struct RecentPublishes(Vec<Option<(ChannelKey, UnixTime)>>);

impl RecentPublishes {
    /// Records a publish, unless its channel is internal.
    pub fn insert(&mut self, key: &ChannelKey, at: UnixTime) {
        if key.is_internal() {
            return;
        }
        self.0.resize(PLACES, None);
        match &mut self.0[key.fingerprint() as usize % PLACES] {
            Some((known, last_at)) if known == key => *last_at = at,
            place => *place = Some((key.clone(), at)),
        }
    }

    /// The channels of an app, with their times in milliseconds since 1970.
    pub fn of(&self, app: &AppId) -> Vec<(ChannelName, u64)> {
        let own = self.0.iter().flatten().filter(|(key, _)| key.app == *app);
        own.map(|(key, at)| (key.channel.clone(), at.millis()))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(app: &str, channel: &str) -> ChannelKey {
        ChannelKey {
            app: app.parse().unwrap(),
            channel: channel.parse().unwrap(),
        }
    }

    #[test]
    fn a_busy_channel_does_not_displace_a_quiet_one() {
        let (mut recent, quiet, busy) = (RecentPublishes::default(), key("a", "x"), key("b", "y"));
        recent.insert(&quiet, UnixTime(1_000));
        (1..=10_000).for_each(|ms| recent.insert(&busy, UnixTime(ms * 1_000)));
        assert_eq!(recent.of(&quiet.app), [(quiet.channel, 1)]);
        assert_eq!(recent.of(&busy.app), [(busy.channel, 10_000)]);
    }
}
