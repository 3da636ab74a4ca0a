//! Which signature or token, limits and user a subscription needs.

use std::sync::Arc;

use proto::channel::{ChannelKind, ChannelName};
use proto::console::Operation;
use proto::error::ErrorCode;
use proto::outcome::Outcome;
use proto::presence::User;

use super::broadcasts::{PLAIN, POSITIONED};
use super::message::ServerMessage;
use super::refusal::error;
use super::session::PusherSession;
use super::tokens::{Lease, Obstacle};
use super::{auth, member};
use crate::history::{self, InvalidRewind, Rewind};
use crate::limits::Limiter;
use crate::protocol::{Action, Context, Metric, Recover, Subscription};

/// A `pusher:subscribe`.
pub(super) struct Request<'a> {
    pub(super) channel: &'a str,
    pub(super) auth: Option<&'a str>,
    pub(super) channel_data: Option<&'a str>,
    /// The result for `auth`, if that is a token.
    pub(super) token: Option<Result<Lease, Obstacle>>,
    pub(super) recover: Recover,
    pub(super) rewind: Option<Result<Rewind, InvalidRewind>>,
}

/// Why a subscription is refused.
pub(super) enum Refusal {
    InvalidChannel(String),
    InvalidUser(String),
    InvalidRewind(String),
    /// With the label of the metric.
    Unauthorized(&'static str, String),
    Forbidden(String),
    Limited(Limiter, String),
}

impl PusherSession {
    pub(super) fn subscribe(
        &mut self,
        request: Request<'_>,
        context: &mut Context<'_>,
    ) -> Result<(), Refusal> {
        let channel = admit(request.channel, context)?;
        let rules = context.rules(&channel);
        let (access, is_presence) = (rules.access, rules.presence.is_some());
        if access == ChannelKind::User {
            return self.subscribe_to_user(channel, &request, context);
        }
        let app = context.connection.app();
        let proof = match app.is_open(&channel) {
            false => Some(authorize(&channel, &request, context)?),
            true if app.is_past_open(&channel) => None,
            // Only the past of this channel needs a signature or a token.
            true => authorize(&channel, &request, context).ok(),
        };
        let (is_signed, lease) = (proof.is_some(), proof.flatten());
        self.sign_in.is_authenticated |= is_signed;
        let recover = match recover(&channel, &request, context)? {
            recover if is_signed || app.is_past_open(&channel) => recover,
            Recover::From(_) => Recover::Forbidden,
            Recover::Rewind(_) => {
                return Err(Refusal::Forbidden(about(&channel, history::NEEDS_TOKEN)));
            }
            recover => recover,
        };
        let encoding = if recover == Recover::No {
            PLAIN
        } else {
            POSITIONED
        };
        let subscription = Subscription {
            recover,
            ..Subscription::new(channel.clone(), encoding)
        };
        let is_new = !context.is_subscribed(&channel);
        if !is_presence {
            context.act(Action::Subscribe(subscription));
        } else if is_new {
            let user = self.member(request.channel_data, lease.as_ref(), context);
            let user = user.map_err(|why| Refusal::InvalidUser(about(&channel, why)))?;
            self.users.insert(channel.clone(), Arc::clone(&user.id));
            context.act(Action::Join(subscription, user));
        } else {
            context
                .send(error(None, format!("Existing subscription to channel {channel}")).frame());
        }
        match (&mut self.tokens, lease) {
            (Some(tokens), Some(lease)) if is_new => tokens.open(channel, lease),
            (Some(tokens), None) => tokens.close(&channel),
            _ => {}
        }
        Ok(())
    }

    /// The sign-in has subscribed the client already.
    fn subscribe_to_user(
        &self,
        channel: ChannelName,
        request: &Request<'_>,
        context: &mut Context<'_>,
    ) -> Result<(), Refusal> {
        if !self.sign_in.has(&channel) {
            let message = about(&channel, "sign in as this user first");
            return Err(Refusal::Unauthorized("missing", message));
        }
        recover(&channel, request, context)?;
        let subscribed = ServerMessage::Subscribed {
            channel,
            position: None,
            recovered: None,
        };
        context.send(subscribed.frame());
        Ok(())
    }

    /// The user as which the client joins a presence channel. With a token, nothing has signed
    /// `channel_data`.
    fn member(
        &self,
        channel_data: Option<&str>,
        lease: Option<&Lease>,
        context: &Context<'_>,
    ) -> Result<User, String> {
        let info_bytes_max = context.connection.app().bounds.user_info_bytes_max;
        let data = channel_data.filter(|data| !data.is_empty());
        let user = match (lease, data, self.sign_in.user()) {
            (Some(lease), ..) => {
                let user = lease.grant.user.as_ref();
                user.ok_or("a presence channel needs a token with a user")?
            }
            // A client that has signed in need not name its user again.
            (None, None, Some(user)) => user,
            (None, data, _) => return member::parse(data.unwrap_or_default(), info_bytes_max),
        };
        member::check_info(user, info_bytes_max).map(|()| user.clone())
    }
}

fn about(channel: &ChannelName, why: impl std::fmt::Display) -> String {
    format!("subscribing to {channel}: {why}")
}

/// Checks the signature or the token. Returns the token.
fn authorize(
    channel: &ChannelName,
    request: &Request<'_>,
    context: &Context<'_>,
) -> Result<Option<Lease>, Refusal> {
    match &request.token {
        None => {
            let (app, id) = (context.connection.app(), context.connection.id());
            auth::verify_channel(app, id, channel, request.channel_data, request.auth)
                .map(|()| None)
                .map_err(|error| Refusal::Unauthorized(error.reason(), about(channel, error)))
        }
        Some(Ok(lease)) if lease.grant.may_subscribe(channel) => Ok(Some(lease.clone())),
        Some(Ok(_)) => {
            let why = "this token may not subscribe to this channel";
            Err(Refusal::Forbidden(about(channel, why)))
        }
        Some(Err(Obstacle::Invalid(error))) => {
            Err(Refusal::Unauthorized(error.reason(), about(channel, error)))
        }
        Some(Err(obstacle)) => Err(Refusal::Forbidden(about(channel, obstacle))),
    }
}

/// What the client gets of the past. A cursor wins, so that a reconnect does not rewind again.
fn recover(
    channel: &ChannelName,
    request: &Request<'_>,
    context: &Context<'_>,
) -> Result<Recover, Refusal> {
    let rewind = request.rewind.transpose();
    let rewind = rewind.map_err(|invalid| Refusal::InvalidRewind(about(channel, invalid)))?;
    let Some(rewind) = rewind.filter(|_| request.recover.cursor().is_none()) else {
        return Ok(request.recover);
    };
    match history::check_rewind(&context.rules(channel)) {
        Ok(()) => Ok(Recover::Rewind(rewind)),
        Err((ErrorCode::ForbiddenHistory, why)) => Err(Refusal::Forbidden(about(channel, why))),
        Err((_, why)) => Err(Refusal::InvalidRewind(about(channel, why))),
    }
}

/// Checks the name of a channel, and the limits on subscriptions.
fn admit(name: &str, context: &mut Context<'_>) -> Result<ChannelName, Refusal> {
    if let Err(per_s) = context.connection.admit_subscribe(context.now) {
        let message =
            format!("a connection may subscribe {per_s} times per second; try again later");
        return Err(Refusal::Limited(Limiter::Subscribe, message));
    }
    let bounds = &context.connection.app().bounds;
    let channel = bounds.channel(name).map_err(Refusal::InvalidChannel)?;
    let most = context.limits.subscriptions_max;
    if context.subscriptions.count() >= most as usize && !context.is_subscribed(&channel) {
        let message = format!("a connection may have {most} subscriptions; unsubscribe from some");
        return Err(Refusal::Limited(Limiter::Subscriptions, message));
    }
    Ok(channel)
}

impl Refusal {
    /// Sends and counts the refusal. `channel`: the name as the client wrote it.
    pub(super) fn send(self, channel: String, context: &mut Context<'_>) {
        let is_limit = matches!(self, Self::Limited(..));
        let reason = match self {
            Self::InvalidChannel(_) => "invalid_channel",
            Self::InvalidUser(_) => "invalid_user",
            Self::InvalidRewind(_) => "invalid_rewind",
            Self::Unauthorized("missing", _) => ErrorCode::MissingSignature.as_str(),
            Self::Unauthorized(reason, _) => reason,
            Self::Forbidden(_) => ErrorCode::ForbiddenChannel.as_str(),
            Self::Limited(..) => "limit_reached",
        };
        let (kind, status, message) = match self {
            Self::InvalidChannel(message) => ("InvalidChannel", 400, message),
            Self::InvalidUser(message) => ("InvalidUser", 400, message),
            Self::InvalidRewind(message) => ("InvalidRewind", 400, message),
            Self::Forbidden(message) => ("AuthError", 403, message),
            Self::Unauthorized(reason, message) => {
                context.count(Metric::AuthFailed(reason));
                ("AuthError", 401, message)
            }
            Self::Limited(limiter, message) => {
                context.count(Metric::Limited(limiter));
                let status = if limiter == Limiter::Subscribe {
                    429
                } else {
                    400
                };
                ("LimitReached", status, message)
            }
        };
        let outcome = Outcome::of_status(if is_limit { 429 } else { status }, kind);
        context.count(Metric::SubscriptionRefused(outcome));
        context.note_refusal(Operation::Subscribe, Some(&channel), reason, &message);
        context.send(
            ServerMessage::SubscriptionRefused {
                channel,
                kind,
                message,
                status,
            }
            .frame(),
        );
    }
}
