//! Turns the configuration of Soketi, Sockudo, Reverb or Centrifugo into one for Dunlin, with a
//! note on each setting. Notes never contain values, which may be secrets.

mod app;
mod centrifugo;
mod credentials;
mod defaults;
mod differences;
pub mod dotenv;
pub mod files;
mod rules;
mod settings;
#[cfg(test)]
mod tests;
mod variables;

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

pub use app::from_row;
pub use centrifugo::Version;
use rules::Rule;
use settings::Settings;

/// The server that is replaced.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Server {
    Soketi,
    Sockudo,
    Reverb,
    Centrifugo,
}

/// What has become of a setting.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    Taken,
    NotNeeded,
    Different,
    NotSupported,
    /// Probably a mistake, which the old server has ignored.
    Unknown,
}

impl Verdict {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Taken => "taken",
            Self::NotNeeded => "not needed",
            Self::Different => "different",
            Self::NotSupported => "not supported",
            Self::Unknown => "unknown",
        }
    }
}

/// The result of an import.
#[derive(Debug, Default)]
pub struct Import {
    /// The keys of Dunlin's configuration file.
    pub config: Map<String, Value>,
    /// The verdict on each setting, with an explanation.
    pub notes: BTreeMap<String, (Verdict, String)>,
    /// What the user should check.
    pub warnings: Vec<String>,
    /// The defaults of the old server that are written out, each with its meaning.
    pub defaults: Vec<String>,
    /// The lowest of the apps. It is applied with the defaults.
    activity_timeout_s: Option<u64>,
    /// Whether an app limits the messages of its clients, so that this limit must not be lifted.
    limits_messages: bool,
    /// What behaves differently with these settings, although no key says so.
    pub differences: Vec<&'static str>,
}

/// The names and values of an app's settings, by their keys in lower case without separators.
type Fields = BTreeMap<String, (String, Value)>;

#[derive(Default)]
struct Reader {
    import: Import,
    /// Settings that only make sense together, by the names in [`Rule::Part`].
    parts: BTreeMap<&'static str, String>,
    apps: Vec<Fields>,
    /// The app of the variables.
    first: Fields,
    /// Settings for apps that do not have their own.
    defaults: Fields,
}

impl Server {
    /// The server whose app these variables define.
    pub fn of(variables: &BTreeMap<String, String>) -> Option<Self> {
        let signs = [
            ("SOKETI_DEFAULT_APP_", Self::Soketi),
            ("SOCKUDO_DEFAULT_APP_", Self::Sockudo),
            ("REVERB_APP_", Self::Reverb),
            ("PUSHER_APP_", Self::Soketi),
        ];
        let has = |prefix: &str| {
            ["ID", "KEY", "SECRET"]
                .iter()
                .any(|end| variables.contains_key(&format!("{prefix}{end}")))
        };
        signs
            .into_iter()
            .find(|(prefix, _)| has(prefix))
            .map(|(_, server)| server)
    }
}

/// The values in nested objects, with dotted names.
fn flatten(name: &str, value: &Value) -> Vec<(String, Value)> {
    let dot = if name.is_empty() { "" } else { "." };
    match value {
        Value::Object(all) => all
            .iter()
            .flat_map(|(key, inner)| flatten(&format!("{name}{dot}{key}"), inner))
            .collect(),
        Value::Null => Vec::new(),
        _ => vec![(name.to_owned(), value.clone())],
    }
}

/// `maxConnections`, `max_connections` and `MAX_CONNECTIONS` are the same.
fn plain(name: &str) -> String {
    name.replace(['_', '.', '-'], "").to_ascii_lowercase()
}

fn text(value: &Value) -> String {
    value
        .as_str()
        .map_or_else(|| value.to_string(), |text| text.trim().to_owned())
}

fn is_host_name(host: &str) -> bool {
    host != "localhost" && !host.contains(':') && host.contains(char::is_alphabetic)
}

fn socket_address(host: &str, port: &str) -> String {
    match host {
        "localhost" => format!("127.0.0.1:{port}"),
        _ if host.contains(':') && !host.starts_with('[') => format!("[{host}]:{port}"),
        _ => format!("{host}:{port}"),
    }
}

fn boolean(text: &str) -> Option<bool> {
    let is = |words: [&str; 5]| words.iter().any(|word| word.eq_ignore_ascii_case(text));
    is(["1", "true", "yes", "on", "t"])
        .then_some(true)
        .or(is(["0", "false", "no", "off", "f"]).then_some(false))
}

/// A negative number means no limit, which is 0 here.
fn number(name: &str, value: &Value, unit: f64) -> Result<u64, String> {
    let number = text(value)
        .parse::<f64>()
        .ok()
        .filter(|number| number.is_finite());
    Ok((number.ok_or_else(|| format!("{name}: expected a number"))? * unit).ceil() as u64)
}

/// A list, or a text that contains one as JSON.
fn list(name: &str, value: &Value) -> Result<Vec<Value>, String> {
    serde_json::from_str(&text(value)).map_err(|_| format!("{name}: expected a list in JSON"))
}

impl Import {
    fn note(&mut self, name: &str, verdict: Verdict, why: impl Into<String>) {
        self.notes.insert(name.into(), (verdict, why.into()));
    }

    fn note_replaced(&mut self, name: &str, winner: &str, server: Server) {
        let why = format!("{winner} takes precedence, as in {server:?}");
        self.note(name, Verdict::NotNeeded, why);
    }
}

impl Reader {
    fn read(&mut self, server: Server, name: &str, value: Value, rule: Rule) -> Result<(), String> {
        let (verdict, why) = match rule {
            // A password can be empty, and can begin or end with white space.
            Rule::Part(part @ ("mysql_password" | "postgres_password"), to) => {
                let password = value.as_str().map_or_else(|| text(&value), Into::into);
                self.parts.insert(part, password);
                (Verdict::Taken, to.into())
            }
            _ if ["", "null"].contains(&text(&value).as_str()) => {
                (Verdict::NotNeeded, "it is empty".into())
            }
            Rule::Explained(verdict, why) => (verdict, why.into()),
            Rule::Unknown(meant) => (
                Verdict::Unknown,
                format!(
                    "not a known setting of {server:?}{}",
                    meant.map_or(String::new(), |meant| format!("; did you mean {meant}?"))
                ),
            ),
            Rule::Part("host" | "metrics_host", _) if is_host_name(&text(&value)) => (
                Verdict::Different,
                "all addresses are used instead of a host name".into(),
            ),
            Rule::Part(part @ ("port" | "metrics_port"), to) => {
                self.parts
                    .insert(part, text(&value).trim_end_matches(".0").into());
                (Verdict::Taken, to.into())
            }
            Rule::Part(part, to) => {
                self.parts.insert(part, text(&value));
                (Verdict::Taken, to.into())
            }
            Rule::Number(key, unit) => {
                let (number, config) =
                    (number(name, &value, unit)?.into(), &mut self.import.config);
                match key.split_once('.') {
                    Some((section, key)) => {
                        config.entry(section).or_insert(json!({}))[key] = number
                    }
                    None => drop(config.insert(key.into(), number)),
                }
                (Verdict::Taken, key.into())
            }
            Rule::Apps => {
                let apps = list(name, &value)?.into_iter().enumerate();
                self.apps = apps
                    .map(|(at, app)| app::fields(&format!("{name}[{at}]."), &app))
                    .collect();
                return Ok(());
            }
            Rule::OfFirstApp(field) => {
                self.first.insert(field, (name.into(), value));
                (
                    Verdict::NotNeeded,
                    "another setting takes precedence".into(),
                )
            }
            Rule::OfAllApps(field) => {
                self.defaults.insert(plain(field), (name.into(), value));
                (Verdict::Different, "set it for each app".into())
            }
        };
        self.import.note(name, verdict, why);
        Ok(())
    }

    fn part<'a>(&'a self, name: &str, default: &'a str) -> &'a str {
        self.parts.get(name).map_or(default, String::as_str)
    }

    fn is_on(&self, name: &str, default: bool) -> bool {
        boolean(self.part(name, "")).unwrap_or(default)
    }

    fn address(&self, host: &str, port: &str, default: &str) -> String {
        socket_address(self.part(host, "0.0.0.0"), self.part(port, default))
    }

    fn finish(mut self, server: Server) -> Result<Import, String> {
        let mut keys = vec![(
            "listen",
            json!(self.address(
                "host",
                "port",
                if server == Server::Reverb {
                    "8080"
                } else {
                    "6001"
                }
            )),
        )];
        if self.is_on("tls", server != Server::Sockudo) {
            keys.extend(
                ["tls_cert", "tls_key"]
                    .into_iter()
                    .filter_map(|key| Some((key, json!(self.parts.get(key)?)))),
            );
        }
        if self.is_on("metrics", server == Server::Sockudo) {
            keys.push((
                "metrics_listen",
                json!(self.address("metrics_host", "metrics_port", "9601")),
            ));
            keys.push((
                "metrics_names",
                json!([format!("{server:?}").to_lowercase()]),
            ));
        }
        match (server, self.part("store", "array")) {
            (_, "array" | "memory" | "config") => {}
            (Server::Soketi, kind @ ("mysql" | "postgres")) => {
                keys.push((
                    "apps_database",
                    json!(
                        self.database(kind)
                            .ok_or("the host or the port of the database is not valid")?
                    ),
                ));
                keys.push((
                    "apps_table",
                    json!(self.part(&format!("{kind}_table"), "apps")),
                ));
                // Soketi ignores them as well.
                (self.apps, self.first) = Default::default();
            }
            _ => self.import.note(
                "(the store of apps)",
                Verdict::NotSupported,
                "only tables in Soketi's layout are read; add the apps with `dunlin apps add`",
            ),
        }
        self.import
            .config
            .extend(keys.into_iter().map(|(key, value)| (key.into(), value)));
        self.add_first_app(server);
        let mut apps = Vec::new();
        for own in self.apps {
            credentials::check(server, &own, &mut self.import)?;
            let fields = self.defaults.clone().into_iter().chain(own).collect();
            apps.push(app::convert(server, &fields, &mut self.import)?);
        }
        self.import
            .config
            .extend((!apps.is_empty()).then(|| ("apps".into(), apps.into())));
        Ok(self.import)
    }

    /// Applies the app of the variables as the old server does, and notes what that replaces.
    fn add_first_app(&mut self, server: Server) {
        if server == Server::Sockudo
            && let Some((winner, _)) = self.first.get("id")
        {
            for (name, _) in self.apps.drain(..).flat_map(Fields::into_values) {
                self.import.note_replaced(&name, winner, server);
            }
        }
        if self.apps.is_empty() && !self.first.is_empty() {
            self.apps.push(Fields::new());
        }
        for (field, (winner, value)) in std::mem::take(&mut self.first) {
            if let Some((name, _)) = self.apps[0].insert(field, (winner.clone(), value)) {
                self.import.note_replaced(&name, &winner, server);
            }
        }
    }

    fn database(&self, kind: &str) -> Option<String> {
        let part = |name: &str, default| self.part(&format!("{kind}_{name}"), default);
        let (port, user) = if kind == "mysql" {
            ("3306", "root")
        } else {
            ("5432", "postgres")
        };
        let mut url = url::Url::parse(&format!(
            "{kind}://{}:{}",
            part("host", "127.0.0.1"),
            part("port", port)
        ))
        .ok()?;
        url.set_username(&part("user", user).replace('%', "%25"))
            .ok()?;
        let password = part("password", "password").replace('%', "%25");
        url.set_password(Some(password.as_str()).filter(|password| !password.is_empty()))
            .ok()?;
        url.set_path(part("database", "main"));
        Some(url.into())
    }
}
