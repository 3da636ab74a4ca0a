//! Shell: the one way to connect to PostgreSQL, MySQL or MariaDB, for Mastodon and for the table
//! of apps. What a URL asks for is decided in [`core::database`](crate::core::database).
//!
//! sqlx accepts neither a verifier nor a stream of ours, and the other drivers for MySQL do not
//! either. So sqlx is built without TLS. If a connection may need TLS, sqlx connects to a tunnel
//! in this process, which negotiates TLS through [`runtime::outgoing`] and then copies bytes:
//!
//! ```text
//!   sqlx ── Unix socket ──▶ tunnel ── TCP, TLS ──▶ server
//! ```
//!
//! sqlx never uses SCRAM's channel binding and tells the server so, so the tunnel does not
//! disturb a login at PostgreSQL. MySQL's login depends on TLS, and the tunnel takes part in it.

mod mysql;
mod postgres;
mod route;
mod tunnel;

use std::time::Duration;
use std::{fmt, io};

use sqlx::mysql::{MySqlConnectOptions, MySqlSslMode};
use sqlx::postgres::{PgConnectOptions, PgSslMode};
use sqlx::{ConnectOptions, MySqlConnection, PgConnection};
use tokio::time::timeout;
use url::Url;

use crate::core::database::{Decision, Dialect, TlsMode, Variables, decide};
use route::{Place, Route};
use tunnel::{Protocol, Tunnel};

/// Longest search for the cause of a timeout.
const DIAGNOSIS: Duration = Duration::from_millis(500);

/// A database, and how to reach it. It is printed as its address.
#[derive(Clone)]
pub struct Server {
    options: Options,
    route: Route,
    /// What is ignored of the settings, without values.
    pub warnings: Vec<String>,
}

#[derive(Clone)]
enum Options {
    Postgres(PgConnectOptions),
    /// With the password, which sqlx does not return.
    MySql(MySqlConnectOptions, Vec<u8>),
}

/// Opens connections to one server. They outlive it.
#[derive(Debug)]
pub struct Connector {
    /// Its options lead to the tunnel, if there is one.
    server: Server,
    _tunnel: Option<Tunnel>,
}

/// An open connection.
#[derive(Debug)]
pub enum Connection {
    /// To PostgreSQL or PgBouncer.
    Postgres(PgConnection),
    /// To MySQL or MariaDB.
    MySql(MySqlConnection),
}

impl Server {
    /// The server of a URL.
    ///
    /// # Errors
    /// What cannot be followed, without any value.
    pub fn of_url(url: &Url, dialect: Dialect, variables: Variables<'_>) -> Result<Self, String> {
        let parameters: Vec<_> = url.query_pairs().into_owned().collect();
        let decision = decide(dialect, &parameters, variables)?;
        let mut url = url.clone();
        url.query_pairs_mut().clear().extend_pairs(&decision.passed);
        let invalid = |_| "a port, an address or a %XX in it is not valid".to_owned();
        if dialect != Dialect::MySql {
            let options = PgConnectOptions::from_url(&url).map_err(invalid)?;
            return Ok(Self::postgres(options, dialect, decision, variables));
        }
        let options = MySqlConnectOptions::from_url(&url).map_err(invalid)?;
        let host = options.get_host().trim_matches(['[', ']']).to_owned();
        let place = match options.get_socket() {
            Some(path) => Place::Socket(path.clone()),
            None => Place::Tcp(host.clone(), options.get_port()),
        };
        let password = percent_encoding::percent_decode_str(url.password().unwrap_or_default());
        let options = options.ssl_mode(MySqlSslMode::Disabled);
        Ok(Self {
            options: Options::MySql(options.disable_statement_logging(), password.collect()),
            route: Route {
                place,
                host,
                dialect,
                encryption: decision.encryption,
            },
            warnings: decision.warnings,
        })
    }

    /// A PostgreSQL server. Of `options`, nothing about TLS counts.
    pub fn postgres(
        options: PgConnectOptions,
        dialect: Dialect,
        decision: Decision,
        variables: Variables<'_>,
    ) -> Self {
        let Decision {
            mut encryption,
            passed,
            mut warnings,
        } = decision;
        let (host, port) = (
            options.get_host().trim_matches(['[', ']']).to_owned(),
            options.get_port(),
        );
        let folder = options.get_socket().cloned();
        let place = match folder.or_else(|| host.starts_with('/').then(|| host.clone().into())) {
            Some(folder) => {
                if std::mem::replace(&mut encryption.need, TlsMode::Off) == TlsMode::Required {
                    warnings.push(
                        "TLS is not used, because PostgreSQL has none on a Unix socket".into(),
                    );
                }
                Place::Socket(folder.join(format!(".s.PGSQL.{port}")))
            }
            None => {
                let address = passed.into_iter().rfind(|(name, _)| name == "hostaddr");
                let address = address
                    .map(|(_, value)| value)
                    .or_else(|| variables("PGHOSTADDR"));
                Place::Tcp(address.unwrap_or_else(|| host.clone()), port)
            }
        };
        // PgBouncer refuses a client that sets `extra_float_digits`.
        let options = options
            .ssl_mode(PgSslMode::Disable)
            .extra_float_digits(None);
        Self {
            options: Options::Postgres(options.disable_statement_logging()),
            route: Route {
                place,
                host,
                dialect,
                encryption,
            },
            warnings,
        }
    }

    /// Logs the warnings.
    pub fn warn(&self) {
        for warning in &self.warnings {
            tracing::warn!(database = %self, "{warning}");
        }
    }

    /// The options for sqlx, if this is PostgreSQL.
    pub fn postgres_options(&self) -> Option<&PgConnectOptions> {
        match &self.options {
            Options::Postgres(options) => Some(options),
            Options::MySql(..) => None,
        }
    }
}

impl fmt::Display for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.route.place.fmt(f)
    }
}

impl fmt::Debug for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self} {:?}", self.route.encryption)
    }
}

impl Connector {
    /// Does not connect yet.
    ///
    /// # Errors
    /// When the process may not open a Unix socket.
    pub fn start(mut server: Server) -> io::Result<Self> {
        let route = &server.route;
        let may_encrypt = route.encryption.need != TlsMode::Off;
        let mut tunnel = None;
        server.options = match server.options {
            Options::Postgres(options) if may_encrypt => {
                // sqlx appends this name to the folder.
                let name = format!(".s.PGSQL.{}", options.get_port());
                let started = Tunnel::start(route.clone(), Protocol::Postgres, &name)?;
                Options::Postgres(options.socket(tunnel.insert(started).folder()))
            }
            Options::MySql(options, password) if may_encrypt || route.is_local() => {
                let (protocol, name) = (Protocol::MySql(password.clone()), "mysql");
                let started = Tunnel::start(route.clone(), protocol, name)?;
                let path = tunnel.insert(started).folder().join(name);
                Options::MySql(options.socket(path), password)
            }
            direct => direct,
        };
        Ok(Self {
            server,
            _tunnel: tunnel,
        })
    }

    /// The server. Its options are valid only while this connector lives.
    pub fn server(&self) -> &Server {
        &self.server
    }

    /// Connects and logs in, without a time limit.
    ///
    /// # Errors
    /// Pass them to [`explain`].
    pub async fn connect(&self) -> sqlx::Result<Connection> {
        Ok(match &self.server.options {
            Options::Postgres(options) => Connection::Postgres(options.connect().await?),
            Options::MySql(options, _) => Connection::MySql(options.connect().await?),
        })
    }

    /// [`explain`] for a pool, which hides why it got no connection.
    pub async fn diagnose(&self, error: &sqlx::Error) -> String {
        if !matches!(error, sqlx::Error::PoolTimedOut) {
            return explain(error);
        }
        match timeout(DIAGNOSIS, self.server.route.open()).await {
            Ok(Ok(_)) => "no connection was ready in time: the server is slow, is starting or has \
                          too many clients, or all connections are busy"
                .into(),
            Ok(Err(error)) => error.to_string(),
            Err(_) => format!(
                "{} does not answer; check the address and the firewall",
                self.server
            ),
        }
    }
}

/// The cause of a failure, for a log.
pub fn explain(error: &sqlx::Error) -> String {
    match error {
        // The whole error names a line in the sources of PostgreSQL.
        sqlx::Error::Database(error) => error.message().into(),
        sqlx::Error::Io(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
            "the server has closed the connection".into()
        }
        sqlx::Error::Io(error) => error.to_string(),
        other => other.to_string(),
    }
}
