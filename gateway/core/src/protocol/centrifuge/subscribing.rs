//! The life of a subscription: it is authorized, becomes a member, begins and ends.
//!
//! Subscriptions proceed side by side. Only a command about a channel waits until the subscription
//! to that channel has begun.

use std::time::Duration;

use bytes::Bytes;
use proto::app::centrifuge::Settings;
use proto::channel::{ChannelKind, ChannelName};
use proto::error::ErrorCode;
use proto::message::ReadFrom;
use proto::outcome::Operation;
use proto::position::{Offset, Position};
use proto::presence::{MemberKind, Promotion, User};

use super::broadcasts::{CHOSEN, JSON, PROTOBUF};
use super::codes::{Code, disconnect, error, unsubscribe};
use super::expiry::Expiry;
use super::messages::{Push, SubscribeRequest, SubscribeResult, UnsubscribePush};
use super::questions::{Answer, Ask, Continuation, Failure, Found};
use super::refusal::{self, Cause, Rejection};
use super::requests::{ProxyRequest, check_proxy_room};
use super::session::{self, Centrifuge};
use super::subscription::{Origin, Stage, Subscription};
use super::{Form, Refusal, Terms, convert};
use crate::access;
use crate::access::{Authorization, Caller, Denial, DenyReason, Principal, Proof, Subscribe};
use crate::history::Rewind;
use crate::limits::Limiter;
use crate::protocol::{self, Action, Context, Recover, RequestId};
use crate::token::Purpose;
use crate::work::NO_KEPT_BYTES;

/// How long a subscription waits for the owner of its channel. SDKs reconnect after 5 s, and a timer
/// can be a second late.
const SUBSCRIBE_TIMEOUT: Duration = Duration::from_millis(3_500);

const NO_WILDCARDS: &str = "a subscription has * in its name, which is no wildcard: it receives only what is published to exactly that name; subscribe to each channel";
const NO_JOINS: &str = "only channels with the prefix presence- have joins and leaves";

impl Centrifuge {
    pub(super) fn subscribe(
        &mut self,
        id: RequestId,
        mut request: SubscribeRequest,
        settings: &Settings,
        context: &mut Context<'_>,
    ) -> Result<(), Refusal> {
        context.connection.admit_subscribe(context.now)?;
        let channel = refusal::channel(&request.channel)?;
        // With a token, which is verified later, only the name is checked here.
        let proof = match request.token.is_empty() {
            true => Proof::None,
            false => Proof::Approval,
        };
        let decision = match self.caller(&channel, proof, context).decide(&channel) {
            Err(Denial::Refused(rule)) if rule.is_about_name() => return Err(rule.into()),
            Err(Denial::AskProxy(proxy)) => {
                check_proxy_room(context)?;
                Err(Denial::AskProxy(proxy))
            }
            decision => decision,
        };
        self.admit_subscription(&channel, &request, context)?;
        let (token, data) = (
            std::mem::take(&mut request.token),
            std::mem::take(&mut request.data),
        );
        let number = self
            .subscriptions
            .insert(channel.clone(), Origin::Client, Some(id), request);
        let started = match decision {
            _ if !token.is_empty() => {
                self.ask(
                    Ask::Token(Purpose::Subscription, token),
                    Continuation::Authorize(channel, number),
                    None,
                    context,
                );
                return Ok(());
            }
            Err(Denial::AskProxy(proxy)) => {
                let request = ProxyRequest {
                    channel: channel.as_str(),
                    data,
                    ..ProxyRequest::default()
                };
                self.ask(
                    self.ask_proxy(&proxy, request, context),
                    Continuation::Authorize(channel, number),
                    None,
                    context,
                );
                return Ok(());
            }
            Err(Denial::Refused(rule)) => Err(rule.into()),
            Ok(authorization) => {
                self.start(authorization, &Terms::default(), None, settings, context)
            }
        };
        started.unwrap_or_else(|refusal| self.fail(&channel, refusal, context));
        Ok(())
    }

    fn admit_subscription(
        &self,
        channel: &ChannelName,
        request: &SubscribeRequest,
        context: &Context<'_>,
    ) -> Result<(), Refusal> {
        if request.r#type != 0 {
            return Err(error::NOT_AVAILABLE
                .because("Dunlin has no map or shared-poll subscriptions")
                .into());
        }
        if self.subscriptions.get(channel.as_str()).is_some() {
            return Err(error::ALREADY_SUBSCRIBED.into());
        }
        Ok(self.check_count(self.subscriptions.len() + 1, context)?)
    }

    pub(super) fn check_count(
        &self,
        count: usize,
        context: &Context<'_>,
    ) -> Result<(), DenyReason> {
        context.check_subscriptions(Principal::Connected(&self.user), count)
    }

    /// The right to subscribe to a channel, without asking a proxy.
    pub(super) fn authorize(
        &self,
        name: &str,
        proof: Proof,
        context: &Context<'_>,
    ) -> Result<Authorization<Subscribe>, Refusal> {
        let channel = refusal::channel(name)?;
        Ok(self.caller(&channel, proof, context).require(&channel)?)
    }

    /// The token is verified, or the proxy or the owner has answered.
    pub(super) fn continue_subscribing(
        &mut self,
        channel: &ChannelName,
        number: u32,
        answer: &Answer,
        settings: &Settings,
        context: &mut Context<'_>,
    ) {
        let Some(subscription) = self
            .subscriptions
            .get_mut(channel)
            .filter(|known| known.number == number)
        else {
            return;
        };
        let result = match (&answer.result, &mut subscription.pending) {
            (Err(Failure::Refused(refusal)), Some(pending))
                if pending.stage == Stage::Gathering && *refusal == error::UNRECOVERABLE.into() =>
            {
                pending.recover = Recover::OptIn;
                self.advance(channel, context);
                Ok(())
            }
            (Err(failure), _) => Err(failure.refusal(error::PERMISSION_DENIED)),
            (Ok(Found::Missed(missed, end)), Some(pending)) => {
                let filter = subscription.filter.as_deref();
                let wanted = missed.iter().map(|(_, message)| message).filter(|message| {
                    filter
                        .zip(message.content())
                        .is_none_or(|(filter, content)| filter.matches(content))
                });
                let is_protobuf = self.form.is_protobuf();
                let shown =
                    wanted.filter_map(|it| convert::publication(channel, it, is_protobuf, true));
                (pending.result.publications, pending.recover) =
                    (shown.collect(), Recover::From(*end));
                self.advance(channel, context);
                Ok(())
            }
            (Ok(Found::Position(head)), Some(pending)) => {
                pending.recover = Recover::From(Position {
                    offset: Offset(pending.request.offset),
                    ..*head
                });
                self.gather(channel, context);
                Ok(())
            }
            (Ok(found), _) => self.check_terms(channel, found).and_then(|terms| {
                let authorization = self.authorize_by(channel, found, context)?;
                let options = access::options(settings, channel)?;
                let has_patterns = found.patterns().is_some();
                let expiry = Expiry::of_subscription(
                    &terms,
                    has_patterns,
                    options,
                    settings,
                    answer.now,
                    context.now,
                )?;
                if let Some(subscription) = self.subscriptions.get_mut(channel) {
                    subscription.grant = found.patterns().cloned();
                }
                self.start(authorization, &terms, expiry, settings, context)
            }),
        };
        result.unwrap_or_else(|refusal| self.fail(channel, refusal, context));
    }

    /// The right to subscribe by the token of a subscription, or by the consent of a proxy.
    pub(super) fn authorize_by(
        &self,
        channel: &ChannelName,
        found: &Found,
        context: &Context<'_>,
    ) -> Result<Authorization<Subscribe>, Refusal> {
        let caller = match found.patterns() {
            Some(grant) => Caller {
                grant: Some(grant),
                ..self.caller(channel, Proof::None, context)
            },
            None => self.caller(channel, Proof::Approval, context),
        };
        Ok(caller.require(channel)?)
    }

    /// The terms of a subscription, unless they are in a token for another.
    pub(super) fn check_terms(
        &self,
        channel: &ChannelName,
        found: &Found,
    ) -> Result<Terms, Refusal> {
        let terms = found.terms().unwrap_or_default();
        let is_for_other_channel = found.patterns().is_none() && terms.channel != channel.as_str();
        if matches!(found, Found::Grant(_)) && (is_for_other_channel || terms.user != *self.user) {
            return Err(disconnect::INVALID_TOKEN.into());
        }
        Ok(terms)
    }

    /// A subscription is authorized: decides what it gets.
    pub(super) fn start(
        &mut self,
        authorization: Authorization<Subscribe>,
        terms: &Terms,
        expiry: Option<Expiry>,
        settings: &Settings,
        context: &mut Context<'_>,
    ) -> Result<(), Refusal> {
        let (channel, rights) = (&authorization.channel().clone(), *authorization.rights());
        let (options, rules) = (access::options(settings, channel)?, context.rules(channel));
        let has_history = rules.history.publications > 0 && rights.past.is_ok();
        let has_joins = terms.option("join_leave", options.join_leave);
        let is_member = access::has_members(
            &rules,
            has_joins || terms.option("presence", options.presence),
        );
        let can_recover = self.extras.as_mut().is_none_or(|extras| {
            let at = extras.unrecoverable.iter().position(|it| it == channel);
            at.and_then(|at| extras.unrecoverable.remove(at)).is_none()
        });
        if channel.as_str().contains('*') {
            context.note(protocol::Note::NoEffect(NO_WILDCARDS));
        }
        let Some(subscription) = self.subscriptions.get_mut(channel) else {
            return Ok(());
        };
        let Some(pending) = subscription.pending.as_deref_mut() else {
            return Ok(());
        };
        let request = &mut pending.request;
        if is_member {
            access::check_info(
                context.connection.app(),
                self.info.len().max(terms.info().len()),
            )?;
        }
        if let Some(filter) = &request.tf {
            if !rights.choices.may_filter {
                return Err(
                    Refusal::from(error::BAD_REQUEST).caused_by(Cause::DenyReason(
                        DenyReason::NeedsOption("allow_tags_filter"),
                    )),
                );
            }
            filter.check()?;
            reserve(filter.bytes(), context)?;
        }
        let has = |name, is_forced, is_wanted: bool, is_allowed| {
            has_history && (terms.option(name, is_forced) || is_wanted && is_allowed)
        };
        let recoverable = has(
            "force_recovery",
            options.force_recovery,
            request.recoverable,
            rights.choices.may_recover,
        );
        let positioned = recoverable
            || has(
                "force_positioning",
                options.force_positioning,
                request.positioned,
                rights.choices.may_position,
            );
        let wants_joins = request.join_leave && rights.choices.may_see_joins;
        if request.join_leave && channel.kind() != ChannelKind::Presence {
            let request = format_args!("joins and leaves in {channel}");
            context.connection.app().note_leniency(request, NO_JOINS);
            if settings.is_plain() {
                context.note(protocol::Note::NoEffect(NO_JOINS));
            }
        }
        subscription.wants_joins = has_joins
            && (wants_joins
                || terms.option("force_push_join_leave", options.force_push_join_leave));
        (subscription.info, subscription.expiry) = (terms.info().clone(), expiry);
        subscription.is_recoverable = recoverable;
        // In cache mode any epoch recovers. Nothing repeats a subscription of the server API.
        subscription.needs_epoch = recoverable
            && !options.is_cache
            && !self.form.is_unidirectional()
            && subscription.origin != Origin::Api;
        subscription.filter = request.tf.take().map(Box::new);
        let was_recovering =
            request.recover || recoverable && options.is_cache && options.auto_cache_recover;
        let offset = Offset(request.offset);
        let locates =
            recoverable && request.recover && !options.is_cache && request.epoch.is_empty();
        pending.recover = match request.epoch.parse() {
            _ if recoverable && was_recovering && options.is_cache => {
                Recover::Rewind(Rewind::Messages(1))
            }
            Ok(epoch) if recoverable && request.recover && can_recover => {
                Recover::From(Position { epoch, offset })
            }
            _ if recoverable || positioned || subscription.ordered.is_some() => Recover::OptIn,
            _ => Recover::No,
        };
        pending.result = SubscribeResult {
            recoverable,
            positioned,
            was_recovering,
            data: terms.data().clone(),
            ..SubscribeResult::default()
        };
        (pending.is_member, pending.authorization) = (is_member, Some(authorization.clone()));
        subscription.basis = Some(rights.basis);
        pending.deadline = Some(context.now + SUBSCRIBE_TIMEOUT);
        if locates {
            pending.stage = Stage::Locating;
            let then = Continuation::Locate(channel.clone(), subscription.number);
            self.ask(Ask::Position(authorization), then, None, context);
        } else {
            self.gather(channel, context);
        }
        Ok(())
    }

    /// Reads first what the client has missed, if its SDK needs all of that in the reply.
    fn gather(&mut self, channel: &ChannelName, context: &mut Context<'_>) {
        if self.library.needs_whole_recovery()
            && let Some(Subscription {
                pending: Some(pending),
                number,
                ordered: None,
                ..
            }) = self.subscriptions.get_mut(channel)
            && let (Recover::From(cursor), Some(authorization)) =
                (pending.recover, pending.authorization.clone())
        {
            pending.stage = Stage::Gathering;
            let then = Continuation::Locate(channel.clone(), *number);
            let ask = Ask::Missed(authorization, ReadFrom::After(cursor), Offset(u64::MAX));
            return self.ask(ask, then, None, context);
        }
        self.advance(channel, context);
    }

    /// The client is a member, or a counted member has got a place in the list.
    pub(super) fn entered(
        &mut self,
        channel: &ChannelName,
        kind: MemberKind,
        context: &mut Context<'_>,
    ) {
        let Some(subscription) = self.subscriptions.get_mut(channel) else {
            return;
        };
        let is_counted = kind == MemberKind::Counted;
        let was_counted = std::mem::replace(&mut subscription.is_counted, is_counted);
        let begins_to_listen = was_counted && !is_counted && subscription.wants_joins;
        match subscription.pending.as_ref().map(|pending| pending.stage) {
            Some(Stage::Entering) => self.advance(channel, context),
            // Its list lacks the changes so far. A page asks again when it has subscribed.
            None if begins_to_listen && subscription.has_sample => {
                let (own, of_server) = (
                    unsubscribe::INSUFFICIENT_STATE,
                    disconnect::INSUFFICIENT_STATE,
                );
                self.announce_end(channel, own, of_server, context);
            }
            stage if begins_to_listen => {
                context.act(Action::Listen(channel.clone()));
                if stage.is_none() {
                    self.send_own_join(channel, context);
                }
            }
            _ => {}
        }
    }

    /// Becomes a member first, so that a client or backend that learns of the subscription finds the member.
    fn advance(&mut self, channel: &ChannelName, context: &mut Context<'_>) {
        let Some(Subscription {
            pending: Some(pending),
            info,
            filter,
            ordered,
            wants_joins,
            is_counted,
            is_recoverable,
            origin,
            ..
        }) = self.subscriptions.get_mut(channel)
        else {
            return;
        };
        let Some(authorization) = pending.authorization.clone() else {
            return;
        };
        if pending.is_member && pending.stage != Stage::Entering {
            pending.stage = Stage::Entering;
            let user = User {
                id: (*self.user).into(),
                info: convert::member_info(channel, &self.info, info),
            };
            // One that gets joins may have to subscribe again then, which must cost no message.
            let can_repeat =
                *is_recoverable && *origin == Origin::Client && self.library.resubscribes();
            let promotion = match can_repeat || !*wants_joins {
                true => Promotion::Possible,
                false => Promotion::Never,
            };
            return context.act(Action::Enter(authorization, user, promotion));
        }
        pending.stage = Stage::Subscribing;
        let is_plain = filter.is_none()
            && ordered.is_none()
            && !*wants_joins
            && matches!(self.stage, session::Stage::Connected);
        let encoding = match self.form {
            Form::WebSocket if is_plain => JSON,
            Form::WebSocketProtobuf if is_plain => PROTOBUF,
            _ => CHOSEN,
        };
        context.act(Action::Subscribe(protocol::Subscription {
            is_filtered: encoding == CHOSEN,
            is_listener: pending.is_member && *wants_joins && !*is_counted,
            recover: pending.recover,
            ..protocol::Subscription::new(authorization, encoding)
        }));
    }

    /// Ends a subscription without a word.
    pub(super) fn unsubscribe(
        &mut self,
        name: &str,
        context: &mut Context<'_>,
    ) -> Option<Subscription> {
        self.remove(name, Action::Unsubscribe, context)
    }

    fn remove(
        &mut self,
        name: &str,
        action: fn(ChannelName) -> Action,
        context: &mut Context<'_>,
    ) -> Option<Subscription> {
        let subscription = self.subscriptions.remove(name)?;
        context.release(
            subscription
                .filter
                .as_ref()
                .map_or(0, |filter| filter.bytes()),
        );
        context.act(action(subscription.channel.clone()));
        Some(subscription)
    }

    /// Ends a subscription that has begun. If the client can only repeat it by connecting again, it gets
    /// the code `of_server` for that.
    pub(super) fn end_subscription(
        &mut self,
        channel: &ChannelName,
        Code(code, reason): Code,
        of_server: Code,
        context: &mut Context<'_>,
    ) {
        if self.subscriptions.get(channel.as_str()).is_some() {
            context.note(match code == unsubscribe::INSUFFICIENT_STATE.0 {
                true => protocol::Note::Gap(channel.clone(), reason),
                false => protocol::Note::Revocation(channel.clone(), reason),
            });
        }
        self.announce_end(channel, Code(code, reason), of_server, context);
    }

    fn announce_end(
        &mut self,
        channel: &ChannelName,
        Code(code, reason): Code,
        of_server: Code,
        context: &mut Context<'_>,
    ) {
        // A new connection is another member.
        let origin = self.subscriptions.get(channel.as_str()).map(|it| it.origin);
        let is_repeated = code != unsubscribe::BY_SERVER.0
            && (origin == Some(Origin::Client) && self.library.resubscribes()
                || !channel.kind().lists_connections());
        let action = if is_repeated {
            Action::Interrupt
        } else {
            Action::Unsubscribe
        };
        match self
            .remove(channel.as_str(), action, context)
            .map(|ended| ended.origin)
        {
            Some(origin)
                if origin == Origin::Client && self.library.resubscribes()
                    || code == unsubscribe::BY_SERVER.0 =>
            {
                let unsubscribe = Some(UnsubscribePush {
                    code,
                    reason: reason.into(),
                });
                self.send_push(
                    self.form.push(Push {
                        channel: channel.to_string(),
                        unsubscribe,
                        ..Push::default()
                    }),
                    context,
                );
            }
            Some(_) => self.disconnect(of_server.into(), context),
            None => {}
        }
    }

    /// A subscription cannot begin, or its membership has ended.
    pub(super) fn fail(
        &mut self,
        channel: &ChannelName,
        refusal: Refusal,
        context: &mut Context<'_>,
    ) {
        if self.subscriptions.pending(channel.as_str()).is_none() {
            return self.end_subscription(
                channel,
                unsubscribe::INSUFFICIENT_STATE,
                disconnect::INSUFFICIENT_STATE,
                context,
            );
        }

        // The next try must not add a leave and a join to the work of an owner that is late.
        let is_late = refusal.cause == Cause::Cluster(ErrorCode::Unavailable);
        let action = if is_late {
            Action::Interrupt
        } else {
            Action::Unsubscribe
        };
        let failed = self.remove(channel.as_str(), action, context);
        let id = failed
            .as_ref()
            .and_then(|failed| failed.pending.as_ref()?.id);
        let stays = id.is_some() && matches!(refusal.rejection, Rejection::Error(_));
        let id = match &self.stage {
            session::Stage::Connecting(connecting) => {
                context.refuse(
                    refusal.describe(Operation::Subscribe, Some(channel.as_str())),
                    Bytes::new(),
                );
                Some(connecting.id)
            }
            _ => id,
        };
        self.refuse(
            id,
            Some((Operation::Subscribe, Some(channel.as_str()))),
            refusal,
            context,
        );
        if let Some(failed) = failed.filter(|_| stays) {
            self.left(failed, context);
        }
    }

    /// The owner of a channel has not answered in time.
    pub(super) fn time_out(&mut self, channel: &ChannelName, context: &mut Context<'_>) {
        self.fail(channel, ErrorCode::Unavailable.into(), context);
    }
}

/// Reserves bytes that the client has chosen.
pub(super) fn reserve(bytes: usize, context: &mut Context<'_>) -> Result<(), Refusal> {
    let is_full = || Refusal::limited(error::LIMIT_EXCEEDED, Limiter::Work, NO_KEPT_BYTES);
    context.reserve(bytes).then_some(()).ok_or_else(is_full)
}
