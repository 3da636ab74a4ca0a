//! Connections and events as text for people. What comes from clients stays on its line.

use std::fmt::Write as _;

use admin_core::text::words::length;
use admin_core::wire::admin_request::MissingPeer;
use admin_core::wire::api::console::{Connection, Event, Subscription, Unanswered};
use admin_core::wire::api::inspect::rfc3339;
use admin_core::wire::api::revoking::{MEMBERS_CAN_RETURN, Restrictions};
use proto::time::UnixTime;
use serde::Serialize;
use serde_json::{Value, json};

use crate::cli::inspect::{labelled, yes_or_no};
use crate::cli::table::Table;
use crate::terminal::{note, one_line};

/// A value as its JSON names it, without quotes. An absent one is empty.
pub(super) fn word(value: &impl Serialize) -> String {
    match json!(value) {
        Value::Null => String::new(),
        Value::String(text) => text,
        Value::Array(all) => all.iter().map(word).collect::<Vec<_>>().join(","),
        other => other.to_string(),
    }
}

fn optional(value: Option<impl ToString>) -> String {
    value.map(|value| value.to_string()).unwrap_or_default()
}

/// A time in UTC, always with three decimals.
pub(super) fn time(unix_ms: u64) -> String {
    let second = rfc3339(UnixTime((unix_ms / 1_000).saturating_mul(1_000_000)));
    format!("{}.{:03}Z", second.trim_end_matches('Z'), unix_ms % 1_000)
}

/// What is in force for a user of a revocable app.
pub(super) fn restrictions(restrictions: Restrictions) -> String {
    let at = |secs: u64| rfc3339(UnixTime(secs.saturating_mul(1_000_000)));
    let blocked = match restrictions.blocked_until {
        Some(until) => format!("blocked until {}", at(until)),
        None => "not blocked".into(),
    };
    let members = match restrictions.members_can_return {
        true => format!("{MEMBERS_CAN_RETURN}\n"),
        false => String::new(),
    };
    match restrictions.issued_before {
        Some(before) => format!(
            "{blocked}; tokens issued before {} are revoked\n{members}",
            at(before)
        ),
        None => format!("{blocked}; no token is revoked\n{members}"),
    }
}

/// Connections, and then events with the last positions of their channels.
pub(super) fn evidence(connections: &[Connection], events: &[Event]) -> String {
    let mut parts: Vec<_> = connections.iter().map(connection).collect();
    let with_channels =
        |one: &Event| event(one) + "\n" + &subscriptions(&one.channels, one.channels_left_out);
    if !events.is_empty() {
        parts.push(events.iter().map(with_channels).collect());
    }
    parts.join("\n")
}

fn connection(client: &Connection) -> String {
    let lags = if client.is_lagging {
        "; the client lags"
    } else {
        ""
    };
    let mut lines = vec![
        ("id", word(&client.id)),
        ("app", word(&client.app)),
        ("user", word(&client.users)),
        ("gateway", word(&client.gateway)),
        (
            "protocol",
            format!("{} ({})", word(&client.protocol), word(&client.transport)),
        ),
        ("library", word(&client.library)),
        ("address", word(&client.address)),
        (
            "age",
            format!(
                "{}, since {}",
                length(client.age_ms / 1_000),
                time(client.opened_at)
            ),
        ),
        (
            "queue",
            format!(
                "{} of {} bytes{lags}",
                client.queued_bytes, client.queue_bytes_max
            ),
        ),
        ("resumes", yes_or_no(client.can_resume).into()),
    ];
    lines.retain(|(_, value)| !value.is_empty());
    labelled(lines) + &subscriptions(&client.channels, client.channels_left_out)
}

/// An indented table.
fn subscriptions(all: &[Subscription], left_out: u64) -> String {
    let mut table = Table::new(&[
        "channel",
        "state",
        "resumes",
        "filtered",
        "began after",
        "queued up to",
        "written up to",
    ]);
    for one in all {
        table.row([
            &one.name,
            &word(&one.state),
            &yes_or_no(one.can_resume),
            &yes_or_no(one.is_filtered),
            &optional(one.from),
            &optional(one.queued),
            &optional(one.written),
        ]);
    }
    let mut text = String::new();
    for line in table.to_string().lines().filter(|_| !all.is_empty()) {
        let _ = writeln!(text, "  {line}");
    }
    if left_out > 0 {
        let _ = writeln!(text, "  and {left_out} more channels");
    }
    text
}

/// One line, without its end. A value that could pose as further fields is quoted.
pub(super) fn event(event: &Event) -> String {
    let mut line = format!("{} {} {}", time(event.at), event.process, word(&event.kind));
    for (name, value) in [
        ("operation", word(&event.operation)),
        ("reason", word(&event.reason)),
        ("app", word(&event.app)),
        ("connection", optional(event.connection)),
        ("user", word(&event.users)),
        ("address", word(&event.address)),
        ("channel", word(&event.channel)),
        ("position", optional(event.position)),
        ("event", word(&event.event)),
        ("count", word(&event.count)),
        ("message", word(&event.message)),
        ("data", word(&event.data)),
    ] {
        if value.contains(|c: char| c.is_whitespace() || c == '"') {
            let _ = write!(line, " {name}={}", json!(value));
        } else if !value.is_empty() {
            let _ = write!(line, " {name}={value}");
        }
    }
    one_line(&line)
}

/// The remark about a process that did not reply.
pub(super) fn lacks(name: &str, why: &str) -> String {
    one_line(&format!("this lacks {name}: {why}"))
}

pub(super) fn note_unanswered(all: &[Unanswered]) {
    for one in all {
        note(lacks(&one.name, &one.why));
    }
}

pub(super) fn note_missing(all: &[MissingPeer]) {
    for MissingPeer { peer, why } in all {
        note(lacks(&format!("{} {}", peer.role.as_str(), peer.name), why));
    }
}
