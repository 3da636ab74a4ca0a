//! Uses new certificates without a restart: files of certificates are read again when they
//! have changed. Connections between nodes stay open, and new ones use the new files.

use std::path::PathBuf;
use std::sync::Arc;

use proto::id::NodeId;
use proto_bus::files::Watched;
use tokio::sync::watch;

use crate::metrics::ClusterMetrics;
use crate::peers::Peers;
use crate::peers::tls::{self, Tls};

/// The certificates of a node.
pub(super) struct Certificates {
    directory: PathBuf,
    name: NodeId,
    files: Watched,
    metrics: Arc<ClusterMetrics>,
}

impl Certificates {
    /// Reads the certificates for the first time.
    pub(super) fn load(
        directory: PathBuf,
        name: NodeId,
        metrics: Arc<ClusterMetrics>,
    ) -> Result<(Self, Tls), tls::Error> {
        let certificates = Self {
            files: Watched::new(tls::files(&directory, &name)),
            directory,
            name,
            metrics,
        };
        let tls = certificates.read()?;
        Ok((certificates, tls))
    }

    fn read(&self) -> Result<Tls, tls::Error> {
        let tls = Tls::load(&self.directory, &self.name)?;
        let expires = tls.expires.map_or(0, |at| at.secs() as i64);
        self.metrics.certificate_expiry.set(expires);
        Ok(tls)
    }

    /// Reads the certificates again when their files change, until the shutdown. If the new
    /// files cannot be used, the current certificates stay.
    pub(super) async fn keep_fresh(mut self, peers: Peers, mut shutdown: watch::Receiver<bool>) {
        let [ok, failed] = self.metrics.certificate_reloads.clone();
        loop {
            tokio::select! {
                _ = shutdown.wait_for(|stop| *stop) => return,
                () = self.files.changed() => {}
            }
            let directory = self.directory.display();
            match self.read() {
                Ok(tls) => {
                    peers.renew(tls);
                    ok.inc();
                    tracing::info!(%directory, "reloaded the certificates for connections to other nodes");
                }
                Err(error) => {
                    failed.inc();
                    tracing::error!(%error, "the new certificates cannot be used; keeping the current ones");
                }
            }
        }
    }
}
