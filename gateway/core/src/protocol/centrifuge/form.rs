//! The transports and encodings: how commands are read from bytes, and replies become bytes.

use bytes::Bytes;
use prost::Message;
use serde_json::value::RawValue;

use super::backend_json::{COMMAND, OF_CLIENT, normalize};
use super::messages::{Command, ConnectRequest, EmulationRequest, Push, Reply};
use crate::protocol::Transport;
use crate::websocket::{binary_frame, text_frame};

/// A transport with its encoding.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Form {
    WebSocket,
    WebSocketProtobuf,
    Stream,
    StreamProtobuf,
    Events,
    UniWebSocket,
    UniStream,
    UniEvents,
}

impl Form {
    pub(super) const COUNT: usize = 8;

    /// The form with this last part of its path. Unidirectional clients only have JSON.
    pub fn of(name: &str, is_protobuf: bool) -> Option<Self> {
        Some(match (name, is_protobuf) {
            ("websocket", false) => Self::WebSocket,
            ("websocket", true) => Self::WebSocketProtobuf,
            ("http_stream", false) => Self::Stream,
            ("http_stream", true) => Self::StreamProtobuf,
            ("sse", _) => Self::Events,
            ("uni_websocket", _) => Self::UniWebSocket,
            ("uni_http_stream", _) => Self::UniStream,
            ("uni_sse", _) => Self::UniEvents,
            _ => return None,
        })
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::WebSocket | Self::WebSocketProtobuf => "websocket",
            Self::Stream | Self::StreamProtobuf => "http_stream",
            Self::Events => "sse",
            Self::UniWebSocket => "uni_websocket",
            Self::UniStream => "uni_http_stream",
            Self::UniEvents => "uni_sse",
        }
    }

    pub fn transport(self) -> Transport {
        match self {
            Self::WebSocket | Self::WebSocketProtobuf | Self::UniWebSocket => Transport::WebSocket,
            _ => Transport::Stream,
        }
    }

    pub fn is_protobuf(self) -> bool {
        matches!(self, Self::WebSocketProtobuf | Self::StreamProtobuf)
    }

    /// Whether the client sends no commands, and receives only pushes.
    pub fn is_unidirectional(self) -> bool {
        matches!(self, Self::UniWebSocket | Self::UniStream | Self::UniEvents)
    }

    /// Whether the client sends its commands by requests of their own.
    pub fn is_emulated(self) -> bool {
        matches!(self, Self::Stream | Self::StreamProtobuf | Self::Events)
    }

    /// The first command in any bytes, and the length of the rest. `None`: they begin with none.
    pub fn decode(self, mut bytes: &[u8]) -> Option<(Command, usize)> {
        if self.is_protobuf() {
            let command = Command::decode_length_delimited(&mut bytes).ok()?;
            return Some((command, bytes.len()));
        }
        // serde also reads an array as an object.
        bytes.trim_ascii_start().starts_with(b"{").then_some(())?;
        if self.is_unidirectional() {
            let json = normalize(str::from_utf8(bytes).ok()?, OF_CLIENT);
            let connect: ConnectRequest = serde_json::from_str(&json).ok()?;
            return Some((
                Command {
                    id: 1,
                    connect: Some(connect),
                    ..Command::default()
                },
                0,
            ));
        }
        let mut commands = serde_json::Deserializer::from_slice(bytes).into_iter::<&RawValue>();
        let json = commands.next()?.ok()?.get();
        let command = match json.bytes().any(|byte| byte.is_ascii_uppercase()) {
            true => serde_json::from_str(&normalize(json, COMMAND)).ok()?,
            false => serde_json::from_str(json).ok()?,
        };
        Some((
            command,
            bytes[commands.byte_offset()..].trim_ascii_start().len(),
        ))
    }

    /// The bytes of a reply, with their framing.
    pub fn encode(self, reply: &Reply) -> Bytes {
        let json = match (self, &reply.push) {
            (Self::WebSocketProtobuf, _) => {
                return binary_frame(&reply.encode_length_delimited_to_vec());
            }
            (Self::StreamProtobuf, _) => return reply.encode_length_delimited_to_vec().into(),
            (_, Some(push)) if self.is_unidirectional() => serde_json::to_string(push),
            _ => serde_json::to_string(reply),
        };
        self.frame_json(one_line(json))
    }

    /// The bytes of a [shared](Reply::shared) reply with this id.
    pub(super) fn encode_shared(self, id: u32, shared: &[u8]) -> Bytes {
        if !self.is_protobuf() {
            let members = String::from_utf8_lossy(&shared[1..]);
            return self.frame_json(format!(r#"{{"id":{id},{members}"#));
        }
        // The concatenation of two messages is their union.
        let head = Reply {
            id,
            ..Reply::default()
        }
        .encode_to_vec();
        let mut bytes = Vec::with_capacity(10 + head.len() + shared.len());
        prost::encoding::encode_varint((head.len() + shared.len()) as u64, &mut bytes);
        bytes.extend(head);
        bytes.extend(shared);
        match self.transport() {
            Transport::WebSocket => binary_frame(&bytes),
            Transport::Stream => bytes.into(),
        }
    }

    fn frame_json(self, json: String) -> Bytes {
        match self {
            Self::Events | Self::UniEvents => format!("data: {json}\n\n").into(),
            Self::Stream | Self::UniStream => (json + "\n").into(),
            _ => text_frame(&json),
        }
    }

    pub(super) fn push(self, push: Push) -> Bytes {
        self.encode(&push.into())
    }
}

impl Reply {
    /// Encodes a reply without an id, once for all clients that ask the same.
    pub fn shared(&self, is_protobuf: bool) -> Vec<u8> {
        match is_protobuf {
            true => self.encode_to_vec(),
            false => one_line(serde_json::to_string(self)).into_bytes(),
        }
    }
}

/// SDKs split at line ends. Embedded JSON can only have them as white space.
fn one_line(json: serde_json::Result<String>) -> String {
    let json = json.expect("texts and numbers always encode into memory");
    match json.contains('\n') || json.contains('\r') {
        true => json.replace(['\n', '\r'], ""),
        false => json,
    }
}

impl EmulationRequest {
    /// Reads the body of a request. `data` then has the framed commands.
    pub fn parse(body: &[u8], is_protobuf: bool) -> Option<Self> {
        if is_protobuf {
            return Self::decode(body).ok();
        }
        let mut request: Self = serde_json::from_slice(body).ok()?;
        if let Ok(commands) = serde_json::from_slice::<String>(&request.data) {
            request.data = commands.into();
        }
        Some(request)
    }
}
