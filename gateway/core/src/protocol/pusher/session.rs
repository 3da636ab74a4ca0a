//! The session rules of the Pusher protocol: its commands, its users and its timers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use proto::channel::ChannelName;
use proto::console::Operation;
use proto::outcome::Outcome;
use proto::time::Timestamp;

use super::broadcasts::{PLAIN, WATCHED};
use super::member::SignsIn;
use super::message::{ClientEvent, Command, Malformed, ServerMessage};
use super::refusal::{error, not_entered, not_published};
use super::sign_in::{self, SignIn, Started};
use super::tokens::{Lease, Obstacle, Tokens};
use super::{MESSAGE_REJECTED, close, decode, member, subscribing};
use crate::access::{Caller, Principal, Proof};
use crate::protocol::keepalive::Keepalive;
use crate::protocol::{
    Acknowledgement, Action, Activity, Close, CloseReason, Context, Farewell, Frame, Metric, Note,
    Notice, Profile, RefusedRequest, Session, Subscription,
};
use crate::token::{self, Verified};
use crate::watchlist::WATCHED_MAX;

/// Pusher's code for a watchlist that is too long.
const WATCHLIST_LIMIT: u16 = 4302;

/// The users and the timers of one connection.
#[derive(Debug, Default)]
pub(super) struct PusherSession {
    /// The client's user in each presence channel that it has subscribed to.
    pub(super) users: BTreeMap<ChannelName, Arc<str>>,
    pub(super) sign_in: SignIn,
    /// `None`: the client has shown no token.
    pub(super) tokens: Option<Box<Tokens>>,
    /// The event about which a proxy is being asked.
    pub(super) proposed: Option<Box<ClientEvent>>,
    keepalive: Keepalive,
}

impl Session for PusherSession {
    fn protocol(&self) -> &'static str {
        "pusher"
    }

    fn bytes(&self) -> usize {
        /// The entries of a member here and at the edge.
        const MEMBER_BYTES: usize = 512;
        self.users.len() * MEMBER_BYTES + self.tokens.as_deref().map_or(0, Tokens::bytes)
    }

    fn profile(&self) -> Profile {
        Profile::WEBSOCKET
    }

    fn open(&mut self, context: &mut Context<'_>) {
        context.act(Action::AwaitCredential);
        let established = ServerMessage::Established {
            connection: context.connection.id(),
            activity_timeout_secs: context.activity().timeout.as_secs(),
        };
        context.send(established.frame());
    }

    fn receive<'f>(&mut self, frame: Frame<'f>, context: &mut Context<'_>) -> Option<Frame<'f>> {
        if let Frame::Text(text) = frame {
            match decode(text) {
                Ok(command) => {
                    let token = command.token(context.connection.app()).map(|token| {
                        let tokens = self.tokens.get_or_insert_default();
                        tokens.show(token, self.sign_in.channel(), context)
                    });
                    if let Some(Err(Obstacle::Waits)) = token {
                        return Some(frame);
                    }
                    self.handle(command, token, context);
                }
                Err(Malformed(message)) => {
                    context.count(Metric::Malformed);
                    context.note(Note::Malformed(message.clone()));
                    context.send(error(None, message).frame());
                }
            }
        }
        None
    }

    fn is_keepalive(&self, frame: Frame<'_>) -> bool {
        matches!(frame, Frame::Text(text) if matches!(decode(text), Ok(Command::Ping | Command::Pong)))
    }

    fn is_waiting(&self) -> bool {
        self.tokens.as_deref().is_some_and(Tokens::is_waiting)
    }

    fn notify(&mut self, notice: Notice<'_>, context: &mut Context<'_>) {
        let message = match notice {
            Notice::Subscribed(acknowledgement) if acknowledgement.channel.user().is_some() => {
                return self
                    .tokens
                    .iter_mut()
                    .for_each(|tokens| tokens.reach_user(acknowledgement.channel));
            }
            Notice::Advanced { channel, .. } if channel.user().is_some() => return,
            Notice::Answer { answer, .. } => {
                return match answer.get() {
                    Some(answer) => self.send_approved(answer, context),
                    None => self.verified(answer.get(), context),
                };
            }
            Notice::Subscribed(Acknowledgement {
                channel,
                position,
                recovered,
                is_truncated,
                ..
            }) => ServerMessage::Subscribed {
                channel: channel.clone(),
                position,
                recovered,
                is_truncated,
            },
            Notice::Joined {
                acknowledgement,
                users,
                count,
            } => {
                let Acknowledgement {
                    channel,
                    position,
                    recovered,
                    is_truncated,
                    ..
                } = acknowledgement;
                let channel = channel.clone();
                match self.sign_in.entered(&channel) {
                    Some((signed_in, users)) => {
                        context.act(Action::Accept(Operation::SignIn));
                        context.act(Action::Watch {
                            own: channel,
                            users,
                            encoding: WATCHED,
                        });
                        signed_in
                    }
                    None => ServerMessage::Entered {
                        channel,
                        position,
                        recovered,
                        is_truncated,
                        users,
                        count,
                    },
                }
            }
            // Nothing could end the subscriptions of this user's tokens.
            Notice::NotJoined { channel, code, .. }
                if channel.user().is_some()
                    && (self.tokens.is_some() || context.connection.app().members_are_users) =>
            {
                let close = Close::new(CloseReason::Full, format!("signing in: {code}"));
                return context.act(Action::Close(close));
            }
            Notice::NotJoined { channel, code, .. } => {
                self.leave(channel);
                not_entered(channel, code)
            }
            Notice::Cached {
                broadcast: Some(broadcast),
                ..
            } => return context.send_broadcast(broadcast, PLAIN),
            Notice::Cached {
                channel,
                broadcast: None,
            } => ServerMessage::CacheMiss {
                channel: channel.clone(),
            },
            Notice::Count { channel, count } => ServerMessage::Count {
                channel: channel.clone(),
                count,
            },
            Notice::Advanced { channel, position } => ServerMessage::Moved {
                channel: channel.clone(),
                position,
            },
            Notice::Watched(news) => ServerMessage::Watched(news),
            Notice::NotPublished { event, code, .. } => not_published(event, code),
            Notice::RateLimited(message) => error(Some(MESSAGE_REJECTED), message),
            Notice::Entered(..)
            | Notice::Announcement(_)
            | Notice::Moving(_)
            | Notice::CachedLater(_) => return,
        };
        context.send(message.frame());
    }

    fn due(&self, activity: &Activity) -> Duration {
        let ping = self.keepalive.due(activity.timeout, activity);
        let warning = self.tokens.as_deref().and_then(Tokens::due);
        warning.map_or(ping, |at| ping.min(at.since(activity.now)))
    }

    fn expires_at(&self, _: Timestamp) -> Option<Timestamp> {
        self.tokens.as_deref()?.ends_at()
    }

    fn tick(&mut self, context: &mut Context<'_>) {
        if let Some(tokens) = &mut self.tokens {
            tokens.tick(context);
        }
        if self.keepalive.tick(context.activity().timeout, context) {
            // Some clients answer only ping frames, others can see only this ping.
            context.send_keepalive(ServerMessage::Ping.frame());
        }
    }

    fn farewell(&self, close: &Close) -> Farewell {
        close::farewell(close)
    }
}

impl PusherSession {
    /// `token`: the result for the token in the command, if it has one.
    fn handle(
        &mut self,
        command: Command,
        token: Option<Result<Lease, Obstacle>>,
        context: &mut Context<'_>,
    ) {
        context.count(Metric::Received(command.label()));
        match command {
            Command::Subscribe {
                channel,
                auth,
                channel_data,
                recover,
                rewind,
            } => {
                let user = token
                    .as_ref()
                    .and_then(|token| token.as_ref().err()?.user());
                let request = subscribing::Request {
                    channel: &channel,
                    auth: auth.as_deref(),
                    channel_data: channel_data.as_deref(),
                    token,
                    recover,
                    rewind,
                };
                if let Err(refusal) = self.subscribe(request, context) {
                    refusal.send(channel, user, context);
                }
            }
            Command::Unsubscribe { channel } => {
                // The client cannot have subscribed to an invalid name. A client that has signed
                // in stays so, because the backend must reach it.
                if let Ok(channel) = channel.parse()
                    && !context.rules(&channel).is_of_user()
                {
                    self.leave(&channel);
                    context.act(Action::Unsubscribe(channel));
                }
            }
            Command::Publish(event) => self.send_event(event, context),
            Command::SignIn { auth, user_data } => match token {
                None => self.sign_in(user_data, &auth, context),
                Some(Ok(lease)) => self.sign_in_by_token(lease, context),
                Some(Err(obstacle)) => refuse_token("signing in", &obstacle, context),
            },
            Command::Refresh { .. } => match token {
                Some(Err(obstacle)) => refuse_token("refreshing", &obstacle, context),
                _ => {
                    context.act(Action::Accept(Operation::SignIn));
                    let exp = self.tokens.as_deref().and_then(Tokens::earliest_exp);
                    context.send(ServerMessage::TokenAccepted { exp }.frame());
                }
            },
            Command::Ping => context.send_keepalive(ServerMessage::Pong.frame()),
            Command::Pong => {}
            Command::Unsupported { event } => context.send(unsupported(&event).frame()),
        }
    }

    fn leave(&mut self, channel: &ChannelName) {
        self.users.remove(channel);
        self.sign_in.not_entered(channel);
        if let Some(tokens) = &mut self.tokens {
            tokens.close(channel);
        }
    }

    /// The shell has verified a token. pusher-js does not repeat a refused subscription, but it
    /// reconnects.
    fn verified(&mut self, verified: Option<&Verified>, context: &mut Context<'_>) {
        let (Some(verified), Some(tokens)) = (verified, &mut self.tokens) else {
            return;
        };
        let (error, reason) = match verified {
            Err(error @ token::Error::KeysUnavailable) => (error, CloseReason::KeysUnavailable),
            Err(error @ token::Error::RevocationUnknown) => (error, CloseReason::RevocationUnknown),
            Err(error @ token::Error::Blocked(_)) => (error, CloseReason::Blocked),
            _ => {
                if let Err(token::Error::Revoked(_)) = verified {
                    context.send(ServerMessage::TokenRevoked.frame());
                }
                return tokens.verified(verified, self.sign_in.channel(), context.now);
            }
        };
        let refused = RefusedRequest {
            bad_credential: Some(error.reason()),
            user: error.user(),
            ..RefusedRequest::new(Operation::SignIn, error.code().into(), error.to_string())
        };
        context.refuse(refused, Bytes::new());
        context.act(Action::Close(Close::new(reason, error.to_string())));
    }

    fn sign_in(&mut self, user_data: String, auth: &str, context: &mut Context<'_>) {
        let of_tokens = self.tokens.as_deref().and_then(Tokens::user_channel);
        let is_other = |own: &ChannelName| {
            let signs_in = member::signs_in(user_data.clone());
            signs_in.is_ok_and(|signs_in| own.user() != Some(&signs_in.user.id))
        };
        let started = if of_tokens.is_some_and(is_other) {
            Err(sign_in::Refusal::OtherUser)
        } else {
            let connection = &context.connection;
            self.sign_in
                .start(connection.app(), connection.id(), user_data, auth)
        };
        self.answer_sign_in(started, context);
    }

    fn sign_in_by_token(&mut self, lease: Lease, context: &mut Context<'_>) {
        let no_user = || sign_in::Refusal::Data("the token has no user".into());
        let user = lease.grant.user.clone().ok_or_else(no_user);
        let started = user.and_then(|user| self.sign_in.start_as(SignsIn::of_token(user)));
        if let (Ok(Started::Enters { channel, .. }), Some(tokens)) = (&started, &mut self.tokens) {
            tokens.open(channel.clone(), lease);
        }
        self.answer_sign_in(started, context);
    }

    fn answer_sign_in(
        &mut self,
        started: Result<Started, sign_in::Refusal>,
        context: &mut Context<'_>,
    ) {
        match started {
            Ok(Started::Pending) => {}
            Ok(Started::Done(signed_in)) => context.send(signed_in.frame()),
            Ok(Started::Enters {
                channel,
                user,
                watches_too_many,
            }) => {
                self.tokens
                    .iter_mut()
                    .for_each(|tokens| tokens.forget_user());
                let caller = Caller {
                    proof: Proof::Approval,
                    ..context.caller(Principal::Client)
                };
                match caller.require(&channel) {
                    Ok(authorization) => {
                        context.act(Action::Join(Subscription::new(authorization, PLAIN), user))
                    }
                    Err(rule) => {
                        let refused = credential_refusal(rule.code().as_str(), None, &rule);
                        refuse_sign_in("signing in", refused, context);
                    }
                }
                if watches_too_many {
                    let message = format!(
                        "a watchlist has at most {WATCHED_MAX} users; only the first {WATCHED_MAX} are watched"
                    );
                    context.send(error(Some(WATCHLIST_LIMIT), message).frame());
                }
            }
            Err(sign_in::Refusal::Signature(why)) => {
                let refused = credential_refusal(why.reason(), Some(why.reason()), &why);
                refuse_sign_in("signing in", refused, context);
            }
            Err(sign_in::Refusal::Data(why)) => {
                let refused = credential_refusal("invalid_user", None, &why);
                refuse_sign_in("signing in", refused, context);
            }
            Err(sign_in::Refusal::OtherUser) => {
                let message = "this connection has signed in as another user; open a new one";
                let refused = RefusedRequest::new(
                    Operation::SignIn,
                    Outcome::of_status(401, "other_user"),
                    message,
                );
                context.refuse(refused, error(None, message.into()).frame());
            }
        }
    }
}

fn refuse_token(action: &str, obstacle: &Obstacle, context: &mut Context<'_>) {
    let (reason, label) = match obstacle {
        Obstacle::Invalid(error) => (error.code().as_str(), Some(error.reason())),
        Obstacle::OtherUser | Obstacle::Waits => ("other_user", None),
    };
    let refused = RefusedRequest {
        user: obstacle.user(),
        ..credential_refusal(reason, label, obstacle)
    };
    refuse_sign_in(action, refused, context);
}

fn credential_refusal(
    reason: &'static str,
    bad_credential: Option<&'static str>,
    why: &dyn std::fmt::Display,
) -> RefusedRequest {
    let outcome = Outcome::of_status(401, reason);
    RefusedRequest {
        bad_credential,
        ..RefusedRequest::new(Operation::SignIn, outcome, why.to_string())
    }
}

fn refuse_sign_in(action: &str, refused: RefusedRequest, context: &mut Context<'_>) {
    let reply = error(
        Some(close::code(CloseReason::Unauthorized)),
        format!("{action}: {}", refused.message),
    );
    context.refuse(refused, reply.frame());
}

fn unsupported(event: &str) -> ServerMessage {
    let event: String = event.chars().take(50).collect();
    if event.starts_with("pusher:") {
        return error(None, format!("{event} is not available in this version"));
    }
    error(None, format!("{event:?} is not an event that clients send"))
}

#[cfg(test)]
mod tests;
