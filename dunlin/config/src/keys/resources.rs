//! The keys for the cores and the memory of a process.

use crate::exit::Exit;
use crate::key::Command::Dev;
use crate::key::prelude::*;

table!(
    /// CPU and memory.
    pub struct Resources {
        /// Number of workers, {range}; 0 means one per core.
        ///
        /// In a gateway, a worker is a thread that serves connections. In a node, it is a task that serves a part of the shards. Everything else in the process shares at most as many threads. A node with one or two workers or cores does its work on one thread.
        #[key(Of(ALL), Count, range = 0..=WORKERS_MAX, invalid_flag = Exit::Usage, default = 0)]
        pub workers: u8,
        /// Memory that this process may use, if it cannot see that limit, as in a task of ECS [default: not set].
        ///
        /// The memory limit is the lowest of this setting, the limits of the cgroup, and the memory of the machine. The budget of a node and the limits of a gateway are derived from it at the start.
        #[key(Of(ALL), Budget, default = None)]
        pub memory_limit: Option<usize>,
        /// Memory for channels and their history, at least 16MiB; 0 means no budget [default: a third of the memory limit, at most 1GiB without a cgroup limit; of a node half].
        ///
        /// `memory_limit` explains that limit. Beyond the budget, history is evicted, and then requests are refused with `overloaded`.
        #[key(Of(&[Dev, Server, Node]), Budget, default = None)]
        pub(crate) memory_budget: Option<usize>,
    }
);

const WORKERS_MAX: u8 = gateway::core::workers::WORKERS_MAX as u8;

/// A size that is 0, or large enough for a process.
struct Budget;

impl Unit for Budget {
    const NAME: &'static str = "BYTES";

    fn amount<N: TryFrom<u64>>(text: &str) -> Result<N, String> {
        let bytes = config_core::memory::parse_budget(text)?;
        N::try_from(bytes as u64).map_err(|_| format!("{bytes} is too large"))
    }
}

/// Size of the main runtime of a gateway, which has separate worker threads for clients.
/// The main runtime answers HTTP requests and exchanges messages with nodes. More threads
/// than half of the workers would only wake each other.
pub fn threads_beside_workers(configured: u8) -> usize {
    (workers(configured).min(workers(0)) / 2).max(1)
}

/// Size of the main runtime of a node, whose workers are tasks. More threads than cores would
/// only wake each other. Two threads do so for most publications, so a small node has one.
pub fn threads(configured: u8) -> usize {
    match workers(configured).min(workers(0)) {
        ..=2 => 1,
        threads => threads,
    }
}

/// The number of workers; 0 means one per core.
pub fn workers(configured: u8) -> usize {
    match configured {
        0 => std::thread::available_parallelism().map_or(1, usize::from),
        workers => usize::from(workers),
    }
}
