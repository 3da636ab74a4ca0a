//! The configuration of `dunlin server`, and the data directory that nodes have as well.

use std::net::Ipv4Addr;
use std::path::PathBuf;

use proto::namespace::Namespaces;
use schemars::JsonSchema;
use serde::Serialize;

use super::acme::Acme;
use super::file::{File, NamespaceConfig, StandbyConfig};
use super::flags::{Config, Flags, Group};
use super::{Clients, Memory, Server, checked, namespaces};
use crate::exit::{Exit, Failure};

/// Settings of servers with a data directory.
#[derive(Debug, Clone, Serialize, JsonSchema)]
pub struct Storage {
    pub data: PathBuf,
    pub(super) durable: bool,
}

/// `dunlin server`.
#[derive(Debug, Clone, Serialize, JsonSchema)]
pub struct Single {
    #[serde(flatten)]
    pub storage: Storage,
    #[serde(flatten)]
    pub server: Server,
    #[serde(flatten)]
    pub clients: Clients,
    #[serde(flatten)]
    acme: Acme,
    #[serde(flatten)]
    pub memory: Memory,
    namespaces: Vec<NamespaceConfig>,
}

impl Storage {
    pub(super) fn from_file(file: &File, role: &str) -> Result<Self, String> {
        let data = file
            .storage
            .data
            .clone()
            .filter(|path| !path.as_os_str().is_empty());
        let missing = || {
            format!(
                "a {role} needs its own directory for data that must survive a restart: set it with --data DIR, or name your configuration file with --config FILE"
            )
        };
        Ok(Self {
            data: data.ok_or_else(missing)?,
            durable: file.storage.durable.unwrap_or_default(),
        })
    }
}

impl Config for Single {
    fn groups(file: &mut File) -> Vec<&mut dyn Group> {
        vec![
            &mut file.storage,
            &mut file.server,
            &mut file.clients,
            &mut file.acme,
            &mut file.memory,
        ]
    }
}

impl Single {
    /// Combines and checks the file, the environment and the flags.
    pub fn resolve(flags: &Flags<Self>) -> Result<Self, Failure> {
        let mut file = flags.over_file()?;
        file.add_foreign()
            .map_err(|why| Exit::Config.because(why))?;
        checked(&file, Self::from_file)
    }

    pub(super) fn from_file(file: &File) -> Result<Self, String> {
        let storage = Storage::from_file(file, "server")?;
        let namespaces = file.sections.namespaces.clone();
        if let Some(at) = namespaces
            .iter()
            .position(|namespace| namespace.standby == StandbyConfig::Require)
        {
            return Err(format!(
                "namespaces[{at}]: standby = \"require\" needs a cluster; on one server, use ack = \"disk\""
            ));
        }
        let server = Server::from_file(file, 9601)?;
        let memory = Memory::of_combined(file);
        let shares = memory.gateway_shares();
        let mut clients = Clients::from_file(file, Ipv4Addr::UNSPECIFIED, &server, shares)?;
        let acme = Acme::from_file(file)?;
        acme.apply(file, &storage.data, &mut clients);
        Ok(Self {
            storage,
            clients,
            acme,
            memory,
            server,
            namespaces,
        })
    }

    pub fn namespaces(&self) -> Namespaces {
        namespaces(&self.namespaces).durable_by_default(self.storage.durable)
    }
}
