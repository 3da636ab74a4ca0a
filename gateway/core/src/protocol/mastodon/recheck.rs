//! When the tokens of open connections are checked again. Rails announces a revocation once, by a
//! `kill` that can be lost, and does not announce changes that are made in SQL.
//!
//! Checks run in *rounds*, with a pause between them that limits the queries. A token is in a round
//! if the last check of all tokens is old, or if it is *doubted*: its `kill` may have been missed.
//! A doubt lasts for two rounds. The first ends a revoked connection soon. The second begins when
//! the owner listens to Redis, so that no `kill` falls between the check and the subscription.

use std::collections::BTreeMap;
use std::time::Duration;

use proto::mastodon::BEGINS_WITHIN;
use proto::time::Timestamp;

use super::TokenId;

/// Most tokens of one query.
pub const TOGETHER: usize = 10_000;
/// From the end of a round to the next one. It allows 20 rounds a minute.
const PAUSE: Duration = BEGINS_WITHIN;
/// How often all tokens are checked. With a pause and a slow query, this is less than a minute.
const PERIOD: Duration = Duration::from_secs(45);
/// The rounds for which a doubt lasts.
const ROUNDS: u8 = 2;

/// What happens to tokens.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Input {
    Opened(TokenId),
    /// A connection has begun to receive one of its system channels.
    Attached(TokenId),
    Closed(TokenId),
    /// Any `kill` may have been lost.
    Doubt,
}

/// The tokens of all connections of a gateway, and their next check.
#[derive(Debug)]
pub struct Recheck {
    /// The number of connections of each token.
    open: BTreeMap<TokenId, u32>,
    /// The rounds that are left for some tokens, and for all.
    doubted: BTreeMap<TokenId, u8>,
    all_doubted: u8,
    all_checked_at: Timestamp,
    paused_until: Timestamp,
}

/// Tokens that are checked together.
#[derive(Debug)]
pub struct Round {
    pub tokens: Vec<TokenId>,
    began_at: Timestamp,
    has_all: bool,
}

impl Recheck {
    pub fn new(now: Timestamp) -> Self {
        Self {
            open: BTreeMap::new(),
            doubted: BTreeMap::new(),
            all_doubted: 0,
            all_checked_at: now,
            paused_until: now,
        }
    }

    /// Applies one input. Not to be called during a round.
    pub fn handle(&mut self, input: Input) {
        match input {
            Input::Opened(token) => {
                *self.open.entry(token).or_default() += 1;
                self.doubted.insert(token, ROUNDS);
            }
            Input::Attached(token) => drop(self.doubted.insert(token, ROUNDS)),
            Input::Closed(token) => match self.open.get_mut(&token) {
                Some(connections @ 2..) => *connections -= 1,
                _ => {
                    self.open.remove(&token);
                    self.doubted.remove(&token);
                }
            },
            Input::Doubt => self.all_doubted = ROUNDS,
        }
    }

    /// The round that is due. To be called about twice per second.
    pub fn begin(&mut self, now: Timestamp) -> Option<Round> {
        if self.open.is_empty() {
            (self.all_doubted, self.all_checked_at) = (0, now);
        }
        let has_all = self.all_doubted > 0 || self.age(now) >= PERIOD;
        if now < self.paused_until || !has_all && self.doubted.is_empty() {
            return None;
        }
        let tokens = if has_all {
            self.open.keys().copied().collect()
        } else {
            self.doubted.keys().copied().collect()
        };
        Some(Round {
            tokens,
            began_at: now,
            has_all,
        })
    }

    /// Ends a round. If the database has not answered, the round is repeated after the pause.
    pub fn end(&mut self, now: Timestamp, round: &Round, is_answered: bool) {
        self.paused_until = now + PAUSE;
        if !is_answered {
            return;
        }
        self.doubted.retain(|_, rounds| {
            *rounds -= 1;
            *rounds > 0
        });
        if round.has_all {
            self.all_doubted = self.all_doubted.saturating_sub(1);
            self.all_checked_at = round.began_at;
        }
    }

    /// The time since all tokens were checked.
    pub fn age(&self, now: Timestamp) -> Duration {
        now.since(self.all_checked_at)
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;

    /// Tokens whose connections have been open for a while, at second 10.
    fn settled(tokens: TokenId) -> Recheck {
        let mut recheck = Recheck::new(Timestamp(0));
        (0..tokens).for_each(|token| recheck.handle(Input::Opened(token)));
        run(&mut recheck, 0..10, None, true);
        recheck
    }

    /// The second and the number of tokens of each query. `input` happens in each second.
    fn run(
        recheck: &mut Recheck,
        seconds: Range<u64>,
        input: Option<Input>,
        is_answered: bool,
    ) -> Vec<(u64, usize)> {
        let mut queries = Vec::new();
        for second in seconds {
            let now = Timestamp(second * 1_000);
            input.into_iter().for_each(|input| recheck.handle(input));
            if let Some(round) = recheck.begin(now) {
                queries.extend(
                    round
                        .tokens
                        .chunks(TOGETHER)
                        .map(|tokens| (second, tokens.len())),
                );
                recheck.end(now, &round, is_answered);
            }
        }
        queries
    }

    #[test]
    fn all_tokens_are_checked_within_each_minute() {
        let queries = run(&mut settled(10_000), 10..140, None, true);
        assert_eq!(queries, [(45, 10_000), (90, 10_000), (135, 10_000)]);
    }

    #[test]
    fn ten_thousand_connections_take_at_most_twenty_queries_a_minute() {
        for input in [Input::Doubt, Input::Opened(7), Input::Attached(7)] {
            for is_answered in [true, false] {
                let queries = run(&mut settled(10_000), 10..70, Some(input), is_answered);
                assert_eq!(queries.len(), 20, "{input:?}");
            }
        }
    }

    #[test]
    fn a_doubt_is_checked_at_once_and_again_when_the_owner_listens() {
        for (input, tokens) in [(Input::Doubt, 5), (Input::Attached(1), 1)] {
            let mut recheck = settled(5);
            recheck.handle(input);
            assert_eq!(
                run(&mut recheck, 10..40, None, true),
                [(10, tokens), (13, tokens)]
            );
        }
    }

    #[test]
    fn a_doubt_outlasts_an_outage_of_the_database() {
        let mut recheck = settled(5);
        recheck.handle(Input::Doubt);
        assert_eq!(run(&mut recheck, 10..20, None, false).len(), 4);
        assert_eq!(recheck.age(Timestamp(20_000)), Duration::from_secs(20));
        assert_eq!(run(&mut recheck, 20..40, None, true), [(22, 5), (25, 5)]);
    }

    #[test]
    fn a_token_is_checked_until_its_last_connection_ends() {
        let mut recheck = settled(1);
        recheck.handle(Input::Opened(0));
        recheck.handle(Input::Closed(0));
        assert_eq!(
            run(&mut recheck, 10..50, None, true),
            [(10, 1), (13, 1), (45, 1)]
        );
        recheck.handle(Input::Closed(0));
        assert_eq!(run(&mut recheck, 50..200, Some(Input::Doubt), true), []);
    }
}
