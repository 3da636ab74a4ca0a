use super::*;

/// One node for each letter.
fn nodes(letters: &str) -> BTreeSet<NodeId> {
    let node = |letter: char| letter.to_string().parse().unwrap();
    letters.chars().map(node).collect()
}

struct Process {
    split: Split,
    now: Timestamp,
}

impl Process {
    fn node(me: &str) -> Self {
        Self {
            split: Split::of_node(me.parse().unwrap()),
            now: Timestamp(0),
        }
    }

    fn gateway() -> Self {
        Self {
            split: Split::default(),
            now: Timestamp(0),
        }
    }

    /// Receives and expects these nodes until a search begins. Returns the milliseconds until then,
    /// or `None` after 20 s.
    fn searches_after(&mut self, received: &str, expected: &str) -> Option<u64> {
        let began = self.now.0;
        (0..20_000).step_by(250).find(|passed| {
            self.now = Timestamp(began + passed);
            for node in nodes(received) {
                self.split.beat(self.now, &node);
            }
            self.split.check(self.now, nodes(expected))
        })
    }

    fn choose(&mut self, servers: &[&str]) -> Option<usize> {
        let servers: Vec<_> = servers.iter().map(|letters| nodes(letters)).collect();
        self.split.choose(self.now, &servers)
    }

    /// The server that the process chooses in its first search.
    fn choice(mut self, received: &str, expected: &str, servers: &[&str]) -> Option<usize> {
        assert_eq!(self.searches_after(received, expected), Some(1_500));
        self.choose(servers)
    }
}

#[test]
fn the_minority_switches_and_the_majority_stays() {
    assert_eq!(Process::node("a").choice("a", "abc", &["", "bc"]), Some(1));
    assert_eq!(Process::node("b").choice("bc", "abc", &["a"]), None);
    assert_eq!(Process::gateway().choice("a", "abc", &["bc"]), Some(0));
    assert_eq!(Process::gateway().choice("bc", "abc", &["a"]), None);
}

#[test]
fn equal_parts_gather_at_the_lowest_name() {
    assert_eq!(Process::node("d").choice("ad", "abcd", &["bc"]), None);
    assert_eq!(Process::node("b").choice("bc", "abcd", &["ad"]), Some(0));
    assert_eq!(Process::node("a").choice("a", "abc", &["b", "c"]), None);
    assert_eq!(Process::node("b").choice("b", "abc", &["c", "a"]), Some(1));
    assert_eq!(Process::node("c").choice("c", "abc", &["a", "b"]), Some(0));
}

#[test]
fn a_gateway_prefers_owners_and_then_the_side_of_the_witness() {
    assert_eq!(Process::gateway().choice("bw", "ab", &["a"]), None);
    assert_eq!(Process::gateway().choice("a", "ab", &["bw"]), Some(0));
    assert_eq!(Process::gateway().choice("aw", "b", &["b"]), Some(0));
}

#[test]
fn a_server_that_still_has_all_its_routes_is_preferred() {
    let servers = ["bc", "abc"];
    assert_eq!(Process::gateway().choice("ac", "abc", &servers), Some(1));
}

#[test]
fn a_gateway_without_a_map_switches_to_any_node() {
    assert_eq!(Process::gateway().choice("", "", &["", "c"]), Some(1));
    assert_eq!(Process::gateway().choice("", "", &[""]), None);
    assert_eq!(Process::gateway().searches_after("c", ""), None);
}

#[test]
fn dead_nodes_cause_no_switch_and_ever_fewer_searches() {
    let mut gateway = Process::gateway();
    for pause in [1_500, 1_000, 2_000, 4_000, 8_000, 8_000] {
        assert_eq!(gateway.searches_after("ab", "abc"), Some(pause));
        assert_eq!(gateway.choose(&["ab", "ab"]), None);
    }
    assert_eq!(gateway.searches_after("a", "abc"), Some(1_500), "a split");
}

#[test]
fn a_search_that_outlasts_the_split_changes_nothing() {
    let mut gateway = Process::gateway();
    assert_eq!(gateway.searches_after("b", "bc"), Some(1_500));
    assert_eq!(gateway.searches_after("bc", "bc"), None);
    assert_eq!(gateway.choose(&["abc"]), None);
}

#[test]
fn node_in_the_minority_is_cut_off_after_a_failed_search() {
    let mut node = Process::node("a");
    assert_eq!(node.searches_after("abc", "abc"), None);
    assert_eq!(node.split.side(false), Side::Main);
    assert_eq!(node.searches_after("a", "abc"), Some(1_500));
    assert_eq!(node.split.side(true), Side::Searching);
    assert_eq!(node.choose(&[]), None);
    assert_eq!(node.split.side(true), Side::CutOff);
    // The node is off the bus, so it no longer expects itself.
    assert_eq!(node.searches_after("a", "bc"), Some(1_000));
    assert_eq!(node.split.side(true), Side::CutOff);
    assert_eq!(node.choose(&["bc"]), Some(0));
    assert_eq!(node.split.side(true), Side::Main);
}

#[test]
fn half_of_the_nodes_are_cut_off_only_without_gateways() {
    let mut node = Process::node("a");
    assert_eq!(node.searches_after("a", "ab"), Some(1_500));
    assert_eq!(node.choose(&[]), None);
    assert_eq!(node.split.side(true), Side::Main);
    assert_eq!(node.split.side(false), Side::CutOff);
}

#[test]
fn silence_does_not_count_without_the_own_beat_or_during_a_pause() {
    let mut node = Process::node("a");
    assert_eq!(node.searches_after("", "abc"), None);
    assert_eq!(node.split.side(false), Side::Main);
    assert_eq!(node.searches_after("a", "abc"), Some(1_500));
    let mut gateway = Process::gateway();
    assert_eq!(gateway.searches_after("abc", "abc"), None);
    gateway.now = gateway.now + Duration::from_secs(5);
    assert_eq!(gateway.searches_after("", "abc"), Some(1_500));
}
