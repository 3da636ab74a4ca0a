//! What the log says at level `debug` about the channels of a gateway. Publications are left out.

use proto::channel::ChannelKey;
use proto::id::NodeId;
use proto::message::Request;
use runtime::spans;
use tracing::debug;

use crate::core::step::{Resumption, Step};

pub(super) fn request(node: &NodeId, request: &Request) {
    match request {
        Request::Join(join) => {
            let _span = spans::channel(&join.key);
            let (shard, fence, since) = (join.shard.0, join.fence.0, &join.since);
            let subscribers = join.count;
            debug!(%node, shard, fence, subscribers, ?since, "follows the channel at its owner");
        }
        Request::Leave(leave) => {
            let _span = spans::channel(&leave.key);
            debug!(%node, "leaves the channel at its owner");
        }
        Request::RestateEnd(_) => debug!(%node, "has stated its channels again"),
        _ => {}
    }
}

pub(super) fn step(key: &ChannelKey, step: &Step) {
    let (what, position) = match step {
        Step::Attached { position, .. } => ("a worker follows the channel", position),
        Step::Gap { gap, .. } => ("the channel continues after a gap", &gap.latest),
        Step::Resumed {
            cursor, resumption, ..
        } => match resumption {
            Resumption::Gap(_) => ("clients begin after a gap", cursor),
            _ => ("clients continue from their position", cursor),
        },
        _ => return,
    };
    let _span = spans::channel(key);
    debug!(%position, "{what}");
}
