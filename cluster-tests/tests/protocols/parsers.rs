//! Gives the parsers their samples with seeded changes. `scripts/fuzz` searches further.

mod checks;

use proptest::prelude::*;
use proptest::sample::{Index, select};
use proptest::test_runner::{Config, RngSeed, TestRunner};

#[test]
fn parsers_keep_their_rules_for_damaged_input() {
    for (name, checks::Parser { check, samples }) in checks::all() {
        samples.iter().for_each(|sample| check(sample));
        let byte = prop_oneof![any::<u8>(), select(samples.concat())];
        let edit = (
            any::<Index>(),
            0..3_usize,
            prop::collection::vec(byte, 0..3),
        );
        let inputs =
            (select(samples), prop::collection::vec(edit, 1..4)).prop_map(|(mut bytes, edits)| {
                for (place, removed, inserted) in edits {
                    let at = place.index(bytes.len() + 1);
                    bytes.splice(at..bytes.len().min(at + removed), inserted);
                }
                bytes
            });
        let config = Config {
            cases: 2_000,
            rng_seed: RngSeed::Fixed(1),
            failure_persistence: None,
            ..Config::default()
        };
        let result = TestRunner::new(config).run(&inputs, |bytes| {
            check(&bytes);
            Ok(())
        });
        assert!(result.is_ok(), "{name}: {result:?}");
    }
}
