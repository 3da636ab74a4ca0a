//! The configuration of a node's membership.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use proto::format::Format;
use proto::id::NodeId;
use proto::namespace::Namespaces;
use proto::subject::ClusterName;

/// The configuration of a node in a cluster.
#[derive(Debug, Clone)]
pub struct Config {
    /// The name of the cluster.
    pub cluster: ClusterName,
    /// The name of this node.
    pub name: NodeId,
    /// Its data directory.
    pub data: PathBuf,
    /// The address on which it listens to other nodes.
    pub quic: SocketAddr,
    /// The address at which others reach it; `None`: the same.
    pub advertise: Option<String>,
    /// Addresses of other nodes: `HOST:PORT`.
    pub join: Vec<String>,
    /// Found a cluster with this many new nodes, if there is none to join.
    pub bootstrap_expect: Option<u16>,
    /// The rack or data centre of the node. Nodes of one zone may fail together.
    pub zone: String,
    /// The machine of the node; empty if it is unknown.
    pub machine: String,
    /// Whether it votes without owning shards.
    pub witness: bool,
    /// The directory with `ca.crt`, and `NAME.crt` and `NAME.key` or `tls.crt` and `tls.key`.
    pub certs: PathBuf,
    /// The settings of channels, for reading the log.
    pub namespaces: Namespaces,
    /// How long the leader waits for a node that has the only copy of a shard on its disk.
    pub disk_wait: Duration,
    /// The format of a new cluster, if all its founders have it.
    pub first_format: Format,
    /// The number of shards of a new cluster, unless it continues a server's directory.
    pub shards: u16,
    /// The version of the program, reported to other nodes.
    pub version: &'static str,
}
