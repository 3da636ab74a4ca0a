//! Outgoing connections of real processes: authorities, proxies, and answers to webhooks.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context, Result};
use cluster_tests::certificate::Certificate;
use cluster_tests::client::{Pusher, get};
use cluster_tests::nats::{Folder, NatsServer, free_address};
use cluster_tests::process::{Dev, command};
use cluster_tests::receiver::{Behaviour, Receiver};
use cluster_tests::services::{Service, hand_over};
use cluster_tests::{eventually, lasts};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use runtime::{Bus, NatsBus, NatsOptions};
use rustls::pki_types::PrivatePkcs8KeyDer;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;

use crate::channels::webhooks::config;
use crate::configuration::stored_apps::admin;
use crate::protocols::mastodon::{Instance, follow, listened};

type Authority = CertifiedIssuer<'static, KeyPair>;

/// Like the result of `openssl req -x509`: self-signed, and marked as an authority.
fn self_signed(name: &str) -> Result<Authority> {
    let mut params = CertificateParams::new(["127.0.0.1".to_owned()])?;
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    Ok(CertifiedIssuer::self_signed(params, KeyPair::generate()?)?)
}

fn address(url: &str) -> &str {
    url.split('/').nth(2).unwrap_or(url)
}

/// Terminates TLS in front of a URL, and returns its own.
async fn secured(url: &str, certificate: &rcgen::Certificate, key: &KeyPair) -> Result<String> {
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let key = PrivatePkcs8KeyDer::from(key.serialize_der());
    let config = rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_single_cert(vec![certificate.der().clone()], key.into())?;
    let (acceptor, behind) = (TlsAcceptor::from(Arc::new(config)), address(url).to_owned());
    let own = serve(move |stream| {
        let (accepting, behind) = (acceptor.accept(stream), behind.clone());
        async move {
            copy_bidirectional(
                &mut accepting.await?,
                &mut TcpStream::connect(behind).await?,
            )
            .await?;
            Ok(())
        }
    });
    Ok(format!("https://{}/", own.await?))
}

#[expect(clippy::disallowed_methods, reason = "shell: a server for the test")]
async fn serve<F>(handle: impl Fn(TcpStream) -> F + Send + 'static) -> Result<String>
where
    F: Future<Output = Result<()>> + Send + 'static,
{
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?.to_string();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(handle(stream));
        }
    });
    Ok(address)
}

/// The heads of the requests that a server has received, in lower case.
type Heads = Arc<Mutex<Vec<String>>>;

/// A server that answers by the head of a request. After `200 Tunnel`, it is a tunnel to `to`.
async fn scripted(
    to: &str,
    answer: impl Fn(&str) -> &'static str + Clone + Send + 'static,
) -> Result<(String, Heads)> {
    let (heads, to) = (Heads::default(), to.to_owned());
    let seen = Arc::clone(&heads);
    let address = serve(move |stream| {
        let (seen, to, answer) = (Arc::clone(&seen), to.clone(), answer.clone());
        async move {
            let (mut stream, mut head) = (BufReader::new(stream), String::new());
            while stream.read_line(&mut head).await? > 2 {}
            let status = answer(&head);
            seen.lock()
                .expect("no holder panics")
                .push(head.to_lowercase());
            if status == "200 Tunnel" {
                stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await?;
                copy_bidirectional(&mut stream, &mut TcpStream::connect(to).await?).await?;
            } else {
                let answer =
                    format!("HTTP/1.1 {status}\r\nConnection: close\r\nContent-Length: 0\r\n\r\n");
                stream.write_all(answer.as_bytes()).await?;
                tokio::io::copy(&mut stream, &mut tokio::io::sink()).await?;
            }
            Ok(())
        }
    });
    Ok((address.await?, heads))
}

fn count(heads: &Heads, beginning: &str) -> usize {
    let heads = heads.lock().expect("no holder panics");
    heads
        .iter()
        .filter(|head| head.starts_with(beginning))
        .count()
}

/// Starts a server, and occupies the channel `room`.
async fn occupied(config: &str, variables: &[(&str, &str)]) -> Result<(Dev, Pusher, Folder)> {
    let folder = Folder::new()?;
    let mut dev = command(["dev", "--listen", "127.0.0.1:0", "--admin", "127.0.0.1:0"]);
    dev.arg("--config").arg(folder.file("dunlin.toml", config)?);
    dev.envs(variables.iter().copied());
    let server = Dev::start_command(dev).await?;
    let mut client = Pusher::connect_to(&server.clients).await?;
    client.subscribe("room").await?;
    Ok((server, client, folder))
}

async fn delivered(receiver: &Receiver) {
    receiver.expect(&["room".into()], &["occupied"]).await;
}

async fn logged(server: &Dev, words: &[&str]) {
    let has_words = |line: &str| words.iter().all(|word| line.contains(word));
    eventually(&format!("{words:?} in the log"), async || {
        server.log().lines().any(has_words).then_some(())
    })
    .await;
}

fn written(folder: &Folder, name: &str, text: &str) -> Result<String> {
    Ok(folder.file(name, text)?.display().to_string())
}

#[tokio::test]
async fn every_setting_for_authorities_counts_for_webhooks() -> Result<()> {
    let (own, private, later) = (
        self_signed("own")?,
        self_signed("private")?,
        self_signed("later")?,
    );
    let (listed, key) = (self_signed("listed")?, KeyPair::generate()?);
    let signed = CertificateParams::new(["127.0.0.1".to_owned()])?.signed_by(&key, &private)?;
    let (mut receivers, mut urls) = (Vec::new(), Vec::new());
    for (certificate, key) in [
        (own.as_ref(), own.key()),
        (&signed, &key),
        (listed.as_ref(), listed.key()),
        (later.as_ref(), later.key()),
    ] {
        let receiver = Receiver::start(Behaviour::Accepts).await?;
        urls.push(secured(&receiver.url, certificate, key).await?);
        receivers.push(receiver);
    }
    urls.push(receivers[0].url.replace("http:", "https:"));
    let (folder, directory) = (Folder::new()?, Folder::new()?);
    directory.file("listed.pem", &listed.pem())?;
    let directories = format!(
        "{}:{}",
        directory.path("").display(),
        folder.path("absent").display()
    );
    let variables = [
        ("SSL_CERT_FILE", &*written(&folder, "file", &own.pem())?),
        (
            "NODE_EXTRA_CA_CERTS",
            &written(&folder, "extra", &private.pem())?,
        ),
        ("SSL_CERT_DIR", &directories),
        ("NODE_TLS_REJECT_UNAUTHORIZED", "0"),
    ];
    let urls: Vec<&str> = urls.iter().map(String::as_str).collect();
    let (server, _client, _folder) = occupied(&config(&urls), &variables).await?;
    for receiver in &receivers[..3] {
        delivered(receiver).await;
    }
    logged(&server, &["WARN", "absent", "SSL_CERT_DIR"]).await;
    logged(
        &server,
        &["WARN", "NODE_TLS_REJECT_UNAUTHORIZED=0 has no effect"],
    )
    .await;
    logged(&server, &["e3", "self-signed", "NODE_EXTRA_CA_CERTS"]).await;
    logged(&server, &["e4", "does not use TLS at this port"]).await;
    assert_eq!(receivers[3].seen().requests, 0);

    folder.file("extra", &(private.pem() + &later.pem()))?;
    delivered(&receivers[3]).await;
    Ok(())
}

#[tokio::test]
async fn webhooks_go_through_the_proxy_of_the_environment() -> Result<()> {
    let (folder, own) = (Folder::new()?, self_signed("own")?);
    let tunnelled = Receiver::start(Behaviour::Accepts).await?;
    let (excepted, behind) = (
        Receiver::start(Behaviour::Accepts).await?,
        Receiver::start(Behaviour::Accepts).await?,
    );
    let secure = secured(&tunnelled.url, own.as_ref(), own.key()).await?;
    let allowed = format!("CONNECT {} ", address(&secure));
    // The credentials are `me:p@ss`.
    let (proxy, heads) = scripted(address(&secure), move |head| match head {
        _ if !head.contains("Proxy-Authorization: Basic bWU6cEBzcw==") => "407 No",
        _ if head.starts_with(&allowed) => "200 Tunnel",
        _ if head.starts_with("CONNECT") => "403 No",
        _ => "200 OK",
    })
    .await?;
    let forbidden = behind.url.replace("http:", "https:");
    let config = config(&[&secure, &excepted.url, &behind.url, &forbidden]);
    let trusted = written(&folder, "own", &own.pem())?;
    let secure_proxy = secured(&proxy, own.as_ref(), own.key()).await?;
    let variables = [
        ("http_proxy", &*format!("me:p%40ss@{proxy}")),
        ("HTTPS_PROXY", &secure_proxy.replace("//", "//me:p%40ss@")),
        ("NO_PROXY", address(&excepted.url)),
        ("SSL_CERT_FILE", &trusted),
    ];
    let (server, _client, _folder) = occupied(&config, &variables).await?;
    delivered(&tunnelled).await;
    delivered(&excepted).await;
    logged(&server, &["e3", "HTTPS_PROXY", "403 Forbidden"]).await;
    let forwarded = format!("post {} ", behind.url);
    eventually("a forwarded request", async || {
        (count(&heads, &forwarded) > 0).then_some(())
    })
    .await;
    assert!(count(&heads, &format!("connect {} ", address(&secure))) > 0);
    assert_eq!(count(&heads, &format!("post {} ", excepted.url)), 0);
    assert!(!server.log().contains("p%40ss"));

    let (unusable, anonymous) = (
        format!("socks5://me:hunter2@{proxy}"),
        format!("http://{proxy}"),
    );
    let variables = [("ALL_PROXY", &*unusable), ("https_proxy", &anonymous)];
    let (server, _client, _folder) = occupied(&config, &variables).await?;
    logged(&server, &["e0", "407", "USER:PASSWORD"]).await;
    logged(&server, &["e2", "ALL_PROXY cannot be used"]).await;
    assert!(!server.log().contains("hunter2"));
    assert_eq!(behind.seen().requests, 0);
    Ok(())
}

#[tokio::test]
async fn retry_after_and_redirects_are_heeded_and_no_secret_path_is_shown() -> Result<()> {
    let (receiver, heads) = scripted("", |head| {
        if head.starts_with("POST /busy") {
            "429 Busy\r\nRetry-After: 300"
        } else {
            "308 Moved\r\nLocation: /moved-here/S3CRET?S3CRET"
        }
    })
    .await?;
    let endpoints = ["busy", "in/S3CRET-1", "in/S3CRET-2"]
        .map(|path| format!("[[apps.webhooks]]\nurl = 'http://{receiver}/{path}'\n"));
    let (server, _client, _folder) = occupied(&(config(&[]) + &endpoints.concat()), &[]).await?;
    let location = format!("http://{receiver}/moved-here/***?***");
    logged(&server, &["status 308", &location]).await;
    logged(&server, &["/busy", "status 429"]).await;
    // The usual pause is one second.
    lasts(Duration::from_millis(1_500)).await;
    assert_eq!(count(&heads, "post /busy"), 1);

    let listed = admin(&server.admin, &["jobs"]).await?;
    assert!(listed.contains(&location), "{listed}");
    let metrics = get(&server.admin, "/metrics").await?.body;
    let is_masked =
        |line: &&str| line.starts_with("dunlin_jobs_waiting") && line.contains("/in/***");
    assert_eq!(metrics.lines().filter(is_masked).count(), 2);
    let apps = get(&server.admin, "/admin/apps").await?.body;
    assert!(apps.contains("/in/***"), "{apps}");
    for shown in [listed, metrics, apps, server.log()] {
        assert!(!shown.contains("S3CRET"), "{shown}");
    }
    Ok(())
}

#[tokio::test]
async fn the_bus_accepts_a_certificate_that_is_itself_trusted() -> Result<()> {
    let (folder, own) = (Folder::new()?, self_signed("own")?);
    let crt = written(&folder, "crt", &own.pem())?;
    let key = written(&folder, "key", &own.key().serialize_pem())?;
    let nats =
        NatsServer::start_with(&format!("tls {{ cert_file: {crt:?}, key_file: {key:?} }}")).await?;
    let bus = NatsBus::connect(NatsOptions {
        servers: nats.url(),
        ca: Some(crt.into()),
        ..NatsOptions::default()
    })
    .await?;
    eventually("a connection", async || bus.stats().connected.then_some(())).await;
    Ok(())
}

#[tokio::test]
async fn the_env_file_of_mastodon_names_authorities_for_postgresql_and_redis() -> Result<()> {
    let (mut instance, certificate) = (Instance::start().await?, Certificate::new()?);
    let [crt, key] = ["tls.crt", "tls.key"].map(|name| certificate.folder.path(name));
    hand_over(&key)?;
    fs::set_permissions(&key, Permissions::from_mode(0o600))?;
    let free = free_address()?;
    let (_, port) = free.split_once(':').context("a port")?;
    let redis = format!(
        "tls-port {port}\ntls-cert-file {crt:?}\ntls-key-file {key:?}\ntls-auth-clients no"
    );
    instance.redis = Service::redis(&redis).await?;
    let (crt, key) = (crt.display(), key.display());
    let settings = format!("ssl = on\nssl_cert_file = '{crt}'\nssl_key_file = '{key}'\n");
    instance
        .database
        .folder
        .file("data/postgresql.auto.conf", &settings)?;
    instance.database.restart().await?;
    let database = instance.database.url.replace("127.0.0.1", "localhost");
    let lines = [
        format!("SSL_CERT_FILE={crt}"),
        format!("NODE_EXTRA_CA_CERTS={crt}"),
        "NODE_TLS_REJECT_UNAUTHORIZED='0'".to_owned(),
    ];
    for (account, line) in lines.iter().enumerate() {
        let folder = Folder::new()?;
        let urls =
            format!("DATABASE_URL={database}?sslmode=require\nREDIS_URL=rediss://localhost:{port}");
        folder.file(".env.production", &format!("PORT=0\n{urls}\n{line}\n"))?;
        let mut mastodon = command(["mastodon", "--admin", "127.0.0.1:0"]);
        mastodon
            .current_dir(folder.path(""))
            .env_remove("SSL_CERT_FILE")
            .env_remove("NODE_EXTRA_CA_CERTS");
        let server = Dev::start_command(mastodon).await?;
        let _client = follow(&server, account, "user").await?;
        listened(&instance.redis, &account.to_string()).await;
        assert_eq!(
            server.log().contains("are not verified"),
            line.contains("UNAUTHORIZED")
        );
    }
    Ok(())
}
