//! The way of a member: it enters, is [listed](super::presence) or [counted](super::rooms), and leaves.

use std::time::Duration;

use proto::channel::ChannelKey;
use proto::error::ErrorCode;
use proto::message::Attendance;
use proto::position::Position;
use proto::presence::{MemberKind, Promotion, USERS_MAX, Users};
use proto::time::Timestamp;

use super::context::{ChannelAddress, Timer};
use super::presence::{MemberKey, Members, Membership};
use super::rooms::TRY_EVERY;
use super::{Edge, Effect};
use crate::attachment::Attachment;
use crate::step::Step;
use crate::uplink::Uplink;

/// Each member that the owner accepts lets so many candidates try. A list with many free places thus
/// fills within a few round trips.
const TRIES_PER_PLACE: usize = 2;

impl Edge {
    /// A client wants to become a member.
    pub(super) fn enter(
        &mut self,
        now: Timestamp,
        member: MemberKey,
        membership: Membership,
        effects: &mut Vec<Effect>,
    ) {
        let (key, places) = (&member.0, membership.places);
        if membership.promotion == Promotion::Possible {
            self.rooms.set_places(key, places);
        }
        // A user must not lose its place by reloading its page.
        let has_place = |users: &Users| users.contains(&membership.user.id);
        let is_tried = !places.counts_rest
            || self.membership(&member).is_some()
            || places.most != Some(0)
                && (self.rooms.may_try(now, key) || self.may_be(now, key, has_place, effects));
        if is_tried {
            self.state(now, member, effects, |member, uplink, members| {
                members.enter(member, membership, uplink);
            });
        } else {
            self.count(now, member, membership, effects);
        }
    }

    /// The client of a member has left. With a grace, a listed member stays for so long.
    pub(super) fn exit(
        &mut self,
        now: Timestamp,
        member: MemberKey,
        grace: Option<Duration>,
        effects: &mut Vec<Effect>,
    ) {
        self.uncount(now, &member, effects);
        if let Some(end) = grace.map(|grace| now + grace)
            && self.state(now, member.clone(), effects, |member, _, members| {
                members.begin_grace(&member, end)
            })
        {
            return self.timers.set(end, Timer::Exit(member.0, member.1));
        }
        if let Some(attachment) = self.attachment(&member.0) {
            attachment.exit(member.1);
        }
        self.state(now, member, effects, |member, uplink, members| {
            members.exit(member, uplink)
        });
    }

    /// Removes a member whose grace has ended, unless its client has returned.
    pub(super) fn end_grace(
        &mut self,
        now: Timestamp,
        member: MemberKey,
        effects: &mut Vec<Effect>,
    ) {
        let end = self.membership(&member).and_then(|it| it.leaves_at);
        if end.is_some_and(|end| end <= now) {
            self.exit(now, member, None, effects);
        }
    }

    /// Whether the grace of any member runs, or an owner has not answered about a member.
    pub fn has_leaving_members(&self) -> bool {
        self.uplinks.member_bytes() > 0
    }

    /// The owner has answered the join of a member.
    pub(super) fn entered(
        &mut self,
        now: Timestamp,
        member: MemberKey,
        result: Result<Position, ErrorCode>,
        effects: &mut Vec<Effect>,
    ) {
        match result {
            _ if self.membership(&member).is_none() => {}
            Ok(position) => self.accepted(now, member, position, effects),
            // The owner no longer has the result. Repeating the join is harmless.
            Err(ErrorCode::UnknownOutcome) => {
                self.state(now, member, effects, |member, uplink, members| {
                    members.enter_again(&member, uplink);
                })
            }
            Err(code) => self.refused(now, member, code, effects),
        }
    }

    /// The timer of a channel with counted members has expired.
    pub(super) fn try_again(&mut self, now: Timestamp, key: ChannelKey, effects: &mut Vec<Effect>) {
        if self.rooms.take_timer(now, &key) {
            self.try_candidates(now, &key, 1, effects);
            self.timers.set(now + TRY_EVERY, Timer::Room(key));
        }
    }

    /// The owner has sent the numbers of a channel that exceeds its list.
    pub(super) fn attendance(
        &mut self,
        now: Timestamp,
        sums: &Attendance,
        effects: &mut Vec<Effect>,
    ) {
        let route = self.owners.of(&sums.key);
        if sums.fence >= route.floor {
            let listed_here = self.uplinks.members(route.shard).count(&sums.key) as u32;
            self.following(now, effects)
                .update(sums.key.clone(), |attachment, steps| {
                    attachment.take_attendance(sums, listed_here, steps);
                });
        }
    }

    pub(super) fn attachment(&mut self, key: &ChannelKey) -> Option<&mut Attachment> {
        let (shard, key) = (self.owners.of(key).shard, key.clone());
        self.channels.get_mut(&ChannelAddress { shard, key })
    }

    fn accepted(
        &mut self,
        now: Timestamp,
        member: MemberKey,
        position: Position,
        effects: &mut Vec<Effect>,
    ) {
        let Some(&Membership {
            place, has_list, ..
        }) = self.membership(&member)
        else {
            return;
        };
        let (key, connection) = member.clone();
        if has_list {
            self.following(now, effects)
                .update(key.clone(), |attachment, steps| {
                    attachment.entered(connection, position, steps);
                });
        } else {
            let (key, result) = (key.clone(), Ok(MemberKind::Listed));
            let step = Step::Registered {
                place,
                connection,
                result,
            };
            effects.push(Effect::Step { key, step });
        }
        self.uncount(now, &member, effects);
        if self.state(now, member, effects, |member, _, members| {
            members.accept(&member)
        }) {
            self.rooms.set_full(now, &key, false);
            self.try_candidates(now, &key, TRIES_PER_PLACE, effects);
        }
    }

    fn refused(
        &mut self,
        now: Timestamp,
        member: MemberKey,
        code: ErrorCode,
        effects: &mut Vec<Effect>,
    ) {
        // The owner gets an exit, because it may accept a later join that is already on its way.
        let exit =
            |member, uplink: &mut Uplink, members: &mut Members| members.exit(member, uplink);
        let Some(membership) = self.state(now, member.clone(), effects, exit) else {
            return;
        };
        let Membership {
            place,
            places,
            has_list,
            was_listed,
            leaves_at,
            ..
        } = membership;
        let is_beyond_list = code == ErrorCode::RosterFull && places.counts_rest;
        let (key, connection) = member.clone();
        if is_beyond_list && places.most.is_none() {
            effects.push(Effect::ListExceeded(key.clone()));
        }
        if leaves_at.is_none() && !was_listed && (is_beyond_list || self.rooms.contains(&member)) {
            self.count(now, member, membership, effects);
            // After a restart, the owner keeps places for users that may return. Only it knows them.
            let most = places.most.map_or(USERS_MAX, |most| most as usize);
            let has_room = self.may_be(now, &key, |users| users.len() < most, effects);
            return self.rooms.set_full(now, &key, !has_room);
        }
        if let Some(attachment) = self.attachment(&key) {
            attachment.exit(connection);
        }
        let step = match has_list {
            _ if leaves_at.is_some() => return,
            // It must not keep a list that no longer changes.
            _ if is_beyond_list => Step::Displaced { place, connection },
            true => Step::Refused {
                place,
                connection,
                code,
            },
            false => Step::Registered {
                place,
                connection,
                result: Err(code),
            },
        };
        effects.push(Effect::Step { key, step });
    }

    /// A member gets no place in the list.
    fn count(
        &mut self,
        now: Timestamp,
        member: MemberKey,
        membership: Membership,
        effects: &mut Vec<Effect>,
    ) {
        let is_new = !self.rooms.contains(&member);
        let (key, connection) = member.clone();
        let Membership {
            place,
            has_list,
            user,
            ..
        } = membership.clone();
        if let Some(due) = self.rooms.count(now, member, membership) {
            self.timers.set(due, Timer::Room(key.clone()));
        }
        if !is_new {
            return;
        }
        let counted = self.rooms.counted(&key);
        let mut following = self.following(now, effects);
        following.set_counted(key.clone(), counted);
        if has_list {
            following.update(key, |attachment, steps| {
                attachment.count_member(connection, user, steps)
            });
        } else {
            let step = Step::Registered {
                place,
                connection,
                result: Ok(MemberKind::Counted),
            };
            effects.push(Effect::Step { key, step });
        }
    }

    fn uncount(&mut self, now: Timestamp, member: &MemberKey, effects: &mut Vec<Effect>) {
        if self.rooms.remove(member) {
            let counted = self.rooms.counted(&member.0);
            self.following(now, effects)
                .set_counted(member.0.clone(), counted);
        }
    }

    fn try_candidates(
        &mut self,
        now: Timestamp,
        key: &ChannelKey,
        most: usize,
        effects: &mut Vec<Effect>,
    ) {
        for _ in 0..most {
            if let Some((connection, membership)) = self.rooms.next_candidate(key) {
                self.state(
                    now,
                    (key.clone(), connection),
                    effects,
                    |member, uplink, members| {
                        members.enter(member, membership, uplink);
                    },
                );
            }
        }
    }

    /// Whether the list of a channel's users may pass a test: it does, or it is not known yet.
    fn may_be(
        &mut self,
        now: Timestamp,
        key: &ChannelKey,
        test: impl FnOnce(&Users) -> bool,
        effects: &mut Vec<Effect>,
    ) -> bool {
        let mut may_be = !key.channel.kind().lists_connections();
        if may_be {
            (self.following(now, effects)).update(key.clone(), |attachment, _| {
                may_be = attachment.keep_list().is_none_or(test)
            });
        }
        may_be
    }

    fn membership(&self, member: &MemberKey) -> Option<&Membership> {
        self.uplinks
            .members(self.owners.of(&member.0).shard)
            .get(member)
    }

    /// Changes the members of a shard, and sends what that states.
    fn state<T>(
        &mut self,
        now: Timestamp,
        member: MemberKey,
        effects: &mut Vec<Effect>,
        change: impl FnOnce(MemberKey, &mut Uplink, &mut Members) -> T,
    ) -> T {
        let route = self.owners.of(&member.0);
        (self.uplinks).change(now, route, effects, |uplink, members| {
            change(member, uplink, members)
        })
    }
}
