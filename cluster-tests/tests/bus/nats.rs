//! The NATS bus on real servers: it behaves as a bus must, connects in all documented
//! ways, never blocks callers while it is unavailable, and works with the permissions of
//! docs/operating/bus.md.
#![expect(
    clippy::disallowed_methods,
    reason = "tests measure that calls do not block"
)]

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, Once};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use bytes::Bytes;
use cluster_tests::bar::promised;
use cluster_tests::client::{Pusher, get, metric_at, publish};
use cluster_tests::cluster::Cluster;
use cluster_tests::nats::{self, Folder, NatsServer};
use cluster_tests::{WAIT_TIMEOUT, eventually, pace, repository};
use nkeys::KeyPair;
use proto::subject::Subject;
use runtime::{Bus, BusHandle, NatsBus, NatsOptions, Subscription, conformance};
use serde_json::{Value, json};
use tokio::time::timeout;
use tracing_subscriber::Layer;
use tracing_subscriber::filter::dynamic_filter_fn;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;

/// Longest time for a call that must not block.
const AT_ONCE: Duration = Duration::from_millis(200);

pub(crate) fn options(servers: &str) -> NatsOptions {
    NatsOptions {
        servers: servers.to_owned(),
        name: "test".into(),
        ..NatsOptions::default()
    }
}

fn subject(address: &str) -> Subject {
    let text = format!("dunlin.c.{address}");
    text.parse().expect("a valid subject")
}

async fn connected(bus: &NatsBus) {
    eventually("the bus is connected", || async {
        bus.stats().connected.then_some(())
    })
    .await;
}

async fn reach(options: NatsOptions) -> Result<Arc<NatsBus>> {
    let bus = NatsBus::connect(options).await?;
    connected(&bus).await;
    Ok(bus)
}

/// Publishes until it arrives.
async fn flows(bus: &NatsBus, to: &Subject, subscription: &mut Subscription, text: &'static str) {
    let flows = async {
        loop {
            assert_eq!(bus.publish(to, Bytes::from_static(text.as_bytes())), Ok(()));
            let next = timeout(Duration::from_millis(50), subscription.next()).await;
            if next.is_ok_and(|payload| payload.is_some_and(|payload| payload == text)) {
                return;
            }
        }
    };
    timeout(WAIT_TIMEOUT, flows).await.expect("messages flow");
}

/// Everything that the test logs. Tests that read it run on one thread.
#[derive(Clone, Default)]
struct Log(Arc<Mutex<Vec<u8>>>);

thread_local! {
    static LOG: RefCell<Option<Log>> = const { RefCell::new(None) };
}

impl Log {
    fn new() -> Self {
        static INSTALL: Once = Once::new();
        // One subscriber for all threads. With one per thread, the first log line of a
        // thread without a subscriber would disable that line for all threads.
        INSTALL.call_once(|| {
            let layer = tracing_subscriber::fmt::layer()
                .with_ansi(false)
                .with_writer(|| LOG.with_borrow(Clone::clone).unwrap_or_default())
                .with_filter(dynamic_filter_fn(|_, _| LOG.with_borrow(Option::is_some)));
            tracing_subscriber::registry().with(layer).init();
        });
        let log = Self::default();
        LOG.set(Some(log.clone()));
        log
    }

    fn text(&self) -> String {
        String::from_utf8_lossy(&self.0.lock().expect("no panic")).into_owned()
    }

    /// Waits for a log line of the bus that contains these words.
    async fn line(&self, words: &[&str]) -> String {
        eventually(&format!("{words:?} in the log"), || async {
            let text = self.text();
            let mut lines = text
                .lines()
                .filter(|line| line.contains("runtime") || line.contains(" bus "));
            let line = lines.find(|line| words.iter().all(|word| line.contains(word)));
            line.map(str::to_owned)
        })
        .await
    }
}

impl Write for Log {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.lock().expect("no panic").extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

async fn conforms_on(binary: &Path) {
    // Each bus has its own server, so that no rule sees messages of another one.
    let servers = Mutex::new(Vec::new());
    conformance::check(|| async {
        let server = NatsServer::start_binary(binary, "")
            .await
            .expect("it serves");
        let bus = reach(options(&server.url())).await.expect("it connects");
        servers.lock().expect("no panic").push(server);
        bus as BusHandle
    })
    .await;
}

#[tokio::test]
async fn conforms() -> Result<()> {
    conforms_on(&nats::binary()?).await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn conforms_on_several_threads() -> Result<()> {
    conforms_on(&nats::binary()?).await;
    Ok(())
}

#[tokio::test]
async fn conforms_on_the_oldest_server_that_is_supported() {
    if let Some(binary) = nats::floor() {
        conforms_on(&binary).await;
    }
}

#[tokio::test]
async fn messages_flow_once_the_bus_is_available() -> Result<()> {
    let log = Log::new();
    let mut server = NatsServer::stopped(&nats::binary()?, "")?;
    let bus = NatsBus::connect(options(&server.url())).await?;
    let began = Instant::now();
    let to = subject("node.a");
    let mut subscription = bus.subscribe(to.clone()).await?;
    for _ in 0..100_000 {
        bus.publish(&to, Bytes::from_static(b"early"))?;
    }
    assert!(began.elapsed() < WAIT_TIMEOUT / 4, "{:?}", began.elapsed());
    assert!(!bus.stats().connected);
    assert_eq!(bus.stats().unsent, 100_000);
    let line = log.line(&["WARN", "not reached", "Connection refused"]);
    assert!(line.await.contains(&server.address()));
    server.restart().await?;
    flows(&bus, &to, &mut subscription, "at last").await;
    log.line(&["INFO", "connected to the bus"]).await;
    assert_eq!(bus.stats().reconnects, 0);
    Ok(())
}

#[tokio::test]
async fn subscriptions_work_again_after_the_server_was_killed() -> Result<()> {
    let log = Log::new();
    let mut server = NatsServer::start().await?;
    let (here, there) = (
        reach(options(&server.url())).await?,
        reach(options(&server.url())).await?,
    );
    let to = subject("node.a");
    let mut subscription = there.subscribe(to.clone()).await?;
    flows(&here, &to, &mut subscription, "before").await;

    server.kill();
    log.line(&["WARN", "the bus is away"]).await;
    eventually("the loss of the connection is noticed", || async {
        (!here.stats().connected && !there.stats().connected).then_some(())
    })
    .await;
    let unsent = here.stats().unsent;
    let mut longest = Duration::ZERO;
    for _ in 0..100_000 {
        let began = Instant::now();
        here.publish(&to, Bytes::from_static(b"meanwhile"))?;
        longest = longest.max(began.elapsed());
    }
    assert!(
        longest < promised(AT_ONCE),
        "publish waited for {longest:?}"
    );
    assert_eq!(here.stats().unsent - unsent, 100_000);
    // This includes subscriptions that are made while the server is down.
    let late = subject("node.b");
    let mut second = timeout(promised(AT_ONCE), there.subscribe(late.clone())).await??;

    server.restart().await?;
    let began = Instant::now();
    flows(&here, &to, &mut subscription, "after").await;
    flows(&here, &late, &mut second, "after").await;
    assert!(
        began.elapsed() < promised(Duration::from_secs(10)),
        "{:?}",
        began.elapsed()
    );
    assert_eq!((here.stats().reconnects, there.stats().reconnects), (1, 1));
    assert!(here.stats().connected);
    Ok(())
}

#[tokio::test]
async fn hung_server_is_given_up_without_blocking_publishers() -> Result<()> {
    let server = NatsServer::start().await?;
    let bus = reach(options(&server.url())).await?;
    let to = subject("node.a");
    let mut subscription = bus.subscribe(to.clone()).await?;
    flows(&bus, &to, &mut subscription, "before").await;
    server.pause()?;
    let hung = Instant::now();
    let filler = Bytes::from(vec![0; 512 * 1024]);
    let mut longest = Duration::ZERO;
    let hangs = async {
        while bus.stats().connected {
            let began = Instant::now();
            bus.publish(&to, filler.clone()).expect("published");
            longest = longest.max(began.elapsed());
            pace(Duration::from_millis(1)).await;
        }
    };
    timeout(WAIT_TIMEOUT, hangs)
        .await
        .context("the connection is closed")?;
    assert!(
        hung.elapsed() < promised(Duration::from_secs(10)),
        "{:?}",
        hung.elapsed()
    );
    assert!(
        longest < promised(AT_ONCE),
        "publish waited for {longest:?}"
    );
    assert!(
        bus.stats().unsent > 0,
        "the queue of unsent messages is bounded"
    );
    server.resume()?;
    flows(&bus, &to, &mut subscription, "after").await;
    Ok(())
}

#[tokio::test]
async fn dead_server_in_the_list_is_skipped() -> Result<()> {
    let dead = NatsServer::stopped(&nats::binary()?, "")?;
    let server = NatsServer::start().await?;
    let options = options(&format!("{},{}", dead.url(), server.url()));
    // From a separate task, as processes may do it.
    let bus = tokio::spawn(reach(options)).await??;
    let to = subject("node.a");
    let mut subscription = bus.subscribe(to.clone()).await?;
    flows(&bus, &to, &mut subscription, "x").await;
    Ok(())
}

#[tokio::test]
async fn passwords_in_urls_work_and_are_never_logged() -> Result<()> {
    let log = Log::new();
    let config = r#"authorization { users: [{ user: "some one", password: "s3cr3t:@/,%" }] }"#;
    let server = NatsServer::start_with(config).await?;
    let address = server.address();
    let url = format!("nats://some%20one:s3cr3t%3A%40%2F%2C%25@{address}");
    let bus = reach(options(&url)).await?;
    let to = subject("node.a");
    let mut subscription = bus.subscribe(to.clone()).await?;
    flows(&bus, &to, &mut subscription, "x").await;
    assert!(!format!("{bus:?} {:?}", options(&url)).contains("s3cr3t"));

    let wrong = NatsBus::connect(options(&format!("nats://some%20one:s3cr3ter@{address}"))).await?;
    log.line(&[
        "ERROR",
        "the server refuses the user or the password",
        &address,
    ])
    .await;
    assert!(!wrong.stats().connected);
    let text = log.text();
    assert!(
        text.contains("async_nats"),
        "messages of the library are logged"
    );
    assert!(!text.contains("s3cr3t"), "{text}");
    Ok(())
}

#[tokio::test]
async fn tokens_in_urls_work() -> Result<()> {
    let server = NatsServer::start_with("authorization { token: \"t0k3n\" }").await?;
    reach(options(&format!("nats://t0k3n@{}", server.address()))).await?;
    Ok(())
}

/// A certificate authority, with certificates for a server at 127.0.0.1 and for a client.
struct Certificates {
    folder: Folder,
    ca: PathBuf,
}

fn certificates() -> Result<Certificates> {
    use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};
    let folder = Folder::new()?;
    let ca_key = KeyPair::generate()?;
    let mut params = CertificateParams::new(Vec::new())?;
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let issuer = rcgen::CertifiedIssuer::self_signed(params, ca_key)?;
    let key = KeyPair::generate()?;
    let certificate =
        CertificateParams::new(vec!["127.0.0.1".to_owned()])?.signed_by(&key, &issuer)?;
    folder.file("server.pem", &certificate.pem())?;
    folder.file("server.key", &key.serialize_pem())?;
    let key = KeyPair::generate()?;
    let certificate = CertificateParams::new(Vec::new())?.signed_by(&key, &issuer)?;
    folder.file("client.pem", &certificate.pem())?;
    folder.file("client.key", &key.serialize_pem())?;
    let ca = folder.file("ca.pem", &issuer.pem())?;
    Ok(Certificates { folder, ca })
}

#[tokio::test]
async fn tls_trusts_the_named_ca_and_no_other() -> Result<()> {
    let log = Log::new();
    let good = certificates()?;
    let config = documented(1)?.replace("/etc/nats", &good.folder.path("").display().to_string());
    let server = NatsServer::start_with(&config).await?;
    let with_ca = |scheme: &str, ca: Option<&PathBuf>| NatsOptions {
        ca: ca.cloned(),
        ..options(&format!("{scheme}://{}", server.address()))
    };
    for scheme in ["tls", "nats"] {
        let bus = reach(with_ca(scheme, Some(&good.ca))).await?;
        let to = subject("node.a");
        let mut subscription = bus.subscribe(to.clone()).await?;
        flows(&bus, &to, &mut subscription, "x").await;
    }
    let other = certificates()?;
    let bus = NatsBus::connect(with_ca("tls", Some(&other.ca))).await?;
    log.line(&["ERROR", "TLS fails", "not signed by", &server.address()])
        .await;
    assert!(!bus.stats().connected);
    Ok(())
}

#[tokio::test]
async fn tls_is_not_given_up_for_a_server_without_it() -> Result<()> {
    let log = Log::new();
    let server = NatsServer::start().await?;
    let bus = NatsBus::connect(options(&format!("tls://me:s3cr3t@{}", server.address()))).await?;
    log.line(&["ERROR", "the server has no TLS", &server.address()])
        .await;
    assert!(!bus.stats().connected);
    Ok(())
}

/// The text as some Windows editors save it: with a byte-order mark and CRLF.
fn as_saved(text: &str) -> String {
    format!("\u{feff}{}", text.replace('\n', "\r\n"))
}

/// Copies a file the way such an editor saves it.
fn saved_elsewhere(folder: &Folder, name: &str) -> Result<PathBuf> {
    let text = std::fs::read_to_string(folder.path(name))?;
    folder.file(&format!("saved-{name}"), &as_saved(&text))
}

/// A server with TLS. `more` is added to the `tls` section.
async fn server_with_tls(folder: &Folder, more: &str) -> Result<NatsServer> {
    let config = documented(1)?.replace("/etc/nats", &folder.path("").display().to_string());
    let end = config.rfind('}').context("a section")?;
    NatsServer::start_with(&format!("{}{more}\n}}", &config[..end])).await
}

#[tokio::test]
async fn servers_that_verify_clients_and_greet_after_tls_can_be_used() -> Result<()> {
    let log = Log::new();
    let made = certificates()?;
    let verifies = format!("verify: true\nca_file: \"{}\"", made.ca.display());
    let shown = (
        made.folder.path("client.pem"),
        made.folder.path("client.key"),
    );
    let saved = (
        saved_elsewhere(&made.folder, "client.pem")?,
        saved_elsewhere(&made.folder, "client.key")?,
    );
    let ca = saved_elsewhere(&made.folder, "ca.pem")?;
    for (more, tls_first) in [
        (verifies.clone(), false),
        (format!("{verifies}\nhandshake_first: true"), true),
    ] {
        let server = server_with_tls(&made.folder, &more).await?;
        for (ca, certificate) in [(&made.ca, &shown), (&ca, &saved)] {
            let bus = reach(NatsOptions {
                ca: Some(ca.clone()),
                certificate: Some(certificate.clone()),
                tls_first,
                ..options(&server.url())
            });
            let bus = bus.await?;
            let to = subject("node.a");
            let mut subscription = bus.subscribe(to.clone()).await?;
            flows(&bus, &to, &mut subscription, "x").await;
        }
        let without = NatsOptions {
            ca: Some(ca.clone()),
            tls_first,
            ..options(&server.url())
        };
        let _without = NatsBus::connect(without).await?;
        log.line(&["ERROR", "--bus-cert", &server.address()]).await;
    }
    Ok(())
}

#[tokio::test]
async fn a_renewed_client_certificate_is_shown_at_the_next_connection() -> Result<()> {
    let (old, new) = (certificates()?, certificates()?);
    let verifies =
        |made: &Certificates| format!("verify: true\nca_file: \"{}\"", made.ca.display());
    let mut server = server_with_tls(&old.folder, &verifies(&old)).await?;
    let file = |name: &str| old.folder.path(name);
    let bus = reach(NatsOptions {
        ca: Some(old.ca.clone()),
        certificate: Some((file("client.pem"), file("client.key"))),
        ..options(&server.url())
    });
    let bus = bus.await?;
    server.kill();
    for name in [
        "server.pem",
        "server.key",
        "client.pem",
        "client.key",
        "ca.pem",
    ] {
        std::fs::copy(new.folder.path(name), file(name))?;
    }
    server.restart().await?;
    eventually("the bus is connected again", || async {
        let stats = bus.stats();
        (stats.connected && stats.reconnects == 1).then_some(())
    })
    .await;
    Ok(())
}

/// Each cause has its own message, which says what to do.
#[tokio::test]
async fn the_log_names_why_the_bus_cannot_be_used() -> Result<()> {
    let log = Log::new();
    let made = certificates()?;
    let plain = NatsServer::start().await?;
    let first = server_with_tls(&made.folder, "handshake_first: true").await?;
    let users = NatsServer::start_with("authorization { user: me, password: s3cr3t }").await?;
    let tls = server_with_tls(&made.folder, "").await?;
    let hangs = NatsServer::start().await?;
    hangs.pause()?;
    let other = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
    let stranger = other.local_addr()?.to_string();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = other.accept().await {
            let greeted = tokio::io::AsyncWriteExt::write_all(&mut stream, b"SSH-2.0-x\r\n");
            let _ = greeted.await;
        }
    });
    let by_tls_first = NatsOptions {
        tls_first: true,
        ca: Some(made.ca.clone()),
        ..NatsOptions::default()
    };
    let token = format!("nats://me@{}", users.address());
    let with_ca = NatsOptions {
        ca: Some(made.ca.clone()),
        ..NatsOptions::default()
    };
    // A label that is too long for a host name is never sent to a DNS server.
    let nowhere = format!("nats://{}.invalid", "x".repeat(64));
    let by_name = tls.url().replace("127.0.0.1", "localhost");
    let mut buses = Vec::new();
    for (url, with, words) in [
        (&nowhere, NatsOptions::default(), "does not resolve"),
        (&first.url(), NatsOptions::default(), "set bus_tls_first"),
        (&tls.url(), by_tls_first.clone(), "remove bus_tls_first"),
        (&plain.url(), by_tls_first, "has no TLS"),
        (&tls.url(), NatsOptions::default(), "--bus-ca"),
        (&by_name, with_ca, "is for other names"),
        (&users.url(), NatsOptions::default(), "without a user"),
        (&token, NatsOptions::default(), "refuses the token"),
        (&hangs.url(), NatsOptions::default(), "sends nothing"),
        (
            &format!("nats://{stranger}"),
            NatsOptions::default(),
            "not a NATS server",
        ),
    ] {
        let options = NatsOptions {
            servers: url.clone(),
            ..with
        };
        buses.push(NatsBus::connect(options).await?);
        let place = url.rsplit(['/', '@']).next().context("a place")?;
        log.line(&["the bus is not reached", place, words]).await;
    }
    assert!(!log.text().contains("s3cr3t"));
    hangs.resume()?;
    Ok(())
}

/// The user lacks permissions at first, and gets them later.
#[tokio::test]
async fn a_permission_that_is_added_by_a_reload_is_used_without_a_restart() -> Result<()> {
    let log = Log::new();
    let config = |allowed: &str| {
        format!(
            "authorization {{ users: [{{ user: u, password: p, permissions: {{ publish: {allowed}, subscribe: {allowed} }} }}] }}"
        )
    };
    let server = NatsServer::start_with(&config("\"dunlin.c.node.*\"")).await?;
    let bus = reach(options(&format!("nats://u:p@{}", server.address()))).await?;
    let (map, node) = (subject("map"), subject("node.a"));
    let mut refused = bus.subscribe(map.clone()).await?;
    let mut permitted = bus.subscribe(node.clone()).await?;
    flows(&bus, &node, &mut permitted, "before").await;
    bus.publish(&map, Bytes::from_static(b"lost"))?;
    eventually("both errors are counted", || async {
        let stats = bus.stats();
        (stats.refused == 2 && stats.hindered && stats.connected).then_some(())
    })
    .await;

    server
        .reload(&config("[\"dunlin.c.node.*\", \"dunlin.c.map\"]"))
        .await?;
    flows(&bus, &map, &mut refused, "after").await;
    flows(&bus, &node, &mut permitted, "after").await;
    for action in ["subscribing to dunlin.c.map", "publishing to dunlin.c.map"] {
        log.line(&["INFO", "the bus grants permission now", action])
            .await;
    }
    let stats = bus.stats();
    assert_eq!(
        (stats.refused, stats.hindered, stats.reconnects),
        (0, false, 0)
    );
    let text = log.text();
    assert_eq!(text.matches("refuses permissions").count(), 2, "{text}");
    assert_eq!(text.matches("grants permission now").count(), 2, "{text}");

    // A permission that is removed is noticed as well.
    server.reload(&config("\"dunlin.c.node.*\"")).await?;
    eventually("the subscription is refused", || async {
        bus.stats().hindered.then_some(())
    })
    .await;
    Ok(())
}

/// The same for whole processes: they report that they are not ready, and later become
/// ready.
#[tokio::test]
async fn processes_are_ready_once_a_reload_has_given_them_a_permission() -> Result<()> {
    let whole = format!(
        "GATEWAY_PASSWORD: \"for-gateway\"\nNODE_PASSWORD: \"for-node\"\n{}",
        documented(0)?
    );
    // Gateways publish to this subject, and nodes subscribe to it.
    let lacking = whole.replace(", \"dunlin.*.beat.gw\"] }", "] }");
    assert_ne!(whole, lacking);
    let mut cluster = Cluster::on(NatsServer::start_with(&lacking).await?, &["n1"]).await?;
    for (process, role) in [("n1", "node"), ("g1", "gateway")] {
        let address = format!("{role}:for-{role}@{}", cluster.nats.address());
        cluster.reach_bus_by(process, &address);
    }
    cluster.add_node("n1", &[]).await?;
    cluster.add_gateway("g1", &[]).await?;
    for (name, admin) in cluster.admins() {
        eventually(&format!("{name} lacks a permission"), async || {
            let ready = get(admin, "/readyz").await.ok()?;
            (ready.status == 503 && ready.body.contains("refuses permissions")).then_some(())
        })
        .await;
        let refused = metric_at(admin, "dunlin_bus_refused_subjects", &[]).await?;
        assert!(refused > 0.0, "{name}");
    }
    cluster.nats.reload(&whole).await?;
    cluster.ready().await;
    publish(cluster.gateway("g1"), "room", "e", "through").await?;
    for (name, admin) in cluster.admins() {
        let refused = metric_at(admin, "dunlin_bus_refused_subjects", &[]).await?;
        assert_eq!(refused, 0.0, "{name}");
    }
    Ok(())
}

fn base64url(bytes: &[u8]) -> String {
    const DIGITS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
    let mut text = String::new();
    for chunk in bytes.chunks(3) {
        let mut three = [0; 3];
        three[..chunk.len()].copy_from_slice(chunk);
        let bits = u32::from_be_bytes([0, three[0], three[1], three[2]]);
        for place in 0..=chunk.len() {
            let digit = (bits >> (18 - 6 * place)) & 63;
            text.push(char::from(DIGITS[digit as usize]));
        }
    }
    text
}

/// A JWT as `nsc` makes them.
fn jwt(kind: &str, subject: &KeyPair, issuer: &KeyPair, mut claims: Value) -> Result<String> {
    claims["type"] = json!(kind);
    claims["version"] = json!(2);
    let header = json!({ "typ": "JWT", "alg": "ed25519-nkey" });
    let body = json!({
        "jti": "test",
        "iat": 1_700_000_000,
        "iss": issuer.public_key(),
        "name": kind,
        "sub": subject.public_key(),
        "nats": claims,
    });
    let text = [header, body].map(|part| base64url(part.to_string().as_bytes()));
    let text = text.join(".");
    let signature = issuer.sign(text.as_bytes())?;
    Ok(format!("{text}.{}", base64url(&signature)))
}

/// The configuration of a server that authenticates users by JWT, and the account that
/// signs their tokens.
fn by_jwt() -> Result<(String, KeyPair)> {
    let (operator, account) = (KeyPair::new_operator(), KeyPair::new_account());
    let limits = json!({ "subs": -1, "data": -1, "payload": -1, "conn": -1, "leaf": -1,
        "imports": -1, "exports": -1, "wildcards": true });
    let config = format!(
        "operator: {}\nresolver: MEMORY\nresolver_preload: {{ {}: {} }}\n",
        jwt("operator", &operator, &operator, json!({}))?,
        account.public_key(),
        jwt("account", &account, &operator, json!({ "limits": limits }))?,
    );
    Ok((config, account))
}

/// Creates a user of an account. Returns its credentials file and its secret.
fn credentials(folder: &Folder, name: &str, issuer: &KeyPair) -> Result<(PathBuf, String)> {
    let user = KeyPair::new_user();
    let claims = json!({ "subs": -1, "data": -1, "payload": -1 });
    let token = jwt("user", &user, issuer, claims)?;
    let seed = user.seed()?;
    let text = format!(
        "-----BEGIN NATS USER JWT-----\n{token}\n------END NATS USER JWT------\n\n\
         -----BEGIN USER NKEY SEED-----\n{seed}\n------END USER NKEY SEED------\n"
    );
    Ok((folder.file(name, &text)?, seed))
}

#[tokio::test]
async fn credentials_files_work() -> Result<()> {
    let log = Log::new();
    let (config, account) = by_jwt()?;
    let server = NatsServer::start_with(&config).await?;
    let folder = Folder::new()?;
    let (file, seed) = credentials(&folder, "good.creds", &account)?;
    let with = |credentials| NatsOptions {
        credentials: Some(credentials),
        ..options(&server.url())
    };
    let bus = reach(with(file)).await?;
    let to = subject("node.a");
    let mut subscription = bus.subscribe(to.clone()).await?;
    flows(&bus, &to, &mut subscription, "x").await;

    let saved = saved_elsewhere(&folder, "good.creds")?;
    reach(with(saved)).await?;

    let (stranger, _) = credentials(&folder, "stranger.creds", &KeyPair::new_account())?;
    let bus = NatsBus::connect(with(stranger)).await?;
    log.line(&[
        "ERROR",
        "the server refuses the credentials file",
        &server.address(),
    ])
    .await;
    assert!(!bus.stats().connected);
    assert!(!log.text().contains(&seed));
    Ok(())
}

#[tokio::test]
async fn renewed_credentials_are_used_for_the_next_connection() -> Result<()> {
    let log = Log::new();
    let (config, account) = by_jwt()?;
    let mut server = NatsServer::start_with(&config).await?;
    let folder = Folder::new()?;
    let (file, _) = credentials(&folder, "user.creds", &KeyPair::new_account())?;
    let bus = NatsBus::connect(NatsOptions {
        credentials: Some(file),
        ..options(&server.url())
    })
    .await?;
    log.line(&["ERROR", "the server refuses the credentials file"])
        .await;
    credentials(&folder, "user.creds", &account)?;
    connected(&bus).await;

    folder.file("user.creds", "half written")?;
    server.restart().await?;
    eventually("the last valid credentials are used", || async {
        (bus.stats().reconnects == 1).then_some(())
    })
    .await;
    log.line(&["WARN", "user.creds", "its last valid content is used"])
        .await;
    Ok(())
}

#[tokio::test]
async fn a_seed_alone_is_a_credentials_file_for_servers_that_know_users_by_nkey() -> Result<()> {
    let log = Log::new();
    let user = KeyPair::new_user();
    let config = format!(
        "authorization {{ users: [{{ nkey: {} }}] }}",
        user.public_key()
    );
    let server = NatsServer::start_with(&config).await?;
    let folder = Folder::new()?;
    let seed = user.seed()?;
    let with = |credentials| NatsOptions {
        credentials: Some(credentials),
        ..options(&server.url())
    };
    reach(with(
        folder.file("user.nk", &as_saved(&format!("{seed}\n")))?,
    ))
    .await?;
    let stranger = folder.file("stranger.nk", &KeyPair::new_user().seed()?)?;
    let _stranger = NatsBus::connect(with(stranger)).await?;
    log.line(&["ERROR", "refuses the NKEY", &server.address()])
        .await;
    assert!(!log.text().contains(&seed));
    Ok(())
}

#[tokio::test]
async fn processes_reach_a_bus_with_tls_and_credentials() -> Result<()> {
    let certificates = certificates()?;
    let folder = certificates.folder.path("").display().to_string();
    let (config, account) = by_jwt()?;
    let config = config + &documented(1)?.replace("/etc/nats", &folder);
    let (file, seed) = credentials(&certificates.folder, "dunlin.creds", &account)?;
    let mut cluster = Cluster::on(NatsServer::start_with(&config).await?, &["n1"]).await?;
    let text = |path: &PathBuf| path.to_str().map(str::to_owned).context("a path");
    let (ca, file) = (text(&certificates.ca)?, text(&file)?);
    let arguments = ["--bus-ca", &ca, "--bus-creds", &file];
    cluster.add_node("n1", &arguments).await?;
    cluster.add_gateway("g1", &arguments).await?;
    cluster.ready().await;
    let gateway = cluster.gateway("g1");
    let mut client = Pusher::connect(gateway).await?;
    client.subscribe("room").await?;
    publish(gateway, "room", "e", "through").await?;
    assert_eq!(client.frame().await?["data"], "through");
    assert!(!gateway.log().contains(&seed) && !cluster.node("n1").log().contains(&seed));
    Ok(())
}

/// A configuration block of docs/operating/bus.md.
fn documented(block: usize) -> Result<String> {
    let page = std::fs::read_to_string(repository().join("docs/operating/bus.md"))?;
    let mut blocks = page
        .split("```")
        .filter_map(|text| text.strip_prefix("conf\n"));
    Ok(blocks.nth(block).context("the page has it")?.to_owned())
}

/// The subjects of a cluster, with the roles that publish and subscribe to each.
const ADDRESSES: [(&str, &[&str], &[&str]); 10] = [
    ("node.n1", &["gateway"], &["node"]),
    ("gw.g1", &["node"], &["gateway"]),
    ("inbox.g1", &["node"], &["gateway"]),
    ("beat.node", &["node"], &["gateway", "node"]),
    ("beat.gw", &["gateway"], &["node"]),
    ("map", &["node"], &["gateway"]),
    ("shared", &["node"], &["gateway"]),
    ("admin.watch", &["gateway", "node"], &["gateway", "node"]),
    ("admin.vitals", &["gateway", "node"], &["gateway", "node"]),
    ("admin.orders", &["node"], &["gateway", "node"]),
];

/// Each role may do exactly what it needs (docs/operating/bus.md).
async fn roles_are_kept_apart_by(binary: &Path) -> Result<()> {
    const ROLES: [&str; 2] = ["gateway", "node"];
    let log = Log::new();
    let config = format!(
        "GATEWAY_PASSWORD: \"for-gateway\"\nNODE_PASSWORD: \"for-node\"\n{}",
        documented(0)?
    );
    let server = NatsServer::start_binary(binary, &config).await?;
    let (mut buses, mut subscriptions) = (Vec::new(), Vec::new());
    for role in ROLES {
        let url = format!("nats://{role}:for-{role}@{}", server.address());
        let bus = reach(options(&url)).await?;
        for (address, ..) in ADDRESSES {
            subscriptions.push((role, address, bus.subscribe(subject(address)).await?));
        }
        buses.push((role, bus));
    }
    // Both roles publish everywhere, until everything that is allowed has arrived.
    // Nothing else may arrive.
    let mut received = BTreeSet::new();
    let mut all = BTreeSet::new();
    for (address, writers, readers) in ADDRESSES {
        for (writer, reader) in writers
            .iter()
            .flat_map(|w| readers.iter().map(move |r| (w, r)))
        {
            all.insert((*reader, address, Bytes::from_static(writer.as_bytes())));
        }
    }
    let began = Instant::now();
    while received != all {
        for (role, bus) in &buses {
            for (address, ..) in ADDRESSES {
                bus.publish(&subject(address), Bytes::from_static(role.as_bytes()))?;
            }
        }
        pace(Duration::from_millis(20)).await;
        for (role, address, subscription) in &mut subscriptions {
            while let Some(writer) = subscription.try_next() {
                let what = (*role, *address, writer);
                assert!(all.contains(&what), "must not arrive: {what:?}");
                received.insert(what);
            }
        }
        assert!(
            began.elapsed() < WAIT_TIMEOUT,
            "some permitted messages did not arrive: expected {all:?}, got {received:?}"
        );
    }
    // The server has refused exactly what it must. Each role has its own bus, but both
    // write to the same log.
    let mut refusals = BTreeSet::new();
    for (address, writers, readers) in ADDRESSES {
        let name = subject(address);
        if writers.len() < ROLES.len() {
            refusals.insert(format!("publishing to {name}"));
        }
        if readers.len() < ROLES.len() {
            refusals.insert(format!("subscribing to {name}"));
        }
    }
    for refusal in &refusals {
        let words = if refusal.contains(".shared") || refusal.contains(".admin.") {
            ["WARN", "refuses a permission", "docs/operating/bus.md"]
        } else {
            ["ERROR", "refuses permissions", "docs/operating/bus.md"]
        };
        log.line(&[&words[..], &[refusal]].concat()).await;
    }
    let others = "subscribing to dunlin.c.beat.node";
    assert!(
        !log.text().contains(others),
        "both roles receive node beats"
    );
    Ok(())
}

#[tokio::test]
async fn documented_users_have_only_the_permissions_of_their_role() -> Result<()> {
    roles_are_kept_apart_by(&nats::binary()?).await
}

#[tokio::test]
async fn the_documented_users_are_kept_apart_by_the_oldest_server_too() -> Result<()> {
    match nats::floor() {
        Some(binary) => roles_are_kept_apart_by(&binary).await,
        None => Ok(()),
    }
}

/// With the name of a cluster instead of the wildcard, as the page advises.
#[tokio::test]
async fn other_subjects_are_out_of_reach_for_both_roles() -> Result<()> {
    let config = format!(
        "GATEWAY_PASSWORD: \"x\"\nNODE_PASSWORD: \"x\"\n{}",
        documented(0)?.replace("dunlin.*.", "dunlin.other.")
    );
    let server = NatsServer::start_with(&config).await?;
    for role in ["gateway", "node"] {
        let bus = reach(options(&format!("nats://{role}:x@{}", server.address()))).await?;
        bus.publish(&subject("beat.gw"), Bytes::from_static(b"x"))?;
        bus.publish(&subject("map"), Bytes::from_static(b"x"))?;
        eventually("both subjects are refused", async || {
            (bus.stats().refused == 2).then_some(())
        })
        .await;
    }
    Ok(())
}
