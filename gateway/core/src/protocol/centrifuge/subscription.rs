//! The subscriptions of one connection.

use std::sync::Arc;

use bytes::Bytes;
use proto::channel::ChannelName;
use proto::position::Position;
use proto::time::Timestamp;

use super::expiry::Expiry;
use super::messages::{FilterNode, SubscribeRequest, SubscribeResult};
use super::ordered::Ordered;
use crate::access::{Authorization, Basis, Subscribe};
use crate::protocol::{Recover, RequestId};
use crate::token::Grant;

/// Sorted by name. Most connections have few, and a tree would reserve room for eleven.
#[derive(Debug, Default)]
pub(super) struct Subscriptions {
    all: Vec<Subscription>,
    last_number: u32,
}

#[derive(Debug)]
pub(super) struct Subscription {
    pub(super) channel: ChannelName,
    /// Tells it from an earlier one to the same channel, for late answers.
    pub(super) number: u32,
    pub(super) origin: Origin,
    /// `None`: it has begun.
    pub(super) pending: Option<Box<Pending>>,
    /// The position at which it has begun.
    pub(super) position: Option<Position>,
    pub(super) info: Bytes,
    pub(super) expiry: Option<Expiry>,
    /// Its own token of the app or an issuer, which replaces that of the connection in this channel.
    pub(super) grant: Option<Arc<Grant>>,
    pub(super) filter: Option<Box<FilterNode>>,
    /// Set if the server API has ordered it.
    pub(super) ordered: Option<Box<Ordered>>,
    pub(super) wants_joins: bool,
    /// Whether it is a member beyond the list, which gets no joins.
    pub(super) is_counted: bool,
    /// Whether it has asked for the members while it was counted.
    pub(super) has_sample: bool,
    /// What has allowed it. `None`: nothing has yet.
    pub(super) basis: Option<Basis>,
    pub(super) is_recoverable: bool,
    /// Whether the client will resume it with the epoch that it was given.
    pub(super) needs_epoch: bool,
}

/// Why a client is subscribed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    /// By its subscribe command.
    Client,
    /// It has named the channel in its connect command.
    Wish,
    /// By its token, or by the connect proxy.
    Terms,
    /// It is its personal channel.
    Personal,
    /// By the server API, for this connection only.
    Api,
}

/// A subscription before its acknowledgement.
#[derive(Debug)]
pub(super) struct Pending {
    pub(super) id: Option<RequestId>,
    /// `None` while it waits for its token or its proxy.
    pub(super) authorization: Option<Authorization<Subscribe>>,
    pub(super) request: SubscribeRequest,
    pub(super) result: SubscribeResult,
    pub(super) recover: Recover,
    pub(super) stage: Stage,
    pub(super) is_member: bool,
    /// When it fails because the owner of the channel has not answered.
    pub(super) deadline: Option<Timestamp>,
}

/// What a pending subscription waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    /// Its token, or the proxy.
    Authorizing,
    /// The epoch of its channel, which the client has left out.
    Locating,
    /// What the client has missed, if its reply must have all of it.
    Gathering,
    /// Its membership.
    Entering,
    Subscribing,
}

impl Subscriptions {
    pub(super) fn len(&self) -> usize {
        self.all.len()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Subscription> {
        self.all.iter()
    }

    pub(super) fn get(&self, name: &str) -> Option<&Subscription> {
        self.all.get(self.find(name).ok()?)
    }

    pub(super) fn get_mut(&mut self, channel: &ChannelName) -> Option<&mut Subscription> {
        let at = self.find(channel.as_str()).ok()?;
        self.all.get_mut(at)
    }

    /// Only a subscription that has begun gives rights in its channel.
    pub(super) fn authorized(&self, name: &str) -> Option<&Subscription> {
        self.get(name).filter(|known| known.pending.is_none())
    }

    /// The memory of the request of a subscription that has not begun.
    pub(super) fn requested_bytes(&self, channel: &ChannelName) -> usize {
        let pending = self
            .get(channel.as_str())
            .and_then(|known| known.pending.as_ref());
        pending.map_or(0, |pending| pending.request.bytes())
    }

    /// The channel with this name, if its subscription has not begun.
    pub(super) fn pending(&self, name: &str) -> Option<&ChannelName> {
        let subscription = self.get(name)?;
        subscription.pending.as_ref().map(|_| &subscription.channel)
    }

    pub(super) fn has_pending(&self) -> bool {
        self.iter()
            .any(|subscription| subscription.pending.is_some())
    }

    /// Adds a subscription that is not authorized yet. Returns its number.
    pub(super) fn insert(
        &mut self,
        channel: ChannelName,
        origin: Origin,
        id: Option<RequestId>,
        request: SubscribeRequest,
    ) -> u32 {
        let at = self
            .find(channel.as_str())
            .expect_err("a channel has one subscription");
        self.last_number = self.last_number.wrapping_add(1);
        self.all.reserve_exact(1);
        self.all.insert(
            at,
            Subscription {
                channel,
                number: self.last_number,
                origin,
                pending: Some(Box::new(Pending {
                    id,
                    authorization: None,
                    request,
                    result: SubscribeResult::default(),
                    recover: Recover::No,
                    stage: Stage::Authorizing,
                    is_member: false,
                    deadline: None,
                })),
                position: None,
                info: Bytes::new(),
                expiry: None,
                grant: None,
                filter: None,
                ordered: None,
                wants_joins: false,
                is_counted: false,
                has_sample: false,
                basis: None,
                is_recoverable: false,
                needs_epoch: false,
            },
        );
        self.last_number
    }

    pub(super) fn remove(&mut self, name: &str) -> Option<Subscription> {
        Some(self.all.remove(self.find(name).ok()?))
    }

    /// When the next one times out or expires.
    pub(super) fn due(&self) -> Option<Timestamp> {
        self.iter().filter_map(Subscription::due).min()
    }

    fn find(&self, name: &str) -> Result<usize, usize> {
        self.all
            .binary_search_by(|subscription| subscription.channel.as_str().cmp(name))
    }
}

impl Subscription {
    /// Its memory. Its filter is reserved.
    pub(super) fn bytes(&self) -> usize {
        /// The name of its channel has a header, and a membership has entries at worker and edge.
        const FURTHER_BYTES: usize = 128;
        let of_pending = |pending: &Pending| {
            size_of::<Pending>() + pending.request.epoch.len() + pending.result.publication_bytes()
        };
        size_of::<Self>()
            + FURTHER_BYTES
            + self.channel.as_str().len()
            + self.info.len()
            + self.grant.as_deref().map_or(0, Grant::bytes)
            + self.pending.as_deref().map_or(0, of_pending)
    }

    pub(super) fn due(&self) -> Option<Timestamp> {
        match &self.pending {
            Some(pending) => pending.deadline,
            None => self.expiry.map(Expiry::due),
        }
    }
}
