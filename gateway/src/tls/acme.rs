//! Shell: a certificate that the gateway orders and renews itself (ACME, RFC 8555).
//!
//! The authority checks each domain by a TLS handshake at the address for clients (RFC 8737), so
//! no second port is needed. [`Schedule`] decides when to order. Only one task orders, and
//! handshakes never wait for it.

use std::net::SocketAddr;
use std::path::PathBuf;

use instant_acme::CertificateIdentifier;
use proto::condition::Kind;
use proto::time::{Timestamp, UnixTime};
use runtime::conditions;
use runtime::conditions::of_gateways::{
    ACME_CERTIFICATE_MISSING, ACME_CERTIFICATE_PENDING, ACME_RENEWAL_FAILS,
};
use runtime::outgoing::http::Proxies;

use super::{Certificates, REVIEW_EVERY};
pub use crate::core::acme::CHECKED_PORT;
use crate::core::acme::{Health, Schedule, Scope};
use crate::metrics::Metrics;

mod client;
mod inquiry;
mod order;
mod store;

use client::Client;
use store::{AccountKey, Store};

/// The directory of the default authority.
pub const LETS_ENCRYPT: &str = instant_acme::LetsEncrypt::Production.url();

/// How to order the certificate.
#[derive(Debug, Clone)]
pub struct Config {
    /// The authority and the domains.
    pub scope: Scope,
    /// The contact address of the account.
    pub email: Option<String>,
    /// The authorities for the connection to the directory. `None`: those of the process.
    pub ca: Option<PathBuf>,
    /// Where the account and the certificate are stored.
    pub folder: PathBuf,
    /// The way to the authority.
    pub proxies: Proxies,
}

/// Why no order can succeed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The file of authorities cannot be used.
    #[error("acme_ca: {0}")]
    Ca(runtime::outgoing::Error),
    /// Each restart would order again, until the authority refuses it for days.
    #[error("no certificate is ordered, because it could not be stored in {}: {why}", folder.display())]
    Store {
        /// The folder.
        folder: PathBuf,
        /// The error of the system.
        why: std::io::Error,
    },
}

/// Orders certificates. It holds the state at the start.
pub(super) struct Renewer {
    config: Config,
    port: u16,
    client: Client,
    account: AccountKey,
    store: Store,
    schedule: Schedule,
    /// Of the stored certificate.
    identifier: Option<CertificateIdentifier<'static>>,
}

impl Renewer {
    /// Reads the stored account and certificate. It does not contact the authority.
    pub(super) fn load(
        config: Config,
        address: SocketAddr,
        certificates: &Certificates,
    ) -> Result<Self, Error> {
        let client = Client::new(&config).map_err(Error::Ca)?;
        let mut store = Store::new(config.folder.clone());
        let stored = store.certificate().map(|issued| {
            certificates.replace(issued.key);
            (issued.certificate, issued.identifier)
        });
        let (stored, identifier) = stored.unzip();
        let schedule = Schedule::new(config.scope.clone(), stored, proto::random::number());
        let account = store.account();
        if schedule.health(UnixTime::now()) != Health::Fine {
            store.write_now(&account).map_err(|why| Error::Store {
                folder: config.folder.clone(),
                why,
            })?;
        }
        if address.port() != CHECKED_PORT || address.ip().is_loopback() {
            tracing::warn!(
                "the certificate authority connects to port {CHECKED_PORT} of each domain, but this server listens on {address}; forward that port here, or remove the setting `listen`"
            );
        }
        Ok(Self {
            config,
            port: address.port(),
            client,
            account,
            store,
            schedule,
            identifier: identifier.flatten(),
        })
    }

    /// Never returns.
    pub(super) async fn run(&self, certificates: &Certificates, metrics: &Metrics) {
        let (mut schedule, mut store) = (self.schedule.clone(), self.store.clone());
        let mut identifier = self.identifier.clone();
        let [renewed, _] = metrics.certificate_reloads();
        loop {
            store.flush().await;
            certificates.report_expiry(metrics);
            report(schedule.health(UnixTime::now()), conditions::raise);
            let wait = schedule.wait(Timestamp::now(), UnixTime::now());
            if !wait.is_zero() {
                match &identifier {
                    Some(identifier) if schedule.is_inquiry_due(Timestamp::now()) => {
                        self.inquire(&mut schedule, identifier).await;
                    }
                    _ => tokio::time::sleep(wait.min(REVIEW_EVERY)).await,
                }
                continue;
            }
            let replaced = identifier.as_ref().filter(|_| schedule.replaces());
            match order::place(
                &self.config,
                &self.client,
                &self.account,
                replaced,
                certificates,
            )
            .await
            {
                Ok(issued) => {
                    // First, so that a server that is seen with a certificate also restarts with it.
                    store.keep(&issued);
                    store.flush().await;
                    certificates.replace(issued.key);
                    schedule.issued(Timestamp::now(), issued.certificate);
                    identifier = issued.identifier;
                    renewed.inc();
                    let wait = schedule.wait(Timestamp::now(), UnixTime::now());
                    let renewal_in_hours = wait.as_secs() / 3_600;
                    tracing::info!(renewal_in_hours, "received a certificate");
                }
                Err(failure) => {
                    schedule.failed(Timestamp::now(), UnixTime::now(), &failure, self.port);
                    report(schedule.health(UnixTime::now()), conditions::raise_again);
                }
            }
        }
    }

    /// Asks for the time of the renewal. A failure is no condition: the certificate is still renewed in time.
    async fn inquire(&self, schedule: &mut Schedule, identifier: &CertificateIdentifier<'_>) {
        match inquiry::ask(&self.client, &self.config.scope.directory, identifier).await {
            Ok(suggestion) => {
                schedule.answered(Timestamp::now(), suggestion);
                if suggestion.is_some() {
                    let wait = schedule.wait(Timestamp::now(), UnixTime::now());
                    let renewal_in_hours = wait.as_secs() / 3_600;
                    tracing::info!(renewal_in_hours, "the authority suggests a time of renewal");
                }
            }
            Err(error) => {
                schedule.inquiry_failed(Timestamp::now());
                tracing::warn!(%error, "could not ask the authority when to renew the certificate; trying again in an hour");
            }
        }
    }
}

/// Raises the one condition that applies, and ends the others.
fn report(health: Health, raise: fn(&'static Kind, &str, String)) {
    let raised = match health {
        Health::Fine => None,
        Health::Pending(cause) => Some((ACME_CERTIFICATE_PENDING, cause)),
        Health::Missing(cause) => Some((ACME_CERTIFICATE_MISSING, cause)),
        Health::NotRenewed(cause) => Some((ACME_RENEWAL_FAILS, cause)),
    };
    for kind in [
        ACME_CERTIFICATE_PENDING,
        ACME_CERTIFICATE_MISSING,
        ACME_RENEWAL_FAILS,
    ] {
        match &raised {
            Some((raised, cause)) if *raised == kind => raise(kind, "", cause.clone()),
            _ => conditions::clear(kind, ""),
        }
    }
}
