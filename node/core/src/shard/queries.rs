//! The answers of an owner that change nothing: rosters, counts, pages, lists of channels, and the
//! state of a channel for a gateway that has joined it.

use proto::channel::{ChannelKey, ChannelName};
use proto::format::Format;
use proto::id::{AppId, ConnectionId};
use proto::message::MissedPublications;
use proto::message::{
    ChannelCounts, ChannelsPage, HistoryPage, Joined, QueryAnswer, QueryKind, Read, Refusal, Since,
};
use proto::payload::PayloadLimit;
use proto::presence::{MembersPage, RosterPage};
use proto::time::Timestamp;

use super::attendance::Rooms;
use super::channel::Channel;
use super::channels::Channels;
use super::gateways::Gateways;
use super::roster::Roster;
use super::{Shard, Tenure};

/// Most channels in one page of occupied channels.
const CHANNELS_PAGE: usize = 1_000;
/// Most bytes of missed publications in one answer. A gateway requests the rest.
const MISSED_BYTES_MAX: usize = 400 * 1_024;

/// Reads a shard for gateways.
pub(super) struct Queries<'a> {
    now: Timestamp,
    tenure: &'a Tenure,
    channels: &'a Channels,
    gateways: &'a Gateways,
    rooms: &'a Rooms,
    limit: PayloadLimit,
}

impl<'a> Queries<'a> {
    pub(super) fn new(shard: &'a Shard, now: Timestamp) -> Self {
        Self {
            now,
            tenure: &shard.tenure,
            channels: &shard.channels,
            gateways: &shard.gateways,
            rooms: &shard.rooms,
            limit: shard.capacity.payload_limit,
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
                QueryAnswer::History(self.page(read).ok_or(Refusal::Overloaded)?)
            }
            QueryKind::RevocationState { .. } => unreachable!("its answer waits for gateways"),
        })
    }

    /// `None`: the channel has no state.
    pub(super) fn page(&self, read: &Read) -> Option<HistoryPage> {
        let channel = self.channels.get(&read.key)?;
        let reader = channel
            .reader(self.channels.branches(channel))
            .within(self.limit);
        let age_max = self.channels.namespaces.rules(&read.key).history.age;
        let reader = reader.keeping_for(age_max);
        Some(reader.page(self.now, self.tenure.fence, read))
    }

    /// What a gateway has missed in a channel. `None`: the channel has no state. A publication
    /// that is too large for the bus is a gap, because the channel would otherwise stop at it.
    pub(super) fn joined(&self, key: &ChannelKey, since: Since) -> Option<Joined> {
        let channel = self.channels.get(key)?;
        let mut cached = self.channels.caches.get(self.now, key);
        let cached_bytes = cached
            .as_ref()
            .map_or(0, |cached| cached.publication.bytes());
        let bytes_max = self.limit.share(MISSED_BYTES_MAX);
        let (format, room) = (self.channels.format, bytes_max.saturating_sub(cached_bytes));
        let (position, mut missed) =
            channel.since(since, self.channels.branches(channel), format, room);
        if let MissedPublications::Publications(publications) = &missed {
            let bytes: usize = publications
                .iter()
                .map(|publication| publication.bytes())
                .sum();
            // A gateway that continues from its own position does not use the cached event.
            let needs_cached = !matches!(since, Since::Delivered(_));
            if bytes + usize::from(needs_cached) * cached_bytes > self.limit.batch()
                && publications.iter().filter(|it| !it.is_blank()).count() == 1
            {
                missed = channel.skip_all();
            } else if bytes + cached_bytes > self.limit.batch() && !needs_cached {
                cached = None;
            }
        }
        Some(Joined {
            fence: self.tenure.fence,
            position,
            missed,
            cached: cached.filter(|_| cached_bytes <= self.limit.batch()),
        })
    }

    /// The next page of an app's occupied channels.
    fn occupied(&self, app: &AppId, prefix: &str, after: Option<&ChannelName>) -> ChannelsPage {
        let is_wanted = |key: &&ChannelKey| {
            key.app == *app
                && key.channel.as_str().starts_with(prefix)
                && after.is_none_or(|after| key.channel > *after)
                && (self.has_subscribers(key) || self.channels.rosters.contains(key))
                // Channels of single users are listed only if the prefix asks for them.
                && !(prefix.is_empty() && self.channels.namespaces.rules(key).is_of_user())
        };
        let mut keys: Vec<&ChannelKey> = self.channels.occupied().filter(is_wanted).collect();
        let page = self.limit.share(CHANNELS_PAGE);
        let more = keys.len() > page;
        if more {
            keys.select_nth_unstable(page);
            keys.truncate(page);
        }
        keys.sort_unstable();
        let with_users = |key: &&ChannelKey| {
            let counted = self.rooms.counted(key, self.channels);
            let users = (self.roster(key).users() as u32).saturating_add(counted);
            (key.channel.clone(), users)
        };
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
        let (users, more) = roster.page(after, self.limit);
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
        let (members, has_more) = roster.members_page(after, self.limit);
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
        let (roster, counted) = (self.roster(key), self.rooms.counted(key, self.channels));
        ChannelCounts {
            fence: self.tenure.fence,
            is_followed: self.has_subscribers(key),
            users: roster.users() as u32,
            complete: self.is_complete(roster),
            subscribers: self.channels.subscribers(key).max(counted),
            counted,
        }
    }

    /// A gateway goes on following a channel for some seconds after its last subscriber. Before format 4,
    /// it may not report the next one.
    fn has_subscribers(&self, key: &ChannelKey) -> bool {
        let is_exact = self.channels.format >= Format::Four;
        (self.channels.followers(key)).any(|(_, count)| count > 0 || !is_exact)
    }

    fn roster(&self, key: &ChannelKey) -> &Roster {
        self.channels.rosters.get(key).unwrap_or(Roster::empty())
    }

    /// Whether a roster has all members, and no others.
    fn is_complete(&self, roster: &Roster) -> bool {
        // The counters save a visit to each member.
        (self.channels.rosters.are_confirmed() || roster.is_confirmed())
            && self.gateways.have_all_stated(self.now)
    }
}
