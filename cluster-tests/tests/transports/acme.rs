//! `dunlin server --acme` orders, stores and renews its certificate, and names the cause of a
//! failure. Each server gets a directory on a loopback address, so that no public authority is used.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, Result};
use cluster_tests::authority::Authority;
use cluster_tests::certificate::Certificate;
use cluster_tests::client::{KEY, metric};
use cluster_tests::nats::free_address;
use cluster_tests::process::{Dev, run_command};
use cluster_tests::single::Single;
use cluster_tests::{SETTLES, WAIT_TIMEOUT, eventually, eventually_within};
use futures_util::{SinkExt, StreamExt};
use runtime::outgoing::{Tls, Verification};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::process::Command;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_tungstenite::tungstenite::Message;

use crate::observation::process_conditions::{has_subjects, status_names};

const DOMAIN: &str = "ws.dunlin.test";
const OTHER: &str = "other.dunlin.test";
const DAYS_90: u32 = 90 * 86_400;

fn command(place: &Single, domains: &str, directory: &str, ca: &Path) -> Result<Command> {
    let mut command = place.command("")?;
    command.args(["--acme", domains, "--acme-directory", directory]);
    command.arg("--acme-ca").arg(ca);
    Ok(command)
}

async fn start(place: &Single, domains: &str, authority: &Authority) -> Result<Dev> {
    let command = command(place, domains, &authority.directory, &authority.ca())?;
    Dev::start_command(command).await
}

/// A place, and an authority that finds [`DOMAIN`] there.
async fn prepare(lifetime_s: u32) -> Result<Option<(Single, Authority)>> {
    let place = Single::new()?;
    let Some(authority) = Authority::start(&place.clients, lifetime_s).await? else {
        return Ok(None);
    };
    authority.add_domain(DOMAIN).await?;
    Ok(Some((place, authority)))
}

/// Waits until the server shows a valid certificate of this authority, and returns it.
async fn served(place: &Single, domain: &str, authority: &Authority) -> CertificateDer<'static> {
    eventually_within(SETTLES, "a valid certificate", async || {
        let stream = authority.connect(&place.clients, domain, "http/1.1").await;
        Some(stream.ok()?.get_ref().1.peer_certificates()?[0].clone())
    })
    .await
}

/// Waits until an order has failed. Pebble needs several attempts for that.
async fn order_fails(server: &Dev) {
    eventually_within(SETTLES, "the order fails", async || {
        let has_failed = server.log().contains("cannot get a certificate");
        has_failed.then_some(())
    })
    .await;
}

fn mode(path: &Path) -> Result<u32> {
    Ok(fs::metadata(path)?.permissions().mode() & 0o777)
}

#[tokio::test]
async fn a_certificate_is_ordered_once_and_survives_a_crash() -> Result<()> {
    let Some((place, authority)) = prepare(DAYS_90).await? else {
        return Ok(());
    };
    authority.add_domain(OTHER).await?;
    let typed = format!("https://WS.dunlin.test./,{OTHER}");
    let mut first = command(&place, &typed, &authority.directory, &authority.ca())?;
    first.args(["--acme-email", "ops@dunlin.test"]);
    let mut server = Dev::start_command(first).await?;
    let certificate = served(&place, DOMAIN, &authority).await;
    assert_eq!(served(&place, OTHER, &authority).await, certificate);
    assert!(server.log().contains("accepts the terms of service"));
    let folder = place.data.join("acme");
    assert_eq!(mode(&folder)?, 0o700);
    for file in ["account.key", "certificate.pem"] {
        assert_eq!(mode(&folder.join(file))?, 0o600, "{file}");
    }
    let late_check = authority.connect(&place.clients, DOMAIN, "acme-tls/1");
    assert!(late_check.await.is_err(), "no proof is left");

    server.kill().await?;
    let server = start(&place, DOMAIN, &authority).await?;
    assert_eq!(served(&place, DOMAIN, &authority).await, certificate);
    eventually("the expiry is exported", async || {
        let name = "dunlin_certificate_expiry_timestamp_seconds";
        let expiry = metric(&server, name, &["use=\"client\""]).await;
        expiry.ok().filter(|expiry| *expiry > 0.0)
    })
    .await;
    assert!(status_names(&server.admin, &[]).await);
    assert!(!server.log().contains("ordering"), "{}", server.log());
    assert_eq!(authority.orders(), 1);
    Ok(())
}

#[tokio::test]
async fn a_certificate_is_renewed_while_a_websocket_stays_open() -> Result<()> {
    let Some((place, authority)) = prepare(9).await? else {
        return Ok(());
    };
    let _server = start(&place, DOMAIN, &authority).await?;
    let stream = eventually_within(SETTLES, "a handshake", async || {
        let stream = authority.connect(&place.clients, DOMAIN, "http/1.1").await;
        stream.ok()
    })
    .await;
    let first = stream.get_ref().1.peer_certificates().context("a chain")?[0].clone();
    let url = format!("wss://{DOMAIN}/app/{KEY}?protocol=7");
    let (mut client, _) = tokio_tungstenite::client_async(url, stream).await?;
    eventually_within(SETTLES, "another certificate", async || {
        (served(&place, DOMAIN, &authority).await != first).then_some(())
    })
    .await;
    let ping = Message::text(r#"{"event":"pusher:ping","data":{}}"#);
    client.send(ping).await?;
    for event in ["pusher:connection_established", "pusher:pong"] {
        let frame = timeout(WAIT_TIMEOUT, client.next()).await?;
        assert!(frame.context("a frame")??.to_text()?.contains(event));
    }
    Ok(())
}

#[tokio::test]
async fn a_certificate_is_replaced_when_the_authority_suggests_it() -> Result<()> {
    let place = Single::new()?;
    let Some(authority) = Authority::start_suggesting(&place.clients, DAYS_90).await? else {
        return Ok(());
    };
    authority.add_domain(DOMAIN).await?;
    let mut server = start(&place, DOMAIN, &authority).await?;
    let mut certificate = served(&place, DOMAIN, &authority).await;
    eventually("a suggestion", async || {
        server.log().contains("suggests a time").then_some(())
    })
    .await;
    assert_eq!(authority.orders(), 1);

    // Only the account that has ordered a certificate may name it as replaced.
    let folder = place.data.join("acme");
    for (loses_account, logged) in [(false, "replaces a certificate"), (true, "without naming")] {
        server.terminate().await?;
        let stored = fs::read_to_string(folder.join("certificate.pem"))?;
        let chain = &stored[stored.find("-----BEGIN CERTIFICATE").context("a chain")?..];
        authority.recall(chain).await?;
        if loses_account {
            fs::remove_file(folder.join("account.key"))?;
        }
        server = start(&place, DOMAIN, &authority).await?;
        certificate = eventually_within(SETTLES, "another certificate", async || {
            Some(served(&place, DOMAIN, &authority).await).filter(|next| *next != certificate)
        })
        .await;
        assert!(server.log().contains(logged), "{}", server.log());
    }
    assert_eq!(authority.orders(), 3);
    Ok(())
}

#[tokio::test]
async fn a_domain_without_dns_is_named_and_the_others_stay_served() -> Result<()> {
    let Some((place, authority)) = prepare(DAYS_90).await? else {
        return Ok(());
    };
    let mut server = start(&place, DOMAIN, &authority).await?;
    let certificate = served(&place, DOMAIN, &authority).await;
    server.terminate().await?;

    let both = format!("{DOMAIN},{OTHER}");
    let mut server = start(&place, &both, &authority).await?;
    order_fails(&server).await;
    let cause = format!("DNS has no address for {OTHER}");
    assert!(!status_names(&server.admin, &["cannot get a certificate", &cause]).await);
    assert_eq!(served(&place, DOMAIN, &authority).await, certificate);
    server.terminate().await?;

    authority.add_domain(OTHER).await?;
    let _server = start(&place, &both, &authority).await?;
    assert_ne!(served(&place, OTHER, &authority).await, certificate);
    Ok(())
}

#[tokio::test]
async fn a_closed_port_is_named() -> Result<()> {
    let Some((_, authority)) = prepare(DAYS_90).await? else {
        return Ok(());
    };
    let elsewhere = Single::new()?;
    let server = start(&elsewhere, DOMAIN, &authority).await?;
    order_fails(&server).await;
    let cause = format!("cannot connect to port 443 of {DOMAIN}");
    let texts = [&cause, "this server listens on port", "after 1 min"];
    assert!(!status_names(&server.admin, &texts).await);
    has_subjects(&server.admin, "acme_certificate_missing", 1).await;
    assert_eq!(authority.orders(), 1);
    Ok(())
}

#[tokio::test]
async fn another_server_at_the_port_is_named() -> Result<()> {
    let other = TcpListener::bind("127.0.0.1:0").await?;
    let checked = other.local_addr()?.to_string();
    let Some(authority) = Authority::start(&checked, DAYS_90).await? else {
        return Ok(());
    };
    authority.add_domain(DOMAIN).await?;
    let place = Single::new()?;
    let server = start(&place, DOMAIN, &authority).await?;
    let acceptor = acceptor(&Certificate::new()?)?;
    let answering = async {
        // Pebble checks a domain several times.
        while let Ok((stream, _)) = other.accept().await {
            let _ = acceptor.accept(stream).await;
        }
    };
    tokio::select! {
        () = order_fails(&server) => {}
        () = answering => anyhow::bail!("the other server has failed"),
    }
    assert!(!status_names(&server.admin, &["another server answers"]).await);
    Ok(())
}

#[tokio::test]
async fn the_certificate_stays_until_another_authority_has_issued_one() -> Result<()> {
    let Some((place, authority)) = prepare(DAYS_90).await? else {
        return Ok(());
    };
    let mut server = start(&place, DOMAIN, &authority).await?;
    let certificate = served(&place, DOMAIN, &authority).await;
    server.terminate().await?;

    let absent = format!("https://{}/dir", free_address()?);
    let mut server = Dev::start_command(command(&place, DOMAIN, &absent, &authority.ca())?).await?;
    assert!(status_names(&server.admin, &["cannot renew", &absent, "refused"]).await);
    assert_eq!(served(&place, DOMAIN, &authority).await, certificate);
    server.terminate().await?;

    let next = Authority::start(&place.clients, DAYS_90).await?;
    let next = next.context("Pebble")?;
    next.add_domain(DOMAIN).await?;
    let _server = start(&place, DOMAIN, &next).await?;
    assert_ne!(served(&place, DOMAIN, &next).await, certificate);
    Ok(())
}

#[tokio::test]
async fn damaged_files_are_replaced_and_a_failed_write_is_repeated() -> Result<()> {
    let Some((place, authority)) = prepare(DAYS_90).await? else {
        return Ok(());
    };
    let folder = place.data.join("acme");
    // A folder with the name of the new file makes each write fail, also for root.
    let obstacle = folder.join("certificate.pem.new");
    fs::create_dir_all(&obstacle)?;
    fs::write(folder.join("account.key"), "")?;
    fs::write(folder.join("certificate.pem"), "-----BEGIN CERTIFICATE--")?;
    fs::set_permissions(&folder, Permissions::from_mode(0o755))?;
    let server = start(&place, DOMAIN, &authority).await?;
    let certificate = served(&place, DOMAIN, &authority).await;
    assert_eq!(server.log().matches("it will be replaced").count(), 2);
    assert_eq!(mode(&folder)?, 0o700);
    assert!(status_names(&server.admin, &["cannot store", "certificate.pem"]).await);

    fs::remove_dir(obstacle)?;
    has_subjects(&server.admin, "acme_file_not_stored", 0).await;
    let stored = CertificateDer::from_pem_file(folder.join("certificate.pem"))?;
    assert_eq!(stored, certificate);
    Ok(())
}

#[tokio::test]
async fn a_server_that_could_not_order_or_store_does_not_start() -> Result<()> {
    let (place, own) = (Single::new()?, Certificate::new()?);
    let directory = format!("https://{}/dir", free_address()?);
    fs::create_dir_all(&place.data)?;
    fs::write(place.data.join("acme"), "not a folder")?;
    for (domains, ca, exit, text) in [
        (DOMAIN, "tls.crt", 74, "could not be stored"),
        (DOMAIN, "tls.key", 78, "acme_ca"),
        ("*.dunlin.test", "tls.crt", 64, "wildcard"),
    ] {
        let command = command(&place, domains, &directory, &own.folder.path(ca))?;
        let ended = run_command(command, "").await?;
        assert_eq!(ended.status.code(), Some(exit), "{ended:?}");
        assert!(ended.stderr.contains(text), "{ended:?}");
    }
    Ok(())
}

/// The TLS of a server that knows nothing of ACME.
fn acceptor(own: &Certificate) -> Result<TlsAcceptor> {
    let chain = vec![CertificateDer::from_pem_file(own.folder.path("tls.crt"))?];
    let key = PrivateKeyDer::from_pem_file(own.folder.path("tls.key"))?;
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config = rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_single_cert(chain, key)?;
    Ok(TlsAcceptor::from(Arc::new(config)))
}

/// A server whose authority is the returned listener, which has this certificate.
async fn start_with_mock(place: &Single, own: &Certificate) -> Result<(Dev, TcpListener)> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let directory = format!("https://localhost:{}/dir", listener.local_addr()?.port());
    let command = command(place, DOMAIN, &directory, &own.folder.path("tls.crt"))?;
    Ok((Dev::start_command(command).await?, listener))
}

/// Reads the head of a request, and sends the answer.
async fn answer(
    mut stream: impl AsyncReadExt + AsyncWriteExt + Unpin,
    text: &str,
) -> Result<String> {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(timeout(WAIT_TIMEOUT, stream.read_u8()).await??);
    }
    stream.write_all(text.as_bytes()).await?;
    stream.shutdown().await?;
    Ok(String::from_utf8(head)?)
}

#[tokio::test]
async fn refusals_of_the_authority_are_named_with_their_pause() -> Result<()> {
    let (place, own) = (Single::new()?, Certificate::new()?);
    let acceptor = acceptor(&own)?;
    let limited = r#"{"type":"urn:ietf:params:acme:error:rateLimited","detail":"too many"}"#;
    for (head, body, texts) in [
        (
            "429 \r\nretry-after: 7200",
            limited,
            ["rate limit", "after 120 min"],
        ),
        (
            "503 \r\nretry-after: 600",
            "<html>",
            ["status 503", "after 10 min"],
        ),
        ("200 ", "<html>", ["not an ACME directory", "after 1 min"]),
    ] {
        let (mut server, listener) = start_with_mock(&place, &own).await?;
        let (stream, _) = timeout(WAIT_TIMEOUT, listener.accept()).await??;
        let text = format!(
            "HTTP/1.1 {head}\r\ncontent-length: {}\r\n\r\n{body}",
            body.len()
        );
        answer(acceptor.accept(stream).await?, &text).await?;
        assert!(!status_names(&server.admin, &texts).await);
        server.terminate().await?;
    }
    Ok(())
}

#[tokio::test]
async fn a_silent_authority_is_named_and_delays_no_stop() -> Result<()> {
    let (place, own) = (Single::new()?, Certificate::new()?);
    let (mut server, listener) = start_with_mock(&place, &own).await?;
    let _request = timeout(WAIT_TIMEOUT, listener.accept()).await??;
    let anyone = Tls::new(Verification::None, None)?;
    let stream = TcpStream::connect(&place.clients).await?;
    assert!(anyone.connect(DOMAIN, stream).await.is_err());
    assert!(server.terminate().await?.success());

    let (server, _listener) = start_with_mock(&place, &own).await?;
    eventually_within(SETTLES, "the request ends", async || {
        server.log().contains("no answer within").then_some(())
    })
    .await;
    assert!(server.log().contains("waits for a valid certificate"));
    assert!(!status_names(&server.admin, &["no answer within"]).await);
    Ok(())
}

#[tokio::test]
async fn requests_to_the_authority_go_through_the_proxy() -> Result<()> {
    let (place, own) = (Single::new()?, Certificate::new()?);
    let (proxy, authority) = (TcpListener::bind("127.0.0.1:0").await?, free_address()?);
    let directory = format!("https://{authority}/dir");
    let mut command = command(&place, DOMAIN, &directory, &own.folder.path("tls.crt"))?;
    command.env(
        "HTTPS_PROXY",
        format!("ops:hunter2@{}", proxy.local_addr()?),
    );
    let server = Dev::start_command(command).await?;
    let (stream, _) = timeout(WAIT_TIMEOUT, proxy.accept()).await??;
    let request = answer(stream, "HTTP/1.1 403 \r\ncontent-length: 0\r\n\r\n").await?;
    assert!(request.starts_with(&format!("CONNECT {authority} ")));
    assert!(!status_names(&server.admin, &["HTTPS_PROXY", "the proxy answers 403"]).await);
    assert!(!server.log().contains("hunter2"));
    Ok(())
}

#[tokio::test]
async fn a_check_gets_the_proof_and_nothing_else() -> Result<()> {
    // The authority's own check waits here, so the order stays in progress.
    let waiting = TcpListener::bind("127.0.0.1:0").await?;
    let checked = waiting.local_addr()?.to_string();
    let Some(authority) = Authority::start(&checked, DAYS_90).await? else {
        return Ok(());
    };
    authority.add_domain(DOMAIN).await?;
    let place = Single::new()?;
    let _server = start(&place, DOMAIN, &authority).await?;
    let _check = timeout(WAIT_TIMEOUT, waiting.accept()).await??;
    let connect = async |domain: &str, protocol: &str| {
        let tls = Tls::new(Verification::None, None)?.offering(protocol);
        let stream = TcpStream::connect(&place.clients).await?;
        anyhow::Ok(tls.connect_within(WAIT_TIMEOUT, domain, stream).await?)
    };
    let mut stream = connect(DOMAIN, "acme-tls/1").await?;
    // The server may have closed the connection already.
    let _ = stream.write_all(b"GET /ready HTTP/1.0\r\n\r\n").await;
    let mut received = Vec::new();
    let _ = timeout(WAIT_TIMEOUT, stream.read_to_end(&mut received)).await?;
    assert_eq!(String::from_utf8_lossy(&received), "");
    assert!(connect(DOMAIN, "http/1.1").await.is_err());
    assert!(connect(OTHER, "acme-tls/1").await.is_err());
    Ok(())
}
