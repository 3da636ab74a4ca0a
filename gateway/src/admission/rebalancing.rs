//! Shell: the [`Rebalancer`] behind a lock. It sees each new client before the limits do.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use proto::app::App;
use proto::id::AppId;
use proto::load::{GatewayLoad, State};
use proto::time::Timestamp;

use super::{ConnectionPermit, SharedAdmission};
use crate::config::Config;
use crate::core::address::Origin;
use crate::core::admission::Refusal;
use crate::core::rebalance::{Decision, Own, Rebalancer, Retry, SendOn};

/// Why a client gets no permit.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Denial {
    /// The client should connect again, to reach another gateway. This is not a failure.
    SentOn(SendOn),
    /// The client exceeds a limit.
    Refused(Refusal),
}

impl SharedAdmission {
    /// Shares the load with other gateways, if the configuration has any.
    pub(crate) fn rebalancing(self, config: &Config) -> Self {
        let new = |settings| Rebalancer::new(config.gateway.id.clone(), settings);
        let rebalancer = config.rebalance.map(new).map(Mutex::new).map(Arc::new);
        Self { rebalancer, ..self }
    }

    /// Admits a client that needs further files, unless another gateway should have it.
    pub(crate) fn admit(
        &self,
        app: &Arc<App>,
        from: Option<IpAddr>,
        further_files: usize,
        retry: Retry,
    ) -> Result<ConnectionPermit, Denial> {
        // Held to the end, so that no other client takes the last permit meanwhile.
        let mut rebalancer = self.rebalancer();
        if let Some(rebalancer) = &mut rebalancer {
            let mut admission = self.lock();
            let has_room = admission.has_room_for(further_files);
            if let Some(why) = rebalancer.arrive(Timestamp::now(), has_room, retry) {
                admission.refund_attempt(from.map(Origin::of));
                return Err(Denial::SentOn(why));
            }
        }
        self.insert(app, from).map_err(Denial::Refused)
    }

    /// Takes the load that a gateway has announced.
    pub fn receive_load(&self, load: &GatewayLoad) {
        if let Some(mut rebalancer) = self.rebalancer() {
            rebalancer.receive_load(Timestamp::now(), load);
        }
    }

    /// Lets time pass for the rebalancer.
    pub(crate) fn rebalance(&self, state: State, map_version: u64, moved: u64) -> Option<Decision> {
        let mut rebalancer = self.rebalancer()?;
        let narrow = |number| u32::try_from(number).unwrap_or(u32::MAX);
        let admission = self.lock();
        let own = Own {
            clients: narrow(admission.connections()),
            capacity: narrow(admission.capacity()),
            state,
            map_version,
            moved,
        };
        Some(rebalancer.tick(Timestamp::now(), own))
    }

    /// The connections of each app that count against its limit.
    pub(crate) fn connections_of_apps(&self) -> BTreeMap<AppId, u32> {
        self.lock().connections_of_apps()
    }

    /// Whether a refused client may wait for its answer.
    pub(crate) fn may_delay_refused(&self) -> bool {
        self.lock().may_delay_refused()
    }

    fn rebalancer(&self) -> Option<MutexGuard<'_, Rebalancer>> {
        let locked = self.rebalancer.as_ref()?.lock();
        Some(locked.unwrap_or_else(PoisonError::into_inner))
    }
}
