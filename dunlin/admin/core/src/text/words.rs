//! Words and numbers in sentences.

use proto::channel::ChannelKey;
use proto::time::UnixTime;

/// A number with separators: 1,024.
pub fn count(value: u64) -> String {
    let digits = value.to_string();
    let first = digits.len() % 3;
    let mut text = String::with_capacity(digits.len() + digits.len() / 3);
    for (i, digit) in digits.chars().enumerate() {
        if i > 0 && i % 3 == first {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// A number with its noun: 1 shard, 2 shards.
pub fn counted(value: u64, noun: &str) -> String {
    format!(
        "{} {noun}{}",
        count(value),
        if value == 1 { "" } else { "s" }
    )
}

pub(crate) fn shards(value: usize) -> String {
    counted(value as u64, "shard")
}

/// A short time, with at least two digits: 0.4 ms, 38 ms, 1.2 s.
pub fn duration(micros: u64) -> String {
    match micros {
        0..10_000 => format!("{:.1} ms", micros as f64 / 1e3),
        10_000..1_000_000 => format!("{} ms", micros / 1_000),
        _ => format!("{:.1} s", micros as f64 / 1e6),
    }
}

/// A size, with one decimal: 12.5 MiB.
pub(crate) fn mebibytes(bytes: u64) -> String {
    format!("{:.1} MiB", bytes as f64 / 1_048_576.0)
}

/// The name of a channel, without the id of a user.
pub(crate) fn channel(key: &ChannelKey) -> &str {
    key.channel
        .user()
        .map_or(key.channel.as_str(), |_| "the channel of a user")
}

pub(crate) fn are(value: usize) -> &'static str {
    if value == 1 { "is" } else { "are" }
}

pub(crate) fn have(value: usize) -> &'static str {
    if value == 1 { "has" } else { "have" }
}

/// `a`, `a and b`, or `a, b and c`. More than five names end with a number.
pub(crate) fn list(names: &[&str]) -> String {
    match names {
        [] => "nothing".into(),
        [name] => (*name).into(),
        names if names.len() > 5 => {
            format!("{} and {} more", names[..4].join(", "), names.len() - 4)
        }
        [rest @ .., last] => format!("{} and {last}", rest.join(", ")),
    }
}

/// The names if they are short, and otherwise their number: `g1 and g2`, `4 gateways`.
pub(crate) fn names_or_count(names: &[&str], noun: &str) -> String {
    let listed = list(names);
    if listed.len() <= 40 {
        listed
    } else {
        counted(names.len() as u64, noun)
    }
}

/// The sentence with the names that [`names_or_count`] has left out, after a space.
pub(crate) fn omitted_names(names: &[&str]) -> String {
    let listed = list(names);
    if names_or_count(names, "") == listed {
        String::new()
    } else {
        format!(" This concerns {listed}.")
    }
}

/// A time of seconds, in one unit.
pub fn length(secs: u64) -> String {
    match secs {
        0 => "less than 1 s".into(),
        1..=119 => format!("{secs} s"),
        120..=7_199 => format!("{} min", secs / 60),
        7_200..=172_799 => format!("{} h", secs / 3_600),
        _ => format!("{} days", secs / 86_400),
    }
}

/// How long ago something was, in one unit.
pub fn ago(now: UnixTime, at: UnixTime) -> String {
    match now.0.saturating_sub(at.0) / 1_000_000 {
        0 => "just now".into(),
        secs => format!("{} ago", length(secs)),
    }
}
