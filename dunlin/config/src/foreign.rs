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
        if !self.sections.apps.is_empty() || self.clients.apps_database.is_some() {
            return Ok(());
        }
        let variables = environment::of_other_servers();
        let Some(server) = Server::of(&variables) else {
            return Ok(());
        };
        let import = server.import(&Value::Null, &variables)?;
        let (_, other) = to_file(&import)
            .map_err(|why| format!("the variables of {server:?} cannot be used: {why}"))?;
        let (own, theirs) = (&mut self.clients, other.clients);
        if !self.acme.has_domains() {
            own.listen = own.listen.take().or(theirs.listen);
        }
        own.metrics_listen = own.metrics_listen.or(theirs.metrics_listen);
        own.activity_timeout_s = own.activity_timeout_s.or(theirs.activity_timeout_s);
        (own.apps_database, own.apps_table) = (theirs.apps_database, theirs.apps_table);
        if own.metrics_names.is_empty() {
            own.metrics_names = theirs.metrics_names;
        }
        if own.tls_cert.is_none() && own.tls_key.is_none() && !self.acme.has_domains() {
            (own.tls_cert, own.tls_key) = (theirs.tls_cert, theirs.tls_key);
        }
        if self.sections.limits.connections_max == 0 {
            self.sections.limits.connections_max = other.sections.limits.connections_max;
        }
        self.gateway.drain_window_s = self.gateway.drain_window_s.or(other.gateway.drain_window_s);
        (self.sections.apps, self.foreign) = (other.sections.apps, import.notes);
        Ok(())
    }
}
