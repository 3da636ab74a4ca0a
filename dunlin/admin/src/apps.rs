//! `/admin/apps`: lists apps, and changes those that the cluster stores.

use admin_core::actions::app_plan;
use admin_core::routes;
use admin_core::wire::api::plan::Plan;
use admin_core::wire::api::usage::{AppRange, Usage};
use apps_core::edit::{Edit, Refusal, Settings};
use dunlin_apps::{CLUSTER, Listing};
use dunlin_config::app::AppConfig;
use proto::app::centrifuge::TABLE_REMOVED;
use proto::catalog::{Catalog, Change, Entry};
use proto::error::ErrorCode;
use proto::id::AppId;
use serde_json::{Value, json};

use super::actions::ChangeRequest;
use super::parameters::Call;
use super::router::{EarlyResponse, Routes};
use super::{Admin, NOT_A_NODE, usage};
use admin_core::wire::api::apps::{AppChange, Apps};

/// How often a change is made again because another one came first.
const ATTEMPTS: usize = 50;
const STARTING: &str = "this node is starting; try again";

pub(super) fn add_to(router: &mut Routes) {
    router.json(&routes::LIST_APPS, list);
    router.json(&routes::ADD_APP, add);
    router.json(&routes::CHANGE_APP, change);
}

async fn list(call: Call) -> Result<Apps, Refusal> {
    let Listing { apps, problems } = listing(&call.admin).ok_or((503, STARTING.to_owned()))?;
    // The configuration decides which keys are shown, and masks the secrets.
    let apps = serde_json::from_value(json!(apps)).map_err(|error| (500, error.to_string()))?;
    Ok(Apps { apps, problems })
}

/// A gateway knows all sources. A node knows the stored apps, once it has started.
pub(super) fn listing(admin: &Admin) -> Option<Listing> {
    if let Some(listed) = &admin.apps {
        return Some(listed.borrow().clone());
    }
    let catalog = admin.tenants.as_ref()?.catalog()?;
    Some(Listing {
        apps: dunlin_apps::list([(CLUSTER, &stored(&catalog).collect::<Vec<_>>())]),
        problems: Vec::new(),
    })
}

async fn add(request: ChangeRequest) -> Result<AppChange, EarlyResponse> {
    let id = match request.body.get("id") {
        Some(Value::String(id)) => id.clone(),
        Some(Value::Number(id)) => id.to_string(),
        _ => String::new(),
    };
    perform(&id, "add", request).await
}

async fn change(request: ChangeRequest) -> Result<AppChange, EarlyResponse> {
    let [id, verb] = ["id", "verb"].map(|name| request.call.in_path(name).to_owned());
    perform(&id, &verb, request).await
}

async fn perform(
    id: &str,
    verb: &str,
    mut request: ChangeRequest,
) -> Result<AppChange, EarlyResponse> {
    let step = request.take_step()?;
    let tenants = request
        .call
        .admin
        .tenants
        .as_ref()
        .ok_or((404, NOT_A_NODE.to_owned()))?;
    let id: AppId = id.parse().map_err(|error| (400, format!("id: {error}")))?;
    let edit = Edit::of(verb, request.body.clone(), random)?;
    let mut used = Usage::default();
    if step.needs_plan() {
        let range = AppRange {
            prefix: id.to_string(),
            ..AppRange::default()
        };
        used = usage::of_cluster(&request.call.admin, range).await?;
    }
    for _ in 0..ATTEMPTS {
        let catalog = tenants.catalog().ok_or((503, STARTING.to_owned()))?;
        let prepared = prepare(&request.call.admin, &catalog, &id, edit.clone());
        let says = match &prepared {
            Ok((_, app)) => {
                let is_enabled = app.as_ref().is_some_and(|app| app.enabled);
                let mut says = app_plan::sentences(&id, &edit, is_enabled, &used);
                says.extend(
                    side_effect(&catalog, &id, app.as_ref()).map(|effect| match effect {
                        SideEffect::TableRemoved => format!("Take care: {TABLE_REMOVED}."),
                        SideEffect::SecondTable(first) => format!(
                            "If app {first} has the paths without /app/KEY, it gets bare_paths = \
                             true, and keeps them."
                        ),
                    }),
                );
                Ok(says)
            }
            Err(invalid @ (400, _)) => return Err(invalid.clone().into()),
            Err((_, why)) => Err(format!("Not possible: {}.", why.trim_end_matches('.'))),
        };
        // The change is stored only on top of this catalog, so the plan holds until then.
        let known = catalog
            .entries
            .get(&id)
            .and_then(|entry| entry.settings.as_ref());
        let state = (&id, verb, &request.body, known.map(|text| text.0.expose()));
        step.check(Plan::of(says, state))?;
        let (change, app) = prepared?;
        if let Some(SideEffect::SecondTable(first)) = side_effect(&catalog, &id, app.as_ref())
            && let Some(pinning) = pin_bare_paths(&request.call.admin, &catalog, &first).await?
        {
            tenants.change(pinning).await.map_err(|why| (503, why))?;
            continue;
        }
        let mut own = request
            .call
            .admin
            .apps
            .iter()
            .flat_map(|listed| listed.borrow().apps.clone());
        let is_overridden = own.any(|listed| {
            listed.source != CLUSTER
                && (listed.app.id == id
                    || app.as_ref().is_some_and(|app| app.key == listed.app.key))
        }) || change.entry.declared.is_some();
        if tenants.change(change).await.map_err(|why| (503, why))? {
            request.record(format!("{} app {id}", edit.done()));
            return Ok(AppChange {
                id,
                key: app.map(|app| app.key),
                overridden: is_overridden,
                secret: edit.new_secret().cloned(),
            });
        }
    }
    Err((503, "other changes keep coming first; try again".into()).into())
}

/// What a change does beyond the keys that it names.
enum SideEffect {
    /// The app loses `[apps.centrifuge]`.
    TableRemoved,
    /// The app gets `[apps.centrifuge]`. The id is that of the only other stored app with this table.
    SecondTable(AppId),
}

fn side_effect(catalog: &Catalog, id: &AppId, new: Option<&AppConfig>) -> Option<SideEffect> {
    let migrated = Vec::from_iter(stored(catalog).filter(AppConfig::is_from_centrifugo));
    let had_table = migrated.iter().any(|app| app.id == *id);
    match (new?, &migrated[..]) {
        (new, _) if had_table => (!new.is_from_centrifugo()).then_some(SideEffect::TableRemoved),
        (new, [only]) if new.is_from_centrifugo() => {
            let is_unsettled = [new, only]
                .iter()
                .all(|app| app.key_for_bare_paths().is_none());
            is_unsettled.then(|| SideEffect::SecondTable(only.id.clone()))
        }
        _ => None,
    }
}

/// The change that writes `bare_paths` into a stored app, if gateways serve these paths for it.
async fn pin_bare_paths(
    admin: &Admin,
    catalog: &Catalog,
    id: &AppId,
) -> Result<Option<Change>, Refusal> {
    let range = AppRange {
        prefix: id.to_string(),
        ..AppRange::default()
    };
    let used = usage::of_cluster(admin, range).await?;
    let mut access = used
        .apps
        .iter()
        .filter(|app| app.id == *id)
        .flat_map(|app| &app.access);
    let known = catalog
        .entries
        .get(id)
        .and_then(|entry| entry.settings.as_ref());
    let Some(known) = known.filter(|_| access.any(|access| access.bare_paths)) else {
        return Ok(None);
    };
    let mut settings: Settings = serde_json::from_str(known.0.expose()).unwrap_or_default();
    if let Some(Value::Object(table)) = settings.get_mut("centrifuge") {
        table.insert("bare_paths".into(), true.into());
    }
    prepare(admin, catalog, id, Edit::Set(settings)).map(|(change, _)| Some(change))
}

fn prepare(
    admin: &Admin,
    catalog: &Catalog,
    id: &AppId,
    edit: Edit,
) -> Result<(Change, Option<AppConfig>), Refusal> {
    let known = catalog
        .entries
        .get(id)
        .and_then(|entry| entry.settings.as_ref());
    let known =
        known.map(|text| serde_json::from_str::<Settings>(text.0.expose()).unwrap_or_default());
    let settings = edit.apply(known)?.map(|mut settings| {
        settings.insert("id".into(), id.as_str().into());
        Value::from(settings)
    });
    let app = settings
        .clone()
        .map(AppConfig::from_json)
        .transpose()
        .map_err(|why| (400, why))?;
    if let Some(app) = &app
        && let Some(other) =
            stored(catalog).find(|other| other.id != app.id && other.key == app.key)
    {
        return Err((409, format!("app {} has this key already", other.id)));
    }
    if let Some((format, key)) = app.as_ref().and_then(AppConfig::needed_format)
        && admin.format() < format
    {
        let code = ErrorCode::UpgradePending;
        let why = format!(
            "{code}: {key} of a stored app needs format {format}. {}",
            code.remedy()
        );
        return Err((code.http_status(), why));
    }
    let store = |entry: &mut Entry| {
        entry.settings = settings.map(|settings| settings.to_string().as_str().into());
        entry.webhooks = app.as_ref().and_then(AppConfig::webhooks);
    };
    Ok((catalog.edit(id, store).map_err(|why| (413, why))?, app))
}

fn stored(catalog: &Catalog) -> impl Iterator<Item = AppConfig> {
    AppConfig::stored(catalog).filter_map(|(_, app)| app.ok())
}

/// Empty if the system has no random numbers. No app is accepted with it.
fn random(bytes: usize) -> String {
    let mut bytes = vec![0; bytes];
    proto::random::fill(&mut bytes)
        .map(|()| hex::encode(bytes))
        .unwrap_or_default()
}
