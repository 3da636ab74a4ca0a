//! What a subscription needs for its acknowledgement, while it waits for it. Most need nothing, and
//! have no entry.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

use proto::channel::ChannelName;
use proto::presence::User;

use crate::history::Rewound;
use crate::protocol::RequestId;
use crate::workers::ConnectionIndex;

/// The memory of a subscription that waits, and of a client that has any.
const ENTRY_BYTES: usize = 2 * size_of::<(ChannelName, Beginning)>();
const CLIENT_BYTES: usize = 6 * ENTRY_BYTES;

#[derive(Debug, Default)]
pub(super) struct Beginnings {
    by_client: BTreeMap<ConnectionIndex, BTreeMap<ChannelName, Beginning>>,
    last_rewind: u64,
    /// By the address of each page: the number of subscriptions that share it.
    pages: BTreeMap<usize, usize>,
    /// Of all entries and pages.
    bytes: usize,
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
            let earlier = of_client.insert(channel.clone(), beginning);
            self.bytes += ENTRY_BYTES;
            earlier.inspect(|earlier| self.release(earlier));
        }
    }

    pub(super) fn past(&self, index: ConnectionIndex, channel: &ChannelName) -> Option<&Past> {
        Some(&self.by_client.get(&index)?.get(channel)?.past)
    }

    /// The page that a subscription has awaited is here.
    pub(super) fn set_page(
        &mut self,
        index: ConnectionIndex,
        channel: &ChannelName,
        page: Arc<Rewound>,
    ) {
        let request = self.take(index, channel).request;
        let sharing = self.pages.entry(Arc::as_ptr(&page).addr()).or_default();
        if *sharing == 0 {
            self.bytes += page.bytes();
        }
        *sharing += 1;
        let past = Past::Rewound(page);
        self.insert(index, channel, Beginning { request, past });
    }

    pub(super) fn take(&mut self, index: ConnectionIndex, channel: &ChannelName) -> Beginning {
        let Some(of_client) = self.by_client.get_mut(&index) else {
            return Beginning::default();
        };
        let beginning = of_client.remove(channel);
        if of_client.is_empty() {
            self.by_client.remove(&index);
        }
        (beginning.inspect(|it| self.release(it))).unwrap_or_default()
    }

    pub(super) fn remove(&mut self, index: ConnectionIndex) {
        for beginning in self.by_client.remove(&index).unwrap_or_default().values() {
            self.release(beginning);
        }
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes + self.by_client.len() * CLIENT_BYTES
    }

    /// The entries of a client, and an equal part of each of its pages.
    pub(super) fn bytes_of(&self, index: ConnectionIndex) -> usize {
        let part = |beginning: &Beginning| match &beginning.past {
            Past::Rewound(page) => page.bytes() / self.pages[&Arc::as_ptr(page).addr()],
            _ => 0,
        };
        let all = self.by_client.get(&index).into_iter().flatten();
        all.map(|(_, beginning)| ENTRY_BYTES + part(beginning))
            .sum()
    }

    fn release(&mut self, beginning: &Beginning) {
        self.bytes -= ENTRY_BYTES;
        if let Past::Rewound(page) = &beginning.past
            && let Entry::Occupied(mut sharing) = self.pages.entry(Arc::as_ptr(page).addr())
        {
            *sharing.get_mut() -= 1;
            if *sharing.get() == 0 {
                sharing.remove();
                self.bytes -= page.bytes();
            }
        }
    }
}
