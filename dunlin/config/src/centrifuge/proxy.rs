//! An endpoint of the backend that decides about Centrifuge clients.

use std::collections::BTreeMap;
use std::time::Duration;

use gateway::core::protocol::centrifuge::questions::parse_proxy_answer;
use hyper::header::{HeaderName, HeaderValue};
use proto::app::Secret;
use proto::app::centrifuge::{OWN_HEADERS, Proxy};
use serde_json::Value;

use super::Invalid;
use crate::app::MaskedSecret;
use crate::key::prelude::*;
use crate::webhook::SecretUrl;

table!(
    /// An endpoint of the backend that the gateway asks.
    pub(crate) struct CentrifugeProxy {
        /// Its address, with `http://` or `https://`.
        #[key(Since(Two), Text)]
        url: SecretUrl,
        /// Milliseconds in which it must answer, {range}.
        #[key(Since(Two), Count, range = 1..=60_000, default = 1_000)]
        timeout_ms: u32,
        /// The headers of the client's request that it gets, such as `Cookie`.
        #[key(Since(Two), List, default = Vec::new())]
        http_headers: Vec<String>,
        /// The headers of the `connect` command that it gets. Clients choose their values.
        #[key(Since(Two), List, default = Vec::new())]
        emulated_headers: Vec<String>,
        /// Further headers.
        #[key(Since(Two), Plain, default = BTreeMap::new())]
        static_headers: BTreeMap<String, MaskedSecret>,
        /// Whether it gets `b64data` in place of `data`.
        #[key(Since(Two), Boolean, default = false)]
        binary_encoding: bool,
        /// Whether it gets the `meta` of the connection.
        #[key(Since(Two), Boolean, default = false)]
        include_connection_meta: bool,
        /// Whether requests ignore `HTTP_PROXY`, `HTTPS_PROXY` and `ALL_PROXY`, as those to a loopback address always do.
        #[key(Since(Three), Boolean, default = false)]
        pub(super) direct: bool,
        /// Maximum requests under way at each gateway. As many again wait; further ones get a temporary error.
        #[key(Since(Two), Count, range = 1..=65_536, default = 256)]
        requests_max: u32,
        /// The answer that a status stands for, such as `{ 403 = { error = { code = 103, message = "no" } } }`, or one with `disconnect`.
        #[key(Since(Two), Plain, default = BTreeMap::new())]
        statuses: BTreeMap<String, Value>,
    }
);

impl CentrifugeProxy {
    pub(super) fn proxy(&self, name: &str) -> Result<Proxy, Invalid> {
        let is_name = |name: &String| {
            name.parse::<HeaderName>()
                .is_ok_and(|name| !OWN_HEADERS.contains(&name.as_str()))
        };
        let is_header = |(name, value): (&String, &MaskedSecret)| {
            is_name(name) && HeaderValue::from_str(value.0.expose()).is_ok()
        };
        let statuses = self.statuses.iter().map(|(status, answer)| {
            let has_code = ["error", "disconnect"]
                .iter()
                .any(|key| answer[key]["code"].is_u64());
            let is_refusal = has_code && parse_proxy_answer(answer.to_string().as_bytes()).is_ok();
            let status = status
                .parse()
                .ok()
                .filter(|status| (201..600).contains(status))?;
            is_refusal.then(|| (status, answer.clone()))
        });
        let (url, statuses) = (&self.url.0, statuses.collect::<Option<_>>());
        let is_http = ["http", "https"].contains(&url.scheme()) && !url.authority().contains('@');
        let headers = "valid headers, except Connection, Content-Length, Content-Type, Transfer-Encoding and Upgrade";
        let rules = [
            (
                "url",
                is_http,
                "http:// or https://, without a user; put credentials into static_headers",
            ),
            (
                "http_headers",
                self.http_headers.iter().all(is_name),
                headers,
            ),
            (
                "emulated_headers",
                self.emulated_headers.iter().all(is_name),
                headers,
            ),
            (
                "static_headers",
                self.static_headers.iter().all(is_header),
                headers,
            ),
            (
                "statuses",
                statuses.is_some(),
                "for each status from 201 to 599 an error with a code, or a disconnect with a code from 3000 to 4999",
            ),
        ];
        if let Some((key, _, expected)) = rules.into_iter().find(|(_, holds, _)| !holds) {
            return Err((key.into(), format!("expected {expected}")));
        }
        let lower = |names: &[String]| names.iter().map(|name| name.to_lowercase()).collect();
        let with_secret = |(name, value): (&String, &MaskedSecret)| (name.clone(), value.0.clone());
        Ok(Proxy {
            name: name.into(),
            url: Secret::new(url.as_str()),
            timeout: Duration::from_millis(self.timeout_ms.into()),
            http_headers: lower(&self.http_headers),
            emulated_headers: lower(&self.emulated_headers),
            static_headers: self.static_headers.iter().map(with_secret).collect(),
            binary_encoding: self.binary_encoding,
            is_direct: self.direct,
            include_connection_meta: self.include_connection_meta,
            requests_max: self.requests_max as usize,
            statuses: statuses.unwrap_or_default(),
        })
    }
}
