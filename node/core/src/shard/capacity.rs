//! Whether the memory, the disk, the standbys and the bus have room for more.

use std::sync::Arc;

use proto::channel::{ChannelKey, is_session_channel};
use proto::message::Refusal;
use proto::payload::PayloadLimit;

use super::effect::{Count, Decision};
use super::replication::Replication;
use crate::budget::{Refusals, Refused};

/// What this node and the standbys have reported about their room.
#[derive(Debug, Default)]
pub(super) struct Capacity {
    pub(super) refusals: Arc<Refusals>,
    pub(super) is_disk_full: bool,
    /// Whether a standby does not keep up with the records.
    pub(super) is_congested: bool,
    pub(super) payload_limit: PayloadLimit,
}

/// On whose behalf a node would keep more.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Creator {
    Backend,
    /// A client with a token or a signature.
    Signed,
    Anonymous,
}

impl Creator {
    pub(super) fn client(is_signed: bool) -> Self {
        match is_signed {
            true => Self::Signed,
            false => Self::Anonymous,
        }
    }
}

impl Capacity {
    /// Whether this node or a standby has no memory for more in a channel. Clients need the channels of their
    /// users to connect at all, and only the backend can name users. So these count as the backend's.
    pub(super) fn is_full(
        &self,
        key: &ChannelKey,
        creator: Creator,
        replication: &Replication,
    ) -> bool {
        let Refusals {
            own,
            partly,
            by_standby,
        } = &*self.refusals;
        let of_creator = match creator {
            Creator::Backend => &Refused::None,
            Creator::Signed => &partly.signed,
            Creator::Anonymous => &partly.anonymous,
        };
        let is_of_user = key.channel.user().is_some() && !is_session_channel(key.channel.as_str());
        let standbys = replication.standbys();
        let mut of_standbys = standbys.filter_map(|(node, _)| by_standby.get(node));
        own.contains(&key.app)
            || !is_of_user && of_creator.contains(&key.app)
            || of_standbys.any(|refused| refused.contains(&key.app))
    }

    /// Refuses the commands of an emulated session beyond their own allowance. Whatever else its app
    /// has filled, a client can still answer pings.
    pub(super) fn check_commands(
        &self,
        key: &ChannelKey,
        decisions: &mut Vec<Decision>,
    ) -> Result<(), Refusal> {
        if self.refusals.partly.commands.contains(&key.app) || self.refusals.own == Refused::All {
            decisions.push(Decision::Count(Count::MemoryRefused(key.app.clone())));
            return Err(Refusal::Overloaded);
        }
        Ok(())
    }

    /// Refuses a new idempotency key of an app whose keys have used up their room.
    pub(super) fn check_key(
        &self,
        key: &ChannelKey,
        decisions: &mut Vec<Decision>,
    ) -> Result<(), Refusal> {
        if self.refusals.partly.keys.contains(&key.app) {
            decisions.push(Decision::Count(Count::KeyRefused { full: true }));
            return Err(Refusal::IdempotencyFull);
        }
        Ok(())
    }

    /// Refuses to keep more in a channel, if there is [no memory](Self::is_full) for it.
    pub(super) fn check_memory(
        &self,
        key: &ChannelKey,
        creator: Creator,
        replication: &Replication,
        decisions: &mut Vec<Decision>,
    ) -> Result<(), Refusal> {
        if self.is_full(key, creator, replication) {
            decisions.push(Decision::Count(Count::MemoryRefused(key.app.clone())));
            return Err(Refusal::Overloaded);
        }
        Ok(())
    }
}
