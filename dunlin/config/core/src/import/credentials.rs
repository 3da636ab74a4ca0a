//! Checks the id, key and secret of an app before they are written.

use super::{Fields, Import, Server, text};

pub(super) const FIELDS: [&str; 3] = ["id", "key", "secret"];

/// Defaults of the servers, and examples in their manuals.
const KNOWN_DEFAULTS: [&str; 12] = [
    "app-secret",
    "app_secret",
    "my-app-secret",
    "your-app-secret",
    "your-pusher-secret",
    "some-secret",
    "demo-secret",
    "my-secret",
    "secret",
    "password",
    "changeme",
    "change-me",
];

pub(super) fn is_known_default(secret: &str) -> bool {
    KNOWN_DEFAULTS
        .iter()
        .any(|default| default.eq_ignore_ascii_case(secret))
}

impl Server {
    /// The beginning of the server's own variables.
    pub(super) fn prefix(self) -> &'static str {
        match self {
            Self::Soketi => "SOKETI_",
            Self::Sockudo => "SOCKUDO_",
            Self::Reverb => "REVERB_",
            Self::Centrifugo => "CENTRIFUGO_",
        }
    }

    /// The variable for a field of the first app.
    pub(super) fn variable_of(self, field: &str) -> String {
        let group = if self == Self::Reverb { "" } else { "DEFAULT_" };
        format!("{}{group}APP_{}", self.prefix(), field.to_uppercase())
    }
}

/// Warns of a known secret, and of white space that is removed.
///
/// # Errors
/// The settings that the app lacks, by their names in the old server.
pub(super) fn check(server: Server, app: &Fields, import: &mut Import) -> Result<(), String> {
    let names = || app.values().map(|(name, _)| name);
    let name_of = |field: &&str| match names().find_map(|name| name.split_once("].")) {
        Some((start, _)) => format!("{start}].{field}"),
        None if names().any(|name| name.starts_with("PUSHER_APP_")) => {
            format!("PUSHER_APP_{}", field.to_uppercase())
        }
        None => server.variable_of(field),
    };
    // Soketi's default id is no secret.
    let needed = &FIELDS[usize::from(server == Server::Soketi)..];
    let missing = needed.iter().filter(|field| !app.contains_key(**field));
    let missing: Vec<_> = missing.copied().collect();
    if !missing.is_empty() {
        let names: Vec<_> = missing.iter().map(name_of).collect();
        let (fields, names) = (missing.join(" and no "), names.join(" and "));
        return Err(format!("the app has no {fields}: set {names}"));
    }
    for (name, value) in FIELDS.iter().filter_map(|field| app.get(*field)) {
        if value.as_str().is_some_and(|text| text.trim() != text) {
            import.warnings.push(format!(
                "{name} begins or ends with white space, which is removed; remove it in your \
                 application too"
            ));
        }
    }
    let (name, secret) = &app["secret"];
    if is_known_default(&text(secret)) {
        import.warnings.push(format!(
            "{name} is a known default, with which anybody can publish and subscribe; replace it"
        ));
    }
    Ok(())
}
