//! Where Redis is, and how to log in there.

use std::fmt;
use std::path::PathBuf;
use std::sync::{Arc, Once};

use runtime::outgoing::Tls;

/// Where Redis is.
#[derive(Clone)]
pub struct Address {
    /// With sentinels, they name its place.
    pub server: Server,
    pub sentinels: Vec<Server>,
    /// The name that the sentinels know.
    pub master: String,
    /// Settings that have no effect. The node logs them when it starts.
    pub warnings: Vec<String>,
}

/// One Redis, or one sentinel.
#[derive(Debug, Clone)]
pub struct Server {
    pub place: Place,
    pub tls: Option<Tls>,
    pub login: Login,
    pub database: u32,
}

/// Where a server listens.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Place {
    /// A name or an IP address without brackets, and a port.
    Tcp(String, u16),
    Unix(PathBuf),
}

/// The arguments of `AUTH`.
#[derive(Clone)]
pub struct Login {
    pub user: Option<String>,
    pub password: Option<String>,
    /// A login that is not needed is reported once, not at each connection.
    pub(super) warned: Arc<Once>,
}

impl Login {
    /// An empty text counts as none.
    pub fn new(user: Option<&str>, password: Option<&str>) -> Self {
        let [user, password] =
            [user, password].map(|text| text.filter(|text| !text.is_empty()).map(String::from));
        Self {
            user,
            password,
            warned: Arc::new(Once::new()),
        }
    }
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Login").finish_non_exhaustive()
    }
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp(host, port) => write!(f, "{host}:{port}"),
            Self::Unix(path) => write!(f, "{}", path.display()),
        }
    }
}

impl fmt::Debug for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.sentinels.first() {
            None => write!(f, "{}", self.server.place),
            Some(sentinel) => write!(f, "{} of sentinel {}", self.master, sentinel.place),
        }
    }
}
