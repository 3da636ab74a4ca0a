//! Random numbers of the system, for ids, keys and seeds. Only shells read them; pure code
//! takes random values as arguments.

use std::io;

/// Fills a buffer with random bytes.
///
/// # Errors
/// The system has no randomness to give, which happens only right after its start.
pub fn fill(buffer: &mut [u8]) -> io::Result<()> {
    getrandom::fill(buffer).map_err(|error| io::Error::other(error.to_string()))
}

/// A random number above zero.
///
/// # Panics
/// As [`fill`] fails.
pub fn number() -> u64 {
    let mut bytes = [0; 8];
    fill(&mut bytes).expect("the system has random numbers");
    u64::from_le_bytes(bytes).max(1)
}
