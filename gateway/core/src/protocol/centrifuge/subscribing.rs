//! The life of a subscription: it is authorized, becomes a member, begins and ends.
//!
//! Subscriptions proceed side by side. Only a command about a channel waits until the subscription
//! to that channel has begun.

use std::time::Duration;

use proto::app::centrifuge::{Options, Settings};
use proto::channel::{ChannelKind, ChannelName};
use proto::error::ErrorCode;
use proto::namespace::ClientHistory;
use proto::position::{Offset, Position};
use proto::presence::{INFO_BYTES_MAX, User};

use super::access::{self, Verdict};
use super::broadcasts::{CHOSEN, JSON, PROTOBUF};
use super::codes::{Code, Refusal, disconnect, error, unsubscribe};
use super::expiry::Expiry;
use super::messages::{Push, SubscribeRequest, SubscribeResult, UnsubscribePush};
use super::questions::{Answer, Ask, Found, Then};
use super::requests::ProxyRequest;
use super::session::{self, Centrifuge, ask};
use super::subscription::{Origin, Stage, Subscription};
use super::{Form, Terms, convert};
use crate::history::Rewind;
use crate::limits::Limiter;
use crate::protocol::{self, Action, Context, Metric, Recover, RequestId};
use crate::token::Purpose;

/// How long a subscription waits for the owner of its channel. SDKs reconnect after 5 s, and a timer
/// can be a second late.
const PATIENCE: Duration = Duration::from_millis(3_500);

impl Centrifuge {
    pub(super) fn subscribe(
        &mut self,
        id: RequestId,
        mut request: SubscribeRequest,
        settings: &Settings,
        context: &mut Context<'_>,
    ) -> Result<(), Refusal> {
        let admitted = self.admit_subscription(&request, settings, context);
        let (channel, options) = admitted.inspect_err(|refusal| {
            context.count(Metric::SubscriptionRefused(refusal.outcome()));
            refusal.note_subscribe(&request.channel, context);
        })?;
        let (token, data) = (
            std::mem::take(&mut request.token),
            std::mem::take(&mut request.data),
        );
        let number = self
            .subscriptions
            .insert(channel.clone(), Origin::Client, Some(id), request);
        let question = match access::subscription(settings, options, &channel, &self.user) {
            _ if !token.is_empty() => Ask::Token(Purpose::Subscription, token),
            Verdict::Ask(proxy) if !self.is_named(&channel) => self.ask_proxy(
                proxy,
                ProxyRequest {
                    channel: channel.as_str(),
                    data,
                    ..ProxyRequest::default()
                },
                context,
            ),
            verdict => {
                let is_allowed = verdict == Verdict::Allowed || self.is_named(&channel);
                let started = match is_allowed {
                    true => self.start(&channel, options, &Terms::default(), None, context),
                    false => Err(error::PERMISSION_DENIED.into()),
                };
                if let Some(subscription) = self.subscriptions.get_mut(&channel) {
                    subscription.is_named = verdict != Verdict::Allowed;
                }
                started.unwrap_or_else(|refusal| self.fail(&channel, &refusal, context));
                return Ok(());
            }
        };
        ask(question, Then::Authorize(channel, number), None, context);
        Ok(())
    }

    fn admit_subscription<'a>(
        &self,
        request: &SubscribeRequest,
        settings: &'a Settings,
        context: &mut Context<'_>,
    ) -> Result<(ChannelName, &'a Options), Refusal> {
        if context.connection.admit_subscribe(context.now).is_err() {
            context.count(Metric::Limited(Limiter::Subscribe));
            return Err(error::TOO_MANY_REQUESTS.into());
        }
        let (channel, options) = access::channel_of_client(settings, &request.channel)?;
        if request.r#type != 0 {
            return Err(error::NOT_AVAILABLE
                .because("Dunlin has no map or shared-poll subscriptions")
                .into());
        }
        if self.subscriptions.get(channel.as_str()).is_some() {
            return Err(error::ALREADY_SUBSCRIBED.into());
        }
        if self.subscriptions.len() >= settings.channels_max {
            context.count(Metric::Limited(Limiter::Subscriptions));
            return Err(error::LIMIT_EXCEEDED.into());
        }
        Ok((channel, options))
    }

    /// The token is verified, the proxy has answered, or the position is known.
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
            (Err(failure), _) => Err(failure.refusal(error::PERMISSION_DENIED)),
            (Ok(Found::Position(head)), Some(pending)) => {
                pending.recover = Recover::From(Position {
                    offset: Offset(pending.request.offset),
                    ..*head
                });
                self.advance(channel, context);
                Ok(())
            }
            (Ok(found), _) => self.check_terms(channel, found).and_then(|terms| {
                let (_, options) = access::channel(settings, channel.as_str())?;
                let expiry =
                    Expiry::of_subscription(&terms, answer.now, options, settings, context.now)?;
                self.start(channel, options, &terms, expiry, context)
            }),
        };
        result.unwrap_or_else(|refusal| self.fail(channel, &refusal, context));
    }

    /// The terms of a subscription, unless they are in a token for another.
    pub(super) fn check_terms(
        &self,
        channel: &ChannelName,
        found: &Found,
    ) -> Result<Terms, Refusal> {
        let terms = found.terms().unwrap_or_default();
        if matches!(found, Found::Grant(_))
            && (terms.channel != channel.as_str() || terms.user != *self.user)
        {
            return Err(disconnect::INVALID_TOKEN.into());
        }
        Ok(terms)
    }

    /// A subscription is authorized: decides what it gets.
    pub(super) fn start(
        &mut self,
        channel: &ChannelName,
        options: &Options,
        terms: &Terms,
        expiry: Option<Expiry>,
        context: &mut Context<'_>,
    ) -> Result<(), Refusal> {
        let (rules, is_anonymous) = (context.rules(channel), self.user.is_empty());
        let Some(subscription) = self.subscriptions.get_mut(channel) else {
            return Ok(());
        };
        let Some(pending) = subscription.pending.as_deref_mut() else {
            return Ok(());
        };
        let request = &mut pending.request;
        if request
            .tf
            .as_ref()
            .is_some_and(|filter| !options.allow_tags_filter || !filter.is_valid())
        {
            return Err(error::BAD_REQUEST.into());
        }
        if is_anonymous && channel.kind() == ChannelKind::Presence {
            return Err(error::PERMISSION_DENIED
                .because("a presence- channel needs a user")
                .into());
        }
        if terms.info().len() > INFO_BYTES_MAX {
            return Err(error::BAD_REQUEST
                .because(format!("info has more than {INFO_BYTES_MAX} bytes"))
                .into());
        }
        let has_history =
            rules.history.publications > 0 && rules.client_history == ClientHistory::All;
        let may_read = options.history.allows(is_anonymous, true);
        let has = |name, is_forced, is_wanted: bool, is_allowed| {
            has_history && (terms.option(name, is_forced) || is_wanted && (is_allowed || may_read))
        };
        let recoverable = has(
            "force_recovery",
            options.force_recovery,
            request.recoverable,
            options.allow_recovery,
        );
        let positioned = recoverable
            || has(
                "force_positioning",
                options.force_positioning,
                request.positioned,
                options.allow_positioning,
            );
        let has_joins = terms.option("join_leave", options.join_leave);
        let wants_joins = request.join_leave && options.read_presence.allows(is_anonymous, true);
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
            Ok(epoch) if recoverable && request.recover => {
                Recover::From(Position { epoch, offset })
            }
            _ if recoverable || positioned => Recover::OptIn,
            _ => Recover::No,
        };
        pending.result = SubscribeResult {
            recoverable,
            positioned,
            was_recovering,
            data: terms.data().clone(),
            ..SubscribeResult::default()
        };
        pending.is_member = access::has_members(
            &rules,
            has_joins || terms.option("presence", options.presence),
        );
        pending.deadline = Some(context.now + PATIENCE);
        if locates {
            pending.stage = Stage::Locating;
            let key = context.connection.key(channel.clone());
            ask(
                Ask::Position(key),
                Then::Locate(channel.clone(), subscription.number),
                None,
                context,
            );
        } else {
            self.advance(channel, context);
        }
        Ok(())
    }

    /// The owner has confirmed a membership.
    pub(super) fn entered(&mut self, channel: &ChannelName, context: &mut Context<'_>) {
        let pending = self
            .subscriptions
            .get(channel.as_str())
            .and_then(|known| known.pending.as_ref());
        if pending.is_some_and(|pending| pending.stage == Stage::Entering) {
            self.advance(channel, context);
        }
    }

    /// Becomes a member first, so that a client or backend that learns of the subscription finds the member.
    fn advance(&mut self, channel: &ChannelName, context: &mut Context<'_>) {
        let Some(Subscription {
            pending: Some(pending),
            info,
            filter,
            wants_joins,
            ..
        }) = self.subscriptions.get_mut(channel)
        else {
            return;
        };
        if pending.is_member && pending.stage != Stage::Entering {
            pending.stage = Stage::Entering;
            let user = User {
                id: (*self.user).into(),
                info: convert::member_info(channel, &self.info, info),
            };
            return context.act(Action::Enter(channel.clone(), user));
        }
        pending.stage = Stage::Subscribing;
        let is_plain =
            filter.is_none() && !*wants_joins && matches!(self.stage, session::Stage::Connected);
        let encoding = match self.form {
            Form::WebSocket if is_plain => JSON,
            Form::WebSocketProtobuf if is_plain => PROTOBUF,
            _ => CHOSEN,
        };
        context.act(Action::Subscribe(protocol::Subscription {
            is_filtered: encoding == CHOSEN,
            recover: pending.recover,
            ..protocol::Subscription::new(channel.clone(), encoding)
        }));
    }

    /// Ends a subscription without a word.
    pub(super) fn unsubscribe(
        &mut self,
        name: &str,
        context: &mut Context<'_>,
    ) -> Option<Subscription> {
        let subscription = self.subscriptions.remove(name)?;
        context.act(Action::Unsubscribe(subscription.channel.clone()));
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
            context.note(protocol::Note::Revocation(channel.clone(), reason));
        }
        match self
            .unsubscribe(channel.as_str(), context)
            .map(|ended| ended.origin)
        {
            Some(origin)
                if origin == Origin::Client && self.resubscribes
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
        refusal: &Refusal,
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
        context.count(Metric::SubscriptionRefused(refusal.outcome()));
        refusal.note_subscribe(channel.as_str(), context);
        let id = self
            .unsubscribe(channel.as_str(), context)
            .and_then(|failed| failed.pending?.id);
        let id = match &self.stage {
            session::Stage::Connecting(connecting) => Some(connecting.id),
            _ => id,
        };
        self.refuse(id, refusal.clone(), context);
    }

    /// The owner of a channel has not answered in time.
    pub(super) fn time_out(&mut self, channel: &ChannelName, context: &mut Context<'_>) {
        self.fail(
            channel,
            &Refusal::Error(ErrorCode::Unavailable.into()),
            context,
        );
    }
}
