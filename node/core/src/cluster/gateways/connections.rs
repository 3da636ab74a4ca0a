//! The number of clients of the whole cluster, from the beats of its gateways.
//!
//! An autoscaler removes gateways when the figure is low, so a missing part is an error. A gateway
//! that was declared dead counts for a minute with its last figure: its clients are still
//! connected to it, or on their way to other gateways. A gateway that has announced its stop has
//! sent its clients away, and counts only while it sends beats.

use proto::id::GatewayId;
use proto::time::Timestamp;

use super::{FORGET, Gateways, SETTLE, SILENT};

/// The load of the whole cluster.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Connections {
    /// WebSockets and event streams.
    pub connections: u64,
    /// Gateways that are alive.
    pub gateways: usize,
}

/// Why the figure could be too low.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Missing {
    /// Not all beats may have reached this node.
    #[error("this node does not receive all gateways from the bus, or has only just begun to")]
    Bus,
    /// A gateway has no current figure.
    #[error("gateway {0} has not reported its connections in the last 2 s")]
    Gateway(GatewayId),
    /// No gateway is known.
    #[error("no gateway has reported its connections")]
    All,
}

/// The last figures of all gateways.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Figures {
    /// The sum of the gateways that send beats.
    current: Connections,
    /// Gateways without a current figure.
    silent: Vec<GatewayId>,
    /// Gateways that were declared dead, with their last figures.
    lost: Vec<(GatewayId, u32)>,
}

impl Figures {
    /// Adds up the connections. `stops`: whether a gateway has announced its stop.
    ///
    /// # Errors
    /// [`Missing`].
    pub fn sum(&self, stops: &dyn Fn(&GatewayId) -> bool) -> Result<Connections, Missing> {
        if let Some(id) = self.silent.iter().find(|id| !stops(id)) {
            return Err(Missing::Gateway(id.clone()));
        }
        let failed = self.lost.iter().filter(|(id, _)| !stops(id));
        let mut sum = self.current;
        sum.connections += failed.map(|(_, last)| u64::from(*last)).sum::<u64>();
        (sum.gateways > 0).then_some(sum).ok_or(Missing::All)
    }
}

impl Gateways {
    /// The connections of all gateways.
    ///
    /// # Errors
    /// [`Missing::Bus`].
    pub fn connections(&self, now: Timestamp) -> Result<Figures, Missing> {
        let is_settled = self
            .echo
            .is_some_and(|echo| now.since(echo.since) >= SETTLE);
        if !is_settled || !self.receives_echo(now) || self.is_cut_off {
            return Err(Missing::Bus);
        }
        let mut figures = Figures::default();
        for (id, gateway) in &self.known {
            match gateway.beat_at {
                Some(at) if now.since(at) < SILENT => {
                    figures.current.connections += u64::from(gateway.connections);
                    figures.current.gateways += 1;
                }
                // It has ended before its first beat.
                None if now.since(gateway.heard_at) >= SILENT => {}
                _ => figures.silent.push(id.clone()),
            }
        }
        for (id, gateway) in &self.lost {
            if now.since(gateway.heard_at) < FORGET && !self.known.contains_key(id) {
                figures.lost.push((id.clone(), gateway.connections));
            }
        }
        Ok(figures)
    }

    pub(super) fn move_to_lost(&mut self, id: &GatewayId) {
        if let Some(gateway) = self.known.remove(id) {
            self.lost
                .retain(|_, earlier| earlier.heard_at + FORGET > gateway.heard_at);
            self.lost.insert(id.clone(), gateway);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use proto::id::{GatewayRef, Incarnation};

    use super::*;
    use crate::cluster::gone::Gone;

    fn gateway(name: &str) -> GatewayRef {
        GatewayRef {
            id: name.parse().unwrap(),
            incarnation: Incarnation(1),
        }
    }

    /// Receives echoes and beats in this period, and returns the sum at its end.
    fn run(
        gateways: &mut Gateways,
        from: u64,
        to: u64,
        beats: &[(&str, u32)],
    ) -> Result<u64, Missing> {
        for now in (from..=to).step_by(500).map(Timestamp) {
            gateways.echo(now);
            for (name, connections) in beats {
                gateways.observe(now, &gateway(name));
                let known = gateways.incarnation_mut(&gateway(name)).unwrap();
                (known.connections, known.beat_at) = (*connections, Some(now));
            }
        }
        let figures = gateways.connections(Timestamp(to))?;
        Ok(figures.sum(&|id| id.as_str() == "stopping")?.connections)
    }

    #[test]
    fn there_is_no_figure_without_the_bus_or_without_gateways() {
        let mut gateways = Gateways::default();
        assert_eq!(run(&mut gateways, 0, 1_500, &[("a", 3)]), Err(Missing::Bus));
        assert_eq!(run(&mut gateways, 2_000, 2_000, &[("a", 3)]), Ok(3));
        assert_eq!(gateways.connections(Timestamp(3_000)), Err(Missing::Bus));
        assert_eq!(
            run(&mut Gateways::default(), 0, 2_000, &[]),
            Err(Missing::All)
        );
    }

    #[test]
    fn a_gateway_that_stops_counts_only_while_it_sends_beats() {
        let (mut gateways, only_a) = (Gateways::default(), [("a", 3)]);
        assert_eq!(
            run(&mut gateways, 0, 2_000, &[("a", 3), ("stopping", 4)]),
            Ok(7)
        );
        assert_eq!(run(&mut gateways, 2_500, 4_000, &only_a), Ok(3));
        let mut gone = Gone::default();
        gone.declare(1, gateway("stopping"));
        gateways.lose(&Arc::new(gone));
        assert_eq!(run(&mut gateways, 4_500, 4_500, &only_a), Ok(3));
    }

    #[test]
    fn a_silent_gateway_never_lowers_the_figure_within_a_minute() {
        let (mut gateways, only_a) = (Gateways::default(), [("a", 3)]);
        assert_eq!(run(&mut gateways, 0, 2_000, &[("a", 3), ("b", 4)]), Ok(7));
        let silent = Missing::Gateway(gateway("b").id);
        assert_eq!(run(&mut gateways, 2_500, 4_000, &only_a), Err(silent));
        let mut gone = Gone::default();
        gone.declare(1, gateway("b"));
        gateways.lose(&Arc::new(gone));
        assert_eq!(run(&mut gateways, 4_500, 61_500, &only_a), Ok(7));
        assert_eq!(run(&mut gateways, 62_000, 62_000, &only_a), Ok(3));
    }
}
