//! Which signature or token, limits and user a subscription needs.

use std::sync::Arc;

use proto::channel::ChannelName;
use proto::console::Operation;
use proto::error::ErrorCode;
use proto::outcome::Outcome;
use proto::presence::User;

use super::broadcasts::{PLAIN, POSITIONED};
use super::message::ServerMessage;
use super::refusal::error;
use super::session::PusherSession;
use super::tokens::{Lease, Obstacle, Tokens};
use super::{auth, member};
use crate::access::{
    Authorization, Basis, Caller, DenyReason, Principal, Proof, Subscribe, check_info,
};
use crate::history::{InvalidRewind, Rewind};
use crate::protocol::{Action, Context, Recover, RefusedRequest, Subscription};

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
    Limited(DenyReason),
}

impl PusherSession {
    pub(super) fn subscribe(
        &mut self,
        request: Request<'_>,
        context: &mut Context<'_>,
    ) -> Result<(), Refusal> {
        let of_tokens = self.tokens.as_deref().and_then(Tokens::user_channel);
        let has_user = self.sign_in.channel().or(of_tokens).is_some();
        let channel = admit(request.channel, has_user, context)?;
        if channel.user().is_some() {
            return self.subscribe_to_user(channel, &request, context);
        }
        let is_presence = context.rules(&channel).presence.is_some();
        let authorization = authorize(&channel, &request, context)?;
        let rights = *authorization.rights();
        let recover = recover(&channel, &request, &rights)?;
        let lease = request
            .token
            .and_then(Result::ok)
            .filter(|_| rights.basis == Basis::Token);
        let encoding = if recover == Recover::No {
            PLAIN
        } else {
            POSITIONED
        };
        let subscription = Subscription {
            recover,
            ..Subscription::new(authorization, encoding)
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
        let proof = if self.sign_in.has(&channel) {
            Proof::Approval
        } else {
            Proof::None
        };
        let caller = Caller {
            proof,
            ..context.caller(Principal::Client)
        };
        let authorization = caller
            .require::<Subscribe>(&channel)
            .map_err(|rule| Refusal::Unauthorized("missing", about(&channel, rule)))?;
        recover(&channel, request, authorization.rights())?;
        let subscribed = ServerMessage::Subscribed {
            channel,
            position: None,
            recovered: None,
            is_truncated: false,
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
        let data = channel_data.filter(|data| !data.is_empty());
        let user = match (lease, data, self.sign_in.user()) {
            (Some(lease), ..) => {
                let user = lease.grant.user.as_ref();
                user.ok_or("a presence channel needs a token with a user")?
                    .clone()
            }
            // A client that has signed in need not name its user again.
            (None, None, Some(user)) => user.clone(),
            (None, data, _) => member::parse(data.unwrap_or_default())?,
        };
        let bytes = user.info.as_deref().map_or(0, str::len);
        check_info(context.connection.app(), bytes).map_err(|rule| rule.to_string())?;
        Ok(user)
    }
}

fn about(channel: &ChannelName, why: impl std::fmt::Display) -> String {
    format!("subscribing to {channel}: {why}")
}

/// Verifies the signature or the token, unless the channel is open with its past.
fn authorize(
    channel: &ChannelName,
    request: &Request<'_>,
    context: &Context<'_>,
) -> Result<Authorization<Subscribe>, Refusal> {
    let caller = context.caller(Principal::Client);
    let open = caller.require::<Subscribe>(channel).ok();
    if let Some(open) = open.clone().filter(|open| open.rights().past.is_ok()) {
        return Ok(open);
    }
    let verified = match &request.token {
        None => auth::verify_channel(
            caller.app,
            context.connection.id(),
            channel,
            request.channel_data,
            request.auth,
        )
        .map(|()| Caller {
            proof: Proof::Approval,
            ..caller
        })
        .map_err(|error| Refusal::Unauthorized(error.reason(), about(channel, error))),
        Some(Ok(lease)) => Ok(Caller {
            grant: Some(&lease.grant),
            ..caller
        }),
        Some(Err(Obstacle::Invalid(error))) => {
            Err(Refusal::Unauthorized(error.reason(), about(channel, error)))
        }
        Some(Err(obstacle)) => Err(Refusal::Forbidden(about(channel, obstacle))),
    };
    let forbidden = |rule| Refusal::Forbidden(about(channel, rule));
    verified
        .and_then(|caller| caller.require(channel).map_err(forbidden))
        .or_else(|refusal| open.ok_or(refusal))
}

/// What the client gets of the past. A cursor wins, so that a reconnect does not rewind again.
fn recover(
    channel: &ChannelName,
    request: &Request<'_>,
    rights: &Subscribe,
) -> Result<Recover, Refusal> {
    let rewind = request.rewind.transpose();
    let rewind = rewind.map_err(|invalid| Refusal::InvalidRewind(about(channel, invalid)))?;
    let Some(rewind) = rewind.filter(|_| request.recover.cursor().is_none()) else {
        return Ok(request.recover);
    };
    match rights.past {
        Ok(()) => Ok(Recover::Rewind(rewind)),
        Err(rule @ DenyReason::UserChannelPast) => {
            Err(Refusal::InvalidRewind(about(channel, rule)))
        }
        Err(rule) => Err(Refusal::Forbidden(about(channel, rule))),
    }
}

/// Checks the name of a channel, and the limits on subscriptions. The channel of its user does not count.
fn admit(name: &str, has_user: bool, context: &mut Context<'_>) -> Result<ChannelName, Refusal> {
    (context.connection.admit_subscribe(context.now)).map_err(Refusal::Limited)?;
    let bounds = &context.connection.app().bounds;
    let channel = bounds.channel(name).map_err(Refusal::InvalidChannel)?;
    if !context.is_subscribed(&channel) {
        let count = context.subscriptions.count() + usize::from(!has_user);
        (context.check_subscriptions(Principal::Client, count)).map_err(Refusal::Limited)?;
    }
    Ok(channel)
}

impl Refusal {
    /// `channel`: the name as the client wrote it. `user`: that of an expired token.
    pub(super) fn send(self, channel: String, user: Option<Arc<str>>, context: &mut Context<'_>) {
        let (mut bad_credential, mut limiter) = (None, None);
        let (kind, status, reason, message) = match self {
            Self::InvalidChannel(message) => ("InvalidChannel", 400, "invalid_channel", message),
            Self::InvalidUser(message) => ("InvalidUser", 400, "invalid_user", message),
            Self::InvalidRewind(message) => ("InvalidRewind", 400, "invalid_rewind", message),
            Self::Forbidden(message) => (
                "AuthError",
                403,
                ErrorCode::ForbiddenChannel.as_str(),
                message,
            ),
            Self::Unauthorized(label, message) => {
                bad_credential = Some(label);
                let reason = if label == "missing" {
                    ErrorCode::MissingSignature.as_str()
                } else {
                    label
                };
                ("AuthError", 401, reason, message)
            }
            Self::Limited(rule) => {
                limiter = rule.limiter();
                let is_rate = matches!(rule, DenyReason::SubscribeRate(_));
                let status = if is_rate { 429 } else { 400 };
                ("LimitReached", status, "limit_reached", rule.to_string())
            }
        };
        let outcome = Outcome::of_status(limiter.map_or(status, |_| 429), reason);
        let refused = RefusedRequest {
            channel: Some(channel.clone()),
            user,
            bad_credential,
            limiter,
            ..RefusedRequest::new(Operation::Subscribe, outcome, &message)
        };
        context.refuse(
            refused,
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
