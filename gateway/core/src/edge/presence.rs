//! The members of this gateway: joins and exits for the owners, and restatements to new
//! owners.
//!
//! All of them go through the uplink of the shard, in one order, so a restatement cannot
//! contradict a later exit. A restatement sends a few hundred members at a time, when the
//! earlier ones have been answered, and only members that still exist.
//!
//! Of [counted](super::rooms) members, owners receive only the number.
//!
//! Unlike interest, members need no digest in beats: each statement is repeated until it is
//! answered, and its result is replicated.
//!
//! While a crowd comes and goes, a restatement takes half of the gateway's requests. Otherwise it would
//! not advance, and the list would lack the earlier members.

use std::collections::BTreeMap;
use std::ops::Bound;

use proto::channel::ChannelKey;
use proto::id::ConnectionId;
use proto::presence::{Member, Places, Promotion, User};
use proto::shard::Fence;
use proto::time::Timestamp;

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
    /// The number of statements so far, and that number after the last part of a restatement.
    statements: u64,
    restated_until: u64,
}

#[derive(Debug, Clone)]
pub(super) struct Membership {
    pub(super) place: Place,
    pub(super) user: User,
    pub(super) places: Places,
    /// Whether an owner may have received it.
    is_stated: bool,
    /// Whether an owner has accepted it.
    pub(super) was_listed: bool,
    /// Whether its client waits for the list of users.
    pub(super) has_list: bool,
    pub(super) promotion: Promotion,
    /// Set if its client is gone: the end of its grace.
    pub(super) leaves_at: Option<Timestamp>,
}

impl Members {
    pub(super) fn has_stated(&self) -> bool {
        self.has_stated
    }

    pub(super) fn get(&self, member: &MemberKey) -> Option<&Membership> {
        self.all.get(member)
    }

    /// The number of members in a channel.
    pub(super) fn count(&self, key: &ChannelKey) -> usize {
        let at = |half| {
            (
                key.clone(),
                ConnectionId {
                    gateway: half,
                    number: half,
                },
            )
        };
        self.all.range(at(0)..=at(u64::MAX)).count()
    }

    /// Adds a member. One whose grace runs just stays, if it is the same user.
    pub(super) fn enter(
        &mut self,
        member: MemberKey,
        mut membership: Membership,
        uplink: &mut Uplink,
    ) {
        if self
            .get(&member)
            .is_some_and(|it| it.user != membership.user)
        {
            self.exit(member.clone(), uplink);
        }
        if let Some(earlier) = self.all.remove(&member) {
            self.departed_bytes -= earlier.departed_bytes();
            membership.is_stated = earlier.is_stated;
        }
        self.all.insert(member.clone(), membership);
        if self.has_stated {
            self.enter_again(&member, uplink);
        } else {
            // A restatement sends the first member, because it also reports that all members
            // are known.
            self.restating = Some(Bound::Unbounded);
        }
    }

    /// An owner has accepted a member. Returns whether it is the first one.
    pub(super) fn accept(&mut self, member: &MemberKey) -> bool {
        let membership = self.all.get_mut(member);
        membership.is_some_and(|it| !std::mem::replace(&mut it.was_listed, true))
    }

    /// The client of a member is gone, and may come back until this time. `false`: there is no such member.
    pub(super) fn begin_grace(&mut self, member: &MemberKey, end: Timestamp) -> bool {
        let Some(membership) = self.all.get_mut(member) else {
            return false;
        };
        self.departed_bytes -= membership.departed_bytes();
        membership.leaves_at = Some(membership.leaves_at.map_or(end, |earlier| earlier.min(end)));
        self.departed_bytes += membership.departed_bytes();
        true
    }

    pub(super) fn departed_bytes(&self) -> usize {
        self.departed_bytes
    }

    /// Repeats the join of a member.
    pub(super) fn enter_again(&mut self, member: &MemberKey, uplink: &mut Uplink) {
        if let Some(membership) = self.all.get_mut(member) {
            membership.state(member, uplink);
            self.statements += 1;
        }
    }

    /// Removes a member.
    pub(super) fn exit(&mut self, member: MemberKey, uplink: &mut Uplink) -> Option<Membership> {
        let mut membership = self.all.remove(&member)?;
        self.departed_bytes -= membership.departed_bytes();
        if std::mem::take(&mut membership.is_stated) {
            let (key, connection) = member;
            uplink.state(Statement::Exit(key, connection));
            self.statements += 1;
        }
        Some(membership)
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
        let waiting = uplink.statements();
        // Joins and exits of a crowd can keep the uplink full. The restatement then takes half of it, or
        // the owner would lack the earlier members for as long as that lasts.
        let is_its_turn = self.statements.saturating_sub(waiting as u64) >= self.restated_until;
        let room = match TOGETHER.saturating_sub(waiting) {
            0 if is_its_turn => waiting,
            room => room,
        };
        let Some(from) = self.restating.take_if(|_| room > 0) else {
            return;
        };
        self.has_stated = true;
        let mut rest = self.all.range_mut((from, Bound::Unbounded));
        let mut last = None;
        for (member, membership) in rest.by_ref().take(room) {
            membership.state(member, uplink);
            last = Some(member);
            self.statements += 1;
        }
        self.restated_until = self.statements;
        match rest.next().and(last) {
            Some(last) => self.restating = Some(Bound::Excluded(last.clone())),
            None => uplink.state(Statement::All(fence)),
        }
    }
}

impl Membership {
    pub(super) fn new(place: Place, user: User, places: Places) -> Self {
        Self {
            place,
            user,
            places,
            is_stated: false,
            was_listed: false,
            has_list: true,
            promotion: Promotion::Never,
            leaves_at: None,
        }
    }

    pub(super) fn without_list(self, promotion: Promotion) -> Self {
        Self {
            has_list: false,
            promotion,
            ..self
        }
    }

    fn departed_bytes(&self) -> usize {
        usize::from(self.leaves_at.is_some()) * (MEMBER_BYTES + self.user.bytes())
    }

    fn state(&mut self, (key, connection): &MemberKey, uplink: &mut Uplink) {
        self.is_stated = true;
        let member = Member {
            connection: *connection,
            user: self.user.clone(),
        };
        uplink.state(Statement::Enter(key.clone(), member, self.places.most));
    }
}
