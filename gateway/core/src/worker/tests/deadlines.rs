//! A connection ends when it has shown no credential in time, whatever its protocol.

use super::*;
use crate::protocol::centrifuge::{self, Form};
use crate::protocol::pusher::auth;

fn strict() -> App {
    App {
        authentication_timeout: Some(Duration::from_secs(10)),
        ..app()
    }
}

impl Bench {
    fn is_open_after(&mut self, secs: u64) -> bool {
        self.tick(NOW + Duration::from_secs(secs));
        self.worker.clients.staying().count() == 1
    }
}

#[test]
fn only_a_valid_signature_keeps_a_pusher_client() {
    for (channel, is_signed, stays) in [
        ("private-room", true, true),
        ("private-room", false, false),
        ("room", true, false),
    ] {
        let mut bench = Bench::new(Slow::Disconnect);
        let (client, _socket) = bench.admit(strict(), pusher::session());
        let id = bench.worker.clients.connection(client).unwrap().id();
        let signature = auth::channel_signature(&app().secret, id, &channel.parse().unwrap(), None);
        let auth = format!("key:{}", if is_signed { &signature } else { "00" });
        let data = serde_json::json!({ "channel": channel, "auth": auth });
        let subscribe = serde_json::json!({ "event": "pusher:subscribe", "data": data });
        bench.send(client, Frame::Text(&subscribe.to_string()));
        bench.attach_all(NOW);
        assert!(bench.is_open_after(9));
        assert_eq!(bench.is_open_after(11), stays, "{channel}, {is_signed}");
    }
}

#[test]
fn an_anonymous_centrifuge_client_is_closed_too() {
    let mut bench = Bench::new(Slow::Disconnect);
    let session = centrifuge::session(Form::WebSocket, Default::default());
    let (client, _socket) = bench.admit(strict(), session);
    bench.send(client, Frame::Text(r#"{"id":1,"connect":{}}"#));
    assert_eq!([9, 11].map(|secs| bench.is_open_after(secs)), [true, false]);
}

#[test]
fn a_new_timeout_spares_connected_clients() {
    let mut bench = Bench::new(Slow::Disconnect);
    let _client = bench.connect();
    let apps = Apps::new([strict()]);
    bench.worker.replace_apps(NOW, &apps, &mut bench.effects);
    assert!(bench.is_open_after(30));
}
