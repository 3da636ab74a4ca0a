//! The keys for TLS at the client address, and for the proxies in front of it.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use gateway::core::acme::Scope;
use gateway::tls::{self, acme};

use crate::acme::{Directory, Domain, Domains, Email};
use crate::address::{ListenAddress, TrustedProxies};
use crate::key::prelude::*;
use crate::outgoing;

table!(
    /// TLS and load balancers.
    pub(crate) struct Tls {
        /// Domains for which the server gets and renews a certificate, such as `ws.example.com`; this accepts the terms of service of the authority.
        ///
        /// Port 443 of each domain must lead to this server. Clients and backends then connect with TLS.
        #[key(Of(&[Server]), Domains, default = Vec::new())]
        pub(crate) acme: Vec<Domain>,
        /// E-mail address at which the certificate authority can reach you [default: not set].
        ///
        /// Let's Encrypt does not keep it, and sends no warning before a certificate expires. `dunlin status` and the alerts do.
        #[key(Of(&[Server]), OptionalText, value_name = "ADDRESS", default = None)]
        pub(crate) acme_email: Option<Email>,
        /// URL of the ACME directory of the certificate authority [default: that of Let's Encrypt].
        #[key(Of(&[Server]), OptionalText, value_name = "URL", default = None)]
        pub(crate) acme_directory: Option<Directory>,
        /// Certificate authorities for the connection to `acme_directory` (PEM), instead of the ones of the system.
        #[key(Of(&[Server]), FilePath, default = None)]
        pub(crate) acme_ca: Option<PathBuf>,
        /// Certificate for the client address, with its intermediate certificates (PEM); clients and backends then connect with TLS.
        ///
        /// The file is read again when it changes.
        #[key(Of(WITH_CLIENTS), FilePath, default = None)]
        pub(crate) tls_cert: Option<PathBuf>,
        /// Private key of `tls_cert` (PEM).
        #[key(Of(WITH_CLIENTS), FilePath, default = None)]
        pub(crate) tls_key: Option<PathBuf>,
        /// Proxies in front of the gateway: addresses or networks such as `10.0.0.0/8,fd00::1`, or `none` [default: not set].
        ///
        /// The gateway trusts the `X-Forwarded-For` header of these proxies and applies the limits per address. Without this setting, limits per address are off.
        #[key(Of(WITH_CLIENTS), Joined, value_name = "CIDR", default = None)]
        pub(crate) trusted_proxies: Option<TrustedProxies>,
        /// Another address for backends, in a private network [default: not set].
        ///
        /// The server API of Centrifuge is then only served there. It also has the HTTP API, `/health` and `/ready`, and never TLS.
        #[key(Of(WITH_CLIENTS), ListenAddress, default = None)]
        pub(crate) api_listen: Option<SocketAddr>,
    }
);

impl Tls {
    pub(crate) fn has_domains(&self) -> bool {
        !self.acme.is_empty()
    }

    /// The certificate of `tls_cert` and `tls_key`.
    pub(crate) fn files(&self) -> Result<Option<tls::Source>, String> {
        match (self.tls_cert.clone(), self.tls_key.clone()) {
            (Some(certificate), Some(key)) => {
                Ok(Some(tls::Source::Files(tls::Files { certificate, key })))
            }
            (Some(_), None) => Err("tls_cert is set and tls_key is not; TLS needs both".into()),
            (None, Some(_)) => Err("tls_key is set and tls_cert is not; TLS needs both".into()),
            (None, None) => Ok(None),
        }
    }

    /// The certificate that a server with the data directory `data` orders, if it has domains.
    pub(crate) fn ordered(&mut self, data: &Path) -> Result<Option<tls::Source>, String> {
        if !self.has_domains() {
            let other = (self.acme_email.as_ref().map(|_| "acme_email"))
                .or(self.acme_directory.as_ref().map(|_| "acme_directory"))
                .or(self.acme_ca.as_ref().map(|_| "acme_ca"));
            return other.map_or(Ok(None), |key| {
                Err(format!(
                    "{key} is set and acme is not; name the domain with --acme DOMAIN"
                ))
            });
        }
        if self.tls_cert.is_some() {
            return Err(
                "acme and tls_cert are both set; the certificate is either ordered or read from \
                 files, so remove one of them"
                    .into(),
            );
        }
        let mut domains: Vec<String> = Vec::new();
        self.acme.retain(|Domain(domain)| {
            let is_new = !domains.contains(domain);
            domains.extend(is_new.then(|| domain.clone()));
            is_new
        });
        let default = Directory(acme::LETS_ENCRYPT.into());
        let directory = self.acme_directory.get_or_insert(default).0.clone();
        Ok(Some(tls::Source::Acme(Box::new(acme::Config {
            scope: Scope { directory, domains },
            email: self.acme_email.clone().map(|email| email.0),
            ca: self.acme_ca.clone(),
            folder: data.join("acme"),
            proxies: outgoing::proxies(),
        }))))
    }
}
