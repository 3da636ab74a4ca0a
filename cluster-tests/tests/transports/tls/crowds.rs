//! Many clients with TLS: their files, their memory and their handshakes.

use std::cell::Cell;

use cluster_tests::client::Pusher;
use cluster_tests::cluster::Cluster;
use cluster_tests::memory::without_caches;
use cluster_tests::process::command;
use futures_util::{TryStreamExt, stream};
use rustls::version::TLS13;

use super::*;
use crate::transports::http2::open_files;

/// Connects subscribers, some at a time.
async fn crowd(certificate: &Certificate, server: &Dev, count: usize) -> Result<Vec<Client>> {
    let connect = async |_| follow(certificate.connect(server, "http/1.1").await?, "news").await;
    let connecting = stream::iter(0..count).map(connect);
    connecting.buffer_unordered(16).try_collect().await
}

/// A number from a file `status` of `/proc`.
fn status_field(status: &str, name: &str) -> Result<usize> {
    let line = status.lines().find_map(|line| line.strip_prefix(name));
    let line = line.with_context(|| format!("no {name}"))?;
    Ok(line.trim_end_matches("kB").trim().parse()?)
}

#[tokio::test]
async fn a_client_takes_one_file() -> Result<()> {
    let certificate = Certificate::new()?;
    let server = certificate.serve_with_files(512).await?;
    let before = open_files(&server)?;
    let clients = crowd(&certificate, &server, 380).await?;
    // The margin is for requests to the admin address.
    assert!(open_files(&server)? <= before + clients.len() + 8);
    Ok(())
}

#[tokio::test]
async fn an_idle_client_takes_at_most_9_kib_more_than_without_tls() -> Result<()> {
    const CLIENTS: usize = 400;
    let resident_kib = |server: &Dev| anyhow::Ok(server.usage()?.anonymous_bytes / 1_024);
    let certificate = Certificate::new()?;
    let start = async |arguments: &[String]| {
        let mut command = command(["dev", "--listen", "127.0.0.1:0", "--admin", "127.0.0.1:0"]);
        command.args(["--workers", "2"]).args(arguments);
        Dev::start_command(without_caches(command)).await
    };
    let encrypted = start(&certificate.arguments()?).await?;
    let plain = start(&[]).await?;
    let (mut with, mut without, mut differences) = (Vec::new(), Vec::new(), Vec::new());
    // The first round fills the cache of sessions.
    for _ in 0..2 {
        with.push(crowd(&certificate, &encrypted, CLIENTS).await?);
        for _ in 0..CLIENTS {
            let mut client = Pusher::connect(&plain).await?;
            client.subscribe("news").await?;
            without.push(client);
        }
        differences.push(resident_kib(&encrypted)? as f64 - resident_kib(&plain)? as f64);
    }
    let more_kib = (differences[1] - differences[0]) / CLIENTS as f64;
    println!("an idle client with TLS takes {more_kib:.1} KiB more");
    assert!(more_kib <= 9.0, "{more_kib} KiB");
    Ok(())
}

#[tokio::test]
async fn handshakes_run_on_threads_of_their_own() -> Result<()> {
    let certificate = Certificate::new()?;
    let server = certificate.serve(&["--workers", "2"]).await?;
    let wake_ups = || {
        for task in fs::read_dir(format!("/proc/{}/task", server.pid()))? {
            let status = fs::read_to_string(task?.path().join("status")).unwrap_or_default();
            if status.starts_with("Name:\thandshakes\n") {
                return status_field(&status, "voluntary_ctxt_switches:");
            }
        }
        bail!("no thread for handshakes")
    };
    certificate.connect(&server, "http/1.1").await?;
    let before = wake_ups()?;
    for _ in 0..50 {
        certificate.connect(&server, "http/1.1").await?;
    }
    assert!(wake_ups()? > before + 10);
    Ok(())
}

#[tokio::test]
async fn unfinished_handshakes_block_no_other() -> Result<()> {
    let certificate = Certificate::new()?;
    let server = certificate.serve(&["--workers", "2"]).await?;
    let mut silent = Vec::new();
    // If each kept its turn until its timeout, they would take longer than a test waits.
    for _ in 0..100 {
        let mut socket = TcpStream::connect(&server.clients).await?;
        socket.write_all(b"\x16\x03\x01\x02\x00\x01").await?;
        silent.push(socket);
    }
    crowd(&certificate, &server, 20).await.map(drop)
}

#[tokio::test]
async fn a_renewal_under_load_loses_no_message_and_no_connection() -> Result<()> {
    let old = Certificate::new()?;
    let server = old.serve(&[]).await?;
    let mut clients = crowd(&old, &server, 50).await?;
    let new = Certificate::new()?;
    let is_renewed = Cell::new(false);
    let load = async {
        let mut number = 0;
        let mut is_last = false;
        while !is_last {
            is_last = is_renewed.get();
            number += 1;
            // Each publication comes with a handshake, which must succeed with either certificate.
            let backend = match old.connect(&server, "http/1.1").await {
                Ok(backend) => backend,
                Err(error) if error.to_string().contains("invalid peer certificate") => {
                    new.connect(&server, "http/1.1").await?
                }
                Err(error) => return Err(error),
            };
            publish_on(backend, &number.to_string()).await?;
            for client in &mut clients {
                assert_eq!(frame(client).await?["data"], number.to_string());
            }
        }
        anyhow::Ok(())
    };
    let renewal = async {
        for name in ["tls.key", "tls.crt"] {
            fs::rename(new.folder.path(name), old.folder.path(name))?;
        }
        eventually("the new certificate is used", async || {
            new.connect(&server, "http/1.1").await.ok()
        })
        .await;
        is_renewed.set(true);
        anyhow::Ok(())
    };
    tokio::try_join!(load, renewal).map(drop)
}

#[tokio::test]
async fn a_drain_ends_each_connection_in_order() -> Result<()> {
    let certificate = Certificate::new()?;
    let tls = certificate.arguments()?;
    let mut arguments = vec!["--drain-window-s", "1"];
    arguments.extend(tls.iter().map(String::as_str));
    let mut cluster = Cluster::start().await?;
    cluster.add_gateway("g3", &arguments).await?;
    cluster.ready().await;
    let mut gateway = cluster.gateways.remove("g3").context("a gateway")?;
    let clients = crowd(&certificate, &gateway, 20).await?;
    let socket = TcpStream::connect(&gateway.clients).await?;
    let mut events = certificate.encrypt(socket, &TLS13).await?;
    let request = format!("GET /app/{KEY}/sse?channel=news HTTP/1.1\r\nhost: localhost\r\n\r\n");
    events.write_all(request.as_bytes()).await?;
    timeout(WAIT_TIMEOUT, events.read_u8()).await??;
    // Reading to the end fails without `close_notify`.
    let closed = clients.into_iter().map(async |mut client| {
        let mut code = None;
        while let Some(message) = timeout(WAIT_TIMEOUT, client.next()).await? {
            if let Message::Close(Some(close)) = message? {
                code = Some(u16::from(close.code));
            }
        }
        assert_eq!(code, Some(4200));
        anyhow::Ok(())
    });
    let closed = futures_util::future::try_join_all(closed);
    let (status, ..) = tokio::try_join!(gateway.terminate(), closed, ask(events, ""))?;
    assert!(status.success());
    Ok(())
}
