//! The answers of an owner that change nothing: rosters, counts, pages, lists of channels, and the
//! state of a channel for a gateway that has joined it.

use proto::channel::{ChannelKey, ChannelName};
use proto::id::{AppId, ConnectionId};
use proto::message::{ChannelCounts, ChannelsPage, Joined, QueryAnswer, QueryKind, Refusal, Since};
use proto::presence::{MembersPage, RosterPage};
use proto::time::Timestamp;

use super::channel::Channel;
use super::channels::Channels;
use super::gateways::Gateways;
use super::roster::Roster;
use super::{Shard, Tenure};

/// Most channels in one page of occupied channels.
const CHANNELS_PAGE: usize = 1_000;

/// Reads a shard for gateways.
pub(super) struct Queries<'a> {
    now: Timestamp,
    tenure: &'a Tenure,
    channels: &'a Channels,
    gateways: &'a Gateways,
}

impl<'a> Queries<'a> {
    pub(super) fn new(shard: &'a Shard, now: Timestamp) -> Self {
        Self {
            now,
            tenure: &shard.tenure,
            channels: &shard.channels,
            gateways: &shard.gateways,
        }
    }

    pub(super) fn answer(&self, what: &QueryKind) -> Result<QueryAnswer, Refusal> {
        Ok(match what {
            QueryKind::Roster { key, after } => {
                QueryAnswer::Roster(self.users(key, after.as_deref()))
            }
            QueryKind::Members { key, after } => QueryAnswer::Members(self.members(key, *after)),
            QueryKind::Channel { key } => QueryAnswer::Channel(self.counts(key)),
            QueryKind::Channels { app, prefix, after } => {
                QueryAnswer::Channels(self.occupied(app, prefix, after.as_ref()))
            }
            QueryKind::Cached { key } => QueryAnswer::Cached {
                fence: self.tenure.fence,
                cached: self.channels.caches.get(self.now, key),
            },
            QueryKind::Read(read) => {
                let channel = self.channels.get(&read.key).ok_or(Refusal::Overloaded)?;
                QueryAnswer::History(channel.reader().page(self.now, self.tenure.fence, read))
            }
        })
    }

    /// What a gateway has missed in a channel. `None`: the channel has no state.
    pub(super) fn joined(&self, key: &ChannelKey, since: Since) -> Option<Joined> {
        let (position, missed) = self.channels.get(key)?.since(since);
        Some(Joined {
            fence: self.tenure.fence,
            position,
            missed,
            cached: self.channels.caches.get(self.now, key),
        })
    }

    /// The next page of an app's occupied channels.
    fn occupied(&self, app: &AppId, prefix: &str, after: Option<&ChannelName>) -> ChannelsPage {
        let is_wanted = |key: &&ChannelKey| {
            key.app == *app
                && key.channel.as_str().starts_with(prefix)
                && after.is_none_or(|after| key.channel > *after)
                // Channels of single users are listed only if the prefix asks for them.
                && !(prefix.is_empty() && self.channels.namespaces.rules(key).is_of_user())
        };
        let mut keys: Vec<&ChannelKey> = self.channels.occupied().filter(is_wanted).collect();
        let more = keys.len() > CHANNELS_PAGE;
        if more {
            keys.select_nth_unstable(CHANNELS_PAGE);
            keys.truncate(CHANNELS_PAGE);
        }
        keys.sort_unstable();
        let with_users = |key: &&ChannelKey| (key.channel.clone(), self.roster(key).users() as u32);
        ChannelsPage {
            fence: self.tenure.fence,
            channels: keys.iter().map(with_users).collect(),
            subscribers: keys
                .iter()
                .map(|key| self.channels.subscribers(key))
                .collect(),
            more,
            complete: self.channels.rosters.are_confirmed()
                && self.gateways.have_all_stated(self.now),
        }
    }

    pub(super) fn users(&self, key: &ChannelKey, after: Option<&str>) -> RosterPage {
        let roster = self.roster(key);
        let (users, more) = roster.page(after);
        RosterPage {
            fence: self.tenure.fence,
            position: self.channels.get(key).map(Channel::position),
            users,
            count: roster.users() as u32,
            more,
            complete: self.is_complete(roster),
        }
    }

    fn members(&self, key: &ChannelKey, after: Option<ConnectionId>) -> MembersPage {
        let roster = self.roster(key);
        let (members, has_more) = roster.members_page(after);
        MembersPage {
            fence: self.tenure.fence,
            position: self.channels.get(key).map(Channel::position),
            members,
            count: roster.members() as u32,
            has_more,
            is_complete: self.is_complete(roster),
        }
    }

    fn counts(&self, key: &ChannelKey) -> ChannelCounts {
        let roster = self.roster(key);
        ChannelCounts {
            fence: self.tenure.fence,
            is_followed: self.channels.followers(key).next().is_some(),
            users: roster.users() as u32,
            complete: self.is_complete(roster),
            subscribers: self.channels.subscribers(key),
        }
    }

    fn roster(&self, key: &ChannelKey) -> &Roster {
        self.channels.rosters.get(key).unwrap_or(Roster::empty())
    }

    /// Whether a roster has all members, and no others.
    fn is_complete(&self, roster: &Roster) -> bool {
        roster.is_confirmed() && self.gateways.have_all_stated(self.now)
    }
}
