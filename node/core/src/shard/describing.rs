//! What a shard shows to its node, to metrics and to operators. Processes that only know format 1
//! cannot read members, nor why the owner has made a publication.

use std::collections::BTreeMap;

use proto::channel::ChannelKey;
use proto::id::{AppId, GatewayRef};
use proto::inspection::{ChannelState, Excerpt, MembersInfo, OwnerEvent};
use proto::message::{HistoryPage, MissedPublications, Read, Since};
use proto::position::Position;
use proto::presence::Change;
use proto::publication::{Body, Publication};
use proto::shard::Fence;
use proto::time::Timestamp;

use super::Shard;
use super::channel::Channel;
use super::queries::Queries;
use super::replication::Replication;
use super::work::Work;

impl Shard {
    /// The fence under which this node serves the shard.
    pub fn fence(&self) -> Fence {
        self.tenure.fence
    }

    /// The standbys.
    pub fn replication(&self) -> &Replication {
        &self.replication
    }

    /// How many channels have state.
    pub fn channels(&self) -> usize {
        self.channels.len()
    }

    /// The number of (gateway, channel) pairs that receive publications.
    pub fn interest(&self) -> usize {
        self.channels.interest()
    }

    /// An estimate of the work for this shard since this node became its owner.
    pub fn work(&self) -> Work {
        self.work
    }

    /// How many idempotency keys are remembered.
    pub fn idempotency_keys(&self) -> usize {
        self.keys.len()
    }

    /// The number of members in the presence channels of each app that has any.
    pub fn members(&self) -> impl Iterator<Item = (&AppId, usize)> {
        self.channels.rosters.members_by_app()
    }

    /// Whether every gateway has stated its members to this owner.
    pub fn is_stated(&self, now: Timestamp) -> bool {
        self.gateways.have_all_stated(now)
    }

    /// Whether all members are known, and none waits for its removal.
    pub fn is_presence_settled(&self) -> bool {
        self.presence.is_settled()
    }

    /// Whether members of a dead gateway are to be removed now.
    pub fn has_leaving(&self, now: Timestamp) -> bool {
        self.presence.has_leaving(now)
    }

    /// The state of a channel, for operators. `None`: the channel has no state.
    pub fn describe(&self, key: &ChannelKey) -> Option<ChannelState> {
        self.channels.get(key).map(Channel::describe)
    }

    /// The gateways that follow a channel.
    pub fn followers(&self, key: &ChannelKey) -> impl Iterator<Item = &GatewayRef> {
        self.channels.followers(key).map(|(gateway, _)| gateway)
    }

    /// The publications after a cursor, for tests. `None`: the channel has no state.
    pub fn since(&self, key: &ChannelKey, since: Since) -> Option<(Position, MissedPublications)> {
        let channel = self.channels.get(key)?;
        Some(channel.since(
            since,
            self.channels.branches(channel),
            self.channels.format,
            usize::MAX,
        ))
    }

    /// A page of a history, for tests. `None`: the channel has no state.
    pub fn page(&self, now: Timestamp, read: &Read) -> Option<HistoryPage> {
        Queries::new(self, now).page(read)
    }

    /// The latest publications of a channel, the latest first.
    pub fn latest(&self, now: Timestamp, key: &ChannelKey) -> Vec<Excerpt> {
        let latest = self.channels.get(key).into_iter().flat_map(Channel::latest);
        let excerpt = |(at, publication): (Timestamp, &Publication)| {
            let made = made(publication).filter(|_| !self.channels.format.is_one());
            Excerpt {
                made: made.map(|made| (now.since(at).as_millis() as u64, made)),
                ..Excerpt::of(publication)
            }
        };
        latest.take(Excerpt::LISTED_MAX).map(excerpt).collect()
    }

    /// Who is in a channel with members.
    pub fn describe_members(&self, key: &ChannelKey) -> Option<MembersInfo> {
        let rules = self.channels.namespaces.rules(key);
        let counted = self.rooms.counted(key, &self.channels);
        let has_members = counted > 0 || self.channels.rosters.contains(key) && !rules.is_of_user();
        if self.channels.format.is_one() || rules.presence.is_none() && !has_members {
            return None;
        }
        let Some(roster) = self.channels.rosters.get(key) else {
            // In a namespace that only counts, gateways report their numbers.
            let followers = self.channels.get(key)?.interest.followers();
            return Some(MembersInfo {
                users: 0,
                ids: Vec::new(),
                connections: followers
                    .map(|(gateway, count)| (gateway.id.clone(), count))
                    .collect(),
                counted,
            });
        };
        let mut connections = BTreeMap::new();
        for gateway in roster.gateways() {
            *connections.entry(gateway.id.clone()).or_default() += 1;
        }
        let ids = roster.user_ids().take(MembersInfo::LISTED_MAX);
        Some(MembersInfo {
            users: roster.users() as u32,
            ids: ids.map(ToString::to_string).collect(),
            connections,
            counted,
        })
    }
}

fn made(publication: &Publication) -> Option<OwnerEvent> {
    match &publication.body {
        Body::Member(Change::Came { member, .. }) => {
            Some(OwnerEvent::Joined(member.user.id.to_string()))
        }
        Body::Member(Change::Went { user, .. }) => Some(OwnerEvent::Left(user.to_string())),
        Body::Branch(_) => Some(OwnerEvent::Branched),
        Body::Message(_) | Body::Disconnect | Body::Echo(_) | Body::Clear | Body::Blank => None,
    }
}
