//! The protocol behind a real worker.

use proto::channel::ChannelKey;
use proto::namespace::Slow;

use super::*;
use crate::worker::tests::{Bench, NOW, Socket, app, key};
use crate::worker::{Effect, Input, Lookup};
use crate::workers::ConnectionIndex;

struct Client {
    bench: Bench,
    index: ConnectionIndex,
    socket: Socket,
}

impl Client {
    fn connect() -> Self {
        let mut bench = Bench::new(Slow::Disconnect);
        let (index, socket) = bench.admit(app(), session());
        Self {
            bench,
            index,
            socket,
        }
    }

    /// A client whose token is valid for ten seconds.
    fn authenticated() -> Self {
        let mut client = Self::connect();
        client.send("1 AUTH good");
        let lookup = client.lookup();
        client.answer(lookup, Some(Duration::from_secs(10)));
        assert_eq!(client.read(), frames(&["1 OK"]));
        client
    }

    fn send(&mut self, lines: &str) {
        self.bench.send(self.index, Frame::Binary(lines.as_bytes()));
    }

    fn lookup(&mut self) -> Lookup {
        let lookup = self
            .bench
            .effects
            .drain(..)
            .find_map(|effect| match effect {
                Effect::Lookup(lookup) => Some(lookup),
                _ => None,
            });
        lookup.expect("the session asks the shell")
    }

    fn answer(&mut self, lookup: Lookup, valid_for: Option<Duration>) {
        let input = Input::Answer(lookup, Opaque::new(Validity(valid_for)));
        self.bench
            .worker
            .handle(NOW, input, &mut self.bench.effects);
    }

    fn read(&mut self) -> Vec<u8> {
        self.bench.run();
        self.socket.take_bytes(usize::MAX)
    }
}

fn frames(texts: &[&str]) -> Vec<u8> {
    texts
        .iter()
        .flat_map(|text| binary_frame(text.as_bytes()))
        .collect()
}

#[test]
fn other_commands_are_answered_while_a_lookup_waits() {
    let mut client = Client::connect();
    client.send("7 AUTH bad\n8 SUB room");
    assert_eq!(client.read(), frames(&["8 ERROR no token"]));
    let lookup = client.lookup();
    assert_eq!(lookup.question.get::<Token>().unwrap().0, "bad");
    client.answer(lookup, None);
    assert_eq!(client.read(), frames(&["7 ERROR invalid token"]));
}

#[test]
fn each_command_of_a_frame_sees_the_previous_and_gets_its_own_id() {
    let mut client = Client::authenticated();
    client.send("2 SUB b\n3 SUB a\n4 SUB b\n5 SUB c\n6 UNSUB c\n");
    assert_eq!(client.read(), frames(&["4 ERROR not available", "6 OK"]));
    client.bench.attach_all(NOW);
    assert_eq!(client.read(), frames(&["3 OK", "2 OK"]));
}

#[test]
fn bytes_arrive_unchanged_in_a_channel_with_a_wide_name() {
    let mut client = Client::authenticated();
    client.send("2 SUB chat:7");
    client.bench.attach_all(NOW);
    client.read();
    let channel = ChannelName::new("chat:7", Alphabet::Wide).unwrap();
    client.bench.publish_to(
        ChannelKey { channel, ..key() },
        1,
        Bytes::from_static(b"\xff\0"),
    );
    assert_eq!(client.read(), b"\x82\x0bchat:7 e \xff\0");
}

#[test]
fn an_expired_token_closes_with_the_code_of_the_protocol() {
    let mut client = Client::authenticated();
    client.bench.tick(NOW + Duration::from_secs(9));
    assert_eq!(client.read(), b"");
    client.bench.tick(NOW + Duration::from_secs(10));
    let written = client.read();
    assert_eq!(
        (written[0], &written[2..4]),
        (0x88, &4401_u16.to_be_bytes()[..])
    );
}

#[test]
fn a_late_answer_does_not_reach_the_next_client_in_that_place() {
    let mut client = Client::connect();
    client.send("1 AUTH good");
    let lookup = client.lookup();
    client
        .bench
        .worker
        .lost(client.index, &mut client.bench.effects);
    let (index, socket) = client.bench.admit(app(), session());
    assert_eq!(index, client.index);
    client.socket = socket;
    client.answer(lookup, Some(Duration::from_secs(10)));
    assert_eq!(client.read(), b"");
}

#[test]
fn each_command_of_a_frame_counts_against_the_message_rate() {
    let mut client = Client::connect();
    let burst = crate::connection::Limits::default().messages.burst as usize;
    client.send(&"1 ?\n".repeat(burst + 5));
    assert_eq!(
        client.read(),
        frames(&["1 ERROR unknown command"]).repeat(burst)
    );
}
