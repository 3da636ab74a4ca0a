//! The clients of a crowd.

use anyhow::{Result, ensure};
use bytes::Bytes;
use cluster_tests::certificate::Certificate;
use cluster_tests::client::{self, EventStream, KEY, Pusher, SECRET};
use cluster_tests::process::Dev;
use futures_util::{FutureExt, SinkExt, StreamExt, stream};
use http_body_util::{BodyExt, Empty, StreamBody};
use hyper::Request;
use hyper::body::Frame;
use hyper::client::conn::http2;
use hyper::ext::Protocol;
use hyper_util::rt::{TokioExecutor, TokioIo};
use proto::app::Secret;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::task::JoinSet;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::protocol::Role;

/// The streams of a client with HTTP/2.
const STREAMS: usize = 8;

/// What a client does within all limits.
#[derive(Debug, Clone, Copy)]
pub(super) enum Behaviour {
    IdleAfterLargeMessage,
    UnfinishedMessage,
    ManyChannels,
    ManyCentrifugeChannels,
    StreamOfManyChannels,
    RecoveryInConnect,
    UnreadHistory,
    UnfinishedBody,
    UnfinishedRequestsOverHttp2,
    UnreadResponsesOverHttp2,
    UnreadStreamsOverHttp2,
    UnreadSocketsOverHttp2,
}

impl Behaviour {
    pub(super) const ALL: [Self; 12] = [
        Self::IdleAfterLargeMessage,
        Self::UnfinishedMessage,
        Self::ManyChannels,
        Self::ManyCentrifugeChannels,
        Self::StreamOfManyChannels,
        Self::RecoveryInConnect,
        Self::UnreadHistory,
        Self::UnfinishedBody,
        Self::UnfinishedRequestsOverHttp2,
        Self::UnreadResponsesOverHttp2,
        Self::UnreadStreamsOverHttp2,
        Self::UnreadSocketsOverHttp2,
    ];

    /// Connects a client, which stays until its task ends or the gateway closes it.
    pub(super) async fn begin(
        self,
        gateway: &Dev,
        number: usize,
        histories: &[(String, String)],
        clients: &mut JoinSet<()>,
    ) -> Result<()> {
        let names = |count| (0..count).map(move |at| format!("{number}.{at}.{:x<150}", ""));
        let connect = |subs: Value| json!({ "id": 1, "connect": { "subs": subs } });
        let frames = match self {
            Self::IdleAfterLargeMessage => {
                vec![json!({ "event": "pusher:ping", "data": "x".repeat(60_000) })]
            }
            Self::UnfinishedMessage => Vec::new(),
            Self::ManyChannels => {
                let subscribe =
                    |name| json!({ "event": "pusher:subscribe", "data": { "channel": name } });
                names(500).map(subscribe).collect()
            }
            Self::ManyCentrifugeChannels => {
                vec![connect(names(120).map(|name| (name, json!({}))).collect())]
            }
            Self::StreamOfManyChannels => {
                let query = Vec::from_iter(names(30).map(|name| format!("channel={name}")));
                let mut stream = EventStream::open(gateway, &query.join("&"), "").await?;
                ensure!(stream.head.starts_with("http/1.1 200"), "{}", stream.head);
                clients.spawn(async move {
                    let _ = stream.block().await;
                    std::future::pending().await
                });
                return Ok(());
            }
            Self::RecoveryInConnect => {
                let wish = |epoch| json!({ "recover": true, "epoch": epoch, "offset": 1 });
                vec![connect(
                    histories
                        .iter()
                        .map(|(name, epoch)| (name.clone(), wish(epoch)))
                        .collect(),
                )]
            }
            Self::UnreadHistory => {
                let history = json!({ "channel": histories[0].0, "limit": 50 });
                let read = |id| json!({ "id": id, "history": history });
                vec![connect(json!({})), read(2), read(3)]
            }
            Self::UnfinishedBody => {
                let mut stream = client::connect(&gateway.clients).await?;
                let request = format!(
                    "POST /app/{KEY}/emulation HTTP/1.1\r\nhost: a\r\ncontent-length: 60000\r\n\r\n{:59000}",
                    ""
                );
                clients.spawn(async move {
                    let _ = stream.write_all(request.as_bytes()).await;
                    let _ = stream.read_to_end(&mut Vec::new()).await;
                });
                return Ok(());
            }
            Self::UnfinishedRequestsOverHttp2
            | Self::UnreadResponsesOverHttp2
            | Self::UnreadStreamsOverHttp2
            | Self::UnreadSocketsOverHttp2 => {
                return self.open_streams(gateway, &histories[0].0, clients).await;
            }
        };
        let path = match self {
            Self::IdleAfterLargeMessage | Self::UnfinishedMessage | Self::ManyChannels => {
                "?protocol=7"
            }
            _ => "/connection/websocket",
        };
        let mut client = Pusher::open(gateway, &format!("/app/{KEY}{path}")).await?;
        clients.spawn(async move {
            for frame in frames {
                // The gateway may have closed it.
                let _ = client.send(&frame).await;
            }
            let mut socket = client.into_socket();
            match self {
                Self::UnfinishedMessage => {
                    let begun = [&[0x81, 0xfe, 0xff, 0xff][..], &[0; 60_000]].concat();
                    let _ = socket.get_mut().write_all(&begun).await;
                }
                Self::UnreadHistory => std::future::pending().await,
                _ => {}
            }
            while let Some(Ok(_)) = socket.next().await {}
        });
        Ok(())
    }

    /// Opens [`STREAMS`] streams on one connection, and reads no more than their windows allow.
    async fn open_streams(
        self,
        gateway: &Dev,
        channel: &str,
        clients: &mut JoinSet<()>,
    ) -> Result<()> {
        let socket = TokioIo::new(client::connect(&gateway.clients).await?);
        let mut builder = http2::Builder::new(TokioExecutor::new());
        let handshake = builder.initial_stream_window_size(1_024).handshake(socket);
        let (mut requests, connection) = handshake.await?;
        clients.spawn(connection.map(drop));
        let subscribe = rewind(channel);
        let uri = |path: String| format!("http://{}{path}", gateway.clients);
        for _ in 0..STREAMS {
            let request = match self {
                Self::UnfinishedRequestsOverHttp2 => {
                    Request::post(uri(format!("/app/{KEY}/emulation")))
                        .header("cookie", "x".repeat(12_000))
                }
                Self::UnreadResponsesOverHttp2 => {
                    Request::get(uri(format!("/apps/app-id/channels/{channel}/history")))
                        .header("authorization", bearer())
                }
                Self::UnreadStreamsOverHttp2 => {
                    Request::get(uri(format!("/app/{KEY}/sse?channel={channel}&rewind=100")))
                }
                _ => Request::connect(uri(format!("/app/{KEY}?protocol=7")))
                    .header("sec-websocket-version", "13")
                    .extension(Protocol::from_static("websocket")),
            };
            let is_unfinished = matches!(self, Self::UnfinishedRequestsOverHttp2);
            let body = match is_unfinished {
                true => {
                    let begun = Ok(Frame::data(Bytes::from(vec![b' '; 50_000])));
                    BodyExt::boxed(StreamBody::new(
                        stream::iter([begun]).chain(stream::pending()),
                    ))
                }
                false => Empty::new().boxed(),
            };
            let response = requests.send_request(request.body(body)?);
            if is_unfinished {
                clients.spawn(response.map(drop));
                continue;
            }
            // The gateway may have closed the connection.
            let Ok(mut response) = response.await else {
                break;
            };
            ensure!(response.status() == 200, "{self:?}: {response:?}");
            let (upgrade, subscribe) = (hyper::upgrade::on(&mut response), subscribe.to_string());
            clients.spawn(async move {
                let mut socket = None;
                if let Ok(stream) = upgrade.await {
                    let opened =
                        WebSocketStream::from_raw_socket(TokioIo::new(stream), Role::Client, None);
                    let _ = socket
                        .insert(opened.await)
                        .send(Message::text(subscribe))
                        .await;
                }
                keep((response, socket)).await
            });
        }
        Ok(())
    }
}

/// What a client with TLS does.
#[derive(Debug, Clone, Copy)]
pub(super) enum OverTls {
    UnfinishedHandshake,
    UnfinishedMessage,
    UnreadRewind,
}

impl OverTls {
    pub(super) const ALL: [Self; 3] = [
        Self::UnfinishedHandshake,
        Self::UnfinishedMessage,
        Self::UnreadRewind,
    ];

    /// Connects a client, which reads nothing after the head of its response.
    pub(super) async fn begin(
        self,
        gateway: &Dev,
        certificate: &Certificate,
        histories: &[(String, String)],
        clients: &mut JoinSet<()>,
    ) -> Result<()> {
        let frames = match self {
            Self::UnfinishedHandshake => {
                // A hello of 60,000 bytes, of which three records arrive.
                let hello = [&[1, 0, 0xea, 0x60][..], &vec![0; 3 * 16_000 - 4]].concat();
                let mut stream = client::connect(&gateway.clients).await?;
                for record in hello.chunks(16_000) {
                    stream
                        .write_all(&[&[22, 3, 1, 0x3e, 0x80], record].concat())
                        .await?;
                }
                clients.spawn(keep(stream));
                return Ok(());
            }
            Self::UnfinishedMessage => [&[0xc1, 0xfe, 0xff, 0xff][..], &vec![0; 60_000]].concat(),
            Self::UnreadRewind => {
                Vec::from_iter(histories.iter().flat_map(|(it, _)| frame(&rewind(it))))
            }
        };
        // The history would be compressed to almost nothing.
        let offer = match self {
            Self::UnreadRewind => "",
            _ => "sec-websocket-extensions: permessage-deflate\r\n",
        };
        let mut stream = certificate.connect(gateway, "http/1.1").await?;
        let request = upgrade(&format!("/app/{KEY}?protocol=7"), offer);
        stream.write_all(request.as_bytes()).await?;
        let mut status = [0; 12];
        stream.read_exact(&mut status).await?;
        ensure!(&status == b"HTTP/1.1 101");
        stream.write_all(&frames).await?;
        clients.spawn(keep(stream));
        Ok(())
    }
}

/// Keeps a connection open.
async fn keep<T>(_connection: T) {
    std::future::pending().await
}

/// The command of a Pusher client that wants a whole history.
pub(super) fn rewind(channel: &str) -> Value {
    json!({ "event": "pusher:subscribe", "data": { "channel": channel, "rewind": 100 } })
}

/// The request for a WebSocket, with further headers.
pub(super) fn upgrade(target: &str, headers: &str) -> String {
    format!(
        "GET {target} HTTP/1.1\r\nhost: a\r\nconnection: upgrade\r\nupgrade: websocket\r\nsec-websocket-version: 13\r\nsec-websocket-key: AAAAAAAAAAAAAAAAAAAAAA==\r\n{headers}\r\n"
    )
}

/// A client's text frame.
pub(super) fn frame(command: &Value) -> Vec<u8> {
    frame_of(0x81, command.to_string().as_bytes())
}

/// A client's frame with this first byte. Its mask is zero.
pub(super) fn frame_of(first: u8, payload: &[u8]) -> Vec<u8> {
    let [high, low] = (payload.len() as u16).to_be_bytes();
    let length: &[u8] = match payload.len() {
        ..126 => &[0x80 | low],
        _ => &[0xfe, high, low],
    };
    [&[first], length, &[0; 4], payload].concat()
}

/// A token that may read all channels, with further claims.
pub(super) fn token(mut claims: Value) -> String {
    (claims["exp"], claims["subscribe"]) = (json!(u32::MAX), json!(["*"]));
    let header = json!({ "alg": "HS256", "kid": KEY });
    gateway_core::token::sign(&Secret::new(SECRET), &header, &claims)
}

/// The value of `authorization` for such a token.
pub(super) fn bearer() -> String {
    format!("Bearer {}", token(json!({})))
}
