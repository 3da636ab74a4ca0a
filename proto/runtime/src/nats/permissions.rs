//! The subjects for which the server refuses permission to this process.
//!
//! A server reports refusals, but not when a permission is granted later. Publishing then
//! works again by itself, but a refused subscription has to be repeated. It is therefore
//! tried again now and then, and counts as working if no refusal follows within [`PROVEN`].
//!
//! ```text
//!               refusal                    due
//!   works ──────────────▶ refused ──────────────────▶ tried ──▶ works
//!                            ▲    (publishing: used)    │ not refused for PROVEN
//!                            └──────────────────────────┘
//!                                      refusal
//! ```

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use proto::subject::{Address, Subject};

/// Time after a refusal until a subscription is tried again.
const TRY_AGAIN: Duration = Duration::from_secs(3);
/// A subject works if this time has passed after an attempt without a refusal. Servers
/// answer at once, and a server that is silent for three seconds is given up.
const PROVEN: Duration = Duration::from_secs(2);
/// A refusal to publish is forgotten after this time without an attempt, because the
/// process with that subject has ended.
const FORGOTTEN: Duration = Duration::from_secs(60);
/// Most refusals that are remembered.
const REFUSALS_MAX: usize = 1_024;

/// An action that a server can refuse.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Action {
    Subscribe,
    Publish,
}

impl Action {
    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::Subscribe => "subscribing",
            Self::Publish => "publishing",
        }
    }
}

/// All current refusals.
#[derive(Debug, Default)]
pub(super) struct Permissions {
    refusals: BTreeMap<(Action, String), Refusal>,
}

#[derive(Debug, Clone, Copy)]
struct Refusal {
    at: Instant,
    /// Time of the last attempt since the refusal.
    tried: Option<Instant>,
}

/// Changes of refusals.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Review {
    /// Subjects to subscribe to again.
    pub(super) again: Vec<String>,
    /// Subjects that work again.
    pub(super) mended: Vec<(Action, String)>,
}

/// Parses `Permissions Violation for Publish to "dunlin.c.map"`.
pub(super) fn refusal(text: &str) -> Option<(Action, String)> {
    let (before, rest) = text.split_once(" to \"")?;
    let (subject, _) = rest.split_once('"')?;
    let before = before.to_lowercase();
    if !before.contains("permissions violation") {
        return None;
    }
    let action = if before.contains("subscription") {
        Action::Subscribe
    } else {
        Action::Publish
    };
    Some((action, subject.to_owned()))
}

impl Permissions {
    /// Records a refusal. Returns whether it is new.
    pub(super) fn refused(&mut self, now: Instant, action: Action, subject: &str) -> bool {
        let key = (action, subject.to_owned());
        if !self.refusals.contains_key(&key) && self.refusals.len() >= REFUSALS_MAX {
            return false;
        }
        let refusal = Refusal {
            at: now,
            tried: None,
        };
        self.refusals.insert(key, refusal).is_none()
    }

    /// Records that a message was published.
    pub(super) fn published(&mut self, now: Instant, subject: &str) {
        let key = (Action::Publish, subject.to_owned());
        if let Some(refusal) = self.refusals.get_mut(&key) {
            refusal.tried.get_or_insert(now);
        }
    }

    /// There is a new connection, on which the library has repeated all subscriptions.
    pub(super) fn connected(&mut self, now: Instant) {
        for ((action, _), refusal) in &mut self.refusals {
            refusal.tried = (*action == Action::Subscribe).then_some(now);
        }
    }

    /// Checks the refusals, while there is a connection. `wanted` returns whether this
    /// process still subscribes to a subject.
    pub(super) fn review(&mut self, now: Instant, wanted: impl Fn(&str) -> bool) -> Review {
        let mut review = Review::default();
        self.refusals.retain(|(action, subject), refusal| {
            let since = |at: Instant| now.saturating_duration_since(at);
            if *action == Action::Subscribe && !wanted(subject) {
                return false;
            }
            match refusal.tried {
                Some(tried) if since(tried) >= PROVEN => {
                    review.mended.push((*action, subject.clone()));
                    false
                }
                Some(_) => true,
                None if *action == Action::Publish => since(refusal.at) < FORGOTTEN,
                None => {
                    if since(refusal.at) >= TRY_AGAIN {
                        refusal.tried = Some(now);
                        review.again.push(subject.clone());
                    }
                    true
                }
            }
        });
        review
    }

    /// What is refused.
    pub(super) fn all(&self) -> Vec<(Action, String)> {
        self.refusals.keys().cloned().collect()
    }

    /// Number of refusals.
    pub(super) fn count(&self) -> usize {
        self.refusals.len()
    }

    /// Whether a refusal prevents this process from serving any client: it does not receive
    /// an essential subject, or cannot send to one. A refusal that concerns a single node
    /// or gateway does not.
    pub(super) fn prevent_serving(&self) -> bool {
        self.refusals.keys().any(|(action, subject)| {
            let address = subject.parse().map(|subject: Subject| subject.address);
            match action {
                Action::Subscribe => !is_optional(subject),
                Action::Publish => {
                    matches!(address, Ok(Address::NodeBeats | Address::GatewayBeats))
                }
            }
        })
    }
}

/// Whether the cluster works without this subject. Without the shared link, publications
/// take the subjects of single gateways.
pub(super) fn is_optional(subject: &str) -> bool {
    let parsed = subject.parse::<Subject>();
    parsed.is_ok_and(|subject| subject.address == Address::Shared) || is_for_dashboards(subject)
}

/// Whether only dashboards use this subject.
pub(super) fn is_for_dashboards(subject: &str) -> bool {
    let address = subject.parse().map(|subject: Subject| subject.address);
    matches!(
        address,
        Ok(Address::Watch | Address::Stats | Address::Orders)
    )
}

/// The refusals, shared by the connection, the publishers and the task that checks them.
#[derive(Debug, Default)]
pub(super) struct Refusals {
    /// Number of refusals, so that publishers need no lock while there are none.
    count: AtomicUsize,
    permissions: Mutex<Permissions>,
}

impl Refusals {
    pub(super) fn count(&self) -> usize {
        self.count.load(Ordering::Relaxed)
    }

    pub(super) fn change<T>(&self, change: impl FnOnce(&mut Permissions) -> T) -> T {
        let mut permissions = self
            .permissions
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let result = change(&mut permissions);
        self.count.store(permissions.count(), Ordering::Relaxed);
        result
    }

    pub(super) fn published(&self, subject: &Subject) {
        if self.count() > 0 {
            let subject = subject.to_string();
            self.change(|permissions| permissions.published(Instant::now(), &subject));
        }
    }

    pub(super) fn prevent_serving(&self) -> bool {
        self.count() > 0 && self.change(|permissions| permissions.prevent_serving())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAP: &str = "dunlin.c.map";

    #[test]
    fn refusals_are_read() {
        for (text, expected) in [
            (
                "Permissions Violation for Publish to \"dunlin.c.map\"",
                Some((Action::Publish, MAP.to_owned())),
            ),
            (
                "Permissions Violation for Subscription to \"dunlin.c.map\" using queue \"q\"",
                Some((Action::Subscribe, MAP.to_owned())),
            ),
            ("Stale Connection", None),
            ("Unknown word to \"dunlin.c.map\"", None),
        ] {
            assert_eq!(refusal(text), expected, "{text}");
        }
    }

    #[test]
    fn a_refused_subscription_is_tried_until_it_works() {
        let mut now = Instant::now();
        let mut permissions = Permissions::default();
        let wanted = |_: &str| true;
        assert!(permissions.refused(now, Action::Subscribe, MAP), "news");
        for _ in 0..3 {
            assert_eq!(permissions.review(now, wanted), Review::default());
            now += TRY_AGAIN;
            assert_eq!(permissions.review(now, wanted).again, [MAP]);
            assert!(!permissions.refused(now, Action::Subscribe, MAP), "known");
        }
        now += TRY_AGAIN;
        assert_eq!(permissions.review(now, wanted).again, [MAP]);
        assert!(permissions.prevent_serving());
        now += PROVEN;
        let mended = permissions.review(now, wanted).mended;
        assert_eq!(mended, [(Action::Subscribe, MAP.to_owned())]);
        assert!(!permissions.prevent_serving() && permissions.count() == 0);
    }

    #[test]
    fn publishing_works_when_it_is_used_and_not_refused() {
        let start = Instant::now();
        let mut permissions = Permissions::default();
        permissions.refused(start, Action::Publish, MAP);
        let later = start + PROVEN * 2;
        let review = permissions.review(later, |_| false);
        assert_eq!(review, Review::default(), "nothing was tried");
        permissions.published(later, MAP);
        permissions.published(later + PROVEN / 2, MAP);
        let mended = permissions.review(later + PROVEN, |_| false).mended;
        assert_eq!(mended, [(Action::Publish, MAP.to_owned())]);

        permissions.refused(start, Action::Publish, MAP);
        permissions.review(start + FORGOTTEN, |_| false);
        assert_eq!(permissions.count(), 0, "not used any more");
    }

    #[test]
    fn a_new_connection_repeats_subscriptions_by_itself() {
        let start = Instant::now();
        let mut permissions = Permissions::default();
        permissions.refused(start, Action::Subscribe, MAP);
        permissions.connected(start + TRY_AGAIN);
        let review = permissions.review(start + TRY_AGAIN, |_| true);
        assert_eq!(review, Review::default(), "an attempt is in progress");
        assert!(permissions.refused(start, Action::Publish, "dunlin.c.x"));
    }

    #[test]
    fn one_process_that_cannot_be_reached_hinders_no_other() {
        let now = Instant::now();
        let mut permissions = Permissions::default();
        permissions.refused(now, Action::Publish, "dunlin.c.node.n4");
        assert!(!permissions.prevent_serving());
        permissions.refused(now, Action::Publish, "dunlin.c.beat.gw");
        assert!(permissions.prevent_serving());
    }

    #[test]
    fn the_shared_link_is_optional() {
        let now = Instant::now();
        let mut permissions = Permissions::default();
        permissions.refused(now, Action::Subscribe, "dunlin.c.shared");
        permissions.refused(now, Action::Publish, "dunlin.c.shared");
        assert!(!permissions.prevent_serving());
        permissions.refused(now, Action::Subscribe, MAP);
        assert!(permissions.prevent_serving());
    }

    #[test]
    fn refusals_are_bounded() {
        let now = Instant::now();
        let mut permissions = Permissions::default();
        for i in 0..2 * REFUSALS_MAX {
            permissions.refused(now, Action::Publish, &i.to_string());
        }
        assert_eq!(permissions.count(), REFUSALS_MAX);
    }
}
