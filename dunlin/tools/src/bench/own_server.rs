//! The `dunlin dev` that the benchmark starts if it is given no server.

use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;

use anyhow::Context;
use dunlin_config::app_argument::AppArgument;

use super::process::Helper;
use crate::client::Server;

const HOST: &str = "127.0.0.1";

/// What the server offers to its clients.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Features {
    pub(super) tls: bool,
    pub(super) compression: bool,
}

/// A running server, which ends when this is dropped.
pub(super) struct OwnServer {
    /// The client address.
    pub(super) address: Server,
    helper: Helper,
    _certificate: Option<Certificate>,
}

impl OwnServer {
    /// Starts a server with this app on free ports.
    pub(super) fn start(app: &AppArgument, features: Features) -> anyhow::Result<Self> {
        let any_port = format!("{HOST}:0");
        let arguments = ["dev", "--listen", &any_port, "--admin", &any_port];
        let mut arguments = arguments.map(str::to_owned).to_vec();
        let certificate = features.tls.then(Certificate::create).transpose()?;
        if let Some(certificate) = &certificate {
            arguments.push(format!("--tls-cert={}", certificate.file().display()));
            arguments.push(format!("--tls-key={}", certificate.key_file().display()));
        }
        if features.compression {
            arguments.push("--compression".into());
        }
        let AppArgument { id, key, secret } = app;
        let apps = ("DUNLIN_APPS", format!("{id}:{key}:{}", secret.expose()));
        let mut helper = Helper::start(&arguments, [apps])?;
        let mut address = client_address(&mut helper)?;
        address.trusted = certificate.as_ref().map(Certificate::file);
        Ok(Self {
            address,
            helper,
            _certificate: certificate,
        })
    }

    pub(super) fn pid(&self) -> u32 {
        self.helper.pid()
    }
}

/// Reads the greeting of the server up to its client address.
fn client_address(server: &mut Helper) -> anyhow::Result<Server> {
    loop {
        let line = server
            .line()
            .context("could not start a server to measure")?;
        let mut words = line.split_whitespace();
        if let (Some("clients"), Some(url)) = (words.next(), words.next()) {
            return url.parse().map_err(anyhow::Error::msg);
        }
    }
}

/// A self-signed certificate and its P-256 key, in a folder that is removed when this is dropped.
struct Certificate {
    folder: PathBuf,
}

impl Certificate {
    fn create() -> anyhow::Result<Self> {
        let name = format!("dunlin-bench-{:016x}", proto::random::number());
        let folder = std::env::temp_dir().join(name);
        let failed = format!("could not write a certificate to {}", folder.display());
        let created = std::fs::DirBuilder::new().mode(0o700).create(&folder);
        created.context(failed.clone())?;
        let certificate = Self { folder };
        let made = rcgen::generate_simple_self_signed([HOST.to_owned()])?;
        std::fs::write(certificate.file(), made.cert.pem())
            .and_then(|()| std::fs::write(certificate.key_file(), made.signing_key.serialize_pem()))
            .context(failed)?;
        Ok(certificate)
    }

    fn file(&self) -> PathBuf {
        self.folder.join("tls.crt")
    }

    fn key_file(&self) -> PathBuf {
        self.folder.join("tls.key")
    }
}

impl Drop for Certificate {
    fn drop(&mut self) {
        // Nothing trusts the certificate after the run, so a remaining file does no harm.
        let _ = std::fs::remove_dir_all(&self.folder);
    }
}
