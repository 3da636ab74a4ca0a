//! The variables for Mastodon's Redis. Errors and warnings never contain their values.

use std::collections::BTreeMap;

use node::feed::{Address, Login, Place, Server};

use super::Variables;
use super::redis_tls::TlsSettings;
use super::redis_url::{Url, host_and_port};

#[cfg(test)]
mod tests;

const NAMESPACE: &str = "namespaces of Redis are not supported, as in Mastodon since 4.4; move the keys out of the namespace as its upgrade notes say, and remove the setting";

/// The server of a URL that a tool is given in this flag.
///
/// # Errors
/// The URL is not valid, or a part of it would have no effect.
pub fn redis_server(flag: &str, url: &str) -> Result<Server, String> {
    let mut warnings = Vec::new();
    let server = of_url(flag, url, TlsSettings::default(), &mut warnings)?;
    let unused = warnings
        .into_iter()
        .find(|warning| warning.ends_with("has no effect"));
    unused.map_or(Ok(server), Err)
}

impl Variables {
    pub(super) fn redis(&self) -> Result<Address, String> {
        if self.get("REDIS_NAMESPACE").is_some() {
            return Err(format!("REDIS_NAMESPACE: {NAMESPACE}"));
        }
        let (mut warnings, mut sentinels) = (Vec::new(), Vec::new());
        let [mut wish, sentinel_wish] = self.tls_settings()?;
        let (list, master) = (
            self.get("REDIS_SENTINELS"),
            self.get("REDIS_SENTINEL_MASTER"),
        );
        let server = if let Some(url) = self.get("REDIS_URL") {
            let server = of_url("REDIS_URL", url, wish, &mut warnings)?;
            let lacks_password =
                self.get("REDIS_PASSWORD").is_some() && server.login.password.is_none();
            for (name, is_unused) in [
                ("REDIS_PASSWORD", lacks_password),
                ("REDIS_SENTINELS", list.is_some()),
            ] {
                if is_unused {
                    warnings.push(format!(
                        "{name} has no effect beside REDIS_URL, as in Mastodon"
                    ));
                }
            }
            server
        } else {
            if let Some((list, _)) = list.zip(master) {
                sentinels =
                    self.sentinels(list, &sentinel_wish.clone().or(&wish), &mut warnings)?;
                wish = wish.or(&sentinel_wish);
                if sentinels.iter().any(|sentinel| sentinel.tls.is_some()) {
                    wish.is_on.get_or_insert(true);
                }
            } else if list.or(master).is_some() {
                warnings.push(
                    "REDIS_SENTINELS and REDIS_SENTINEL_MASTER have no effect without each other"
                        .into(),
                );
            }
            let host = self.get("REDIS_HOST").unwrap_or("127.0.0.1");
            Server {
                place: place(host, self.number("REDIS_PORT")?.unwrap_or(6_379)).ok_or(
                    "REDIS_HOST: expected the name or address of a host; a URL belongs in \
                     REDIS_URL",
                )?,
                tls: wish.tls(&mut warnings)?,
                login: Login::new(self.get("REDIS_USER"), self.get("REDIS_PASSWORD")),
                database: self.number("REDIS_DB")?.unwrap_or(0),
            }
        };
        warnings.sort();
        warnings.dedup();
        let master = master.unwrap_or_default().into();
        Ok(Address {
            server,
            sentinels,
            master,
            warnings,
        })
    }

    /// What the variables say about TLS: to Redis, and to its sentinels.
    fn tls_settings(&self) -> Result<[TlsSettings; 2], String> {
        let (mut of_redis, mut of_sentinels) = (TlsSettings::default(), TlsSettings::default());
        for name in self.0.keys() {
            // Kubernetes sets such variables for a Service with a name like `redis-tls`.
            let is_of_service = name.contains("_SERVICE_") || name.contains("_PORT");
            let Some((setting, value)) = name
                .strip_prefix("REDIS_")
                .zip(self.get(name))
                .filter(|_| !is_of_service)
            else {
                continue;
            };
            match setting.strip_prefix("SENTINEL_") {
                Some(setting) => of_sentinels.take(setting, value, name)?,
                None => of_redis.take(setting, value, name)?,
            };
        }
        Ok([of_redis, of_sentinels])
    }

    fn sentinels(
        &self,
        list: &str,
        wish: &TlsSettings,
        warnings: &mut Vec<String>,
    ) -> Result<Vec<Server>, String> {
        let user = self
            .get("REDIS_SENTINEL_USERNAME")
            .or(self.get("REDIS_USER"));
        let password = self
            .get("REDIS_SENTINEL_PASSWORD")
            .or(self.get("REDIS_PASSWORD"));
        let port = self.number("REDIS_SENTINEL_PORT")?.unwrap_or(26_379);
        let sentinel = |entry: &str| {
            let mut wish = wish.clone();
            let (scheme, host) = entry.split_once("://").unwrap_or(("", entry));
            if !["", "redis"].contains(&scheme) {
                wish.take("scheme", scheme, "")
                    .map_err(|_| "REDIS_SENTINELS: expected redis:// or rediss://, if any")?;
            }
            Ok(Server {
                place: place(host, port)
                    .ok_or("REDIS_SENTINELS: expected HOST:PORT, separated by commas")?,
                tls: wish.tls(warnings)?,
                login: Login::new(user, password),
                database: 0,
            })
        };
        list.split([',', ' '])
            .filter(|entry| !entry.is_empty())
            .map(sentinel)
            .collect()
    }
}

/// `source` names the URL in messages.
fn of_url(
    source: &str,
    url: &str,
    mut wish: TlsSettings,
    warnings: &mut Vec<String>,
) -> Result<Server, String> {
    let url = Url::parse(url).map_err(|why| format!("{source}: {why}"))?;
    if url.has_tls {
        wish.is_on = Some(true);
    }
    let mut known = BTreeMap::new();
    for (name, value) in &url.parameters {
        let shown = match value.as_str() {
            // It may be the rest of a password with `&`.
            "" => format!("{source}: a parameter without a value"),
            _ => format!("{source}: the parameter {name}"),
        };
        let name = match name.as_str() {
            "user" => "username",
            "pass" => "password",
            name => name,
        };
        match name {
            "username" | "password" | "host" | "port" | "db" | "path" => {
                known.entry(name).or_insert(value.as_str());
            }
            "keyPrefix" | "namespace" => return Err(format!("{shown}: {NAMESPACE}")),
            // Both families of addresses are tried, and both protocols deliver the same.
            "family" | "protocol" => {}
            _ if wish.take(name, value, &shown)? => {}
            _ => warnings.push(format!("{shown} has no effect")),
        }
    }
    let part = |name| known.get(name).copied();
    let invalid = |name| format!("{source}: the {name} is not valid");
    let port = part("port")
        .map_or(Ok(6_379), str::parse)
        .map_err(|_| invalid("port"))?;
    Ok(Server {
        place: match part("path") {
            Some(path) => Place::Unix(path.into()),
            None => {
                place(part("host").unwrap_or("localhost"), port).ok_or_else(|| invalid("host"))?
            }
        },
        tls: wish.tls(warnings)?,
        login: Login::new(part("username"), part("password")),
        database: part("db")
            .map_or(Ok(0), str::parse)
            .map_err(|_| invalid("number of the database"))?,
    })
}

/// `host` may have its own port.
fn place(host: &str, port: u16) -> Option<Place> {
    let (host, own) = host_and_port(host)?;
    Some(Place::Tcp(host.into(), own.parse().unwrap_or(port)))
}
