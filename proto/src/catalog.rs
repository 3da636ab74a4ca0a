//! The apps that a cluster stores, and the webhooks of apps that gateways have from elsewhere.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::id::AppId;
use crate::webhook::{Hidden, Webhooks};

/// Most bytes of one app.
pub const ENTRY_BYTES_MAX: usize = 32 * 1_024;
/// Most bytes of all apps. Each change sends all of them to the gateways.
const BYTES_MAX: usize = 4 * 1_024 * 1_024;

/// See the [module](self).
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
    pub settings: Option<Hidden>,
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
        let (own, others) = (
            entry.bytes(),
            others.map(|(_, it)| it.bytes()).sum::<usize>(),
        );
        if own > ENTRY_BYTES_MAX || own + others > BYTES_MAX {
            return Err(format!(
                "an app may take {ENTRY_BYTES_MAX} bytes and all apps {BYTES_MAX}; this one takes {own} and the others {others}"
            ));
        }
        Ok(Change {
            version: self.version,
            id: id.clone(),
            entry,
        })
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

#[cfg(test)]
mod tests {
    use super::*;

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
