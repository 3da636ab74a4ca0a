//! The known faults of the product. A world that shows one does not fail a sweep, and its other
//! promises are still checked. A test requires that each is still found, so an entry leaves this list
//! with its fault.

use std::time::Duration;

use crate::clock::Moment;
use crate::faults::Fault;
use crate::scenario::Scenario;
use crate::trace::Process;

/// A simulated fault that has lasted for this long may be the cause of a known fault.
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
    /// The simulated faults that cause it, when they last or are repeated.
    cause: fn(&Scenario, Fault) -> bool,
}

/// All known faults.
pub const ALL: &[KnownFault] = &[
    KnownFault {
        what: "a node behind a long or narrow path keeps its shards, and is chosen as a standby",
        promise: "served_during_fault",
        cause: |_, fault| matches!(fault, Fault::Far(_, 150..) | Fault::Narrow(..)),
    },
    KnownFault {
        what: "an owner chooses a standby that only other nodes reach",
        promise: "served_during_fault",
        cause: |_, fault| matches!(fault, Fault::PeerCut(..)),
    },
    KnownFault {
        what: "one of only two nodes that own shards keeps them while its disk hangs",
        promise: "served_during_fault",
        cause: |scenario, fault| {
            matches!(fault, Fault::HungDisk(_)) && scenario.owners().count() == 2
        },
    },
    KnownFault {
        what: "status does not name a gateway that has lost the bus and keeps its clients",
        promise: "status_sees_failures",
        cause: |_, fault| {
            matches!(
                fault,
                Fault::BusCut {
                    process: Process::Gateway(_),
                    ..
                }
            )
        },
    },
    KnownFault {
        what: "a node that comes and goes is chosen as a required standby again at once",
        promise: "served_during_fault",
        cause: |scenario, fault| {
            let times = scenario
                .faults
                .iter()
                .filter(|window| window.fault == fault)
                .count();
            times > 3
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
    let goes_on = |fault| {
        scenario
            .faults
            .iter()
            .any(|window| window.fault == fault && at <= window.to + NOTICED)
    };
    let lasting = scenario
        .faults
        .iter()
        .filter(|window| window.from + LASTED <= at && goes_on(window.fault));
    ALL.iter().position(|known| {
        known.promise == promise
            && lasting
                .clone()
                .any(|window| (known.cause)(scenario, window.fault))
    })
}
