//! The keys for the login and the encryption at NATS, and the bus that they describe.

use std::convert::Infallible;
use std::path::PathBuf;

use clap::Arg;
use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, percent_encode};
use proto::app::Secret;
use proto::subject::ClusterName;
use runtime::{BusHandle, NatsBus, NatsOptions};

use crate::address::BusServers;
use crate::app::MaskedSecret;
use crate::exit::{Exit, Failure};
use crate::indirect::Reference;
use crate::key::prelude::*;
use crate::key::reading;

table!(
    /// Access to NATS.
    pub struct BusAccess {
        /// User for the bus, instead of one in the URL; needs `bus_password` or `bus_password_file`.
        #[key(Of(IN_CLUSTER), OptionalText, value_name = "NAME", flag = secret, default = None)]
        pub bus_user: Option<String>,
        /// Password of `bus_user`, with any characters and without encoding.
        ///
        /// White space and quotes around the flag or variable are a part of the password. Prefer the variable: other users of the machine can read flags.
        #[key(Of(IN_CLUSTER), Plain, flag = exact, default = None)]
        pub bus_password: Option<MaskedSecret>,
        /// File with the password of `bus_user`; line ends at its end are ignored.
        #[key(Of(IN_CLUSTER), FilePath, default = None)]
        pub bus_password_file: Option<PathBuf>,
        /// Whether the password is written as in a URL, with `%2F` for `/`.
        #[key(Of(IN_CLUSTER), Boolean, default = false)]
        pub bus_password_encoded: bool,
        /// Credentials for the bus (a NATS `.creds` file).
        #[key(Of(IN_CLUSTER), FilePath, default = None)]
        pub bus_creds: Option<PathBuf>,
        /// Certificate authorities for the bus (PEM), instead of the ones of the system; enables TLS.
        #[key(Of(IN_CLUSTER), FilePath, default = None)]
        pub bus_ca: Option<PathBuf>,
        /// Client certificate for the bus (PEM), for NATS servers that verify clients; enables TLS.
        #[key(Of(IN_CLUSTER), FilePath, default = None)]
        pub bus_cert: Option<PathBuf>,
        /// Private key of `bus_cert` (PEM).
        #[key(Of(IN_CLUSTER), FilePath, default = None)]
        pub bus_key: Option<PathBuf>,
        /// Start TLS before the first message of the NATS server, for servers with `handshake_first`; enables TLS.
        #[key(Of(IN_CLUSTER), Boolean, default = false)]
        pub bus_tls_first: bool,
    }
);

impl Default for BusAccess {
    fn default() -> Self {
        reading::defaults()
    }
}

/// Takes a flag or variable unchanged, so that it equals the password of a NATS server that
/// reads the same variable.
fn exact(flag: Arg) -> Arg {
    let parse = |text: &str| Ok::<_, Infallible>(Some(MaskedSecret(Secret::new(text))));
    secret(flag).allow_hyphen_values(true).value_parser(parse)
}

/// The bus of a cluster.
#[derive(Debug, Clone)]
pub struct Bus {
    pub cluster: ClusterName,
    /// As the key `bus` has them.
    pub servers: BusServers,
    /// The same with the user and the password of the other keys.
    pub(crate) with_login: BusServers,
    access: BusAccess,
}

impl Bus {
    pub fn new(
        cluster: ClusterName,
        servers: BusServers,
        access: BusAccess,
    ) -> Result<Self, String> {
        if access.bus_cert.is_some() != access.bus_key.is_some() {
            return Err("bus_cert and bus_key: set both or neither".into());
        }
        Ok(Self {
            cluster,
            with_login: add(&servers, &access)?,
            servers,
            access,
        })
    }

    /// Opens the bus, which connects and reconnects in the background.
    pub async fn connect(&self, name: String) -> Result<BusHandle, Failure> {
        tracing::info!(servers = %self.servers, cluster = %self.cluster, "connecting to the bus");
        let access = self.access.clone();
        let bus = NatsBus::connect(NatsOptions {
            servers: self.with_login.expose().to_owned(),
            credentials: access.bus_creds,
            ca: access.bus_ca,
            certificate: access.bus_cert.zip(access.bus_key),
            tls_first: access.bus_tls_first,
            name,
        });
        // An unreachable bus is not an error here; only invalid options are.
        Ok(bus.await.map_err(|error| Exit::Config.with(error))?)
    }
}

/// The servers with the user and password of the keys, if these are set.
fn add(servers: &BusServers, keys: &BusAccess) -> Result<BusServers, String> {
    let password = keys.bus_password.as_ref().map(|masked| masked.0.expose());
    let password = match (
        password.filter(|text| !text.is_empty()),
        &keys.bus_password_file,
    ) {
        (Some(_), Some(_)) => return Err("bus_password and bus_password_file: set only one".into()),
        (None, Some(path)) => {
            let read = Reference::File(path.clone()).read();
            Some(read.map_err(|why| format!("bus_password_file: {why}"))?)
        }
        (password, None) => password.map(str::to_owned),
    };
    let (user, password) = match (&keys.bus_user, password) {
        (None, None) => return Ok(servers.clone()),
        (Some(user), Some(password)) => (user, password),
        (Some(_), None) => return Err("bus_user needs bus_password or bus_password_file".into()),
        (None, Some(_)) => return Err("the password for the bus needs bus_user".into()),
    };
    if servers.expose().contains('@') || keys.bus_creds.is_some() {
        return Err(
            "bus_user: there is another login in the URL of bus, or in bus_creds; set only one"
                .into(),
        );
    }
    let password = match keys.bus_password_encoded {
        true => percent_decode_str(&password).collect(),
        false => password.into_bytes(),
    };
    let [user, password] =
        [user.as_bytes(), &password].map(|text| percent_encode(text, NON_ALPHANUMERIC));
    // The user of one URL applies to all servers.
    let urls = servers
        .expose()
        .replacen("://", &format!("://{user}:{password}@"), 1);
    urls.parse().map_err(|error| format!("bus: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::file::File;

    fn login(servers: &str, text: &str) -> Result<String, String> {
        let keys = File::parse(text).expect("a file").keys.bus;
        add(&servers.parse().expect("URLs"), &keys).map(|all| all.expose().to_owned())
    }

    #[test]
    fn a_password_can_have_any_characters() {
        let text = "bus_user = 'a@b'\nbus_password = 'x/,: %ä'";
        let expected = "tls://a%40b:x%2F%2C%3A%20%25%C3%A4@one,nats://two";
        assert_eq!(login("tls://one,nats://two", text).unwrap(), expected);
    }

    #[test]
    fn only_valid_escapes_of_an_encoded_password_are_decoded() {
        let text = "bus_user = 'u'\nbus_password = 'a%2F/%x'\nbus_password_encoded = true";
        assert_eq!(login("nats://a", text).unwrap(), "nats://u:a%2F%2F%25x@a");
    }

    #[test]
    fn half_a_login_and_two_logins_are_refused() {
        let whole = "bus_user = 'u'\nbus_password = 'hunter2'\n";
        for (servers, text, why) in [
            ("nats://a", "bus_user = 'u'", "needs bus_password"),
            ("nats://a", "bus_password = 'hunter2'", "needs bus_user"),
            ("nats://token@a", whole, "another login"),
            (
                "nats://a",
                &format!("{whole}bus_creds = 'c'"),
                "another login",
            ),
            (
                "nats://a",
                &format!("{whole}bus_password_file = 'f'"),
                "only one",
            ),
        ] {
            let error = login(servers, text).unwrap_err();
            assert!(error.contains(why) && !error.contains("hunter2"), "{error}");
        }
    }
}
