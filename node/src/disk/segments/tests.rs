use proto::channel::ChannelKey;
use proto::id::Incarnation;
use proto::shard::{Fence, ShardId};

use super::*;
use crate::core::shard::record::Record;

/// A data directory.
struct Data(PathBuf);

impl Data {
    fn new(name: &str) -> Self {
        let name = format!("dunlin-segments-{name}-{}", std::process::id());
        let path = std::env::temp_dir().join(name);
        fs::create_dir_all(&path).unwrap();
        Self(path)
    }

    fn open(&self) -> Segments {
        let node = "n".parse().unwrap();
        Segments::open(&self.0, &node, &Namespaces::default())
            .unwrap()
            .0
    }

    fn segment(&self, number: u64) -> File {
        let path = self.0.join(format!("log/{number:010}.log"));
        File::options().read(true).write(true).open(path).unwrap()
    }
}

impl Drop for Data {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

/// Appends a group with this many entries, each of about 130 bytes.
fn append(log: &mut Segments, format: Format, entries: usize) {
    let key = ChannelKey {
        app: "a".parse().unwrap(),
        channel: "c".repeat(100).parse().unwrap(),
    };
    let entry = Entry {
        shard: ShardId(0),
        fence: Fence(1),
        records: vec![Arc::new(Record::Forget { key })],
    };
    let stamp = Stamp {
        at: UnixTime(1),
        incarnation: Incarnation(1),
        rules: 0,
    };
    log.append(format, stamp, &vec![entry; entries]).unwrap();
}

#[test]
fn a_lost_end_is_remembered_until_it_is_forgotten() {
    let data = Data::new("lost");
    let mut log = data.open();
    append(&mut log, Format::Two, 1);
    data.segment(1).set_len(log.bytes() - 1).unwrap();
    let mut log = data.open();
    assert!(log.has_lost_end);
    append(&mut log, Format::Two, 5);
    let mut log = data.open();
    assert!(log.has_lost_end, "although the log has passed the old mark");
    log.forget_lost_end().unwrap();
    assert!(!data.open().has_lost_end);
}

#[test]
fn a_torn_write_is_no_loss() {
    let data = Data::new("torn");
    let mut log = data.open();
    append(&mut log, Format::Two, 1);
    data.segment(1).write_all_at(b"torn", log.bytes()).unwrap();
    assert!(!data.open().has_lost_end);
    assert_eq!(data.segment(1).metadata().unwrap().len(), log.bytes());
}

#[test]
fn a_missing_log_is_a_loss_unless_it_was_discarded() {
    let data = Data::new("missing");
    append(&mut data.open(), Format::Two, 1);
    fs::remove_dir_all(data.0.join("log")).unwrap();
    let mut log = data.open();
    assert!(log.has_lost_end);
    log.discard().unwrap();
    assert!(!data.open().has_lost_end);
}

#[test]
fn format_2_begins_a_segment_and_stays() {
    let data = Data::new("format");
    let mut log = data.open();
    append(&mut log, Format::One, 1);
    append(&mut log, Format::Two, 1);
    let mut log = data.open();
    log.rotate().unwrap();
    append(&mut log, Format::One, 1);
    let format = |number| {
        reading::read(&data.segment(number), |_| Ok(()))
            .unwrap()
            .format
    };
    assert_eq!(
        [1, 2, 3].map(format),
        [Format::One, Format::Two, Format::Two]
    );
}

#[test]
fn groups_that_cross_or_exceed_the_buffer_are_read() {
    let data = Data::new("large");
    let mut log = data.open();
    for entries in [1, 40_000, 20_000, 20_000] {
        append(&mut log, Format::Two, entries);
    }
    let last_group = log.bytes();
    append(&mut log, Format::Two, 1);
    let mut batches = Vec::new();
    let read = reading::read(&data.segment(1), |entries| {
        batches.push(entries.len());
        Ok(())
    });
    let extent = read.unwrap();
    assert_eq!(batches, [1, 40_000, 20_000, 20_001]);
    assert_eq!(
        (extent.last_group, extent.length, extent.torn),
        (last_group, log.bytes(), 0)
    );
}
