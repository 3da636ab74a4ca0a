//! The keys for apps that are not in the file.

use crate::database::UncheckedUrl;
use crate::key::prelude::*;
use crate::webhook::SecretUrl;

table!(
    /// Other sources of apps.
    pub struct Sources {
        /// Database with further apps, in a table of Soketi's layout: `postgres://USER:PASSWORD@HOST/NAME` or `mysql://…`.
        ///
        /// The table is read every two seconds. Its apps stay while the database is away.
        #[key(Of(WITH_CLIENTS), OptionalText, value_name = "URL", flag = secret, default = None)]
        pub(crate) apps_database: Option<UncheckedUrl>,
        /// Name of the table in `apps_database`.
        #[key(Of(WITH_CLIENTS), Text, value_name = "NAME", default = "apps".into())]
        pub apps_table: String,
        /// Serve Mastodon's streaming API instead of apps.
        ///
        /// Mastodon's variables set Redis, PostgreSQL and the address for clients. `dunlin mastodon` implies this, and has the other settings of `dunlin dev`. In a cluster, all nodes need this too. See docs/migrate/mastodon.md.
        #[key(Of(ALL), Boolean, flag = |flag| flag.require_equals(false), default = false)]
        pub mastodon: bool,
    }
);

impl Sources {
    pub(crate) fn database(&self) -> Result<Option<SecretUrl>, String> {
        let url = self
            .apps_database
            .as_ref()
            .map(UncheckedUrl::check)
            .transpose()?;
        let is_allowed = |c: char| c.is_alphanumeric() || "_-.".contains(c);
        if !self.apps_table.chars().all(is_allowed) {
            return Err("apps_table: expected letters, digits and _ - .".into());
        }
        Ok(url)
    }
}
