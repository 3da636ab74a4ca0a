//! Watchlists: clients that are informed when certain users go online or offline.

use std::collections::HashMap;
use std::io;

use proto::channel::ChannelName;

use super::channels::Channels;
use super::clients::{Clients, Watchlist};
use super::presence::Presence;
use crate::broadcast::{Broadcast, View};
use crate::hub::{Hub, Recipient, Role, SubscribeOptions, Subscribed};
use crate::protocol::Notice;
use crate::step::Place;
use crate::watchlist::Watching;
use crate::workers::ConnectionIndex;

/// The clients that wait for the first states of their watched users.
#[derive(Debug, Default)]
pub(super) struct Watchlists {
    waiting: HashMap<ConnectionIndex, Watching>,
}

impl Watchlists {
    /// Subscribes a client to the channels of the users that it watches.
    pub(super) fn watch<S: io::Write>(
        &mut self,
        clients: &mut Clients<S>,
        channels: &mut Channels,
        presence: &mut Presence,
        index: ConnectionIndex,
        Watchlist {
            own,
            users,
            encoding,
        }: &Watchlist,
    ) {
        if users.is_empty() || clients.connection(index).is_none() {
            return;
        }
        self.waiting
            .insert(index, Watching::new(users.iter().cloned()));
        let place = Place {
            worker: clients.worker,
            index,
        };
        let view = View {
            encoding: *encoding,
            is_filtered: false,
        };
        let wish = SubscribeOptions {
            enters: true,
            role: Role::Watcher,
            view,
            ..SubscribeOptions::default()
        };
        for user in users {
            let (Ok(channel), Some(connection)) =
                (ChannelName::of_user(user), clients.connection(index))
            else {
                continue;
            };
            if channel == *own {
                self.set(clients, &channels.hub, index, user, true);
                continue;
            }
            let key = connection.key(channel);
            if !matches!(channels.insert(index, &key, wish), Subscribed::Already(_)) {
                presence.watch(place, connection.id(), key);
            }
        }
        clients.set_pending(index);
    }

    /// Sets the first state of a watched user. The client receives all of them together.
    pub(super) fn set<S: io::Write>(
        &mut self,
        clients: &mut Clients<S>,
        hub: &Hub,
        index: ConnectionIndex,
        user: &str,
        is_online: bool,
    ) {
        let watching = self.waiting.get_mut(&index);
        if let Some(news) = watching.and_then(|watching| watching.set(user, is_online)) {
            self.remove(index);
            clients.notify(hub, index, Notice::Watched(news));
        }
    }

    /// Informs a watcher if a step has made its user go online or offline.
    pub(super) fn deliver<S: io::Write>(
        &mut self,
        clients: &mut Clients<S>,
        hub: &Hub,
        watcher: Recipient,
        broadcast: &Broadcast,
    ) {
        let (index, Some(is_online)) = (watcher.connection, broadcast.is_online()) else {
            return;
        };
        if self.waiting.contains_key(&index) {
            let user = broadcast.key.channel.user().unwrap_or_default();
            self.set(clients, hub, index, user, is_online);
        } else {
            clients.send_shared(index, broadcast, watcher.view.encoding);
        }
    }

    pub(super) fn remove(&mut self, index: ConnectionIndex) {
        self.waiting.remove(&index);
    }
}
