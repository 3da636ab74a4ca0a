//! The settings by which gateways share their load.

use std::time::Duration;

use clap::ValueEnum;
use gateway::core::rebalance::{Scope, Settings};
use serde::{Deserialize, Deserializer, Serialize};

use crate::{Gateway, written};

/// Which clients a gateway makes connect to another one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Rebalance {
    /// No client.
    #[value(aliases = ["off", "false"])]
    #[serde(alias = "off", alias = "false")]
    None,
    /// New clients.
    New,
    /// Also connected clients that resume, and so miss nothing.
    #[default]
    Resuming,
    /// Also connected clients that miss what is published while they reconnect.
    All,
}

/// Reads the key from a file.
pub(crate) fn read<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Rebalance>, D::Error> {
    written::word(from).map(Some)
}

impl Gateway {
    /// How the gateway shares its load.
    pub fn rebalance(&self) -> Settings {
        let scope = match self.rebalance {
            Rebalance::None => Scope::None,
            Rebalance::New => Scope::New,
            Rebalance::Resuming => Scope::Resuming,
            Rebalance::All => Scope::All,
        };
        let per_s = self.rebalance_per_s;
        let close_without_bus =
            Some(Duration::from_secs(self.close_without_bus_s)).filter(|after| !after.is_zero());
        Settings {
            scope,
            per_s,
            close_without_bus,
        }
    }
}
