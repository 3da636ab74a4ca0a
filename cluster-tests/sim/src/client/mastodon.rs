//! A client of Mastodon's streaming API, on a WebSocket.

use serde_json::{Value, json};

use super::socket::{TEXT, encode_frame};
use crate::instance::{Account, Post, Timeline};
use crate::trace::{Connection, Fact, MastodonFact, Trace};

/// The bytes of the command `subscribe` or `unsubscribe`.
pub(super) fn command(name: &str, timeline: Timeline) -> Vec<u8> {
    let command = match timeline {
        Timeline::Public => json!({ "type": name, "stream": "public" }),
        Timeline::Home(_) => json!({ "type": name, "stream": "user" }),
        Timeline::List(id) => json!({ "type": name, "stream": "list", "list": id }),
    };
    encode_frame(TEXT, command.to_string().as_bytes())
}

/// Records a text frame.
pub(super) fn receive(connection: Connection, account: Account, frame: &Value, trace: &mut Trace) {
    let stream = &frame["stream"];
    let timeline = match stream[0].as_str() {
        Some("public") => Timeline::Public,
        Some("user") => Timeline::Home(account),
        Some("list") => Timeline::List(stream[1].as_u64().expect("the id of a list") as Account),
        // An error names no stream, so the client repeats all its requests later.
        None if frame["error"].is_string() => return,
        _ => panic!("connection {connection} does not expect {frame}"),
    };
    let post = Post::from_payload(frame["payload"].as_str().expect("events have a payload"));
    trace.add(Fact::Mastodon(MastodonFact::Received {
        connection,
        timeline,
        post,
    }));
}
