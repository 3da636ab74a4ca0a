//! The members of this gateway: joins and exits for the owners, and restatements to new
//! owners.
//!
//! All of them go through the uplink of the shard, in one order, so a restatement cannot
//! contradict a later exit. A restatement sends a few hundred members at a time, when the
//! earlier ones have been answered, and only members that still exist.
//!
//! In a namespace that only counts members, owners receive the number of subscribers, and
//! nothing about each member.
//!
//! Unlike interest, members need no digest in beats: each statement is repeated until it is
//! answered, and its result is replicated.

use std::collections::BTreeMap;
use std::ops::Bound;

use proto::channel::ChannelKey;
use proto::id::ConnectionId;
use proto::presence::{Member, User};
use proto::shard::Fence;

use crate::memory::MEMBER_BYTES;
use crate::step::Place;
use crate::uplink::{Statement, Uplink};

/// Unanswered statements of a shard, up to which a restatement continues.
const TOGETHER: usize = 256;

/// A connection in a channel.
pub(super) type MemberKey = (ChannelKey, ConnectionId);

/// The members in the channels of one shard.
#[derive(Debug, Default)]
pub(super) struct Members {
    all: BTreeMap<MemberKey, Membership>,
    /// Where the running restatement continues.
    restating: Option<Bound<MemberKey>>,
    /// Whether this incarnation has sent anything about members.
    has_stated: bool,
    /// The memory of the members whose clients are gone. Workers count the others.
    departed_bytes: usize,
}

#[derive(Debug)]
pub(super) struct Membership {
    place: Place,
    user: User,
    users_max: Option<u32>,
    /// Whether an owner may have received it.
    is_stated: bool,
    /// Whether its client waits for the list of users.
    has_list: bool,
    /// Whether its client is gone, and its grace runs.
    has_departed: bool,
}

impl Members {
    pub(super) fn has_stated(&self) -> bool {
        self.has_stated
    }

    pub(super) fn contains(&self, member: &MemberKey) -> bool {
        self.all.contains_key(member)
    }

    /// The place of a member whose client only waits for the answer of the owner.
    pub(super) fn without_list(&self, member: &MemberKey) -> Option<Place> {
        let membership = self
            .all
            .get(member)
            .filter(|membership| !membership.has_list);
        membership.map(|membership| membership.place)
    }

    pub(super) fn enter(
        &mut self,
        member: MemberKey,
        mut membership: Membership,
        uplink: &mut Uplink,
    ) {
        if self.has_stated {
            membership.state(&member, uplink);
        } else {
            // A restatement sends the first member, because it also reports that all members
            // are known.
            self.restating = Some(Bound::Unbounded);
        }
        let earlier = self.all.insert(member, membership);
        self.departed_bytes -= earlier.map_or(0, |it| it.departed_bytes());
    }

    /// The client of a member is gone, and may come back.
    pub(super) fn begin_grace(&mut self, member: &MemberKey) {
        if let Some(membership) = self.all.get_mut(member).filter(|it| !it.has_departed) {
            membership.has_departed = true;
            self.departed_bytes += membership.departed_bytes();
        }
    }

    pub(super) fn departed_bytes(&self) -> usize {
        self.departed_bytes
    }

    /// Repeats the join of a member.
    pub(super) fn enter_again(&mut self, member: &MemberKey, uplink: &mut Uplink) {
        if let Some(membership) = self.all.get_mut(member) {
            membership.state(member, uplink);
        }
    }

    /// Removes a member. Returns the place of its client.
    pub(super) fn exit(&mut self, member: MemberKey, uplink: &mut Uplink) -> Option<Place> {
        let membership = self.all.remove(&member)?;
        self.departed_bytes -= membership.departed_bytes();
        if membership.is_stated {
            let (key, connection) = member;
            uplink.state(Statement::Exit(key, connection));
        }
        Some(membership.place)
    }

    /// Begins a restatement, unless the owner relies on the greeting for this shard.
    pub(super) fn restate(&mut self) {
        if self.has_stated {
            self.restating = Some(Bound::Unbounded);
        }
    }

    /// No owner has received any member of the new incarnation of this gateway.
    pub(super) fn begin_life(&mut self) {
        self.has_stated = false;
        self.restating = (!self.all.is_empty()).then_some(Bound::Unbounded);
    }

    /// Continues the restatement as far as earlier statements have been answered.
    pub(super) fn continue_restating(&mut self, uplink: &mut Uplink, fence: Fence) {
        let room = TOGETHER.saturating_sub(uplink.statements());
        let Some(from) = self.restating.take_if(|_| room > 0) else {
            return;
        };
        self.has_stated = true;
        let mut rest = self.all.range_mut((from, Bound::Unbounded));
        let mut last = None;
        for (member, membership) in rest.by_ref().take(room) {
            membership.state(member, uplink);
            last = Some(member);
        }
        match rest.next().and(last) {
            Some(last) => self.restating = Some(Bound::Excluded(last.clone())),
            None => uplink.state(Statement::All(fence)),
        }
    }
}

impl Membership {
    pub(super) fn new(place: Place, user: User, users_max: Option<u32>) -> Self {
        Self {
            place,
            user,
            users_max,
            is_stated: false,
            has_list: true,
            has_departed: false,
        }
    }

    pub(super) fn without_list(self) -> Self {
        Self {
            has_list: false,
            ..self
        }
    }

    fn departed_bytes(&self) -> usize {
        usize::from(self.has_departed) * (MEMBER_BYTES + self.user.bytes())
    }

    fn state(&mut self, (key, connection): &MemberKey, uplink: &mut Uplink) {
        self.is_stated = true;
        let member = Member {
            connection: *connection,
            user: self.user.clone(),
        };
        uplink.state(Statement::Enter(key.clone(), member, self.users_max));
    }
}
