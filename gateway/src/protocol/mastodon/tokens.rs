//! Finds the users of access tokens. Tokens that arrive during a query share the next one.
//!
//! Nothing is cached, because the gateway does not learn of every revocation.

use std::sync::Arc;
use std::time::Duration;

use serde::Deserialize;
use tokio::sync::{mpsc, oneshot};

use super::database::Database;
use super::metrics::{Metrics, Waiting};
use crate::protocol::mastodon::{Refusal, Viewer};

/// How often a database that has failed is queried without a client, to notice its return.
const PROBE: Duration = Duration::from_secs(2);
/// Most tokens of one query.
const TOGETHER: usize = 256;

type LookupResult = Result<Arc<Viewer>, Refusal>;
type Lookup = (String, oneshot::Sender<LookupResult>, Waiting);

/// The handle of the task that looks up tokens. The task ends with it.
pub(super) struct Tokens {
    asked: mpsc::Sender<Lookup>,
    metrics: Metrics,
}

impl Tokens {
    pub(super) fn start(database: Database, metrics: Metrics) -> Self {
        let (asked, queue) = mpsc::channel(16 * TOGETHER);
        tokio::spawn(look_up(database, queue));
        Self { asked, metrics }
    }

    pub(super) async fn viewer(&self, token: &str) -> LookupResult {
        // PostgreSQL would refuse the whole query.
        if token.contains('\0') {
            return Err(Refusal::INVALID_TOKEN);
        }
        let (answer, answered) = oneshot::channel();
        self.asked
            .try_send((token.into(), answer, self.metrics.wait()))
            .map_err(|_| Refusal::FULL)?;
        answered.await.unwrap_or(Err(Refusal::UNEXPECTED))
    }
}

async fn look_up(database: Database, mut queue: mpsc::Receiver<Lookup>) {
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
        let begun = asked.drain(..).map(|(token, answer, _)| (token, answer));
        let (tokens, answers): (Vec<String>, Vec<_>) = begun.unzip();
        let tokens: Vec<&str> = tokens.iter().map(String::as_str).collect();
        let Ok(found) = database.viewers(&tokens).await else {
            // The clients that have come meanwhile fail too, instead of waiting in turn.
            (0..queue.len()).for_each(|_| drop(queue.try_recv()));
            continue;
        };
        for (token, answer) in tokens.into_iter().zip(answers) {
            let row = found.get(token).ok_or(Refusal::INVALID_TOKEN);
            let _ = answer.send(row.and_then(|row| {
                Viewer::deserialize(row)
                    .map(Arc::new)
                    .map_err(|_| Refusal::UNEXPECTED)
            }));
        }
    }
}
