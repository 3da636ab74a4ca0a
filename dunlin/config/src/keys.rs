//! The keys outside apps, with one file for each subject. [`crate::key`] says how a key is declared.

pub(crate) mod basics;
pub(crate) mod bus;
pub(crate) mod cluster;
pub(crate) mod connections;
pub(crate) mod limits;
pub(crate) mod namespaces;
pub(crate) mod operations;
pub(crate) mod outbox;
pub(crate) mod resources;
pub(crate) mod sources;
pub(crate) mod stopping;
pub(crate) mod tls;

use clap::ArgMatches;
use limits::LimitsConfig;
use namespaces::NamespaceConfig;
use serde::ser::SerializeMap;

use crate::app::AppConfig;
use crate::centrifuge::{CentrifugeConfig, CentrifugeNamespace, CentrifugeProxy, CentrifugeTokens};
use crate::file::Reader;
use crate::issuer::IssuerConfig;
use crate::key::prelude::*;
use crate::key::{Command, Layout, Table};
use crate::webhook::WebhookConfig;

macro_rules! subjects {
    ($($field:ident: $subject:ty,)+) => {
        /// The keys that also have flags.
        #[derive(Debug, Clone)]
        pub(crate) struct TopLevel {
            $(pub(crate) $field: $subject,)+
        }

        impl TopLevel {
            pub(crate) fn layouts() -> Vec<Layout> {
                vec![$(<$subject>::layout()),+]
            }

            pub(crate) fn read(reader: &mut Reader<'_>) -> Self {
                Self { $($field: reader.subject()),+ }
            }

            pub(crate) fn read_flags(&mut self, flags: &ArgMatches, of: Command) -> Result<(), String> {
                $(self.$field.read_flags(flags, of)?;)+
                Ok(())
            }

            pub(crate) fn write<M: SerializeMap>(&self, of: Command, map: &mut M) -> Result<(), M::Error> {
                $(self.$field.write(of, map)?;)+
                Ok(())
            }
        }
    };
}

// In the order of the help, with the usual keys first.
subjects! {
    basics: basics::Basics,
    cluster: cluster::Cluster,
    tls: tls::Tls,
    operations: operations::Operations,
    sources: sources::Sources,
    bus: bus::BusAccess,
    resources: resources::Resources,
    connections: connections::Connections,
    outbox: outbox::Outbox,
    stopping: stopping::Stopping,
}

table!(
    /// Tables.
    pub(crate) struct Sections {
        /// Limits for the clients of a gateway.
        #[key(Of(WITH_CLIENTS), Plain, default = reading::defaults())]
        pub(crate) limits: LimitsConfig,
        /// The apps that are served.
        #[key(Of(WITH_CLIENTS), Plain, default = Vec::new())]
        pub(crate) apps: Vec<AppConfig>,
        /// Settings for channels by name. The first entry that matches a channel applies.
        #[key(Of(ALL), Plain, default = Vec::new())]
        pub(crate) namespaces: Vec<NamespaceConfig>,
    }
);

/// All that can stand at the top of the file.
pub(crate) fn top_level() -> Vec<Layout> {
    Vec::from_iter(TopLevel::layouts().into_iter().chain([Sections::layout()]))
}

/// The tables of the file, with their headers.
pub(crate) fn tables() -> [(&'static str, Layout); 9] {
    [
        ("[[apps]]", AppConfig::layout()),
        ("[[namespaces]]", NamespaceConfig::layout()),
        ("[limits]", LimitsConfig::layout()),
        ("[[apps.webhooks]]", WebhookConfig::layout()),
        ("[[apps.issuers]]", IssuerConfig::layout()),
        ("[apps.centrifuge]", CentrifugeConfig::layout()),
        ("[apps.centrifuge.tokens]", CentrifugeTokens::layout()),
        (
            "[[apps.centrifuge.namespaces]]",
            CentrifugeNamespace::layout(),
        ),
        ("[apps.centrifuge.proxies.NAME]", CentrifugeProxy::layout()),
    ]
}
