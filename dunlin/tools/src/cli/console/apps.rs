//! `dunlin inspect apps`: the use, the limits and the errors of each app.

use admin_core::routes;
use admin_core::wire::api::usage::Usage;
use clap::Args;
use dunlin_config::exit::Failure;
use proto::id::AppId;

use super::text::{note_missing, word};
use super::{AdminTarget, show};
use crate::cli::table::Table;
use crate::cli::url::Url;
use crate::terminal::note;

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Show only the apps whose ids begin with this text.
    #[arg(long, value_name = "TEXT")]
    prefix: Option<String>,
    #[command(flatten)]
    at: AdminTarget,
}

pub(super) fn run(Options { prefix, at }: &Options) -> Result<(), Failure> {
    let route = Url::of(&routes::USAGE).with_optional("prefix", prefix.as_ref());
    let mut all: Usage = route.get(at)?;
    while let Some(next) = &all.next {
        let mut page: Usage = route.with("after", next).get(at)?;
        page.unanswered
            .retain(|missing| !all.unanswered.contains(missing));
        all.unanswered.extend(page.unanswered);
        all.apps.extend(page.apps);
        all.next = page.next;
    }
    show(at, &all, tables)?;
    for app in all.apps.iter().filter(|app| app.differs) {
        note(format_args!(
            "the gateways have different settings for app {}",
            app.id
        ));
    }
    note_missing(&all.unanswered);
    Ok(())
}

/// The app of a server that has exactly one. If the server does not answer, the caller's own
/// request reports that.
pub(super) fn only(at: &AdminTarget) -> Option<AppId> {
    let usage: Usage = Url::of(&routes::USAGE).get(at).ok()?;
    match &usage.apps[..] {
        [app] if usage.next.is_none() => app.id.as_str().parse().ok(),
        _ => None,
    }
}

fn tables(usage: &Usage) -> String {
    if usage.apps.is_empty() {
        return "no app was found\n".into();
    }
    let mut used = Table::new(&[
        "app",
        "source",
        "state",
        "gateways",
        "connections",
        "connects/min",
        "subscribes/min",
        "publishes/min",
    ]);
    let mut limits = Table::new(&[
        "app",
        "connections",
        "counted per",
        "connects/s",
        "requests/s",
        "publishes/s",
        "payload bytes",
    ]);
    let mut errors = Table::new(&["app", "operation", "verdict", "reason", "count"]);
    for app in &usage.apps {
        let (settings, minute) = (&app.settings, app.last_minute);
        let state = match (settings.enabled, settings.two_secrets) {
            (false, _) => "disabled",
            (true, true) => "two secrets",
            (true, false) => "enabled",
        };
        used.row([
            &app.id,
            &settings.source,
            &state,
            &app.gateways,
            &app.connections,
            &minute.connects,
            &minute.subscribes,
            &minute.publishes,
        ]);
        let limit = |key: &str| word(&settings.limits.get(key).filter(|value| **value != 0));
        limits.row([
            &app.id,
            &limit("connections_max"),
            &limit("connections_scope"),
            &limit("connects_per_s"),
            &limit("api_requests_per_s"),
            &limit("publishes_per_s"),
            &limit("payload_bytes_max"),
        ]);
        for row in &app.errors {
            errors.row([
                &app.id,
                &word(&row.operation),
                &word(&row.verdict),
                &row.reason,
                &row.count,
            ]);
        }
    }
    let errors = errors.or("none");
    format!(
        "{used}\nLimits (rates count at each gateway):\n{limits}\nErrors of the last minute:\n{errors}"
    )
}
