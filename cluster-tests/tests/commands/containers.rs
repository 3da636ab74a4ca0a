//! Dunlin as process 1 of a container, and on a platform that assigns its port.

use anyhow::{Context, Result};
use cluster_tests::client::{EventStream, get, metric, publish};
use cluster_tests::nats::{Folder, free_address};
use cluster_tests::process::{Dev, Tool, binary, command, command_of, run_command};
use cluster_tests::{eventually, signals, skipped};
use rustix::process::Signal;
use tokio::process::Command;

const ANY_PORTS: [&str; 2] = ["--listen=127.0.0.1:0", "--admin=127.0.0.1:0"];
const MOUNT_PROC: &str = "mount -t proc proc /proc";

/// The program as process 1, after a command that mounts its `/proc`. `None`: the test is skipped.
pub(crate) async fn first_process(mount: &str) -> Option<Command> {
    let unshare = || {
        let namespaces = ["--map-root-user", "--mount", "--pid", "--kill-child"];
        let mut unshare = command_of("unshare".as_ref(), namespaces);
        unshare.args(["sh", "-c", &format!("{mount} && exec \"$0\" \"$@\"")]);
        unshare
    };
    let tried = unshare().arg("true").output().await;
    if !tried.is_ok_and(|ended| ended.status.success()) {
        skipped("tests may not mount /proc");
        return None;
    }
    let mut program = unshare();
    program.arg(binary());
    Some(program)
}

/// The process that `unshare` has started, once it handles signals.
async fn inside(unshare: u32) -> u32 {
    let read = |path: String| std::fs::read_to_string(path).ok();
    eventually("process 1 has its thread for signals", async || {
        let pid = read(format!("/proc/{unshare}/task/{unshare}/children"))?;
        let pid: u32 = pid.trim().parse().ok()?;
        let mut threads = std::fs::read_dir(format!("/proc/{pid}/task"))
            .ok()?
            .flatten();
        let name = |thread: std::fs::DirEntry| read(format!("{}/comm", thread.path().display()));
        threads
            .any(|thread| name(thread).is_some_and(|name| name == "signals\n"))
            .then_some(pid)
    })
    .await
}

#[tokio::test]
async fn tools_end_on_signals_as_process_1() -> Result<()> {
    let server = Dev::start().await?;
    let (url, admin) = (
        format!("--url={}", server.url()),
        format!("--admin={}", server.admin),
    );
    let tools: [&[&str]; 3] = [
        &["sub", "news", &url],
        &["pub", "news", &url],
        &["trace", "--channel=news", &admin],
    ];
    for (signal, status) in [(Signal::INT, 130), (Signal::TERM, 143)] {
        for arguments in tools {
            let Some(mut command) = first_process(MOUNT_PROC).await else {
                return Ok(());
            };
            command.args(arguments);
            let mut tool = Tool::start_command(command)?;
            // The end of its input would end `dunlin pub` too.
            let _input = tool.input.take();
            signals::send(inside(tool.pid()?).await, signal)?;
            let ended = tool.end().await?;
            assert_eq!(
                ended.status.code(),
                Some(status),
                "{arguments:?}: {ended:?}"
            );
        }
    }
    Ok(())
}

#[tokio::test]
async fn a_server_without_proc_serves_shows_no_zeros_and_stops_cleanly_as_process_1() -> Result<()>
{
    let Some(mut dev) =
        first_process("mount -t tmpfs none /proc && mount -t tmpfs none /sys").await
    else {
        return Ok(());
    };
    dev.arg("dev").args(ANY_PORTS);
    let mut server = Dev::start_command(dev).await?;
    let mut stream = EventStream::open(&server, "channel=news", "").await?;
    publish(&server, "news", "message", "hello").await?;
    let blocks = stream.block().await? + &stream.block().await?;
    assert!(blocks.contains("data: hello"), "{blocks}");
    let metrics = get(&server.admin, "/metrics").await?.body;
    assert!(
        !metrics.contains("process_resident_memory_bytes"),
        "{metrics}"
    );
    assert!(metric(&server, "process_start_time_seconds", &[]).await? > 0.0);
    let log = server.log();
    assert!(log.contains("limit_file=\"the machine\""), "{log}");
    assert!(log.contains("a published port does not reach"), "{log}");
    signals::send(inside(server.pid()).await, Signal::TERM)?;
    assert_eq!(server.ended().await?.code(), Some(0));
    Ok(())
}

#[tokio::test]
async fn the_port_comes_from_a_variable_only_if_listen_names_it() -> Result<()> {
    let address = free_address()?;
    let (_, port) = address.split_once(':').context("a port")?;
    let folder = Folder::new()?;
    let file = folder.file("dunlin.toml", "listen = { env = \"PORT\" }")?;
    let dev = |setting: &str, port: &str| {
        let mut dev = command(["dev", "--admin=127.0.0.1:0", setting]);
        dev.env("PORT", port);
        dev
    };
    let in_file = format!("--config={}", file.display());
    for setting in ["--listen=$PORT", "--listen=127.0.0.1:${PORT}", &in_file] {
        let mut server = Dev::start_command(dev(setting, port)).await?;
        assert_eq!(server.clients, address, "{setting}");
        server.terminate().await?;
        let refused = run_command(dev(setting, ""), "").await?;
        assert!(
            refused.stderr.contains("the variable PORT is empty"),
            "{refused:?}"
        );
    }
    let mut overridden = dev(&in_file, "");
    overridden.arg(ANY_PORTS[0]);
    Dev::start_command(overridden).await?;
    let server = Dev::start_command(dev(ANY_PORTS[0], port)).await?;
    assert_ne!(server.clients, address);
    assert!(server.log().contains("and is not used"), "{}", server.log());
    Ok(())
}

#[tokio::test]
async fn a_first_start_that_could_not_listen_is_no_crash() -> Result<()> {
    let (place, other) = (cluster_tests::single::Single::new()?, Dev::start().await?);
    let mut server = command([
        "server",
        "--app=1:k:s",
        ANY_PORTS[1],
        "--listen",
        &other.clients,
        "--data",
    ]);
    server.arg(&place.data);
    assert_eq!(run_command(server, "").await?.status.code(), Some(74));
    let mut server = place.start("").await?;
    assert!(!server.log().contains("server_crashed"), "{}", server.log());
    server.kill().await?;
    assert!(place.start("").await?.log().contains("server_crashed"));
    Ok(())
}
