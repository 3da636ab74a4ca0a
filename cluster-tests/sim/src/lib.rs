//! The simulation: all cores of a cluster in virtual time, with faults. The same
//! [scenario] always gives exactly the same run.
//!
//! ```text
//!   clients, publishers ──▶ Gateway ──▶ bus ──▶ Node ◀──▶ gossip ◀──▶ Node
//!     (workload)            discovery    (network)  ingress      │
//!                           edge                    shards       └─ leadership, on
//!                           workers: hub, fan-out   outbound        a model of Raft
//!                  └──────────────── facts (trace) ────────────────▶ invariants
//! ```
//!
//! The [`world`] has a queue of events. The scenario has its size, its [`features`], the [`rules`] of
//! its channels and its [`faults`]. Its seed decides the rest: message delays ([`network`]), clock
//! errors ([`clock`]) and the actions of clients ([`workload`]). [`node`] and [`gateway`] drive the
//! cores as the shells do, with encoded messages. A [`client`] speaks Pusher or Centrifuge, reads an
//! event stream, or reads the Mastodon [`instance`], whose events come from a model of Redis. A
//! second app revokes the tokens of its [visitors](client::visitor), and a third has a [crowd](client::crowd).
//! Everything that happens is recorded as facts ([`trace`]), which [`crate::invariants`]
//! check after the run.
//!
//! A run starts with faults, and the cluster has to serve beside one that lasts. Then all faults
//! end, and the cluster has ten seconds to heal, counted from when all processes run. Finally one
//! publication is sent to each channel, which must reach all subscribers.
//!
//! Raft is replaced by a model ([`agreement`]); gossip and the leader are the real code. Planted
//! [`mistakes`] show that the invariants can fail, and [`coverage`] that rare paths are taken.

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
pub mod mistakes;
pub mod network;
pub mod node;
pub mod payloads;
pub mod power;
pub mod random;
pub mod rules;
pub mod scenario;
pub mod shrink;
#[expect(clippy::disallowed_methods, reason = "shell: measures its own speed")]
pub mod sweep;
pub mod trace;
pub mod worker;
pub mod workload;
pub mod world;

use std::sync::Arc;

use coverage::Coverage;
use features::Features;
use mistakes::Mistake;
use proto::namespace::Namespaces;
use scenario::Scenario;
use world::World;

/// Most entries of the trace in a report.
const LINES: usize = 40;
/// Most characters in the name of a group of failures.
const GROUP_CHARACTERS: usize = 110;

/// What a process is started with.
#[derive(Debug, Clone)]
pub struct Setup {
    pub features: Features,
    /// Those of its own file.
    pub namespaces: Arc<Namespaces>,
    pub mistake: Option<Mistake>,
    /// Whether gateways of an earlier cluster use the bus.
    pub has_strangers: bool,
    /// Whether nodes may have different namespaces.
    pub tables_differ: bool,
    /// The places in the lists of members, if they are few.
    pub listed_max: Option<u32>,
}

/// The result of a run.
#[derive(Debug, Default)]
pub struct Judgement {
    /// The broken promises, the earliest first.
    pub broken: Vec<Broken>,
    pub coverage: Coverage,
}

/// A broken promise.
#[derive(Debug, Clone)]
pub struct Broken {
    /// The name of its invariant.
    pub promise: &'static str,
    pub what: String,
    /// The entry of the trace that broke it. `None`: the run has panicked.
    pub entry: Option<usize>,
}

/// Runs a scenario, and checks all promises.
pub fn judge(scenario: &Scenario) -> Judgement {
    let mut world = World::new(scenario);
    world.run(u64::MAX);
    let (trace, mut judgement) = (&world.trace, Judgement::default());
    for (promise, check) in invariants::ALL {
        let Err(violation) = check(trace) else {
            continue;
        };
        let entry = violation.entry.min(trace.entries.len() - 1);
        judgement.broken.push(Broken {
            promise,
            what: violation.what,
            entry: Some(entry),
        });
    }
    judgement.broken.sort_by_key(|broken| broken.entry);
    Judgement {
        coverage: Coverage::of(trace),
        ..judgement
    }
}

impl Broken {
    /// The promise, and its description without the words that have digits.
    pub fn group(&self) -> String {
        let words = self.what.split_whitespace().map(|word| {
            if word.contains(char::is_numeric) {
                "_"
            } else {
                word
            }
        });
        let text = format!("{}: {}", self.promise, Vec::from_iter(words).join(" "));
        text.chars().take(GROUP_CHARACTERS).collect()
    }

    /// Repeats the run, and describes each process and the last events when the promise was broken.
    pub fn report(&self, scenario: &Scenario) -> String {
        let mut lines = vec![format!(
            "seed {} breaks {}:\n  {}",
            scenario.seed, self.promise, self.what
        )];
        if let Some(entry) = self.entry {
            let mut world = World::new(scenario);
            world.run_to_entry(entry);
            lines.push("then:".into());
            lines.extend(world.states().iter().map(|state| format!("  {state}")));
            lines.push("before:".into());
            let before = &world.trace.entries[(entry + 1).saturating_sub(LINES)..=entry];
            lines.extend(before.iter().map(|entry| format!("  {entry}")));
        }
        lines.join("\n")
    }
}
