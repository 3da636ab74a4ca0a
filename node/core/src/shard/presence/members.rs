//! Members that join and leave. Each change of a roster is a publication in its channel.

use proto::channel::{ChannelKey, ChannelKind};
use proto::id::{ConnectionId, GatewayRef};
use proto::message::{Enter, Exit, Refusal};
use proto::presence::{Change, USERS_MAX};
use proto::publication::{Body, Publication};
use proto::time::Timestamp;

use super::Presence;
use crate::shard::Shard;
use crate::shard::appending::{Appended, Appender};
use crate::shard::capacity::{Capacity, Creator};
use crate::shard::change::{ChangeKind, ChannelChange};
use crate::shard::effect::Decision;
use crate::shard::gateways::Gateways;
use crate::shard::hooks::Hooks;
use crate::shard::outcome::Outcome;
use crate::shard::record::Record;
use crate::shard::roster::{Admission, Roster};
use crate::shard::rosters::MemberRef;

/// Changes the rosters at the owner.
pub(crate) struct Members<'a> {
    appender: Appender<'a>,
    gateways: &'a Gateways,
    capacity: &'a Capacity,
    hooks: &'a Hooks,
    presence: &'a mut Presence,
    channel_changes: &'a mut Vec<ChannelChange>,
}

impl<'a> Members<'a> {
    pub(crate) fn new(
        shard: &'a mut Shard,
        now: Timestamp,
        decisions: &'a mut Vec<Decision>,
    ) -> Self {
        Self {
            appender: Appender {
                now,
                tenure: &shard.tenure,
                census: &shard.gateways.census,
                channels: &mut shard.channels,
                replication: &mut shard.replication,
                work: &mut shard.work,
                decisions,
            },
            gateways: &shard.gateways,
            capacity: &shard.capacity,
            hooks: &shard.hooks,
            presence: &mut shard.presence,
            channel_changes: &mut shard.channel_changes,
        }
    }

    /// A gateway reports that a member has joined, or states it again.
    pub(crate) fn enter(&mut self, from: &GatewayRef, enter: Enter) -> Result<Outcome, Refusal> {
        let Enter {
            key,
            member,
            users_max,
            ..
        } = enter;
        let Appender {
            channels,
            replication,
            decisions,
            ..
        } = &mut self.appender;
        let roster = channels.rosters.get(&key).unwrap_or(Roster::empty());
        // After a restart, users keep their places until webhooks report that they have left.
        let others = self.hooks.others_in_doubt(&key, &member.user.id);
        let are_all_kept = others >= users_max.map_or(USERS_MAX, |most| most as usize)
            && !key.channel.kind().lists_connections();
        match roster.admit(from, &member, users_max) {
            Admission::Full => Err(Refusal::RosterFull),
            Admission::New if are_all_kept => Err(Refusal::RosterFull),
            Admission::New => {
                // Until then, the gateway states the members that it had before this owner began.
                if self.gateways.has_stated(from) {
                    let creator = Creator::client(!member.user.id.is_empty());
                    self.capacity
                        .check_memory(&key, creator, replication, decisions)?;
                }
                let change = roster.with(member);
                Ok(Outcome::Appended(
                    self.append(key, change, Some(from))?,
                    None,
                ))
            }
            // Gateways state all members again to each new owner. Publishing these as joins would
            // make everybody seem to enter after a failover.
            admission @ (Admission::Present | Admission::Moved) => {
                let connection = member.connection;
                channels.rosters.confirm(&key, from, connection);
                let channel = channels.get(&key).ok_or(Refusal::Overloaded)?;
                // The standby must know the new incarnation, or it would remove the member with the
                // old one.
                if admission == Admission::Moved && !channel.is_unreplicated {
                    let gateway = from.clone();
                    replication.log(|| Record::Confirm {
                        key,
                        connection,
                        gateway,
                    });
                }
                Ok(Outcome::Accepted(channel.position()))
            }
        }
    }

    /// A gateway reports that a member has left.
    pub(crate) fn exit(&mut self, exit: Exit) -> Result<Outcome, Refusal> {
        if self.may_have_other_connection(&exit) {
            self.presence.withheld.insert((exit.key, exit.connection));
            return Ok(Outcome::Skipped);
        }
        let appended = self.remove(exit.key, exit.connection)?;
        Ok(appended.map_or(Outcome::Skipped, |appended| {
            Outcome::Appended(appended, None)
        }))
    }

    /// Whether the user of a member would leave with it, but may have a connection that the roster lacks.
    fn may_have_other_connection(
        &self,
        Exit {
            key, connection, ..
        }: &Exit,
    ) -> bool {
        let channels = &self.appender.channels;
        let is_unreplicated = channels.get(key).is_some_and(|it| it.is_unreplicated);
        let change = || {
            channels
                .rosters
                .get(key)?
                .without(*connection, channels.format)
        };
        self.presence.may_lack_members(is_unreplicated)
            && key.channel.kind() == ChannelKind::Presence
            && change().is_some_and(|change| change.is_of_users())
    }

    /// Removes a member without a request of its gateway.
    pub(in crate::shard) fn remove_absent(
        &mut self,
        member: MemberRef,
    ) -> Result<Option<Appended>, Refusal> {
        let before = self.channel_changes.len();
        let appended = self.remove(member.key, member.connection)?;
        if let Some(change) = self
            .channel_changes
            .get_mut(before)
            .filter(|_| member.is_orphan)
        {
            change.kind = ChangeKind::UserLost;
        }
        Ok(appended)
    }

    /// Removes a member. `None`: there is no such member.
    fn remove(
        &mut self,
        key: ChannelKey,
        connection: ConnectionId,
    ) -> Result<Option<Appended>, Refusal> {
        let roster = self.appender.channels.rosters.get(&key);
        let change = roster.and_then(|it| it.without(connection, self.appender.channels.format));
        change
            .map(|change| self.append(key, change, None))
            .transpose()
    }

    /// Adds a change to its channel and its roster. `from` is the gateway of a member
    /// that has joined.
    fn append(
        &mut self,
        key: ChannelKey,
        change: Change,
        from: Option<&GatewayRef>,
    ) -> Result<Appended, Refusal> {
        let make = |offset| Publication::of_owner(offset, Body::Member(change.clone()));
        let appended = self.appender.append(key, make)?;
        self.appender
            .channels
            .rosters
            .apply(&appended.key, &change, from);
        let is_anonymous = change.user().is_empty();
        let kind = match change {
            Change::Came { member, .. } => Some(ChangeKind::MemberJoined(member.user.id)),
            Change::Went { user, is_last, .. } => is_last.then_some(ChangeKind::UserLeft(user)),
        };
        self.channel_changes.extend(
            kind.filter(|_| !is_anonymous)
                .map(|kind| kind.of(&appended.key)),
        );
        Ok(appended)
    }
}
