//! Turns the settings of Centrifugo 4 to 6 into one app that serves the Centrifuge protocol.
//!
//! A setting that Dunlin lacks is left out only if no client gains a right by that. Otherwise the
//! import fails. The app has no key and no secret yet: Centrifugo has none, and they must be random.

mod channels;
mod clients;
mod explanations;
mod lookup;
mod proxies;
mod server;
mod syntax;
#[cfg(test)]
mod tests;
mod version;

use proto::app::PAYLOAD_BYTES_LIMIT;
use serde_json::{Map, Value, json};

use super::{Import, Settings};
use lookup::Lookup;
use proxies::Proxies;
pub use version::Version;

/// A table of Dunlin's configuration.
type Table = Map<String, Value>;

const APP_ID: &str = "centrifugo";
const COUNT_MAX: u64 = u32::MAX as u64;

pub(super) fn import(settings: &Settings) -> Result<Import, String> {
    // Each source may have a setting that restricts access.
    if !settings.gaps.is_empty() {
        return Err("some settings cannot be known: name the missing file too, or import the configuration with --env in the environment of Centrifugo".into());
    }
    let of_image = version::of_image(&settings.image);
    let mut old = match settings.version {
        Some(version) => convert(settings, version),
        None => convert_as_written(settings, of_image)?,
    };
    version::check(&mut old, of_image);
    old.finish()
}

/// Converts the settings as those of the version whose keys they have.
fn convert_as_written(settings: &Settings, of_image: Option<u32>) -> Result<Lookup, String> {
    let [five, six] = [Version::Five, Version::Six].map(|version| convert(settings, version));
    match (
        five.known_only_here(&six),
        six.known_only_here(&five),
        of_image,
    ) {
        (Some(old), Some(new), None) => Err(format!(
            "{old} is a setting of Centrifugo 5, and {new} one of Centrifugo 6; each version ignores those of the other. Choose with --old-version 5 or --old-version 6"
        )),
        (Some(_), None, _) | (Some(_), _, Some(..6)) | (None, None, Some(..6)) => Ok(five),
        _ => Ok(six),
    }
}

fn convert(settings: &Settings, version: Version) -> Lookup {
    let mut old = Lookup::new(settings, version);
    let mut proxies = Proxies::new(&mut old);
    let mut centrifuge = clients::settings(&mut old);
    let histories = channels::add(&mut old, &mut proxies, &mut centrifuge);
    clients::open_if_insecure(&mut old, &mut centrifuge);
    proxies.add(&mut old, &mut centrifuge);
    let mut config = server::settings(&mut old, &mut centrifuge);
    let has = |key| centrifuge.contains_key(key);
    if !has("tokens") && !has("connect_proxy") && centrifuge["anonymous"] != "always" {
        old.warn("no client can connect: there is no key for tokens and no connect proxy");
    }
    if settings.file.as_object().is_none_or(Map::is_empty) {
        old.warn("no configuration file was read; if Centrifugo has one, name it too");
    } else if old.has_secret && settings.variables.is_empty() && settings.image.is_empty() {
        old.warn("no variables were read, and CENTRIFUGO_… replace the secrets of the file; if production sets them, name their file too, or add --env");
    }
    let mut app = table(json!({
        "id": APP_ID,
        "allowed_origins": clients::origins(&mut old, &centrifuge),
        // Centrifugo has neither limit.
        "client_events_per_s": 0,
        "payload_bytes_max": PAYLOAD_BYTES_LIMIT,
        "centrifuge": centrifuge,
    }));
    for (key, to) in [
        ("client.connection_rate_limit", "connects_per_s"),
        ("client.user_connection_limit", "connections_per_user_max"),
    ] {
        put(&mut app, to, old.count(key, to, 1..=COUNT_MAX));
    }
    config.extend(table(json!({ "apps": [app], "namespaces": histories })));
    old.import.config = config;
    old.explain("", explanations::OF_SERVER);
    old
}

fn table(object: Value) -> Table {
    match object {
        Value::Object(table) => table,
        _ => Table::new(),
    }
}

fn put(table: &mut Table, key: &str, value: Option<impl Into<Value>>) {
    table.extend(value.map(|value| (key.to_owned(), value.into())));
}
