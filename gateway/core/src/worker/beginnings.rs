//! What a subscription needs for its acknowledgement, while it waits for it. Most need nothing, and
//! have no entry.

use std::collections::BTreeMap;
use std::sync::Arc;

use proto::channel::ChannelName;
use proto::presence::User;

use crate::history::Rewound;
use crate::protocol::RequestId;
use crate::workers::ConnectionIndex;

#[derive(Debug, Default)]
pub(super) struct Beginnings {
    by_client: BTreeMap<ConnectionIndex, BTreeMap<ChannelName, Beginning>>,
    last_rewind: u64,
}

#[derive(Debug, Default)]
pub(super) struct Beginning {
    /// The id with which the client has asked.
    pub(super) request: Option<RequestId>,
    pub(super) past: Past,
}

/// What a subscriber gets of the time before its subscription.
#[derive(Debug, Default)]
pub(super) enum Past {
    /// What its cursor asks for, if it has one.
    #[default]
    ByCursor,
    /// A gap. It had a cursor, which its namespace does not allow.
    Forbidden,
    /// The page with this number, when it has arrived. Then it joins as this user.
    Awaited(u64, Option<User>),
    /// This page, and what follows it.
    Rewound(Arc<Rewound>),
}

impl Past {
    pub(super) fn is_truncated(&self) -> bool {
        matches!(self, Self::Rewound(page) if page.is_truncated)
    }
}

impl Beginnings {
    /// A number for a rewind. An answer for an earlier subscription of the client has another one.
    pub(super) fn number(&mut self) -> u64 {
        self.last_rewind += 1;
        self.last_rewind
    }

    pub(super) fn insert(
        &mut self,
        index: ConnectionIndex,
        channel: &ChannelName,
        beginning: Beginning,
    ) {
        if beginning.request.is_some() || !matches!(beginning.past, Past::ByCursor) {
            let of_client = self.by_client.entry(index).or_default();
            of_client.insert(channel.clone(), beginning);
        }
    }

    pub(super) fn get_mut(
        &mut self,
        index: ConnectionIndex,
        channel: &ChannelName,
    ) -> Option<&mut Beginning> {
        self.by_client.get_mut(&index)?.get_mut(channel)
    }

    pub(super) fn take(&mut self, index: ConnectionIndex, channel: &ChannelName) -> Beginning {
        let Some(of_client) = self.by_client.get_mut(&index) else {
            return Beginning::default();
        };
        let beginning = of_client.remove(channel);
        if of_client.is_empty() {
            self.by_client.remove(&index);
        }
        beginning.unwrap_or_default()
    }

    pub(super) fn remove(&mut self, index: ConnectionIndex) {
        self.by_client.remove(&index);
    }
}
