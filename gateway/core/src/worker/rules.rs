//! Changes of namespaces while clients are connected.

use std::io;
use std::sync::Arc;

use proto::channel::{ChannelKey, ChannelKind};
use proto::rules::NamespaceRules;

use super::channels::Channels;
use super::clients::Clients;
use crate::protocol::{Close, CloseReason};

/// Later decisions use the new rules. A member has entered its channel as a listed or a counted one, so
/// it connects again, in its turn, if that has changed. A subscription that waits for history which is
/// hidden now cannot wait for its turn.
pub(super) fn replace<S: io::Write>(
    clients: &mut Clients<S>,
    channels: &mut Channels,
    namespace_rules: Arc<NamespaceRules>,
) {
    let old = std::mem::replace(&mut channels.namespace_rules, Arc::clone(&namespace_rules));
    let has_changed = |(key, _): (&ChannelKey, bool)| {
        key.channel.kind() == ChannelKind::Presence
            && old.rules(key).presence != namespace_rules.rules(key).presence
    };
    let members = clients
        .staying()
        .filter(|index| channels.hub.channels_of(*index).any(has_changed));
    for index in Vec::from_iter(members) {
        let message = "the setting presence of a channel has changed; connect again";
        clients.close_in_turn(index, Close::new(CloseReason::GoingAway, message));
    }
    let is_hidden = |(key, _): (&ChannelKey, bool)| namespace_rules.hides_more_than(&old, key);
    let hub = &channels.hub;
    let waiting = (clients.staying())
        .filter(|index| hub.is_pending(*index) && hub.channels_of(*index).any(is_hidden));
    for index in Vec::from_iter(waiting) {
        let message = "the setting client_history of a channel has changed; connect again";
        clients.close(index, &Close::new(CloseReason::GoingAway, message));
    }
    clients.config.namespace_rules = namespace_rules;
}
