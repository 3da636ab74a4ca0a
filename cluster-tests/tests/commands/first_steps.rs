//! What a new user types: a first configuration file, and typical mistakes.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use anyhow::{Context, Result};
use cluster_tests::nats::Folder;
use cluster_tests::process::{
    CommandOutput, Dev, Tool, binary, command, command_of, run, run_command,
};

async fn run_in(folder: &Folder, line: &str) -> Result<CommandOutput> {
    let mut command = command(line.split(' '));
    command.current_dir(folder.path(""));
    run_command(command, "").await
}

/// The commands that a program offers in its greeting, and the running server.
async fn offered(program: &Path, path: &Path) -> Result<(Vec<String>, Tool)> {
    let mut dev = command_of(
        program,
        ["dev", "--listen", "127.0.0.1:0", "--admin", "127.0.0.1:0"],
    );
    dev.env("PATH", path)
        .current_dir(program.parent().context("a folder")?);
    let (mut server, mut commands) = (Tool::start_command(dev)?, Vec::new());
    while commands.len() < 2 {
        let line = server.line().await?;
        commands.extend(line.contains(" logs ").then(|| line.trim().to_owned()));
    }
    Ok((commands, server))
}

#[tokio::test]
async fn the_commands_of_the_greeting_work_as_printed() -> Result<()> {
    let folder = Folder::new()?;
    let (own, other) = (folder.path("Ann's $HOME"), folder.path("other"));
    std::fs::create_dir(&own)?;
    std::fs::create_dir(&other)?;
    let program = own.join("dunlin");
    std::fs::copy(binary(), &program)?;
    std::os::unix::fs::symlink("/bin/false", other.join("dunlin"))?;
    // The PATH has no such program, another one of this name, this one, or this one only in its folder.
    for path in [&folder.path(""), &other, &own, &".".into()] {
        let (commands, _server) = offered(&program, path).await?;
        assert_eq!(
            commands[0].starts_with("dunlin "),
            *path == own,
            "{commands:?}"
        );
        let in_shell = |line: &str| {
            let mut shell = command_of("/bin/sh".as_ref(), ["-c", &format!("exec {line}")]);
            shell.env("PATH", path).current_dir("/");
            shell
        };
        let mut sub = Tool::start_command(in_shell(&commands[0]))?;
        sub.note("subscribed").await?;
        let published = run_command(in_shell(&commands[1]), "").await?;
        assert!(published.status.success(), "{published:?}");
        assert_eq!(sub.line().await?, "hello");
    }
    Ok(())
}

#[tokio::test]
async fn init_writes_a_private_file_with_a_fresh_secret_and_replaces_none() -> Result<()> {
    let folder = Folder::new()?;
    let first = run_in(&folder, "init").await?.stdout;
    let second = run_in(&folder, "init other.toml").await?.stdout;
    assert_ne!(first.rsplit(':').next(), second.rsplit(':').next());
    let file = folder.path("dunlin.toml");
    assert_eq!(file.metadata()?.permissions().mode() & 0o777, 0o600);

    let text = std::fs::read_to_string(&file)?;
    let again = run_in(&folder, "init").await?;
    assert_eq!((again.status.code(), again.stdout.as_str()), (Some(74), ""));
    assert_eq!(std::fs::read_to_string(&file)?, text);

    // The settings in its comments are valid where they stand.
    let replaced = |line: &&str| line.starts_with("listen") || line.starts_with("trusted_proxies");
    let lines = text.lines().filter(|line| !replaced(line));
    let settings = lines.filter(|line| line.contains(" = ") || line.ends_with(']'));
    let settings = Vec::from_iter(settings.map(|line| line.trim_start_matches("# ")));
    folder.file("all.toml", &settings.join("\n"))?;
    let printed = run_in(&folder, "config server --config all.toml").await?;
    assert!(
        printed.stdout.contains("revocable_for_s = 3600"),
        "{printed:?}"
    );
    Ok(())
}

#[tokio::test]
async fn the_app_that_init_prints_works_in_all_commands() -> Result<()> {
    let folder = Folder::new()?;
    let printed = run_in(&folder, "init").await?.stdout;
    let app = printed.trim().strip_prefix("export DUNLIN_APP=");
    let app = app.context("a line for the shell")?;
    let line = "server --config dunlin.toml --listen 127.0.0.1:0 --admin 127.0.0.1:0";
    let mut server = command(line.split(' '));
    server.current_dir(folder.path(""));
    let server = Dev::start_command(server).await?;
    let target = ["--app", app, "--url", &server.url()];

    let messages = ["two words", "two\nlines", "-7"];
    for message in messages {
        let publish = command(["pub", "news", message].iter().chain(&target));
        let published = run_command(publish, "").await?;
        assert!(published.status.success(), "{published:?}");
    }
    let history = run(["history", "news", "--json"].iter().chain(&target)).await?;
    let data = |line| Ok(serde_json::from_str::<serde_json::Value>(line)?["data"].take());
    let received: Result<Vec<_>> = history.stdout.lines().map(data).collect();
    assert_eq!(received?, messages);

    let large = "x".repeat(110_000);
    let refused = run(["pub", "news", &large].iter().chain(&target)).await?;
    assert_eq!(refused.status.code(), Some(65), "{refused:?}");

    for line in ["inspect channel news", "jobs"] {
        let shown = run(line
            .split(' ')
            .chain(["--app", app, "--admin", &server.admin]))
        .await?;
        assert!(shown.status.success(), "{shown:?}");
    }
    Ok(())
}

#[tokio::test]
async fn a_tool_at_the_admin_address_is_sent_to_the_client_address() -> Result<()> {
    let server = Dev::start().await?;
    for line in ["pub news hello", "sub news", "history news", "channels"] {
        let refused = run(line.split(' ').chain(["--url", &server.admin])).await?;
        assert!(
            refused.stderr.contains("use the client address"),
            "{refused:?}"
        );
    }
    Ok(())
}

#[tokio::test]
async fn a_mistake_on_the_command_line_gets_its_remedy() -> Result<()> {
    for (line, remedy) in [
        ("dev --port 23000", "`--listen IP:PORT`"),
        ("config server --host=127.0.0.1", "`--listen IP:PORT`"),
        ("node --port 23000", "`--quic IP:PORT`"),
        ("sub news --port 23000", "`--url http://HOST:PORT`"),
        ("inspect errors --port 23000", "`--admin HOST:PORT`"),
        ("dev --log debug", "RUST_LOG=debug"),
        ("server --log-level debug", "RUST_LOG=debug"),
        ("pub news hello world", "in quotes"),
        ("server dunlin.toml", "`--config FILE`"),
        ("server -c dunlin.toml", "`--config FILE`"),
        ("pub news hello --config dunlin.toml", "DUNLIN_APP"),
        ("start", "`dunlin server` for production"),
        ("ban 42", "`dunlin revoke USER --block"),
        ("disonnect 42", "'disconnect'"),
        ("disown", "unrecognized subcommand"),
    ] {
        let refused = run(line.split(' ')).await?;
        assert_eq!(refused.status.code(), Some(64), "{line}");
        assert!(refused.stderr.contains(remedy), "{refused:?}");
        assert!(!refused.stderr.contains("disown-replicas"), "{refused:?}");
    }
    Ok(())
}

#[tokio::test]
async fn help_begins_with_the_usual_flags_and_ends_with_examples() -> Result<()> {
    for (server, usual, rare) in [
        ("server", "--acme <", "--outbox-bytes-max"),
        ("gateway", "--listen", "--bus-creds"),
        ("node", "--join", "--bus-creds"),
    ] {
        let help = run([server, "-h"]).await?.stdout;
        let places = ["\nBasics:", usual, rare, "\nExamples:"].map(|part| help.find(part));
        assert!(places[0].is_some() && places.is_sorted(), "{help}");
    }
    Ok(())
}

#[tokio::test]
async fn a_command_that_falls_back_on_a_default_names_the_flag() -> Result<()> {
    let server = Dev::start_with(["--app", "a:a:a,b:b:b"]).await?;
    let of_two_apps = format!("inspect user 42 --admin {}", server.admin);
    for (line, flag) in [
        ("config server", "--config"),
        ("token app --user 42", "--app"),
        (&of_two_apps, "--app"),
    ] {
        let ended = run(line.split(' ')).await?;
        assert!(ended.stderr.contains(flag), "{ended:?}");
    }
    Ok(())
}
