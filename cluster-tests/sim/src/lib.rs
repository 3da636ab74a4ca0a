//! The simulation: all cores of a cluster in virtual time, with faults. The same seed
//! always gives exactly the same run.
//!
//! ```text
//!   clients, publishers ──▶ Gateway ──▶ bus ──▶ Node ◀──▶ gossip ◀──▶ Node
//!     (workload)            discovery    (network)  ingress      │
//!                           edge                    shards       └─ agreement:
//!                           workers: hub, fan-out   outbound        a model of Raft
//!                  └──────────────── facts (trace) ────────────────▶ invariants
//! ```
//!
//! The [`world`] has a queue of events. All random choices come from the seed: faults
//! ([`faults`]), message delays ([`network`]), clock errors ([`clock`]) and the actions of
//! clients ([`workload`]). [`node`] and [`gateway`] drive the cores as the shells do, with
//! encoded messages. A [`client`] speaks Pusher or Centrifuge, reads an event stream, or reads
//! the Mastodon [`instance`], whose events come from a model of Redis.
//! Everything that happens is recorded as facts ([`trace`]), which [`crate::invariants`]
//! check after the run.
//!
//! A run starts with faults. Then all faults end, and the cluster has ten seconds to heal,
//! counted from when all processes run. Finally one publication is sent to each channel,
//! which must reach all subscribers.
//!
//! Raft is replaced by a model ([`agreement`]); gossip is the real code. Planted
//! [`mistakes`] show that the invariants can fail.

pub mod agreement;
pub mod client;
pub mod clock;
pub mod costs;
pub mod coverage;
pub mod disk;
pub mod faults;
pub mod features;
pub mod gateway;
pub mod instance;
pub mod invariants;
pub mod machines;
pub mod mistakes;
pub mod network;
pub mod node;
pub mod payloads;
pub mod power;
pub mod random;
#[expect(clippy::disallowed_methods, reason = "shell: measures its own speed")]
pub mod sweep;
pub mod trace;
pub mod worker;
pub mod workload;
pub mod world;
pub mod zones;

use std::fmt;

use coverage::Coverage;
use faults::Profile;
use invariants::Violation;
use mistakes::Mistake;
use trace::{Entry, Trace};
use world::World;

/// Most entries of the trace in a report.
const LINES: usize = 40;

/// Size of the simulated cluster, and its planted mistake.
#[derive(Debug, Clone)]
pub struct Options {
    pub nodes: u8,
    pub gateways: u8,
    pub mistake: Option<Mistake>,
    /// The world has none of the optional [`features`].
    pub plain: bool,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            nodes: 3,
            gateways: 2,
            mistake: None,
            plain: false,
        }
    }
}

/// A run that broke a promise, with what is needed to understand it.
#[derive(Debug)]
pub struct Failure {
    pub seed: u64,
    pub options: Options,
    /// The kinds of faults in the run.
    pub profile: Profile,
    pub promise: &'static str,
    pub step: u64,
    pub what: String,
    /// The state of each process when the promise was broken.
    pub states: Vec<String>,
    /// The last entries of the trace before.
    pub before: Vec<Entry>,
}

/// Simulates the cluster of a seed. Fails with the first broken promise.
pub fn run(seed: u64, options: &Options) -> Result<Coverage, Box<Failure>> {
    let mut world = World::new(seed, options);
    world.run(u64::MAX);
    match judge(&world.trace) {
        Ok(()) => Ok(Coverage::of(&world.trace)),
        Err((promise, violation)) => Err(Box::new(report(seed, options, promise, violation))),
    }
}

/// The promise that was broken first in the trace.
fn judge(trace: &Trace) -> Result<(), (&'static str, Violation)> {
    let broken = invariants::ALL.iter().filter_map(|(promise, check)| {
        let violation = check(trace).err()?;
        Some((*promise, violation))
    });
    match broken.min_by_key(|(_, violation)| violation.entry) {
        None => Ok(()),
        Some(broken) => Err(broken),
    }
}

/// Repeats the run up to the step that broke the promise.
fn report(seed: u64, options: &Options, promise: &'static str, violation: Violation) -> Failure {
    let mut world = World::new(seed, options);
    world.run(u64::MAX);
    let last = world.trace.entries.len().saturating_sub(1);
    let entry = violation.entry.min(last);
    let step = world.trace.entries.get(entry).map_or(0, |entry| entry.step);
    let from = (entry + 1).saturating_sub(LINES);
    let before = world.trace.entries[from..=entry].to_vec();
    let mut world = World::new(seed, options);
    world.run(step);
    Failure {
        seed,
        options: options.clone(),
        profile: world.profile(),
        promise,
        step,
        what: violation.what,
        states: world.states(),
        before,
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            seed,
            profile,
            promise,
            step,
            what,
            ..
        } = self;
        writeln!(
            f,
            "seed {seed} ({profile:?}) breaks {promise} in step {step}:"
        )?;
        writeln!(f, "  {what}")?;
        writeln!(f, "then:")?;
        for state in &self.states {
            writeln!(f, "  {state}")?;
        }
        writeln!(f, "before:")?;
        for entry in &self.before {
            writeln!(f, "  {entry}")?;
        }
        let Options {
            nodes, gateways, ..
        } = self.options;
        write!(
            f,
            "again: make reproduce SEED={seed} NODES={nodes} GATEWAYS={gateways}"
        )
    }
}
