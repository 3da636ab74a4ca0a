//! Apps in a cluster: the messages by which gateways learn them, and changes by operators.
//!
//! ```text
//!   leader ── all pages after a change, the version each second ──▶ gateways
//!      ◀───── Wanted, if pages are missing; Declare ──────────────────┘ ⇅ Connections
//! ```

mod compat;
pub mod edit;
pub mod problem;
pub mod quota;

use std::collections::BTreeMap;

use proto::catalog::{Catalog, Entry};
use proto::id::{AppId, GatewayId};
use proto::webhook::Webhooks;
use serde::{Deserialize, Serialize};

pub use compat::Envelope;

/// A page takes no further apps beyond this size. As JSON it is up to six times as large.
const PAGE_BYTES: usize = 32 * 1_024;
/// After so many announcements in a row of an earlier version, the nodes were restored. A leader that
/// was replaced sends only a few.
const EARLIER_MAX: u8 = 10;

/// A part of the catalog. A page without entries only announces the version.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Page {
    version: u64,
    /// The number of entries in all pages.
    total: usize,
    entries: BTreeMap<AppId, Entry>,
}

/// A message of a gateway. It is sent on `admin.watch`, in an [`Envelope`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FromGateway {
    /// The gateway lacks the catalog.
    Wanted,
    /// The webhooks of an app in the gateway's own configuration.
    Declare(AppId, Option<Webhooks>),
    /// Its connections, for apps whose limit counts for the cluster.
    Connections(GatewayId, BTreeMap<AppId, u32>),
}

impl Page {
    /// Announces the version of a catalog.
    pub fn empty(catalog: &Catalog) -> Self {
        Self {
            version: catalog.version,
            total: catalog.entries.len(),
            entries: BTreeMap::new(),
        }
    }

    /// The whole catalog.
    pub fn all(catalog: &Catalog) -> Vec<Self> {
        let (mut pages, mut last, mut bytes) = (Vec::new(), Self::empty(catalog), 0);
        for (id, entry) in &catalog.entries {
            if bytes >= PAGE_BYTES {
                pages.push(std::mem::replace(&mut last, Self::empty(catalog)));
                bytes = 0;
            }
            bytes += entry.bytes();
            last.entries.insert(id.clone(), entry.clone());
        }
        pages.push(last);
        pages
    }
}

/// The catalog at a gateway.
#[derive(Debug, Default)]
pub struct Mirror {
    complete: Option<Catalog>,
    coming: Option<Catalog>,
    /// The announcements of earlier versions since the last page of another one.
    earlier: u8,
    /// Whether the nodes have returned to a state before the complete catalog.
    is_outdated: bool,
    /// The webhooks that this gateway wants for each app, and whether the catalog has had them.
    declared: BTreeMap<AppId, (Option<Webhooks>, bool)>,
}

impl Mirror {
    /// The latest catalog that has arrived completely.
    pub fn catalog(&self) -> Option<&Catalog> {
        self.complete.as_ref()
    }

    /// Whether pages are missing.
    pub fn is_behind(&self) -> bool {
        self.complete.is_none() || self.coming.is_some()
    }

    /// Takes a page. Returns whether there is a new catalog.
    pub fn receive(
        &mut self,
        Page {
            version,
            total,
            entries,
        }: Page,
    ) -> bool {
        let version_of = |catalog: &Option<Catalog>| catalog.as_ref().map(|it| it.version);
        let complete = version_of(&self.complete).filter(|_| !self.is_outdated);
        if complete.max(version_of(&self.coming)) > Some(version) {
            self.earlier += u8::from(entries.is_empty());
            if self.earlier < EARLIER_MAX {
                return false;
            }
            self.is_outdated = true;
            self.declared
                .values_mut()
                .for_each(|(_, is_done)| *is_done = false);
        }
        self.earlier = 0;
        if complete == Some(version) && !self.is_outdated {
            return false;
        }
        let known = self
            .coming
            .take()
            .filter(|catalog| catalog.version == version);
        let mut coming = Catalog {
            version,
            ..known.unwrap_or_default()
        };
        coming.entries.extend(entries);
        let is_complete = coming.entries.len() >= total;
        *(if is_complete {
            &mut self.complete
        } else {
            &mut self.coming
        }) = Some(coming);
        self.is_outdated &= !is_complete;
        assert!(
            self.coming.is_none()
                || self.is_outdated
                || version_of(&self.complete) < version_of(&self.coming),
            "pages are collected for a catalog that is out of date"
        );
        is_complete
    }

    /// Sets the webhooks that this gateway has for the apps that it serves. Each wish is declared
    /// until the catalog has it once, so gateways with different files do not take turns: the
    /// latest start or change wins.
    pub fn want(&mut self, mut wanted: BTreeMap<AppId, Option<Webhooks>>) {
        for (id, (webhooks, is_done)) in &self.declared {
            if webhooks.is_some() || !is_done {
                wanted.entry(id.clone()).or_default();
            }
        }
        let judge = |(id, webhooks): (AppId, Option<Webhooks>)| {
            let agreed = self.catalog().map(|catalog| {
                catalog
                    .entries
                    .get(&id)
                    .and_then(|entry| entry.declared.as_ref())
            });
            let was_done = self
                .declared
                .get(&id)
                .is_some_and(|(known, is_done)| *is_done && *known == webhooks);
            let is_done = was_done || agreed == Some(webhooks.as_ref());
            (id, (webhooks, is_done))
        };
        self.declared = wanted.into_iter().map(judge).collect();
    }

    /// The number of apps with webhooks that the catalog is not known to have.
    pub fn undeclared(&self) -> usize {
        let all = self.declared.values();
        all.filter(|(webhooks, is_done)| webhooks.is_some() && !is_done)
            .count()
    }

    /// The declarations that are still to be sent.
    pub fn declarations(&self) -> impl Iterator<Item = FromGateway> {
        let open = self
            .declared
            .iter()
            .filter(|(_, (_, is_done))| !is_done && self.complete.is_some());
        open.map(|(id, (webhooks, _))| FromGateway::Declare(id.clone(), webhooks.clone()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn catalog(version: u64, apps: usize, declared: Option<Webhooks>) -> Catalog {
        let entry = Entry {
            settings: Some("x".repeat(20_000).as_str().into()),
            webhooks: None,
            declared,
        };
        Catalog {
            version,
            entries: (0..apps)
                .map(|n| (n.to_string().parse().unwrap(), entry.clone()))
                .collect(),
        }
    }

    #[test]
    fn a_gateway_returns_to_the_catalog_of_restored_nodes() {
        let (later, restored) = (catalog(9, 3, None), catalog(2, 1, None));
        let mut mirror = Mirror::default();
        for page in Page::all(&later) {
            mirror.receive(page);
        }
        for interrupts in [true, false] {
            for _ in 1..EARLIER_MAX {
                mirror.receive(Page::empty(&restored));
            }
            assert!(!mirror.is_behind());
            mirror.receive(Page::empty(if interrupts { &later } else { &restored }));
        }
        assert!(mirror.is_behind());
        assert_eq!(mirror.catalog(), Some(&later));
        assert!(mirror.receive(Page::all(&restored).remove(0)));
        assert_eq!(mirror.catalog(), Some(&restored));
        assert!(!mirror.is_behind() && !mirror.receive(Page::empty(&restored)));
    }

    #[test]
    fn a_catalog_counts_when_all_its_pages_have_arrived() {
        let (mut mirror, pages) = (Mirror::default(), Page::all(&catalog(2, 5, None)));
        let older = Page::all(&catalog(1, 1, None)).remove(0);
        let arrivals = [&pages[2], &older, &pages[0], &pages[0], &pages[1], &older];
        assert_eq!(
            arrivals.map(|page| mirror.receive(page.clone())),
            [false, false, false, false, true, false]
        );
        assert!(!mirror.is_behind());
        mirror.receive(Page::empty(&catalog(3, 1, None)));
        assert!(mirror.is_behind() && mirror.catalog() == Some(&catalog(2, 5, None)));
    }

    #[test]
    fn a_gateway_does_not_undo_the_later_declaration_of_another() {
        let webhooks = |key: &str| {
            Some(Webhooks {
                key: key.into(),
                secrets: Vec::new(),
                endpoints: Vec::new(),
            })
        };
        let mut mirror = Mirror::default();
        for (version, agreed, open) in [(1, "other", 1), (2, "mine", 0), (3, "other", 0)] {
            mirror.receive(Page::all(&catalog(version, 1, webhooks(agreed))).remove(0));
            mirror.want([("0".parse().unwrap(), webhooks("mine"))].into());
            assert_eq!(mirror.declarations().count(), open);
            assert_eq!(mirror.undeclared(), open);
        }
        mirror.want(BTreeMap::new());
        assert_eq!(
            mirror.declarations().next(),
            Some(FromGateway::Declare("0".parse().unwrap(), None))
        );
    }
}
