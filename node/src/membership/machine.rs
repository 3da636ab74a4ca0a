//! Records the machine of this node in the agreed state, as soon as the format allows it.

use proto::id::NodeRef;
use tokio::time::sleep;

use super::host::{ASK, Host};
use crate::core::cluster::Command;
use crate::raft::Consensus;

/// Returns when the cluster has decided, or when Raft has ended.
pub(super) async fn record(host: &Host, consensus: &Consensus, node: NodeRef) {
    let machine = host.config.machine.clone();
    let mut cluster = consensus.cluster();
    let is_known = cluster.borrow().machine(&node.id).unwrap_or_default() == machine;
    if is_known
        || cluster
            .wait_for(|agreed| !agreed.format().is_one())
            .await
            .is_err()
    {
        return;
    }
    let command = Command::Machine { node, machine };
    // A refusal means that this process has been replaced, which ends it.
    while let Err(why) = host.propose(consensus, command.clone()).await {
        tracing::debug!(%why, "the machine of this node is not recorded yet");
        sleep(ASK).await;
    }
}
