//! Thousands of clients that send all their commands at once, and return when they are closed.

use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use cluster_tests::certificate::Certificate;
use cluster_tests::client::{self, KEY, metric, publish};
use cluster_tests::cluster::Cluster;
use cluster_tests::memory::check_peak;
use cluster_tests::process::Dev;
use cluster_tests::verify::is_soak;
use cluster_tests::{WAIT_TIMEOUT, pace};
use futures_util::{SinkExt, StreamExt};
use rand::SeedableRng;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use serde_json::json;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::process::Command;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;

use super::scripts::{Script, hashtags};
use super::{COUNTED, DIVIDED, MIB, fill, forgotten, start};
use crate::protocols::mastodon::{Instance, STATUS, follow, passes};

/// How often a client connects at most.
const ATTEMPTS: usize = 5;
/// The round in which a further ordinary client connects.
const NEWCOMER: usize = 3;
const HTTP1: &str = "http/1.1";

trait Socket: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Socket for T {}

/// A cluster whose first gateway serves the backend.
struct Site {
    cluster: Cluster,
    histories: Vec<(String, String)>,
}

/// How clients reach the gateway of a crowd.
struct Target {
    address: String,
    certificate: Option<Certificate>,
}

impl Site {
    async fn start() -> Result<Self> {
        let cluster = start(&[]).await?;
        let histories = fill(cluster.gateway("g1"), 50).await?;
        Ok(Self { cluster, histories })
    }

    /// Starts a further gateway with this limit, and connects a client for each script to it.
    async fn survives(&mut self, scripts: &[Script], limit_mib: usize, tls: bool) -> Result<()> {
        let certificate = tls.then(Certificate::new).transpose()?;
        let mut command = limited(&self.cluster, limit_mib);
        if let Some(certificate) = &certificate {
            command.args(certificate.arguments()?);
        }
        self.cluster.add_gateway_by("g2", command).await?;
        self.cluster.ready().await;
        let gateway = self.cluster.gateway("g2");
        let target = Target::of(gateway, certificate);
        let crowd = (scripts.iter().enumerate()).map(|(at, it)| it.bytes(at, &self.histories));
        let mut ordinary = vec![target.listen().await?];
        let (crowd, backend) = (target.play_all(crowd), self.cluster.gateway("g1"));
        let serve = async move |round| {
            if round == NEWCOMER {
                ordinary.push(target.listen().await.context("a newcomer")?);
            }
            publish(backend, "room", "e", "hello").await?;
            for client in &mut ordinary {
                expect(client, "hello").await?;
            }
            Ok(())
        };
        let result = check(gateway, limit_mib, crowd, serve).await;
        self.cluster.kill_gateway("g2").await?;
        result
    }
}

/// The command for the gateway of a crowd.
fn limited(cluster: &Cluster, limit_mib: usize) -> Command {
    let limit = format!("--memory-limit={limit_mib}MiB");
    let mut command = cluster.gateway_command("g2", &[&limit, "--workers=2", "--compression"]);
    // It would send newcomers to the other gateway.
    command.env("DUNLIN_REBALANCE", "none");
    command
}

/// Serves others in rounds beside a crowd, and checks the memory of their gateway.
async fn check(
    gateway: &Dev,
    limit_mib: usize,
    crowd: impl FnOnce() -> JoinSet<()>,
    mut serve: impl AsyncFnMut(usize) -> Result<()>,
) -> Result<()> {
    let idle = gateway.usage()?.resident_bytes as usize;
    let (mut crowd, mut counted) = (crowd(), 0);
    for round in 0..if is_soak() { 20 } else { 6 } {
        pace(Duration::from_millis(500)).await;
        counted = counted.max(metric(gateway, COUNTED, &[]).await? as usize);
        serve(round).await?;
    }
    let peak = gateway.usage()?.peak_bytes as usize;
    let [counted_mib, idle_mib, peak_mib] = [counted, idle, peak].map(|bytes| bytes / MIB);
    println!("up to {counted_mib} MiB counted; resident: {idle_mib} to {peak_mib} MiB");
    ensure!(peak - idle <= DIVIDED + (limit_mib - 128) * MIB);
    if is_soak() {
        check_peak(gateway, limit_mib)?;
    }
    drop(serve);
    crowd.shutdown().await;
    forgotten(gateway).await;
    Ok(())
}

impl Target {
    fn of(gateway: &Dev, certificate: Option<Certificate>) -> Arc<Self> {
        let address = gateway.clients.clone();
        Arc::new(Self {
            address,
            certificate,
        })
    }

    async fn connect(&self, protocol: &str) -> Result<Box<dyn Socket>> {
        let socket = client::connect(&self.address).await?;
        Ok(match &self.certificate {
            Some(certificate) => Box::new(certificate.negotiate(socket, protocol).await?),
            None => Box::new(socket),
        })
    }

    /// Prepares a crowd whose clients send these bytes. One in four reads nothing.
    fn play_all<I: Iterator<Item = Vec<u8>>>(
        self: &Arc<Self>,
        crowd: I,
    ) -> impl FnOnce() -> JoinSet<()> + use<I> {
        let play = |(at, bytes)| Arc::clone(self).play(bytes, at % 4 != 3);
        let clients = Vec::from_iter(crowd.enumerate().map(play));
        || clients.into_iter().collect()
    }

    /// Connects an ordinary client.
    async fn listen(&self) -> Result<WebSocketStream<Box<dyn Socket>>> {
        let opening = async {
            let url = format!("ws://localhost/app/{KEY}?protocol=7");
            anyhow::Ok(tokio_tungstenite::client_async(url, self.connect(HTTP1).await?).await?)
        };
        let (mut socket, _) = timeout(WAIT_TIMEOUT, opening).await??;
        expect(&mut socket, "connection_established").await?;
        let subscribe = json!({ "event": "pusher:subscribe", "data": { "channel": "room" } });
        socket.send(subscribe.to_string().into()).await?;
        expect(&mut socket, "subscription_succeeded").await?;
        Ok(socket)
    }

    /// Runs one client of the crowd.
    async fn play(self: Arc<Self>, bytes: Vec<u8>, reads: bool) {
        let protocol = if bytes.starts_with(b"PRI") {
            "h2"
        } else {
            HTTP1
        };
        for _ in 0..ATTEMPTS {
            let Ok(socket) = self.connect(protocol).await else {
                continue;
            };
            let (mut input, mut output) = tokio::io::split(socket);
            let sending = async {
                output.write_all(&bytes).await?;
                output.flush().await
            };
            let reading = async {
                if !reads {
                    std::future::pending::<()>().await;
                }
                tokio::io::copy(&mut input, &mut tokio::io::sink()).await
            };
            let _ended = tokio::try_join!(sending, reading);
        }
    }
}

async fn expect(socket: &mut WebSocketStream<Box<dyn Socket>>, text: &str) -> Result<()> {
    let mut messages = socket.skip_while(|it| ready(it.as_ref().is_ok_and(Message::is_ping)));
    let next = timeout(WAIT_TIMEOUT, messages.next()).await;
    let message = (next.with_context(|| format!("no {text}"))?).context("it has ended")??;
    ensure!(message.to_text()?.contains(text), "{text}: {message:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_drawn_burst_stays_within_the_limit_and_others_are_served() -> Result<()> {
    let mut random = StdRng::seed_from_u64(cluster_tests::log_kind::seed() as u64);
    let mut site = Site::start().await?;
    let crowds: &[_] = match is_soak() {
        true => &[
            (2_000, 128, true),
            (5_000, 256, false),
            (15_000, 1_024, false),
        ],
        false => &[(1_000, 128, false)],
    };
    for &(clients, limit_mib, tls) in crowds {
        let scripts = (0..clients).filter_map(|_| Script::ALL.choose(&mut random).copied());
        site.survives(&Vec::from_iter(scripts), limit_mib, tls)
            .await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn each_burst_stays_within_the_limit_and_others_are_served() -> Result<()> {
    let (mut site, mut failed) = (Site::start().await?, Vec::new());
    let crowds: &[_] = match is_soak() {
        true => &[(4_000, false), (2_000, true)],
        false => &[(1_000, false)],
    };
    #[expect(
        clippy::disallowed_methods,
        reason = "a developer selects scripts by parts of their names"
    )]
    let wanted = std::env::var("BURSTS").unwrap_or_default();
    let is_wanted = |it: &Script| {
        wanted
            .split(' ')
            .any(|part| format!("{it:?}").contains(part))
    };
    for script in Script::ALL.into_iter().filter(is_wanted) {
        for &(clients, tls) in crowds {
            println!("{clients} clients of {script:?}, TLS: {tls}");
            if let Err(error) = site.survives(&vec![script; clients], 128, tls).await {
                failed.push(format!("{script:?}, TLS: {tls}: {error:#}"));
            }
        }
    }
    ensure!(failed.is_empty(), "{failed:#?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_burst_of_hashtags_stays_within_the_limit_and_others_are_served() -> Result<()> {
    let (mut cluster, instance) = (Cluster::empty(&["n1"]).await?, Instance::start().await?);
    let node = instance.configure(cluster.node_command("n1", &[]).await?);
    cluster.add_node_by("n1", node).await?;
    let command = instance.configure(limited(&cluster, 128));
    cluster.add_gateway_by("g2", command).await?;
    cluster.ready().await;
    let gateway = cluster.gateway("g2");
    let mut ordinary = vec![("10000", follow(gateway, 10_000, "user").await?)];
    let serve = async move |round| {
        if round == NEWCOMER {
            ordinary.push(("10001", follow(gateway, 10_001, "user").await?));
        }
        for (timeline, client) in &mut ordinary {
            assert_eq!(
                passes(&instance.redis, timeline, &[STATUS], client).await?,
                "update"
            );
        }
        Ok(())
    };
    let accounts = 0..if is_soak() { 3_000 } else { 1_000 };
    let crowd = Target::of(gateway, None).play_all(accounts.map(hashtags));
    check(gateway, 128, crowd, serve).await
}
