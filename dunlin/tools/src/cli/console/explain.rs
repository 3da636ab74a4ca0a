//! `dunlin explain`: says what became of a message for one user, with the evidence.

use admin_core::routes;
use admin_core::wire::api::console::Explanation;
use clap::{ArgGroup, Args};
use dunlin_config::exit::Failure;
use dunlin_config::values;
use proto::id::ConnectionId;
use proto::time::UnixTime;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use super::{AdminTarget, AppChoice, show, text};
use crate::cli::url::Url;
use crate::terminal::one_line;

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("recipient").required(true).args(["user", "connection"]))]
pub struct Options {
    /// The user that should have got the message. Needs content:read.
    #[arg(long, value_name = "ID", allow_negative_numbers = true)]
    user: Option<String>,
    /// The connection that should have got the message.
    #[arg(long, value_name = "ID")]
    connection: Option<ConnectionId>,
    /// The channel of the message.
    #[arg(long, value_name = "NAME")]
    channel: String,
    #[command(flatten)]
    app: AppChoice,
    /// Position or offset of the message. Without this and --at, the latest message is meant.
    #[arg(long, value_name = "POSITION")]
    position: Option<String>,
    /// Time of the message: 2026-05-04T12:30:00Z, an age such as 5m, or milliseconds since 1970.
    /// Give both for a message that has left the history.
    #[arg(long, value_name = "TIME", value_parser = moment)]
    at: Option<u64>,
    /// How far the message may be from --at [default: 60s].
    #[arg(long, value_name = "TIME", requires = "at", conflicts_with = "position", value_parser = values::within(values::seconds::<u32>, 1..=u32::MAX))]
    within: Option<u32>,
    #[command(flatten)]
    server: AdminTarget,
}

pub fn run(options: &Options) -> Result<(), Failure> {
    let key = options.app.key(&options.channel, &options.server)?;
    let found: Explanation = Url::of(&routes::EXPLAIN)
        .with("app", &key.app)
        .with("channel", &key.channel)
        .with_optional("user", options.user.as_ref())
        .with_optional("connection", options.connection.as_ref())
        .with_optional("position", options.position.as_ref())
        .with_optional("at", options.at.as_ref())
        .with_optional("within_s", options.within.as_ref())
        .get(&options.server)?;
    let next = Some(format!("Next: {}", found.next)).filter(|_| !found.next.is_empty());
    let lines = [&found.sentence]
        .into_iter()
        .chain(&found.notes)
        .chain(&next);
    let mut parts: Vec<String> = vec![lines.map(|line| one_line(line) + "\n").collect()];
    if let Some(message) = &found.publication {
        let (at, event) = (text::time(message.at), text::word(&message.event));
        parts.push(
            one_line(&format!(
                "message  {} at {at}, event {event}",
                message.position
            )) + "\n",
        );
    }
    parts.push(text::evidence(&found.connections, &found.events));
    if !found.others.is_empty() {
        parts.push(
            "Of other clients, or of backends:\n".to_owned() + &text::evidence(&[], &found.others),
        );
    }
    parts.retain(|part| !part.is_empty());
    show(&options.server, &found, |_| parts.join("\n"))?;
    text::note_unanswered(&found.unanswered);
    Ok(())
}

#[expect(clippy::disallowed_methods, reason = "shell: an age counts from now")]
fn moment(text: &str) -> Result<u64, &'static str> {
    let expected = "expected a time with its zone such as 2026-05-04T12:30:00Z, an age such as 90s or 5m, or milliseconds since 1970";
    unix_ms(text.trim(), UnixTime::now().0 / 1_000).ok_or(expected)
}

fn unix_ms(text: &str, now_ms: u64) -> Option<u64> {
    // Another number could be an age, seconds or microseconds.
    if let Ok(number) = text.parse::<u64>() {
        return (text.len() == 13).then_some(number);
    }
    if let Ok(time) = OffsetDateTime::parse(text, &Rfc3339) {
        return u64::try_from(time.unix_timestamp_nanos() / 1_000_000).ok();
    }
    let age_s: u32 = values::seconds(text.trim_end_matches(" ago")).ok()?;
    now_ms.checked_sub(u64::from(age_s) * 1_000)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_is_read_in_three_forms_and_never_guessed() {
        let read = |text| unix_ms(text, 1_700_000_300_000);
        for text in [
            "1700000000000",
            "2023-11-14T22:13:20.000Z",
            "2023-11-14 23:13:20+01:00",
            "5m",
            "300s ago",
        ] {
            assert_eq!(read(text), Some(1_700_000_000_000), "{text}");
        }
        for text in ["", "300", "1700000000", "2023-11-14T22:13:20", "12:30"] {
            assert_eq!(read(text), None, "{text}");
        }
    }
}
