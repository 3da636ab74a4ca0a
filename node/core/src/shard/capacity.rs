//! Whether the memory, the disk, the standbys and the bus have room for more.

use std::sync::Arc;

use proto::id::AppId;
use proto::message::Refusal;
use proto::payload::PayloadLimit;

use super::effect::{Count, Decision};
use super::replication::Replication;
use crate::budget::Refusals;

/// What this node and the standbys have reported about their room.
#[derive(Debug, Default)]
pub(super) struct Capacity {
    pub(super) refusals: Arc<Refusals>,
    pub(super) is_disk_full: bool,
    /// Whether a standby does not keep up with the records.
    pub(super) is_congested: bool,
    pub(super) payload_limit: PayloadLimit,
}

impl Capacity {
    /// Refuses to keep more for an app, if this node or a standby has no memory for it.
    pub(super) fn check_memory(
        &self,
        app: &AppId,
        is_of_client: bool,
        replication: &Replication,
        decisions: &mut Vec<Decision>,
    ) -> Result<(), Refusal> {
        let Refusals {
            own,
            of_clients,
            by_standby,
        } = &*self.refusals;
        let standbys = replication.standbys();
        let mut of_standbys = standbys.filter_map(|(node, _)| by_standby.get(node));
        if own.contains(app)
            || is_of_client && of_clients.contains(app)
            || of_standbys.any(|refused| refused.contains(app))
        {
            decisions.push(Decision::Count(Count::MemoryRefused(app.clone())));
            return Err(Refusal::Overloaded);
        }
        Ok(())
    }
}
