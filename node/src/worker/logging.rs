//! What the log says at level `debug` about the shards of a worker. Publications are left out.

use proto::message::Request;
use runtime::spans;
use tracing::debug;

use crate::core::serving::shards::{Input, Shards};
use crate::core::shard::effect::{Effect, ToReplicator, ToWorker};

pub(super) fn input(input: &Input) {
    let Input::Request {
        from,
        shard,
        request,
    } = input
    else {
        return;
    };
    let (what, key, subscribers) = match request {
        Request::Join(join) => ("a gateway follows the channel", &join.key, Some(join.count)),
        Request::Leave(leave) => ("a gateway leaves the channel", &leave.key, None),
        _ => return,
    };
    let _span = spans::channel(key);
    debug!(gateway = %from.id, shard = shard.0, subscribers, "{what}");
}

pub(super) fn effect(effect: &Effect, shards: &Shards) {
    match effect {
        Effect::Worker(ToWorker::Started(shard)) => {
            let fence = shards.fence(*shard).map(|fence| fence.0);
            debug!(
                shard = shard.0,
                fence, "starts the shard, and serves it while it has the leases"
            );
        }
        Effect::Worker(ToWorker::Stopped(shard)) => {
            debug!(shard = shard.0, "stops the shard");
        }
        Effect::Worker(ToWorker::Released(shard)) => {
            debug!(shard = shard.0, "releases the shard to its next owner");
        }
        Effect::Replicator(ToReplicator::Propose(proposal)) => {
            debug!(
                shard = proposal.shard.0,
                fence = proposal.fence.0,
                in_sync =
                    Vec::from_iter(proposal.in_sync.iter().map(|node| node.id.as_str())).join(","),
                "proposes the standbys of the shard"
            );
        }
        _ => {}
    }
}
