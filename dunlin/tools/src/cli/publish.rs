//! `dunlin pub`: publishes a message, or the lines of stdin in order. It sends a line when the
//! previous one has been acknowledged.
//!
//! Each line has an idempotency key, so a line without an acknowledgement can be sent
//! again and is published only once. Owners remember keys for two minutes, and `dunlin
//! pub` gives up on a line before that.

use std::time::Duration;

use clap::Args;
use dunlin_config::exit::{Exit, Failure};
use hyper::StatusCode;
use proto::channel::ChannelName;
use proto::error::ErrorCode;
use proto::time::Timestamp;
use tokio::io::BufReader;

use self::lines::{Line, Lines};
use super::{ServerArguments, Target, now};
use crate::client::{Connection, Event, RequestError, code, is_permanent, problem};
use crate::terminal::note;

mod lines;

/// How long to try to connect, for example while the server starts.
const CONNECT_FOR: Duration = Duration::from_secs(10);
/// How long to repeat a line that has reached a server. The last attempt, including
/// the retries of the gateway, ends well before the owner forgets the key.
const REPEAT_FOR: Duration = Duration::from_secs(60);
const TRY_EVERY: Duration = Duration::from_millis(500);
/// How long to publish without keys when the owner cannot store more of them.
/// Otherwise every line would be sent twice, or wait for two minutes.
const KEYLESS_FOR: Duration = Duration::from_secs(1);

#[derive(Debug, Args)]
pub struct Options {
    /// Name of the channel.
    #[arg(value_parser = super::channel_name)]
    channel: ChannelName,
    /// The message. Without it, each line of stdin (UTF-8) is a message.
    #[arg(allow_negative_numbers = true)]
    message: Option<String>,
    /// Name of the events.
    #[arg(long, default_value = "message")]
    event: String,
    #[command(flatten)]
    server: ServerArguments,
}

pub fn run(options: &Options) -> Result<(), Failure> {
    let target = options.server.target()?;
    let runtime = super::runtime()?;
    let result = runtime.block_on(publish(options, &target));
    // Otherwise a pending read of stdin would keep the process alive.
    runtime.shutdown_background();
    result
}

async fn publish(options: &Options, target: &Target) -> Result<(), Failure> {
    let mut publisher = Publisher::new(options, target)
        .map_err(|error| Exit::Software.because(format!("could not read random bytes: {error}")))?;
    if let Some(message) = &options.message {
        return match publisher.line(1, message).await? {
            Verdict::Acknowledged => Ok(()),
            Verdict::Refused(why) => {
                Err(Exit::Data.because(format!("the message was refused: {why}")))
            }
        };
    }
    let input = BufReader::with_capacity(64 * 1_024, tokio::io::stdin());
    let mut lines = Lines::new(input);
    let (mut number, mut refused) = (0_u64, 0_u64);
    while let Some(line) = lines.next().await.map_err(unreadable)? {
        number += 1;
        let verdict = match line {
            Line::Text(text) => publisher.line(number, text).await?,
            Line::Refused(why) => Verdict::Refused(why),
        };
        if let Verdict::Refused(why) = verdict {
            note(format_args!("line {number} was refused: {why}"));
            refused += 1;
        }
    }
    if refused > 0 {
        return Err(Exit::Data.because(format!("{refused} of {number} lines were not published")));
    }
    Ok(())
}

fn unreadable(error: lines::Error) -> Failure {
    match error {
        lines::Error::Io(_) => Exit::Io.with(error),
        lines::Error::Encoding(_) => Exit::Data.with(error),
    }
}

enum Verdict {
    Acknowledged,
    /// This line cannot be published; the next one may be.
    Refused(String),
}

/// What to do after an attempt.
enum NextStep {
    Done(Verdict),
    /// Repeat at once, without a key.
    AtOnce,
    /// Wait and repeat, with the reason.
    Again(String),
    /// Stop, because every line would fail, with the reason.
    GiveUp(String),
}

struct Publisher<'a> {
    options: &'a Options,
    target: &'a Target,
    connection: Option<Connection>,
    /// Prefix of all keys of this run.
    run: String,
    /// Until then, lines are sent without keys, because the owner cannot store more.
    keyless_until: Timestamp,
}

/// The state of one line.
struct PendingLine<'a> {
    text: &'a str,
    /// The idempotency key. With a key the line can always be sent again; without, only
    /// if it was certainly not published.
    key: Option<String>,
    /// Whether it may have been published.
    unknown: bool,
    /// Whether it has reached a server.
    sent: bool,
}

impl<'a> Publisher<'a> {
    #[expect(
        clippy::disallowed_methods,
        reason = "shell: creates random idempotency keys"
    )]
    fn new(options: &'a Options, target: &'a Target) -> std::io::Result<Self> {
        let mut random = [0; 16];
        proto::random::fill(&mut random)?;
        Ok(Self {
            options,
            target,
            connection: None,
            run: format!("dunlin-pub-{}", hex::encode(random)),
            keyless_until: Timestamp(0),
        })
    }

    /// Publishes one line exactly once, even if it is sent several times.
    async fn line(&mut self, number: u64, text: &str) -> Result<Verdict, Failure> {
        let began = now();
        let has_key = began >= self.keyless_until;
        let mut line = PendingLine {
            text,
            key: has_key.then(|| format!("{}-{number}", self.run)),
            unknown: false,
            sent: false,
        };
        let name = match self.options.message {
            Some(_) => "the message".to_owned(),
            None => format!("line {number}"),
        };
        let mut tries = 0;
        loop {
            let had_connection = self.connection.is_some();
            let why = match self.attempt(&mut line).await {
                NextStep::Done(verdict) => return Ok(verdict),
                NextStep::AtOnce => continue,
                NextStep::GiveUp(why) => return Err(gave_up(&name, &line, &why)),
                NextStep::Again(why) => why,
            };
            let timeout = if line.sent { REPEAT_FOR } else { CONNECT_FOR };
            if now().since(began) >= timeout || (line.unknown && line.key.is_none()) {
                return Err(gave_up(&name, &line, &why));
            }
            tries += 1;
            // The first failure is often an idle connection that the server has closed.
            if tries == 1 && had_connection && !line.sent {
                continue;
            }
            if tries <= 2 {
                note(format_args!("{name} will be sent again: {why}"));
            }
            super::wait(TRY_EVERY).await;
        }
    }

    async fn attempt(&mut self, line: &mut PendingLine<'_>) -> NextStep {
        match self.send(line).await {
            Ok((status, body)) => {
                line.sent = true;
                self.judge(line, status, &body)
            }
            Err(RequestError::NotSent(error)) if is_permanent(&error) => {
                NextStep::GiveUp(format!("{error:#}"))
            }
            Err(RequestError::NotSent(error)) => {
                self.connection = None;
                NextStep::Again(format!("{error:#}"))
            }
            Err(RequestError::Unknown(error)) => {
                self.connection = None;
                (line.sent, line.unknown) = (true, true);
                NextStep::Again(format!("{error:#}"))
            }
        }
    }

    fn judge(&mut self, line: &mut PendingLine<'_>, status: StatusCode, body: &str) -> NextStep {
        let why = problem(status, body);
        match status {
            // Many web servers answer every request with a page.
            StatusCode::OK if !body.trim_start().starts_with('{') => NextStep::GiveUp(format!(
                "{} did not answer like a pub/sub server; is it the client address?",
                self.target.url
            )),
            StatusCode::OK => NextStep::Done(Verdict::Acknowledged),
            // Servers with TLS answer plain HTTP with text. No other line would do better.
            StatusCode::BAD_REQUEST if !body.trim_start().starts_with('{') => NextStep::GiveUp(why),
            StatusCode::BAD_REQUEST | StatusCode::PAYLOAD_TOO_LARGE => {
                NextStep::Done(Verdict::Refused(why))
            }
            _ if !status.is_server_error() => NextStep::GiveUp(why),
            _ => {
                match code(body) {
                    Some(
                        ErrorCode::Overloaded
                        | ErrorCode::Unavailable
                        | ErrorCode::NoStandby
                        | ErrorCode::DiskFull,
                    ) => {}
                    Some(ErrorCode::IdempotencyFull) => {
                        self.keyless_until = now() + KEYLESS_FOR;
                        if !line.unknown && line.key.take().is_some() {
                            return NextStep::AtOnce;
                        }
                    }
                    // The response of a proxy does not show whether it was published.
                    _ => line.unknown = true,
                }
                NextStep::Again(why)
            }
        }
    }

    /// Sends the line on the open connection, or on a new one.
    async fn send(&mut self, line: &PendingLine<'_>) -> Result<(StatusCode, String), RequestError> {
        let open = match &mut self.connection {
            Some(open) => open,
            none => none.insert(
                self.target
                    .url
                    .connect()
                    .await
                    .map_err(RequestError::NotSent)?,
            ),
        };
        let event = Event {
            channel: self.options.channel.as_str(),
            name: &self.options.event,
            data: line.text,
            idempotency_key: line.key.as_deref(),
        };
        open.publish(&self.target.app, &event).await
    }
}

fn gave_up(name: &str, line: &PendingLine<'_>, why: &str) -> Failure {
    let doubt = if line.unknown {
        "; it may have been published"
    } else {
        ""
    };
    Exit::Unavailable.because(format!("{name} was not acknowledged: {why}{doubt}"))
}
