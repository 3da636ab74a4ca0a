//! Where each key of the configuration belongs. The help, the reference page and the advice about a
//! misplaced key all follow this.

use serde::de::value::Error;
use serde::de::{DeserializeOwned, Deserializer, Error as _, Visitor};

use crate::app::AppConfig;
use crate::centrifuge::{CentrifugeConfig, CentrifugeNamespace, CentrifugeProxy, CentrifugeTokens};
use crate::file::{LimitsConfig, NamespaceConfig};
use crate::issuer::IssuerConfig;
use crate::webhook::WebhookConfig;

/// The top-level keys and the flags of servers by subject, with the usual ones first.
const SUBJECTS: [(&str, &str); 11] = [
    ("Basics", "config listen app client_events data durable"),
    (
        "Cluster",
        "name bus quic join bootstrap_expect certs quic_advertise cluster zone machine witness disk_wait_s revision",
    ),
    (
        "TLS and load balancers",
        "acme acme_email acme_directory acme_ca tls_cert tls_key trusted_proxies api_listen",
    ),
    (
        "Dashboard, logs and metrics",
        "admin admin_token_file admin_hosts log metrics_listen metrics_names metrics_sum_shards",
    ),
    ("Other sources of apps", "apps_database apps_table mastodon"),
    (
        "Access to NATS",
        "bus_user bus_password bus_password_file bus_password_encoded bus_creds bus_ca bus_cert bus_key bus_tls_first",
    ),
    ("CPU and memory", "workers memory_limit memory_budget"),
    (
        "Connections",
        "http2 compression activity_timeout_s http_idle_timeout_s",
    ),
    (
        "Slow clients",
        "outbox_bytes_max outbox_age_max_s outbox_bytes_total_max send_buffer_bytes",
    ),
    (
        "Stopping and rebalancing",
        "drain_delay_s drain_window_s drain_per_s drain_timeout_s rebalance rebalance_per_s close_without_bus_s",
    ),
    ("Tables", "apps namespaces limits"),
];

/// The heading and the names of each subject.
pub(crate) fn subjects() -> impl Iterator<Item = (&'static str, impl Iterator<Item = &'static str>)>
{
    SUBJECTS
        .into_iter()
        .map(|(heading, names)| (heading, names.split(' ')))
}

/// A table of the configuration file.
#[derive(Default)]
pub(crate) struct Table {
    pub(crate) header: &'static str,
    /// The name of its type, and so of its schema.
    pub(crate) definition: &'static str,
    /// In the order of their declaration, which a schema does not keep.
    pub(crate) keys: &'static [&'static str],
}

pub(crate) fn tables() -> [Table; 9] {
    [
        Table::of::<AppConfig>("[[apps]]"),
        Table::of::<NamespaceConfig>("[[namespaces]]"),
        Table::of::<LimitsConfig>("[limits]"),
        Table::of::<WebhookConfig>("[[apps.webhooks]]"),
        Table::of::<IssuerConfig>("[[apps.issuers]]"),
        Table::of::<CentrifugeConfig>("[apps.centrifuge]"),
        Table::of::<CentrifugeTokens>("[apps.centrifuge.tokens]"),
        Table::of::<CentrifugeNamespace>("[[apps.centrifuge.namespaces]]"),
        Table::of::<CentrifugeProxy>("[apps.centrifuge.proxies.NAME]"),
    ]
}

impl Table {
    fn of<T: DeserializeOwned>(header: &'static str) -> Self {
        let mut table = Self {
            header,
            ..Self::default()
        };
        // It fails after the struct has named its fields.
        let _ = T::deserialize(&mut table);
        table
    }
}

impl<'de> Deserializer<'de> for &mut Table {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Error> {
        Err(Error::custom("a layout has no values"))
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        (self.definition, self.keys) = (name, fields);
        self.deserialize_any(visitor)
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf option unit
        unit_struct newtype_struct seq tuple tuple_struct map enum identifier ignored_any
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::file::File;

    fn sorted<'a>(names: impl Iterator<Item = &'a str>) -> Vec<&'a str> {
        let mut names = Vec::from_iter(names);
        names.sort_unstable();
        names
    }

    fn keys(schema: &serde_json::Value) -> impl Iterator<Item = &str> {
        let properties = schema["properties"].as_object().unwrap();
        properties.keys().map(String::as_str)
    }

    #[test]
    fn every_key_has_one_place() {
        let schema = schemars::schema_for!(File).to_value();
        let only_flags = ["config", "app", "client_events"];
        assert_eq!(
            sorted(subjects().flat_map(|(_, names)| names)),
            sorted(keys(&schema).chain(only_flags))
        );
        for table in tables() {
            assert_eq!(
                sorted(table.keys.iter().copied()),
                sorted(keys(&schema["$defs"][table.definition]))
            );
        }
    }
}
