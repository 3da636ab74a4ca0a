//! The user and password for the bus, as settings apart from its URLs.

use std::convert::Infallible;
use std::path::PathBuf;

use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, percent_encode};
use proto::app::Secret;
use schemars::JsonSchema;
use serde::Serialize;

use super::BusServers;
use super::app::MaskedSecret;
use super::indirect::Reference;
use super::keys::BusKeys;

/// The keys of the login. By default, the URLs contain it, if there is one.
#[derive(Debug, Clone, Default, Serialize, JsonSchema)]
pub struct BusLogin {
    #[serde(skip_serializing_if = "Option::is_none")]
    bus_user: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    bus_password: Option<MaskedSecret>,
    #[serde(skip_serializing_if = "Option::is_none")]
    bus_password_file: Option<PathBuf>,
    bus_password_encoded: bool,
    /// The URLs with the user and the password.
    #[serde(skip)]
    pub(super) servers: Option<BusServers>,
}

impl BusLogin {
    pub(super) fn of(servers: &BusServers, keys: &BusKeys) -> Result<Self, String> {
        Ok(Self {
            bus_user: keys.bus_user.clone(),
            bus_password: keys.bus_password.clone(),
            bus_password_file: keys.bus_password_file.clone(),
            bus_password_encoded: keys.bus_password_encoded.unwrap_or_default(),
            servers: Some(add(servers, keys)?),
        })
    }
}

/// Takes a flag or variable unchanged, so that it equals the password of a NATS server that
/// reads the same variable.
pub(super) fn exact(text: &str) -> Result<MaskedSecret, Infallible> {
    Ok(MaskedSecret(Secret::new(text)))
}

/// The servers with the user and password of the keys, if these are set.
fn add(servers: &BusServers, keys: &BusKeys) -> Result<BusServers, String> {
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
        Some(true) => percent_decode_str(&password).collect(),
        Some(false) | None => password.into_bytes(),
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
        let keys = File::parse(text).expect("a file").bus;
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
