//! Names the settings in `[[namespaces]]` that have no effect, or none before an upgrade is finished.

use std::sync::Arc;

use admin_core::wire::stats::{KEYS_MAX, PendingSettings};
use proto::format::Format;
use proto::namespace::Namespaces;
use proto::payload::PayloadLimit;
use proto::rules::NamespaceRules;
use runtime::conditions::{self, of_processes::NAMESPACE_IGNORED};

use super::reporter::Parts;
use super::{Admin, Role};

/// What a process has reported about its namespaces.
#[derive(Default)]
pub(super) struct NamespaceReview {
    /// `None` before the first review. A node has no rules.
    reviewed: Option<Option<Arc<NamespaceRules>>>,
    limit: PayloadLimit,
    /// Why a node cannot send its table.
    excess: Option<String>,
    has_seen_format: bool,
}

impl NamespaceReview {
    /// Has to be called once a second.
    pub(super) fn update(&mut self, admin: &Admin, parts: &Parts) {
        let Some(own) = own(parts) else {
            return;
        };
        let namespace_rules = parts
            .gateway
            .as_ref()
            .map(|part| Arc::clone(&part.namespace_rules.borrow()));
        let address = |namespace_rules: &Option<Arc<NamespaceRules>>| {
            namespace_rules.as_ref().map(Arc::as_ptr)
        };
        let limit = admin.relay.bus.payload_limit();
        if self.reviewed.as_ref().map(address) != Some(address(&namespace_rules))
            || self.limit != limit
        {
            let shadowed = own.shadowed().map(|(entry, earlier)| {
                let why = format!(
                    "it never applies, because the earlier entry with {earlier} has all its \
                     channels"
                );
                (entry.to_string(), why)
            });
            let conflicts = namespace_rules
                .iter()
                .flat_map(|namespace_rules| namespace_rules.conflicts());
            self.excess = parts.node.as_ref().and_then(|_| own.excess(limit));
            let excess = self.excess.clone().map(|why| ("all entries".into(), why));
            let causes = shadowed.chain(conflicts).chain(excess);
            conditions::replace(NAMESPACE_IGNORED, &causes.collect());
            (self.reviewed, self.limit) = (Some(namespace_rules), limit);
        }
        if !self.has_seen_format && (admin.ready)().is_ok() {
            self.has_seen_format = true;
            if admin.format() < Format::Three {
                warn_before_upgrade(admin.role, own);
            }
        }
    }
}

/// What the upgrade can change for the clients of this process.
pub(super) fn pending(parts: &Parts, review: &NamespaceReview) -> PendingSettings {
    let keys = own(parts)
        .into_iter()
        .flat_map(Namespaces::keys_for_clients);
    let apps = parts
        .gateway
        .as_ref()
        .filter(|part| part.mastodon.is_none());
    let plain_apps = apps.map_or(0, |part| {
        let apps = part.apps.borrow();
        let serving = apps.iter().filter_map(|app| app.centrifuge.as_ref());
        serving.filter(|settings| settings.is_plain()).count()
    });
    PendingSettings {
        keys: keys.take(KEYS_MAX).collect(),
        plain_apps,
        objection: review.excess.clone(),
    }
}

fn own(parts: &Parts) -> Option<&Namespaces> {
    let of_node = parts.node.as_ref().map(|part| &part.namespaces);
    of_node.or(parts.gateway.as_ref().map(|part| &part.namespaces))
}

/// Before format 3, neither role can see whether the other has these keys.
fn warn_before_upgrade(role: Role, own: &Namespaces) {
    let keys = Vec::from_iter(own.keys_for_clients().take(KEYS_MAX)).join(", ");
    match role {
        Role::Node if !keys.is_empty() => tracing::warn!(
            "until `dunlin upgrade --finish`, the gateways' file needs these keys of [[namespaces]] too: {keys}"
        ),
        Role::Gateway if own.has_durable() => tracing::warn!(
            "a gateway stores nothing, so ack = \"disk\" only has an effect in the nodes' file"
        ),
        _ => {}
    }
}
