//! What a client of a burst sends without waiting for an answer. All of it is within the limits.

use std::io::Write;

use cluster_tests::client::KEY;
use flate2::Compression;
use flate2::write::DeflateEncoder;
use serde_json::{Map, Value, json};

use super::behaviours::{bearer, frame, frame_of, rewind, token, upgrade};

#[derive(Debug, Clone, Copy)]
pub(super) enum Script {
    NewChannels,
    ChangingChannels,
    Rewinds,
    RewindsOfNewChannels,
    RewindingStream,
    Recovery,
    LargeRoom,
    OwnRooms,
    Histories,
    PipelinedHistories,
    UnfinishedBody,
    CompressedChannels,
    StreamsOverHttp2,
}

impl Script {
    pub(super) const ALL: [Self; 13] = [
        Self::NewChannels,
        Self::ChangingChannels,
        Self::Rewinds,
        Self::RewindsOfNewChannels,
        Self::RewindingStream,
        Self::Recovery,
        Self::LargeRoom,
        Self::OwnRooms,
        Self::Histories,
        Self::PipelinedHistories,
        Self::UnfinishedBody,
        Self::CompressedChannels,
        Self::StreamsOverHttp2,
    ];

    /// The bytes of the client with this number.
    pub(super) fn bytes(self, number: usize, histories: &[(String, String)]) -> Vec<u8> {
        let new = |count| names(number, count);
        let old = || histories.iter().cycle().skip(number % histories.len());
        let event = |name, data| json!({ "event": format!("pusher:{name}"), "data": data });
        let subscribe = |channel: &str| event("subscribe", json!({ "channel": channel }));
        let pusher = |commands| socket(&format!("/app/{KEY}?protocol=7"), commands);
        let centrifuge = |commands| socket(&format!("/app/{KEY}/connection/websocket"), commands);
        let enter = |rooms: Vec<String>| {
            let info = json!({ "text": "x".repeat(1_900) });
            let auth = token(json!({ "sub": number.to_string(), "info": info }));
            let data = |room| json!({ "channel": format!("presence-{room}"), "auth": auth });
            pusher(Vec::from_iter(
                rooms.iter().map(|room| event("subscribe", data(room))),
            ))
        };
        let get = |target: String| {
            format!(
                "GET {target} HTTP/1.1\r\nhost: a\r\nauthorization: {}\r\n\r\n",
                bearer()
            )
        };
        match self {
            Self::NewChannels => pusher(new(300).map(|it| subscribe(&it)).collect()),
            Self::ChangingChannels => {
                let leave = |channel: &str| event("unsubscribe", json!({ "channel": channel }));
                pusher(
                    new(200)
                        .flat_map(|it| [subscribe(&it), leave(&it)])
                        .collect(),
                )
            }
            Self::Rewinds => pusher(old().take(50).map(|(it, _)| rewind(it)).collect()),
            Self::RewindsOfNewChannels => pusher(new(200).map(|it| rewind(&it)).collect()),
            Self::RewindingStream => {
                let channels =
                    String::from_iter(old().take(30).map(|it| format!("&channel={}", it.0)));
                get(format!(
                    "/app/{KEY}/sse?rewind={}{channels}",
                    1 + number % 100
                ))
                .into_bytes()
            }
            Self::Recovery => {
                let wish = |epoch| json!({ "recover": true, "epoch": epoch, "offset": number % 5 });
                let subs =
                    Map::from_iter(old().take(50).map(|(it, epoch)| (it.clone(), wish(epoch))));
                centrifuge(vec![json!({ "id": 1, "connect": { "subs": subs } })])
            }
            Self::LargeRoom => enter(vec!["room".into()]),
            Self::OwnRooms => enter(new(30).collect()),
            Self::Histories => {
                let read = |(id, (channel, _)): (usize, &(String, String))| json!({ "id": id, "history": { "channel": channel, "limit": 50 } });
                let connect = json!({ "id": 1, "connect": {} });
                centrifuge(
                    [connect]
                        .into_iter()
                        .chain((2..50).zip(old()).map(read))
                        .collect(),
                )
            }
            Self::PipelinedHistories => {
                let read =
                    |(it, _): &(String, String)| get(format!("/apps/app-id/channels/{it}/history"));
                String::from_iter(old().take(20).map(read)).into_bytes()
            }
            Self::UnfinishedBody => format!(
                "POST /app/{KEY}/emulation HTTP/1.1\r\nhost: a\r\ncontent-length: \
                 60000\r\n\r\n{:59000}",
                ""
            )
            .into_bytes(),
            Self::CompressedChannels => {
                let subs = Map::from_iter(new(120).map(|it| (it, json!({}))));
                let offer = "sec-websocket-extensions: permessage-deflate\r\n";
                let head = upgrade(&format!("/app/{KEY}/connection/websocket"), offer);
                let connect = json!({ "id": 1, "connect": { "subs": subs } });
                [head.into_bytes(), compressed_frame(&connect)].concat()
            }
            Self::StreamsOverHttp2 => {
                let target =
                    |(it, _): &(String, String)| format!("/app/{KEY}/sse?rewind=100&channel={it}");
                over_http2(old().take(4).map(target))
            }
        }
    }
}

/// A client's text frame with permessage-deflate.
fn compressed_frame(command: &Value) -> Vec<u8> {
    let mut encoder = DeflateEncoder::new(Vec::new(), Compression::fast());
    let written = write!(encoder, "{command}").and_then(|()| encoder.flush());
    written.expect("a Vec takes everything");
    // The extension leaves out the last four bytes of a flush.
    let deflated = encoder.get_ref();
    frame_of(0xc1, &deflated[..deflated.len() - 4])
}

/// The preface of HTTP/2, and requests for these targets. The client never opens its windows further.
fn over_http2(targets: impl Iterator<Item = String>) -> Vec<u8> {
    let frame = |kind_and_flags: [u8; 2], stream: u32, payload: &[u8]| {
        let length = (payload.len() as u32).to_be_bytes();
        [
            &length[1..],
            &kind_and_flags,
            &stream.to_be_bytes(),
            payload,
        ]
        .concat()
    };
    let mut bytes = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
    bytes.extend(frame([4, 0], 0, &[]));
    for (stream, target) in (1..).step_by(2).zip(targets) {
        // In HPACK: GET, http, the authority "a", and a path of less than 127 bytes.
        let head = [0x82, 0x86, 1, 1, b'a', 4, target.len() as u8];
        bytes.extend(frame([1, 5], stream, &[&head, target.as_bytes()].concat()));
    }
    bytes
}

/// The bytes of a Mastodon account that follows many hashtags.
pub(super) fn hashtags(account: usize) -> Vec<u8> {
    let follow = |tag| json!({ "type": "subscribe", "stream": "hashtag", "tag": tag });
    let target = format!("/api/v1/streaming?access_token=bench-{account}");
    socket(&target, names(account, 50).map(follow).collect())
}

/// Names that no other client has.
fn names(client: usize, count: usize) -> impl Iterator<Item = String> {
    (0..count).map(move |at| format!("{client}x{at}{:x<100}", ""))
}

/// The handshake of a WebSocket, and its messages.
fn socket(target: &str, commands: Vec<Value>) -> Vec<u8> {
    let mut bytes = upgrade(target, "").into_bytes();
    for command in &commands {
        bytes.append(&mut frame(command));
    }
    bytes
}
