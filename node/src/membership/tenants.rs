//! The stored apps and the jobs of a cluster or of a single server, for the admin address.

mod batches;
mod upgrade;

use std::sync::{Arc, OnceLock};

use futures_util::future::join_all;
use proto::catalog::{Catalog, Change};
use proto::format::Format;
use proto::id::NodeId;
use proto::inspection::{Answer, NodeInfo, Question};
use proto::shard::ShardMap;
use proto::webhook::{JobAction, JobFilter, Jobs};
use tokio::sync::{Mutex, watch};
use tokio::time::timeout;

use super::host::{DECIDE, Host};
use super::single::Single;
use super::{Error, Membership};
use crate::core::cluster::{Command, Outcome};
use crate::{Inspector, MapSnapshot, View};

/// The way to stored apps and jobs. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Tenants {
    /// Its snapshot has the catalog.
    pub view: View,
    place: CatalogStore,
    node: Arc<OnceLock<Inspector>>,
}

/// Where the catalog is stored.
#[derive(Debug, Clone)]
enum CatalogStore {
    Raft(Arc<Host>),
    Here(Arc<Mutex<watch::Sender<Arc<MapSnapshot>>>>, Option<Single>),
}

impl Tenants {
    /// For a node of a cluster.
    pub fn of(membership: &Membership) -> Self {
        Self {
            view: membership.view.clone(),
            place: CatalogStore::Raft(Arc::clone(&membership.host)),
            node: Arc::default(),
        }
    }

    /// For a node without a cluster. Without a data directory, apps are kept in memory.
    ///
    /// # Errors
    /// [`Error::Store`].
    pub fn alone(map: ShardMap, member: NodeInfo, data: Option<Single>) -> Result<Self, Error> {
        let mut first = MapSnapshot::alone(Arc::new(map), vec![member]);
        first.set_format(
            data.as_ref()
                .map_or(Format::LATEST, |data| data.format.get()),
        );
        if let Some(data) = &data {
            first.set_catalog(&Arc::new(data.catalog()?));
        }
        let (sender, snapshot) = watch::channel(Arc::new(first));
        Ok(Self {
            view: View {
                snapshot,
                agreement: None,
            },
            place: CatalogStore::Here(Arc::new(Mutex::new(sender)), data),
            node: Arc::default(),
        })
    }

    /// The node has begun to serve.
    pub fn serve(&self, node: Inspector) {
        let _ = self.node.set(node);
    }

    /// The catalog. `None`: the node is starting, and may not have all changes yet.
    pub fn catalog(&self) -> Option<Arc<Catalog>> {
        self.node
            .get()
            .map(|_| Arc::clone(&self.view.snapshot.borrow().catalog))
    }

    /// Whether this node sends the catalog to the gateways.
    pub fn announces_catalog(&self) -> bool {
        let known = self.view.snapshot.borrow();
        known.leads || !known.has_leader
    }

    /// Stores a change. `false`: another change came first.
    ///
    /// # Errors
    /// Why there is no decision.
    pub async fn change(&self, change: Change) -> Result<bool, String> {
        match &self.place {
            CatalogStore::Raft(host) => {
                let proposed = timeout(DECIDE, self.propose(host, change)).await;
                proposed.unwrap_or_else(|_| {
                    Err("the cluster has not decided in time; there may be no majority".into())
                })
            }
            CatalogStore::Here(sender, data) => store_here(sender, data, vec![change]).await,
        }
    }

    async fn propose(&self, host: &Host, change: Change) -> Result<bool, String> {
        let version = change.version;
        let consensus = host
            .consensus()
            .ok_or("this node is not in a cluster yet")?;
        let outcome = host
            .propose(&consensus, Command::App(Box::new(change)))
            .await?;
        // So that the next request at this node reads the change.
        let _ = self
            .view
            .snapshot
            .clone()
            .wait_for(|known| known.catalog.version > version)
            .await;
        Ok(outcome == Outcome::Done)
    }

    /// Lists, retries or deletes the jobs of all nodes. Also returns the nodes without an answer.
    pub async fn jobs(&self, action: JobAction, filter: &JobFilter) -> (Jobs, Vec<NodeId>) {
        let members = Arc::clone(&self.view.snapshot.borrow().members);
        let ask = async |name: &NodeId| {
            let question = Question::Jobs {
                action,
                filter: Box::new(filter.clone()),
            };
            Some(match &self.place {
                CatalogStore::Raft(host) if host.config.name != *name => {
                    host.ask(name, question).await
                }
                _ => self.node.get()?.ask(question).await,
            })
        };
        let answers = join_all(members.iter().map(|member| ask(&member.name))).await;
        let (mut all, mut silent) = (Jobs::default(), Vec::new());
        for (member, answer) in members.iter().zip(answers) {
            match answer {
                Some(Answer::Jobs(jobs)) => all.merge(jobs),
                _ => silent.push(member.name.clone()),
            }
        }
        (all, silent)
    }
}

/// Stores changes without a cluster. `false`: another change came first.
async fn store_here(
    sender: &Arc<Mutex<watch::Sender<Arc<MapSnapshot>>>>,
    data: &Option<Single>,
    changes: Vec<Change>,
) -> Result<bool, String> {
    let sender = Arc::clone(sender).lock_owned().await;
    let mut catalog = Catalog::clone(&sender.borrow().catalog);
    if !catalog.apply_all(changes) {
        return Ok(false);
    }
    let data = data.clone();
    // Storing and publishing both happen, even if the caller gives up.
    let storing = tokio::task::spawn_blocking(move || {
        if let Some(data) = data {
            data.store_catalog(&catalog)
                .map_err(|error| error.to_string())?;
        }
        sender.send_modify(|known| Arc::make_mut(known).set_catalog(&Arc::new(catalog)));
        Ok(true)
    });
    storing.await.map_err(|error| error.to_string())?
}
