//! Changes of apps while their clients are connected.

use std::io;
use std::sync::Arc;

use proto::app::{App, Apps};

use super::{Clients, Task};
use crate::access::is_listed;
use crate::protocol::{Close, CloseReason};
use crate::workers::ConnectionIndex;

impl<S: io::Write> Clients<S> {
    /// Gives a client the present settings of its app, or disconnects it.
    pub(in crate::worker) fn check_app(&mut self, index: ConnectionIndex, apps: &Apps) {
        let now = self.now;
        let Some(open) = self
            .open_mut(index)
            .filter(|open| !open.session.profile().has_builtin_app)
        else {
            return;
        };
        match present(open.connection.app(), apps) {
            Ok(app) => {
                let old = open.connection.app();
                let begins_to_count = app.subscription_count && !old.subscription_count
                    || is_listed(app) && !is_listed(old);
                let has_other_list = app.bounds.listed_max != old.bounds.listed_max;
                open.connection.set_app(Arc::clone(app), now);
                if has_other_list {
                    self.queue(index, Task::Relist);
                }
                if begins_to_count {
                    self.queue(index, Task::Recount(Arc::clone(app)));
                }
                self.review_user(index);
            }
            Err(close) => self.close(index, &close),
        }
    }
}

/// The present settings of the app that a client has connected to. A client stays connected if
/// its key still leads to the same app.
fn present<'a>(app: &App, apps: &'a Apps) -> Result<&'a Arc<App>, Close> {
    let (reason, message) = match apps.by_key(&app.key) {
        None => (CloseReason::UnknownApp, "no app has this key any more"),
        Some(present) if !present.enabled => (CloseReason::AppDisabled, "the app is disabled"),
        // The client's channels belong to the old id.
        Some(present) if present.id != app.id => (
            CloseReason::GoingAway,
            "the key belongs to another app now; connect again",
        ),
        Some(present) => return Ok(present),
    };
    Err(Close::new(reason, message))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn app(id: &str, key: &str) -> App {
        App::new(id.parse().unwrap(), key, "secret")
    }

    /// Why a client is disconnected that has connected to app `a` with the key `k`.
    fn closes(apps: impl IntoIterator<Item = App>) -> Option<CloseReason> {
        match present(&app("a", "k"), &Apps::new(apps)) {
            Ok(present) => {
                assert_eq!(present.id.as_str(), "a");
                None
            }
            Err(close) => Some(close.reason),
        }
    }

    #[test]
    fn clients_stay_while_their_key_leads_to_the_same_app() {
        let mut changed = app("a", "k");
        changed.secret = proto::app::Secret::new("other");
        changed.limits.connections_max = Some(1);
        changed.allowed_origins.clear();
        assert_eq!(closes([app("b", "l"), changed.clone()]), None);
        changed.enabled = false;
        assert_eq!(closes([changed]), Some(CloseReason::AppDisabled));
        assert_eq!(closes([app("b", "l")]), Some(CloseReason::UnknownApp));
        assert_eq!(
            closes([app("a", "l")]),
            Some(CloseReason::UnknownApp),
            "another key"
        );
        assert_eq!(
            closes([app("b", "k")]),
            Some(CloseReason::GoingAway),
            "another id"
        );
    }
}
