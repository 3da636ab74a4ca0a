//! Uses new certificates without a restart: files of certificates are read again when they
//! have changed. Connections between nodes stay open, and new ones use the new files.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use proto::id::NodeId;
use proto::time::UnixTime;
use runtime::conditions::{self, of_nodes};
use runtime::files::WatchedFiles;
use tokio::sync::watch;

use crate::metrics::ClusterMetrics;
use crate::peers::Peers;
use crate::peers::tls::{self, Tls};

/// How often the expiry is checked.
const CHECK: Duration = Duration::from_secs(60);

/// The certificates of a node.
pub(super) struct Certificates {
    directory: PathBuf,
    name: NodeId,
    files: WatchedFiles,
    metrics: Arc<ClusterMetrics>,
    /// Of the certificate in use.
    expires: Option<runtime::pem::Expiry>,
}

impl Certificates {
    /// Reads the certificates for the first time.
    pub(super) fn load(
        directory: PathBuf,
        name: NodeId,
        metrics: Arc<ClusterMetrics>,
    ) -> Result<(Self, Tls), tls::Error> {
        let mut certificates = Self {
            files: WatchedFiles::new(tls::files(&directory, &name)),
            directory,
            name,
            metrics,
            expires: None,
        };
        let tls = certificates.read()?;
        Ok((certificates, tls))
    }

    fn read(&mut self) -> Result<Tls, tls::Error> {
        let tls = Tls::load(&self.directory, &self.name)?;
        self.expires = tls.expires;
        let (at, lifetime) = (tls.expires).map_or((0, 0), |expiry| {
            (expiry.at.secs(), expiry.lifetime.as_secs())
        });
        self.metrics.certificate_expiry.set(at as i64);
        self.metrics.certificate_lifetime.set(lifetime as i64);
        Ok(tls)
    }

    /// Reads the certificates again when their files change, until the shutdown. If the new
    /// files cannot be used, the current certificates stay.
    pub(super) async fn keep_fresh(mut self, peers: Peers, mut shutdown: watch::Receiver<bool>) {
        let [ok, failed] = self.metrics.certificate_reloads.clone();
        let directory = self.directory.display().to_string();
        let mut checks = runtime::ticks::every(CHECK);
        loop {
            conditions::set(
                of_nodes::NODE_CERTIFICATE_EXPIRES,
                &directory,
                self.expiry(),
            );
            tokio::select! {
                        _ = shutdown.wait_for(|stop| *stop) => return,
                        _ = checks.tick() => continue,
                        () = self.files.changed() => {}
            }
            match self.read() {
                Ok(tls) => {
                    peers.renew(tls);
                    conditions::clear(of_nodes::NODE_CERTIFICATE_REJECTED, &directory);
                    ok.inc();
                    tracing::info!(%directory, "reloaded the certificates for connections to other nodes");
                }
                Err(error) => {
                    let cause = format!("{error}; keeping the current ones");
                    conditions::raise(of_nodes::NODE_CERTIFICATE_REJECTED, &directory, cause);
                    failed.inc();
                }
            }
        }
    }

    /// When the certificate in use expires, if that is soon.
    fn expiry(&self) -> Option<String> {
        let (name, now) = (&self.name, UnixTime::now());
        let expires = self.expires.filter(|expiry| expiry.is_near(now))?;
        let Some(left) = expires.at.secs().checked_sub(now.secs()) else {
            return Some(format!("that of {name} has expired"));
        };
        let days = left / 86_400 + 1;
        let unit = if days == 1 { "day" } else { "days" };
        Some(format!("that of {name} expires within {days} {unit}"))
    }
}
