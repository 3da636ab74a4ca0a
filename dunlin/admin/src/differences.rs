//! The leader asks all gateways for [digests of their settings](admin_core::console::differences), and raises a
//! condition while they differ, or while none has the app that a namespace names.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use admin_core::console::differences::{Digests, causes, without_app};
use admin_core::status::cluster_view::leads;
use admin_core::wire::admin_request::{AdminRequest, Reply};
use proto::format::Format;
use proto::id::NodeId;
use proto::inspection::Question;
use runtime::conditions::{self, of_gateways::APPS_DIFFER, of_processes::NAMESPACE_IGNORED};
use serde_json::json;

use super::Admin;
use super::admin_requests::{self, GatewayHandles, QUICK};

/// With the grace of the condition, a difference is named within 40 s.
const PERIOD: Duration = Duration::from_secs(10);

/// Runs at each node of a cluster until it is dropped.
pub(super) async fn watch(admin: Admin, me: NodeId, view: node::View) {
    let salt = proto::random::number();
    // The digests from which the present causes were found.
    let mut compared = BTreeMap::new();
    loop {
        tokio::time::sleep(PERIOD).await;
        let is_leader =
            (view.snapshot.borrow().members.iter()).any(|node| node.name == me && leads(node));
        let is_asking = is_leader && admin.format() >= Format::Three;
        let gateways = match is_asking {
            true => admin_requests::peers(&admin, Question::Gateways)
                .await
                .unwrap_or_default(),
            false => Default::default(),
        };
        if gateways.is_empty() {
            compared.clear();
            conditions::replace(APPS_DIFFER, &BTreeMap::new());
            continue;
        }
        let ask = async |by_app| {
            let admin_request = AdminRequest::Digests { salt, by_app };
            let (answered, _) =
                admin_requests::ask_all::<Digests>(&admin, gateways.clone(), admin_request, QUICK)
                    .await;
            BTreeMap::from_iter(
                answered
                    .into_iter()
                    .map(|(peer, digests)| (peer.name, digests)),
            )
        };
        let mut found = ask(false).await;
        // A gateway that has not answered may have the app.
        for entry in without_app(&found).filter(|_| found.len() == gateways.len()) {
            let why = "no gateway has this app; correct the id, or add the app";
            conditions::raise_for(PERIOD + 2 * QUICK, NAMESPACE_IGNORED, entry, why);
        }
        if wholes(&found) == compared {
            continue;
        }
        let first = found.values().next().map(|digests| digests.whole);
        if found.values().any(|digests| Some(digests.whole) != first) {
            found = ask(true).await;
        }
        conditions::replace(APPS_DIFFER, &causes(&found));
        compared = wholes(&found);
    }
}

fn wholes(found: &BTreeMap<String, Digests>) -> BTreeMap<String, u64> {
    found
        .iter()
        .map(|(name, digests)| (name.clone(), digests.whole))
        .collect()
}

pub(super) async fn at_gateway(gateway: &GatewayHandles, salt: u64, by_app: bool) -> Reply {
    let (apps, namespace_rules) = (
        Arc::clone(&gateway.apps.borrow()),
        gateway.namespace_rules(),
    );
    // Thousands of apps take some milliseconds.
    let digests = tokio::task::spawn_blocking(move || {
        let mut digests = Digests::of(&apps, &namespace_rules, env!("CARGO_PKG_VERSION"), salt);
        digests.apps.retain(|_, _| by_app);
        json!(digests)
    });
    digests.await.map_err(|error| (503, error.to_string()))
}
