//! Mastodon's database, as one gateway sees it: slow and unreliable until the faults end.

use std::time::Duration;

use gateway_core::protocol::mastodon::Refusal;
use gateway_core::protocol::mastodon::stream::{Answer, Hidden, Question};
use proto::time::Timestamp;

use crate::instance::{Account, Timeline};
use crate::mistakes::Mistake;
use crate::random::Random;
use crate::trace::{Fact, MastodonFact, Trace};
use crate::worker::{PendingLookup, Worker};
use gateway_core::workers::Workers;

/// The end of a query.
#[derive(Debug, Clone, Copy)]
pub(super) struct Query {
    pub(super) ends_at: Timestamp,
    pub(super) fails: bool,
}

#[derive(Debug)]
pub(super) struct Database {
    random: Random,
    mistake: Option<Mistake>,
    lookups: Vec<(Query, PendingLookup)>,
}

impl Database {
    pub(super) fn new(seed: u64, mistake: Option<Mistake>) -> Self {
        Self {
            random: Random::new(seed),
            mistake,
            lookups: Vec::new(),
        }
    }

    /// Begins a query. `slow`: how many of a thousand such queries take seconds.
    pub(super) fn query(&mut self, now: Timestamp, slow: u32, trace: &Trace) -> Query {
        let is_faulty = trace.now() < trace.faults_end;
        let ms_max = if is_faulty && self.random.chance(slow) {
            6_000
        } else {
            100
        };
        Query {
            ends_at: now + Duration::from_millis(self.random.below(ms_max)),
            fails: is_faulty && self.random.chance(100),
        }
    }

    /// Takes the lookups of the workers, and answers those whose query has ended.
    pub(super) fn tick(
        &mut self,
        now: Timestamp,
        workers: &mut [Worker],
        woken: &mut Workers,
        trace: &mut Trace,
    ) {
        for worker in &mut *workers {
            for lookup in std::mem::take(&mut worker.lookups) {
                if self.mistake == Some(Mistake::LookupNotAwaited) {
                    worker.answer(now, lookup.clone(), look_up(lookup.question), trace);
                }
                let query = self.query(now, 300, trace);
                self.lookups.push((query, lookup));
            }
        }
        for (query, lookup) in self
            .lookups
            .extract_if(.., |(query, _)| query.ends_at <= now)
        {
            let answer = if query.fails {
                Err(Refusal::UNEXPECTED)
            } else {
                look_up(lookup.question)
            };
            trace.add(Fact::Mastodon(MastodonFact::LookedUp {
                connection: lookup.connection,
                timeline: match lookup.question {
                    Question::Feeds(_) => Timeline::Public,
                    Question::List(_, list) => Timeline::List(list as Account),
                },
                is_allowed: answer.is_ok(),
            }));
            // A lookup has one answer.
            if self.mistake == Some(Mistake::LookupNotAwaited) {
                continue;
            }
            woken.insert(lookup.worker);
            workers[usize::from(lookup.worker.0)].answer(now, lookup, answer, trace);
        }
    }
}

fn look_up(question: Question) -> Answer {
    match question {
        Question::List(account, list) if account != list => Err(Refusal::FOREIGN_LIST),
        Question::List(..) | Question::Feeds(_) => Ok(Hidden::default()),
    }
}
