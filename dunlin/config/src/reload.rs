//! Reads the configuration again when its file or a file with a secret changes, and returns the new
//! apps. All other settings apply after a restart: a condition names those that have changed.

use std::collections::BTreeMap;

use runtime::conditions;
use runtime::conditions::of_processes::{CONFIG_REJECTED, RESTART_NEEDED};
use serde_json::Value;

use super::app::AppConfig;
use super::flags::{Config, Flags};
use super::indirect::{self, FileWatcher};
use super::{Clients, Dev, Gateway, Single};
use crate::exit::{Exit, Failure};

/// Apps apply at once, and a running member has found its cluster already.
const NEED_NO_RESTART: [&str; 3] = ["apps", "join", "bootstrap_expect"];

/// The configuration of a process with apps.
pub trait AppsConfig: Config {
    /// The settings with the apps.
    fn clients(&self) -> &Clients;
}

impl AppsConfig for Dev {
    fn clients(&self) -> &Clients {
        &self.clients
    }
}

impl AppsConfig for Single {
    fn clients(&self) -> &Clients {
        &self.clients
    }
}

impl AppsConfig for Gateway {
    fn clients(&self) -> &Clients {
        &self.clients
    }
}

/// Where the configuration of a running server comes from.
pub struct Source<C> {
    flags: Flags<C>,
    /// `None`: there is no file.
    file: Option<FileWatcher>,
    /// The settings with which the server was started.
    started: Settings,
    /// The settings that are reported as needing a restart.
    reported: Vec<String>,
}

/// The settings that need a restart, by name. They contain passwords, so only the names are logged.
type Settings = BTreeMap<String, Value>;

impl<C: Config> Source<C> {
    /// Reads the configuration for the first time.
    pub fn open(flags: &Flags<C>) -> Result<(C, Self), Failure> {
        let file = flags
            .file()
            .map(|file| FileWatcher::new(&file, indirect::files));
        let config = C::resolve(flags)?;
        let source = Self {
            flags: flags.clone(),
            file,
            started: settings(&config)?,
            reported: Vec::new(),
        };
        Ok((config, source))
    }

    /// Waits until the file changes, and returns its apps, or `None` if the new file is invalid.
    /// Never returns without a file.
    pub async fn changed(&mut self) -> Option<Vec<AppConfig>>
    where
        C: AppsConfig,
    {
        let config = self.next("apps").await?;
        Some(config.clients().apps.clone())
    }

    /// Only raises the conditions, for a process without apps. Never returns.
    pub async fn report_changes(mut self) {
        loop {
            self.next("settings").await;
        }
    }

    /// The next version of the file. `kept`: what an invalid one leaves unchanged, for the condition.
    async fn next(&mut self, kept: &str) -> Option<C> {
        match &mut self.file {
            Some(file) => file.changed().await,
            None => std::future::pending().await,
        }
        let read = C::resolve(&self.flags).and_then(|config| Ok((settings(&config)?, config)));
        match read {
            Ok((settings, config)) => {
                tracing::info!("the configuration file has changed");
                let fixed = differing(&self.started, &settings);
                conditions::clear(CONFIG_REJECTED, "");
                if fixed.is_empty() {
                    conditions::clear(RESTART_NEEDED, "");
                } else if fixed != self.reported {
                    let cause = format!("the configuration file differs in {}", fixed.join(", "));
                    conditions::raise_again(RESTART_NEEDED, "", cause);
                }
                self.reported = fixed;
                Some(config)
            }
            Err(Failure { error, .. }) => {
                let cause = format!("the {kept} stay as they are: {error:#}");
                conditions::raise_again(CONFIG_REJECTED, "", cause);
                None
            }
        }
    }
}

/// The settings of a configuration. Those in `[limits]` have names of their own.
fn settings<C: Config>(config: &C) -> Result<Settings, Failure> {
    let all = serde_json::to_value(config).map_err(|error| Exit::Software.with(error))?;
    let mut settings = Settings::new();
    let Value::Object(all) = all else {
        return Ok(settings);
    };
    for (name, value) in all {
        match value {
            _ if NEED_NO_RESTART.contains(&name.as_str()) => {}
            Value::Object(section) => {
                let section = section.into_iter();
                settings.extend(section.map(|(key, value)| (format!("{name}.{key}"), value)));
            }
            value => {
                settings.insert(name, value);
            }
        }
    }
    // The serialised value does not contain the passwords.
    if let Some(bus) = config.bus() {
        settings.insert("bus".into(), bus.into());
    }
    Ok(settings)
}

/// The names of the settings that differ.
fn differing(one: &Settings, other: &Settings) -> Vec<String> {
    let names = one.keys().chain(other.keys());
    let mut names: Vec<&String> = names
        .filter(|name| one.get(*name) != other.get(*name))
        .collect();
    names.sort_unstable();
    names.dedup();
    names.into_iter().cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::super::file::File;
    use super::*;
    use crate::Node;

    #[test]
    fn another_list_of_nodes_needs_no_restart() {
        let settings = |text: &str| {
            let base = "name = \"n\"\nbus = \"nats://a\"\ndata = \"d\"\ncerts = \"c\"\n";
            let file = File::parse(&format!("{base}{text}")).expect("valid");
            settings(&Node::from_file(&file).unwrap()).unwrap()
        };
        let after = settings("join = [\"a:1\", \"b:1\"]\nzone = \"z\"\n");
        assert_eq!(
            differing(&settings("bootstrap_expect = 1\n"), &after),
            ["zone"]
        );
    }

    #[test]
    fn settings_that_need_a_restart_are_named() {
        let app =
            |secret: &str| format!("[[apps]]\nid = \"a\"\nkey = \"k\"\nsecret = \"{secret}\"\n");
        let settings = |text: &str| {
            let file = File::parse(&format!("name = \"g\"\n{text}")).expect("valid");
            settings(&Gateway::from_file(&file).unwrap()).unwrap()
        };
        let before = settings(&format!("bus = \"nats://u:one@a\"\n{}", app("s")));
        let same = settings(&format!("bus = \"nats://u:one@a\"\n{}", app("other")));
        assert_eq!(differing(&before, &same), [""; 0], "only an app differs");
        let after = settings(&format!(
            "bus = \"nats://u:two@a\"\ntls_cert = \"a\"\ntls_key = \"b\"\n{}[limits]\nmessages_per_s = 7\n",
            app("s")
        ));
        let names = ["bus", "limits.messages_per_s", "tls_cert", "tls_key"];
        assert_eq!(differing(&before, &after), names);
    }
}
