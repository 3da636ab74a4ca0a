//! The keys for the connections of clients and backends.

use std::time::Duration;

use clap::ValueEnum;
use serde::Serialize;

use crate::exit::Exit;
use crate::key::prelude::*;

table!(
    /// Connections.
    pub struct Connections {
        /// For what clients may use HTTP/2: `all`, `requests` or `off` [default: all].
        ///
        /// With `requests`, browsers open WebSockets over HTTP/1.1, which takes less CPU and memory. `all` suits a proxy that sends WebSockets over HTTP/2. With `off`, a browser opens at most six event streams. With `acme`, the default is `requests`.
        #[key(Of(WITH_CLIENTS), Choice<Http2>, value_name = "USE", default = None)]
        pub(crate) http2: Option<Http2>,
        /// Compress large messages for WebSocket clients that offer permessage-deflate.
        ///
        /// A publication is compressed once for all its subscribers.
        #[key(Of(WITH_CLIENTS), Boolean, default = false)]
        pub compression: bool,
        /// Seconds of silence after which the server pings a WebSocket client, {range}.
        ///
        /// A client that does not answer within 30 s is disconnected.
        #[key(Of(WITH_CLIENTS), Seconds, range = 1..=3_600, invalid_flag = Exit::Usage, default = 120)]
        pub(crate) activity_timeout_s: u64,
        /// Seconds after which an HTTP connection without requests is closed, {range}.
        ///
        /// Must be longer than the idle timeout of the load balancer: 60 s at AWS, 600 s at Google.
        #[key(Of(WITH_CLIENTS), Seconds, range = 1..=86_400, default = 620)]
        pub(crate) http_idle_timeout_s: u64,
    }
);

/// For what clients may use HTTP/2.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Http2 {
    /// Requests, event streams and WebSockets.
    #[default]
    All,
    /// Requests and event streams.
    Requests,
    /// Nothing.
    // YAML reads `off` as `false`.
    #[value(aliases = ["none", "false"])]
    Off,
}

impl Connections {
    pub fn http2(&self) -> gateway::Http2 {
        match self.http2.unwrap_or_default() {
            Http2::All => gateway::Http2::All,
            Http2::Requests => gateway::Http2::Requests,
            Http2::Off => gateway::Http2::Off,
        }
    }

    pub fn activity_timeout(&self) -> Duration {
        Duration::from_secs(self.activity_timeout_s)
    }

    pub fn http_idle_timeout(&self) -> Duration {
        Duration::from_secs(self.http_idle_timeout_s)
    }
}
