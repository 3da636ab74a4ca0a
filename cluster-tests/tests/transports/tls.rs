//! Clients and backends connect by TLS. Everything works as without it, the certificate
//! can be replaced while the server runs, and slow clients are limited as well.
#![expect(
    clippy::disallowed_methods,
    reason = "shell: signatures contain the time"
)]

mod crowds;
mod records;

use std::fs;
use std::path::PathBuf;

use anyhow::{Context, Result, bail};
use cluster_tests::certificate::{Certificate, handshake};
use cluster_tests::client::{KEY, exchange, metric, signed_query};
use cluster_tests::nats::Folder;
use cluster_tests::process::{Dev, run};
use cluster_tests::{WAIT_TIMEOUT, eventually};
use futures_util::{SinkExt, StreamExt};
use proto::time::UnixTime;
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DistinguishedName, DnType, IsCa, KeyPair,
};
use rustls::pki_types::CertificateDer;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::client::TlsStream;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;

use crate::observation::process_conditions::{has_subjects, status_names};
use crate::protocols::clients::run_node_test;

type Client = WebSocketStream<TlsStream<TcpStream>>;

async fn follow(stream: TlsStream<TcpStream>, channel: &str) -> Result<Client> {
    let url = format!("wss://localhost/app/{KEY}?protocol=7");
    let (mut client, _) = tokio_tungstenite::client_async(url, stream).await?;
    let subscribe = json!({ "event": "pusher:subscribe", "data": { "channel": channel } });
    client.send(Message::text(subscribe.to_string())).await?;
    loop {
        let frame = frame(&mut client).await?;
        if frame["event"] == "pusher_internal:subscription_succeeded" {
            return Ok(client);
        }
    }
}

async fn frame(client: &mut Client) -> Result<Value> {
    let mut message = timeout(WAIT_TIMEOUT, client.next())
        .await
        .context("no frame")?;
    if let Some(Ok(Message::Ping(_))) = message {
        message = timeout(WAIT_TIMEOUT, client.next())
            .await
            .context("no frame")?;
    }
    match message {
        Some(Ok(Message::Text(text))) => Ok(serde_json::from_str(&text)?),
        other => bail!("a frame expected: {other:?}"),
    }
}

/// Sends a request on its own connection, and returns the whole response.
async fn ask(mut stream: TlsStream<TcpStream>, request: &str) -> Result<String> {
    stream.write_all(request.as_bytes()).await?;
    let mut answer = Vec::new();
    timeout(WAIT_TIMEOUT, stream.read_to_end(&mut answer)).await??;
    Ok(String::from_utf8(answer)?)
}

async fn publish(certificate: &Certificate, server: &Dev, data: &str) -> Result<()> {
    publish_on(certificate.connect(server, "http/1.1").await?, data).await
}

async fn publish_on(stream: TlsStream<TcpStream>, data: &str) -> Result<()> {
    let path = "/apps/app-id/events";
    let body = json!({ "name": "e", "channel": "news", "data": data }).to_string();
    let query = signed_query("POST", path, &body, "app-secret", UnixTime::now());
    let length = body.len();
    let request = format!(
        "POST {path}?{query} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{body}"
    );
    let answer = ask(stream, &request).await?;
    anyhow::ensure!(answer.starts_with("HTTP/1.1 200"), "{answer}");
    Ok(())
}

/// Waits until a metric has this value.
async fn reaches(server: &Dev, name: &str, label: &str, value: u32) {
    eventually(&format!("{name} of {label} is {value}"), async || {
        (metric(server, name, &[label]).await.ok()? == f64::from(value)).then_some(())
    })
    .await;
}

/// Runs a test file of `clients/` against a server with TLS and this value of `http2`.
pub(crate) async fn node_test_over_tls(file: &str, http2: &str) -> Result<()> {
    let certificate = Certificate::new()?;
    let server = certificate.serve(&["--http2", http2]).await?;
    let [_, authority, ..] = certificate.arguments()?;
    let address = server.clients.replace("127.0.0.1", "localhost");
    let places = [
        ("DUNLIN_URL", format!("https://{address}")),
        ("NODE_EXTRA_CA_CERTS", authority),
        ("HTTP2", http2.to_owned()),
    ];
    run_node_test(file, &places, || server.log()).await
}

#[tokio::test]
async fn client_libraries_and_curl() -> Result<()> {
    node_test_over_tls("tls.test.mjs", "all").await
}

#[tokio::test]
async fn clients_and_backends_connect_by_tls() -> Result<()> {
    let certificate = Certificate::new()?;
    let server = certificate.serve(&[]).await?;
    let mut client = follow(certificate.connect(&server, "http/1.1").await?, "news").await?;
    let mut stream = certificate.connect(&server, "http/1.1").await?;
    let request = format!("GET /app/{KEY}/sse?channel=news HTTP/1.1\r\nhost: localhost\r\n\r\n");
    stream.write_all(request.as_bytes()).await?;
    let mut seen = String::new();
    let mut until = async |text: &str| -> Result<()> {
        while !seen.contains(text) {
            let mut buffer = [0; 4_096];
            let count = timeout(WAIT_TIMEOUT, stream.read(&mut buffer)).await??;
            anyhow::ensure!(count > 0, "it ended: {seen}");
            seen.push_str(std::str::from_utf8(&buffer[..count])?);
        }
        Ok(())
    };
    until("\r\n\r\n").await?;
    for number in 0..20 {
        publish(&certificate, &server, &number.to_string()).await?;
        assert_eq!(frame(&mut client).await?["data"], number.to_string());
        until(&format!("data: {number}\n")).await?;
    }
    // Clients without TLS are refused, which affects no other client.
    let plain = exchange(&server.clients, b"GET / HTTP/1.1\r\n\r\n").await?;
    assert_eq!(plain.status, 400);
    publish(&certificate, &server, "after").await?;
    assert_eq!(frame(&mut client).await?["data"], "after");
    client.close(None).await?;
    reaches(&server, "dunlin_connected_clients", "websocket", 0).await;
    Ok(())
}

#[tokio::test]
async fn the_certificate_is_replaced_while_the_server_runs() -> Result<()> {
    let mut certificate = Certificate::new()?;
    let server = certificate.serve(&[]).await?;
    let mut client = follow(certificate.connect(&server, "http/1.1").await?, "news").await?;
    let reloads =
        async |result: &str| metric(&server, "dunlin_certificate_reloads_total", &[result]).await;

    fs::write(certificate.folder.path("tls.crt"), "nonsense")?;
    eventually("the invalid certificate is reported", async || {
        (reloads("failed").await.ok()? > 0.0).then_some(())
    })
    .await;
    status_names(&server.admin, &["A renewed certificate", "tls.crt"]).await;
    publish(&certificate, &server, "as before").await?;
    assert_eq!(frame(&mut client).await?["data"], "as before");

    certificate.renew()?;
    eventually("the new certificate is used", async || {
        certificate
            .connect(&server, "http/1.1")
            .await
            .ok()
            .map(drop)
    })
    .await;
    assert!(reloads("ok").await? > 0.0);
    has_subjects(&server.admin, "client_port_certificate_rejected", 0).await;
    publish(&certificate, &server, "under the new one").await?;
    // Present clients stay connected.
    assert_eq!(frame(&mut client).await?["data"], "under the new one");
    Ok(())
}

#[tokio::test]
async fn clients_that_read_too_slowly_are_disconnected() -> Result<()> {
    let certificate = Certificate::new()?;
    let bounds = ["--outbox-bytes-max", "65536", "--outbox-age-max-s", "2"];
    let server = certificate.serve(&bounds).await?;
    let stalled = follow(certificate.connect(&server, "http/1.1").await?, "news").await?;
    let mut other = follow(certificate.connect(&server, "http/1.1").await?, "news").await?;
    let data = "x".repeat(90_000);
    for _ in 0..20 {
        publish(&certificate, &server, &data).await?;
        frame(&mut other).await?;
    }
    let cut_off = metric(&server, "dunlin_slow_consumers_total", &["disconnected"]).await?;
    assert_eq!(cut_off, 1.0);
    drop(stalled);
    Ok(())
}

#[tokio::test]
async fn certificates_that_cannot_be_used_are_refused_at_the_start() -> Result<()> {
    let certificate = Certificate::new()?;
    let [_, path, ..] = certificate.arguments()?;
    let dev = ["dev", "--listen", "127.0.0.1:0", "--admin", "127.0.0.1:0"];
    let ended = run(dev.iter().chain(&["--tls-cert", &path])).await?;
    assert_eq!(ended.status.code(), Some(78), "{ended:?}");
    assert!(ended.stderr.contains("tls_key is not"), "{ended:?}");
    let other = Certificate::new()?;
    let [.., key] = other.arguments()?;
    let arguments = ["--tls-cert", &path, "--tls-key", &key];
    let ended = run(dev.iter().chain(&arguments)).await?;
    assert_eq!(ended.status.code(), Some(78), "{ended:?}");
    assert!(ended.stderr.contains("cannot be used"), "{ended:?}");
    let arguments = ["--tls-cert", &path, "--tls-key", &path];
    let ended = run(dev.iter().chain(&arguments)).await?;
    assert_eq!(ended.status.code(), Some(78), "{ended:?}");
    assert!(
        ended.stderr.contains("could not read a private key"),
        "{ended:?}"
    );
    let locked =
        "-----BEGIN ENCRYPTED PRIVATE KEY-----\nAAAA\n-----END ENCRYPTED PRIVATE KEY-----\n";
    let locked = certificate.folder.file("locked.key", locked)?;
    let locked = locked.to_str().context("a path")?;
    let arguments = ["--tls-cert", &path, "--tls-key", locked];
    let ended = run(dev.iter().chain(&arguments)).await?;
    assert_eq!(ended.status.code(), Some(78), "{ended:?}");
    assert!(ended.stderr.contains("password"), "{ended:?}");
    Ok(())
}

/// A certificate signed by another one, and the various forms of `tls.crt` and `tls.key`.
struct Chain {
    folder: Folder,
    root: CertificateDer<'static>,
    own: String,
    between: String,
    key: String,
}

impl Chain {
    fn new() -> Result<Self> {
        let params = |name: &str| -> Result<CertificateParams> {
            let mut params = CertificateParams::new([name.to_owned()])?;
            params.distinguished_name = DistinguishedName::new();
            params.distinguished_name.push(DnType::CommonName, name);
            Ok(params)
        };
        let authority = |name: &str| -> Result<CertificateParams> {
            let mut params = params(name)?;
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
            Ok(params)
        };
        let root = CertifiedIssuer::self_signed(authority("root")?, KeyPair::generate()?)?;
        let between =
            CertifiedIssuer::signed_by(authority("between")?, KeyPair::generate()?, &root)?;
        let key = KeyPair::generate()?;
        let own = params("localhost")?.signed_by(&key, &between)?;
        Ok(Self {
            folder: Folder::new()?,
            root: root.der().clone(),
            own: own.pem(),
            between: between.pem(),
            key: key.serialize_pem(),
        })
    }

    /// Starts a server with these files, and connects a client that trusts only the root
    /// certificate.
    async fn serve(&self, certificate: &str, key: &str) -> Result<()> {
        let path = |file: PathBuf| file.to_str().map(str::to_owned).context("a path");
        let certificate = path(self.folder.file("tls.crt", certificate)?)?;
        let key = path(self.folder.file("tls.key", key)?)?;
        let server = Dev::start_with(["--tls-cert", &certificate, "--tls-key", &key]).await?;
        handshake(&server, self.root.clone(), "http/1.1").await?;
        Ok(())
    }
}

#[tokio::test]
async fn certificates_are_read_as_people_save_them() -> Result<()> {
    let chain = Chain::new()?;
    let Chain {
        own, between, key, ..
    } = &chain;
    for (what, certificate, key) in [
        ("in order", format!("{own}{between}"), key.clone()),
        ("in another order", format!("{between}{own}"), key.clone()),
        (
            "with byte-order marks and CRLF",
            format!("\u{feff}{own}{between}").replace('\n', "\r\n"),
            format!("\u{feff}{key}").replace('\n', "\r\n"),
        ),
        (
            "joined without a line end",
            format!("{}{}", own.trim_end(), between.trim_end()),
            key.trim_end().to_owned(),
        ),
        (
            "all in one file",
            format!("{key}text\n{own}{between}"),
            format!("{key}text\n{own}{between}"),
        ),
    ] {
        chain.serve(&certificate, &key).await.context(what)?;
    }
    Ok(())
}
