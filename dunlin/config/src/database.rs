//! The setting `apps_database`. Errors never contain a part of it.

use std::convert::Infallible;
use std::str::FromStr;

use gateway::core::database::Dialect;
use gateway::database::Server;
use proto::app::Secret;
use serde::{Serialize, Serializer};

use super::webhook::SecretUrl;
use super::{environment, values};

const EXPECTED: &str = "apps_database: expected postgres://USER:PASSWORD@HOST/NAME or mysql://…, with special characters as %XX";

/// Any text. It is checked later, because clap would print an invalid one with its password.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct UncheckedUrl(Secret);

impl FromStr for UncheckedUrl {
    type Err = Infallible;

    fn from_str(text: &str) -> Result<Self, Infallible> {
        Ok(Self(Secret::new(text)))
    }
}

impl Serialize for UncheckedUrl {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        self.0.expose().parse::<SecretUrl>().ok().serialize(to)
    }
}

impl UncheckedUrl {
    /// The URL, if all of it can be followed.
    pub(crate) fn check(&self) -> Result<SecretUrl, String> {
        let url = self.0.expose().parse().map_err(|_| EXPECTED)?;
        server(&url).map(|_| url)
    }
}

/// The server of the URL, with the password that `.pgpass` has at present.
pub fn server(url: &SecretUrl) -> Result<Server, String> {
    let dialect = match url.0.scheme() {
        "postgres" | "postgresql" => Dialect::Libpq,
        "mysql" | "mariadb" => Dialect::MySql,
        _ => return Err(EXPECTED.into()),
    };
    let all = environment::all();
    let variables = |name: &str| {
        Some(values::clean(all.get(name)?).to_owned()).filter(|value| !value.is_empty())
    };
    Server::of_url(&url.0, dialect, &variables).map_err(|why| format!("apps_database: {why}"))
}
