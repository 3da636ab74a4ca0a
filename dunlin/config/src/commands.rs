//! The configuration of each server command. A command gives the keys the defaults that depend on it, and
//! checks them together. It is printed as its file, with those defaults.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use gateway::tls::acme::CHECKED_PORT;
use proto::app::Secret;
use proto::id::{GatewayId, NodeId};
use proto::namespace::Namespaces;
use serde::{Serialize, Serializer};

use crate::address::Listen;
use crate::app::AppConfig;
use crate::exit::{Exit, Failure};
use crate::file::File;
use crate::flags::{Config, Flags};
use crate::key::Command;
use crate::keys::cluster::Cluster;
use crate::keys::connections::Http2;
use crate::keys::namespaces::{self, StandbyConfig};
use crate::keys::stopping::Stopping;
use crate::{Bus, Clients, Memory, Server, centrifuge, environment, memory, node_name};

/// The client port of Soketi and Sockudo, so that existing clients can connect.
const CLIENT_PORT: u16 = 6001;
const ADMIN_PORT: u16 = 9601;
const NODE_ADMIN_PORT: u16 = 9611;

/// `dunlin dev` and `dunlin mastodon`.
#[derive(Debug, Clone)]
pub struct Dev {
    pub server: Server,
    pub clients: Clients,
    pub memory: Memory,
    file: File,
}

/// `dunlin server`.
#[derive(Debug, Clone)]
pub struct Single {
    pub data: PathBuf,
    pub server: Server,
    pub clients: Clients,
    pub memory: Memory,
    file: File,
}

/// `dunlin gateway`.
#[derive(Debug, Clone)]
pub struct Gateway {
    pub name: GatewayId,
    pub bus: Bus,
    pub server: Server,
    pub clients: Clients,
    pub stopping: Stopping,
    file: File,
}

/// `dunlin node`.
#[derive(Debug, Clone)]
pub struct Node {
    /// Valid in a certificate.
    pub name: NodeId,
    pub data: PathBuf,
    pub certs: PathBuf,
    pub bus: Bus,
    pub server: Server,
    pub memory: Memory,
    pub cluster: Cluster,
    pub stopping: Stopping,
    file: File,
}

macro_rules! with_file {
    ($($config:ty),+) => {$(
        impl Serialize for $config {
            fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
                self.file.serialize(to)
            }
        }

        impl $config {
            /// Those of its own file. A gateway also gets those of the nodes.
            pub fn namespaces(&self) -> Namespaces {
                let has_disk = matches!(Self::COMMAND, Command::Server | Command::Node);
                let all = namespaces::of(&self.file.sections.namespaces);
                if has_disk { all.durable_by_default(self.file.keys.basics.durable) } else { all }
            }
        }
    )+};
}

with_file!(Dev, Single, Gateway, Node);

impl Config for Dev {
    const COMMAND: Command = Command::Dev;

    fn resolve(flags: &Flags<Self>) -> Result<Self, Failure> {
        let mut file = flags.over_file()?;
        let (basics, apps) = (&file.keys.basics, &mut file.sections.apps);
        if !basics.app.is_empty() {
            apps.iter_mut().for_each(AppConfig::open_for_development);
        }
        if apps.is_empty() {
            apps.push(Self::app(basics.client_events)?);
            file.are_client_events_ignored = false;
        }
        checked(&file, Self::from_file)
    }
}

impl Dev {
    /// A second id for the first app: the libraries for Python and Ruby, and `forURL` of
    /// the one for Node.js, accept only digits.
    pub const NUMERIC_ID: &str = "1";
    /// The secret of the default app, and the key of its server API for Centrifuge.
    pub const SECRET: &str = "app-secret";
    /// The secret of that app's Centrifuge tokens.
    pub const TOKEN_SECRET: &str = "token-secret";

    /// The default client address of `dunlin dev`.
    pub fn default_listen() -> SocketAddr {
        (Ipv4Addr::LOCALHOST, CLIENT_PORT).into()
    }

    /// The default app, with the credentials of that of Soketi and Sockudo. `has_client_events`: whether
    /// production would have them too.
    pub fn app(has_client_events: bool) -> Result<AppConfig, Failure> {
        let mut app = AppConfig::new("app-id", "app-key", Secret::new(Self::SECRET))?;
        app.client_events = has_client_events;
        app.open_for_development();
        app.centrifuge = Some(centrifuge::Centrifuge::for_development());
        Ok(app)
    }

    pub(crate) fn from_file(file: &File) -> Result<Self, String> {
        let mut file = of::<Self>(file);
        let server = Server::from_file(&mut file, ADMIN_PORT)?;
        let memory = Memory::of_combined(&mut file);
        let shares = memory.gateway_shares();
        let clients = Clients::from_file(&mut file, Self::default_listen(), &server, shares)?;
        Ok(Self {
            server,
            clients,
            memory,
            file,
        })
    }
}

impl Config for Single {
    const COMMAND: Command = Command::Server;

    fn resolve(flags: &Flags<Self>) -> Result<Self, Failure> {
        checked(&with_foreign(flags)?, Self::from_file)
    }
}

impl Single {
    pub(crate) fn from_file(file: &File) -> Result<Self, String> {
        let mut file = of::<Self>(file);
        let data = file.keys.basics.data("server")?;
        let mut namespaces = file.sections.namespaces.iter();
        if let Some(at) = namespaces.position(|it| it.standby == StandbyConfig::Require) {
            return Err(format!(
                "namespaces[{at}]: standby = \"require\" needs a cluster; on one server, use ack = \"disk\""
            ));
        }
        let server = Server::from_file(&mut file, ADMIN_PORT)?;
        let memory = Memory::of_combined(&mut file);
        let keys = &mut file.keys;
        if keys.tls.has_domains() {
            // Browsers come without a proxy then.
            keys.basics
                .listen
                .get_or_insert(Listen::Address(everywhere(CHECKED_PORT)));
            keys.connections.http2.get_or_insert(Http2::Requests);
        }
        let shares = memory.gateway_shares();
        let mut clients = Clients::from_file(&mut file, everywhere(CLIENT_PORT), &server, shares)?;
        clients.tls = file.keys.tls.ordered(&data)?.or(clients.tls);
        Ok(Self {
            data,
            server,
            clients,
            memory,
            file,
        })
    }
}

impl Config for Gateway {
    const COMMAND: Command = Command::Gateway;

    fn resolve(flags: &Flags<Self>) -> Result<Self, Failure> {
        checked(&with_foreign(flags)?, Self::from_file)
    }

    fn bus(&self) -> Option<&str> {
        Some(self.bus.with_login.expose())
    }
}

impl Gateway {
    pub(crate) fn from_file(file: &File) -> Result<Self, String> {
        let mut file = of::<Self>(file);
        let server = Server::from_file(&mut file, ADMIN_PORT)?;
        let shares = memory::gateway_shares(&file);
        let clients = Clients::from_file(&mut file, everywhere(CLIENT_PORT), &server, shares)?;
        if file.keys.tls.has_domains() && clients.tls.is_none() {
            return Err("acme: only `dunlin server` orders certificates; give a gateway tls_cert and tls_key, or remove the key to serve without TLS".into());
        }
        // Several gateways on one machine can have port 0; the process id distinguishes them.
        let number = match clients.listen.port() {
            0 => std::process::id(),
            port => port.into(),
        };
        let name = name_or(&mut file, || environment::gateway_name(number))?;
        Ok(Self {
            name: name
                .as_str()
                .parse()
                .map_err(|error| format!("name: {error}"))?,
            bus: bus(&file)?,
            server,
            clients,
            stopping: file.keys.stopping.clone(),
            file,
        })
    }
}

impl Config for Node {
    const COMMAND: Command = Command::Node;

    fn resolve(flags: &Flags<Self>) -> Result<Self, Failure> {
        checked(&flags.over_file()?, Self::from_file)
    }

    fn bus(&self) -> Option<&str> {
        Some(self.bus.with_login.expose())
    }
}

impl Node {
    pub(crate) fn from_file(file: &File) -> Result<Self, String> {
        let mut file = of::<Self>(file);
        let name = name_or(&mut file, environment::node_name)?;
        node_name::check(&name).map_err(|error| format!("name: {error}"))?;
        let (data, certs) = (file.keys.basics.data("node")?, file.keys.cluster.certs()?);
        file.keys.cluster.advertise()?;
        let memory = Memory::of_node(&mut file);
        Ok(Self {
            name,
            data,
            certs,
            bus: bus(&file)?,
            server: Server {
                sized_for: memory.sized_for(),
                ..Server::from_file(&mut file, NODE_ADMIN_PORT)?
            },
            memory,
            cluster: file.keys.cluster.clone(),
            stopping: file.keys.stopping.clone(),
            file,
        })
    }
}

fn of<C: Config>(file: &File) -> File {
    File {
        command: C::COMMAND,
        ..file.clone()
    }
}

fn with_foreign<C: Config>(flags: &Flags<C>) -> Result<File, Failure> {
    let mut file = flags.over_file()?;
    file.add_foreign()
        .map_err(|why| Exit::Config.because(why))?;
    Ok(file)
}

/// Checks the values of all sources together, then takes the keys of a command.
fn checked<T>(file: &File, take: impl FnOnce(&File) -> Result<T, String>) -> Result<T, Failure> {
    let checked = file.check().map_err(|(_, message)| message);
    checked
        .and_then(|()| take(file))
        .map_err(|problem| Exit::Config.because(problem))
}

fn everywhere(port: u16) -> SocketAddr {
    (Ipv4Addr::UNSPECIFIED, port).into()
}

fn name_or(
    file: &mut File,
    default: impl FnOnce() -> Option<NodeId>,
) -> Result<NodeId, &'static str> {
    let name = &mut file.keys.cluster.name;
    *name = name.take().or_else(default);
    name.clone()
        .ok_or("the name of this host contains no valid characters: set a name with --name")
}

fn bus(file: &File) -> Result<Bus, String> {
    let cluster = file.keys.cluster.clone();
    let servers = cluster.bus.0.map_err(|error| error.to_string())?;
    Bus::new(cluster.cluster, servers, file.keys.bus.clone())
}
