//! The pushes that all subscribers share. WebSockets that want all publications and nothing else get
//! them without a call of their session. All others choose theirs from [`Pushes`].

use std::sync::OnceLock;

use proto::presence::Change;
use proto::publication::Body;

use super::messages::{Membership, Publication, Push};
use super::{Form, convert};
use crate::broadcast::{Broadcast, Content};
use crate::protocol::{Encoded, Encoder, Encoding, Opaque, SharedFrame};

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

/// The forms of one broadcast. The first session that needs one computes it.
#[derive(Debug, Default)]
struct Pushes {
    frames: [OnceLock<Option<SharedFrame>>; Form::COUNT],
    /// For replies: in JSON, and in Protobuf.
    publications: [OnceLock<Option<Publication>>; 2],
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
        Some(Body::Message(_)) => push(broadcast, form).map_or(Encoded::Nothing, |push| {
            Encoded::Frame(form.push(push).into())
        }),
        _ if ends_position(broadcast) => Encoded::Parsed(Opaque::new(())),
        _ => Encoded::Nothing,
    }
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
