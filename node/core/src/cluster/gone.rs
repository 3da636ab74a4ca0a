//! Gateways that the cluster has declared dead. Nodes act only on this agreed list, never
//! on the silence that they measure themselves.

use std::collections::BTreeMap;

use proto::id::{GatewayId, GatewayRef, Incarnation};
use serde::{Deserialize, Serialize};

/// Most gateways that are remembered. Beyond it, the one that was declared dead first is
/// forgotten.
pub const GONE_MAX: usize = 4_096;

/// The last dead incarnation of each gateway.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Gone(BTreeMap<GatewayId, Declaration>);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Declaration {
    /// The last dead incarnation. All earlier ones are dead too.
    incarnation: Incarnation,
    /// Index of the entry that declared it.
    index: u64,
}

impl Gone {
    /// Declares an incarnation and all earlier ones dead. `index` is that of the entry.
    pub fn declare(&mut self, index: u64, gateway: GatewayRef) {
        if self.contains(&gateway) {
            return;
        }
        let incarnation = gateway.incarnation;
        self.0
            .insert(gateway.id, Declaration { incarnation, index });
        while self.0.len() > GONE_MAX {
            let oldest = self.0.iter().min_by_key(|(_, ended)| ended.index);
            let Some(id) = oldest.map(|(id, _)| id.clone()) else {
                return;
            };
            self.0.remove(&id);
        }
    }

    /// Whether this incarnation was declared dead.
    pub fn contains(&self, gateway: &GatewayRef) -> bool {
        self.through(gateway).is_some()
    }

    /// The last dead incarnation of a gateway, if this one is dead.
    pub fn through(&self, gateway: &GatewayRef) -> Option<Incarnation> {
        let last = self.0.get(&gateway.id)?.incarnation;
        (gateway.incarnation <= last).then_some(last)
    }

    /// The last dead incarnation of each gateway, without those in `before`.
    pub fn since(&self, before: &Self) -> impl Iterator<Item = GatewayRef> {
        let last = self.0.iter().map(|(id, ended)| GatewayRef {
            id: id.clone(),
            incarnation: ended.incarnation,
        });
        last.filter(|gateway| !before.contains(gateway))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn gateway(id: &str, incarnation: u64) -> GatewayRef {
        GatewayRef {
            id: id.parse().unwrap(),
            incarnation: Incarnation(incarnation),
        }
    }

    #[test]
    fn dead_incarnation_and_earlier_ones_stay_dead() {
        let mut gone = Gone::default();
        gone.declare(5, gateway("g", 3));
        let before = gone.clone();
        gone.declare(6, gateway("g", 2));
        assert_eq!(gone, before);
        let through = |incarnation| gone.through(&gateway("g", incarnation));
        let last = Some(Incarnation(3));
        assert_eq!([2, 3, 4].map(through), [last, last, None]);
        assert!(!gone.contains(&gateway("h", 1)));
    }

    #[test]
    fn since_returns_only_newly_dead_gateways() {
        let mut gone = Gone::default();
        gone.declare(5, gateway("g", 3));
        gone.declare(5, gateway("h", 1));
        let before = gone.clone();
        gone.declare(6, gateway("g", 4));
        let news: Vec<_> = gone.since(&before).collect();
        assert_eq!(news, [gateway("g", 4)]);
        assert_eq!(gone.since(&Gone::default()).count(), 2);
    }

    #[test]
    fn oldest_declaration_is_dropped_first() {
        let mut gone = Gone::default();
        let id = |at: u64| format!("g{at}");
        for at in 0..=GONE_MAX as u64 {
            gone.declare(10 + at, gateway(&id(at), 1));
        }
        assert_eq!(gone.0.len(), GONE_MAX);
        assert!(!gone.contains(&gateway(&id(0), 1)));
        assert!(gone.contains(&gateway(&id(1), 1)));
    }
}
