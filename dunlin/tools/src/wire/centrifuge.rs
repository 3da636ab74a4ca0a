//! The client's side of the Centrifuge protocol, over WebSocket.

use gateway::core::token;
use gateway::protocol::centrifuge::messages::{
    Command, ConnectRequest, Reply, StreamPosition, SubscribeRequest,
};
use prost::Message;
use proto::app::Secret;
use serde_json::json;

use super::{InvalidMessage, invalid};

/// The id of the connect command. Subscriptions have higher ones.
pub(crate) const CONNECT_ID: u32 = 1;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Encoding {
    Json,
    Protobuf,
}

impl Encoding {
    /// The end of the address at which a client connects.
    pub(crate) fn path(self) -> &'static str {
        match self {
            Self::Json => "/connection/websocket",
            Self::Protobuf => "/connection/websocket?format=protobuf",
        }
    }

    /// One message with these commands.
    pub(crate) fn write(self, commands: &[Command]) -> Vec<u8> {
        let commands = commands.iter();
        match self {
            Self::Json => {
                let line = |command| serde_json::to_vec(command).expect("commands always encode");
                Vec::from_iter(commands.map(line)).join(&b'\n')
            }
            Self::Protobuf => commands
                .flat_map(Command::encode_length_delimited_to_vec)
                .collect(),
        }
    }

    /// The replies in one message, up to the first invalid one.
    pub(crate) fn read(
        self,
        mut unread: &[u8],
    ) -> impl Iterator<Item = Result<Reply, InvalidMessage>> {
        std::iter::from_fn(move || {
            let mut rest = std::mem::take(&mut unread);
            let reply = match self {
                Self::Json => {
                    let mut replies = serde_json::Deserializer::from_slice(rest).into_iter();
                    let reply = replies.next()?;
                    rest = &rest[replies.byte_offset()..];
                    reply.map_err(invalid)
                }
                Self::Protobuf if rest.is_empty() => return None,
                Self::Protobuf => Reply::decode_length_delimited(&mut rest).map_err(invalid),
            };
            Some(reply.inspect(|_| unread = rest))
        })
    }
}

/// A token without an expiry: for a subscription if it names a channel, otherwise for a connection.
pub(crate) fn token(secret: &Secret, user: &str, channel: Option<&str>) -> String {
    let mut claims = json!({ "sub": user });
    if let Some(channel) = channel {
        claims["channel"] = channel.into();
    }
    token::sign(secret, &json!({ "alg": "HS256", "typ": "JWT" }), &claims)
}

pub(crate) fn connect(token: Option<String>) -> Command {
    Command {
        id: CONNECT_ID,
        connect: Some(ConnectRequest {
            token: token.unwrap_or_default(),
            ..ConnectRequest::default()
        }),
        ..Command::default()
    }
}

/// The command for a request, which recovers `after` a position.
pub(crate) fn subscribe(
    id: u32,
    mut request: SubscribeRequest,
    after: Option<StreamPosition>,
) -> Command {
    if let Some(StreamPosition { offset, epoch }) = after {
        (request.recover, request.epoch, request.offset) = (true, epoch, offset);
    }
    Command {
        id,
        subscribe: Some(request),
        ..Command::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ids(encoding: Encoding, message: &[u8]) -> Vec<Option<u32>> {
        encoding
            .read(message)
            .map(|reply| Some(reply.ok()?.id))
            .collect()
    }

    #[test]
    fn a_message_has_several_replies() {
        assert_eq!(ids(Encoding::Json, b"{\"id\":7}\n{}\n"), [Some(7), Some(0)]);
        assert_eq!(ids(Encoding::Protobuf, &[2, 8, 7, 0]), [Some(7), Some(0)]);
    }

    #[test]
    fn an_invalid_reply_is_the_last() {
        assert_eq!(ids(Encoding::Json, b"{\"id\":7}\nx\n{}"), [Some(7), None]);
        assert_eq!(ids(Encoding::Protobuf, &[2, 8, 7, 9, 0]), [Some(7), None]);
    }
}
