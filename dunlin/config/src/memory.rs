//! The memory limit of this process, and the budget of its node.

use std::path::Path;

use config_core::memory::{self, Limit};
use gateway::core::memory::Shares;
use runtime::conditions::{self, of_processes::MEMORY_BUDGET_TOO_HIGH};

use super::file::File;

const MIB: usize = 1_024 * 1_024;

/// Reads the limit from the kernel. `stated` is the setting `memory_limit`.
pub fn read_limit(stated: Option<usize>) -> Option<Limit> {
    let read = |path: &Path| Some(String::from_utf8_lossy(&std::fs::read(path).ok()?).into_owned());
    let stated = stated.filter(|bytes| *bytes > 0);
    memory::limit(stated, runtime::system::machine_memory(), read)
}

/// The memory of a server with channels.
#[derive(Debug, Clone)]
pub struct Memory {
    /// 0 means none.
    memory_budget: usize,
    limit: Option<Limit>,
    /// Where the budget comes from, for the log.
    source: &'static str,
}

impl Memory {
    /// For `dunlin node`.
    pub(super) fn of_node(file: &mut File) -> Self {
        Self::of(file, memory::node_budget)
    }

    /// For the commands that run a gateway too.
    pub(super) fn of_combined(file: &mut File) -> Self {
        Self::of(file, memory::combined_budget)
    }

    fn of(file: &mut File, default: fn(&Limit) -> (usize, &'static str)) -> Self {
        let limit = file.memory_limit.clone();
        let (memory_budget, source) = match (file.keys.resources.memory_budget, &limit) {
            (Some(bytes), _) => (bytes, "the setting memory_budget"),
            (None, Some(limit)) => default(limit),
            (None, None) => (0, "the memory limit is unknown"),
        };
        file.keys.resources.memory_budget = Some(memory_budget);
        Self {
            memory_budget,
            limit,
            source,
        }
    }

    /// The budget in bytes. `None`: the node has no budget.
    pub fn budget(&self) -> Option<usize> {
        Some(self.memory_budget).filter(|bytes| *bytes > 0)
    }

    /// The memory that a node in a process of its own is sized for.
    pub(super) fn sized_for(&self) -> Option<usize> {
        let needed = self.budget()?.saturating_mul(3) / 2;
        Some(needed.min(self.limit.as_ref()?.bytes))
    }

    /// The limits of a gateway in the same process.
    pub(super) fn gateway_shares(&self) -> Shares {
        let shares = Shares::of(self.limit.as_ref().map(|limit| {
            let budget = self.budget();
            let budget = budget.unwrap_or(memory::combined_budget(limit).0);
            memory::left_for_gateway(limit.bytes, budget)
        }));
        self.budget().map_or(shares, |budget| shares.beside(budget))
    }

    /// Logs the budget with its source.
    pub fn log(&self) {
        let limit_mib = self.limit.as_ref().map(|limit| limit.bytes / MIB);
        let limit_file = self.limit.as_ref().and_then(|limit| limit.source.to_str());
        let source = self.source;
        let Some(budget) = self.budget() else {
            tracing::info!(source, limit_mib, limit_file, "no memory budget");
            return;
        };
        let budget_mib = budget / MIB;
        tracing::info!(budget_mib, source, limit_mib, limit_file, "memory budget");
        if let Some(limit) = self.limit.as_ref().filter(|limit| budget > limit.bytes) {
            let cause = format!(
                "memory_budget is {budget_mib} MiB, and the kernel may kill this process at {} MiB",
                limit.bytes / MIB
            );
            conditions::raise(MEMORY_BUDGET_TOO_HIGH, "", cause);
        }
    }
}

/// The limits of a gateway that has a process of its own.
pub(super) fn gateway_shares(file: &File) -> Shares {
    let limit = file.memory_limit.as_ref();
    Shares::of(limit.map(|limit| memory::left_for_gateway(limit.bytes, 0)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Dev, Gateway, Node};

    /// A configuration in a container of 256 MiB.
    fn file(text: &str) -> File {
        let required = "name = 'n'\ndata = 'd'\ncerts = 'c'\n";
        let mut file = File::parse(&format!("{required}{text}")).expect("a file");
        file.memory_limit = Some(Limit {
            bytes: 256 * MIB,
            source: "memory.max".into(),
        });
        file
    }

    #[test]
    fn the_budget_follows_the_limit_unless_it_is_set() {
        let budgets = |text| {
            let (node, dev) = (Node::from_file(&file(text)), Dev::from_file(&file(text)));
            [node.unwrap().memory.budget(), dev.unwrap().memory.budget()]
        };
        assert_eq!(budgets(""), [Some(128 * MIB), Some(256 * MIB / 3)]);
        assert_eq!(budgets("memory_budget = '64Mi'"), [Some(64 * MIB); 2]);
        assert_eq!(budgets("memory_budget = 0"), [None; 2]);
        assert!(File::parse("memory_budget = 512").is_err());
    }

    #[test]
    fn limits_of_a_gateway_follow_the_memory_unless_they_are_set() {
        let limits = |text| {
            let clients = Gateway::from_file(&file(text)).unwrap().clients;
            let connections = clients.limits(None).admission.connections_max;
            (clients.outbox.total_bytes_max / MIB, connections)
        };
        assert_eq!(limits(""), (56, 14_336));
        assert_eq!(limits("tls_cert = 'a'\ntls_key = 'b'"), (56, 5_734));
        let set = "outbox_bytes_total_max = '1GiB'\n[limits]\nconnections_max = 50000";
        assert_eq!(limits(set), (1_024, 50_000));
        let combined = Dev::from_file(&file("")).unwrap().clients;
        assert_eq!(combined.outbox.total_bytes_max / MIB, 24);
    }
}
