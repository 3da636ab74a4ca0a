//! Traffic through a cluster: publishers that keep their connection, and followers that
//! record what they receive.
//!
//! A follower ends when it has received [`END`] in each of its channels. Its record can
//! then be compared with what was published, and with the records of others.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, bail};
use proto::time::UnixTime;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};

use crate::client::{Answer, EventStream, Pusher, batch_request, event_request};
use crate::{WAIT_TIMEOUT, referee};

/// Data of the last publication in a channel.
pub const END: &str = "end";

/// A backend with one connection to a gateway, which sends one request after another.
#[derive(Debug)]
pub struct Publisher {
    stream: TcpStream,
    address: String,
    buffer: Vec<u8>,
    /// Error of its clock.
    pub clock_offset_s: i64,
}

impl Publisher {
    /// Connects to a gateway.
    pub async fn connect(address: &str) -> Result<Self> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        Ok(Self {
            stream,
            address: address.to_owned(),
            buffer: Vec::new(),
            clock_offset_s: 0,
        })
    }

    /// Publishes and returns the response, whatever it is.
    pub async fn try_publish(&mut self, channel: &str, data: &str) -> Result<Answer> {
        let body = json!({ "name": "e", "channel": channel, "data": data }).to_string();
        let request = event_request(&self.address, &body, self.now());
        self.send(&request).await
    }

    /// Publishes several events in one request, and checks that they are acknowledged.
    pub async fn publish_batch(&mut self, channel: &str, all: &[String]) -> Result<()> {
        let event = |data| json!({ "name": "e", "channel": channel, "data": data });
        let events: Vec<_> = all.iter().map(event).collect();
        let body = json!({ "batch": events }).to_string();
        let request = batch_request(&self.address, &body, self.now());
        let answer = self.send(&request).await?;
        if answer.status != 200 {
            bail!("a batch to {channel} was not acknowledged: {answer:?}");
        }
        Ok(())
    }

    fn now(&self) -> UnixTime {
        let offset_us = self.clock_offset_s * 1_000_000;
        UnixTime(UnixTime::now().0.saturating_add_signed(offset_us))
    }

    async fn send(&mut self, request: &str) -> Result<Answer> {
        let began = Instant::now();
        let exchange = async {
            self.stream.write_all(request.as_bytes()).await?;
            timeout(WAIT_TIMEOUT, self.answer())
                .await
                .context("no answer")?
        };
        let answer = exchange.await;
        referee::published(&self.address, began, &answer);
        answer
    }

    /// Publishes an event, and checks that it is acknowledged.
    pub async fn publish(&mut self, channel: &str, data: &str) -> Result<()> {
        let answer = self.try_publish(channel, data).await?;
        if answer.status != 200 {
            bail!("{data} to {channel} was not acknowledged: {answer:?}");
        }
        Ok(())
    }

    async fn answer(&mut self) -> Result<Answer> {
        loop {
            if let Some(answer) = self.whole_answer()? {
                return Ok(answer);
            }
            if self.stream.read_buf(&mut self.buffer).await? == 0 {
                bail!("the gateway closed the connection");
            }
        }
    }

    fn whole_answer(&mut self) -> Result<Option<Answer>> {
        let text = String::from_utf8_lossy(&self.buffer);
        let Some((head, rest)) = text.split_once("\r\n\r\n") else {
            return Ok(None);
        };
        let head = head.to_lowercase();
        let length: usize = head
            .lines()
            .find_map(|line| line.strip_prefix("content-length: "))
            .context("a length")?
            .parse()?;
        if rest.len() < length {
            return Ok(None);
        }
        let status = head.split(' ').nth(1).context("a status")?.parse()?;
        let body = rest[..length].to_owned();
        self.buffer.clear();
        Ok(Some(Answer { status, head, body }))
    }
}

/// What a follower has received, by channel.
pub type Deliveries = BTreeMap<String, Vec<String>>;

/// A client that follows channels in its own task.
#[derive(Debug)]
pub struct Follower(JoinHandle<Result<Deliveries>>);

impl Follower {
    /// Follows channels over a WebSocket. Returns when all subscriptions are
    /// acknowledged.
    pub async fn by_socket(address: &str, channels: &[String]) -> Result<Self> {
        let mut socket = Pusher::connect_to(address).await?;
        for channel in channels {
            let data = json!({ "channel": channel });
            socket
                .send(&json!({ "event": "pusher:subscribe", "data": data }))
                .await?;
        }
        let (all_attached, attached) = oneshot::channel();
        let count = channels.len();
        let task = tokio::spawn(async move {
            let mut waiting = Some(all_attached);
            let (mut got, mut acknowledged) = (Notes::new(count), 0);
            while !got.complete() {
                let frame = socket.frame().await?;
                match frame["event"].as_str() {
                    Some("e") => got.write(&frame)?,
                    Some("pusher_internal:subscription_succeeded") => {
                        acknowledged += 1;
                        if let Some(waiting) = waiting.take_if(|_| acknowledged == count) {
                            let _ = waiting.send(());
                        }
                    }
                    Some("pusher:ping") => socket.send(&json!({ "event": "pusher:pong" })).await?,
                    _ => bail!("unexpected: {frame}"),
                }
            }
            Ok(got.received)
        });
        Self::attached(task, attached).await
    }

    /// Follows channels over an event stream. Returns when all channels are attached.
    pub async fn by_stream(address: &str, channels: &[String]) -> Result<Self> {
        let query = format!("envelope=true&channel={}", channels.join("&channel="));
        let mut stream = EventStream::open_at(address, &query, "").await?;
        let (all_attached, attached) = oneshot::channel();
        let count = channels.len();
        let task = tokio::spawn(async move {
            let mut waiting = Some(all_attached);
            let mut got = Notes::new(count);
            while !got.complete() {
                let block = stream.block().await?;
                for line in block.lines() {
                    if let Some(data) = line.strip_prefix("data: ") {
                        got.write(&serde_json::from_str(data)?)?;
                    } else if let Some(cursor) = line.strip_prefix("id: ") {
                        let whole = cursor.split(',').all(|position| position != "-");
                        if let Some(waiting) = waiting.take_if(|_| whole) {
                            let _ = waiting.send(());
                        }
                    } else {
                        bail!("unexpected: {block}");
                    }
                }
            }
            Ok(got.received)
        });
        Self::attached(task, attached).await
    }

    async fn attached(
        task: JoinHandle<Result<Deliveries>>,
        attached: oneshot::Receiver<()>,
    ) -> Result<Self> {
        match timeout(WAIT_TIMEOUT, attached).await {
            Ok(Ok(())) => Ok(Self(task)),
            Ok(Err(_)) => bail!("not attached: {:?}", task.await),
            Err(_) => bail!("not attached in time"),
        }
    }

    /// Waits for the end of every channel, and returns what was received. Fails if a gap
    /// was announced.
    pub async fn received(self) -> Result<Deliveries> {
        self.0.await?
    }
}

struct Notes {
    channels: usize,
    received: Deliveries,
    ended: BTreeSet<String>,
}

impl Notes {
    fn new(channels: usize) -> Self {
        Self {
            channels,
            received: Deliveries::new(),
            ended: BTreeSet::new(),
        }
    }

    fn complete(&self) -> bool {
        self.ended.len() == self.channels
    }

    fn write(&mut self, message: &Value) -> Result<()> {
        let channel = message["channel"].as_str().context("a channel")?;
        let data = message["data"].as_str().context("data")?;
        if data == END {
            self.ended.insert(channel.to_owned());
        } else if self.ended.contains(channel) {
            bail!("{data} came after the end of {channel}");
        } else {
            let received = self.received.entry(channel.to_owned()).or_default();
            received.push(data.to_owned());
        }
        Ok(())
    }
}
