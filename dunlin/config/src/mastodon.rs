//! The variables of Mastodon's streaming server. Errors never contain their values.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr, ToSocketAddrs};
use std::num::NonZeroU32;
use std::path::Path;
use std::str::FromStr;

use config_core::import::dotenv;
use gateway::core::database::{Dialect, decide};
use gateway::database::Server;
use node::feed::Address;
use sqlx::postgres::PgConnectOptions;
use url::Url;

use super::file::read_text;
use super::{environment, values};

pub(crate) mod redis;
mod redis_tls;
mod redis_url;

/// The settings of a Mastodon instance.
#[derive(Debug, Clone)]
pub struct Instance {
    pub gateway: gateway::protocol::mastodon::Config,
    pub redis: Address,
    pub listen: SocketAddr,
    pub log_level: &'static str,
    pub(super) trust: runtime::outgoing::Trust,
}

struct Variables(BTreeMap<String, String>);

impl Instance {
    /// Reads the environment, over `.env.production` in the working directory.
    pub(super) fn read() -> Result<Self, String> {
        let outer = Variables(environment::all());
        let name = if outer.is_development() {
            ".env"
        } else {
            ".env.production"
        };
        let text = Path::new(name)
            .exists()
            .then(|| read_text(Path::new(name)))
            .transpose();
        let text = text.map_err(|why| format!("{name}: {why}"))?;
        let mut all = dotenv::read(&text.unwrap_or_default());
        all.extend(outer.0);
        Variables(all).instance()
    }
}

impl Variables {
    fn instance(&self) -> Result<Instance, String> {
        let host = self
            .get("BIND")
            .map_or(Ipv4Addr::LOCALHOST.to_string(), |host| {
                host.replace(['[', ']'], "")
            });
        let addresses = (host, self.number("PORT")?.unwrap_or(4_000)).to_socket_addrs();
        Ok(Instance {
            trust: super::outgoing::trust(&self.0),
            listen: addresses
                .ok()
                .and_then(Iterator::min)
                .ok_or("BIND: expected an address of this machine")?,
            gateway: gateway::protocol::mastodon::Config {
                database: self.database()?,
                pool: self.number("DB_POOL")?.map_or(10, NonZeroU32::get),
                socket: self.get("SOCKET").map(Into::into),
            },
            redis: self.redis()?,
            log_level: match self.get("LOG_LEVEL").map(str::to_lowercase).as_deref() {
                Some("silent") => "off",
                Some("fatal" | "error") => "error",
                Some("warn") => "warn",
                Some("debug" | "trace") => "debug",
                _ => "info",
            },
        })
    }

    fn database(&self) -> Result<Server, String> {
        let variables = |name: &str| self.get(name).map(str::to_owned);
        if let Some(url) = self.get("DATABASE_URL") {
            return Server::of_url(&self.database_url(url)?, Dialect::Node, &variables)
                .map_err(|why| format!("DATABASE_URL: {why}"));
        }
        let mode = variables("DB_SSLMODE").map(|mode| ("sslmode".to_owned(), mode));
        let decision = decide(Dialect::Node, mode.as_slice(), &variables)?;
        Ok(Server::postgres(
            self.database_of_parts()?,
            Dialect::Node,
            decision,
            &variables,
        ))
    }

    /// `DB_PASS` applies if the URL has no password.
    fn database_url(&self, url: &str) -> Result<Url, String> {
        let expected = "DATABASE_URL: expected postgres://USER:PASSWORD@HOST/NAME, with special characters as %XX";
        let mut url = Url::parse(&url.replace("@/", "@localhost/"))
            .ok()
            .filter(|url| url.scheme().starts_with("postg"))
            .ok_or(expected)?;
        let has_password =
            url.password().is_some() || url.query_pairs().any(|(name, _)| name == "password");
        if let Some(password) = self.get("DB_PASS").filter(|_| !has_password) {
            url.query_pairs_mut().append_pair("password", password);
        }
        Ok(url)
    }

    fn database_of_parts(&self) -> Result<PgConnectOptions, String> {
        let mut options = if self.is_development() {
            PgConnectOptions::new().database("mastodon_development")
        } else {
            PgConnectOptions::new()
                .host("localhost")
                .username("mastodon")
                .database("mastodon_production")
        };
        if let Some(host) = self.get("DB_HOST") {
            options = options.host(host);
        }
        if let Some(port) = self.number("DB_PORT")? {
            options = options.port(port);
        }
        if let Some(user) = self.get("DB_USER") {
            options = options.username(user);
        }
        if let Some(password) = self.get("DB_PASS") {
            options = options.password(password);
        }
        if let Some(name) = self.get("DB_NAME") {
            options = options.database(name);
        }
        Ok(options)
    }

    /// Mastodon's image sets `NODE_ENV=production`, so a Compose file for it need not.
    fn is_development(&self) -> bool {
        self.get("NODE_ENV") == Some("development")
    }

    fn get(&self, name: &str) -> Option<&str> {
        Some(values::clean(self.0.get(name)?)).filter(|value| !value.is_empty())
    }

    fn number<T: FromStr>(&self, name: &str) -> Result<Option<T>, String> {
        self.get(name)
            .map(|text| {
                text.parse()
                    .map_err(|_| format!("{name}: not a valid number"))
            })
            .transpose()
    }
}

#[cfg(test)]
mod tests {
    use sqlx::ConnectOptions;

    use super::*;

    fn read(lines: &str) -> Result<String, String> {
        let instance = Variables(dotenv::read(&lines.replace(';', "\r\n"))).instance()?;
        let server = &instance.gateway.database;
        let url = server
            .postgres_options()
            .unwrap()
            .to_url_lossy()
            .to_string();
        let database = format!("{} {server:?}", url.split('?').next().unwrap());
        Ok(format!(
            "{} {} {:?}",
            instance.listen, database, instance.redis
        ))
    }

    #[test]
    fn variables_mean_what_they_mean_to_mastodon() {
        for (lines, expected) in [
            (
                "DB_PASS=",
                "127.0.0.1:4000 postgres://mastodon@localhost:5432/mastodon_production localhost:5432 Off Nothing 127.0.0.1:6379",
            ),
            (
                "BIND=[::1];PORT=\"1\";DB_HOST=db;DB_PORT=2;DB_USER=u;DB_PASS=p@;DB_NAME=n;DB_SSLMODE=require;REDIS_HOST=::1;REDIS_PASSWORD=/#",
                "[::1]:1 postgres://u:p%40@db:2/n db:2 Required Full ::1:6379",
            ),
            (
                "DATABASE_URL=postgresql://u@h/n?sslmode=no-verify;DB_PASS=p;DB_HOST=x;REDIS_URL=unix:///r;REDIS_PORT=x",
                "127.0.0.1:4000 postgres://u:p@h:5432/n h:5432 Required Nothing /r",
            ),
            (
                "DATABASE_URL=postgres://u:q@h/n;DB_PASS=p;DB_SSLMODE=require;REDIS_SENTINELS=a, b:1;REDIS_SENTINEL_MASTER=m",
                "127.0.0.1:4000 postgres://u:q@h:5432/n h:5432 Required Nothing m of sentinel a:26379",
            ),
        ] {
            assert_eq!(read(lines).unwrap(), expected);
        }
        for name in [
            "PORT",
            "DB_POOL",
            "DB_PORT",
            "REDIS_DB",
            "REDIS_URL",
            "DATABASE_URL",
        ] {
            let error = read(&format!("{name}=secret")).unwrap_err();
            assert!(
                error.starts_with(name) && !error.contains("secret"),
                "{error}"
            );
        }
    }
}
