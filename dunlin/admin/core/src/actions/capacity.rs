//! Whether the gateways of a Deployment can hold their present clients after a change.

use std::ops::RangeInclusive;

use crate::status::findings::slow::SILENT_MS;
use crate::text::words::counted;
use crate::wire::api::inspect::Gateway;

/// The gateways of a Deployment after a change.
#[derive(Debug, Clone)]
pub struct PlannedGateways<'a> {
    /// The name of the Deployment.
    pub name: &'a str,
    /// The present number stays if it is in this range.
    pub replicas: RangeInclusive<u32>,
    pub connections_max: u32,
}

/// Whether a gateway is a pod of a Deployment.
pub fn belongs(gateway: &str, deployment: &str) -> bool {
    gateway
        .strip_prefix(deployment)
        .is_some_and(|rest| rest.starts_with('-'))
}

impl PlannedGateways<'_> {
    /// Checks the change. Gateways that stop count too, because their clients come back.
    ///
    /// # Errors
    /// Why clients would stay outside, and what to do instead.
    pub fn check(&self, gateways: &[Gateway]) -> Result<(), String> {
        let running = gateways
            .iter()
            .filter(|gateway| belongs(&gateway.name, self.name) && gateway.heard_ms < SILENT_MS);
        let (fewest, most) = (*self.replicas.start(), *self.replicas.end());
        let replicas = (running.clone().count() as u64)
            .max(fewest.into())
            .min(most.into());
        let clients: u64 = running.map(|gateway| u64::from(gateway.connections)).sum();
        let each = u64::from(self.connections_max);
        let places = replicas * each;
        if clients <= places {
            return Ok(());
        }
        Err(format!(
            "{} connected, but {} would have room for only {places}. The others would stay outside. \
             Choose at least {} (gateway.replicas or gateway.autoscaling in the chart), or a higher gateway.connectionsMax. \
             To lock the clients out, upgrade with hooks.checkClients=false. \
             If this is a rollback, Helm leaves it pending: first roll back to the revision that `helm history` calls deployed, then upgrade",
            match clients {
                1 => "1 client is".to_owned(),
                _ => format!("{clients} clients are"),
            },
            counted(replicas, "gateway"),
            counted(clients.div_ceil(each.max(1)), "gateway"),
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks a change of four gateways with 580 clients each, beside gateways that do not count.
    fn check(replicas: RangeInclusive<u32>, connections_max: u32) -> Result<(), String> {
        let gateway = |name: &str, heard_ms| Gateway {
            name: name.into(),
            incarnation: 1,
            heard_ms,
            map_version: 1,
            connections: 580,
        };
        let mut all =
            Vec::from(["web-a", "web-b", "web-c", "web-d"].map(|name| gateway(name, 100)));
        all.extend([gateway("web-ended", SILENT_MS), gateway("webshop-a", 100)]);
        let planned = PlannedGateways {
            name: "web",
            replicas,
            connections_max,
        };
        planned.check(&all)
    }

    #[test]
    fn a_change_is_refused_if_one_client_would_stay_outside() {
        assert_eq!(check(2..=2, 1_160), Ok(()));
        let refusal = check(2..=2, 1_159).unwrap_err();
        let parts = [
            "2320 clients are",
            "2 gateways would have room for only 2318",
            "at least 3 gateways",
        ];
        for part in parts {
            assert!(refusal.contains(part), "{refusal}");
        }
        assert!(check(0..=0, 10_000).is_err());
    }

    #[test]
    fn an_autoscaler_that_ignores_clients_keeps_the_number_within_its_range() {
        assert_eq!(check(2..=20, 580), Ok(()));
        assert!(check(2..=20, 579).is_err());
        assert!(check(2..=3, 580).is_err());
        assert_eq!(check(5..=20, 500), Ok(()));
    }
}
