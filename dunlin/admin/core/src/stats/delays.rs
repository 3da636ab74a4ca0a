//! A gateway, node or channel is slow if, for 30 seconds, its delay is above
//! 25 ms and three times the median of the others. Above 250 ms it is slow whatever the
//! others do, because all of them may be slow.

use std::time::Duration;

use proto::time::Timestamp;

const NOTICEABLE_US: u32 = 25_000;
const ALWAYS_US: u32 = 250_000;
pub(crate) const LASTING: Duration = Duration::from_secs(30);

/// The lower median.
pub(crate) fn median(values: impl Iterator<Item = u32>) -> Option<u32> {
    let mut values: Vec<u32> = values.collect();
    values.sort_unstable();
    values.get(values.len().saturating_sub(1) / 2).copied()
}

/// Whether the delay at this place is long, compared with the others.
pub(crate) fn stands_out(delays: &[Option<u32>], place: usize) -> bool {
    let Some(delay) = delays[place].filter(|delay| *delay > NOTICEABLE_US) else {
        return false;
    };
    let others = delays[..place].iter().chain(&delays[place + 1..]);
    delay > ALWAYS_US || median(others.flatten().copied()).is_some_and(|usual| delay / 3 > usual)
}

/// For how long a delay has stood out.
#[derive(Debug, Default)]
pub(crate) struct Slowness {
    since: Option<Timestamp>,
    pub(crate) lasted: Duration,
}

impl Slowness {
    pub(crate) fn observe(&mut self, now: Timestamp, stands_out: bool) {
        self.since = stands_out.then(|| self.since.unwrap_or(now));
        self.lasted = self.since.map_or(Duration::ZERO, |since| now.since(since));
    }

    pub(crate) fn is_slow(&self) -> bool {
        self.lasted >= LASTING
    }
}
