//! Subscriptions that the server API begins and ends.
//!
//! An order and the publications after it travel in different channels, so either can arrive first.
//! Therefore the order names the position that its channel had. A subscription that begins later
//! fetches the publications in between, and holds newer ones back meanwhile. One that should end waits
//! until it has passed the position of that order.
//!
//! A subscription that the client has asked for at the same moment takes the position of the order. If
//! it has received later publications by then, the earlier ones cannot follow, and it gets a gap.

use std::collections::VecDeque;
use std::sync::Arc;

use proto::app::centrifuge::Settings;
use proto::channel::ChannelName;
use proto::message::ReadFrom;
use proto::position::{Offset, Position};
use proto::publication::{Body, Publication};
use proto::time::UnixTime;

use super::broadcasts::CHOSEN;
use super::codes::{disconnect, error, unsubscribe};
use super::expiry::Expiry;
use super::messages::SubscribeRequest;
use super::questions::{Answer, Ask, Continuation, Found, MISSED_BYTES_MAX};
use super::session::Centrifuge;
use super::subscription::{Origin, Stage, Subscription};
use super::{Refusal, Terms};
use crate::access;
use crate::access::{Authorization, Proof, Subscribe};
use crate::broadcast::{Broadcast, Content};
use crate::hub::Span;
use crate::protocol::{Action, Context, Recover};

/// Most orders that wait in one subscription.
const WAITING_MAX: usize = 1_024;
/// Most ended subscriptions whose last position a connection remembers.
const ENDED_MAX: usize = 16;

/// An order about one channel. Before format 3 it has no position.
#[derive(Debug)]
pub(super) enum Change {
    Begin(Option<Position>, Box<Beginning>),
    End(Option<Position>),
    /// An end for all channels. Its sender does not know them, so the receiver asks for the position.
    EndOfAll,
}

#[derive(Debug)]
pub(super) struct Beginning {
    pub(super) terms: Terms,
    pub(super) request: SubscribeRequest,
    pub(super) ordered_at: UnixTime,
}

/// What such a subscription has in addition.
#[derive(Debug)]
pub(super) struct Ordered {
    /// The client has got everything up to here. Until it begins: the position of its order.
    passed: Option<Position>,
    /// Set while the first publications are fetched.
    catch_up: Option<CatchUp>,
    waiting: VecDeque<Change>,
}

#[derive(Debug)]
struct CatchUp {
    /// The position after which the worker delivers.
    until: Position,
    held: Vec<(Position, Arc<Publication>)>,
    held_bytes: usize,
    /// What the subscription had been given before the order arrived, if it had begun.
    given: Option<Span>,
}

impl CatchUp {
    fn new(until: Position, given: Option<Span>) -> Self {
        Self {
            until,
            held: Vec::new(),
            held_bytes: 0,
            given,
        }
    }
}

impl Ordered {
    fn new(passed: Option<Position>, waiting: VecDeque<Change>) -> Box<Self> {
        Box::new(Self {
            passed,
            catch_up: None,
            waiting,
        })
    }

    /// The worker delivers what follows `live`. Returns the position of the order, if it is earlier.
    pub(super) fn begin(&mut self, live: Position) -> Option<Position> {
        let is_earlier = |from: &Position| from.epoch != live.epoch || from.offset < live.offset;
        let from = self.passed.filter(is_earlier);
        self.passed = from.or(Some(live));
        self.catch_up = from.map(|_| CatchUp::new(live, None));
        from
    }

    /// Whether a publication is among those that it is fetching.
    pub(super) fn fetches(&self, at: Position) -> bool {
        self.catch_up.is_some() && self.passed.is_some_and(|it| it.offset < at.offset)
    }

    /// The client has its own position, or its reply has included steps up to this one.
    pub(super) fn skip_to(&mut self, position: Position) {
        self.passed = Some(position);
    }

    fn may_end(&self, at: Option<Position>) -> bool {
        let is_live = self.catch_up.is_none();
        match (self.passed, at) {
            (Some(passed), Some(at)) if passed.epoch == at.epoch => passed.offset >= at.offset,
            _ => is_live,
        }
    }
}

impl Centrifuge {
    /// Performs an order, after the earlier ones about its channel.
    pub(super) fn change(
        &mut self,
        channel: &ChannelName,
        change: Change,
        settings: &Settings,
        context: &mut Context<'_>,
    ) -> Result<(), Refusal> {
        let Some(subscription) = self.subscriptions.get_mut(channel) else {
            return match change {
                Change::Begin(from, beginning) => {
                    self.begin_ordered(channel, from, *beginning, settings, context)
                }
                Change::End(_) | Change::EndOfAll => Ok(()),
            };
        };
        match (&mut subscription.ordered, change) {
            (Some(ordered), _) if ordered.waiting.len() == WAITING_MAX => {
                return Err(disconnect::INSUFFICIENT_STATE.into());
            }
            (Some(ordered), change) => {
                let needs_position = matches!(change, Change::EndOfAll);
                ordered.waiting.push_back(change);
                if needs_position {
                    let then = Continuation::End(channel.clone(), subscription.number);
                    let authorization = self.authorize(channel.as_str(), Proof::Order, context)?;
                    self.ask(Ask::Position(authorization), then, None, context);
                }
                self.pass(channel, None, context);
            }
            (none, change @ Change::Begin(from, _)) => match &mut subscription.pending {
                // The client's own request takes the place of the order, unless it is refused.
                Some(pending) => {
                    *none = Some(Ordered::new(from, [change].into()));
                    if pending.recover == Recover::No {
                        pending.recover = Recover::OptIn;
                    }
                    if pending.stage == Stage::Subscribing {
                        context.act(Action::Filter(channel.clone(), CHOSEN));
                    }
                }
                None => return from.map_or(Ok(()), |from| self.move_back(channel, from, context)),
            },
            (None, _) if subscription.pending.is_some() => {
                self.fail(channel, error::PERMISSION_DENIED.into(), context);
            }
            (None, _) => self.end_by_order(channel, context),
        }
        Ok(())
    }

    /// Gives a subscription that has begun the position of an order, if that is earlier.
    fn move_back(
        &mut self,
        channel: &ChannelName,
        from: Position,
        context: &mut Context<'_>,
    ) -> Result<(), Refusal> {
        let given = context
            .subscriptions
            .span(&context.connection.key(channel.clone()));
        let given = given.filter(|it| from.offset < it.after.offset);
        let Some((given, subscription)) = given.zip(self.subscriptions.get_mut(channel)) else {
            return Ok(());
        };
        let mut ordered = Ordered::new(Some(from), VecDeque::new());
        ordered.catch_up = Some(CatchUp::new(given.until, Some(given)));
        subscription.ordered = Some(ordered);
        let number = subscription.number;
        context.act(Action::Filter(channel.clone(), CHOSEN));
        let authorization = self.authorize(channel.as_str(), Proof::Order, context)?;
        self.catch_up(authorization, number, from, given.after, context);
        Ok(())
    }

    fn begin_ordered(
        &mut self,
        channel: &ChannelName,
        from: Option<Position>,
        beginning: Beginning,
        settings: &Settings,
        context: &mut Context<'_>,
    ) -> Result<(), Refusal> {
        self.check_count(self.subscriptions.len() + 1, context)
            .map_err(|_| disconnect::CHANNEL_LIMIT)?;
        let Beginning {
            terms,
            request,
            ordered_at,
        } = beginning;
        let authorization = self.authorize(channel.as_str(), Proof::Order, context)?;
        let options = access::options(settings, channel)?;
        let expiry =
            Expiry::of_subscription(&terms, false, options, settings, ordered_at, context.now)?;
        // The last subscription may have got publications before the order that ended it.
        let mut ended = self.extras.iter().flat_map(|extras| &extras.ended);
        let passed = ended.find(|(name, _)| name == channel).map(|(_, at)| *at);
        let from = from.map(|from| {
            let is_later = |at: &Position| at.epoch == from.epoch && at.offset > from.offset;
            passed.filter(is_later).unwrap_or(from)
        });
        self.subscriptions
            .insert(channel.clone(), Origin::Api, None, request);
        if let Some(subscription) = self.subscriptions.get_mut(channel) {
            subscription.ordered = Some(Ordered::new(from, VecDeque::new()));
        }
        self.start(authorization, &terms, expiry, settings, context)
    }

    /// Asks for the publications between the order and the beginning of its subscription.
    pub(super) fn catch_up(
        &self,
        authorization: Authorization<Subscribe>,
        number: u32,
        from: Position,
        until: Position,
        context: &mut Context<'_>,
    ) {
        let then = Continuation::CatchUp(authorization.channel().clone(), number);
        let ask = Ask::Missed(authorization, ReadFrom::Delivered(from), until.offset);
        self.ask(ask, then, None, context);
    }

    /// The owner has answered that question.
    pub(super) fn caught_up(
        &mut self,
        channel: &ChannelName,
        number: u32,
        answer: &Answer,
        context: &mut Context<'_>,
    ) {
        let Some(catch_up) = self
            .ordered(channel, number)
            .and_then(|it| it.catch_up.as_mut())
        else {
            return;
        };
        let Ok(Found::Missed(missed, _)) = &answer.result else {
            return self.give_up(channel, context);
        };
        let (until, held) = (catch_up.until, std::mem::take(&mut catch_up.held));
        let last = catch_up.given.map_or(until, |given| given.after).offset;
        let missed = missed.iter().filter(|(at, _)| at.offset <= last);
        if catch_up.given.is_some_and(|given| !given.is_empty) && missed.clone().next().is_some() {
            return self.give_up(channel, context);
        }
        for (at, publication) in missed.chain(&held) {
            // The answer has only messages, and an order may name one of the other entries.
            let offset = Offset(at.offset.0.saturating_sub(1));
            self.pass(channel, Some(Position { offset, ..*at }), context);
            if self.ordered(channel, number).is_none() {
                return;
            }
            let key = context.connection.key(channel.clone());
            let step = Broadcast::publication(key, at.epoch, Arc::clone(publication));
            let step = step.under(&context.rules(channel));
            self.deliver(&step, context);
        }
        if let Some(ordered) = self.ordered(channel, number) {
            ordered.catch_up = None;
            self.pass(
                channel,
                Some(held.last().map_or(until, |(at, _)| *at)),
                context,
            );
        }
    }

    /// Ends a subscription that cannot get its first publications. If the client has a position after
    /// them, a recovery from there would hide the gap.
    fn give_up(&mut self, channel: &ChannelName, context: &mut Context<'_>) {
        let subscription = self.subscriptions.get(channel.as_str());
        let given = subscription.and_then(|it| it.ordered.as_ref()?.catch_up.as_ref()?.given);
        if given.is_some() {
            let unrecoverable = &mut self.extras.get_or_insert_default().unrecoverable;
            unrecoverable.truncate(ENDED_MAX - 1);
            unrecoverable.push_front(channel.clone());
        }
        self.end_position(channel, context);
    }

    /// The owner has told the position for the first [`Change::EndOfAll`], or has failed to.
    pub(super) fn end_located(
        &mut self,
        channel: &ChannelName,
        number: u32,
        answer: &Answer,
        context: &mut Context<'_>,
    ) {
        let mut waiting = self
            .ordered(channel, number)
            .into_iter()
            .flat_map(|it| &mut it.waiting);
        if let Some(change) = waiting.find(|change| matches!(change, Change::EndOfAll)) {
            *change = Change::End(match answer.result {
                Ok(Found::Position(at)) => Some(at),
                _ => None,
            });
            self.pass(channel, None, context);
        }
    }

    /// Handles a step that the worker delivers in the channel of any subscription.
    pub(super) fn step(&mut self, broadcast: &Broadcast, context: &mut Context<'_>) {
        let (channel, position) = (&broadcast.key.channel, broadcast.position());
        let subscription = self.subscriptions.get_mut(channel);
        let Some(ordered) = subscription.and_then(|known| known.ordered.as_mut()) else {
            return self.deliver(broadcast, context);
        };
        match (&mut ordered.catch_up, &broadcast.content) {
            (Some(catch_up), _) if catch_up.held_bytes > MISSED_BYTES_MAX => {
                self.give_up(channel, context)
            }
            (Some(catch_up), Content::Publication(publication)) => {
                catch_up.held_bytes += publication.bytes();
                catch_up.held.push((position, Arc::clone(publication)));
            }
            (None, Content::Publication(_)) => {
                self.deliver(broadcast, context);
                self.pass(channel, Some(position), context);
            }
            _ => self.deliver(broadcast, context),
        }
    }

    /// The worker has left out a publication that excludes this client.
    pub(super) fn advanced(
        &mut self,
        channel: &ChannelName,
        position: Position,
        context: &mut Context<'_>,
    ) {
        let blank = Publication::of_owner(position.offset, Body::Blank);
        let key = context.connection.key(channel.clone());
        self.step(
            &Broadcast::publication(key, position.epoch, blank.into()),
            context,
        );
    }

    /// Notes a position that a subscription has passed, and ends it if an order waits for that.
    pub(super) fn pass(
        &mut self,
        channel: &ChannelName,
        position: Option<Position>,
        context: &mut Context<'_>,
    ) {
        let subscription = self.subscriptions.get_mut(channel);
        let begun = subscription.filter(|known| known.pending.is_none());
        let Some(ordered) = begun.and_then(|known| known.ordered.as_mut()) else {
            return;
        };
        ordered.passed = position.or(ordered.passed);
        while let Some(Change::Begin(..)) = ordered.waiting.front() {
            ordered.waiting.pop_front();
        }
        if matches!(ordered.waiting.front(), Some(Change::End(at)) if ordered.may_end(*at)) {
            let (later, passed) = (std::mem::take(&mut ordered.waiting), ordered.passed);
            let ended = &mut self.extras.get_or_insert_default().ended;
            ended.retain(|(name, _)| name != channel);
            ended.truncate(ENDED_MAX - 1);
            passed
                .into_iter()
                .for_each(|at| ended.push_front((channel.clone(), at)));
            self.end_by_order(channel, context);
            self.change_all(channel, later, context);
        }
    }

    /// The client has ended a subscription, or its request is refused. Later orders about its channel still hold.
    pub(super) fn left(&mut self, ended: Subscription, context: &mut Context<'_>) {
        if let Some(ordered) = ended.ordered {
            self.change_all(&ended.channel, ordered.waiting, context);
        }
    }

    fn change_all(
        &mut self,
        channel: &ChannelName,
        changes: VecDeque<Change>,
        context: &mut Context<'_>,
    ) {
        self.attempt(context, |session, settings, context| {
            let mut changes = changes.into_iter();
            changes.try_for_each(|change| session.change(channel, change, settings, context))
        });
    }

    fn end_by_order(&mut self, channel: &ChannelName, context: &mut Context<'_>) {
        self.end_subscription(
            channel,
            unsubscribe::BY_SERVER,
            disconnect::FORCE_RECONNECT,
            context,
        );
    }

    fn ordered(&mut self, channel: &ChannelName, number: u32) -> Option<&mut Ordered> {
        let subscription = self.subscriptions.get_mut(channel);
        subscription
            .filter(|known| known.number == number)?
            .ordered
            .as_deref_mut()
    }
}
