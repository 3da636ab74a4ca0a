//! The session rules of the Pusher protocol: which signatures, limits and users its commands need.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use proto::channel::{ChannelKind, ChannelName};
use proto::content::{Content, Publisher};
use proto::outcome::Outcome;
use proto::presence::User;
use proto::rules::ChannelRules;
use proto::time::Timestamp;

use super::broadcasts::{PLAIN, POSITIONED, WATCHED};
use super::message::{ClientEvent, Command, Malformed, ServerMessage};
use super::refusal::{error, not_entered, not_published};
use super::sign_in::{self, SignIn, Started};
use super::{MESSAGE_REJECTED, auth, client_event, close, decode, member};
use crate::limits::Limiter;
use crate::protocol::keepalive::Keepalive;
use crate::protocol::{
    Acknowledgement, Action, Activity, Close, CloseReason, Context, Farewell, Frame, Metric,
    Notice, Profile, Recover, Session, Subscription,
};
use crate::watchlist::WATCHED_MAX;

/// Pusher's code for a watchlist that is too long.
const WATCHLIST_LIMIT: u16 = 4302;

/// The users and the timers of one connection.
#[derive(Debug, Default)]
pub(super) struct PusherSession {
    /// The client's user in each presence channel that it has subscribed to.
    users: BTreeMap<ChannelName, Arc<str>>,
    sign_in: SignIn,
    keepalive: Keepalive,
    /// When the client must have shown a signature. `None`: the app did not require one when the
    /// client connected.
    authenticates_until: Option<Timestamp>,
}

/// The signature of a subscription.
#[derive(Clone, Copy)]
struct Signature<'a> {
    auth: Option<&'a str>,
    channel_data: Option<&'a str>,
}

/// Why a subscription is refused.
enum Refusal {
    InvalidChannel(String),
    InvalidUser(String),
    /// With the label of the metric.
    Unauthorized(&'static str, String),
    Limited(Limiter, String),
}

impl Session for PusherSession {
    fn profile(&self) -> Profile {
        Profile::WEBSOCKET
    }

    fn open(&mut self, context: &mut Context<'_>) {
        let timeout = context.connection.app().authentication_timeout;
        self.authenticates_until = timeout.map(|timeout| context.now + timeout);
        let established = ServerMessage::Established {
            connection: context.connection.id(),
            activity_timeout_secs: context.activity().timeout.as_secs(),
        };
        context.send(established.frame());
    }

    fn receive<'f>(&mut self, frame: Frame<'f>, context: &mut Context<'_>) -> Option<Frame<'f>> {
        if let Frame::Text(text) = frame {
            match decode(text) {
                Ok(command) => self.handle(command, context),
                Err(Malformed(message)) => {
                    context.count(Metric::Malformed);
                    context.send(error(None, message).frame());
                }
            }
        }
        None
    }

    fn notify(&mut self, notice: Notice<'_>, context: &mut Context<'_>) {
        let message = match notice {
            Notice::Subscribed(Acknowledgement {
                channel,
                position,
                recovered,
                ..
            }) => ServerMessage::Subscribed {
                channel: channel.clone(),
                position,
                recovered,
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
                    ..
                } = acknowledgement;
                let channel = channel.clone();
                match self.sign_in.entered(&channel) {
                    Some((signed_in, users)) => {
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
                        users,
                        count,
                    },
                }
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
            Notice::Answer { .. } | Notice::Announcement(_) | Notice::Moving(_) => return,
        };
        context.send(message.frame());
    }

    fn due(&self, activity: &Activity) -> Duration {
        let ping = self.keepalive.due(activity.timeout, activity);
        self.deadline()
            .map_or(ping, |deadline| ping.min(deadline.since(activity.now)))
    }

    fn tick(&mut self, context: &mut Context<'_>) {
        if self
            .deadline()
            .is_some_and(|deadline| context.now >= deadline)
        {
            let message = "the client has not signed in, or subscribed to a channel that needs a signature, in time";
            context.act(Action::Close(Close::new(
                CloseReason::Unauthenticated,
                message,
            )));
        } else if self.keepalive.tick(context.activity().timeout, context) {
            // Some clients answer only ping frames, others can see only this ping.
            context.send(ServerMessage::Ping.frame());
        }
    }

    fn farewell(&self, close: &Close) -> Farewell {
        close::farewell(close)
    }
}

impl PusherSession {
    /// When the client is disconnected unless it authenticates.
    fn deadline(&self) -> Option<Timestamp> {
        self.authenticates_until
            .filter(|_| !self.sign_in.is_authenticated)
    }

    fn handle(&mut self, command: Command, context: &mut Context<'_>) {
        context.count(Metric::Received(command.label()));
        match command {
            Command::Subscribe {
                channel,
                auth,
                channel_data,
                recover,
            } => {
                let signature = Signature {
                    auth: auth.as_deref(),
                    channel_data: channel_data.as_deref(),
                };
                if let Err(refusal) = self.subscribe(&channel, signature, recover, context) {
                    refusal.send(channel, context);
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
            Command::Publish(event) => {
                if let Err(message) = self.publish(event, context) {
                    context.send(error(Some(MESSAGE_REJECTED), message).frame());
                }
            }
            Command::SignIn { auth, user_data } => self.sign_in(user_data, &auth, context),
            Command::Ping => context.send(ServerMessage::Pong.frame()),
            Command::Pong => {}
            Command::Unsupported { event } => context.send(unsupported(&event).frame()),
        }
    }

    fn leave(&mut self, channel: &ChannelName) {
        self.users.remove(channel);
        self.sign_in.not_entered(channel);
    }

    fn sign_in(&mut self, user_data: String, auth: &str, context: &mut Context<'_>) {
        let unauthorized = Some(close::code(CloseReason::Unauthorized));
        let connection = &context.connection;
        let reply = match self
            .sign_in
            .start(connection.app(), connection.id(), user_data, auth)
        {
            Ok(Started::Pending) => return,
            Ok(Started::Done(signed_in)) => signed_in,
            Ok(Started::Enters {
                channel,
                user,
                watches_too_many,
            }) => {
                context.act(Action::Join(Subscription::new(channel, PLAIN), user));
                if !watches_too_many {
                    return;
                }
                let message = format!(
                    "a watchlist has at most {WATCHED_MAX} users; only the first {WATCHED_MAX} are watched"
                );
                error(Some(WATCHLIST_LIMIT), message)
            }
            Err(sign_in::Refusal::Signature(refusal)) => {
                context.count(Metric::AuthFailed(refusal.reason()));
                error(unauthorized, format!("signing in: {refusal}"))
            }
            Err(sign_in::Refusal::Data(message)) => {
                error(unauthorized, format!("signing in: {message}"))
            }
            Err(sign_in::Refusal::OtherUser) => {
                let message = "this connection has signed in as another user; open a new one";
                error(None, message.into())
            }
        };
        context.send(reply.frame());
    }

    /// Returns the message for a client whose event is refused.
    fn publish(&self, event: ClientEvent, context: &mut Context<'_>) -> Result<(), String> {
        let is_subscribed = |channel: &ChannelName| context.is_subscribed(channel);
        let channel = client_event::check(&event, context.connection.app(), is_subscribed)?;
        if let Err(per_s) = context.connection.admit_publish(context.now) {
            context.count(Metric::Limited(Limiter::ClientEvents));
            return Err(format!(
                "{channel}: the event was not published; a client may publish {per_s} events per second"
            ));
        }
        let connection = Some(context.connection.id());
        let user = self.users.get(&channel).cloned();
        let content = Content::new(event.event, event.data)
            .excluding(connection)
            .with_publisher(Publisher {
                connection,
                user,
                info: None,
            });
        context.act(Action::Publish {
            channel,
            content,
            request: None,
        });
        Ok(())
    }

    fn subscribe(
        &mut self,
        name: &str,
        signature: Signature<'_>,
        recover: Recover,
        context: &mut Context<'_>,
    ) -> Result<(), Refusal> {
        let channel = admit(name, context)?;
        let ChannelRules {
            access, presence, ..
        } = context.rules(&channel);
        if access == ChannelKind::User {
            if !self.sign_in.has(&channel) {
                let message = format!("subscribing to {channel}: sign in as this user first");
                return Err(Refusal::Unauthorized("missing", message));
            }
            // The sign-in has subscribed the client already.
            context.send(
                ServerMessage::Subscribed {
                    channel,
                    position: None,
                    recovered: None,
                }
                .frame(),
            );
            return Ok(());
        }
        if access != ChannelKind::Public {
            let (app, id) = (context.connection.app(), context.connection.id());
            auth::verify_channel(app, id, &channel, signature.channel_data, signature.auth)
                .map_err(|error| {
                    Refusal::Unauthorized(
                        error.reason(),
                        format!("subscribing to {channel}: {error}"),
                    )
                })?;
            self.sign_in.is_authenticated = true;
        }
        let encoding = if recover == Recover::No {
            PLAIN
        } else {
            POSITIONED
        };
        let subscription = Subscription {
            recover,
            ..Subscription::new(channel, encoding)
        };
        let channel = &subscription.channel;
        if presence.is_none() {
            context.act(Action::Subscribe(subscription));
        } else if context.is_subscribed(channel) {
            context
                .send(error(None, format!("Existing subscription to channel {channel}")).frame());
        } else {
            let user = self.member(channel, signature, context)?;
            self.users.insert(channel.clone(), Arc::clone(&user.id));
            context.act(Action::Join(subscription, user));
        }
        Ok(())
    }

    /// The user as which the client joins a presence channel.
    fn member(
        &self,
        channel: &ChannelName,
        signature: Signature<'_>,
        context: &Context<'_>,
    ) -> Result<User, Refusal> {
        let info_bytes_max = context.connection.app().bounds.user_info_bytes_max;
        let data = signature.channel_data.filter(|data| !data.is_empty());
        let user = match (data, self.sign_in.user()) {
            // A client that has signed in need not name its user again.
            (None, Some(user)) => member::check_info(user, info_bytes_max).map(|()| user.clone()),
            (data, _) => member::parse(data.unwrap_or_default(), info_bytes_max),
        };
        user.map_err(|error| Refusal::InvalidUser(format!("subscribing to {channel}: {error}")))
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
    fn send(self, channel: String, context: &mut Context<'_>) {
        let is_limit = matches!(self, Self::Limited(..));
        let (kind, status, message) = match self {
            Self::InvalidChannel(message) => ("InvalidChannel", 400, message),
            Self::InvalidUser(message) => ("InvalidUser", 400, message),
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

fn unsupported(event: &str) -> ServerMessage {
    let event: String = event.chars().take(50).collect();
    if event.starts_with("pusher:") {
        return error(None, format!("{event} is not available in this version"));
    }
    error(None, format!("{event:?} is not an event that clients send"))
}

#[cfg(test)]
mod tests;
