//! What backends and clients ask of the owner of a channel.

use proto::channel::ChannelKey;
use proto::content::Content;
use proto::format::Format;
use proto::message::{Command, CommandKind, Idempotency, Publish, Request, SequenceNumber};
use proto::time::UnixTime;

/// A publish or a command for the owner of a channel. An [authorisation](crate::access::Authorization)
/// makes it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OwnerRequest {
    pub(crate) key: ChannelKey,
    pub(crate) action: Action,
    /// When the gateway accepted the request.
    pub accepted_at: UnixTime,
    /// The publisher's idempotency key. Commands have none.
    pub idempotency: Option<Idempotency>,
}

/// What an [`OwnerRequest`] asks for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Publish this message.
    Publish(Content),
    /// Perform this command.
    Command(CommandKind),
}

impl OwnerRequest {
    /// For operators, benchmarks and simulations, which are no clients. A test lists the callers.
    pub fn unchecked(key: ChannelKey, action: Action, accepted_at: UnixTime) -> Self {
        Self {
            key,
            action,
            accepted_at,
            idempotency: None,
        }
    }

    /// A command of the gateway itself, without the time of its acceptance.
    pub(crate) fn command(key: ChannelKey, kind: CommandKind) -> Self {
        Self::unchecked(key, Action::Command(kind), UnixTime(0))
    }

    /// The same with an idempotency key, if there is one.
    #[must_use]
    pub fn with_idempotency(self, idempotency: Option<Idempotency>) -> Self {
        Self {
            idempotency,
            ..self
        }
    }

    /// The channel.
    pub fn key(&self) -> &ChannelKey {
        &self.key
    }

    /// What the owner does.
    pub fn action(&self) -> &Action {
        &self.action
    }

    /// The message, unless this is a command.
    pub fn content(&self) -> Option<&Content> {
        match &self.action {
            Action::Publish(content) => Some(content),
            Action::Command(_) => None,
        }
    }

    /// The lowest format that can carry the order.
    pub fn format(&self) -> Format {
        let of_action = match &self.action {
            Action::Publish(content) => content.format(),
            Action::Command(CommandKind::ClearHistory) => Format::Two,
            Action::Command(CommandKind::Revoke(_)) => Format::Three,
            Action::Command(_) => Format::One,
        };
        of_action.max(self.key.channel.format())
    }

    pub(super) fn request(&self, place: SequenceNumber) -> Request {
        let (key, accepted_at) = (self.key.clone(), self.accepted_at);
        match &self.action {
            Action::Publish(content) => Request::Publish(Publish {
                place,
                key,
                content: content.clone(),
                accepted_at,
                idempotency: self.idempotency,
            }),
            Action::Command(kind) => Request::Command(Command {
                place,
                key,
                kind: *kind,
                accepted_at,
            }),
        }
    }
}
