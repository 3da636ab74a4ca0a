//! Changes of apps while their clients are connected.

use std::io;
use std::sync::Arc;

use proto::app::{App, Apps};
use proto::time::Timestamp;

use super::channels::index;
use super::{Effect, Worker};
use crate::hub::ConnectionIndex;
use crate::protocol::{Close, CloseCode};

/// The present settings of the app that a client has connected to. A client stays connected if
/// its key still leads to the same app.
///
/// # Errors
/// Why the client is disconnected.
fn present<'a>(app: &App, apps: &'a Apps) -> Result<&'a Arc<App>, Close> {
    let (code, message) = match apps.by_key(&app.key) {
        None => (CloseCode::UnknownApp, "no app has this key any more"),
        Some(present) if !present.enabled => (CloseCode::AppDisabled, "the app is disabled"),
        // The client's channels belong to the old id.
        Some(present) if present.id != app.id => {
            let message = "the key belongs to another app now; connect again";
            (CloseCode::GoingAway, message)
        }
        Some(present) => return Ok(present),
    };
    let message = message.to_owned();
    Err(Close { code, message })
}

impl<S: io::Write> Worker<S> {
    /// The apps have changed: clients continue with the new settings of their app, or are
    /// disconnected if it was removed or disabled.
    pub fn replace_apps(&mut self, now: Timestamp, apps: &Apps, effects: &mut Vec<Effect>) {
        let clients: Vec<usize> = self.staying().collect();
        for client in clients {
            self.check_app(now, index(client), apps, effects);
        }
    }

    /// The same for one client. New clients also need this: the apps can change between their
    /// admission and [`open`](Self::open).
    pub fn check_app(
        &mut self,
        now: Timestamp,
        client: ConnectionIndex,
        apps: &Apps,
        effects: &mut Vec<Effect>,
    ) {
        self.now = now;
        let client = client.0 as usize;
        let it = self
            .clients
            .get_mut(client)
            .filter(|it| it.reader.is_none());
        let Some(session) = it.and_then(|it| it.session.as_mut()) else {
            return;
        };
        let connection = &mut session.connection;
        match present(connection.app(), apps) {
            Ok(app) => {
                let begins_to_count =
                    app.subscription_count && !connection.app().subscription_count;
                connection.set_app(Arc::clone(app), now);
                if begins_to_count {
                    self.recount_channels_of(client);
                }
            }
            Err(close) => self.refuse(client, close),
        }
        effects.append(&mut self.effects);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn app(id: &str, key: &str) -> App {
        App::new(id.parse().unwrap(), key, "secret")
    }

    /// The close code for a client that has connected to app `a` with the key `k`.
    fn closes(apps: impl IntoIterator<Item = App>) -> Option<u16> {
        let apps = Apps::new(apps);
        let present = present(&app("a", "k"), &apps).map(|present| present.id.clone());
        match present {
            Ok(id) => {
                assert_eq!(id.as_str(), "a");
                None
            }
            Err(close) => Some(close.code.number()),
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
        assert_eq!(closes([changed]), Some(4003));
        assert_eq!(closes([app("b", "l")]), Some(4001));
        assert_eq!(closes([app("a", "l")]), Some(4001), "another key");
        assert_eq!(closes([app("b", "k")]), Some(4200), "another id");
    }
}
