//! The variables of Soketi, Sockudo and Reverb, for a server that has no apps of its own.

use config_core::import::{Import, Server};
use serde_json::Value;

use super::environment;
use super::file::File;

/// The configuration file of an import.
pub fn to_file(import: &Import) -> Result<(String, File), String> {
    let text = toml::to_string(&import.config).map_err(|error| error.to_string())?;
    let file = File::parse(&text).map_err(|problem| problem.message)?;
    Ok((text, file))
}

impl File {
    /// What is wrong with the keys of its apps, although they are valid.
    pub fn warnings_of_keys(&self) -> impl Iterator<Item = String> {
        self.sections.apps.iter().filter_map(|config| {
            let warning = config.app().warning_of_key()?;
            Some(format!("app {}: {warning}", config.id))
        })
    }

    /// Adds what the variables define and this configuration does not.
    pub(super) fn add_foreign(&mut self) -> Result<(), String> {
        if !self.sections.apps.is_empty() || self.keys.sources.apps_database.is_some() {
            return Ok(());
        }
        let variables = environment::of_other_servers();
        let Some(server) = Server::of(&variables) else {
            return Ok(());
        };
        let import = server.import(&Value::Null, &variables)?;
        let (_, other) = to_file(&import)
            .map_err(|why| format!("the variables of {server:?} cannot be used: {why}"))?;
        let (own, theirs) = (&mut self.keys, other.keys);
        if !own.tls.has_domains() {
            own.basics.listen = own.basics.listen.take().or(theirs.basics.listen);
            if own.tls.tls_cert.is_none() && own.tls.tls_key.is_none() {
                (own.tls.tls_cert, own.tls.tls_key) = (theirs.tls.tls_cert, theirs.tls.tls_key);
            }
        }
        let metrics = &mut own.operations;
        metrics.metrics_listen = metrics.metrics_listen.or(theirs.operations.metrics_listen);
        if metrics.metrics_names.is_empty() {
            metrics.metrics_names = theirs.operations.metrics_names;
        }
        own.sources.apps_database = theirs.sources.apps_database;
        own.sources.apps_table = theirs.sources.apps_table;
        if !self.stated.contains("activity_timeout_s") {
            own.connections.activity_timeout_s = theirs.connections.activity_timeout_s;
        }
        if !self.stated.contains("drain_window_s") {
            own.stopping.drain_window_s = theirs.stopping.drain_window_s;
        }
        if self.sections.limits.connections_max == 0 {
            self.sections.limits.connections_max = other.sections.limits.connections_max;
        }
        (self.sections.apps, self.foreign) = (other.sections.apps, import.notes);
        Ok(())
    }
}
