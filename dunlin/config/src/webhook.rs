//! The configuration of a webhook endpoint.

use std::collections::BTreeMap;
use std::str::FromStr;

use base64::prelude::{BASE64_STANDARD, Engine};
use hyper::header::{HeaderName, HeaderValue};
use node::core::webhooks::endpoints::pattern;
use proto::app::Secret;
use proto::webhook::{Endpoint, HiddenText, Kind, masking};
use serde::{Serialize, Serializer};
use url::{Position, Url};

use super::app::MaskedSecret;
use crate::key::prelude::*;

/// Headers that receivers need exactly as Dunlin sets them.
const OWN_HEADERS: [&str; 5] = [
    "content-type",
    "content-length",
    "transfer-encoding",
    "x-pusher-key",
    "x-pusher-signature",
];

table!(
    /// An endpoint that receives webhooks of an app. An event is sent if it passes all filters.
    pub(crate) struct WebhookConfig {
        /// Address of the receiver, with `http://` or `https://`. It may contain `USER:PASSWORD@`.
        #[key(Since(One), Text)]
        url: SecretUrl,
        /// Name in metrics and lists of jobs; by default the host and path of `url`, with what looks like a secret masked. Waiting jobs belong to the name.
        #[key(Since(One), Text, default = String::new())]
        name: String,
        /// The events to send.
        #[key(Since(One), List, default = Kind::ALL.into())]
        pub(super) events: Vec<Kind>,
        /// Only channels whose whole name begins with this text.
        #[key(Since(One), Text, default = String::new())]
        channel_prefix: String,
        /// Only channels whose name ends with this text.
        #[key(Since(One), Text, default = String::new())]
        channel_suffix: String,
        /// Only channels whose name contains a match of this regular expression.
        #[key(Since(One), Text, default = String::new())]
        channel_pattern: String,
        /// Maximum events in a request, {range}. Set 1 for a receiver that reads only the first event.
        #[key(Since(One), Count, range = 1..=1_000, default = 20)]
        batch_events_max: u32,
        /// Milliseconds for which an event waits for others, {range}.
        #[key(Since(One), Count, range = 0..=10_000, default = 50)]
        batch_ms: u32,
        /// Seconds in which the receiver must answer, {range}.
        #[key(Since(One), Seconds, range = 1..=120, default = 4)]
        timeout_s: u32,
        /// Seconds after which an event is given up if requests keep failing.
        #[key(Since(One), Seconds, default = 86_400)]
        retry_for_s: u32,
        /// Further headers, such as `{ Authorization = "Bearer …" }`.
        #[key(Since(One), Plain, default = BTreeMap::new())]
        headers: BTreeMap<String, MaskedSecret>,
    }
);

/// A URL that is printed without its credentials, its query, and secrets in an HTTP path.
#[derive(Clone, PartialEq)]
pub struct SecretUrl(pub Url);

impl FromStr for SecretUrl {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Url::parse(text)
            .map(Self)
            .map_err(|error| format!("expected a URL with its scheme: {error}"))
    }
}

impl std::fmt::Debug for SecretUrl {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&masking::url(self.0.as_str()))
    }
}

impl Serialize for SecretUrl {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&format_args!("{self:?}"))
    }
}

impl WebhookConfig {
    /// The key with an invalid value, and what is expected.
    pub(super) fn check(&self) -> Result<(), (&'static str, String)> {
        let is_header = |(name, value): (&String, &MaskedSecret)| {
            name.parse::<HeaderName>()
                .is_ok_and(|name| !OWN_HEADERS.contains(&name.as_str()))
                && HeaderValue::from_str(value.0.expose()).is_ok()
        };
        let rules = [
            (
                "url",
                ["http", "https"].contains(&self.url.0.scheme()),
                "http:// or https://",
            ),
            ("events", !self.events.is_empty(), "at least one event"),
            (
                "channel_pattern",
                pattern(&self.channel_pattern).is_ok(),
                "a regular expression, such as ^private-user\\.[0-9]+$",
            ),
            (
                "headers",
                self.headers.iter().all(is_header),
                "valid HTTP headers, except Content-Type, Content-Length, Transfer-Encoding and the two of Pusher",
            ),
        ];
        let broken = rules.into_iter().find(|(_, holds, _)| !holds);
        broken.map_or(Ok(()), |(key, _, expected)| {
            Err((key, format!("expected {expected}")))
        })
    }

    /// The endpoint, with a name that none of the `earlier` ones has.
    pub(super) fn endpoint(&self, earlier: &[Endpoint]) -> Endpoint {
        let url = &self.url.0;
        let base = if self.name.is_empty() {
            &url[Position::BeforeHost..Position::AfterPath]
        } else {
            &self.name
        };
        let mut names =
            std::iter::once(base.to_owned()).chain((2..).map(|number| format!("{base}#{number}")));
        let mut headers: BTreeMap<_, _> = self
            .headers
            .iter()
            .map(|(name, value)| (name.to_lowercase(), HiddenText(value.0.clone())))
            .collect();
        if url.authority().contains('@') {
            let pair = format!("{}:{}", url.username(), url.password().unwrap_or_default());
            let pair: Vec<u8> = percent_encoding::percent_decode_str(&pair).collect();
            let basic = Secret::new(&format!("Basic {}", BASE64_STANDARD.encode(pair)));
            headers
                .entry("authorization".into())
                .or_insert(HiddenText(basic));
        }
        Endpoint {
            name: names
                .find(|name| earlier.iter().all(|other| other.name != *name))
                .unwrap_or_default(),
            url: format!(
                "{}://{}",
                url.scheme(),
                &url[Position::BeforeHost..Position::AfterQuery]
            )
            .as_str()
            .into(),
            headers,
            events: self.events.clone(),
            channel_prefix: self.channel_prefix.clone(),
            channel_suffix: self.channel_suffix.clone(),
            channel_pattern: self.channel_pattern.clone(),
            batch_events_max: self.batch_events_max,
            batch_ms: self.batch_ms,
            timeout_s: self.timeout_s,
            retry_for_s: self.retry_for_s,
        }
    }
}
