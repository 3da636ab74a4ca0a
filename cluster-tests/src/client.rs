//! Small clients. HTTP requests are written byte by byte, so that tests can send what no
//! library would; WebSockets use a library.

use std::future::ready;
use std::net::{Ipv4Addr, SocketAddr};

use anyhow::{Context, Result, bail, ensure};
use futures_util::{SinkExt, StreamExt};
use gateway::protocol::pusher::auth;
use proto::app::Secret;
use proto::time::UnixTime;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpSocket, TcpStream, lookup_host};
use tokio::time::{Instant, timeout};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;
use tokio_tungstenite::tungstenite::{Message, Utf8Bytes};

use crate::WAIT_TIMEOUT;
use crate::process::Dev;
use crate::referee::Requests;

/// The app of `dunlin dev` with default settings.
pub const KEY: &str = "app-key";
pub const SECRET: &str = "app-secret";
const EVENTS: &str = "/apps/app-id/events";
const BATCHES: &str = "/apps/app-id/batch_events";

/// What the kernel holds for a client that does not read is twice this, as for a new socket.
const RECEIVE_BUFFER_BYTES: u32 = 64 * 1_024;

/// Connects with a receive buffer of a fixed size. Otherwise the kernel enlarges it at any time, up to
/// megabytes, and so decides when a client that does not read becomes slow.
pub async fn connect(address: &str) -> Result<TcpStream> {
    let address = lookup_host(address).await?.next().context("an address")?;
    let socket = match address {
        SocketAddr::V4(_) => TcpSocket::new_v4()?,
        SocketAddr::V6(_) => TcpSocket::new_v6()?,
    };
    socket.set_recv_buffer_size(RECEIVE_BUFFER_BYTES)?;
    Ok(socket.connect(address).await?)
}

/// An HTTP response.
#[derive(Debug, Clone)]
pub struct Answer {
    pub status: u16,
    /// The status line and headers, in lower case.
    pub head: String,
    pub body: String,
}

impl Answer {
    /// Parses the body as JSON.
    pub fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap_or_else(|error| panic!("{error}: {:?}", self.body))
    }

    /// The `code` of an error response.
    pub fn code(&self) -> String {
        self.json()["code"].as_str().unwrap_or_default().to_owned()
    }
}

/// Sends bytes and reads until the server closes the connection. The request needs the
/// header `connection: close`.
pub async fn exchange(address: &str, request: &[u8]) -> Result<Answer> {
    let mut stream = TcpStream::connect(address).await?;
    // The server may answer and close before it has read everything, so write errors are
    // ignored.
    let _ = stream.write_all(request).await;
    let mut answer = Vec::new();
    let read = timeout(WAIT_TIMEOUT, stream.read_to_end(&mut answer))
        .await
        .context("no answer")?;
    if let Err(error) = read
        && answer.is_empty()
    {
        return Err(error.into());
    }
    let text = String::from_utf8_lossy(&answer);
    let (head, body) = text
        .split_once("\r\n\r\n")
        .with_context(|| format!("not HTTP: {text:?}"))?;
    let status = head
        .split(' ')
        .nth(1)
        .and_then(|word| word.parse().ok())
        .context("a status")?;
    Ok(Answer {
        status,
        head: head.to_lowercase(),
        body: body.to_owned(),
    })
}

/// Sends a request with headers and a body.
pub async fn request(
    address: &str,
    method: &str,
    target: &str,
    headers: &str,
    body: &str,
) -> Result<Answer> {
    let length = body.len();
    let request = format!(
        "{method} {target} HTTP/1.1\r\nhost: {address}\r\nconnection: close\r\ncontent-length: {length}\r\n{headers}\r\n{body}"
    );
    exchange(address, request.as_bytes()).await
}

/// Sends a GET request.
pub async fn get(address: &str, target: &str) -> Result<Answer> {
    request(address, "GET", target, "", "").await
}

/// The signed query string of an API request made at this time.
pub fn signed_query(method: &str, path: &str, body: &str, secret: &str, now: UnixTime) -> String {
    let request = auth::Request {
        method,
        path,
        query: "",
    };
    auth::sign_request(KEY, &Secret::new(secret), request, body.as_bytes(), now)
}

/// Posts a signed event to the API.
pub async fn post_event(server: &Dev, body: &Value) -> Result<Answer> {
    post_event_to(&server.clients, body).await
}

/// Posts a signed event to the API at this address.
pub async fn post_event_to(address: &str, body: &Value) -> Result<Answer> {
    post_event_with(address, "", body).await
}

/// Posts a signed event to the API at this address, with more header lines.
pub async fn post_event_with(address: &str, headers: &str, body: &Value) -> Result<Answer> {
    let body = body.to_string();
    let query = signed_query("POST", EVENTS, &body, SECRET, UnixTime::now());
    let target = format!("{EVENTS}?{query}");
    let began = Instant::now();
    let answer = request(address, "POST", &target, headers, &body).await;
    crate::referee::published(address, began, &answer);
    answer
}

/// The bytes of a signed request that publishes an event and keeps the connection open.
pub fn event_request(address: &str, body: &str, now: UnixTime) -> String {
    signed_post(address, EVENTS, body, now)
}

/// The bytes of a signed request that publishes a batch and keeps the connection open.
pub fn batch_request(address: &str, body: &str, now: UnixTime) -> String {
    signed_post(address, BATCHES, body, now)
}

fn signed_post(address: &str, path: &str, body: &str, now: UnixTime) -> String {
    let query = signed_query("POST", path, body, SECRET, now);
    let length = body.len();
    format!(
        "POST {path}?{query} HTTP/1.1\r\nhost: {address}\r\ncontent-length: {length}\r\n\r\n{body}"
    )
}

/// Publishes one event, and checks that it is acknowledged.
pub async fn publish(server: &Dev, channel: &str, event: &str, data: &str) -> Result<()> {
    let answer = post_event(
        server,
        &json!({ "name": event, "channel": channel, "data": data }),
    )
    .await?;
    if answer.status != 200 {
        bail!("not acknowledged: {answer:?}");
    }
    Ok(())
}

/// The value of a metric. `labels` are texts that its labels must contain; without any,
/// the metric has none.
/// When the page cannot be read.
pub async fn metric(server: &Dev, name: &str, labels: &[&str]) -> Result<f64> {
    metric_at(&server.admin, name, labels).await
}

/// Reads a metric from the admin address of any process.
pub async fn metric_at(admin: &str, name: &str, labels: &[&str]) -> Result<f64> {
    metric_in(&get(admin, "/metrics").await?.body, name, labels)
}

/// The sum of a metric over all its labels, in a page of metrics.
pub fn sum_in(page: &str, name: &str) -> Result<f64> {
    let series = page.lines().filter(|line| {
        let rest = line.strip_prefix(name).unwrap_or_default();
        rest.starts_with([' ', '{'])
    });
    let value = |line: &str| Ok(line.rsplit(' ').next().context("a value")?.parse::<f64>()?);
    series.map(value).sum()
}

/// Reads a metric from a page of metrics.
pub fn metric_in(page: &str, name: &str, labels: &[&str]) -> Result<f64> {
    let line = page
        .lines()
        .find(|line| {
            let rest = line.strip_prefix(name).unwrap_or_default();
            (rest.starts_with('{') || rest.starts_with(' '))
                && labels.iter().all(|label| rest.contains(label))
        })
        .with_context(|| format!("no metric {name} with {labels:?}"))?;
    Ok(line.rsplit(' ').next().context("a value")?.parse()?)
}

/// A Pusher client on a WebSocket.
#[derive(Debug)]
pub struct Pusher {
    socket: WebSocketStream<TcpStream>,
    pub socket_id: String,
    address: String,
}

impl Pusher {
    /// Connects with the key of the default app.
    pub async fn connect(server: &Dev) -> Result<Self> {
        Self::connect_to(&server.clients).await
    }

    /// Connects to the gateway at this address.
    pub async fn connect_to(address: &str) -> Result<Self> {
        let mut client =
            Self::open_at(address, &format!("/app/{KEY}?protocol=7&client=test")).await?;
        let frame = client
            .expect(Requests::Connects, "pusher:connection_established")
            .await?;
        let data: Value =
            serde_json::from_str(frame["data"].as_str().context("data is a string")?)?;
        client.socket_id = data["socket_id"]
            .as_str()
            .context("a socket_id")?
            .to_owned();
        Ok(client)
    }

    /// Opens a WebSocket without waiting for the first frame.
    pub async fn open(server: &Dev, path: &str) -> Result<Self> {
        Self::open_at(&server.clients, path).await
    }

    /// Opens a WebSocket from this loopback address.
    pub async fn open_from(server: &Dev, from: Ipv4Addr, path: &str) -> Result<Self> {
        let socket = TcpSocket::new_v4()?;
        socket.bind(SocketAddr::from((from, 0)))?;
        let stream = socket.connect(server.clients.parse()?).await?;
        Self::open_on(stream, &server.clients, path).await
    }

    /// The same at an address.
    ///
    /// # Errors
    /// When the handshake fails.
    pub async fn open_at(address: &str, path: &str) -> Result<Self> {
        Self::open_on(connect(address).await?, address, path).await
    }

    async fn open_on(stream: TcpStream, address: &str, path: &str) -> Result<Self> {
        let url = format!("ws://{address}{path}");
        let (socket, _) = timeout(WAIT_TIMEOUT, tokio_tungstenite::client_async(url, stream))
            .await
            .context("no handshake")??;
        Ok(Self {
            socket,
            socket_id: String::new(),
            address: address.into(),
        })
    }

    /// Sends an event.
    pub async fn send(&mut self, frame: &Value) -> Result<()> {
        self.send_text(&frame.to_string()).await
    }

    /// Sends any text as a frame.
    pub async fn send_text(&mut self, text: &str) -> Result<()> {
        Ok(self
            .socket
            .send(Message::Text(Utf8Bytes::from(text)))
            .await?)
    }

    /// Subscribes to a channel and waits for the acknowledgement.
    pub async fn subscribe(&mut self, channel: &str) -> Result<()> {
        self.send(&json!({ "event": "pusher:subscribe", "data": { "channel": channel } }))
            .await?;
        let frame = self
            .expect(
                Requests::Subscriptions,
                "pusher_internal:subscription_succeeded",
            )
            .await;
        let frame = frame.with_context(|| format!("not subscribed to {channel}"))?;
        ensure!(
            frame["channel"] == channel,
            "not subscribed to {channel}: {frame}"
        );
        Ok(())
    }

    /// Subscribes to many channels at once, and waits for all acknowledgements.
    pub async fn subscribe_all(&mut self, channels: &[String]) -> Result<()> {
        for channel in channels {
            self.send(&json!({ "event": "pusher:subscribe", "data": { "channel": channel } }))
                .await?;
        }
        for _ in channels {
            let frame = self.frame().await?;
            ensure!(
                frame["event"] == "pusher_internal:subscription_succeeded",
                "{frame}"
            );
        }
        Ok(())
    }

    /// The next frame, if it is this event. The referee learns the result.
    async fn expect(&mut self, requests: Requests, event: &str) -> Result<Value> {
        let (began, frame) = (Instant::now(), self.frame().await);
        let is_served = frame.as_ref().is_ok_and(|frame| frame["event"] == event);
        crate::referee::attempted(&self.address, requests, began, is_served);
        let frame = frame?;
        ensure!(is_served, "expected {event}: {frame}");
        Ok(frame)
    }

    /// The next frame as JSON.
    pub async fn frame(&mut self) -> Result<Value> {
        Ok(serde_json::from_str(&self.text().await?)?)
    }

    /// The next frame as text.
    pub async fn text(&mut self) -> Result<Utf8Bytes> {
        loop {
            match timeout(WAIT_TIMEOUT, self.socket.next())
                .await
                .context("no frame came")?
            {
                Some(Ok(Message::Text(text))) => return Ok(text),
                Some(Ok(Message::Close(close))) => bail!("closed: {close:?}"),
                Some(Ok(_)) => {}
                Some(Err(error)) => return Err(error.into()),
                None => bail!("the connection ended"),
            }
        }
    }

    /// The code of the next frame after any pings, which must be a close frame.
    pub async fn closed(&mut self) -> Result<u16> {
        let frames = self.socket.by_ref();
        let mut frames = frames.skip_while(|frame| ready(matches!(frame, Ok(Message::Ping(_)))));
        match timeout(WAIT_TIMEOUT, frames.next())
            .await
            .context("no close came")?
        {
            Some(Ok(Message::Close(Some(close)))) => {
                let code: CloseCode = close.code;
                Ok(code.into())
            }
            other => bail!("a close frame expected, got {other:?}"),
        }
    }

    /// The socket itself, for tests that stop reading.
    pub fn into_socket(self) -> WebSocketStream<TcpStream> {
        self.socket
    }
}

/// An event stream.
#[derive(Debug)]
pub struct EventStream {
    stream: BufReader<TcpStream>,
    /// The body, from the next block on.
    buffer: Vec<u8>,
    /// The status line and headers of the response, in lower case.
    pub head: String,
}

impl EventStream {
    /// Opens a stream, with more header lines.
    pub async fn open(server: &Dev, query: &str, headers: &str) -> Result<Self> {
        Self::open_at(&server.clients, query, headers).await
    }

    /// Opens a stream at this address.
    pub async fn open_at(address: &str, query: &str, headers: &str) -> Result<Self> {
        let mut stream = connect(address).await?;
        let request =
            format!("GET /app/{KEY}/sse?{query} HTTP/1.1\r\nhost: {address}\r\n{headers}\r\n");
        stream.write_all(request.as_bytes()).await?;
        let (mut stream, mut head) = (BufReader::new(stream), String::new());
        while !head.ends_with("\r\n\r\n") {
            let read = timeout(WAIT_TIMEOUT, stream.read_line(&mut head)).await;
            if read.context("nothing came")?? == 0 {
                return Err(std::io::Error::from(std::io::ErrorKind::UnexpectedEof).into());
            }
        }
        Ok(Self {
            stream,
            buffer: Vec::new(),
            head: head.trim_end().to_lowercase(),
        })
    }

    /// The next block, without pings, comments and `retry`. Of `dunlin:position` only the `id` is left, as
    /// earlier versions send it.
    pub async fn block(&mut self) -> Result<String> {
        loop {
            let Some(at) = self.buffer.windows(2).position(|end| end == b"\n\n") else {
                timeout(WAIT_TIMEOUT, self.read())
                    .await
                    .context("nothing came")??;
                continue;
            };
            let rest = self.buffer.split_off(at + 2);
            let text = String::from_utf8(std::mem::replace(&mut self.buffer, rest))?;
            let is_field = |line: &&str| !line.starts_with(':') && !line.starts_with("retry: ");
            let fields: Vec<_> = text[..at].split('\n').filter(is_field).collect();
            match fields[..] {
                [] | ["event: dunlin:ping"] => {}
                ["event: dunlin:position", "data: {}", id] => return Ok(id.to_owned()),
                _ => return Ok(fields.join("\n")),
            }
        }
    }

    /// Reads more of the body. Earlier versions send no chunks.
    async fn read(&mut self) -> Result<()> {
        if !self.head.contains("transfer-encoding: chunked") {
            let read = self.stream.read_buf(&mut self.buffer).await?;
            ensure!(read > 0, "the stream ended");
            return Ok(());
        }
        let mut line = String::new();
        self.stream.read_line(&mut line).await?;
        ensure!(!matches!(&*line, "" | "0\r\n"), "the stream ended");
        let mut chunk = vec![0; usize::from_str_radix(line.trim_end(), 16)? + 2];
        self.stream.read_exact(&mut chunk).await?;
        let data = chunk.strip_suffix(b"\r\n").context("a chunk is too long")?;
        self.buffer.extend_from_slice(data);
        Ok(())
    }
}
