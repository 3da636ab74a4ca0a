//! Chooses the connections that a gateway closes when its budget is exceeded.

use std::cmp::Reverse;
use std::time::Duration;

use proto::time::Timestamp;

/// For so long, small connections wait for bytes that go by themselves. Large inputs wait meanwhile.
const RELIEF_TIMEOUT: Duration = Duration::from_secs(5);

/// So much input is read although the budget is exceeded.
const LITTLE_BYTES: usize = 512;

/// A connection that could be closed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Holder<K> {
    /// Its own bytes, and an equal part of each of its channels.
    pub bytes: usize,
    /// When it was opened.
    pub since: Timestamp,
    /// Identifies it.
    pub key: K,
}

/// The state of a budget.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Pressure {
    /// The sum of all that counts.
    pub bytes: usize,
    /// The budget.
    pub bytes_max: usize,
    /// Most bytes that all requests may hold beyond their ledgers.
    pub excess_max: usize,
}

/// Stops the growth of one worker while the budget is far exceeded. Pausing its input is not enough:
/// replays and lists that were asked for earlier keep arriving, faster than all threads can be asked
/// for their largest connections.
#[derive(Debug, Default)]
pub(crate) struct Growth {
    /// The least size of the worker since the budget has been far exceeded.
    pub(crate) floor: usize,
}

impl Growth {
    /// Takes the size of the worker. Returns the bytes that it must free now.
    pub(crate) fn excess(&mut self, bytes: usize, pressure: Pressure) -> Option<usize> {
        if !pressure.is_urgent() || bytes < self.floor {
            self.floor = bytes;
        }
        // A search visits all connections, so small amounts add up first.
        let grown = Some(bytes - self.floor).filter(|grown| *grown > pressure.bytes_max / 64)?;
        Some(grown.min(pressure.beyond_mark()))
    }
}

impl Pressure {
    /// Whether the budget is far exceeded.
    pub fn is_urgent(self) -> bool {
        self.bytes.saturating_sub(self.bytes_max) > self.bytes_max / 16
    }

    /// The bytes that the budget still has.
    pub fn free(self) -> usize {
        self.bytes_max.saturating_sub(self.bytes)
    }

    /// Whether a connection with this much input is read. A ping or a newcomer's subscription must not
    /// queue behind a crowd with large inputs.
    pub fn admits_input(self, bytes: usize) -> bool {
        self.bytes <= self.bytes_max || bytes <= LITTLE_BYTES && !self.is_urgent()
    }

    /// The bytes that have to go, so that an eighth of the budget is free.
    pub fn beyond_mark(self) -> usize {
        let mark = self.bytes_max - self.bytes_max / 8;
        self.bytes.saturating_sub(mark)
    }

    /// Whether a request may hold `more` bytes beyond its ledger, while others hold `excess`. They must fit
    /// into the free budget, because closing connections cannot reclaim them.
    pub fn admits_excess(self, excess: usize, more: usize) -> bool {
        excess + more <= self.excess_max && self.bytes.saturating_add(more) <= self.bytes_max
    }

    /// The bytes that count for a process which is near its limit: what it has beyond four fifths of
    /// that. The figure falls slowly from `before`, because the memory swings. Clients keep half of the budget.
    pub fn overhead(self, before: usize, resident: usize, limit: usize) -> usize {
        let beyond = resident.saturating_sub(limit / 5 * 4);
        beyond.max(before / 16 * 15).min(self.bytes_max / 2)
    }

    /// Chooses among some of this many connections, when the budget has been exceeded for so long.
    ///
    /// One with less than half of the average stays at first. If only such are left, the sum consists of
    /// bytes that usually go by themselves: those of ledgers, and of clients that were closed already.
    pub fn choose<K>(
        self,
        holders: impl Iterator<Item = Holder<K>>,
        connections: usize,
        lasted: Duration,
    ) -> Vec<Holder<K>> {
        let least = match lasted < RELIEF_TIMEOUT {
            true => least_victim(self.bytes.min(self.bytes_max), connections),
            false => 0,
        };
        let large = holders.filter(|holder| holder.bytes >= least);
        choose_largest(large.collect(), self.beyond_mark())
    }
}

/// The size below which a connection is small, if this many have these bytes together.
pub(crate) fn least_victim(bytes: usize, connections: usize) -> usize {
    bytes / connections.max(1) / 2
}

/// The connections that have to go, so that this many bytes become free. Of those in one
/// class of sizes, the youngest go first. So clients that return do not displace their equals.
pub fn choose_largest<K>(mut all: Vec<Holder<K>>, mut excess: usize) -> Vec<Holder<K>> {
    all.sort_by_key(|holder| Reverse((size_class(holder.bytes), holder.since)));
    let goes = |holder: &Holder<K>| {
        let goes = excess > 0;
        excess = excess.saturating_sub(holder.bytes);
        goes
    };
    all.into_iter().take_while(goes).collect()
}

/// A size without all but its two highest bits: 8, 12, 16, 24 KiB and so on. In wider classes, an ordinary
/// newcomer would go before a crowd whose clients have almost twice as much.
fn size_class(bytes: usize) -> usize {
    let dropped = bytes.checked_ilog2().unwrap_or(0).saturating_sub(1);
    bytes >> dropped << dropped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_near_its_limit_takes_up_to_half_of_the_budget() {
        let pressure = Pressure {
            bytes: 0,
            bytes_max: 400,
            excess_max: 0,
        };
        let cases = [(0, 800), (0, 850), (160, 800), (0, 2_000)];
        let counted = cases.map(|(before, resident)| pressure.overhead(before, resident, 1_000));
        assert_eq!(counted, [0, 50, 150, 200]);
    }

    /// The sizes of the connections that are closed, beside `unowned` bytes in a budget of 800.
    fn closed(sizes: &[usize], unowned: usize, lasted: Duration) -> Vec<usize> {
        let pressure = Pressure {
            bytes: sizes.iter().sum::<usize>() + unowned,
            bytes_max: 800,
            excess_max: 0,
        };
        let holders = sizes.iter().map(|&bytes| Holder {
            bytes,
            since: Timestamp(0),
            key: (),
        });
        let chosen = pressure.choose(holders, sizes.len(), lasted);
        chosen.iter().map(|holder| holder.bytes).collect()
    }

    #[test]
    fn small_connections_are_not_closed_at_once_for_bytes_that_they_do_not_hold() {
        assert_eq!(closed(&[4, 4, 4, 4], 900, Duration::ZERO), [0; 0]);
        assert_eq!(closed(&[4, 200, 4, 4], 900, Duration::ZERO), [200]);
        assert_eq!(closed(&[40, 40, 40, 40], 650, RELIEF_TIMEOUT), [40; 3]);
    }

    #[test]
    fn small_connections_are_closed_if_they_fill_the_budget_themselves() {
        assert_eq!(closed(&[10; 81], 0, Duration::ZERO), [10; 11]);
    }

    #[test]
    fn beyond_the_budget_only_little_input_is_read_and_far_beyond_it_none() {
        let admitted = [640, 641, 681].map(|bytes| {
            let pressure = Pressure {
                bytes,
                bytes_max: 640,
                excess_max: 0,
            };
            [512, 513].map(|input| pressure.admits_input(input))
        });
        assert_eq!(admitted, [[true, true], [true, false], [false, false]]);
    }

    #[test]
    fn far_beyond_the_budget_a_worker_frees_what_it_has_gained() {
        let mut growth = Growth::default();
        let steps = [
            (100, 640),
            (140, 680),
            (145, 685),
            (155, 695),
            (90, 690),
            (290, 890),
        ];
        let freed = steps.map(|(own, bytes)| {
            growth.excess(
                own,
                Pressure {
                    bytes,
                    bytes_max: 640,
                    excess_max: 0,
                },
            )
        });
        assert_eq!(freed, [None, None, None, Some(15), None, Some(200)]);
    }

    #[test]
    fn the_largest_connections_go_and_of_equals_the_youngest() {
        let holders = [(4_000, 9), (70_000, 1), (65_536, 2), (200_000, 0)];
        let holder = |(key, (bytes, at))| Holder {
            bytes,
            since: Timestamp(at),
            key,
        };
        let chosen = |excess| {
            let all = (0..).zip(holders).map(holder).collect();
            Vec::from_iter(choose_largest(all, excess).iter().map(|it| it.key))
        };
        assert_eq!(chosen(0), [0; 0]);
        assert_eq!(chosen(200_001), [3, 2]);
        assert_eq!(chosen(usize::MAX), [3, 2, 1, 0]);
    }

    #[test]
    fn a_connection_never_goes_before_one_with_half_as_much_again() {
        for bytes in 2..100_000 {
            assert!(
                size_class(bytes) < size_class(bytes + bytes.div_ceil(2)),
                "{bytes}"
            );
        }
    }
}
