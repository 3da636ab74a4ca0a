//! How a scenario reaches the bus of a cluster.

use std::path::PathBuf;

use clap::Args;
use dunlin_config::exit::{Exit, Failure};
use dunlin_config::{Bus, BusAccess, BusServers, InvalidServers};
use proto::subject::ClusterName;

#[derive(Debug, Clone, Args)]
pub(super) struct BusOptions {
    /// NATS servers of a cluster, separated by commas, to use the bus like a gateway.
    #[arg(long, value_name = "URL", value_parser = BusServers::value_or_error)]
    bus: Option<Result<BusServers, InvalidServers>>,
    /// Name of the cluster on the bus.
    #[arg(long, value_name = "NAME", default_value = "dunlin", requires = "bus")]
    cluster: ClusterName,
    /// Credentials for the bus (a NATS .creds file).
    #[arg(long, value_name = "FILE", requires = "bus")]
    bus_creds: Option<PathBuf>,
    /// Certificate authorities for the bus (PEM), instead of the ones of the system.
    #[arg(long, value_name = "FILE", requires = "bus")]
    bus_ca: Option<PathBuf>,
    /// Client certificate for the bus (PEM), for NATS servers that verify clients.
    #[arg(long, value_name = "FILE", requires_all = ["bus", "bus_key"])]
    bus_cert: Option<PathBuf>,
    /// Private key of --bus-cert (PEM).
    #[arg(long, value_name = "FILE", requires = "bus_cert")]
    bus_key: Option<PathBuf>,
    /// Start TLS before the first message of the NATS server, for servers with handshake_first.
    #[arg(long, requires = "bus")]
    bus_tls_first: bool,
}

impl BusOptions {
    /// The configuration; `None` without `--bus`.
    pub(super) fn config(&self) -> Result<Option<Bus>, Failure> {
        let bus = self.bus.clone().transpose();
        let bus = bus.map_err(|invalid| Exit::Usage.because(format!("--bus: {invalid}")))?;
        if bus.is_some() {
            crate::client::tls::install_trust();
        }
        let access = BusAccess {
            bus_creds: self.bus_creds.clone(),
            bus_ca: self.bus_ca.clone(),
            bus_cert: self.bus_cert.clone(),
            bus_key: self.bus_key.clone(),
            bus_tls_first: self.bus_tls_first,
            ..BusAccess::default()
        };
        let bus = bus.map(|servers| Bus::new(self.cluster.clone(), servers, access));
        bus.transpose().map_err(|why| Exit::Usage.because(why))
    }
}
