//! Stores many changes of apps at once. Each new catalog costs time for all its apps, so one
//! catalog per change would take quadratic time.

use proto::catalog::{self, Change};
use tokio::time::timeout;

use super::{CatalogStore, DECIDE, Tenants, store_here};
use crate::core::cluster::{Command, Outcome};

impl Tenants {
    /// Stores changes with consecutive versions, in order. `false`: another change came between
    /// them, and the rest is not stored.
    ///
    /// # Errors
    /// Why there is no decision.
    pub async fn change_all(&self, changes: Vec<Change>) -> Result<bool, String> {
        let host = match &self.place {
            CatalogStore::Here(sender, data) => return store_here(sender, data, changes).await,
            CatalogStore::Raft(host) => host,
        };
        if self.view.snapshot.borrow().cluster.format().is_one() {
            for change in changes {
                if !self.change(change).await? {
                    return Ok(false);
                }
            }
            return Ok(true);
        }
        let consensus = host.consensus();
        let consensus = consensus.ok_or("this node is not in a cluster yet")?;
        for batch in catalog::batches(changes) {
            let version = batch[0].version;
            let deciding = async {
                let outcome = host.propose(&consensus, Command::Apps(batch)).await?;
                // So that the next request at this node reads the changes.
                let mut snapshot = self.view.snapshot.clone();
                let _ = snapshot
                    .wait_for(|known| known.catalog.version > version)
                    .await;
                Ok::<_, String>(outcome)
            };
            let late = "the cluster has not decided in time; there may be no majority";
            if timeout(DECIDE, deciding).await.map_err(|_| late)?? != Outcome::Done {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
