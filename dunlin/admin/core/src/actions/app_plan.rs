//! What a change of a stored app would do, in the words of a [plan](crate::actions::plans).

use apps_core::edit::Edit;
use proto::id::AppId;

use crate::text::words::{counted, list};
use crate::wire::api::usage::Usage;

const SHOWN_ONCE: &str = "The secret is shown only once, after you confirm.";

/// The sentences of the plan. They name settings, but never their values. `is_enabled`: the
/// state of the app after the change.
pub fn sentences(id: &AppId, edit: &Edit, is_enabled: bool, usage: &Usage) -> Vec<String> {
    let app = usage.apps.iter().find(|app| app.id == *id);
    let clients = counted(app.map_or(0, |app| app.connections), "connection");
    let closes = format!("Gateways close its {clients}, and refuse its requests.");
    let mut says = match edit {
        Edit::Add(_) => vec![
            format!("App {id} is stored, and gateways serve it without a restart."),
            SHOWN_ONCE.into(),
        ],
        Edit::Set(keys) if keys.is_empty() => vec![format!("App {id} stays as it is.")],
        Edit::Set(keys) => {
            let names: Vec<_> = keys.keys().map(String::as_str).collect();
            let mut says = vec![format!(
                "App {id} gets new values for: {}.",
                names.join(", ")
            )];
            if !is_enabled {
                says.push(closes);
            } else if keys.contains_key("key") || keys.contains_key("secret") {
                says.push(format!(
                    "The old value is refused at once. The app has {clients}."
                ));
            }
            says
        }
        Edit::Rotate(_) => vec![
            format!("App {id} gets a new secret. It has {clients}, and none is closed."),
            "The old secret stays valid until you finish the rotation.".into(),
            SHOWN_ONCE.into(),
        ],
        Edit::Finish if app.is_some_and(|app| !app.settings.two_secrets) => {
            vec![format!("App {id} has only one secret, which stays valid.")]
        }
        Edit::Finish => vec![
            format!("The old secret of app {id} becomes invalid."),
            "Backends that still sign with it are refused.".into(),
        ],
        Edit::Remove => vec![
            format!("App {id} is removed."),
            closes,
            "Its channels stay until they expire, so do not give its id to another app.".into(),
        ],
    };
    if let Some(app) = app.filter(|app| app.settings.source != "cluster") {
        let source = &app.settings.source;
        says.insert(0, format!("A gateway has app {id} in its {source}, which wins: the change has no effect there."));
    }
    let silent: Vec<_> = usage
        .unanswered
        .iter()
        .map(|missing| &*missing.peer.name)
        .collect();
    if !silent.is_empty() {
        says.push(format!(
            "The apps and connections of {} are not known.",
            list(&silent)
        ));
    }
    says
}
