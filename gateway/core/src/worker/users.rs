//! The user of a connection, in all protocols.
//!
//! The worker follows the channel of each connection's user. Through that channel the backend ends the
//! user's connections. A gateway that has lost publications there may have missed such an order, so
//! these connections have to connect again. The session sees all other steps through its filter.

use std::io;

use proto::channel::ChannelName;
use proto::console::Subject;

use super::channels::Channels;
use super::clients::{Caller, Clients};
use super::delivery::Delivery;
use crate::access::Authorization;
use crate::broadcast::Broadcast;
use crate::hub::{ConnectionIndex, Recipient, Role};
use crate::protocol::{Close, CloseReason, Encoding, Recover, Subscription};

/// Lets the backend reach a connection as this user. The session gets an acknowledgement.
pub(super) fn follow<S: io::Write>(
    clients: &mut Clients<S>,
    channels: &mut Channels,
    index: ConnectionIndex,
    channel: ChannelName,
) {
    if let Some(connection) = clients.connection(index) {
        let authorization = Authorization::by_server(connection.key(channel));
        let subscription = Subscription {
            is_filtered: true,
            recover: Recover::OptIn,
            ..Subscription::new(authorization, Encoding::default())
        };
        channels.subscribe(clients, index, &subscription);
    }
}

/// Prepares the membership of a client. A sign-in replaces the subscription of [`follow`], and an app can
/// say that the ids of its members are those of users.
pub(super) fn before_join<S: io::Write>(
    clients: &mut Clients<S>,
    channels: &mut Channels,
    index: ConnectionIndex,
    subscription: &Subscription,
    member: &str,
) {
    let key = subscription.authorization.key();
    if key.channel.user().is_some() {
        if channels.hub.has(index, key) {
            channels.unsubscribe(clients, index, key);
        }
    } else if (clients.users_of(index, Caller::Backend).iter()).any(|id| **id == *member)
        && let Ok(channel) = ChannelName::of_user(member)
        && let Some(connection) = clients.connection(index)
        && !channels.hub.has(index, &connection.key(channel.clone()))
    {
        follow(clients, channels, index, channel);
    }
}

/// Closes the connections that an operator sees for a subject. Returns their number.
pub(super) fn disconnect<S: io::Write>(clients: &mut Clients<S>, subject: &Subject) -> usize {
    let found = Vec::from_iter(
        clients
            .staying()
            .filter(|index| clients.belongs_to(*index, subject)),
    );
    for index in &found {
        clients.close(*index, &close(CloseReason::Terminated));
    }
    found.len()
}

impl<S: io::Write> Delivery<'_, S> {
    /// Ends a connection for a step that [ends its user](Broadcast::ends_user).
    pub(super) fn end_user(
        &mut self,
        recipient: Recipient,
        broadcast: &Broadcast,
        reason: CloseReason,
    ) {
        let index = recipient.connection;
        if reason == CloseReason::OrdersMissed {
            self.clients.close_in_turn(index, close(reason));
            return self.clients.close_turns();
        }
        // The order can name a code of the session's protocol.
        if recipient.view.is_filtered {
            self.filter(index, broadcast, false);
        }
        self.clients.close(index, &close(reason));
    }

    /// Ends the connections that are behind in the channel of their user, which no sweep reaches.
    pub(super) fn end_waiting_users(&mut self, broadcast: &Broadcast) {
        if let Some(reason) = broadcast.ends_user()
            && let Some(channel) = self.channels.hub.index(&broadcast.key)
        {
            let waiting = self.channels.hub.told_and_waiting(channel);
            for recipient in waiting
                .into_iter()
                .filter(|recipient| recipient.role != Role::Watcher)
            {
                self.end_user(recipient, broadcast, reason);
            }
        }
    }
}

fn close(reason: CloseReason) -> Close {
    let message = match reason {
        CloseReason::OrdersMissed => {
            "the server may have missed an order for this user; connect again"
        }
        _ => "all connections of this user have been ended",
    };
    Close::new(reason, message)
}
