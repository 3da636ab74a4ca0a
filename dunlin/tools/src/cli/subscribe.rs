//! `dunlin sub`: prints the messages of channels. Subscribes to public channels with
//! server-sent events, and to private ones over WebSocket, signed with the app's
//! secret. All other channels get an event stream with a credential. After a lost
//! connection it resumes where it left off: it prints the missed messages, or reports the gap.

use std::collections::BTreeMap;
use std::io::{BufWriter, ErrorKind, IsTerminal, Write};
use std::time::Duration;

use anyhow::{Context, anyhow};
use clap::Args;
use dunlin_config::exit::{Exit, Failure};
use dunlin_config::values;
use futures_util::SinkExt;
use gateway::core::history::Rewind;
use gateway::core::token::{self, Claims};
use gateway::protocol::pusher::auth::ALL_NAMES;
use hyper::StatusCode;
use proto::channel::{ChannelKind, ChannelName};
use proto::message::PAGE_MESSAGES_MAX;
use proto::position::Position;
use serde_json::Value;
use tokio::sync::mpsc;

use super::{ServerArguments, Target};
use crate::client::{now, signed_target};
use crate::follow::{End, Never, message, next_bytes, next_frame, open_socket, opened};
use crate::terminal::{json as safe_json, note, printable};
use crate::wire::event_stream::Parser;
use crate::wire::pusher::{self, Frame};
use crate::wire::{Gap, parse, text};

/// Channels of one event stream at most.
const STREAM_CHANNELS: usize = gateway::protocol::sse::CHANNELS_MAX;
/// Pause between attempts to connect: the first, doubled each time up to the last.
const BACKOFF: [Duration; 2] = [Duration::from_millis(250), Duration::from_secs(5)];
/// A server sends at least a heartbeat in this time; otherwise the connection is dead.
const SILENCE: Duration = Duration::from_secs(90);
/// Messages queued for printing. Reading pauses when the queue is full.
const PRINT_QUEUE: usize = 4_096;
/// Silence after which the client pings the server.
const PING: Duration = Duration::from_secs(30);
/// A stream ends with its token, and the channel of a user cannot be resumed.
const TOKEN_LIFE_S: u64 = 86_400;

#[derive(Debug, Args)]
pub struct Options {
    /// Names of the channels.
    #[arg(required = true, value_parser = super::channel_name)]
    channels: Vec<ChannelName>,
    /// First print this number of earlier messages of each channel, 1 to 1000.
    #[arg(long, value_name = "N", group = "past", value_parser = values::within(values::count::<u32>, 1..=PAGE_MESSAGES_MAX.into()))]
    last: Option<u32>,
    /// First print the messages of this time, such as 90s or 5m; at most 1000 of each channel.
    #[arg(long, value_name = "AGE", group = "past", value_parser = values::within(values::seconds::<u32>, 1..=u32::MAX))]
    since: Option<u32>,
    /// First print the messages after this position of the only channel.
    #[arg(long, value_name = "POSITION", group = "past")]
    after: Option<Position>,
    /// Print each message as a JSON object with channel, event and data.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    server: ServerArguments,
}

pub fn run(options: &Options) -> Result<(), Failure> {
    let target = options.server.target()?;
    if options.after.is_some() && options.channels.len() > 1 {
        return Err(
            Exit::Usage.because("--after: a position belongs to one channel; name only that one")
        );
    }
    let runtime = super::runtime()?;
    runtime.block_on(subscribe(options, &target))
}

/// Output of a connection.
enum Report {
    /// A message, as JSON.
    Message(Value),
    /// Publications were lost: channel and reason, as JSON.
    Gap(Value),
    /// A message for people.
    Note(String),
}

fn needs_signed_stream(channel: &ChannelName) -> bool {
    !channel.format().is_one() || channel.kind() == ChannelKind::Presence
}

async fn subscribe(options: &Options, target: &Target) -> Result<(), Failure> {
    let (reports, mut printing) = mpsc::channel(PRINT_QUEUE);
    let all = options.channels.iter().cloned();
    let (of_users, others): (Vec<_>, Vec<_>) = all.partition(|channel| channel.user().is_some());
    let (signed, basic): (Vec<_>, Vec<_>) = others.into_iter().partition(needs_signed_stream);
    let (private, public): (Vec<_>, Vec<_>) = basic
        .into_iter()
        .partition(|channel| channel.kind() != ChannelKind::Public);
    let last = options.last.map(|last| Rewind::Messages(last as u16));
    let rewind = last.or(options.since.map(Rewind::Seconds));
    let socket = |channels: &[ChannelName]| {
        let after = options.after.map(|after| (channels[0].to_string(), after));
        Socket {
            channels: channels.to_vec(),
            positions: after.into_iter().collect(),
            rewind,
        }
    };
    let mut connections = tokio::task::JoinSet::new();
    for channels in public
        .chunks(STREAM_CHANNELS)
        .chain(signed.chunks(STREAM_CHANNELS))
        .chain(of_users.chunks(1))
    {
        let credential = match channels[0].user() {
            Some(user) => Some(Credential::TokenOf(user.into())),
            None => needs_signed_stream(&channels[0]).then_some(Credential::Signature),
        };
        let source = Source::Stream(Stream {
            query: stream_query(channels, rewind),
            last_event_id: options.after.map(|position| position.to_string()),
            fallback: credential.is_none().then(|| socket(channels)),
            credential,
            is_forbidden: false,
        });
        connections.spawn(reconnect_until_refused(
            source,
            target.clone(),
            reports.clone(),
        ));
    }
    if !private.is_empty() {
        let source = Source::Socket(socket(&private));
        connections.spawn(reconnect_until_refused(
            source,
            target.clone(),
            reports.clone(),
        ));
    }
    drop(reports);
    let terminal = std::io::stdout().is_terminal();
    let mut output = Output {
        terminal,
        out: BufWriter::new(std::io::stdout()),
        json: options.json,
    };
    loop {
        tokio::select! {
            Some(report) = printing.recv() => {
                let printed = output.print(&report).and_then(|()| if printing.is_empty() { output.out.flush() } else { Ok(()) });
                match printed {
                    Ok(()) => {}
                    // The reader has closed the pipe, as `head` does.
                    Err(error) if error.kind() == ErrorKind::BrokenPipe => return Ok(()),
                    Err(error) => return Err(Exit::Io.because(format!("could not write to stdout: \
                        {error}"))),
                }
            }
            Some(ended) = connections.join_next() => {
                let refused = ended.map_err(|error| Exit::Software.with(error))?;
                return Err(Exit::Unavailable.with(refused));
            }
        }
    }
}

struct Output {
    /// Whether stdout is a terminal, so that control characters are escaped.
    terminal: bool,
    out: BufWriter<std::io::Stdout>,
    json: bool,
}

impl Output {
    fn print(&mut self, report: &Report) -> std::io::Result<()> {
        match report {
            Report::Message(message) | Report::Gap(message) if self.json => {
                writeln!(self.out, "{}", safe_json(message))
            }
            Report::Message(message) => {
                let data = &message["data"];
                match data.as_str() {
                    Some(text) if self.terminal => writeln!(self.out, "{}", printable(text)),
                    Some(text) => writeln!(self.out, "{text}"),
                    None => writeln!(self.out, "{}", safe_json(data)),
                }
            }
            Report::Gap(gap) => {
                let [channel, reason] = [&gap["channel"], &gap["data"]["reason"]]
                    .map(|field| printable(field.as_str().unwrap_or_default()));
                note(format_args!("messages were missed in {channel}: {reason}"));
                Ok(())
            }
            Report::Note(text) => {
                note(text);
                Ok(())
            }
        }
    }
}

/// A subscription to some of the channels.
enum Source {
    Stream(Stream),
    Socket(Socket),
}

/// What opens the channels of an event stream that are not public.
enum Credential {
    Signature,
    /// A stream gets the channel of a user only as that user.
    TokenOf(String),
}

/// Channels as an event stream.
struct Stream {
    query: String,
    credential: Option<Credential>,
    /// The cursor to resume from.
    last_event_id: Option<String>,
    /// For an app whose public channels need a signature too. `None` once a stream has opened.
    fallback: Option<Socket>,
    is_forbidden: bool,
}

/// Private channels, over WebSocket.
struct Socket {
    channels: Vec<ChannelName>,
    /// The position of each channel, as received from the server.
    positions: BTreeMap<String, Position>,
    /// For channels without a position.
    rewind: Option<Rewind>,
}

/// Reconnects until the server refuses the subscription, and returns the reason.
async fn reconnect_until_refused(
    mut source: Source,
    server: Target,
    reports: mpsc::Sender<Report>,
) -> anyhow::Error {
    let mut wait = BACKOFF[0];
    loop {
        let mut was_live = false;
        let ended = match &mut source {
            Source::Stream(stream) => stream.follow(&server, &reports, &mut was_live).await,
            Source::Socket(socket) => socket.follow(&server, &reports, &mut was_live).await,
        };
        match ended {
            Ok(never) => match never {},
            Err(End::Refused(error)) => match source {
                Source::Stream(Stream {
                    fallback: Some(socket),
                    is_forbidden: true,
                    ..
                }) => source = Source::Socket(socket),
                _ => return error,
            },
            Err(End::Lost(error)) => {
                if was_live {
                    wait = BACKOFF[0];
                }
                let note = format!("{error:#}; trying again in {} ms", wait.as_millis());
                if reports.send(Report::Note(note)).await.is_err() {
                    return error;
                }
                super::wait(wait).await;
                wait = (wait * 2).min(BACKOFF[1]);
            }
        }
    }
}

fn truncated(channel: &str) -> Report {
    let channel = printable(channel);
    Report::Note(format!(
        "the history of {channel} does not reach back as far as requested"
    ))
}

fn stream_query(channels: &[ChannelName], rewind: Option<Rewind>) -> String {
    let mut query = form_urlencoded::Serializer::new(String::from("envelope=true"));
    for channel in channels {
        query.append_pair("channel", channel.as_str());
    }
    query.extend_pairs(rewind.map(|rewind| ("rewind", rewind.to_string())));
    query.finish()
}

impl Stream {
    async fn follow(
        &mut self,
        server: &Target,
        reports: &mpsc::Sender<Report>,
        was_live: &mut bool,
    ) -> Result<Never, End> {
        let mut connection = server.url.connect().await?;
        let (path, mut query) = (format!("/app/{}/sse", server.app.key), self.query.clone());
        query.extend(
            self.last_event_id
                .iter()
                .map(|id| format!("&last_event_id={id}")),
        );
        let target = match &self.credential {
            Some(Credential::Signature) => signed_target(
                &server.app,
                &path,
                &format!("{query}&{}={}", ALL_NAMES.0, ALL_NAMES.1),
            ),
            Some(Credential::TokenOf(user)) => {
                let claims = Claims {
                    exp: now().secs() + TOKEN_LIFE_S,
                    sub: Some(user.clone()),
                    ..Claims::default()
                };
                let token = token::issue(&server.app.key, &server.app.secret, &claims);
                format!("{path}?{query}&token={token}")
            }
            None => format!("{path}?{query}"),
        };
        let response = connection.get(&target).await?;
        self.is_forbidden = response.status() == StatusCode::FORBIDDEN;
        let mut response = opened(&server.url, response).await?;
        self.fallback = None;
        let mut parser = Parser::default();
        loop {
            let bytes = next_bytes(&mut response, SILENCE).await?;
            for block in parser.feed(&bytes) {
                // The first block confirms the subscription.
                if !std::mem::replace(was_live, true) {
                    reports
                        .send(Report::Note(format!(
                            "subscribed at {} (event stream)",
                            server.url
                        )))
                        .await?;
                }
                // The cursor moves only after the report was passed on.
                let is_position = block.event.as_deref() == Some(gateway::protocol::sse::POSITION);
                if let Some(data) = block.data.as_deref().filter(|_| is_position) {
                    let data = parse(data)?;
                    if data["truncated"] == true {
                        reports.send(truncated(&text(&data, "channel")?)).await?;
                    }
                }
                let (id, data) = (block.id, block.data.filter(|_| !is_position));
                let Some(data) = data else {
                    self.last_event_id = id.or(self.last_event_id.take());
                    continue;
                };
                let report = match block.event.as_deref() {
                    Some("gap") => Report::Gap(Gap::read(parse(&data)?)?.to_json()),
                    _ => Report::Message(parse(&data)?),
                };
                reports.send(report).await?;
                self.last_event_id = id.or(self.last_event_id.take());
            }
        }
    }
}

impl Socket {
    async fn follow(
        &mut self,
        server: &Target,
        reports: &mpsc::Sender<Report>,
        was_live: &mut bool,
    ) -> Result<Never, End> {
        let app = &server.app;
        let mut socket = open_socket(&server.url, &app.key).await?;
        let mut pending = self.channels.len();
        loop {
            match Frame::read(&next_frame(&mut socket, PING).await?)? {
                Frame::Established(socket_id) => {
                    let socket_id = socket_id.context("the server sent no socket_id")?;
                    for channel in &self.channels {
                        let after = self.positions.get(channel.as_str()).copied();
                        let mut subscribe = pusher::subscribe(app, socket_id, channel, after);
                        if let Some(rewind) = self.rewind {
                            subscribe["data"]["rewind"] = rewind.to_string().into();
                        }
                        socket.send(message(&subscribe)).await?;
                    }
                }
                Frame::Subscribed {
                    channel,
                    position,
                    is_truncated,
                } => {
                    if is_truncated {
                        reports.send(truncated(&channel)).await?;
                    }
                    self.move_to(channel, position);
                    pending = pending.saturating_sub(1);
                    if pending == 0 && !std::mem::replace(was_live, true) {
                        let note = format!("subscribed at {} (WebSocket)", server.url);
                        reports.send(Report::Note(note)).await?;
                    }
                }
                Frame::Refused(why) => {
                    let error = anyhow!("{} refused the subscription: {why}", server.url);
                    return Err(End::Refused(error));
                }
                Frame::Error(why) => {
                    let note = format!("error from the server: {why}");
                    reports.send(Report::Note(note)).await?;
                }
                Frame::Ping => socket.send(message(&pusher::pong())).await?,
                Frame::Pong => {}
                Frame::Gap(gap) => {
                    reports.send(Report::Gap(gap.to_json())).await?;
                    self.move_to(gap.channel, Some(gap.latest));
                }
                Frame::Moved { channel, position } => self.move_to(channel, Some(position)),
                Frame::Event(event) => {
                    let channel = text(&event.json, "channel");
                    reports.send(Report::Message(event.json)).await?;
                    // The position moves only after the message was passed on.
                    if let Ok(channel) = channel {
                        self.move_to(channel, event.position);
                    }
                }
            }
        }
    }

    fn move_to(&mut self, channel: String, position: Option<Position>) {
        self.positions
            .extend(position.map(|position| (channel, position)));
    }
}
