//! Clients that `dunlin bench` does not have: HTTP/2 and event streams. The arguments of a variant
//! choose them with the words `h2` and `sse`.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use cluster_tests::client::metric;
use cluster_tests::eventually;
use cluster_tests::process::Tool;
use futures_util::{SinkExt, StreamExt};
use http_body_util::{BodyExt, Empty};
use hyper::client::conn::http2;
use hyper::ext::Protocol;
use hyper::{Method, Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo};
use serde_json::{Value, json};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::protocol::Role;

use crate::servers::Servers;

/// Publications per second.
const RATE: usize = 20;
const PATH: &str = "/app/app-key";

trait Stream: AsyncRead + AsyncWrite + Unpin + Send + 'static {}
impl<T: AsyncRead + AsyncWrite + Unpin + Send + 'static> Stream for T {}

pub(crate) async fn run(servers: &Servers, clients: usize, seconds: usize) -> Result<Value> {
    let (server, variant) = (
        servers.single.as_ref().context("no server")?,
        servers.variant,
    );
    let [is_sse, is_h2] = ["sse", "h2"].map(|word| variant.arguments.contains(word));
    let before = server.usage()?.resident_bytes as f64;
    for _ in 0..clients {
        if variant.has_tls {
            let protocol = if is_h2 { "h2" } else { "http/1.1" };
            let stream = servers.certificate.connect(server, protocol).await?;
            follow(stream, is_sse, is_h2).await?;
        } else {
            follow(TcpStream::connect(&server.clients).await?, is_sse, is_h2).await?;
        }
    }
    let grown = server.usage()?.resident_bytes as f64 - before;
    let mut publisher = Tool::start_command(servers.tool("pub news"))?;
    let (cpu_s, line) = (servers.cpu_s()?, format!("{}\n", "x".repeat(128)));
    let mut pace = tokio::time::interval(Duration::from_secs(1) / RATE as u32);
    for _ in 0..RATE * seconds {
        pace.tick().await;
        publisher.write(&line).await?;
    }
    let deliveries = (clients * RATE * seconds) as f64;
    let kind = if is_sse { "eventsource" } else { "websocket" };
    eventually("all is sent", async || {
        let sent = metric(server, "dunlin_messages_sent_total", &[kind]).await;
        (sent.ok()? >= deliveries).then_some(())
    })
    .await;
    Ok(json!({
        "server_cpu_us_per_delivery": (servers.cpu_s()? - cpu_s) * 1e6 / deliveries,
        "server_rss_bytes_per_connection": grown / clients as f64,
    }))
}

/// Follows the channel, and reads everything that arrives.
async fn follow(mut stream: impl Stream, is_sse: bool, is_h2: bool) -> Result<()> {
    match (is_sse, is_h2) {
        (false, false) => {
            let url = format!("ws://localhost{PATH}?protocol=7");
            let (socket, _) = tokio_tungstenite::client_async(url, stream).await?;
            subscribe(socket).await
        }
        (false, true) => {
            let mut request = Request::builder()
                .method(Method::CONNECT)
                .uri(format!("http://localhost{PATH}?protocol=7"))
                .header("sec-websocket-version", "13")
                .body(Empty::new())?;
            let websocket = Protocol::from_static("websocket");
            request.extensions_mut().insert(websocket);
            let upgraded = hyper::upgrade::on(ask(stream, request).await?).await?;
            let stream = TokioIo::new(upgraded);
            subscribe(WebSocketStream::from_raw_socket(stream, Role::Client, None).await).await
        }
        (true, false) => {
            let request =
                format!("GET {PATH}/sse?channel=news HTTP/1.1\r\nhost: localhost\r\n\r\n");
            stream.write_all(request.as_bytes()).await?;
            let mut buffer = vec![0; 4_096];
            ensure!(stream.read(&mut buffer).await? > 0, "no answer");
            tokio::spawn(async move { while let Ok(1..) = stream.read(&mut buffer).await {} });
            Ok(())
        }
        (true, true) => {
            let uri = format!("http://localhost{PATH}/sse?channel=news");
            let answer = ask(stream, Request::get(uri).body(Empty::new())?).await?;
            ensure!(answer.status() == 200, "{answer:?}");
            let mut body = answer.into_body();
            tokio::spawn(async move { while let Some(Ok(_)) = body.frame().await {} });
            Ok(())
        }
    }
}

async fn ask(
    stream: impl Stream,
    request: Request<Empty<Bytes>>,
) -> Result<Response<hyper::body::Incoming>> {
    let io = TokioIo::new(stream);
    let (mut requests, connection) = http2::handshake(TokioExecutor::new(), io).await?;
    tokio::spawn(async move {
        // The load ends before the server does, so errors are expected.
        let _ = connection.await;
    });
    requests.ready().await?;
    Ok(requests.send_request(request).await?)
}

async fn subscribe(mut socket: WebSocketStream<impl Stream>) -> Result<()> {
    let subscribe = json!({ "event": "pusher:subscribe", "data": { "channel": "news" } });
    socket.send(Message::text(subscribe.to_string())).await?;
    loop {
        let frame = socket.next().await.context("it has ended")??;
        if frame.to_text()?.contains("subscription_succeeded") {
            break;
        }
    }
    tokio::spawn(async move { while let Some(Ok(_)) = socket.next().await {} });
    Ok(())
}
