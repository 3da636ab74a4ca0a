//! Shell: [`Admission`] behind a lock, shared by all request handlers, and the guards that
//! count clients until they disconnect.

mod rebalancing;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use proto::app::App;
use proto::id::AppId;
use proto::time::Timestamp;

use crate::core::address::Origin;
use crate::core::admission::{Admission, Limits, Refusal};
use crate::core::rebalance::Rebalancer;
use crate::core::work::Party;
pub(crate) use rebalancing::Denial;

/// The admission of a gateway. Clones share it.
#[derive(Debug, Clone)]
pub struct SharedAdmission {
    counters: Arc<Mutex<Admission>>,
    /// Locked before `counters`. `None`: the gateway is the only one.
    rebalancer: Option<Arc<Mutex<Rebalancer>>>,
}

impl SharedAdmission {
    /// The number of connections of an app.
    pub fn connections_of(&self, app: &AppId) -> u32 {
        self.lock().connections_of(app)
    }

    pub(crate) fn new(limits: Limits) -> Self {
        Self {
            counters: Arc::new(Mutex::new(Admission::new(limits))),
            rebalancer: None,
        }
    }

    /// Counts an attempt to connect, before its app is known.
    pub(crate) fn check_rate(&self, from: Option<IpAddr>) -> Result<(), Refusal> {
        self.lock()
            .check_rate(from.map(Origin::of), Timestamp::now())
    }

    /// Counts a client, if the limits allow it.
    fn insert(&self, app: &Arc<App>, from: Option<IpAddr>) -> Result<ConnectionPermit, Refusal> {
        let from = from.map(Origin::of);
        self.lock().enter(app, from, Timestamp::now())?;
        Ok(ConnectionPermit {
            admission: self.clone(),
            client: Some((Arc::clone(app), from)),
            further_files: 0,
        })
    }

    /// Lets a refused client stay connected while it reads the reason, if there is room.
    pub(crate) fn permit_refused(&self) -> Option<ConnectionPermit> {
        self.lock().keep_refused().then(|| ConnectionPermit {
            admission: self.clone(),
            client: None,
            further_files: 0,
        })
    }

    /// Counts an API request.
    pub(crate) fn check_request(&self, app: &App, party: Party) -> Result<(), Refusal> {
        match app.limits.requests {
            None => Ok(()),
            Some(_) => self.lock().request(app, party, Timestamp::now()),
        }
    }

    /// Counts an event that is published to this many channels.
    pub(crate) fn check_publish(
        &self,
        app: &App,
        party: Party,
        channels: usize,
    ) -> Result<(), Refusal> {
        let channels = u32::try_from(channels).unwrap_or(u32::MAX);
        match app.limits.publishes {
            None => Ok(()),
            Some(_) => self.lock().publish(app, party, channels, Timestamp::now()),
        }
    }

    /// The number of admitted clients.
    pub(crate) fn connections(&self) -> usize {
        self.lock().connections()
    }

    /// Whether the gateway has room for another client.
    pub fn has_room(&self) -> bool {
        self.lock().has_room()
    }

    /// Takes the connections that other gateways have of some apps. Returns those of this one.
    pub fn share(&self, elsewhere: BTreeMap<AppId, u32>) -> BTreeMap<AppId, u32> {
        self.lock().share(elsewhere)
    }

    fn lock(&self) -> MutexGuard<'_, Admission> {
        // A panic cannot leave the counts half updated.
        self.counters.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Counts one connection until it is dropped.
#[derive(Debug)]
pub(crate) struct ConnectionPermit {
    admission: SharedAdmission,
    /// `None`: the client was refused and only reads the reason.
    client: Option<(Arc<App>, Option<Origin>)>,
    further_files: usize,
}

impl ConnectionPermit {
    /// The address or network of the client, if limits count it.
    pub(crate) fn address(&self) -> Option<IpAddr> {
        self.client.as_ref()?.1.map(|origin| origin.0)
    }

    /// Whether the client was admitted, and counts for this app.
    pub(crate) fn is_of(&self, id: &AppId) -> bool {
        self.client.as_ref().is_some_and(|(app, _)| app.id == *id)
    }

    /// Counts further files that the client needs.
    pub(crate) fn reserve_files(&mut self, files: usize) -> Result<(), Refusal> {
        self.admission.lock().open(files)?;
        self.further_files += files;
        Ok(())
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        let mut admission = self.admission.lock();
        match &self.client {
            Some((app, from)) => admission.leave(&app.id, *from),
            None => admission.forget_refused(),
        }
        admission.close(self.further_files);
    }
}
