//! Tests of whole processes: the real binary, real sockets, real client libraries.
//! docs/TESTING.md explains which kind of test to use for what.
//!
//! - [`process`] starts and stops servers and tools; [`client`] and [`member`] connect to
//!   them.
//! - [`cluster`] starts a whole cluster, and [`nats`] its bus; [`in_process`] starts
//!   gateways and a node inside the test.
//! - [`traffic`], [`probes`] and [`verify`] publish and check what arrives;
//!   [`bus_messages`] counts the messages on the bus; [`bar`] compares figures with limits.
//! - [`referee`] compares `dunlin status` with what the publishers of a test experience.
//! - [`disturbed`] (a bus in memory), [`proxy`] (TCP and UDP), [`disk`], [`bad_disk`] and
//!   [`network`] make things fail; [`flood`] fills the memory, and [`memory`] limits it.
//!
//! Everything listens on free loopback ports, and every wait has a deadline.
#![expect(
    clippy::disallowed_methods,
    reason = "shell: tests start processes and wait for them"
)]

pub mod archive;
pub mod authority;
pub mod bad_disk;
pub mod bar;
pub mod bus_messages;
pub mod certificate;
pub mod client;
pub mod cluster;
pub mod crowd;
pub mod disk;
pub mod disturbed;
pub mod durations;
pub mod flood;
pub mod in_process;
pub mod log_kind;
pub mod member;
pub mod memory;
mod namespace;
pub mod nats;
pub mod network;
pub mod probes;
pub mod process;
pub mod proxy;
pub mod receiver;
pub mod records;
pub mod referee;
pub mod released;
pub mod services;
pub mod signals;
pub mod single;
mod skips;
pub mod system;
pub mod traffic;
pub mod usage;
pub mod verify;

use std::path::PathBuf;
use std::time::Duration;

pub use skips::skipped;

/// Longest time to wait for something that must happen. Far longer than needed, because
/// the machine may be busy.
pub const WAIT_TIMEOUT: Duration = Duration::from_secs(20);
/// Longest time to wait until hundreds of shards are at their intended owners.
pub const SETTLES: Duration = Duration::from_secs(60);

pub fn repository() -> PathBuf {
    let here = PathBuf::from(env!("CARGO_MANIFEST_DIR"));
    here.parent()
        .expect("the crate is inside the repository")
        .to_owned()
}

/// The program that a variable names. A relative path begins at the repository, where `make` runs.
fn program_in(variable: &str) -> Option<PathBuf> {
    let named = PathBuf::from(std::env::var_os(variable).filter(|path| !path.is_empty())?);
    let is_on_path = named.components().count() == 1;
    Some(if is_on_path {
        named
    } else {
        repository().join(named)
    })
}

/// Waits while a fault lasts, or for the time in which its consequence would appear. To wait for
/// something that must happen, use [`eventually`].
pub async fn lasts(time: Duration) {
    tokio::time::sleep(time).await;
}

/// The pause between two steps of a load, or between two samples.
pub async fn pace(period: Duration) {
    tokio::time::sleep(period).await;
}

/// Calls `probe` until it returns a value. Panics after [`WAIT_TIMEOUT`].
pub async fn eventually<T, F>(what: &str, probe: impl FnMut() -> F) -> T
where
    F: Future<Output = Option<T>>,
{
    eventually_within(WAIT_TIMEOUT, what, probe).await
}

/// Calls `probe` until it returns a value. Panics after `timeout`.
pub async fn eventually_within<T, F>(
    timeout: Duration,
    what: &str,
    mut probe: impl FnMut() -> F,
) -> T
where
    F: Future<Output = Option<T>>,
{
    let began = tokio::time::Instant::now();
    loop {
        if let Some(value) = probe().await {
            return value;
        }
        assert!(began.elapsed() < timeout, "timed out: {what}");
        pause_after(began.elapsed()).await;
    }
}

/// The pause between two probes. It grows with the wait, because probes take CPU from the servers. It
/// stays short in the soak, which compares waits with bars.
async fn pause_after(waited: Duration) {
    let longest = Duration::from_millis(verify::times(200, 10) as u64);
    let pause = (waited / 10).clamp(Duration::from_millis(10), longest);
    tokio::time::sleep(pause).await;
}
