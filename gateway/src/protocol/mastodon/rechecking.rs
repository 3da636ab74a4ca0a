//! Drives the [`Recheck`], and ends the connections of tokens that are no longer valid.
//!
//! While the database is away, connections stay open: they could not connect again. A `kill` still
//! ends them, and so does a gap in which one may have been lost.

use std::sync::Arc;
use std::time::Duration;

use proto::time::Timestamp;
use runtime::conditions::{self, of_gateways::TOKENS_UNCHECKED};
use tokio::sync::mpsc;

use super::Metrics;
use super::database::Database;
use crate::core::worker;
use crate::protocol::Opaque;
use crate::protocol::mastodon::recheck::{Input, Recheck, TOGETHER};
use crate::protocol::mastodon::{Refusal, Revoked, TokenId};
use crate::worker::Mailbox;

/// How often the task looks for a round that is due.
const TICK: Duration = Duration::from_millis(500);

/// For how long a failed round is shown. It is not repeated if its connections have ended.
const FAILURE_SHOWN: Duration = Duration::from_secs(20);

enum Mail {
    Input(Input),
    Workers(Vec<Mailbox>),
}

/// The handle of the task that checks tokens again. The task ends with it.
pub(super) struct TokenChecker {
    mailbox: mpsc::UnboundedSender<Mail>,
}

struct Task {
    recheck: Recheck,
    workers: Vec<Mailbox>,
    database: Database,
    metrics: Metrics,
}

impl TokenChecker {
    pub(super) fn start(database: Database, metrics: Metrics) -> Self {
        #[expect(
            clippy::disallowed_methods,
            reason = "bound: the connections that begin and end, and the gaps, during one round"
        )]
        let (mailbox, mail) = mpsc::unbounded_channel();
        let task = Task {
            recheck: Recheck::new(Timestamp::now()),
            workers: Vec::new(),
            database,
            metrics,
        };
        tokio::spawn(task.run(mail));
        Self { mailbox }
    }

    /// Sets the workers that have the connections.
    pub(super) fn reach(&self, workers: Vec<Mailbox>) {
        self.send(Mail::Workers(workers));
    }

    pub(super) fn handle(&self, input: Input) {
        self.send(Mail::Input(input));
    }

    /// Any `kill` may have been lost.
    pub(super) fn doubt(&self) {
        self.handle(Input::Doubt);
    }

    fn send(&self, mail: Mail) {
        // The task has ended if the gateway stops.
        let _ = self.mailbox.send(mail);
    }
}

impl Task {
    async fn run(mut self, mut mailbox: mpsc::UnboundedReceiver<Mail>) {
        let mut tick = runtime::ticks::every(TICK);
        while !mailbox.is_closed() {
            tick.tick().await;
            while let Ok(mail) = mailbox.try_recv() {
                match mail {
                    Mail::Input(input) => self.recheck.handle(input),
                    Mail::Workers(workers) => self.workers = workers,
                }
            }
            if let Some(round) = self.recheck.begin(Timestamp::now()) {
                let is_answered = self.check(&round.tokens).await.is_ok();
                self.recheck.end(Timestamp::now(), &round, is_answered);
                report(is_answered);
            }
            let age = self.recheck.age(Timestamp::now());
            self.metrics.recheck_age.set(age.as_secs() as i64);
        }
    }

    async fn check(&self, tokens: &[TokenId]) -> Result<(), Refusal> {
        for tokens in tokens.chunks(TOGETHER) {
            let revoked: Arc<[TokenId]> = self.database.revoked(tokens).await?.into();
            self.metrics.revoked.inc_by(revoked.len() as u64);
            if revoked.is_empty() {
                continue;
            }
            let announcement = Opaque::new(Revoked(revoked));
            for mailbox in &self.workers {
                mailbox
                    .send(worker::Input::Announcement(announcement.clone()))
                    .await;
            }
        }
        Ok(())
    }
}

fn report(is_answered: bool) {
    if is_answered {
        conditions::clear(TOKENS_UNCHECKED, "");
    } else {
        let cause = "the query fails, so connections stay open unless Mastodon ends them";
        conditions::raise_for(FAILURE_SHOWN, TOKENS_UNCHECKED, "", cause);
    }
}
