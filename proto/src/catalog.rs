//! The apps that a cluster stores, and the webhooks of apps that gateways have from elsewhere.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::id::AppId;
use crate::webhook::{HiddenText, Webhooks};

/// Most bytes of one app.
pub const ENTRY_BYTES_MAX: usize = 32 * 1_024;
/// Most bytes of all apps. Each change sends all of them to the gateways.
const BYTES_MAX: usize = 8 * 1_024 * 1_024;
/// A batch takes no further changes beyond this size, so that it does not delay the beats of Raft.
const BATCH_BYTES: usize = 64 * 1_024;

/// The stored apps and the webhooks of other apps, with a version.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Catalog {
    /// The number of changes.
    pub version: u64,
    /// By id.
    pub entries: BTreeMap<AppId, Entry>,
}

/// What the cluster knows about an app.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// The keys of `[[apps]]` as JSON, so that nodes can store keys that they do not know.
    /// `None`: the app is not stored in the cluster.
    pub settings: Option<HiddenText>,
    /// The webhooks in these settings.
    pub webhooks: Option<Webhooks>,
    /// The webhooks in the configuration of a gateway. They take precedence.
    pub declared: Option<Webhooks>,
}

/// Replaces an entry, unless the catalog has changed since it was read.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    /// The version that was read.
    pub version: u64,
    /// The app.
    pub id: AppId,
    /// An empty entry removes the app.
    pub entry: Entry,
}

impl Entry {
    /// The encoded size.
    pub fn bytes(&self) -> usize {
        rmp_serde::to_vec(self).map_or(0, |bytes| bytes.len())
    }
}

impl Catalog {
    /// A change of one entry.
    ///
    /// # Errors
    /// The limit that it would exceed.
    pub fn edit(&self, id: &AppId, edit: impl FnOnce(&mut Entry)) -> Result<Change, String> {
        let mut entry = self.entries.get(id).cloned().unwrap_or_default();
        edit(&mut entry);
        let others = self.entries.iter().filter(|(other, _)| *other != id);
        check_size(entry.bytes(), others.map(|(_, other)| other.bytes()).sum())?;
        Ok(Change {
            version: self.version,
            id: id.clone(),
            entry,
        })
    }

    /// The changes that set the declared webhooks of apps, with consecutive versions. Also returns
    /// the apps that are left out, with the limit that they would exceed.
    pub fn declare(
        &self,
        declared: BTreeMap<AppId, Option<Webhooks>>,
    ) -> (Vec<Change>, Vec<(AppId, String)>) {
        let mut bytes: usize = self.entries.values().map(Entry::bytes).sum();
        let (mut changes, mut refused) = (Vec::new(), Vec::new());
        for (id, declared) in declared {
            let known = self.entries.get(&id);
            let mut entry = known.cloned().unwrap_or_default();
            if entry.declared == declared {
                continue;
            }
            entry.declared = declared;
            let (own, others) = (entry.bytes(), bytes - known.map_or(0, Entry::bytes));
            match check_size(own, others) {
                Ok(()) => {
                    bytes = own + others;
                    let version = self.version + changes.len() as u64;
                    changes.push(Change { version, id, entry });
                }
                Err(why) => refused.push((id, why)),
            }
        }
        (changes, refused)
    }

    /// Applies changes with consecutive versions. `false`: they were made for another version.
    pub fn apply_all(&mut self, changes: Vec<Change>) -> bool {
        changes.into_iter().all(|change| self.apply(change))
    }

    /// Applies a change. `false`: it was made for another version.
    pub fn apply(&mut self, Change { version, id, entry }: Change) -> bool {
        if version != self.version {
            return false;
        }
        self.version += 1;
        if entry == Entry::default() {
            self.entries.remove(&id);
        } else {
            self.entries.insert(id, entry);
        }
        true
    }
}

fn check_size(own: usize, others: usize) -> Result<(), String> {
    if own > ENTRY_BYTES_MAX || own + others > BYTES_MAX {
        return Err(format!(
            "an app may take {ENTRY_BYTES_MAX} bytes and all apps {BYTES_MAX}; this one takes {own} and the others {others}"
        ));
    }
    Ok(())
}

/// Divides changes into batches for one Raft command each. No batch is empty.
pub fn batches(changes: Vec<Change>) -> Vec<Vec<Change>> {
    let (mut batches, mut bytes) = (Vec::<Vec<Change>>::new(), 0);
    for change in changes {
        let own = change.id.as_str().len() + change.entry.bytes();
        match batches.last_mut() {
            Some(batch) if bytes < BATCH_BYTES => batch.push(change),
            _ => {
                batches.push(vec![change]);
                bytes = 0;
            }
        }
        bytes += own;
    }
    batches
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn declarations_apply_in_batches_as_far_as_they_fit() {
        let declared = |apps: usize| {
            let webhooks = Webhooks {
                key: "k".repeat(30_000).into(),
                secrets: Vec::new(),
                endpoints: Vec::new(),
            };
            let ids = (0..apps).map(|n| n.to_string().parse().unwrap());
            ids.map(|id| (id, Some(webhooks.clone()))).collect()
        };
        let mut catalog = Catalog::default();
        let (changes, refused) = catalog.declare(declared(300));
        assert_eq!((changes.len(), refused.len()), (279, 21));

        let mut other = Catalog::default();
        assert!(other.apply(changes[0].clone()));
        assert!(!other.apply_all(changes.clone()));
        assert_eq!(other.version, 1, "no later change applies");

        let batches = batches(changes);
        assert_eq!(batches.len(), 93);
        assert!(batches.into_iter().all(|batch| catalog.apply_all(batch)));
        assert_eq!((catalog.version, catalog.entries.len()), (279, 279));
        assert_eq!(catalog.declare(declared(3)), (Vec::new(), Vec::new()));
    }

    #[test]
    fn of_two_changes_to_one_version_only_the_first_counts() {
        let (mut catalog, id) = (Catalog::default(), "a".parse().unwrap());
        let set = |text: &str| catalog.edit(&id, |entry| entry.settings = Some(text.into()));
        assert!(set(&"x".repeat(ENTRY_BYTES_MAX)).is_err());
        let changes = [set("first").unwrap(), set("second").unwrap()];
        assert_eq!(changes.map(|change| catalog.apply(change)), [true, false]);
        assert_eq!(catalog.entries[&id].settings, Some("first".into()));
        assert!(catalog.apply(catalog.edit(&id, |entry| entry.settings = None).unwrap()));
        assert_eq!((catalog.version, catalog.entries.len()), (2, 0));
    }
}
