//! What a subscriber receives: the acknowledgement with the publications that it has missed, and then
//! the pushes that it wants.

use std::sync::Arc;

use proto::channel::ChannelName;
use proto::outcome::Operation;
use proto::position::{Offset, Position};
use proto::publication::Body;

use super::codes::{disconnect, error, unsubscribe};
use super::expiry::Expiry;
use super::messages::{Membership, Push, Reply, SubscribePush, SubscribeResult, SubscriptionEntry};
use super::session::{self, Centrifuge};
use super::subscription::{Origin, Pending, Subscription};
use super::{Form, broadcasts, convert};
use crate::broadcast::Broadcast;
use crate::protocol::{Acknowledgement, Action, Context, Metric, Recover, SharedFrame};

/// Most bytes of missed publications in a reply. Some clients limit a message to 1 MiB.
const REPLY_BYTES_MAX: usize = 512 * 1_024;
/// The bytes of a publication in a reply, without its data.
const PUBLICATION_BYTES: usize = 64;
/// The bit of `flag` that asks for an error in place of `recovered: false`.
const REJECT_UNRECOVERED: i64 = 2;

impl Centrifuge {
    /// Acknowledges a subscription. Returns how many of the missed steps need not follow.
    pub(super) fn begin(
        &mut self,
        acknowledgement: Acknowledgement<'_>,
        missed: &[Arc<Broadcast>],
        context: &mut Context<'_>,
    ) -> usize {
        let (channel, form) = (acknowledgement.channel, self.form);
        let Some(subscription) = self.subscriptions.get_mut(channel) else {
            return 0;
        };
        let Some(mut pending) = subscription.pending.take() else {
            return 0;
        };
        subscription.position = acknowledgement.position;
        let room = match (pending.id, &self.stage) {
            (Some(_), _) => REPLY_BYTES_MAX,
            (None, session::Stage::Connecting(connecting)) => {
                REPLY_BYTES_MAX.saturating_sub(connecting.recovered_bytes)
            }
            // A push has no room for publications.
            (None, _) => 0,
        };
        // A crowd that recovers at once must not get a copy each.
        let room = room.min(context.answer_room);
        let included = subscription.fill(&mut pending, acknowledgement, missed, room, form);
        let lacking = subscription.lacking(&mut pending, acknowledgement, &missed[..included]);
        let number = subscription.number;
        let Pending {
            id,
            request,
            mut result,
            is_member,
            authorization,
            ..
        } = *pending;
        for publication in &result.publications {
            context.count_delivery(&publication.data);
        }
        if request.recover && acknowledgement.recovered.is_none() {
            context.count(Metric::NotResumed);
        }
        let lifetime = Expiry::lifetime(subscription.expiry, context.now);
        (result.expires, result.ttl) = (lifetime.expires, lifetime.ttl);
        let gets_own_join = is_member && subscription.wants_joins && !subscription.is_counted;
        if subscription.origin != Origin::Personal {
            context.act(Action::Accept(Operation::Subscribe));
        }
        let is_rejected = result.recoverable
            && request.recover
            && !result.recovered
            && request.flag & REJECT_UNRECOVERED != 0;
        match (id, &mut self.stage) {
            (Some(_), _) if is_rejected => {
                self.unsubscribe(channel.as_str(), context);
                self.refuse(
                    id,
                    Some((Operation::Subscribe, Some(channel.as_str()))),
                    error::UNRECOVERABLE.into(),
                    context,
                );
                return missed.len();
            }
            (Some(id), _) => self.reply(
                id,
                Reply {
                    subscribe: Some(result),
                    ..Reply::default()
                },
                context,
            ),
            (None, session::Stage::Connecting(connecting)) => {
                let bytes = result.publication_bytes();
                connecting.recovered_bytes += bytes;
                context.take_answer_room(bytes);
                let (key, value) = (channel.to_string(), result);
                connecting
                    .result
                    .subs
                    .push(SubscriptionEntry { key, value });
            }
            (None, _) => {
                let SubscribeResult {
                    recoverable,
                    epoch,
                    offset,
                    positioned,
                    data,
                    ..
                } = result;
                let subscribe = Some(SubscribePush {
                    recoverable,
                    epoch,
                    offset,
                    positioned,
                    data,
                });
                self.send_push(
                    form.push(Push {
                        channel: channel.to_string(),
                        subscribe,
                        ..Push::default()
                    }),
                    context,
                );
            }
        }
        if gets_own_join {
            self.send_own_join(channel, context);
        }
        if let (Some(authorization), Some((from, until))) = (authorization, lacking) {
            self.catch_up(authorization, number, from, until, context);
        }
        self.pass(channel, None, context);
        included
    }

    /// The join of a member precedes its subscription, so it is not among the steps that it receives.
    pub(super) fn send_own_join(&mut self, channel: &ChannelName, context: &mut Context<'_>) {
        let Some(subscription) = self.subscriptions.get(channel.as_str()) else {
            return;
        };
        let info = convert::member_info(channel, &self.info, &subscription.info);
        let connection = Some(context.connection.id());
        let info = convert::client_info(channel, connection, &self.user, info.as_deref());
        let push = Push {
            channel: channel.to_string(),
            join: Some(Membership { info: Some(info) }),
            ..Push::default()
        };
        self.send_push(self.form.push(push), context);
    }

    /// Chooses what a subscriber gets of a step.
    pub(super) fn deliver(&mut self, broadcast: &Broadcast, context: &mut Context<'_>) {
        let channel = &broadcast.key.channel;
        let Some(subscription) = self
            .subscriptions
            .get(channel.as_str())
            .filter(|known| known.pending.is_none())
        else {
            return;
        };
        let is_wanted = match broadcast.body() {
            Some(Body::Message(_)) => subscription.wants(broadcast),
            // It has received its own join with the reply.
            Some(Body::Member(change)) => {
                subscription.wants_joins && change.connection() != context.connection.id()
            }
            // The reply has reported the gap at which it begins.
            _ if subscription.position == Some(broadcast.position()) => false,
            Some(Body::Branch(_)) if !subscription.needs_epoch => false,
            Some(Body::Branch(_)) => {
                return self.tell_epoch(subscription.origin, broadcast, context);
            }
            _ if broadcasts::ends_position(broadcast) => {
                return self.end_position(channel, context);
            }
            _ => false,
        };
        if is_wanted && let Some(frame) = broadcasts::frame(broadcast, self.form) {
            self.send_step(frame, context);
        }
    }

    /// Sends the retained message of a cache channel, unless the subscription is about to fetch it.
    pub(super) fn send_cached(&mut self, cached: &Broadcast, context: &mut Context<'_>) {
        let subscription = self.subscriptions.authorized(cached.key.channel.as_str());
        if let Some(subscription) = subscription.filter(|it| it.wants(cached))
            && !(subscription.ordered.as_ref()).is_some_and(|it| it.fetches(cached.position()))
            && let Some(frame) = broadcasts::cached_frame(cached, self.form)
        {
            self.send_step(frame, context);
        }
    }

    fn send_step(&mut self, frame: &SharedFrame, context: &mut Context<'_>) {
        if matches!(self.stage, session::Stage::Connected) {
            return context.deliver(frame);
        }
        context.count_delivery(frame.plain());
        self.send_push(frame.plain().clone(), context);
    }

    /// Gives a client the epoch of a branch. Nothing is lost there, so this must not cost it a
    /// publication in another channel, as a disconnect could.
    fn tell_epoch(&mut self, origin: Origin, branch: &Broadcast, context: &mut Context<'_>) {
        let (channel, position) = (&branch.key.channel, branch.position());
        if origin != Origin::Client {
            let subscribe = Some(SubscribePush {
                recoverable: true,
                positioned: true,
                epoch: position.epoch.to_string(),
                offset: position.offset.0,
                ..SubscribePush::default()
            });
            let push = Push {
                channel: channel.to_string(),
                subscribe,
                ..Push::default()
            };
            self.send_push(self.form.push(push), context);
        } else if self.library.resubscribes()
            || self.subscriptions.iter().all(|it| it.is_recoverable)
        {
            self.end_position(channel, context);
        }
    }

    /// Makes the client subscribe again.
    pub(super) fn end_position(&mut self, channel: &ChannelName, context: &mut Context<'_>) {
        self.end_subscription(
            channel,
            unsubscribe::INSUFFICIENT_STATE,
            disconnect::INSUFFICIENT_STATE,
            context,
        );
    }
}

impl SubscribeResult {
    /// The approximate size of its publications.
    pub(super) fn publication_bytes(&self) -> usize {
        let all = self.publications.iter();
        all.map(|it| it.data.len() + PUBLICATION_BYTES).sum()
    }
}

impl Subscription {
    fn wants(&self, broadcast: &Broadcast) -> bool {
        match (broadcast.body(), &self.filter) {
            (Some(Body::Message(content)), Some(filter)) => filter.matches(content),
            (body, _) => matches!(body, Some(Body::Message(_))),
        }
    }

    /// The positions between which a subscription of the server API lacks publications, if it does. The
    /// client learns the first. `included`: the steps that the result covers.
    fn lacking(
        &mut self,
        pending: &mut Pending,
        acknowledgement: Acknowledgement<'_>,
        included: &[Arc<Broadcast>],
    ) -> Option<(Position, Position)> {
        let (ordered, live) = (self.ordered.as_mut()?, acknowledgement.position?);
        let result = &mut pending.result;
        if pending.request.recover && result.recovered || !included.is_empty() {
            ordered.skip_to(included.last().map_or(live, |last| last.position()));
            return None;
        }
        let from = ordered.begin(live);
        let shown = Some(from.unwrap_or(live)).filter(|_| result.positioned);
        (result.epoch, result.offset) = shown
            .map(|it| (it.epoch.to_string(), it.offset.0))
            .unwrap_or_default();
        Some((from?, live))
    }

    /// Writes the position and the missed publications into the result, while it has room. Returns how
    /// many of the missed steps that covers.
    fn fill(
        &self,
        pending: &mut Pending,
        acknowledgement: Acknowledgement<'_>,
        missed: &[Arc<Broadcast>],
        mut room: usize,
        form: Form,
    ) -> usize {
        let Some(mut position) = acknowledgement.position else {
            return 0;
        };
        let Pending {
            request,
            result,
            recover,
            ..
        } = pending;
        result.recovered = acknowledgement.recovered == Some(true);
        if !result.recovered {
            result.publications.clear();
        } else if !result.publications.is_empty() {
            // They were gathered before, and begin at the client's own position.
            position.offset = Offset(request.offset);
        }
        if let Recover::Rewind(_) = recover {
            let latest = missed.last().map_or(position, |latest| latest.position());
            if request.offset == latest.offset.0 && request.epoch.parse() == Ok(latest.epoch) {
                (result.epoch, result.offset) = (latest.epoch.to_string(), latest.offset.0);
                result.recovered &= request.offset > 0;
                return missed.len();
            }
            result.recovered &= !missed.is_empty();
        }
        let mut included = 0;
        for broadcast in missed {
            if let Some(publication) =
                broadcasts::publication(broadcast, form).filter(|_| self.wants(broadcast))
            {
                let Some(left) = room.checked_sub(publication.data.len() + PUBLICATION_BYTES)
                else {
                    break;
                };
                room = left;
                result.publications.push(publication.clone());
            }
            // A later epoch that continues the client's one covers all its offsets.
            (position.epoch, included) = (broadcast.position().epoch, included + 1);
        }
        // A branch in a later part of the history makes the client subscribe again. If no publication
        // moves its cursor, it would ask for the same part without end.
        if let ([], [.., skipped]) = (&result.publications[..], &missed[..included]) {
            position = skipped.position();
        }
        (result.epoch, result.offset) = (position.epoch.to_string(), position.offset.0);
        included
    }
}

#[cfg(test)]
mod tests {
    use proto::channel::ChannelKey;
    use proto::content::Content;
    use proto::position::Epoch;
    use proto::publication::Publication;

    use super::super::messages::SubscribeRequest;
    use super::super::subscription::{Origin, Subscriptions};
    use super::*;

    /// The offset in the reply to a client that resumes at 10, and those of its publications.
    fn recover(missed: [Body; 2], room: usize) -> (u64, Vec<u64>) {
        let (app, channel) = ("app".parse().unwrap(), "chat".parse().unwrap());
        let key = ChannelKey { app, channel };
        let (epoch, offset) = (Epoch(7), Offset(10));
        let missed: Vec<_> = (11..)
            .zip(missed)
            .map(|(offset, body)| Arc::new(Publication::of_owner(Offset(offset), body)))
            .map(|entry| Arc::new(Broadcast::publication(key.clone(), epoch, entry)))
            .collect();
        let (mut all, request) = (Subscriptions::default(), SubscribeRequest::default());
        all.insert(key.channel.clone(), Origin::Client, None, request);
        let mut subscription = all.remove("chat").unwrap();
        let mut pending = subscription.pending.take().unwrap();
        let acknowledgement = Acknowledgement {
            channel: &key.channel,
            position: Some(Position { epoch, offset }),
            recovered: Some(true),
            is_truncated: false,
            request: None,
        };
        subscription.fill(
            &mut pending,
            acknowledgement,
            &missed,
            room,
            Form::WebSocket,
        );
        let offsets = pending.result.publications.iter().map(|it| it.offset);
        (pending.result.offset, offsets.collect())
    }

    #[test]
    fn a_reply_moves_the_cursor_past_hidden_entries_and_past_no_message() {
        let message = || Body::Message(Content::new("e", "1"));
        assert_eq!(recover([Body::Blank, Body::Blank], 100), (12, vec![]));
        assert_eq!(recover([Body::Blank, message()], 100), (10, vec![12]));
        assert_eq!(recover([Body::Blank, message()], 0), (11, vec![]));
    }
}
