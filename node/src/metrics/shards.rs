//! Metrics of the shards that this node owns.
//!
//! They are 15,360 series in all. The metrics library would build a structure with several
//! allocations for each one at every scrape, so this module writes their text itself.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use proto::message::Fanout;
use proto::shard::ShardId;

use crate::core::serving::reports::Latency;
use crate::core::shard::Shard;

/// One number of a shard. The gauges come last.
#[derive(Debug, Clone, Copy)]
enum Cell {
    Publications,
    FanoutMessages,
    Copies,
    Deliveries,
    Spreads,
    SharePpm,
    BusyUs,
    TimedSpreads,
    LatencyUs,
    Bytes,
    Work,
    Channels,
    Interest,
    IdempotencyKeys,
}

const COUNTERS: usize = Cell::Channels as usize;
const CELLS: usize = Cell::IdempotencyKeys as usize + 1;

type Cells = [AtomicU64; CELLS];

/// A metric with one series for each shard, or two.
#[derive(Debug)]
pub struct ShardFamily {
    /// Its name.
    pub name: &'static str,
    /// Its help text.
    pub help: &'static str,
    value: Value,
}

#[derive(Debug)]
enum Value {
    Counter(Cell),
    Gauge(Cell),
    /// A sum in millionths, and a count. A histogram would need a series for each bucket.
    Summary(Cell, Cell),
}

const fn family(name: &'static str, value: Value, help: &'static str) -> ShardFamily {
    ShardFamily { name, help, value }
}

/// All families of shards.
pub const SHARD_FAMILIES: [ShardFamily; 12] = [
    family(
        "dunlin_shard_bytes_total",
        Value::Counter(Cell::Bytes),
        "Bytes of event data published in a shard.",
    ),
    family(
        "dunlin_shard_channels",
        Value::Gauge(Cell::Channels),
        "Channels of a shard with state.",
    ),
    family(
        "dunlin_shard_copies_total",
        Value::Counter(Cell::Copies),
        "Copies of a shard's publications that its owner has sent: one on the shared link, or one for each following gateway.",
    ),
    family(
        "dunlin_shard_deliveries_total",
        Value::Counter(Cell::Deliveries),
        "Messages of a shard times the connections that they were written to or queued for. Reported by gateways while this node owns the shard, some seconds late. Deliveries to clients that resumed are not included.",
    ),
    family(
        "dunlin_shard_e2e_latency_seconds",
        Value::Summary(Cell::LatencyUs, Cell::TimedSpreads),
        "Time from accepting a publication of the shard until a gateway worker has written it to the last of its clients, over all publications and the workers that had receivers.",
    ),
    family(
        "dunlin_shard_fanout_messages_total",
        Value::Counter(Cell::FanoutMessages),
        "Link messages of a shard: publications times following gateways.",
    ),
    family(
        "dunlin_shard_fanout_seconds",
        Value::Summary(Cell::BusyUs, Cell::Spreads),
        "Time that a gateway worker needed to send a publication of the shard to its connections, over all publications and the workers that had receivers.",
    ),
    family(
        "dunlin_shard_fanout_share_ratio",
        Value::Summary(Cell::SharePpm, Cell::Spreads),
        "Fraction of a gateway worker's connections that received a publication of the shard, over all publications and the workers that had receivers.",
    ),
    family(
        "dunlin_shard_idempotency_keys",
        Value::Gauge(Cell::IdempotencyKeys),
        "Idempotency keys that a shard remembers.",
    ),
    family(
        "dunlin_shard_interest",
        Value::Gauge(Cell::Interest),
        "Pairs of gateway and followed channel in a shard.",
    ),
    family(
        "dunlin_shard_publications_total",
        Value::Counter(Cell::Publications),
        "Publications of a shard: messages, joins, leaves, and orders for users. Only its owner exports them.",
    ),
    family(
        "dunlin_shard_work_total",
        Value::Counter(Cell::Work),
        "Estimated work of a shard's owner, in units of about 1 µs of CPU time. Includes requests, copies for gateways, and bytes.",
    ),
];

impl ShardFamily {
    /// Its type in the text format.
    pub fn kind(&self) -> &'static str {
        match self.value {
            Value::Counter(_) => "counter",
            Value::Gauge(_) => "gauge",
            Value::Summary(..) => "summary",
        }
    }
}

/// The numbers of all shards. A page has a shard in all families or in none, so that they can be
/// joined by shard.
#[derive(Debug, Default)]
pub struct ShardTable {
    rows: Mutex<Rows>,
    is_summed: AtomicBool,
}

#[derive(Debug, Default)]
struct Rows {
    served: BTreeMap<ShardId, Arc<Cells>>,
    /// The counters of the shards that have left, so that no sum falls.
    former: [u64; CELLS],
}

/// The handle of one shard.
#[derive(Debug)]
pub struct ShardMetrics {
    cells: Arc<Cells>,
    work_known: u64,
}

impl ShardMetrics {
    /// Counts a publication of this size that goes to this many gateways.
    pub fn publish(&self, gateways: usize, is_shared: bool, bytes: usize) {
        let gateways = gateways as u64;
        self.add(Cell::Publications, 1);
        self.add(Cell::FanoutMessages, gateways);
        self.add(Cell::Copies, if is_shared { 1 } else { gateways });
        self.add(Cell::Bytes, bytes as u64);
    }

    /// Takes the size of the shard, and its work since the last call.
    pub(crate) fn measure(&mut self, shard: &Shard) {
        // The work begins again at zero with each fence.
        let units = shard.work().units();
        let known = std::mem::replace(&mut self.work_known, units);
        self.add(Cell::Work, units.checked_sub(known).unwrap_or(units));
        for (cell, size) in [
            (Cell::Channels, shard.channels()),
            (Cell::Interest, shard.interest()),
            (Cell::IdempotencyKeys, shard.idempotency_keys()),
        ] {
            self.cells[cell as usize].store(size as u64, Relaxed);
        }
    }

    /// Adds delivery figures to those counted before.
    pub(crate) fn spread(&self, fanout: Fanout) {
        self.add(Cell::Deliveries, fanout.deliveries);
        self.add(Cell::Spreads, fanout.spreads);
        self.add(Cell::SharePpm, fanout.share_ppm);
        self.add(Cell::BusyUs, fanout.busy_us);
    }

    /// Adds latencies to those counted before.
    pub(crate) fn add_latency(&self, latency: Latency) {
        self.add(Cell::TimedSpreads, latency.spreads);
        self.add(Cell::LatencyUs, latency.sum_us);
    }

    fn add(&self, cell: Cell, more: u64) {
        self.cells[cell as usize].fetch_add(more, Relaxed);
    }
}

impl ShardTable {
    /// From now on, exports only the sum of all shards, with the label `shard="all"`.
    pub fn sum(&self) {
        self.is_summed.store(true, Relaxed);
    }

    /// Begins to export a shard, and returns its handle.
    pub fn add(&self, shard: ShardId) -> ShardMetrics {
        ShardMetrics {
            cells: Arc::clone(self.rows().served.entry(shard).or_default()),
            work_known: 0,
        }
    }

    /// Stops exporting a shard.
    pub(crate) fn remove(&self, shard: ShardId) {
        let mut rows = self.rows();
        if let Some(cells) = rows.served.remove(&shard) {
            add_up(&mut rows.former, &read(&cells)[..COUNTERS]);
        }
    }

    /// The publications of each shard since this node began to serve it.
    pub fn publications(&self) -> Vec<(ShardId, u64)> {
        self.column(Cell::Publications)
    }

    /// The deliveries of each shard since this node began to serve it.
    pub fn deliveries(&self) -> Vec<(ShardId, u64)> {
        self.column(Cell::Deliveries)
    }

    /// Appends all series in the text format. `labels` follow that of the shard, each after a comma.
    pub fn write(&self, labels: &str, page: &mut String) {
        let rows = self.shown();
        let label = |(shard, _): &(Option<ShardId>, _)| match shard {
            Some(shard) => format!("{{shard=\"{shard}\"{labels}}} "),
            None => format!("{{shard=\"all\"{labels}}} "),
        };
        let labels = Vec::from_iter(rows.iter().map(label));
        // Writing to a string cannot fail.
        for family in SHARD_FAMILIES.iter().filter(|_| !rows.is_empty()) {
            let ShardFamily { name, help, value } = family;
            let _ = writeln!(
                page,
                "# HELP {name} {help}\n# TYPE {name} {}",
                family.kind()
            );
            for ((_, row), labels) in rows.iter().zip(&labels) {
                let _ = match *value {
                    Value::Counter(cell) | Value::Gauge(cell) => {
                        writeln!(page, "{name}{labels}{}", row[cell as usize])
                    }
                    Value::Summary(sum, count) => {
                        let (sum, count) = (row[sum as usize] as f64 / 1e6, row[count as usize]);
                        writeln!(page, "{name}_sum{labels}{sum}\n{name}_count{labels}{count}")
                    }
                };
            }
        }
    }

    /// A copy of the numbers, so that a shard can start while they are written. `None`: all shards.
    fn shown(&self) -> Vec<(Option<ShardId>, [u64; CELLS])> {
        let rows = self.rows();
        let served = rows.served.iter();
        let served = served.map(|(shard, cells)| (Some(*shard), read(cells)));
        if !self.is_summed.load(Relaxed) {
            return served.collect();
        }
        let mut sums = rows.former;
        served.for_each(|(_, row)| add_up(&mut sums, &row));
        vec![(None, sums)]
    }

    fn column(&self, cell: Cell) -> Vec<(ShardId, u64)> {
        let rows = self.rows();
        let served = rows.served.iter();
        served
            .map(|(shard, cells)| (*shard, cells[cell as usize].load(Relaxed)))
            .collect()
    }

    fn rows(&self) -> MutexGuard<'_, Rows> {
        self.rows.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn read(cells: &Cells) -> [u64; CELLS] {
    cells.each_ref().map(|cell| cell.load(Relaxed))
}

fn add_up(sums: &mut [u64], row: &[u64]) {
    for (sum, more) in sums.iter_mut().zip(row) {
        *sum = sum.wrapping_add(*more);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Shards 1 and 2 have had traffic, and shard 1 has left.
    fn page(table: &ShardTable, labels: &str) -> String {
        for shard in [1, 2] {
            let metrics = table.add(ShardId(shard));
            metrics.publish(1, false, 10 * usize::from(shard));
            metrics.add_latency(Latency {
                spreads: 2,
                sum_us: 250_000,
            });
            metrics.add(Cell::Channels, shard.into());
        }
        table.remove(ShardId(1));
        assert_eq!(table.publications(), [(ShardId(2), 1)]);
        let mut page = String::new();
        table.write(labels, &mut page);
        page
    }

    #[test]
    fn a_shard_is_in_all_families_until_it_leaves() {
        let page = page(&ShardTable::default(), ",role=\"node\"");
        let series = Vec::from_iter(page.lines().filter(|line| !line.starts_with('#')));
        assert_eq!(series.len(), 15);
        assert!(
            series
                .iter()
                .all(|line| line.contains("{shard=\"2\",role=\"node\"} "))
        );
        let summary = "# TYPE dunlin_shard_e2e_latency_seconds summary\n\
            dunlin_shard_e2e_latency_seconds_sum{shard=\"2\",role=\"node\"} 0.25\n\
            dunlin_shard_e2e_latency_seconds_count{shard=\"2\",role=\"node\"} 2\n";
        assert!(page.contains(summary), "{page}");
    }

    #[test]
    fn sums_keep_the_counts_of_shards_that_have_left() {
        let table = ShardTable::default();
        table.sum();
        let page = page(&table, "");
        for (name, value) in [
            ("bytes_total", 30.0),
            ("e2e_latency_seconds_count", 4.0),
            ("e2e_latency_seconds_sum", 0.5),
            ("channels", 2.0),
        ] {
            let line = format!("dunlin_shard_{name}{{shard=\"all\"}} {value}\n");
            assert!(page.contains(&line), "{line}{page}");
        }
    }

    #[test]
    fn a_node_without_shards_has_no_families() {
        let mut page = String::new();
        ShardTable::default().write("", &mut page);
        assert_eq!(page, "");
    }
}
