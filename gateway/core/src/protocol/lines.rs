//! A small line protocol, only for tests: it shows what a client protocol consists of. Clients send
//! `SUB channel` and `UNSUB channel`, and receive `channel event data`.

use std::sync::Arc;

use proto::channel::ChannelName;
use proto::position::Position;
use proto::presence::User;
use proto::publication::Publication;

use super::session::{Effect, Peer, Session};
use super::{ClientProtocol, Close, Command, Frame, Malformed, Recover};

#[derive(Debug)]
pub(super) struct Lines;

impl ClientProtocol for Lines {
    fn route(&self) -> &'static str {
        "/lines/{key}"
    }

    fn check(&self, _query: &str) -> Result<(), Close> {
        Ok(())
    }

    fn open(&self) -> Box<dyn Session> {
        Box::new(LinesSession)
    }

    fn decode(&self, text: &str) -> Result<Command, Malformed> {
        match text.split_once(' ') {
            Some(("SUB", channel)) => Ok(Command::Subscribe {
                channel: channel.into(),
                auth: None,
                channel_data: None,
                recover: Recover::No,
            }),
            Some(("UNSUB", channel)) => Ok(Command::Unsubscribe {
                channel: channel.into(),
            }),
            _ => Err(Malformed("expected SUB or UNSUB and a channel".into())),
        }
    }

    fn encode(&self, frame: &Frame) -> String {
        match frame {
            Frame::Subscribed { channel, .. } => format!("OK {channel}"),
            Frame::Error { message, .. } => format!("ERROR {message}"),
            other => format!("{other:?}"),
        }
    }

    fn publication(
        &self,
        channel: &ChannelName,
        publication: &Publication,
        _position: Option<Position>,
    ) -> String {
        publication.content().map_or_else(String::new, |content| {
            format!("{channel} {} {}", content.event, content.data.to_text())
        })
    }

    fn members(&self, _: &ChannelName, _came: &[User], _went: &[Arc<str>]) -> Vec<String> {
        Vec::new()
    }
}

#[derive(Debug)]
struct LinesSession;

impl Session for LinesSession {
    fn handle(&mut self, command: Command, peer: &mut Peer<'_>, effects: &mut Vec<Effect>) {
        match command {
            Command::Subscribe { channel, .. } => match peer.app.bounds.channel(&channel) {
                Ok(channel) => effects.push(Effect::Subscribe(channel, Recover::No)),
                Err(message) => {
                    let code = None;
                    effects.push(Effect::Send(Frame::Error { code, message }));
                }
            },
            Command::Unsubscribe { channel } => {
                effects.extend(channel.parse().map(Effect::Unsubscribe));
            }
            _ => {}
        }
    }

    fn is_authenticated(&self) -> bool {
        false
    }
}

mod tests {
    use proto::app::App;
    use proto::time::Timestamp;

    use super::*;
    use crate::connection::{Connection, Limits};
    use crate::protocol::Protocol;
    use crate::protocol::session::Held;

    #[test]
    fn a_protocol_needs_only_its_own_module_and_one_registration() {
        let lines = Protocol::all().find(|it| it.route() == "/lines/{key}");
        let lines = lines.unwrap();
        let app = Arc::new(App::new("a".parse().unwrap(), "key", "secret"));
        let (limits, now) = (Limits::default(), Timestamp(0));
        let id = "1.2".parse().unwrap();
        let mut connection = Connection::new(lines, id, app, &limits, now);
        let held = Held {
            count: 0,
            has: &|_| false,
        };
        let mut effects = Vec::new();
        for text in ["SUB room", "SUB a b", "HELLO"] {
            let command = connection.protocol().decode(text);
            connection.handle(command, now, &limits, &held, &mut effects);
        }
        let frames = effects.iter().map(|effect| match effect {
            Effect::Subscribe(channel, _) => format!("subscribes to {channel}"),
            Effect::Send(frame) => connection.protocol().encode(frame),
            other => panic!("{other:?}"),
        });
        let frames: Vec<String> = frames.collect();
        assert_eq!(frames[0], "subscribes to room");
        assert!(frames[1].starts_with("ERROR "), "{frames:?}");
        assert_eq!(frames[2], "ERROR expected SUB or UNSUB and a channel");
    }
}
