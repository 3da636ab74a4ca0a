//! Signatures of the Pusher protocol, for subscriptions, sign-ins and API requests. All
//! comparisons of secrets take constant time.

use std::borrow::Cow;

use hmac::Mac;
use md5::{Digest, Md5};
use proto::channel::{Alphabet, ChannelName};
use proto::error::ErrorCode;
use proto::id::ConnectionId;
use proto::time::UnixTime;

use crate::token::keyed;

use proto::app::{App, Secret};

/// How far the clocks of a backend and this server can differ.
pub const TIMESTAMP_TOLERANCE_SECS: u64 = 600;
/// Longest part of the expected text that an error about a wrong signature shows.
const SHOWN_CHARS_MAX: usize = 512;

/// Why a signature was refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// A parameter is missing or invalid.
    #[error("{0} is missing or malformed")]
    Missing(&'static str),
    /// The key belongs to another app.
    #[error("the key is not the one of this app")]
    WrongKey,
    /// The key has lost a character that means something else in a query.
    #[error(
        "the key is not the one of this app, because its + or & is not escaped in the query; give the app a key without these"
    )]
    UnescapedKey,
    /// The timestamp is too old, or in the future.
    #[error(
        "auth_timestamp is {off_secs} s away from this server's clock; {TIMESTAMP_TOLERANCE_SECS} s are allowed"
    )]
    StaleTimestamp {
        /// The difference.
        off_secs: u64,
    },
    /// The body is not the signed one.
    #[error("body_md5 is not the MD5 of the body")]
    WrongBody,
    /// Another text was signed, or with another secret.
    #[error(
        "the signature is not the hex HMAC-SHA256, with the app's secret, of {}", shown(.of)
    )]
    WrongSignature {
        /// The text that should have been signed.
        of: String,
    },
}

/// The text as JSON, so that people can also compare invisible characters.
fn shown(text: &str) -> String {
    let mut cut: String = text.chars().take(SHOWN_CHARS_MAX).collect();
    let is_cut = cut.len() < text.len();
    cut = serde_json::Value::from(cut).to_string();
    if is_cut {
        cut.push_str(" and so on");
    }
    cut
}

impl Error {
    /// The code for the API.
    pub fn code(&self) -> ErrorCode {
        match self {
            Self::Missing(_) => ErrorCode::MissingSignature,
            Self::StaleTimestamp { .. } => ErrorCode::StaleTimestamp,
            Self::WrongKey | Self::UnescapedKey | Self::WrongBody | Self::WrongSignature { .. } => {
                ErrorCode::BadSignature
            }
        }
    }

    /// The label for metrics.
    pub fn reason(&self) -> &'static str {
        match self {
            Self::Missing(_) => "missing",
            Self::StaleTimestamp { .. } => "expired",
            Self::WrongKey | Self::UnescapedKey | Self::WrongBody | Self::WrongSignature { .. } => {
                "bad_signature"
            }
        }
    }
}

/// The signature for a subscription, as the app's backend computes it: the `auth` of the client
/// without the key and the colon.
pub fn channel_signature(
    secret: &Secret,
    connection: ConnectionId,
    channel: &ChannelName,
    channel_data: Option<&str>,
) -> String {
    sign(secret, &channel_text(connection, channel, channel_data))
}

/// Checks a client's `auth` for a channel: `<app key>:<hex signature>`.
pub fn verify_channel(
    app: &App,
    connection: ConnectionId,
    channel: &ChannelName,
    channel_data: Option<&str>,
    auth: Option<&str>,
) -> Result<(), Error> {
    let (key, signature) = auth
        .and_then(|auth| auth.rsplit_once(':'))
        .ok_or(Error::Missing("auth"))?;
    // The key is public, so the comparison need not take constant time.
    if key != &*app.key {
        return Err(Error::WrongKey);
    }
    let text = channel_text(connection, channel, channel_data);
    verify(app, text, signature)
}

/// Checks a client's `auth` for a sign-in with this `user_data`.
pub fn verify_user(
    app: &App,
    connection: ConnectionId,
    user_data: &str,
    auth: &str,
) -> Result<(), Error> {
    let (key, signature) = auth.rsplit_once(':').ok_or(Error::Missing("auth"))?;
    if key != &*app.key {
        return Err(Error::WrongKey);
    }
    verify(app, user_text(connection, user_data), signature)
}

/// The signature for a sign-in, as the app's backend computes it: the `auth` of the client without
/// the key and the colon.
pub fn user_signature(secret: &Secret, connection: ConnectionId, user_data: &str) -> String {
    sign(secret, &user_text(connection, user_data))
}

fn user_text(connection: ConnectionId, user_data: &str) -> String {
    format!("{connection}::user::{user_data}")
}

fn channel_text(
    connection: ConnectionId,
    channel: &ChannelName,
    channel_data: Option<&str>,
) -> String {
    match channel_data {
        Some(data) => format!("{connection}:{channel}:{data}"),
        None => format!("{connection}:{channel}"),
    }
}

/// The signed parts of an API request. The query contains the MD5 of the body, so the signature can
/// be checked before the body is read.
#[derive(Debug, Clone, Copy)]
pub struct Request<'a> {
    /// The method, in upper case.
    pub method: &'a str,
    /// The path without the query, as the client sends it.
    pub path: &'a str,
    /// The raw query string.
    pub query: &'a str,
}

/// A request with a valid signature, whose body is not checked yet.
#[derive(Debug, PartialEq, Eq)]
#[must_use]
pub struct Signed {
    body_md5: Option<String>,
    /// The names of channels that it may have.
    pub alphabet: Alphabet,
}

impl Signed {
    /// Checks that the body is the signed one.
    pub fn check_body(&self, body: &[u8]) -> Result<(), Error> {
        let Some(md5) = &self.body_md5 else {
            return if body.is_empty() {
                Ok(())
            } else {
                Err(Error::Missing("body_md5"))
            };
        };
        // The digest is public, because it is part of the URL.
        if body.is_empty() || md5.eq_ignore_ascii_case(&hex::encode(Md5::digest(body))) {
            return Ok(());
        }
        Err(Error::WrongBody)
    }
}

/// Checks the signature of an API request.
pub fn verify_request(app: &App, request: Request<'_>, now: UnixTime) -> Result<Signed, Error> {
    let parameters = parameters(request.query);
    let find = |name: &str| {
        parameters
            .iter()
            .find(|(key, _)| key == name)
            .map(|(_, value)| &**value)
    };
    let get = |name: &'static str| find(name).ok_or(Error::Missing(name));
    if get("auth_key")? != &*app.key {
        return Err(
            match request.query.contains(&format!("auth_key={}&", app.key)) {
                true => Error::UnescapedKey,
                false => Error::WrongKey,
            },
        );
    }
    if get("auth_version")? != "1.0" {
        return Err(Error::Missing("auth_version"));
    }
    let signature = get("auth_signature")?;
    let timestamp: u64 = get("auth_timestamp")?
        .parse()
        .map_err(|_| Error::Missing("auth_timestamp"))?;
    verify(app, request_text(request, &parameters), signature)?;
    // Last, so that only clients with the secret can read this server's clock.
    let off_secs = timestamp.abs_diff(now.secs());
    if off_secs > TIMESTAMP_TOLERANCE_SECS {
        return Err(Error::StaleTimestamp { off_secs });
    }
    Ok(Signed {
        body_md5: find("body_md5").map(str::to_owned),
        alphabet: match find(ALL_NAMES.0) == Some(ALL_NAMES.1) {
            true => Alphabet::Wide,
            false => Alphabet::Basic,
        },
    })
}

/// With this parameter, a signed request may have the names that only Centrifuge has. Without it,
/// they are errors, as in Pusher.
pub const ALL_NAMES: (&str, &str) = ("names", "all");

/// Signs an API request. Returns its query: parameters and signature.
pub fn sign_request(
    key: &str,
    secret: &Secret,
    request: Request<'_>,
    body: &[u8],
    now: UnixTime,
) -> String {
    let mut query = form_urlencoded::Serializer::new(request.query.to_owned());
    query
        .append_pair("auth_key", key)
        .append_pair("auth_timestamp", &now.secs().to_string())
        .append_pair("auth_version", "1.0");
    if !body.is_empty() {
        query.append_pair("body_md5", &hex::encode(Md5::digest(body)));
    }
    let query = query.finish();
    let signature = sign(secret, &request_text(request, &parameters(&query)));
    format!("{query}&auth_signature={signature}")
}

type Parameter<'a> = (Cow<'a, str>, Cow<'a, str>);

/// The decoded parameters, sorted, with names in lower case.
fn parameters(query: &str) -> Vec<Parameter<'_>> {
    let mut parameters = Vec::with_capacity(8);
    for (mut key, value) in form_urlencoded::parse(query.as_bytes()) {
        if key.bytes().any(|byte| byte.is_ascii_uppercase()) {
            key.to_mut().make_ascii_lowercase();
        }
        parameters.push((key, value));
    }
    parameters.sort_unstable();
    parameters
}

fn request_text(request: Request<'_>, parameters: &[Parameter<'_>]) -> String {
    let Request {
        method,
        path,
        query,
    } = request;
    let mut text = String::with_capacity(path.len() + query.len());
    text.extend([method, "\n", path, "\n"]);
    let signed = parameters.iter().filter(|(key, _)| key != "auth_signature");
    for (at, (key, value)) in signed.enumerate() {
        text.extend([if at == 0 { "" } else { "&" }, key, "=", value]);
    }
    text
}

fn sign(secret: &Secret, text: &str) -> String {
    let mac = keyed(secret).chain_update(text);
    hex::encode(mac.finalize().into_bytes())
}

fn verify(app: &App, text: String, signature: &str) -> Result<(), Error> {
    let mut macs = app
        .secrets()
        .map(|secret| keyed(secret).chain_update(&text));
    match hex::decode(signature) {
        Ok(signature) if macs.any(|mac| mac.verify_slice(&signature).is_ok()) => Ok(()),
        _ => Err(Error::WrongSignature { of: text.clone() }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn app() -> App {
        App::new(
            "3".parse().unwrap(),
            "278d425bdf160c739803",
            "7ad3773142a6692b25b8",
        )
    }

    /// The worked example of the Pusher documentation, "Authenticating users".
    #[test]
    fn the_documented_channel_signature() {
        let connection = "1234.1234".parse().unwrap();
        let channel: ChannelName = "private-foobar".parse().unwrap();
        let signature = "58df8b0c36d6982b82c3ecf6b4662e34fe8c25bba48f5369f135bf843651c3a4";
        assert_eq!(
            channel_signature(&app().secret, connection, &channel, None),
            signature
        );
        let auth = format!("278d425bdf160c739803:{signature}");
        let verify = |auth: Option<&str>| verify_channel(&app(), connection, &channel, None, auth);
        assert_eq!(verify(Some(&auth)), Ok(()));
        assert_eq!(verify(None), Err(Error::Missing("auth")));
        assert_eq!(verify(Some("")), Err(Error::Missing("auth")));
        assert_eq!(
            verify(Some(&auth.replace("278d", "0000"))),
            Err(Error::WrongKey)
        );
        let of = "1234.1234:private-foobar".to_owned();
        let wrong = Err(Error::WrongSignature { of });
        assert_eq!(verify(Some(&auth.replace("58df", "58de"))), wrong);
        assert_eq!(verify(Some("278d425bdf160c739803:zz")), wrong);
    }

    /// The worked example of the Pusher documentation, "HTTP API".
    #[test]
    fn the_documented_request_signature() {
        let body = br#"{"name":"foo","channels":["project-3"],"data":"{\"some\":\"data\"}"}"#;
        let query = "auth_key=278d425bdf160c739803&auth_timestamp=1353088179&auth_version=1.0\
            &body_md5=ec365a775a4cd0599faeb73354201b6f\
            &auth_signature=da454824c97ba181a32ccc17a72625ba02771f50b50e1e7430e47a1f3f457e6c";
        let request = Request {
            method: "POST",
            path: "/apps/3/events",
            query,
        };
        let now = UnixTime(1_353_088_179 * 1_000_000);
        let signed = verify_request(&app(), request, now).unwrap();
        assert_eq!(signed.check_body(body), Ok(()));
        assert_eq!(signed.check_body(b"{}"), Err(Error::WrongBody));
        let late = UnixTime(now.0 + 601 * 1_000_000);
        assert_eq!(
            verify_request(&app(), request, late),
            Err(Error::StaleTimestamp { off_secs: 601 })
        );
        let other_path = Request {
            path: "/apps/3/event",
            ..request
        };
        let of = "POST\n/apps/3/event\nauth_key=278d425bdf160c739803\
            &auth_timestamp=1353088179&auth_version=1.0\
            &body_md5=ec365a775a4cd0599faeb73354201b6f"
            .to_owned();
        let wrong = Error::WrongSignature { of };
        assert_eq!(verify_request(&app(), other_path, now), Err(wrong.clone()));
        assert!(
            wrong
                .to_string()
                .contains(r#"of "POST\n/apps/3/event\nauth_key=278d"#)
        );
        let unsigned = Request {
            query: "auth_key=278d425bdf160c739803&auth_version=1.0",
            ..request
        };
        assert_eq!(
            verify_request(&app(), unsigned, now),
            Err(Error::Missing("auth_signature"))
        );
    }

    #[test]
    fn a_long_text_is_shown_by_its_beginning() {
        assert_eq!(shown("a\"b"), r#""a\"b""#);
        let long = "é".repeat(SHOWN_CHARS_MAX + 1);
        let begin = format!("\"{}\" and so on", "é".repeat(SHOWN_CHARS_MAX));
        assert_eq!(shown(&long), begin);
    }

    #[test]
    fn own_signatures_are_accepted() {
        let now = UnixTime(5_000_000_000);
        let request = Request {
            method: "GET",
            path: "/apps/3/channels",
            query: "info=a%20b&filter_by_prefix=x",
        };
        let query = sign_request("278d425bdf160c739803", &app().secret, request, b"", now);
        let signed = verify_request(
            &app(),
            Request {
                query: &query,
                ..request
            },
            now,
        )
        .unwrap();
        assert_eq!(signed.check_body(b""), Ok(()));
        assert_eq!(signed.check_body(b"more"), Err(Error::Missing("body_md5")));
    }

    proptest! {
        #[test]
        fn arbitrary_requests_never_panic(query in ".{0,200}", path in ".{0,50}") {
            let request = Request { method: "POST", path: &path, query: &query };
            prop_assert!(verify_request(&app(), request, UnixTime(0)).is_err());
        }

        #[test]
        fn arbitrary_auth_never_passes(auth in ".{0,120}") {
            let channel: ChannelName = "private-x".parse().unwrap();
            let connection = "1.1".parse().unwrap();
            prop_assert!(verify_channel(&app(), connection, &channel, None, Some(&auth)).is_err());
        }
    }
}
