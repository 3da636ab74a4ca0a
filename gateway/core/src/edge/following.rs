//! Joins and leaves of channels.

use proto::channel::ChannelKey;
use proto::id::NodeRef;
use proto::message::{Join, JoinResult, Leave, Refusal, Request};
use proto::position::Position;
use proto::shard::ShardId;
use proto::time::Timestamp;

use super::owners::Refuser;
use super::{Edge, Effect, Joining, LINGER, RETRY, SOON, Timer};
use crate::attachment::{Ask, Attachment, FollowId, Step};
use crate::workers::WorkerId;

impl Edge {
    pub(super) fn follow(
        &mut self,
        now: Timestamp,
        worker: WorkerId,
        follow: FollowId,
        key: &ChannelKey,
        cursor: Option<Position>,
        effects: &mut Vec<Effect>,
    ) {
        let id = self.sharding.shard_of(key);
        let shard = self.shard(id);
        let is_new = !shard.channels.contains_key(key);
        if is_new {
            shard.digest.insert(key);
            shard
                .channels
                .insert(key.clone(), Box::new(Attachment::new(&key.channel)));
        }
        self.change(now, id, key, effects, |attachment, steps| {
            attachment.follow(worker, follow, cursor, steps)
        });
        if !is_new && proto::mastodon::needs_key(key) {
            self.renew(now, key, effects);
        }
    }

    /// Joins a channel of Mastodon again, so that its owner sets the key `subscribed:…`, which
    /// Redis may have evicted. Deliveries go on meanwhile.
    pub(super) fn renew(&mut self, now: Timestamp, key: &ChannelKey, effects: &mut Vec<Effect>) {
        let id = self.sharding.shard_of(key);
        self.change(now, id, key, effects, |attachment, _| attachment.refresh());
    }

    /// Clients resume a channel that their worker follows.
    pub(super) fn resume(
        &mut self,
        now: Timestamp,
        worker: WorkerId,
        key: &ChannelKey,
        cursor: Position,
        effects: &mut Vec<Effect>,
    ) {
        let id = self.sharding.shard_of(key);
        self.change(now, id, key, effects, |attachment, steps| {
            attachment.resume(worker, cursor, steps)
        });
    }

    pub(super) fn unfollow(&mut self, now: Timestamp, worker: WorkerId, key: &ChannelKey) {
        let shard = self.shard_of(key);
        let id = shard.id;
        let Some(attachment) = shard.channels.get_mut(key) else {
            return;
        };
        attachment.unfollow(worker);
        if !attachment.is_followed() {
            let leave_at = now + LINGER;
            attachment.leave_at = Some(leave_at);
            self.timers.set(leave_at, Timer::Linger(id, key.clone()));
        } else if attachment.owes_count() {
            // The worker does not report that it has no subscribers any more.
            self.recount.insert((id, key.clone()));
        }
    }

    pub(super) fn joined(
        &mut self,
        now: Timestamp,
        from: &NodeRef,
        version: u64,
        result: JoinResult,
        effects: &mut Vec<Effect>,
    ) {
        match result {
            Ok(joined) => {
                let Some(Joining { shard: id, .. }) = self.joins.get(&version) else {
                    return;
                };
                let id = *id;
                let fence = joined.fence;
                if fence < self.shard(id).floor {
                    return;
                }
                // Before the answer is applied: a new owner detaches its channels, and this
                // join is one that it has already answered.
                let Some(Joining { key, .. }) = self.joins.remove(&version) else {
                    return;
                };
                self.heard_from_owner(now, id, from, fence, Some(&key), effects);
                let attachment = self.shard(id).channels.get(&key);
                if attachment.and_then(|it| it.asked()) != Some(version) {
                    return;
                }
                self.change(now, id, &key, effects, |a, steps| {
                    a.joined(now, joined, steps)
                });
                self.restated(id, &key, Some(version), effects);
            }
            Err(Refusal::NotOwner { owner, fence }) => {
                let Some(Joining { shard, .. }) = self.joins.get(&version) else {
                    return;
                };
                if self.reroute(now, *shard, owner, fence, effects) == Refuser::Behind
                    && let Some(joining) = self.joins.get_mut(&version)
                {
                    joining.due = now + SOON;
                    self.timers.set(joining.due, Timer::Join(version));
                }
            }
            // The timer sends the join again. For a restatement the join counts as
            // answered: one channel without room must not delay the others.
            Err(_) => {
                let Some(Joining { shard, key, .. }) = self.joins.get(&version) else {
                    return;
                };
                let (id, key) = (*shard, key.clone());
                self.restated(id, &key, Some(version), effects);
            }
        }
    }

    /// Asks the owner of a channel for everything after the current position.
    pub(super) fn ask(
        &mut self,
        now: Timestamp,
        id: ShardId,
        key: &ChannelKey,
        effects: &mut Vec<Effect>,
    ) {
        self.version += 1;
        let version = self.version;
        if let Some(attachment) = self.shard(id).channels.get_mut(key) {
            attachment.set_asked(version);
            let joining = Joining {
                shard: id,
                key: key.clone(),
                due: now,
            };
            self.joins.insert(version, joining);
            self.send_join(now, version, false, effects);
        }
    }

    pub(super) fn join_again(&mut self, now: Timestamp, version: u64, effects: &mut Vec<Effect>) {
        if self.joins.get(&version).is_some_and(|j| j.due <= now) {
            self.send_join(now, version, true, effects);
        }
    }

    /// Sends a join, and plans to repeat it if there is no answer.
    fn send_join(
        &mut self,
        now: Timestamp,
        version: u64,
        is_repeated: bool,
        effects: &mut Vec<Effect>,
    ) {
        let Some(joining) = self.joins.get_mut(&version) else {
            return;
        };
        let shard = &mut self.shards[usize::from(joining.shard.0)];
        let Some(attachment) = shard
            .channels
            .get_mut(&joining.key)
            .filter(|a| a.asked() == Some(version))
        else {
            self.joins.remove(&version);
            return;
        };
        let join = Join {
            shard: joining.shard,
            fence: shard.fence,
            key: joining.key.clone(),
            count: attachment.subscribers(),
            since: attachment.asked_since(),
            version,
            is_counted: attachment.is_counted(),
        };
        attachment.state_count(is_repeated);
        if attachment.owes_count() {
            self.recount.insert((joining.shard, joining.key.clone()));
        }
        effects.push(Effect::Request {
            node: shard.owner.id.clone(),
            request: Request::Join(join),
        });
        joining.due = now + RETRY;
        self.timers.set(joining.due, Timer::Join(version));
    }

    /// The channel has been without subscribers for long enough. If the leave is lost, the
    /// digests in the beats reveal it. An owner under another fence has no interest of this
    /// gateway.
    pub(super) fn leave_if_unfollowed(
        &mut self,
        now: Timestamp,
        id: ShardId,
        key: ChannelKey,
        effects: &mut Vec<Effect>,
    ) {
        let shard = self.shard(id);
        let due = |a: &Attachment| !a.is_followed() && a.leave_at.is_some_and(|at| at <= now);
        if !shard.channels.get(&key).is_some_and(|it| due(it)) {
            return;
        }
        shard.channels.remove(&key);
        // There are many shards, so unused memory adds up.
        if shard.channels.len() * 4 < shard.channels.capacity() {
            shard.channels.shrink_to(shard.channels.len() * 2);
        }
        shard.digest.remove(&key);
        self.recount.remove(&(id, key.clone()));
        let shard = self.shard(id);
        let (owner, fence) = (shard.owner.id.clone(), shard.fence);
        self.version += 1;
        let leave = Leave {
            shard: id,
            fence,
            key: key.clone(),
            version: self.version,
            is_unanswered: true,
        };
        effects.push(Effect::Request {
            node: owner,
            request: Request::Leave(leave),
        });
        self.restated(id, &key, None, effects);
    }

    /// Changes an attachment, passes its steps on, and asks the owner if necessary. Ignores
    /// channels that are not followed.
    pub(super) fn change(
        &mut self,
        now: Timestamp,
        id: ShardId,
        key: &ChannelKey,
        effects: &mut Vec<Effect>,
        change: impl FnOnce(&mut Attachment, &mut Vec<Step>) -> Ask,
    ) {
        let Some(attachment) = self.shards[usize::from(id.0)].channels.get_mut(key) else {
            return;
        };
        let ask = change(attachment, &mut self.steps);
        for step in self.steps.drain(..) {
            let key = key.clone();
            match step {
                Step::Kept { offset, bytes } => self.windows.push(now, (id, key), offset, bytes),
                step => effects.push(Effect::Step { key, step }),
            }
        }
        let ask = ask.or(attachment.ask_for_members());
        self.release_windows(now);
        if ask == Ask::Join {
            self.ask(now, id, key, effects);
        }
        self.ask_roster(now, id, key, effects);
    }

    /// Removes publications from the windows that are too old or exceed the limit.
    pub(super) fn release_windows(&mut self, now: Timestamp) {
        while let Some(((id, key), offset)) = self.windows.pop_due(now) {
            if let Some(attachment) = self.shard(id).channels.get_mut(&key) {
                attachment.release(offset);
            }
        }
    }
}
