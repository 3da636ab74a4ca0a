//! Changes of namespaces while clients are connected.

use super::crowd::with_member;
use super::*;

#[test]
fn only_a_change_of_presence_makes_members_connect_again() {
    for (presence, is_closed) in [(Presence::Count, false), (Presence::List, true)] {
        let (mut bench, _, member) = with_member(Slow::Disconnect);
        let (_, bystander) = bench.connect();
        let changed = Bench::with_presence(Slow::Gap, presence);
        let rules = Input::Rules(Arc::clone(&changed.worker.clients.config.namespace_rules));
        bench.worker.handle(NOW, rules, &mut bench.effects);
        for second in 1..=40 {
            bench.tick(NOW + Duration::from_secs(second));
            bench.run();
        }
        let is_told = |socket: &Socket| socket.take(usize::MAX).contains("connect again");
        assert_eq!((is_told(&member), is_told(&bystander)), (is_closed, false));
    }
}
