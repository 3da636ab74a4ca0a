//! Shell: drives the [`Dispatcher`], and sends its requests.

mod answer;
mod conditions;
mod sender;
mod traced;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use proto::inspection::Answer;
use proto::time::Timestamp;
use proto::webhook::{JobAction, JobFilter};
use runtime::outgoing::http::Proxies;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;

use crate::core::serving::shards;
use crate::core::webhooks::dispatcher::{Dispatcher, Effect, Input, Loss};
use crate::metrics::Metrics;
use crate::replicator::ShardAssignment;
use sender::Sender;

/// The shortest time between two rounds. A round for each event would cost more than the events.
const ROUND: Duration = Duration::from_millis(10);
/// How often the gauges are set.
const MEASURE: Duration = Duration::from_secs(1);

pub(crate) type Mailbox = mpsc::UnboundedSender<Mail>;

#[expect(
    clippy::disallowed_methods,
    reason = "bound: one offer per job in a shard; the task empties the queue in each round"
)]
pub(crate) fn mailbox() -> (Mailbox, mpsc::UnboundedReceiver<Mail>) {
    mpsc::unbounded_channel()
}

#[derive(Debug)]
pub(crate) enum Mail {
    Input(Input),
    Operate(JobAction, JobFilter, oneshot::Sender<Answer>),
}

pub(crate) struct Webhooks {
    pub(crate) mail: mpsc::UnboundedReceiver<Mail>,
    pub(crate) assignment: watch::Receiver<ShardAssignment>,
    pub(crate) workers: Vec<mpsc::UnboundedSender<shards::Input>>,
    pub(crate) memory_budget: Option<usize>,
    pub(crate) proxies: Proxies,
    pub(crate) metrics: Arc<Metrics>,
}

impl Webhooks {
    /// Runs until shutdown.
    pub(crate) async fn run(mut self, mut shutdown: watch::Receiver<bool>) {
        let mut dispatcher = Dispatcher::within(self.memory_budget);
        self.proxies.log("webhooks");
        let sender = Arc::new(Sender::new(self.proxies.clone()));
        let (mut requests, mut mail, mut effects) = (JoinSet::new(), Vec::new(), Vec::new());
        let mut measured_at = Timestamp(0);
        loop {
            let pause = dispatcher
                .due()
                .map_or(MEASURE, |due| due.since(Timestamp::now()).min(MEASURE));
            tokio::select! {
                _ = shutdown.wait_for(|stop| *stop) => return,
                Some(first) = self.mail.recv() => mail.push(first),
                Some(Ok(ended)) = requests.join_next() => mail.push(ended),
                () = tokio::time::sleep(pause) => {}
            }
            mail.extend(std::iter::from_fn(|| self.mail.try_recv().ok()));
            mail.extend(std::iter::from_fn(|| requests.try_join_next()).flatten());
            // After the mail, so that the endpoints of all its jobs are known.
            let ShardAssignment { snapshot, leases } = self.assignment.borrow().clone();
            let now = Timestamp::now();
            dispatcher.handle(
                now,
                Input::Endpoints(Arc::clone(&snapshot.endpoints)),
                &mut effects,
            );
            dispatcher.handle(now, Input::Map(Arc::clone(snapshot.map())), &mut effects);
            for mail in mail.drain(..) {
                match mail {
                    Mail::Input(input) => dispatcher.handle(now, input, &mut effects),
                    Mail::Operate(action, filter, answer) => {
                        let _ = answer.send(Answer::Jobs(dispatcher.operate(
                            now,
                            action,
                            &filter,
                            &mut effects,
                        )));
                    }
                }
            }
            if now < leases.node {
                dispatcher.send(now, &mut effects);
            }
            self.perform(&mut effects, &sender, &mut requests);
            if now.since(measured_at) >= MEASURE {
                measured_at = now;
                let endpoints: Vec<_> = dispatcher.describe(now).collect();
                conditions::observe(&endpoints);
                self.metrics.jobs.observe(endpoints.into_iter());
            }
            tokio::time::sleep(ROUND).await;
        }
    }

    fn perform(
        &self,
        effects: &mut Vec<Effect>,
        sender: &Arc<Sender>,
        requests: &mut JoinSet<Mail>,
    ) {
        let mut settled = vec![Vec::new(); self.workers.len()];
        let mut dropped = BTreeMap::new();
        for effect in effects.drain(..) {
            match effect {
                Effect::Settle(it) => {
                    settled[usize::from(it.shard.0) % self.workers.len()].push(it)
                }
                Effect::Lost {
                    app,
                    endpoint,
                    loss,
                    answer,
                } => {
                    let total = self.metrics.jobs.lose(&app, &endpoint, loss, answer);
                    if loss == Loss::Overflow {
                        dropped.insert((app, endpoint), total);
                    }
                }
                Effect::Send(request) => {
                    let (sender, metrics) = (Arc::clone(sender), Arc::clone(&self.metrics));
                    requests.spawn(async move {
                        let began = Timestamp::now();
                        let result = sender.send(&request).await;
                        let failure = result.as_ref().err().map(|(response, _)| response);
                        traced::offer(&metrics.traces, &request, failure);
                        metrics
                            .jobs
                            .count(&request, began, Timestamp::now(), result.is_ok());
                        Mail::Input(match result {
                            Ok(()) => Input::Ended(request, Ok(())),
                            Err((response, None)) => Input::Ended(request, Err(response)),
                            Err((response, Some(wait))) => Input::Deferred(request, response, wait),
                        })
                    });
                }
            }
        }
        for ((app, endpoint), total) in dropped {
            conditions::overflowed(&app, &endpoint, total);
        }
        for (worker, settled) in self
            .workers
            .iter()
            .zip(settled)
            .filter(|(_, settlements)| !settlements.is_empty())
        {
            // The worker has ended if the node stops.
            let _ = worker.send(shards::Input::Settle(settled));
        }
    }
}
