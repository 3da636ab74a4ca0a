//! Sessions: how a client protocol decides about commands, and what it can use for that.

use std::fmt;
use std::sync::Arc;

use proto::app::App;
use proto::channel::ChannelName;
use proto::id::ConnectionId;
use proto::presence::User;
use proto::time::Timestamp;

use super::{Close, Command, Frame, Recover};
use crate::limits::{Limiter, Throttle};

/// The protocol state of one connection.
pub trait Session: fmt::Debug + Send {
    /// Decides about a command.
    fn handle(&mut self, command: Command, peer: &mut Peer<'_>, effects: &mut Vec<Effect>);

    /// Whether the client has shown a valid signature. Apps can require one within a time.
    fn is_authenticated(&self) -> bool;

    /// The client has become a member of a channel. If this completes its sign-in, returns the
    /// frame for the client, and the users on its watchlist.
    fn entered(&mut self, _channel: &ChannelName) -> Option<(Frame, Vec<Arc<str>>)> {
        None
    }

    /// Whether the client has signed in as the user of this channel.
    fn is_user_of(&self, _channel: &ChannelName) -> bool {
        false
    }

    /// The client has left a channel, or was not admitted.
    fn left(&mut self, _channel: &ChannelName) {}
}

/// The connection, as its session sees it.
#[derive(Debug)]
pub struct Peer<'a> {
    /// Its id.
    pub id: ConnectionId,
    /// The app of the client.
    pub app: &'a App,
    /// The current time.
    pub now: Timestamp,
    /// The most channels that the client can subscribe to.
    pub subscriptions_max: u32,
    /// The channels that the client has subscribed to.
    pub held: &'a Held<'a>,
    /// Limits how often the client subscribes.
    pub subscribes: &'a mut Throttle,
    /// Limits how often the client publishes. `None`: unlimited.
    pub events: Option<&'a mut Throttle>,
}

/// The channels that a client has subscribed to.
pub struct Held<'a> {
    /// Their number.
    pub count: usize,
    /// Whether a channel is among them.
    pub has: &'a dyn Fn(&ChannelName) -> bool,
}

impl fmt::Debug for Held<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Held")
            .field("count", &self.count)
            .finish_non_exhaustive()
    }
}

/// What the worker does for a connection, in this order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// Send a frame.
    Send(Frame),
    /// Send a ping frame of the WebSocket protocol. All client libraries answer it.
    Probe,
    /// Subscribe the client to a channel. The worker acknowledges it as soon as the gateway
    /// follows the channel.
    Subscribe(ChannelName, Recover),
    /// Make the client a member of a channel as this user.
    Enter(ChannelName, Recover, User),
    /// Unsubscribe the client from a channel.
    Unsubscribe(ChannelName),
    /// Publish an event of the client.
    Publish(Publish),
    /// Count a refused signature. Contains the label of the metric.
    AuthFailed(&'static str),
    /// Count an exceeded limit.
    Limited(Limiter),
    /// Close the connection.
    Close(Close),
}

/// An event of a client for the other subscribers of a channel.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Publish {
    /// The channel.
    pub channel: ChannelName,
    /// The name of the event.
    pub event: Arc<str>,
    /// The data.
    pub data: Arc<str>,
    /// The user who publishes, if the client is a member of the channel.
    pub by: Option<Arc<str>>,
}
