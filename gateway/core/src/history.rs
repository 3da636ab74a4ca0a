//! What clients and backends may ask of a history, in all protocols.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use proto::channel::ChannelKey;
use proto::message::{HistoryPage, PAGE_MESSAGES_MAX, Read, ReadFrom};
use proto::position::{Epoch, Offset, Position};
use proto::rules::ChannelRules;

use crate::broadcast::{Broadcast, PLACE_BYTES};

/// The messages from before its subscription that a client wants.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rewind {
    /// This number of the newest.
    Messages(u16),
    /// Those of this number of seconds.
    Seconds(u32),
}

/// A text that is no [`Rewind`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("rewind is a number from 1 to {PAGE_MESSAGES_MAX}, or an age such as 90s, 5m or 1h")]
pub struct InvalidRewind;

/// The answer to a rewind. All clients that asked together share it, and its encodings.
#[derive(Debug)]
pub struct Rewound {
    /// The position before the first message.
    pub start: Position,
    /// The messages, the oldest first.
    pub broadcasts: Vec<Arc<Broadcast>>,
    /// The position from which the client resumes after them.
    pub end: Position,
    /// Whether it may lack earlier messages that were asked for.
    pub is_truncated: bool,
}

impl Rewind {
    /// The question for the owner.
    pub fn read(self, key: ChannelKey) -> Read {
        let (from, limit) = match self {
            Self::Messages(limit) => (ReadFrom::Newest, limit),
            Self::Seconds(secs) => (
                ReadFrom::Younger(u64::from(secs) * 1_000),
                PAGE_MESSAGES_MAX,
            ),
        };
        Read { key, from, limit }
    }
}

impl FromStr for Rewind {
    type Err = InvalidRewind;

    fn from_str(text: &str) -> Result<Self, InvalidRewind> {
        let digits = text.bytes().take_while(u8::is_ascii_digit).count();
        let (number, unit) = text.split_at(digits);
        let number = number.parse::<u32>().ok().filter(|number| *number > 0);
        let seconds = |unit| number?.checked_mul(unit).map(Self::Seconds);
        let rewind = match unit {
            "" => number
                .filter(|number| *number <= PAGE_MESSAGES_MAX.into())
                .map(|number| Self::Messages(number as u16)),
            "s" => seconds(1),
            "m" => seconds(60),
            "h" => seconds(3_600),
            _ => None,
        };
        rewind.ok_or(InvalidRewind)
    }
}

impl fmt::Display for Rewind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Messages(count) => write!(f, "{count}"),
            Self::Seconds(secs) => write!(f, "{secs}s"),
        }
    }
}

impl Rewound {
    /// The messages of a page, for subscribers. A rewind has no gap, so it begins after the last loss.
    pub fn new(read: &Read, page: &HistoryPage, rules: &ChannelRules<'_>) -> Self {
        let key = &read.key;
        let is_truncated = |(epoch, _): &(Epoch, _)| epoch.is_truncated();
        let first = page
            .messages
            .iter()
            .rposition(is_truncated)
            .map_or(0, |last| last + 1);
        let start = page.iter().nth(first).map_or(page.position, |(first, _)| {
            let offset = Offset(first.offset.0.saturating_sub(1));
            Position { offset, ..first }
        });
        let broadcasts = page.iter().skip(first).map(|(position, publication)| {
            let broadcast =
                Broadcast::publication(key.clone(), position.epoch, Arc::clone(publication));
            Arc::new(broadcast.under(rules))
        });
        let has_earlier = first > 0 || page.next.is_some() || page.gap.is_some();
        let has_all =
            read.from == ReadFrom::Newest && page.messages.len() - first == usize::from(read.limit);
        Self {
            is_truncated: has_earlier && !has_all,
            start,
            broadcasts: broadcasts.collect(),
            end: page.position,
        }
    }

    /// Its memory.
    pub fn bytes(&self) -> usize {
        let places = self.broadcasts.iter().map(|it| it.places());
        places.sum::<usize>() * PLACE_BYTES
    }
}

/// Parses the query of a request for a page: `before`, `after` and `limit`.
///
/// # Errors
/// The message for the caller.
pub fn parse_query(query: &str) -> Result<(ReadFrom, u16), String> {
    const LIMIT_DEFAULT: u16 = 100;
    let (mut from, mut limit) = (None, None);
    for (name, value) in form_urlencoded::parse(query.as_bytes()) {
        let position = || value.parse().map_err(|error| format!("{name}: {error}"));
        let is_repeated = match &*name {
            "before" => from.replace(ReadFrom::Before(position()?)).is_some(),
            "after" if value == "start" => from.replace(ReadFrom::Oldest).is_some(),
            "after" => from.replace(ReadFrom::After(position()?)).is_some(),
            "limit" => {
                let number = value.parse().ok();
                let number = number.filter(|number| *number <= PAGE_MESSAGES_MAX);
                let range = || format!("limit must be a number from 0 to {PAGE_MESSAGES_MAX}");
                limit.replace(number.ok_or_else(range)?).is_some()
            }
            _ => false,
        };
        if is_repeated {
            return Err("use at most one of before and after, and at most one limit".into());
        }
    }
    Ok((
        from.unwrap_or(ReadFrom::Newest),
        limit.unwrap_or(LIMIT_DEFAULT),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rewind_is_a_number_or_an_age() {
        assert_eq!("1000".parse(), Ok(Rewind::Messages(1_000)));
        assert_eq!("90s".parse(), Ok(Rewind::Seconds(90)));
        assert_eq!("2h".parse(), Ok(Rewind::Seconds(7_200)));
        for text in [
            "", "0", "0s", "1001", "65537", "-1", "+1", "1.5m", "1d", "s", "9999999h",
        ] {
            assert_eq!(text.parse::<Rewind>(), Err(InvalidRewind), "{text}");
        }
    }

    #[test]
    fn a_query_has_one_direction_and_one_limit() {
        let position = "00000000000000ab-7";
        assert_eq!(parse_query("auth_key=k"), Ok((ReadFrom::Newest, 100)));
        assert_eq!(
            parse_query("after=start&limit=0"),
            Ok((ReadFrom::Oldest, 0))
        );
        assert_eq!(
            parse_query(&format!("before={position}&limit=1000")),
            Ok((ReadFrom::Before(position.parse().unwrap()), 1_000))
        );
        let both = format!("after=start&before={position}");
        for query in [
            "limit=1001",
            "limit=",
            "limit=1&limit=2",
            "before=start",
            "after=7",
            &both,
        ] {
            assert!(parse_query(query).is_err(), "{query}");
        }
    }
}
