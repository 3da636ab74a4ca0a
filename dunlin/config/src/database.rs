//! The setting `apps_database`. Errors never contain a part of it.

use gateway::core::database::Dialect;
use gateway::database::Server;

use super::webhook::SecretUrl;
use super::{environment, values};

const EXPECTED: &str = "apps_database: expected postgres://USER:PASSWORD@HOST/NAME or mysql://…, with special characters as %XX";

/// The URL, if all of it can be followed.
pub(super) fn check(text: &str) -> Result<SecretUrl, String> {
    let url = text.parse().map_err(|_| EXPECTED)?;
    server(&url).map(|_| url)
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
