//! The frames that all subscribers share.

use super::encode;
use super::message::ServerMessage;
use crate::broadcast::{Broadcast, Content};
use crate::protocol::{Encoded, Encoder, Encoding};
use crate::watchlist::News;
use crate::websocket::text_frame;

/// For subscribers that cannot resume.
pub const PLAIN: Encoding = Encoding::named("pusher");
/// For subscribers that receive the position of each publication.
pub(super) const POSITIONED: Encoding = Encoding::named("pusher-positioned");
/// For clients that watch the user of a channel.
pub(super) const WATCHED: Encoding = Encoding::named("pusher-watched");

pub(in crate::protocol) const ENCODERS: &[Encoder] = &[
    Encoder {
        name: "pusher",
        encode: plain,
        is_replayable: true,
    },
    Encoder {
        name: "pusher-positioned",
        encode: positioned,
        is_replayable: true,
    },
    Encoder {
        name: "pusher-watched",
        encode: watched,
        is_replayable: true,
    },
];

fn plain(broadcast: &Broadcast) -> Encoded {
    let channel = &broadcast.key.channel;
    let frames = match &broadcast.content {
        _ if broadcast.is_silent() => return Encoded::Nothing,
        Content::Publication(publication) => text_frame(&encode::publication(channel, publication)),
        Content::Members { came, went } => {
            let texts = encode::members(channel, came, went);
            texts.flat_map(|text| text_frame(&text)).collect()
        }
        &Content::Gap(gap) => ServerMessage::Gap {
            channel: channel.clone(),
            gap,
        }
        .frame(),
        &Content::Count(count) => ServerMessage::Count {
            channel: channel.clone(),
            count,
        }
        .frame(),
    };
    Encoded::Frame(frames.into())
}

fn positioned(broadcast: &Broadcast) -> Encoded {
    let (channel, position) = (&broadcast.key.channel, broadcast.position());
    match &broadcast.content {
        _ if broadcast.is_silent() => Encoded::Position(
            ServerMessage::Moved {
                channel: channel.clone(),
                position,
            }
            .frame()
            .into(),
        ),
        Content::Publication(publication) => {
            let text = encode::positioned(channel, publication, position);
            Encoded::Frame(text_frame(&text).into())
        }
        Content::Members { .. } | Content::Gap(_) | Content::Count(_) => plain(broadcast),
    }
}

fn watched(broadcast: &Broadcast) -> Encoded {
    match (broadcast.key.channel.user(), broadcast.is_online()) {
        (Some(user), Some(is_online)) => {
            let message = ServerMessage::Watched(News::of(user.into(), is_online));
            Encoded::Frame(message.frame().into())
        }
        _ => Encoded::Nothing,
    }
}
