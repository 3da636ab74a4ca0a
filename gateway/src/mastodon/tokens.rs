//! Finds the users of access tokens. Tokens that arrive during a query share the next one.
//!
//! The gateway learns that a token is revoked only while a connection uses it. So a cached user
//! lives no longer than its connections.

use std::sync::{Arc, Weak};
use std::time::Duration;

use moka::future::Cache;
use serde::Deserialize;
use tokio::sync::{mpsc, oneshot};

use super::database::Database;
use crate::protocol::mastodon::{Refusal, Viewer};

/// Mastodon does not announce changes of languages and roles.
const AGE: Duration = Duration::from_secs(5);
/// How often expired entries are freed.
const EVICT: Duration = Duration::from_secs(1);
/// How often a database that has failed is queried without a client, to notice its return.
const PROBE: Duration = Duration::from_secs(2);
/// Most tokens of one query.
const TOGETHER: usize = 256;

type Found = Result<Arc<Viewer>, Refusal>;
type Asked = (String, oneshot::Sender<Found>);

/// See the [module](self).
pub(crate) struct Tokens {
    cache: Cache<String, Weak<Viewer>>,
    asked: mpsc::Sender<Asked>,
}

impl Tokens {
    pub(super) fn start(database: Database, cached_max: usize) -> Self {
        let (asked, queue) = mpsc::channel(16 * TOGETHER);
        let cache = Cache::builder()
            .max_capacity(cached_max as u64)
            .time_to_live(AGE)
            .build();
        tokio::spawn(look_up(database, queue));
        tokio::spawn(evict(cache.clone(), asked.downgrade()));
        Self { cache, asked }
    }

    pub(crate) async fn viewer(&self, token: &str) -> Found {
        // PostgreSQL would refuse the whole query.
        if token.contains('\0') {
            return Err(Refusal::INVALID_TOKEN);
        }
        if let Some(viewer) = self.cache.get(token).await.and_then(|it| it.upgrade()) {
            return Ok(viewer);
        }
        let (answer, answered) = oneshot::channel();
        self.asked
            .try_send((token.into(), answer))
            .map_err(|_| Refusal::FULL)?;
        let viewer = answered.await.unwrap_or(Err(Refusal::UNEXPECTED))?;
        self.cache
            .insert(token.into(), Arc::downgrade(&viewer))
            .await;
        Ok(viewer)
    }

    /// Some token is revoked.
    pub(super) fn forget(&self) {
        self.cache.invalidate_all();
    }
}

/// A cache that is not used keeps its expired entries, such as those of a storm of connections.
async fn evict(cache: Cache<String, Weak<Viewer>>, asked: mpsc::WeakSender<Asked>) {
    let mut tick = proto_bus::ticks::every(EVICT);
    while asked.strong_count() > 0 {
        tick.tick().await;
        cache.run_pending_tasks().await;
    }
}

async fn look_up(database: Database, mut queue: mpsc::Receiver<Asked>) {
    // Wrong settings are logged before the first client comes.
    let _ = database.viewers(&[]).await;
    let mut asked = Vec::new();
    loop {
        tokio::select! {
            count = queue.recv_many(&mut asked, TOGETHER) => if count == 0 {
                return;
            },
            () = tokio::time::sleep(PROBE), if database.is_away() => {}
        }
        let tokens: Vec<&str> = asked.iter().map(|(token, _)| token.as_str()).collect();
        let Ok(found) = database.viewers(&tokens).await else {
            // The clients that have come meanwhile fail too, instead of waiting in turn.
            asked.clear();
            (0..queue.len()).for_each(|_| drop(queue.try_recv()));
            continue;
        };
        for (token, answer) in asked.drain(..) {
            let row = found.get(&token).ok_or(Refusal::INVALID_TOKEN);
            let _ = answer.send(row.and_then(|it| {
                Viewer::deserialize(it)
                    .map(Arc::new)
                    .map_err(|_| Refusal::UNEXPECTED)
            }));
        }
    }
}
