//! The known faults of the product. A world that shows one does not fail a sweep, and its other
//! promises are still checked. A test requires that each is still found, so an entry leaves this list
//! with its fault.

use std::time::Duration;

use crate::clock::Moment;
use crate::faults::{Fault, Window};
use crate::rules::Ack;
use crate::scenario::Scenario;
use crate::trace::Process;

/// Service is not required sooner after a simulated fault has begun.
const LASTED: Duration = Duration::from_secs(15);
/// The checks notice a lack of service this long after it began, at most.
const NOTICED: Duration = Duration::from_secs(8);

/// A fault of the product that is not mended yet.
#[derive(Debug)]
pub struct KnownFault {
    /// What goes wrong.
    pub what: &'static str,
    /// The promise that it breaks.
    pub promise: &'static str,
    /// For how long its cause has lasted, or has been repeated.
    after: Duration,
    /// How long ago its cause may have ended.
    until: Duration,
    /// The simulated faults that cause it.
    cause: fn(&Scenario, Fault) -> bool,
}

/// All known faults.
pub const ALL: &[KnownFault] = &[
    KnownFault {
        what: "a node behind a long or narrow path keeps its shards, and is chosen as a standby",
        promise: "served_during_fault",
        after: LASTED,
        until: NOTICED,
        cause: |scenario, fault| match fault {
            Fault::Far(node, ms) => {
                let paths = scenario
                    .paths
                    .iter()
                    .filter(|path| path.nodes.contains(&node));
                ms + paths.map(|path| path.delay_ms).max().unwrap_or(0) >= 150
            }
            _ => matches!(fault, Fault::Narrow(..)),
        },
    },
    KnownFault {
        what: "an owner chooses a standby that only other nodes reach",
        promise: "served_during_fault",
        after: LASTED,
        until: NOTICED,
        cause: |_, fault| matches!(fault, Fault::PeerCut(..)),
    },
    KnownFault {
        what: "a node keeps its shards while its disk hangs or is very slow, in format 1 or as one of only two owners",
        promise: "served_during_fault",
        after: LASTED,
        until: NOTICED,
        cause: |scenario, fault| {
            matches!(fault, Fault::HungDisk(_) | Fault::SlowDisk(_, 1_000..))
                && (scenario.format.is_one() || scenario.owners().count() == 2)
        },
    },
    KnownFault {
        what: "a node that applies no entries of Raft keeps its shards",
        promise: "served_during_fault",
        after: LASTED,
        until: NOTICED,
        cause: |_, fault| matches!(fault, Fault::Lag(_)),
    },
    KnownFault {
        what: "status does not name a gateway that has lost the bus and keeps its clients",
        promise: "status_sees_failures",
        // Its publishers may have failed before for another reason.
        after: Duration::ZERO,
        until: NOTICED,
        cause: |_, fault| {
            matches!(
                fault,
                Fault::BusCut {
                    process: Process::Gateway(_),
                    ..
                } | Fault::BusSplit { .. }
            )
        },
    },
    KnownFault {
        what: "status explains all resets with a failover, also those of a log without its end",
        promise: "status_sees_losses",
        after: Duration::ZERO,
        until: Duration::from_secs(3_600),
        cause: |scenario, fault| {
            matches!(fault, Fault::LostEnd(_)) && scenario.rules.has(Ack::Owner)
        },
    },
    KnownFault {
        what: "a node that comes and goes is chosen as a required standby again at once",
        promise: "served_during_fault",
        after: LASTED,
        until: NOTICED,
        cause: |scenario, fault| {
            scenario.repeats(fault)
                && scenario
                    .rules
                    .0
                    .iter()
                    .any(|settings| settings.requires_standby)
        },
    },
];

/// The index in [`ALL`] of the fault that explains why a promise is broken at this time.
pub fn find(scenario: &Scenario, promise: &str, at: Moment) -> Option<usize> {
    ALL.iter().position(|known| {
        let goes_on = |fault| {
            scenario
                .faults
                .iter()
                .any(|window| window.fault == fault && at <= window.to + known.until)
        };
        let causes = |window: &Window| {
            window.from + known.after <= at
                && goes_on(window.fault)
                && (known.cause)(scenario, window.fault)
        };
        known.promise == promise && scenario.faults.iter().any(causes)
    })
}
