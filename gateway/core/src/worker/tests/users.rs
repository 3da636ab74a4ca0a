//! The channel of a user ends that user's connections, whatever their protocol.

use proto::console::Subject;
use proto::position::{Gap, GapReason};

use super::*;
use crate::protocol::pusher::auth;

fn of_user(user: &str) -> ChannelKey {
    app().channel(proto::channel::ChannelName::of_user(user).unwrap())
}

impl Bench {
    /// An event stream with a token of this user, and a Pusher client that has signed in.
    fn connections_of(&mut self, user: &str) -> [Socket; 2] {
        let request = sse::Request {
            channels: vec![allowed("room")],
            cursor: vec![None],
            rewind: None,
            user: Some((of_user(user).channel, 0)),
            envelope: false,
            counts: false,
            valid_for: None,
        };
        let (_, stream) = self.admit(app(), sse::session(request));
        let (client, socket) = self.connect();
        let (id, data) = (
            self.worker.clients.connection(client).unwrap().id(),
            format!(r#"{{"id":"{user}"}}"#),
        );
        let auth = format!("key:{}", auth::user_signature(&app().secret, id, &data));
        let sign_in = serde_json::json!({"event": "pusher:signin", "data": {"auth": auth, "user_data": data}});
        self.send(client, Frame::Text(&sign_in.to_string()));
        self.attach_all(NOW);
        [stream, socket]
    }

    fn gap_in(&mut self, key: ChannelKey) {
        let gap = Gap {
            reason: GapReason::Expired,
            earliest: Offset(3),
            latest: at(2),
        };
        let workers = Workers::only(WorkerId(0));
        self.step_of(
            key,
            Step::Gap {
                workers,
                gap,
                kept: None,
            },
        );
        self.run();
    }

    fn open_clients(&self) -> usize {
        self.worker.clients.staying().count()
    }
}

#[test]
fn a_gap_in_the_channel_of_a_user_makes_only_that_user_reconnect() {
    let mut bench = Bench::new(Slow::Disconnect);
    let ([_, pusher], _) = (bench.connections_of("ann"), bench.connections_of("bob"));
    bench.gap_in(key());
    assert_eq!(bench.open_clients(), 4);
    bench.gap_in(of_user("ann"));
    assert_eq!(bench.open_clients(), 2);
    let written = pusher.take(usize::MAX);
    assert!(written.contains(r#""code":4200"#), "{written}");
}

#[test]
fn many_users_with_a_gap_reconnect_gradually() {
    let mut bench = Bench::new(Slow::Disconnect);
    let users = Vec::from_iter((0..150).map(|number| number.to_string()));
    let _sockets = Vec::from_iter(users.iter().map(|user| bench.connections_of(user)));
    users.iter().for_each(|user| bench.gap_in(of_user(user)));
    assert_eq!(bench.open_clients(), 100);
    bench.tick(NOW + Duration::from_secs(1));
    bench.run();
    assert_eq!(bench.open_clients(), 0);
}

#[test]
fn an_operator_closes_the_connections_of_one_user() {
    let mut bench = Bench::new(Slow::Disconnect);
    let _sockets = ["ann", "bob"].map(|user| bench.connections_of(user));
    let ann = Subject::User(app().id, "ann".into());
    assert_eq!(bench.worker.disconnect(NOW, &ann, &mut bench.effects), 2);
    assert_eq!(bench.open_clients(), 2);
}
