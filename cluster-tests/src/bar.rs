//! Bars: limits for measured times and rates. Sizes do not depend on the machine's speed, so
//! tests assert them directly.
//!
//! A missed bar fails its test. `make soak` sets `LIST_MISSED_BARS`, and lists missed bars
//! instead. A slow machine then does not look like a broken promise, or hide one.

use std::fmt::Debug;
use std::time::Duration;

use crate::verify::times;

/// The limit for a time that the manual promises. The soak, which has the machine for itself, and the
/// simulation hold Dunlin to the time itself. Other runs share two cores among four tests, and
/// allow three times as long.
pub fn promised(time: Duration) -> Duration {
    time * times(3, 1) as u32
}

pub fn at_most<T: PartialOrd + Debug>(what: &str, measured: T, most: T) {
    if measured > most {
        missed(&format!("{what}: {measured:.1?} (at most {most:.1?})"));
    }
}

pub fn at_least<T: PartialOrd + Debug>(what: &str, measured: T, least: T) {
    if measured < least {
        missed(&format!("{what}: {measured:.1?} (at least {least:.1?})"));
    }
}

/// Whether missed bars are only listed.
pub fn are_listed() -> bool {
    std::env::var_os("LIST_MISSED_BARS").is_some()
}

fn missed(text: &str) {
    assert!(are_listed(), "missed a bar: {text}");
    println!("MISSED {text}");
}
