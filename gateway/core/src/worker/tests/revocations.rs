//! What a worker does with the revocations of users.

use proto::channel::ChannelName;
use proto::revocation::RevocationState;
use proto::shard::Sharding;

use super::*;
use crate::revocations::{Revocations, ShardRevocations};

fn user() -> ChannelName {
    ChannelName::of_user("ann").unwrap()
}

impl Bench {
    /// Applies the revocations of one shard, in which the user's tokens before a time are revoked.
    fn set_revocation(&mut self, issued_before: u64, has_lapsed: bool) {
        let revocation_state = RevocationState {
            issued_before,
            ..RevocationState::default()
        };
        let revocations = Revocations {
            sharding: Some(Sharding { seed: 0, count: 1 }),
            shards: vec![ShardRevocations {
                users: Arc::new([(app().channel(user()), revocation_state)].into()),
                until: NOW + Duration::from_secs(3),
                has_lapsed,
            }],
            ..Revocations::default()
        };
        let input = Input::Revocations(Arc::new(revocations));
        self.worker.handle(NOW, input, &mut self.effects);
        self.run();
    }

    /// An event stream with a token of the time 10, which has received "earlier" and then loses its lease.
    fn suspended_stream(&mut self) -> Socket {
        self.set_revocation(0, false);
        let app = App {
            revocable_for: Some(Duration::from_secs(600)),
            ..app()
        };
        let request = sse::Request {
            channels: vec![allowed("room")],
            cursor: vec![None],
            rewind: None,
            user: Some((user(), 10)),
            envelope: false,
            counts: false,
            valid_for: None,
        };
        let (_, socket) = self.admit(app, sse::session(request));
        self.attach_all(NOW);
        self.publish(1, "earlier");
        assert!(socket.take(usize::MAX).contains("earlier"));
        self.set_revocation(0, true);
        socket
    }
}

#[test]
fn what_has_waited_for_a_lease_is_written_unless_the_token_is_revoked() {
    for (issued_before, is_served) in [(10, true), (11, false)] {
        let mut bench = Bench::new(Slow::Disconnect);
        let (socket, (_, anonymous)) = (bench.suspended_stream(), bench.subscriber());
        bench.publish(2, "later");
        assert_eq!(socket.take(usize::MAX), "");
        assert!(anonymous.take(usize::MAX).contains("later"));
        bench.set_revocation(issued_before, false);
        assert_eq!(socket.take(usize::MAX).contains("later"), is_served);
        assert_eq!(
            bench.worker.clients.staying().count(),
            1 + usize::from(is_served)
        );
    }
}

#[test]
fn a_client_for_which_too_much_waits_is_closed_unless_it_can_catch_up() {
    for (slow, staying) in [(Slow::Disconnect, 0), (Slow::Gap, 1)] {
        let mut bench = Bench::new(slow);
        let socket = bench.suspended_stream();
        (2..40).for_each(|offset| bench.publish(offset, &"later".repeat(50)));
        assert_eq!(bench.worker.clients.staying().count(), staying);
        assert!(!socket.take(usize::MAX).contains("later"));
        bench.set_revocation(0, false);
        let mut news = std::iter::from_fn(|| bench.worker.next_for_edge());
        let resumes = news.any(|input| matches!(input, edge::Input::Resume { .. }));
        assert_eq!(resumes, slow == Slow::Gap);
    }
}
