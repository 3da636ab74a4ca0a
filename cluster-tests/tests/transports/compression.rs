//! permessage-deflate: who gets it, what is sent compressed, and what a client can send.

use std::io::{Cursor, Write};

use anyhow::{Context, Result, ensure};
use cluster_tests::certificate::Certificate;
use cluster_tests::client::{KEY, metric, publish};
use cluster_tests::process::Dev;
use cluster_tests::{WAIT_TIMEOUT, eventually};
use flate2::Compression;
use flate2::write::{DeflateDecoder, DeflateEncoder};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_tungstenite::tungstenite::protocol::frame::FrameHeader;

use crate::protocols::clients::run_node_test;
use crate::protocols::mastodon::{Instance, listened};

const OFFER: &str = "sec-websocket-extensions: permessage-deflate; client_max_window_bits\r\n";
const SAVED: &str = "dunlin_compression_saved_bytes_total";
const HANDSHAKES: &str = "dunlin_compression_handshakes_total";
/// The end of a sync flush, which is not sent.
const FLUSH: &[u8] = b"\0\0\xff\xff";

/// A WebSocket client that shows which frames are compressed.
struct Client {
    stream: BufReader<TcpStream>,
    /// The head of the response, in lower case.
    head: String,
}

impl Client {
    async fn open(server: &Dev, path: &str, headers: &str) -> Result<Self> {
        let mut stream = BufReader::new(TcpStream::connect(&server.clients).await?);
        let request = format!(
            "GET {path} HTTP/1.1\r\nhost: localhost\r\nconnection: upgrade\r\nupgrade: websocket\r\nsec-websocket-version: 13\r\nsec-websocket-key: AAAAAAAAAAAAAAAAAAAAAA==\r\n{headers}\r\n"
        );
        stream.write_all(request.as_bytes()).await?;
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            ensure!(timeout(WAIT_TIMEOUT, stream.read_line(&mut head)).await?? > 0);
        }
        ensure!(head.starts_with("HTTP/1.1 101"), "{head}");
        let head = head.to_lowercase();
        Ok(Self { stream, head })
    }

    async fn pusher(server: &Dev, headers: &str) -> Result<Self> {
        let mut client = Self::open(server, &format!("/app/{KEY}"), headers).await?;
        client.message().await?;
        Ok(client)
    }

    fn compresses(&self) -> bool {
        self.head.contains("sec-websocket-extensions")
    }

    /// Sends a compressed text message. Its mask is zero.
    async fn send(&mut self, text: &str) -> Result<()> {
        let mut encoder = DeflateEncoder::new(Vec::new(), Compression::default());
        encoder.write_all(text.as_bytes())?;
        encoder.flush()?;
        let payload = encoder.get_ref().strip_suffix(FLUSH).context("a flush")?;
        let length = u16::try_from(payload.len())?.to_be_bytes();
        let frame = [&[0xc1, 0x80 | 126], &length[..], &[0; 4], payload].concat();
        Ok(self.stream.write_all(&frame).await?)
    }

    async fn subscribe(&mut self, channel: &str) -> Result<()> {
        let command = json!({ "event": "pusher:subscribe", "data": { "channel": channel } });
        self.send(&command.to_string()).await?;
        let (_, answer) = self.message().await?;
        ensure!(answer["event"] == "pusher_internal:subscription_succeeded");
        Ok(())
    }

    async fn frame(&mut self) -> Result<(FrameHeader, Vec<u8>)> {
        let mut bytes = Vec::new();
        loop {
            bytes.push(timeout(WAIT_TIMEOUT, self.stream.read_u8()).await??);
            if let Some((header, length)) = FrameHeader::parse(&mut Cursor::new(&bytes))? {
                let mut payload = vec![0; length as usize];
                timeout(WAIT_TIMEOUT, self.stream.read_exact(&mut payload)).await??;
                return Ok((header, payload));
            }
        }
    }

    /// Whether the next message is compressed, and its JSON.
    async fn message(&mut self) -> Result<(bool, Value)> {
        let (header, payload) = self.frame().await?;
        if !header.rsv1 {
            return Ok((false, serde_json::from_slice(&payload)?));
        }
        let mut decoder = DeflateDecoder::new(Vec::new());
        decoder.write_all(&[&payload[..], FLUSH].concat())?;
        decoder.flush()?;
        Ok((true, serde_json::from_slice(decoder.get_ref())?))
    }

    /// The code of the close frame, which may follow an error event.
    async fn close_code(&mut self) -> Result<u16> {
        loop {
            let (header, payload) = self.frame().await?;
            if let (8, [high, low, ..]) = (u8::from(header.opcode), &payload[..]) {
                return Ok(u16::from_be_bytes([*high, *low]));
            }
        }
    }
}

#[tokio::test]
async fn compression_is_off_by_default() -> Result<()> {
    let server = Dev::start().await?;
    let mut client = Client::pusher(&server, OFFER).await?;
    assert!(!client.compresses(), "{}", client.head);
    client.send("{}").await?;
    assert_eq!(client.close_code().await?, 1002);
    Ok(())
}

#[tokio::test]
async fn declined_offers_get_no_header_and_are_counted() -> Result<()> {
    let server = Dev::start_with(["--compression"]).await?;
    let safari = format!("{OFFER}user-agent: Mozilla/5.0 Version/15.1 Safari/605.1.15\r\n");
    let small_window = OFFER.replace("client_max_window_bits", "server_max_window_bits=10");
    for (headers, result) in [
        ("", "not_offered"),
        (&safari, "faulty_browser"),
        (&small_window, "unsupported_parameters"),
        (&format!("{small_window}{OFFER}"), "accepted"),
    ] {
        let client = Client::pusher(&server, headers).await?;
        assert_eq!(client.compresses(), result == "accepted", "{}", client.head);
        assert_eq!(metric(&server, HANDSHAKES, &[result]).await?, 1.0);
    }
    Ok(())
}

#[tokio::test]
async fn cached_publication_is_compressed() -> Result<()> {
    let server = Dev::start_with(["--compression"]).await?;
    let data = "cached ".repeat(1_000);
    publish(&server, "cache-a", "e", &data).await?;
    let mut client = Client::pusher(&server, OFFER).await?;
    client.subscribe("cache-a").await?;
    let (is_compressed, event) = client.message().await?;
    assert_eq!((is_compressed, &event["data"]), (true, &json!(data)));
    Ok(())
}

#[tokio::test]
async fn message_that_inflates_beyond_the_limit_ends_only_its_connection() -> Result<()> {
    let server = Dev::start_with(["--compression"]).await?;
    let mut other = Client::pusher(&server, OFFER).await?;
    let mut client = Client::pusher(&server, OFFER).await?;
    let ping = |bytes: usize| {
        let command = r#"{"event":"pusher:ping"}"#;
        command.to_owned() + &" ".repeat(bytes - command.len())
    };
    client.send(&ping(65_536)).await?;
    assert_eq!(client.message().await?.1["event"], "pusher:pong");
    client.send(&ping(65_537)).await?;
    assert_eq!(client.close_code().await?, 1009);
    let limited = "dunlin_rate_limit_triggered_total";
    assert_eq!(metric(&server, limited, &["message_size"]).await?, 1.0);
    other.subscribe("news").await
}

#[tokio::test]
async fn mastodon_is_compressed_in_both_directions() -> Result<()> {
    let instance = Instance::start().await?;
    let server = instance.serve(&[("DUNLIN_COMPRESSION", "true")]).await?;
    let path = "/api/v1/streaming?access_token=bench-1";
    let mut client = Client::open(&server, path, OFFER).await?;
    let subscribe = r#"{"type":"subscribe","stream":"user"}"#;
    client.send(subscribe).await?;
    listened(&instance.redis, "1").await;
    let payload = json!({ "content": "<p>A status</p>".repeat(100) });
    let update = json!({ "event": "update", "payload": payload }).to_string();
    instance.redis.ask(&["PUBLISH", "timeline:1", &update])?;
    let (is_compressed, event) = client.message().await?;
    assert!(is_compressed, "{event}");
    assert_eq!(event["payload"], payload.to_string());
    eventually("the saved bytes are counted", async || {
        (metric(&server, SAVED, &["sent"]).await.ok()? > 1_000.0).then_some(())
    })
    .await;
    Ok(())
}

#[tokio::test]
async fn real_clients_work_over_both_versions_of_tls_with_and_without_compression() -> Result<()> {
    let app =
        "[[apps]]\nid = 'app-id'\nkey = 'app-key'\nsecret = 'app-secret'\nclient_events = true";
    let certificate = Certificate::new()?;
    let tls = certificate.arguments()?;
    let tls = tls.each_ref().map(String::as_str);
    let plain = Dev::start_configured(app, &tls).await?;
    let compressing = Dev::start_configured(app, &[&tls[..], &["--compression"]].concat()).await?;
    let url = |server: &Dev| server.clients.replace("127.0.0.1", "https://localhost");
    let places = [
        ("DUNLIN_URL", url(&plain)),
        ("DUNLIN_COMPRESSING_URL", url(&compressing)),
        ("NODE_EXTRA_CA_CERTS", tls[1].to_owned()),
    ];
    let log = || plain.log() + &compressing.log();
    run_node_test("wire.test.mjs", &places, log).await?;
    for direction in ["sent", "received"] {
        assert!(metric(&compressing, SAVED, &[direction]).await? > 0.0);
        assert_eq!(metric(&plain, SAVED, &[direction]).await?, 0.0);
    }
    Ok(())
}
