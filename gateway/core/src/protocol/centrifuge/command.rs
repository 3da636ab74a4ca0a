//! The one request in a command. On the wire a command has a field for each kind of request, and
//! could fill several. Everything after this module sees exactly one, so no check can look at another
//! request than the one that is performed.

use proto::outcome::Operation;

use super::messages::{
    Command, ConnectRequest, HistoryRequest, PublishRequest, RpcRequest, SubRefreshRequest,
    SubscribeRequest,
};

#[derive(Debug)]
pub(super) enum Request {
    Pong,
    /// A message without an answer, which Dunlin does not offer.
    Send,
    Connect(ConnectRequest),
    Subscribe(SubscribeRequest),
    /// With the channel.
    Unsubscribe(String),
    /// With the token.
    Refresh(String),
    RefreshSubscription(SubRefreshRequest),
    Shell(ShellRequest),
}

/// A request that the shell answers.
#[derive(Debug)]
pub(super) enum ShellRequest {
    Publish(PublishRequest),
    History(HistoryRequest),
    /// With the channel, like the next.
    Presence(String),
    PresenceStats(String),
    Rpc(RpcRequest),
}

impl Request {
    /// `None`: the command has several requests, lacks an id or a channel, or is of protocol 1.
    pub(super) fn of(command: Command) -> Option<Self> {
        let Command {
            id,
            connect,
            subscribe,
            unsubscribe,
            publish,
            presence,
            presence_stats,
            history,
            ping: None,
            send,
            rpc,
            refresh,
            sub_refresh,
        } = command
        else {
            return None;
        };
        let of_shell = (publish.map(ShellRequest::Publish).into_iter())
            .chain(history.map(ShellRequest::History))
            .chain(presence.map(|request| ShellRequest::Presence(request.channel)))
            .chain(presence_stats.map(|request| ShellRequest::PresenceStats(request.channel)))
            .chain(rpc.map(ShellRequest::Rpc));
        let mut all = (of_shell.map(Self::Shell))
            .chain(send.map(|_| Self::Send))
            .chain(connect.map(Self::Connect))
            .chain(subscribe.map(Self::Subscribe))
            .chain(unsubscribe.map(|request| Self::Unsubscribe(request.channel)))
            .chain(refresh.map(|request| Self::Refresh(request.token)))
            .chain(sub_refresh.map(Self::RefreshSubscription));
        match (all.next(), all.next(), id) {
            (None, _, 0) => Some(Self::Pong),
            (Some(Self::Send), None, _) => Some(Self::Send),
            (Some(only), None, 1..) if only.channel() != Some("") => Some(only),
            _ => None,
        }
    }

    /// Its label in metrics.
    pub(super) fn label(&self) -> &'static str {
        match self {
            Self::Pong => "pong",
            Self::Send => "unsupported",
            Self::Connect(_) => "connect",
            Self::Subscribe(_) => "subscribe",
            Self::Unsubscribe(_) => "unsubscribe",
            Self::Refresh(_) | Self::RefreshSubscription(_) => "refresh",
            Self::Shell(ShellRequest::Publish(_)) => "client_event",
            Self::Shell(ShellRequest::History(_)) => "history",
            Self::Shell(ShellRequest::Presence(_) | ShellRequest::PresenceStats(_)) => "presence",
            Self::Shell(ShellRequest::Rpc(_)) => "rpc",
        }
    }

    /// What status and the console call it.
    pub(super) fn operation(&self) -> Operation {
        match self {
            Self::Subscribe(_) => Operation::Subscribe,
            Self::Refresh(_) | Self::RefreshSubscription(_) => Operation::SignIn,
            Self::Shell(ShellRequest::Publish(_)) => Operation::Publish,
            _ => Operation::Request,
        }
    }

    /// The channel that it is about.
    pub(super) fn channel(&self) -> Option<&str> {
        match self {
            Self::Pong | Self::Send | Self::Connect(_) | Self::Refresh(_) => None,
            Self::Subscribe(SubscribeRequest { channel, .. })
            | Self::RefreshSubscription(SubRefreshRequest { channel, .. })
            | Self::Unsubscribe(channel) => Some(channel),
            Self::Shell(request) => request.channel(),
        }
    }
}

impl ShellRequest {
    pub(super) fn channel(&self) -> Option<&str> {
        match self {
            Self::Publish(PublishRequest { channel, .. })
            | Self::History(HistoryRequest { channel, .. })
            | Self::Presence(channel)
            | Self::PresenceStats(channel) => Some(channel),
            Self::Rpc(_) => None,
        }
    }
}
