//! What a client of a burst sends without waiting for an answer. All of it is within the limits.

use cluster_tests::client::KEY;
use serde_json::{Map, Value, json};

use super::behaviours::{bearer, frame, rewind, token, upgrade};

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
}

impl Script {
    pub(super) const ALL: [Self; 11] = [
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
                pusher(new(200).flat_map(|it| [subscribe(&it), leave(&it)]).collect())
            }
            Self::Rewinds => pusher(old().take(50).map(|(it, _)| rewind(it)).collect()),
            Self::RewindsOfNewChannels => pusher(new(200).map(|it| rewind(&it)).collect()),
            Self::RewindingStream => {
                let channels = String::from_iter(old().take(30).map(|it| format!("&channel={}", it.0)));
                get(format!("/app/{KEY}/sse?rewind={}{channels}", 1 + number % 100)).into_bytes()
            }
            Self::Recovery => {
                let wish = |epoch| json!({ "recover": true, "epoch": epoch, "offset": number % 5 });
                let subs = Map::from_iter(old().take(50).map(|(it, epoch)| (it.clone(), wish(epoch))));
                centrifuge(vec![json!({ "id": 1, "connect": { "subs": subs } })])
            }
            Self::LargeRoom => enter(vec!["room".into()]),
            Self::OwnRooms => enter(new(30).collect()),
            Self::Histories => {
                let read = |(id, (channel, _)): (usize, &(String, String))| {
                    json!({ "id": id, "history": { "channel": channel, "limit": 50 } })
                };
                let connect = json!({ "id": 1, "connect": {} });
                centrifuge([connect].into_iter().chain((2..50).zip(old()).map(read)).collect())
            }
            Self::PipelinedHistories => {
                let read = |(it, _): &(String, String)| get(format!("/apps/app-id/channels/{it}/history"));
                String::from_iter(old().take(20).map(read)).into_bytes()
            }
            Self::UnfinishedBody => format!(
                "POST /app/{KEY}/emulation HTTP/1.1\r\nhost: a\r\ncontent-length: 60000\r\n\r\n{:59000}",
                ""
            )
            .into_bytes(),
        }
    }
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
