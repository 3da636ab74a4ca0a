//! The pushes that all subscribers share. WebSockets that want all publications and nothing else get
//! them without a call of their session. All others choose theirs from [`Pushes`].

use std::fmt::Write;
use std::sync::OnceLock;

use bytes::Bytes;
use proto::presence::Change;
use proto::publication::Body;

use super::messages::{Membership, Publication, Push};
use super::{Form, convert};
use crate::broadcast::{Broadcast, Content};
use crate::protocol::{Encoded, Encoder, Encoding, Opaque, SharedFrame};
use crate::websocket::text_frame;

pub(super) const JSON: Encoding = Encoding::named("centrifuge-json");
pub(super) const PROTOBUF: Encoding = Encoding::named("centrifuge-protobuf");
pub(super) const CHOSEN: Encoding = Encoding::named("centrifuge");

pub(in crate::protocol) const ENCODERS: &[Encoder] = &[
    Encoder {
        name: "centrifuge-json",
        encode: |broadcast| unfiltered(broadcast, Form::WebSocket),
        is_replayable: true,
    },
    Encoder {
        name: "centrifuge-protobuf",
        encode: |broadcast| unfiltered(broadcast, Form::WebSocketProtobuf),
        is_replayable: true,
    },
    Encoder {
        name: "centrifuge",
        encode: |_| Encoded::Parsed(Opaque::new(Pushes::default())),
        is_replayable: true,
    },
];

/// Most bytes of a usual push, without its channel and data.
const USUAL_REST_BYTES: usize = 72;

/// The forms of one broadcast. The first session that needs one computes it.
#[derive(Debug, Default)]
struct Pushes {
    frames: [OnceLock<Option<SharedFrame>>; Form::COUNT],
    /// For replies: in JSON, and in Protobuf.
    publications: [OnceLock<Option<Publication>>; 2],
    cached: OnceLock<Box<[OnceLock<Option<SharedFrame>>; Form::COUNT]>>,
}

/// Whether a subscriber's position ends with this step, so that it must subscribe again.
pub(super) fn ends_position(broadcast: &Broadcast) -> bool {
    matches!(broadcast.content, Content::Gap(_))
        || matches!(broadcast.body(), Some(Body::Branch(_)))
}

/// The push of a message, a join or a leave.
pub(super) fn frame(broadcast: &Broadcast, form: Form) -> Option<&SharedFrame> {
    let encode = || Some(form.push(push(broadcast, form)?).into());
    pushes(broadcast)?.frames[form as usize]
        .get_or_init(encode)
        .as_ref()
}

/// The push of a retained message. It has no offset, because SDKs would move their position back to it.
pub(super) fn cached_frame(broadcast: &Broadcast, form: Form) -> Option<&SharedFrame> {
    let encode = || {
        let mut push = push(broadcast, form)?;
        push.r#pub.as_mut()?.offset = 0;
        Some(form.push(push).into())
    };
    let frames = pushes(broadcast)?.cached.get_or_init(Box::default);
    frames[form as usize].get_or_init(encode).as_ref()
}

/// A message, for a reply.
pub(super) fn publication(broadcast: &Broadcast, form: Form) -> Option<&Publication> {
    let slot = &pushes(broadcast)?.publications[usize::from(form.is_protobuf())];
    slot.get_or_init(|| push(broadcast, form)?.r#pub).as_ref()
}

fn pushes(broadcast: &Broadcast) -> Option<&Pushes> {
    match broadcast.encoded(CHOSEN) {
        Encoded::Parsed(pushes) => pushes.get(),
        _ => None,
    }
}

fn unfiltered(broadcast: &Broadcast, form: Form) -> Encoded {
    match broadcast.body() {
        Some(Body::Message(_)) => {
            let usual = (form == Form::WebSocket)
                .then(|| usual_frame(broadcast))
                .flatten();
            let frame = usual.or_else(|| Some(form.push(push(broadcast, form)?)));
            frame.map_or(Encoded::Nothing, |frame| Encoded::Frame(frame.into()))
        }
        _ if ends_position(broadcast) => Encoded::Parsed(Opaque::new(())),
        _ => Encoded::Nothing,
    }
}

/// The JSON frame of a message that has nothing but data. It equals that of [`push`], which copies
/// and parses the data again. With small channels, that is paid for almost every delivery.
fn usual_frame(broadcast: &Broadcast) -> Option<Bytes> {
    let Content::Publication(publication) = &broadcast.content else {
        return None;
    };
    let (channel, data) = (
        broadcast.key.channel.as_str(),
        convert::only_json(publication.content()?)?,
    );
    if channel
        .bytes()
        .any(|byte| matches!(byte, b'"' | b'\\' | ..b' '))
    {
        return None;
    }
    let mut json = String::with_capacity(channel.len() + data.len() + USUAL_REST_BYTES);
    json.extend([
        r#"{"push":{"channel":""#,
        channel,
        r#"","pub":{"data":"#,
        data,
    ]);
    if broadcast.has_history() {
        write!(json, r#","offset":{}"#, publication.offset).ok()?;
    }
    json.push_str("}}}");
    Some(text_frame(&json))
}

fn push(broadcast: &Broadcast, form: Form) -> Option<Push> {
    let (channel, Content::Publication(publication)) = (&broadcast.key.channel, &broadcast.content)
    else {
        return None;
    };
    let mut push = Push {
        channel: channel.to_string(),
        ..Push::default()
    };
    if let Some(change) = publication.change() {
        let info = convert::client_info(
            channel,
            Some(change.connection()),
            change.user(),
            change.info(),
        );
        *match change {
            Change::Came { .. } => &mut push.join,
            Change::Went { .. } => &mut push.leave,
        } = Some(Membership { info: Some(info) });
    } else {
        push.r#pub = Some(convert::publication(
            channel,
            publication,
            form.is_protobuf(),
            broadcast.has_history(),
        )?);
    }
    Some(push)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use proptest::prelude::*;
    use proto::channel::{Alphabet, ChannelKey, ChannelName};
    use proto::content::{self, Keeping, Publisher};
    use proto::namespace::{HistoryLimits, Namespaces};
    use proto::position::{Epoch, Offset};
    use proto::publication;
    use proto::rules::ChannelRules;

    use super::*;

    fn broadcast(channel: &str, content: content::Content, publications: u32) -> Broadcast {
        let key = ChannelKey {
            app: "a".parse().unwrap(),
            channel: ChannelName::new(channel, Alphabet::Wide).unwrap(),
        };
        let (namespaces, history) = (
            Namespaces::default(),
            HistoryLimits {
                publications,
                ..HistoryLimits::default()
            },
        );
        let rules = ChannelRules {
            history: &history,
            ..namespaces.rules(&key)
        };
        let publication = publication::Publication::of_owner(Offset(7), Body::Message(content));
        Broadcast::publication(key, Epoch(1), Arc::new(publication)).under(&rules)
    }

    #[test]
    fn a_message_with_only_data_has_the_usual_frame() {
        let content = content::Content::new("message", r#"{"a": 1}"#);
        assert!(usual_frame(&broadcast("news:1", content, 1)).is_some());
    }

    proptest! {
        #[test]
        fn the_usual_frame_equals_the_general_one(
            channel in r#"[a:"\\ ]{1,3}|#server-to-user-ü"#,
            event in "message|message|other",
            data in r#"[ \n]?(1|null|"ü\\n"|"\\ud800"|\{"a":[ \r\n]?\[\]\}|no|)[ \t]?"#,
            (details, publications) in (0..8, 0..2_u32),
        ) {
            let content = content::Content::new(event, &*proto::surrogates::literal(&data));
            let content = match details {
                0 => content.with_publisher(Publisher::default()),
                1 => content.with_tags([("a".into(), "b".into())].into()),
                2 => content.with_keeping(Keeping { is_transient: true, version: None }),
                3 => content.with_keeping(Keeping { is_transient: false, version: Some(("e".into(), 1)) }),
                _ => content,
            };
            let broadcast = broadcast(&channel, content, publications);
            let general = Form::WebSocket.push(push(&broadcast, Form::WebSocket).unwrap());
            prop_assert_eq!(broadcast.frame(JSON), Some(&general));
        }
    }
}
