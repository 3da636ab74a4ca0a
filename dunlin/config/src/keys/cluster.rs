//! The keys by which a process finds its cluster, and a node its place in it.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use proto::id::NodeId;
use proto::subject::ClusterName;

use crate::address::{HostPort, ListenAddress, UncheckedServers, Urls};
use crate::exit::Exit;
use crate::key::prelude::*;

table!(
    /// Cluster.
    pub struct Cluster {
        /// Name of this process, unique among the gateways and nodes of the cluster [default: the name of the host; of a gateway, with the port of `listen`].
        #[key(Of(IN_CLUSTER), OptionalText, value_name = "NAME", default = None)]
        pub(crate) name: Option<NodeId>,
        /// NATS servers, separated by commas: `nats://HOST:PORT`, or `tls://HOST:PORT` to require TLS.
        ///
        /// A URL can contain `USER:PASSWORD@` or `TOKEN@`, which then applies to all servers.
        #[key(Of(IN_CLUSTER), Urls, default = UncheckedServers::default())]
        pub(crate) bus: UncheckedServers,
        /// Address for connections from other nodes (QUIC, which uses UDP).
        #[key(Of(&[Node]), ListenAddress, default = (Ipv4Addr::LOCALHOST, 7601).into())]
        pub quic: SocketAddr,
        /// Nodes of the cluster to join: a list of `HOST:PORT`. One reachable node is enough.
        #[key(Of(&[Node]), List, value_name = "HOST:PORT", default = Vec::new())]
        pub join: Vec<HostPort>,
        /// Form a new cluster as soon as this number of new nodes have found each other, {range}.
        ///
        /// All of them need the same number. If a cluster exists already, the node joins it instead.
        #[key(Of(&[Node]), Count, range = 1..=7, invalid_flag = Exit::Usage, default = None)]
        pub bootstrap_expect: Option<u8>,
        /// Directory with `ca.crt`, `NAME.crt` and `NAME.key`, which `dunlin certs` creates. `tls.crt`
        /// and `tls.key` are used if the node has no files of its own. Changed files are read again.
        /// Required.
        #[key(Of(&[Node]), FilePath, value_name = "DIR", default = None)]
        pub(crate) certs: Option<PathBuf>,
        /// Address at which other nodes reach this node [default: the address of `quic`].
        #[key(Of(&[Node]), OptionalText, value_name = "HOST:PORT", default = None)]
        pub quic_advertise: Option<HostPort>,
        /// Name of the cluster on the bus; several clusters can share a bus.
        #[key(Of(IN_CLUSTER), Text, value_name = "NAME", default = default_name())]
        pub(crate) cluster: ClusterName,
        /// Location of the node, such as a rack or a data centre: up to 253 of the characters A-Z a-z 0-9 _ - and dots.
        ///
        /// Owner and standby are in different zones if possible. A node without a zone uses `machine` as its zone.
        #[key(Of(&[Node]), Text, check = |zone| location(zone), default = String::new())]
        pub(crate) zone: String,
        /// The machine that runs the node, if nodes can share one; written like `zone`.
        ///
        /// Owner and standby are on different machines if possible.
        #[key(Of(&[Node]), Text, check = |name| location(name), default = String::new())]
        pub machine: String,
        /// Make this node a witness: it votes, but owns no shards.
        #[key(Of(&[Node]), Boolean, default = false)]
        pub witness: bool,
        /// Seconds for which the cluster waits for a node that has the only copy of a shard on its disk, as after a power cut.
        ///
        /// Applies if any channel is durable, and after a restart of all nodes if a user was ever revoked. Up to 60 s of it apply with only webhooks or revocations, and to a node that has stopped as planned. The shard is not served meanwhile. Afterwards its channels begin without history on another node. Idempotency keys last only two minutes, so a request that is repeated after a longer wait may be published twice.
        #[key(Of(&[Node]), Seconds, default = 600)]
        pub disk_wait_s: u32,
        /// Any text that identifies how the node is deployed, such as a hash of its pod template.
        ///
        /// `dunlin nodes check` compares it to find out whether a change restarts the node.
        #[key(Of(&[Node]), Text, default = String::new())]
        pub revision: String,
    }
);

fn default_name() -> ClusterName {
    "dunlin".parse().expect("a valid name")
}

/// All label values and node names of Kubernetes are valid.
fn location(text: &str) -> Result<(), &'static str> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_-.".contains(&byte);
    let is_valid = text.len() <= 253 && text.bytes().all(is_allowed);
    is_valid
        .then_some(())
        .ok_or("up to 253 of the characters A-Z a-z 0-9 _ - and dots")
}

impl Cluster {
    /// Without a zone, each machine counts as a zone.
    pub fn effective_zone(&self) -> &str {
        if self.zone.is_empty() {
            &self.machine
        } else {
            &self.zone
        }
    }

    pub(crate) fn certs(&self) -> Result<PathBuf, &'static str> {
        let certs = self.certs.clone();
        certs.filter(|path| !path.as_os_str().is_empty()).ok_or(
            "a node needs certificates: create them with `dunlin certs` and set their directory \
             with --certs DIR",
        )
    }

    /// Gives `quic_advertise` its default. With port 0 it stays unset, until the socket is bound.
    pub(crate) fn advertise(&mut self) -> Result<(), String> {
        let bound = (self.quic.port() != 0).then(|| HostPort::from(self.quic));
        self.quic_advertise = self.quic_advertise.take().or(bound);
        let address = self.quic_advertise.clone().unwrap_or(self.quic.into());
        if address.is_unspecified() {
            return Err(format!(
                "other nodes cannot connect to {address}: set --quic-advertise HOST:PORT to the address at which they reach this node"
            ));
        }
        Ok(())
    }
}
