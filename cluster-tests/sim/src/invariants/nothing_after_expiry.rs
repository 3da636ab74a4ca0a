//! Nothing reaches a client through a token later than 2 s after its expiry, by the clock of the
//! gateway. A new token extends only the channels that it covers. For a Centrifuge client, the expiry
//! includes the configured grace.

use std::collections::HashMap;
use std::time::Duration;

use proto::time::Timestamp;

use super::{Verdict, broken};
use crate::trace::{Connection, Fact, SessionFact, Trace};

/// How late a gateway may end a connection.
pub const DELAY_MAX: Duration = Duration::from_secs(2);

pub fn check(trace: &Trace) -> Verdict {
    let mut tokens: HashMap<Connection, Vec<(u16, Timestamp)>> = HashMap::new();
    for (entry, fact) in trace.facts() {
        match *fact {
            Fact::Session(connection, SessionFact::Token { channels, until }) => {
                tokens
                    .entry(connection)
                    .or_default()
                    .push((channels, until));
            }
            Fact::Session(connection, SessionFact::Received { channel, at }) => {
                let mut own = tokens.get(&connection).into_iter().flatten();
                if !own.any(|(channels, until)| {
                    channels & 1 << channel != 0 && at <= *until + DELAY_MAX
                }) {
                    return broken(
                        entry,
                        format!("connection {connection} has no valid token for channel {channel}"),
                    );
                }
            }
            _ => {}
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::testing::broken_at;
    use super::*;

    #[test]
    fn a_channel_ends_with_the_latest_token_that_covers_it() {
        let token = |channels, ms| SessionFact::Token {
            channels,
            until: Timestamp(ms),
        };
        let judge = |channel, ms| {
            let at = Timestamp(ms);
            let facts = [
                token(0b11, 1_000),
                token(0b10, 9_000),
                SessionFact::Received { channel, at },
            ];
            broken_at(check, facts.map(|fact| fact.of(1)))
        };
        assert_eq!(
            [judge(0, 3_000), judge(1, 3_001), judge(0, 3_001)],
            [None, None, Some(2)]
        );
    }
}
