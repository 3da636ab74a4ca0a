//! One connection to a Redis or a sentinel, with one request at a time.
//!
//! The `redis` crate encodes commands and parses replies. Its own connections do not fit: they
//! read messages into a queue without a limit, and end at any refusal of `AUTH`.

use std::time::Duration;
use std::{fmt, io};

use redis::{Cmd, FromRedisValue, Msg, RedisError, Value, cmd};
use runtime::outgoing::explain;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, ReadHalf, WriteHalf};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::address::Server;
use super::login::log_in;
use super::socket::{self, Socket};

/// How long a stalled Redis is waited for. It delivers its messages when it continues.
pub(super) const STALL_TIMEOUT: Duration = Duration::from_secs(60);
/// Limit for connecting and logging in. No message is lost with such a connection.
pub(super) const OPENING: Duration = Duration::from_secs(5);
/// Pause before a request is repeated for which Redis was too busy.
const REPEAT: Duration = Duration::from_millis(100);
/// Replies that may wait for their request.
const REPLIES_MAX: usize = 256;
/// Most bytes of one read. The parser alone would read little at a time.
const READ_BYTES: usize = 64 * 1_024;

/// Receives the messages of subscriptions, and at last the reason why they end. While it is
/// full, nothing is read, so that the backlog stays in Redis, under its output limit.
pub(super) type Inbox = mpsc::Sender<Result<Msg, Error>>;

/// What a link is for.
pub(super) enum Role {
    Commands,
    Subscriber(Inbox),
    Sentinel,
}

/// Why a request has failed. It contains no password.
#[derive(Debug, Clone, thiserror::Error)]
pub enum Error {
    /// An error reply. The link can still be used.
    #[error("{code} {text}")]
    Refused { code: String, text: String },
    #[error("the connection was closed")]
    Closed,
    #[error("{0}")]
    Failed(String),
}

/// One connection to Redis. Dropping it closes the connection.
pub struct Link {
    writer: WriteHalf<Box<dyn Socket>>,
    replies: mpsc::Receiver<Result<Value, Error>>,
    _reader: JoinSet<()>,
}

impl Link {
    /// Connects, logs in, and selects the database.
    ///
    /// # Errors
    /// One of these fails, or takes too long.
    pub async fn open(server: &Server) -> Result<Self, Error> {
        Self::open_as(Role::Commands, server).await
    }

    pub(super) async fn open_as(role: Role, server: &Server) -> Result<Self, Error> {
        let is_sentinel = matches!(role, Role::Sentinel);
        let inbox = match role {
            Role::Subscriber(inbox) => Some(inbox),
            Role::Commands | Role::Sentinel => None,
        };
        let opened = within(OPENING, async {
            let (reader, writer) = tokio::io::split(socket::connect(server).await?);
            let (replied, replies) = mpsc::channel(REPLIES_MAX);
            let mut task = JoinSet::new();
            task.spawn(async move {
                let Err(error) = read(reader, &replied, inbox.as_ref()).await;
                // Both may be gone already.
                let _ = replied.send(Err(error.clone())).await;
                if let Some(inbox) = inbox {
                    let _ = inbox.send(Err(error)).await;
                }
            });
            let mut link = Self {
                writer,
                replies,
                _reader: task,
            };
            log_in(&mut link, server, is_sentinel).await?;
            Ok(link)
        });
        opened.await.map_err(|error| match error {
            Error::Closed if server.tls.is_none() => Error::Failed(format!(
                "{error} at once; if the server expects TLS, use rediss:// or REDIS_TLS=true"
            )),
            error => error,
        })
    }

    /// Returns how many clients have received the message.
    ///
    /// # Errors
    /// Redis refuses, or does not answer.
    pub async fn publish(&mut self, channel: &str, message: &[u8]) -> Result<usize, Error> {
        self.ask(cmd("PUBLISH").arg(channel).arg(message)).await
    }

    pub(super) async fn ask<T: FromRedisValue>(&mut self, command: &Cmd) -> Result<T, Error> {
        let reply = self
            .exchange(&command.get_packed_command(), 1, false)
            .await?;
        T::from_redis_value(reply).map_err(|_| Error::Failed("the reply has the wrong type".into()))
    }

    /// Sends commands together. If one is refused, all may be repeated.
    pub(super) async fn run(&mut self, commands: &redis::Pipeline) -> Result<(), Error> {
        let request = commands.get_packed_pipeline();
        self.exchange(&request, commands.len(), false)
            .await
            .map(drop)
    }

    /// `SUBSCRIBE` or `UNSUBSCRIBE`.
    pub(super) async fn change(&mut self, verb: &str, channels: &[String]) -> Result<(), Error> {
        let request = cmd(verb).arg(channels).get_packed_command();
        self.exchange(&request, channels.len(), true)
            .await
            .map(drop)
    }

    /// A Redis that cannot save, or has lost its master, refuses `PING` and still delivers.
    pub(super) async fn ping(&mut self) -> Result<(), Error> {
        match self.ask(&cmd("PING")).await {
            Err(error) if error.is_one_of(&["MISCONF", "MASTERDOWN", "NOPERM"]) => Ok(()),
            result => result,
        }
    }

    /// Returns the last of `count` replies, or a refusal among them. `is_one_command`: a
    /// refusal replaces all replies.
    async fn exchange(
        &mut self,
        request: &[u8],
        count: usize,
        is_one_command: bool,
    ) -> Result<Value, Error> {
        within(STALL_TIMEOUT, async {
            loop {
                self.writer.write_all(request).await?;
                self.writer.flush().await?;
                let mut result = Ok(Value::Nil);
                for _ in 0..count {
                    let reply = self.replies.recv().await.ok_or(Error::Closed)??;
                    result = result.and(reply.extract_error().map_err(Error::from));
                    if is_one_command && result.is_err() {
                        break;
                    }
                }
                match result {
                    // Redis runs a long script, or reads its data. Both are stalls.
                    Err(error) if error.is_one_of(&["BUSY", "LOADING"]) => sleep(REPEAT).await,
                    result => return result,
                }
            }
        })
        .await
    }
}

/// Divides what arrives into messages and replies.
async fn read(
    socket: ReadHalf<Box<dyn Socket>>,
    replied: &mpsc::Sender<Result<Value, Error>>,
    inbox: Option<&Inbox>,
) -> Result<std::convert::Infallible, Error> {
    let mut socket = BufReader::with_capacity(READ_BYTES, socket);
    // TLS 1.3 refuses a client at the first read, and the parser would hide the cause.
    socket.fill_buf().await?;
    let mut decoder = Default::default();
    loop {
        let value = redis::parse_redis_value_async(&mut decoder, &mut socket).await?;
        let kind = value.as_sequence().and_then(<[Value]>::first);
        let is_message = matches!(kind, Some(Value::BulkString(kind)) if kind == b"message");
        match inbox.filter(|_| is_message) {
            Some(inbox) => {
                let message = Msg::from_owned_value(value)
                    .ok_or_else(|| Error::Failed("a message is incomplete".into()))?;
                inbox.send(Ok(message)).await.map_err(|_| Error::Closed)?;
            }
            None => replied.send(Ok(value)).await.map_err(|_| Error::Closed)?,
        }
    }
}

pub(super) async fn within<T>(
    limit: Duration,
    work: impl Future<Output = Result<T, Error>>,
) -> Result<T, Error> {
    let late = |_| Error::Failed(format!("no answer within {} s", limit.as_secs()));
    timeout(limit, work).await.map_err(late)?
}

impl Error {
    /// Whether this is a refusal with one of these codes.
    pub(super) fn is_one_of(&self, codes: &[&str]) -> bool {
        matches!(self, Self::Refused { code, .. } if codes.contains(&code.as_str()))
    }
}

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Self {
        use io::ErrorKind::{BrokenPipe, ConnectionReset, UnexpectedEof};
        match (explain(&error), error.kind()) {
            (Some(cause), _) => Self::Failed(cause),
            (None, BrokenPipe | ConnectionReset | UnexpectedEof) => Self::Closed,
            (None, _) => Self::Failed(error.to_string()),
        }
    }
}

impl From<RedisError> for Error {
    fn from(error: RedisError) -> Self {
        match error.code() {
            Some(code) => Self::Refused {
                code: code.into(),
                text: error.detail().unwrap_or_default().into(),
            },
            None if error.is_timeout() => Self::Failed("its machine cannot be reached".into()),
            None if error.is_io_error() => Self::Closed,
            // The text of the error may quote what has arrived.
            None => Self::Failed(
                "the server does not speak the protocol of Redis; check the port, and whether it \
                 expects TLS"
                    .into(),
            ),
        }
    }
}

impl fmt::Debug for Link {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Link").finish_non_exhaustive()
    }
}
