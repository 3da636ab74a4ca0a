//! The members and the latest publications of a channel, for operators. Processes that only know
//! format 1 cannot read members, nor why the owner has made a publication.

use std::collections::BTreeMap;

use proto::channel::{ChannelKey, ChannelKind};
use proto::inspection::{Excerpt, Made, MembersInfo};
use proto::presence::Change;
use proto::publication::Body;
use proto::publication::Publication;
use proto::time::Timestamp;

use super::{Channel, Shard};

impl Shard {
    /// The latest publications of a channel, the latest first.
    pub fn latest(&self, now: Timestamp, key: &ChannelKey) -> Vec<Excerpt> {
        let latest = self.channels.get(key).into_iter().flat_map(Channel::latest);
        let excerpt = |(at, publication): (Timestamp, &Publication)| {
            let made = made(publication).filter(|_| !self.format.is_one());
            Excerpt {
                made: made.map(|made| (now.since(at).as_millis() as u64, made)),
                ..Excerpt::of(publication)
            }
        };
        latest.take(Excerpt::LISTED_MAX).map(excerpt).collect()
    }

    /// Who is in a presence channel.
    pub fn describe_members(&self, key: &ChannelKey) -> Option<MembersInfo> {
        if self.format.is_one() || key.channel.kind() != ChannelKind::Presence {
            return None;
        }
        let Some(roster) = self.rosters.get(key) else {
            // In a namespace that only counts, gateways report their numbers.
            let followers = self.channels.get(key)?.interest.followers();
            return Some(MembersInfo {
                users: 0,
                ids: Vec::new(),
                connections: followers
                    .map(|(gateway, count)| (gateway.id.clone(), count))
                    .collect(),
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
        })
    }
}

fn made(publication: &Publication) -> Option<Made> {
    match &publication.body {
        Body::Member(Change::Came { member, .. }) => Some(Made::Joined(member.user.id.to_string())),
        Body::Member(Change::Went { user, .. }) => Some(Made::Left(user.to_string())),
        Body::Branch(_) => Some(Made::Branched),
        Body::Message(_) | Body::Disconnect | Body::Echo(_) | Body::Blank => None,
    }
}
