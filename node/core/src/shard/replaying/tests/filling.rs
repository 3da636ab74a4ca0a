//! The pace at which a new standby receives a large shard.

use proto::format::Format;

use super::*;

const PUBLICATION_BYTES: usize = 20_000;

impl Two {
    /// The repair log keeps 3 MB of one channel.
    fn with_large_channel(format: Format) -> Self {
        let mut two = Self::new();
        two.owner.write_in(format);
        two.ask(Request::Join(Join {
            shard: SHARD,
            fence: Fence(1),
            key: key(1),
            count: 1,
            since: Since::Now,
            version: 1,
            is_counted: false,
            bytes_max: None,
            is_signed: false,
            counted: 0,
        }));
        two.publish_large(150);
        two.recruit();
        two
    }

    fn publish_large(&mut self, count: usize) {
        let data = "x".repeat(PUBLICATION_BYTES);
        for _ in 0..count {
            self.sequence += 1;
            self.ask(publish(self.place(1, self.sequence), key(1), &data, None));
        }
    }

    fn in_transit(&self) -> impl Iterator<Item = &Record> {
        let parts = self.batches.iter().flat_map(|batch| &batch.parts);
        parts.flat_map(|part| &part.records).map(Arc::as_ref)
    }

    fn assert_standby_has_everything(&mut self) {
        self.settle();
        assert_eq!(self.agreed.shards[0].row.in_sync, [node("b")]);
        is_same(&self.promote(), &self.owner, false).unwrap();
    }
}

#[test]
fn a_large_channel_is_sent_as_fast_as_it_is_confirmed() {
    let mut two = Two::with_large_channel(Format::Two);
    for round in 0..8 {
        let bytes: usize = two.in_transit().map(Record::bytes).sum();
        assert!((250_000..300_000).contains(&bytes), "{bytes}");
        two.carry();
        if round == 4 {
            two.close();
            two.open();
        }
        two.carry_back();
    }
    assert!(two.standby.measure().total() > 7 * 250_000);
    two.assert_standby_has_everything();
}

#[test]
fn a_shard_that_always_has_changes_in_transit_gets_its_standby() {
    let mut two = Two::with_large_channel(Format::Two);
    for _ in 0..150 {
        two.carry();
        two.publish_large(5);
        two.carry_back();
        assert!(two.in_transit().map(Record::bytes).sum::<usize>() < 700_000);
    }
    assert!(two.owner.replication().is_protected());
    two.assert_standby_has_everything();
}

#[test]
fn format_1_has_no_fragments() {
    let mut two = Two::with_large_channel(Format::One);
    let records: Vec<_> = two.in_transit().collect();
    assert!(matches!(
        records[..],
        [Record::Begin(_), Record::Channel(_)]
    ));
    two.assert_standby_has_everything();
}

#[test]
fn a_log_gets_no_idempotency_key_of_a_channel_that_it_lacks() {
    let keys_in = |entry: &crate::disk::Entry| -> Vec<u128> {
        let keys = |record: &Arc<Record>| match &**record {
            Record::Keys(keys) => Vec::from_iter(keys.iter().map(|piece| piece.key.0)),
            _ => Vec::new(),
        };
        entry.records.iter().flat_map(keys).collect()
    };
    let mut two = Two::new();
    two.standby.use_disk(two.now);
    for channel in [0, ALONE, DURABLE] {
        let digest = Digest(channel.into());
        two.publish(
            channel,
            Some(Idempotency {
                key: digest,
                body: digest,
            }),
        );
    }
    assert_eq!(keys_in(&two.owner.durable_state(two.now)), [DURABLE.into()]);
    two.recruit();
    two.settle();
    let written = Vec::from_iter(two.standby.take_unwritten().iter().flat_map(keys_in));
    assert_eq!(written, [DURABLE.into()]);
}

#[test]
fn what_only_a_new_standby_still_needs_counts_as_memory_of_the_owner() {
    let mut two = Two::with_large_channel(Format::Two);
    let beyond_stores = |two: &Two| {
        let mut usage = crate::budget::Usage::default();
        two.owner.measure(&mut usage);
        usage.total() - two.owner.memory()
    };
    assert!(beyond_stores(&two) < 100_000, "{}", beyond_stores(&two));
    // They push the first ones out of the repair log.
    two.publish_large(200);
    two.performed.clear();
    assert!(beyond_stores(&two) > 2_000_000, "{}", beyond_stores(&two));
    (0..15).for_each(|_| two.settle());
    assert!(two.owner.replication().is_protected());
    assert_eq!(beyond_stores(&two), 0);
}
