//! `/admin/apps/usage`: asks all gateways for their apps, and adds up their figures.

use std::sync::Arc;

use admin_core::routes;
use admin_core::wire::admin_request::AdminRequest;
use admin_core::wire::api::usage::{APPS_PER_PAGE, AppAccess, AppRange, AppUsage, Usage};
use apps_core::edit::Refusal;
use dunlin_apps::Listing;
use proto::inspection::Question;
use serde_json::json;

use super::admin_requests::{self, GatewayHandles, QUICK};
use super::parameters::Call;
use super::router::Routes;
use super::{Admin, Role, apps};

pub(super) fn add_to(router: &mut Routes) {
    router.json(&routes::USAGE, show);
}

async fn show(call: Call) -> Result<Usage, Refusal> {
    let given = call.query()?;
    let range = AppRange {
        prefix: given.optional("prefix")?.unwrap_or_default(),
        after: given.optional("after")?.unwrap_or_default(),
    };
    of_cluster(&call.admin, range).await
}

pub(super) async fn of_cluster(admin: &Admin, range: AppRange) -> Result<Usage, Refusal> {
    let gateways = admin_requests::peers(admin, Question::Gateways).await?;
    // Stored apps are listed even if no gateway replies.
    let stored = (admin.role == Role::Node)
        .then(|| apps::listing(admin))
        .flatten();
    let stored = page(&stored.unwrap_or_default(), &range);
    let (reported, unanswered) = admin_requests::ask_all::<Vec<AppUsage>>(
        admin,
        gateways,
        AdminRequest::Usage(range),
        QUICK,
    )
    .await;
    Ok(Usage::sum(
        reported.into_values().flatten().chain(stored),
        unanswered,
    ))
}

pub(super) fn at_gateway(
    admin: &Admin,
    gateway: &GatewayHandles,
    range: &AppRange,
) -> Vec<AppUsage> {
    let mut apps: Vec<_> = admin
        .apps
        .iter()
        .flat_map(|listing| page(&listing.borrow(), range))
        .collect();
    let (served_apps, namespace_rules) = (
        Arc::clone(&gateway.apps.borrow()),
        gateway.namespace_rules(),
    );
    let (port, tls) = gateway.port;
    for app in &mut apps {
        let id = app.id.clone();
        // Its port belongs to Mastodon alone.
        let served = gateway.app(&id).filter(|_| !gateway.serves_mastodon);
        app.access =
            served.map(|app| AppAccess::of(&app, &served_apps, &namespace_rules, port, tls));
        let connections = gateway.admission.connections_of(&id);
        app.measure(
            connections.into(),
            admin.admin_requests.outcomes().last_minute(&id),
        );
    }
    apps
}

/// The first apps of a range, without figures.
fn page(listing: &Listing, range: &AppRange) -> Vec<AppUsage> {
    let served = listing
        .apps
        .iter()
        .filter(|listed| listed.overridden_by.is_none());
    let mut chosen: Vec<_> = served
        .filter(|listed| range.contains(&listed.app.id))
        .collect();
    chosen.sort_by_key(|listed| &listed.app.id);
    let first = chosen.into_iter().take(APPS_PER_PAGE + 1);
    first
        .map(|listed| AppUsage::unused(listed.app.id.clone(), &json!(listed)))
        .collect()
}
