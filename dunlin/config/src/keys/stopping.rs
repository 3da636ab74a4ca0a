//! The keys for how processes give their work to others.

use std::time::Duration;

use clap::ValueEnum;
use gateway::core::drain::Pace;
use gateway::core::rebalance::{Scope, Settings};
use serde::Serialize;

use crate::key::prelude::*;

table!(
    /// Stopping and rebalancing.
    pub struct Stopping {
        /// Seconds for which a stopping gateway still accepts clients, {range}.
        ///
        /// During this time `/readyz` reports that the gateway is stopping, so that load balancers notice it.
        #[key(Of(&[Gateway]), Seconds, range = 0..=3_600, default = 5)]
        pub(crate) drain_delay_s: u64,
        /// Seconds over which a stopping gateway disconnects its clients, {range}.
        ///
        /// 0 disconnects them as fast as `drain_per_s` allows.
        #[key(Of(&[Gateway]), Seconds, range = 0..=3_600, default = 10)]
        pub(crate) drain_window_s: u64,
        /// Maximum number of clients that a stopping gateway disconnects per second, {range}.
        ///
        /// With many clients, stopping therefore takes longer than `drain_window_s`.
        #[key(Of(&[Gateway]), Count, range = 1.., default = 1_000)]
        pub(crate) drain_per_s: u32,
        /// Maximum seconds that a stopping node takes to hand its shards to other nodes, {range}.
        ///
        /// The node also stays for this time while the others need its vote for a majority.
        /// With 0 the node stops at once, and other nodes take over its shards.
        #[key(Of(&[Node]), Seconds, range = 0..=3_600, default = 20)]
        pub(crate) drain_timeout_s: u64,
        /// Which clients connect again when other gateways have more room: `none`, `new`, `resuming` or `all`.
        ///
        /// With `new`, a gateway that is full or far above its share sends new clients on. With `resuming` it also moves connected clients that miss nothing by it. With `all` it also moves the others, which miss what is published while they reconnect.
        #[key(Of(&[Gateway]), Choice<Rebalance>, value_name = "CLIENTS", may_be_empty = false, default = Rebalance::Resuming)]
        rebalance: Rebalance,
        /// Maximum number of connected clients that a gateway moves to others per second, {range}.
        #[key(Of(&[Gateway]), Count, range = 1.., default = Settings::default().per_s)]
        rebalance_per_s: u32,
        /// Seconds without NATS after which a gateway disconnects the clients that resume; 0 keeps them.
        ///
        /// It disconnects `rebalance_per_s` of them per second, so that they reach another gateway. If NATS is down for all gateways, the load balancer may refuse them, and a native `EventSource` then gives up.
        #[key(Of(&[Gateway]), Seconds, default = 0)]
        close_without_bus_s: u64,
    }
);

/// Which clients a gateway makes connect to another one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, Serialize)]
#[serde(rename_all = "snake_case")]
enum Rebalance {
    /// No client.
    #[value(aliases = ["off", "false"])]
    None,
    /// New clients.
    New,
    /// Also connected clients that resume, and so miss nothing.
    Resuming,
    /// Also connected clients that miss what is published while they reconnect.
    All,
}

impl Stopping {
    /// How long a stopping gateway accepts clients.
    pub fn drain_delay(&self) -> Duration {
        Duration::from_secs(self.drain_delay_s)
    }

    /// How fast a stopping gateway disconnects its clients.
    pub fn pace(&self) -> Pace {
        Pace {
            window: Duration::from_secs(self.drain_window_s),
            per_s: self.drain_per_s,
        }
    }

    /// How long a stopping node may take to hand over its shards.
    pub fn drain_timeout(&self) -> Duration {
        Duration::from_secs(self.drain_timeout_s)
    }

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
