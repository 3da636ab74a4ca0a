//! The setting for what clients may use HTTP/2.

use clap::ValueEnum;
use serde::{Deserializer, Serialize};

use crate::{Clients, written};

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

/// Reads the key from a file.
pub(crate) fn read<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Http2>, D::Error> {
    written::optional_by(from, |text| {
        Http2::from_str(text, true).map_err(|_| "expected all, requests or off")
    })
}

impl Clients {
    /// For what clients may use HTTP/2.
    pub fn http2(&self) -> gateway::Http2 {
        match self.http2 {
            Http2::All => gateway::Http2::All,
            Http2::Requests => gateway::Http2::Requests,
            Http2::Off => gateway::Http2::Off,
        }
    }
}
