//! The blocks that all streams share.

use proto::channel::ChannelName;
use proto::publication::Body;
use proto::surrogates;

use super::{body, gap, position_block, tail};
use crate::broadcast::{Broadcast, Content};
use crate::protocol::{Encoded, Encoder, Encoding, Opaque, SharedFrame, pusher};

/// A whole block, for streams of one channel.
pub(super) const BLOCK: Encoding = Encoding::named("sse");
/// A block without its `id`, which each stream adds.
pub(super) const BODY: Encoding = Encoding::named("sse-body");
/// A block without its `id`, with the message of Pusher as data. The event alone does not name the
/// channel.
pub(super) const ENVELOPE: Encoding = Encoding::named("sse-envelope");

pub(in crate::protocol) const ENCODERS: &[Encoder] = &[
    Encoder {
        name: "sse",
        encode: block,
        is_replayable: true,
    },
    Encoder {
        name: "sse-body",
        encode: without_id,
        is_replayable: true,
    },
    Encoder {
        name: "sse-envelope",
        encode: envelope,
        is_replayable: true,
    },
];

/// Whether a stream needs a new `id` although it receives no publication: the epoch has changed.
pub(super) fn is_branch(broadcast: &Broadcast) -> bool {
    matches!(broadcast.body(), Some(Body::Branch(_)))
}

fn block(broadcast: &Broadcast) -> Encoded {
    let cursor = [Some(broadcast.position())];
    match fields(broadcast) {
        Some(fields) => Encoded::Frame((fields + &tail(&cursor)).into()),
        None if is_branch(broadcast) => Encoded::Position(position_block(&cursor).into()),
        None => count(broadcast),
    }
}

fn without_id(broadcast: &Broadcast) -> Encoded {
    fields(broadcast).map_or_else(|| count(broadcast), |fields| Encoded::Frame(fields.into()))
}

/// The number of members or subscribers as a whole block. The session decides whether its stream gets it.
fn count(broadcast: &Broadcast) -> Encoded {
    let channel = &broadcast.key.channel;
    match broadcast.content {
        Content::Count(count) => Encoded::Parsed(Opaque::new(count_block(channel, count))),
        _ => Encoded::Nothing,
    }
}

pub(super) fn count_block(channel: &ChannelName, count: u32) -> SharedFrame {
    let data = serde_json::json!({ "channel": channel, "count": count });
    (body("dunlin:count", &data.to_string()) + "\n").into()
}

fn envelope(broadcast: &Broadcast) -> Encoded {
    match &broadcast.content {
        Content::Publication(publication) if publication.content().is_some() => {
            let message = pusher::publication(&broadcast.key.channel, publication);
            Encoded::Frame(body("message", &message).into())
        }
        _ => without_id(broadcast),
    }
}

/// `event` and `data`. Streams carry only messages and gaps.
fn fields(broadcast: &Broadcast) -> Option<String> {
    match &broadcast.content {
        Content::Publication(publication) => {
            let content = publication.content()?;
            Some(body(
                &content.event,
                &surrogates::replaced(&content.data.to_text()),
            ))
        }
        Content::Gap(missed) => Some(gap(broadcast.key.channel.as_str(), missed)),
        Content::Members { .. } | Content::Count(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use bytes::Bytes;
    use proto::channel::ChannelKey;
    use proto::content::{Content, Payload};
    use proto::position::{Epoch, Offset};
    use proto::publication::Publication;

    use super::*;

    fn broadcast(event: &str, data: impl Into<Payload>) -> Broadcast {
        let publication =
            Publication::of_owner(Offset(3), Body::Message(Content::new(event, data)));
        let key = ChannelKey {
            app: "a".parse().unwrap(),
            channel: "room".parse().unwrap(),
        };
        Broadcast::publication(key, Epoch(1), Arc::new(publication))
    }

    #[test]
    fn noncharacters_are_not_mistaken_for_half_a_character() {
        let text = "\u{fdd0}".repeat(4);
        let data = format!(r#""{text}\ud83d""#);
        let broadcast = broadcast(&text, &*pusher::surrogates::read(&data).unwrap());
        let frame = |encoding| broadcast.frame(encoding).unwrap();
        let json = format!(r#"{{"event":"{text}","channel":"room","data":{data}}}"#);
        assert_eq!(frame(pusher::PLAIN)[2..], *json.as_bytes());
        assert_eq!(frame(ENVELOPE), &format!("data: {json}\n"));
        assert_eq!(
            frame(BODY),
            &format!("event: {text}\ndata: {text}\u{fffd}\n")
        );
    }

    #[test]
    fn one_publication_in_every_format() {
        let broadcast = broadcast("news", "a\nb");
        let frame = |encoding| broadcast.frame(encoding).unwrap();
        let json = r#"{"event":"news","channel":"room","data":"a\nb"}"#;
        assert_eq!(frame(pusher::PLAIN)[2..], *json.as_bytes());
        assert_eq!(
            frame(BLOCK),
            "event: news\ndata: a\ndata: b\nid: 0000000000000001-3\n\n"
        );
        assert_eq!(frame(BODY), "event: news\ndata: a\ndata: b\n");
        assert_eq!(frame(ENVELOPE), &format!("data: {json}\n"));
    }

    #[test]
    fn a_binary_payload_becomes_base64() {
        let broadcast = broadcast("news", Bytes::from_static(b"\xff\0\n"));
        let frame = |encoding| broadcast.frame(encoding).unwrap();
        assert!(frame(pusher::PLAIN).ends_with(br#""data":"/wAK"}"#));
        assert_eq!(frame(BODY), "event: news\ndata: /wAK\n");
    }
}
