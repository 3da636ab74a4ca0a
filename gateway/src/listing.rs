//! Shell: asks the owners of shards for the occupied channels of an app, for all protocols.

use std::iter;

use proto::channel::ChannelName;
use proto::error::ErrorCode;
use proto::id::AppId;
use proto::message::{QueryAnswer, QueryKind};
use proto::shard::ShardId;

use crate::mesh;

/// Owners that are asked at once.
pub(crate) const QUERIES_MAX: usize = 64;

/// An occupied channel.
#[derive(Debug)]
pub(crate) struct OccupiedChannel {
    pub(crate) shard: ShardId,
    pub(crate) name: ChannelName,
    pub(crate) users: u32,
    pub(crate) subscribers: u32,
}

/// The occupied channels of a shard, and whether its owner knows all of them.
pub(crate) type Answer = Result<(Vec<OccupiedChannel>, bool), ErrorCode>;

/// The memory of a list.
pub(crate) fn bytes_of(channels: &[OccupiedChannel]) -> usize {
    let bytes =
        |channel: &OccupiedChannel| size_of::<OccupiedChannel>() + channel.name.as_str().len();
    channels.iter().map(bytes).sum()
}

/// The channels of a shard that begin with a prefix and follow `after`, page by page, until there are more than `enough`.
pub(crate) async fn of_shard(
    mesh: &mesh::Handle,
    app: &AppId,
    prefix: &str,
    shard: ShardId,
    mut after: Option<ChannelName>,
    enough: usize,
) -> Answer {
    let mut channels = Vec::new();
    loop {
        let what = QueryKind::Channels {
            app: app.clone(),
            prefix: prefix.into(),
            after: after.take(),
        };
        let QueryAnswer::Channels(page) = mesh.query(Some(shard), what).await? else {
            return Err(ErrorCode::Unavailable);
        };
        after = page.channels.last().map(|(name, _)| name.clone());
        let counts = page.subscribers.into_iter().chain(iter::repeat(0));
        let occupied = |((name, users), subscribers)| OccupiedChannel {
            shard,
            name,
            users,
            subscribers,
        };
        channels.extend(page.channels.into_iter().zip(counts).map(occupied));
        if !page.more || after.is_none() || channels.len() > enough {
            return Ok((channels, page.complete));
        }
    }
}
