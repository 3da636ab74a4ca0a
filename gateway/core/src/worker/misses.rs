//! Reports of empty cache channels to their owners, for a webhook. One report stands for all
//! clients that subscribe within a second.

use std::collections::BTreeSet;
use std::io;

use proto::channel::ChannelKey;
use proto::message::CommandKind;

use super::clients::Clients;
use super::{Effect, Publisher};
use crate::uplink::OwnerRequest;
use crate::workers::ConnectionIndex;

#[derive(Debug, Default)]
pub(super) struct CacheMisses {
    second: u64,
    /// The channels that were reported in that second.
    reported: BTreeSet<ChannelKey>,
}

impl CacheMisses {
    /// A client has found nothing in a cache channel.
    pub(super) fn report<S: io::Write>(
        &mut self,
        clients: &mut Clients<S>,
        index: ConnectionIndex,
        key: &ChannelKey,
    ) {
        let Some(connection) = clients
            .connection(index)
            .filter(|connection| connection.app().reports_cache_misses)
        else {
            return;
        };
        if std::mem::replace(&mut self.second, clients.now.0 / 1_000) != self.second {
            self.reported.clear();
        }
        if self.reported.insert(key.clone()) {
            let publisher = Publisher {
                worker: clients.worker,
                index,
                connection: connection.id(),
                event: None,
                request: None,
            };
            let order = OwnerRequest::command(key.clone(), CommandKind::CacheMiss);
            clients.effects.push(Effect::Publish(publisher, order));
        }
    }
}
