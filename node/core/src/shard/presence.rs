//! The members of presence channels.
//!
//! Joins and leaves of members use the same sequence as publishes, and each change
//! of a roster is a publication in its channel. When a gateway dies, the owner
//! removes its members itself, after a grace period: the gateway may return with a
//! new incarnation and state them again.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use crate::cluster::gateways::LiveGateways;
use proto::channel::{ChannelKey, ChannelKind, ChannelName};
use proto::id::{AppId, ConnectionId, GatewayRef};
use proto::message::{
    ChannelCounts, ChannelsPage, Enter, Exit, MembersComplete, PublishResult, Published, Query,
    QueryAnswer, QueryKind, Refusal, Reply,
};
use proto::position::Position;
use proto::presence::{Change, MembersPage, RosterPage};
use proto::publication::Body;
use proto::publication::Publication;
use proto::time::{Timestamp, UnixTime};

use super::effect::{Count, Decision};
use super::publishing::Done;
use super::record::Record;
use super::roster::{Admission, Roster};
use super::{Channel, Shard};
use crate::cluster::gone::Gone;

/// How long the owner waits for a gateway to return before it removes its members.
const GRACE: Duration = Duration::from_secs(2);
/// After this time, a node that has just started has received a beat from every live
/// gateway.
const LISTENS: Duration = Duration::from_secs(2);
/// The same for a new owner: one beat of each gateway. If the process was paused, its
/// earlier list of gateways may be out of date.
const LISTENS_AGAIN: Duration = Duration::from_millis(500);
/// After this time, a new owner has received the interest of every gateway. No message
/// marks the end of that.
const COUNTS: Duration = Duration::from_secs(2);
/// After this time, a gateway that has never sent anything to this owner counts as
/// dead, like one that has been silent for as long.
const NEVER_HEARD: Duration = Duration::from_secs(60);

/// Most channels in one page of occupied channels.
const CHANNELS_PAGE: usize = 1_000;

/// What a shard knows about presence, except the rosters.
#[derive(Debug, Default)]
pub(super) struct Presence {
    live_gateways: Arc<LiveGateways>,
    /// When this owner began to serve the shard.
    began: Option<Timestamp>,
    /// Dead incarnations of gateways, and when their members are removed. In order of
    /// time.
    leaving: Vec<(Timestamp, GatewayRef)>,
    /// This owner has received every member from its gateway.
    is_confirmed: bool,
    /// This owner knows all members.
    has_converged: bool,
    /// This owner has inherited no members, perhaps because all copies were lost.
    began_empty: bool,
}

impl Shard {
    /// The number of members of each presence channel that has any, with its app.
    pub fn members(&self) -> impl Iterator<Item = (&AppId, usize)> {
        let rosters = self.rosters.iter();
        let rooms = rosters.filter(|(key, _)| key.channel.kind() == ChannelKind::Presence);
        rooms.map(|(key, roster)| (&key.app, roster.members()))
    }

    /// Counts, once, how long it took until this owner knew all members.
    pub fn converge(&mut self, now: Timestamp) -> Option<Count> {
        if self.presence.has_converged || !self.is_stated(now) {
            return None;
        }
        if !self.rosters.values().all(Roster::is_confirmed) {
            return None;
        }
        self.presence.has_converged = true;
        let began = self.presence.began.filter(|_| !self.rosters.is_empty())?;
        Some(Count::PresenceConverged(now.since(began)))
    }

    /// This node begins to serve the shard, so gateways state their members to it.
    pub fn listen(&mut self, now: Timestamp, gateways: Arc<LiveGateways>) {
        self.presence.began = Some(now);
        self.presence.is_confirmed = false;
        self.presence.has_converged = false;
        self.presence.began_empty = self.rosters.is_empty();
        self.set_live_gateways(gateways);
    }

    pub(super) fn live_gateways(&self) -> &LiveGateways {
        &self.presence.live_gateways
    }

    pub(super) fn set_live_gateways(&mut self, gateways: Arc<LiveGateways>) {
        self.sharing.gateways = gateways.gateways.len();
        self.presence.live_gateways = gateways;
    }

    /// A gateway has no members here, so there is nothing to wait for.
    pub(super) fn has_no_members(&mut self, now: Timestamp, gateway: &GatewayRef) {
        if self.meet(now, gateway).is_ok() {
            self.gateway(gateway).stated = true;
        }
    }

    /// Whether all members are known, and none waits for its removal.
    pub fn is_presence_settled(&self) -> bool {
        self.presence.has_converged && self.presence.leaving.is_empty()
    }

    /// Whether members of a dead gateway are to be removed now.
    pub fn has_leaving(&self, now: Timestamp) -> bool {
        let first = self.presence.leaving.first();
        first.is_some_and(|(due, _)| *due <= now)
    }

    /// An incarnation of a gateway has ended. Its members are removed after the grace
    /// period, unless another incarnation states them before.
    fn part_with(&mut self, now: Timestamp, gateway: &GatewayRef) {
        let is_known = |(_, leaving): &(Timestamp, GatewayRef)| leaving == gateway;
        let mut named = self.rosters.values().flat_map(Roster::gateways);
        let is_named = named.any(|named| named == gateway);
        if is_named && !self.presence.leaving.iter().any(is_known) {
            let due = now + GRACE;
            self.presence.leaving.push((due, gateway.clone()));
        }
    }

    /// The same for all incarnations that the cluster has declared dead.
    pub(super) fn part_with_gone(&mut self, now: Timestamp, gone: &Gone) {
        let named = self.rosters.values().flat_map(Roster::gateways);
        let over: BTreeSet<GatewayRef> = named
            .filter(|named| gone.contains(named))
            .cloned()
            .collect();
        for gateway in over {
            self.part_with(now, &gateway);
        }
    }

    /// A gateway has a new incarnation, so all others have ended. Higher ones, too: the
    /// gateway's clock may have been set back while no node remembered them.
    pub(super) fn part_with_others(&mut self, now: Timestamp, met: &GatewayRef) {
        let named = self.rosters.values().flat_map(Roster::gateways);
        let is_other = |named: &&GatewayRef| named.id == met.id && *named != met;
        let others: BTreeSet<GatewayRef> = named.filter(is_other).cloned().collect();
        for gateway in others {
            self.part_with(now, &gateway);
        }
    }

    /// Removes members whose grace period is over.
    pub(super) fn expire_members(&mut self, now: Timestamp, decisions: &mut Vec<Decision>) {
        self.remove_unheard(now, decisions);
        while self.has_leaving(now) {
            let (_, gateway) = self.presence.leaving.remove(0);
            self.remove_members(now, |of, _| *of == gateway, decisions);
        }
    }

    /// Removes members that an earlier owner knew and whose gateway this owner has never
    /// received a beat from. Such a gateway is not even reported as silent.
    fn remove_unheard(&mut self, now: Timestamp, decisions: &mut Vec<Decision>) {
        let since = self.listens_since();
        if self.presence.is_confirmed || since.is_none_or(|since| now.since(since) < NEVER_HEARD) {
            return;
        }
        self.presence.is_confirmed = self.rosters.values().all(Roster::is_confirmed);
        if self.presence.is_confirmed {
            return;
        }
        let live = Arc::clone(&self.presence.live_gateways);
        let is_selected =
            |of: &GatewayRef, is_confirmed: bool| !is_confirmed && !live.gateways.contains(of);
        self.remove_members(now, is_selected, decisions);
    }

    /// Removes the members of gateways that `is_selected` accepts, in a fixed order.
    pub(super) fn remove_members(
        &mut self,
        now: Timestamp,
        is_selected: impl Fn(&GatewayRef, bool) -> bool,
        decisions: &mut Vec<Decision>,
    ) {
        let of = |(key, roster): (&ChannelKey, &Roster)| (key.clone(), roster.of(&is_selected));
        let going: Vec<(ChannelKey, Vec<ConnectionId>)> = self.rosters.iter().map(of).collect();
        for (key, connections) in going {
            for connection in connections {
                self.remove_member(now, &key, connection, decisions);
            }
        }
    }

    /// Removes a member whose gateway cannot report that it has left.
    fn remove_member(
        &mut self,
        now: Timestamp,
        key: &ChannelKey,
        connection: ConnectionId,
        decisions: &mut Vec<Decision>,
    ) {
        let Some(change) = self.rosters.get(key).and_then(|it| it.without(connection)) else {
            return;
        };
        // The channel exists, because it has a member.
        let Ok((position, publication)) = self.append_change(now, key, change, None, decisions)
        else {
            return;
        };
        if self
            .channels
            .get(key)
            .is_some_and(|channel| !channel.is_alone)
        {
            self.replication.log(|| Record::Append {
                key: key.clone(),
                epoch: position.epoch,
                publication,
            });
        }
    }

    /// A gateway reports that a member has joined.
    pub(super) fn enter(
        &mut self,
        now: Timestamp,
        from: &GatewayRef,
        enter: Enter,
        done: &mut Option<Done>,
        decisions: &mut Vec<Decision>,
    ) -> PublishResult {
        let Enter {
            key,
            member,
            users_max,
            ..
        } = enter;
        let empty = Roster::default();
        let roster = self.rosters.get(&key).unwrap_or(&empty);
        let admission = roster.admit(from, &member, users_max);
        match admission {
            Admission::New if self.gateways[&from.id].stated => {
                self.check_room(&key.app, decisions)?
            }
            // The gateway states the members that it had before this owner began.
            Admission::New => {}
            Admission::Full => return Err(Refusal::RosterFull),
            Admission::Present | Admission::Moved => {
                let connection = member.connection;
                if let Some(roster) = self.rosters.get_mut(&key) {
                    roster.confirm(from, connection);
                }
                if admission == Admission::Moved {
                    let gateway = from.clone();
                    self.confirm_to_standbys(&key, connection, gateway);
                }
                return self.standing(&key);
            }
        }
        let change = roster.with(member);
        let (position, publication) =
            self.append_change(now, &key, change, Some(from), decisions)?;
        self.note(done, key, position, publication);
        Ok(self.accepted(position))
    }

    /// A gateway reports that a member has left.
    pub(super) fn exit(
        &mut self,
        now: Timestamp,
        exit: Exit,
        done: &mut Option<Done>,
        decisions: &mut Vec<Decision>,
    ) -> PublishResult {
        let Exit {
            key, connection, ..
        } = exit;
        let change = self.rosters.get(&key).and_then(|it| it.without(connection));
        let Some(change) = change else {
            return Ok(Published::Skipped);
        };
        let (position, publication) = self.append_change(now, &key, change, None, decisions)?;
        self.note(done, key, position, publication);
        Ok(self.accepted(position))
    }

    /// A gateway has stated all its members. Others are removed: they left while the
    /// shard had no owner.
    pub(super) fn end_statement(
        &mut self,
        now: Timestamp,
        from: &GatewayRef,
        stated: MembersComplete,
        decisions: &mut Vec<Decision>,
    ) -> PublishResult {
        // The members may have been stated to another owner.
        if stated.to == self.tenure.fence {
            self.gateway(from).stated = true;
            let is_selected = |of: &GatewayRef, is_confirmed: bool| {
                of.id == from.id && (of != from || !is_confirmed)
            };
            self.remove_members(now, is_selected, decisions);
        }
        Ok(Published::Skipped)
    }

    /// Answers a query.
    pub(super) fn query(&self, now: Timestamp, query: &Query) -> Reply {
        let result = self.check_fence(query.fence).map(|()| match &query.what {
            QueryKind::Roster { key, after } => {
                QueryAnswer::Roster(self.page(now, key, after.as_deref()))
            }
            QueryKind::Members { key, after } => {
                QueryAnswer::Members(self.members_page(now, key, *after))
            }
            QueryKind::Channel { key } => QueryAnswer::Channel(self.channel_counts(now, key)),
            QueryKind::Channels { app, prefix, after } => {
                QueryAnswer::Channels(self.occupied(now, app, prefix, after.as_ref()))
            }
            QueryKind::Cached { key } => QueryAnswer::Cached {
                fence: self.tenure.fence,
                cached: self.caches.get(now, key),
            },
        });
        let id = query.id;
        Reply::Queried { id, result }
    }

    /// The next page of an app's occupied channels.
    fn occupied(
        &self,
        now: Timestamp,
        app: &AppId,
        prefix: &str,
        after: Option<&ChannelName>,
    ) -> ChannelsPage {
        let is_wanted = |key: &ChannelKey| {
            key.app == *app
                // Channels of single users are listed only if the prefix asks for them.
                && (key.channel.kind() != ChannelKind::User || prefix.starts_with('#'))
                && key.channel.as_str().starts_with(prefix)
                && after.is_none_or(|after| key.channel > *after)
        };
        let users = |key: &ChannelKey| self.rosters.get(key).map_or(0, Roster::users) as u32;
        let wanted = self.channels.iter().filter(|(key, channel)| {
            is_wanted(key) && (channel.interest.followers().next().is_some() || users(key) > 0)
        });
        let mut names: Vec<&ChannelKey> = wanted.map(|(key, _)| key).collect();
        let more = names.len() > CHANNELS_PAGE;
        if more {
            names.select_nth_unstable(CHANNELS_PAGE);
            names.truncate(CHANNELS_PAGE);
        }
        names.sort_unstable();
        let channel = |key: &&ChannelKey| (key.channel.clone(), users(key));
        ChannelsPage {
            fence: self.tenure.fence,
            channels: names.iter().map(channel).collect(),
            subscribers: names.iter().map(|key| self.subscribers(key)).collect(),
            more,
            complete: self.rosters.values().all(Roster::is_confirmed) && self.is_stated(now),
        }
    }

    fn page(&self, now: Timestamp, key: &ChannelKey, after: Option<&str>) -> RosterPage {
        let empty = Roster::default();
        let roster = self.rosters.get(key).unwrap_or(&empty);
        let (users, more) = roster.page(after);
        let channel = self.channels.get(key);
        RosterPage {
            fence: self.tenure.fence,
            position: channel.map(Channel::position),
            users,
            count: roster.users() as u32,
            more,
            complete: roster.is_confirmed() && self.is_stated(now),
        }
    }

    fn members_page(
        &self,
        now: Timestamp,
        key: &ChannelKey,
        after: Option<ConnectionId>,
    ) -> MembersPage {
        let empty = Roster::default();
        let roster = self.rosters.get(key).unwrap_or(&empty);
        let (members, has_more) = roster.members_page(after);
        MembersPage {
            fence: self.tenure.fence,
            position: self.channels.get(key).map(Channel::position),
            members,
            count: roster.members() as u32,
            has_more,
            is_complete: roster.is_confirmed() && self.is_stated(now),
        }
    }

    fn channel_counts(&self, now: Timestamp, key: &ChannelKey) -> ChannelCounts {
        let channel = self.channels.get(key);
        let mut followers = channel.into_iter().flat_map(|it| it.interest.followers());
        let roster = self.rosters.get(key);
        ChannelCounts {
            fence: self.tenure.fence,
            is_followed: followers.next().is_some(),
            users: roster.map_or(0, Roster::users) as u32,
            complete: roster.is_none_or(Roster::is_confirmed) && self.is_stated(now),
            subscribers: self.subscribers(key),
        }
    }

    /// Whether every gateway has stated its members to this owner.
    pub fn is_stated(&self, now: Timestamp) -> bool {
        let is_past =
            |since: Option<Timestamp>, pause| since.is_some_and(|since| now.since(since) >= pause);
        is_past(self.presence.live_gateways.hears_since, LISTENS)
            && is_past(self.presence.began, LISTENS_AGAIN)
            && self.have_all_stated()
    }

    fn have_all_stated(&self) -> bool {
        self.presence.live_gateways.gateways.iter().all(|gateway| {
            let known = self.gateways.get(&gateway.id);
            known.is_some_and(|known| known.me == *gateway && known.stated)
        })
    }

    /// Whether a user may have connections that are in no roster yet.
    pub(super) fn may_lack_members(&self) -> bool {
        self.presence.began_empty && !self.presence.has_converged && !self.have_all_stated()
    }

    /// Whether this owner knows all members.
    pub(super) fn has_converged(&self) -> bool {
        self.presence.has_converged
    }

    /// Whether this owner has served the shard for so long that it knows the interest of
    /// all gateways.
    pub(super) fn counts(&self, now: Timestamp) -> bool {
        let since = self.listens_since();
        since.is_some_and(|since| now.since(since) >= COUNTS)
    }

    /// Since when this owner has received every report about members.
    pub(super) fn listens_since(&self) -> Option<Timestamp> {
        let hears_since = self.presence.live_gateways.hears_since?;
        Some(hears_since.max(self.presence.began?))
    }

    /// The result for a member that is already present.
    fn standing(&self, key: &ChannelKey) -> PublishResult {
        let channel = self.channels.get(key).ok_or(Refusal::Overloaded)?;
        Ok(self.accepted(channel.position()))
    }

    fn accepted(&self, position: Position) -> Published {
        Published::Accepted {
            fence: self.tenure.fence,
            position,
            copies: 1,
        }
    }

    fn confirm_to_standbys(
        &mut self,
        key: &ChannelKey,
        connection: ConnectionId,
        gateway: GatewayRef,
    ) {
        if self
            .channels
            .get(key)
            .is_some_and(|channel| !channel.is_alone)
        {
            self.replication.log(|| Record::Confirm {
                key: key.clone(),
                connection,
                gateway,
            });
        }
    }

    /// Sets what the standbys receive about a change that has a sequence number.
    fn note(
        &self,
        done: &mut Option<Done>,
        key: ChannelKey,
        position: Position,
        publication: Arc<Publication>,
    ) {
        let channel = self.channels.get(&key);
        *done = if channel.is_some_and(|channel| channel.is_alone) {
            Some(Done::Alone(None))
        } else {
            self.replication.is_recorded().then_some(Done::Replicated {
                key,
                epoch: position.epoch,
                publication,
                idempotency: None,
            })
        };
    }

    /// Adds a change to its channel and its roster. `from` is the gateway of a member
    /// that has joined.
    fn append_change(
        &mut self,
        now: Timestamp,
        key: &ChannelKey,
        change: Change,
        from: Option<&GatewayRef>,
        decisions: &mut Vec<Decision>,
    ) -> Result<(Position, Arc<Publication>), Refusal> {
        let appended = self.append(now, key, decisions, |offset| Publication {
            offset,
            body: Body::Member(change.clone()),
            accepted_at: UnixTime(0),
        })?;
        self.apply_change(key, &change, from);
        self.tell_change(now, key, &change, decisions);
        self.set_check(now, key);
        Ok(appended)
    }

    /// Applies a change to the roster.
    pub(super) fn apply_change(
        &mut self,
        key: &ChannelKey,
        change: &Change,
        from: Option<&GatewayRef>,
    ) {
        match (change, from) {
            (Change::Came { member, .. }, Some(from)) => {
                self.change_roster(key, |roster| roster.enter(member, from));
            }
            // Only a gateway can report that a member has joined.
            (Change::Came { .. }, None) => {}
            (Change::Went { connection, .. }, _) => {
                self.change_roster(key, |roster| roster.exit(*connection));
            }
        }
    }
}

#[cfg(test)]
mod tests;
