//! The administration tools `inspect`, `nodes`, `certs` and `config`, and `pub` over an
//! unreliable connection.
#![expect(
    clippy::disallowed_methods,
    reason = "shell: a test is a proxy between processes"
)]

use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;

use anyhow::{Context, Result};
use cluster_tests::certificate::Certificate;
use cluster_tests::client::{get, publish};
use cluster_tests::process::{CommandOutput, Dev, Tool, command, run, run_command};
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

/// Runs `dunlin inspect`, with a token unless it is empty.
async fn inspect(arguments: &[&str], admin: &str, token: &str) -> Result<CommandOutput> {
    let mut asking = command(arguments);
    asking.env("DUNLIN_ADMIN_URL", admin);
    if !token.is_empty() {
        asking.env("DUNLIN_ADMIN_TOKEN", token);
    }
    run_command(asking, "").await
}

fn folder(name: &str) -> PathBuf {
    std::env::temp_dir().join(format!("dunlin-tools-{name}-{}", std::process::id()))
}

#[tokio::test]
async fn inspect_shows_the_state_of_a_dev_server() -> Result<()> {
    let server = Dev::start().await?;
    let ask = async |arguments: &[&str]| -> Result<String> {
        let ended = inspect(arguments, &server.admin, "").await?;
        anyhow::ensure!(ended.status.success(), "{arguments:?}: {ended:?}");
        Ok(ended.stdout)
    };
    let invalid = inspect(&["inspect", "channel", "r\u{e4}ume"], &server.admin, "").await?;
    assert_eq!(invalid.status.code(), Some(64), "{invalid:?}");
    let shards = ask(&["inspect", "shards"]).await?;
    assert!(
        shards.contains("1024 shards") && shards.contains("without standby"),
        "{shards}"
    );
    let rows = shards.lines().filter(|line| line.starts_with("dev "));
    assert_eq!(rows.count(), 1, "{shards}");
    let all = ask(&["inspect", "shards", "--all"]).await?;
    assert_eq!(all.lines().count(), 1_024 + 3, "{all}");
    let shards: Value = serde_json::from_str(&ask(&["inspect", "shards", "--json"]).await?)?;
    assert_eq!(shards["shards"].as_array().context("a list")?.len(), 1_024);
    assert_eq!(shards["shards"][7]["owner"]["id"], "dev");
    assert_eq!(shards["cluster"].as_str().context("a text")?.len(), 32);

    let shard = ask(&["inspect", "shard", "7"]).await?;
    assert!(
        shard.contains("state    serves") && shard.contains("not needed"),
        "{shard}"
    );
    let none = inspect(&["inspect", "shard", "2000"], &server.admin, "").await?;
    assert!(none.stderr.contains("shards 0 to 1023"), "{none:?}");

    let nodes = ask(&["inspect", "nodes"]).await?;
    assert!(
        nodes
            .lines()
            .nth(1)
            .is_some_and(|row| row.starts_with("dev"))
    );
    assert_eq!(ask(&["nodes", "list"]).await?, nodes);
    let gateways = ask(&["inspect", "gateways"]).await?;
    assert!(gateways.starts_with("gateway"), "{gateways}");

    let quiet = ask(&["inspect", "channel", "nobody-is-here"]).await?;
    assert!(
        quiet.contains("owner    dev") && quiet.contains("no subscribers"),
        "{quiet}"
    );
    let quiet = ask(&["inspect", "channel", "quiet", "--app", "other", "--json"]).await?;
    let quiet: Value = serde_json::from_str(&quiet)?;
    assert_eq!(
        (&quiet["app"], &quiet["channel"], &quiet["state"]),
        (&"other".into(), &"quiet".into(), &Value::Null)
    );
    Ok(())
}

#[tokio::test]
async fn inspect_errors_say_what_to_try() -> Result<()> {
    // A port that was free a moment ago.
    let free = std::net::TcpListener::bind("127.0.0.1:0")?.local_addr()?;
    let address = free.to_string();
    let away = run(["inspect", "shards", "--admin", &address]).await?;
    assert_eq!(away.status.code(), Some(69), "{away:?}");
    assert!(
        away.stderr.contains(&address) && away.stderr.contains("--admin"),
        "{}",
        away.stderr
    );

    let file = folder("tokens");
    let path = file.to_str().context("a path")?;
    let token = async |scope: &str| -> Result<String> {
        let ended = run(["token", "admin", "--scope", scope, "--file", path]).await?;
        Ok(ended.stdout.trim().to_owned())
    };
    let (reader, scraper) = (token("cluster:read").await?, token("metrics:read").await?);
    let server = Dev::start_with(["--admin-token-file", path]).await?;
    std::fs::remove_file(&file)?;
    for (token, code, word) in [
        ("", 69, "DUNLIN_ADMIN_TOKEN"),
        ("dunlin_guess", 69, "DUNLIN_ADMIN_TOKEN"),
        (&scraper, 69, "cluster:read"),
        (&reader, 0, ""),
    ] {
        let ended = inspect(&["inspect", "nodes"], &server.admin, token).await?;
        assert_eq!(ended.status.code(), Some(code), "{ended:?}");
        assert!(ended.stderr.contains(word), "{}", ended.stderr);
        assert!(
            token.is_empty() || !ended.stderr.contains(token),
            "{}",
            ended.stderr
        );
    }
    // This address is the one for clients.
    let wrong = inspect(&["inspect", "nodes"], &server.url(), "").await?;
    assert_eq!(wrong.status.code(), Some(69), "{wrong:?}");
    for arguments in [
        &["inspect"][..],
        &["inspect", "channel"],
        &["inspect", "channel", "a\tb"],
        &["inspect", "shards", "--admin", "ftp://x"],
        &["nodes"],
    ] {
        let ended = run(arguments).await?;
        assert_eq!(ended.status.code(), Some(64), "{arguments:?}: {ended:?}");
    }
    Ok(())
}

#[tokio::test]
async fn certificates_are_made_once_and_renewed_when_asked() -> Result<()> {
    let dir = folder("certs");
    let path = dir.to_str().context("a path")?;
    let early = run(["certs", "node", path, "n1"]).await?;
    assert_eq!(early.status.code(), Some(74), "{early:?}");
    assert!(early.stderr.contains("certs init"), "{}", early.stderr);
    let read = |name: &str| std::fs::read_to_string(dir.join(name));
    let made = run(["certs", "init", path]).await?;
    assert!(made.status.success(), "{made:?}");
    assert!(made.stderr.contains("Do not copy"), "{}", made.stderr);
    let again = run(["certs", "init", path]).await?;
    assert_eq!(again.status.code(), Some(74), "{again:?}");
    assert!(again.stderr.contains("exists already"), "{}", again.stderr);

    let made = run(["certs", "node", path, "n1"]).await?;
    assert!(made.status.success(), "{made:?}");
    let files: Vec<&str> = made.stdout.lines().collect();
    assert!(
        files.len() == 2 && files[0].ends_with("n1.crt") && files[1].ends_with("n1.key"),
        "{files:?}"
    );
    let (certificate, key) = (read("n1.crt")?, read("n1.key")?);
    assert!(certificate.starts_with("-----BEGIN CERTIFICATE-----"));
    assert!(key.starts_with("-----BEGIN PRIVATE KEY-----"));
    for (name, mode) in [("ca.key", 0o600), ("n1.key", 0o600), ("n1.crt", 0o644)] {
        let found = std::fs::metadata(dir.join(name))?.permissions().mode() & 0o777;
        assert_eq!(found & !mode, 0, "{name}: {found:o}");
    }
    let again = run(["certs", "node", path, "n1"]).await?;
    assert_eq!(again.status.code(), Some(74), "{again:?}");
    assert!(again.stderr.contains("--renew"), "{}", again.stderr);
    assert_eq!(
        (read("n1.crt")?, read("n1.key")?),
        (certificate.clone(), key)
    );
    let renewed = run(["certs", "node", path, "n1", "--renew", "--valid-days", "1"]).await?;
    assert!(renewed.status.success(), "{renewed:?}");
    assert_ne!(read("n1.crt")?, certificate);

    for (arguments, code) in [
        (&["certs", "node", path, "ca"][..], 64),
        (&["certs", "node", path, "a-"], 64),
        (&["certs", "node", path, "a.b"], 64),
        (&["certs", "node", path, "n2", "--valid-days", "0"], 64),
    ] {
        let ended = run(arguments).await?;
        assert_eq!(ended.status.code(), Some(code), "{arguments:?}: {ended:?}");
    }
    // A key of another authority is detected before a certificate is written.
    std::fs::copy(dir.join("n1.key"), dir.join("ca.key"))?;
    let mixed = run(["certs", "node", path, "n2"]).await?;
    assert_eq!(mixed.status.code(), Some(65), "{mixed:?}");
    assert!(!dir.join("n2.crt").exists(), "nothing was made");
    let names = std::fs::read_dir(&dir)?.collect::<std::io::Result<Vec<_>>>()?;
    assert_eq!(names.len(), 4, "no other files are left: {names:?}");
    std::fs::remove_dir_all(&dir)?;
    Ok(())
}

#[tokio::test]
async fn a_shared_certificate_serves_nodes_of_any_name() -> Result<()> {
    let folder = cluster_tests::nats::Folder::new()?;
    let certs = folder.path("certs").display().to_string();
    for code in [0, 74] {
        let made = run(["certs", "shared", &certs]).await?;
        assert_eq!(made.status.code(), Some(code), "{made:?}");
    }
    for name in ["node.dunlin", "n1.node.dunlin", "shop-node-12.node.dunlin"] {
        for purpose in ["sslclient", "sslserver"] {
            let mut verify = std::process::Command::new("openssl");
            verify
                .current_dir(&certs)
                .args(["verify", "-CAfile", "ca.crt"]);
            verify.args(["-purpose", purpose, "-verify_hostname", name, "tls.crt"]);
            let verified = verify.output()?;
            assert!(verified.status.success(), "{verified:?}");
        }
    }
    Ok(())
}

#[tokio::test]
async fn config_prints_what_each_command_would_run_with() -> Result<()> {
    let file = folder("config.toml");
    let path = file.to_str().context("a path")?;
    std::fs::write(
        &file,
        "name = \"n1\"\ndata = \"/var/lib/dunlin\"\ncerts = \"/etc/dunlin\"\nzone = \"a\"\n\
         bus = \"nats://user:hunter2@bus:4222\"\n[[apps]]\nid = \"a\"\nkey = \"k\"\nsecret = \"hunter2\"\n",
    )?;
    let print = async |command_name: &str, variable: (&str, &str)| -> Result<String> {
        let mut printing = command(["config", command_name, "--config", path]);
        printing.env(variable.0, variable.1);
        let ended = run_command(printing, "").await?;
        anyhow::ensure!(ended.status.success(), "{ended:?}");
        anyhow::ensure!(!ended.stdout.contains("hunter2"), "{}", ended.stdout);
        Ok(ended.stdout)
    };
    let dev = print("dev", ("DUNLIN_LOG", "json")).await?;
    assert!(
        dev.contains("listen = \"127.0.0.1:6001\"") && !dev.contains("bus ="),
        "{dev}"
    );
    let gateway = print("gateway", ("DUNLIN_CLUSTER", "other")).await?;
    for line in [
        "listen = \"0.0.0.0:6001\"",
        "bus = \"nats://***@bus:4222\"",
        "cluster = \"other\"",
        "name = \"n1\"",
    ] {
        assert!(gateway.contains(line), "{line}: {gateway}");
    }
    let node = print("node", ("DUNLIN_JOIN", "a:1,b:2")).await?;
    for line in [
        "admin = \"127.0.0.1:9611\"",
        "zone = \"a\"",
        "quic_advertise = \"127.0.0.1:7601\"",
        "join = [\"a:1\", \"b:2\"]",
    ] {
        assert!(node.contains(line), "{line}: {node}");
    }
    assert!(!node.contains("[[apps]]"), "{node}");
    std::fs::remove_file(&file)?;
    for (arguments, code, word) in [
        (&["config", "node"][..], 78, "--data"),
        // A gateway without apps of its own serves those of the cluster.
        (&["config", "gateway"], 0, ""),
        (&["gateway", "--bus", "nats://u:hunter2"], 64, "--bus"),
        (&["config", "node", "--bootstrap-expect", "8"], 64, "7"),
        (&["config", "node", "--join", "a"], 64, "HOST:PORT"),
    ] {
        let ended = run(arguments).await?;
        assert_eq!(ended.status.code(), Some(code), "{arguments:?}: {ended:?}");
        assert!(
            ended.stderr.contains(word) && !ended.stderr.contains("hunter2"),
            "{}",
            ended.stderr
        );
    }
    Ok(())
}

/// Its admin address is open from the start, which distinguishes it from a broken
/// gateway.
#[tokio::test]
async fn a_gateway_without_a_cluster_keeps_running_and_reports_why_it_is_not_ready() -> Result<()> {
    let mut gateway = Dev::start_command(command([
        "gateway",
        "--app",
        "a:k:s",
        "--name",
        "g",
        "--listen",
        "127.0.0.1:0",
        "--admin",
        "127.0.0.1:0",
        "--bus",
        "nats://user:hunter2@127.0.0.1:1",
    ]))
    .await?;
    assert_eq!(get(&gateway.admin, "/livez").await?.status, 200);
    let ready = get(&gateway.admin, "/readyz").await?;
    assert_eq!(ready.status, 503);
    assert!(ready.body.starts_with("not ready: "), "{}", ready.body);
    // The port for clients is closed, because the gateway might never be able to serve
    // them.
    let came = TcpStream::connect(&gateway.clients).await;
    let refused = came.expect_err("it does not serve yet").kind();
    assert_eq!(refused, std::io::ErrorKind::ConnectionRefused);
    let status = get(&gateway.admin, "/admin/status").await?.json();
    assert_eq!(
        (&status["mode"], &status["name"], &status["bus"]),
        (
            &"gateway".into(),
            &"g".into(),
            &"nats://***@127.0.0.1:1".into()
        )
    );
    let shards = inspect(&["inspect", "shards"], &gateway.admin, "").await?;
    assert_eq!(shards.status.code(), Some(69), "{shards:?}");
    assert!(shards.stderr.contains("503"), "{}", shards.stderr);
    assert!(gateway.terminate().await?.success(), "{}", gateway.log());
    assert!(!gateway.log().contains("hunter2"), "{}", gateway.log());
    Ok(())
}

/// Other tests depend on this to give processes different clocks.
#[tokio::test]
async fn a_test_can_set_a_wrong_wall_clock() -> Result<()> {
    if cluster_tests::process::is_skipped_in_release() {
        return Ok(());
    }
    let mut late = command(["dev", "--listen", "127.0.0.1:0", "--admin", "127.0.0.1:0"]);
    late.env("DUNLIN_TEST_CLOCK_OFFSET_S", "-3600");
    let late = Dev::start_command(late).await?;
    let refused = publish(&late, "a", "e", "d").await;
    assert!(refused.is_err(), "the time in its signature is an hour off");
    Ok(())
}

/// What happens to a request.
#[derive(Debug, Clone, Copy, PartialEq)]
enum RequestOutcome {
    Passes,
    /// The connection breaks before the request reaches the server.
    RequestLost,
    /// The connection breaks after the server has answered.
    AnswerLost,
    /// A proxy answers with 504.
    Answered504,
    /// The server has no room for its idempotency key.
    KeysFull,
}

/// Starts a proxy in front of a server, and returns its address. Each request meets the
/// next of these fates; later requests all pass.
async fn unreliable_way(server: &str, fates: Vec<RequestOutcome>) -> Result<String> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?.to_string();
    let server = server.to_owned();
    tokio::spawn(async move {
        let mut fates = fates.into_iter();
        // `dunlin pub` uses one connection at a time.
        loop {
            let (client, _) = listener.accept().await?;
            serve(client, &server, &mut fates).await?;
        }
        #[expect(unreachable_code, reason = "gives the task its type")]
        anyhow::Ok(())
    });
    Ok(address)
}

/// Serves one connection until it ends or is broken.
async fn serve(
    mut client: TcpStream,
    server: &str,
    fates: &mut impl Iterator<Item = RequestOutcome>,
) -> Result<()> {
    let mut server = TcpStream::connect(server).await?;
    while let Some(request) = message(&mut client).await? {
        let fate = fates.next().unwrap_or(RequestOutcome::Passes);
        if fate == RequestOutcome::RequestLost {
            return Ok(());
        }
        if fate == RequestOutcome::KeysFull {
            let body = r#"{"error":"no room","code":"idempotency_full","status":503}"#;
            let length = body.len();
            let full = format!(
                "HTTP/1.1 503 Service Unavailable\r\ncontent-length: {length}\r\n\r\n{body}"
            );
            client.write_all(full.as_bytes()).await?;
            continue;
        }
        server.write_all(&request).await?;
        let answer = message(&mut server).await?.context("an answer")?;
        match fate {
            RequestOutcome::AnswerLost => return Ok(()),
            RequestOutcome::Answered504 => {
                let late = b"HTTP/1.1 504 Gateway Timeout\r\ncontent-length: 0\r\n\r\n";
                client.write_all(late).await?;
            }
            _ => client.write_all(&answer).await?,
        }
    }
    Ok(())
}

/// Reads a request or response with its body. Returns `None` if the other side has closed
/// the connection.
async fn message(stream: &mut TcpStream) -> Result<Option<Vec<u8>>> {
    let mut bytes = Vec::new();
    loop {
        let text = String::from_utf8_lossy(&bytes).to_lowercase();
        if let Some((head, body)) = text.split_once("\r\n\r\n") {
            let length = head
                .lines()
                .find_map(|line| line.strip_prefix("content-length: "))
                .context("a length")?;
            if body.len() >= length.parse()? {
                return Ok(Some(bytes));
            }
        }
        if stream.read_buf(&mut bytes).await? == 0 {
            return Ok(None);
        }
    }
}

/// Runs `dunlin pub lines` against a server.
async fn publish_lines(server: &Dev, arguments: &[&str], input: &[u8]) -> Result<CommandOutput> {
    let mut publishing = command(["pub", "lines", "--url", &server.url()]);
    publishing.args(arguments);
    run_command(publishing, input).await
}

#[tokio::test]
async fn pub_publishes_the_visible_text_of_a_file() -> Result<()> {
    let server = Dev::start().await?;
    let mut sub = Tool::subscribe(&server, &["lines", "--json"]).await?;
    let utf_16: Vec<u8> = "\u{feff}{\"a\":0}\r\n"
        .encode_utf16()
        .flat_map(u16::to_le_bytes)
        .collect();
    for (input, code, word) in [
        (&b"\xef\xbb\xbf{\"a\":1}\r\n{\"a\":2}"[..], 0, ""),
        (&utf_16, 65, "iconv -f UTF-16"),
        (&utf_16[2..], 65, "iconv -f UTF-16LE"),
        (
            b"caf\xe9\n{\"a\":3}\n",
            65,
            "line 1 was refused: byte 4 (0xe9)",
        ),
    ] {
        let ended = publish_lines(&server, &[], input).await?;
        assert_eq!(ended.status.code(), Some(code), "{ended:?}");
        assert!(ended.stderr.contains(word), "{ended:?}");
    }
    for a in 1..=3 {
        let message: Value = serde_json::from_str(&sub.line().await?)?;
        assert_eq!(message["data"], format!("{{\"a\":{a}}}"));
    }
    Ok(())
}

#[tokio::test]
async fn pub_reports_a_wrong_app_at_once() -> Result<()> {
    let server = Dev::start().await?;
    for (app, code, word) in [
        (" app-id:app-key:app-secret\n", 0, "white space"),
        ("app-id:app-key:hunter2", 69, "--app"),
        ("other:app-key:hunter2", 69, "--app"),
        ("app id:app-key:hunter2", 69, "--app"),
        ("app-key:hunter2", 64, "ID:KEY:SECRET"),
    ] {
        let ended = publish_lines(&server, &["--app", app], b"a\n").await?;
        assert_eq!(ended.status.code(), Some(code), "{app}: {ended:?}");
        let errors = &ended.stderr;
        assert!(
            errors.contains(word) && !errors.contains("hunter2"),
            "{errors}"
        );
        assert!(
            !errors.contains("sent again"),
            "the tool does not retry: {errors}"
        );
    }
    for (channel, app) in [
        ("private-a", "app-id:app key:hunter2"),
        ("private-a", "app-id:app-key:hunter2"),
        ("a", "app-id:app key:hunter2"),
        ("a", "app-id:other:hunter2"),
    ] {
        let ended = run(["sub", channel, "--url", &server.url(), "--app", app]).await?;
        assert_eq!(ended.status.code(), Some(69), "{app}: {ended:?}");
        let errors = &ended.stderr;
        assert!(
            !errors.contains("again") && !errors.contains("hunter2"),
            "{errors}"
        );
    }
    Ok(())
}

#[tokio::test]
async fn addresses_of_servers_are_understood_as_people_type_them() -> Result<()> {
    let server = Dev::start().await?;
    let port = server.clients.rsplit(':').next().context("a port")?;
    for (url, code) in [
        (server.clients.as_str(), 0),
        (&format!(" {}/ ", server.url()), 0),
        (port, 0),
        (&format!("ws://{}", server.clients), 0),
        (&format!("{}/app", server.url()), 64),
        (&format!("http://user:hunter2@{}", server.clients), 64),
        (&format!("https://{}", server.clients), 69),
    ] {
        let ended = run_command(command(["pub", "a", "--url", url]), "x\n").await?;
        assert_eq!(ended.status.code(), Some(code), "{url}: {ended:?}");
        let errors = &ended.stderr;
        assert!(
            !errors.contains("hunter2") && !errors.contains("sent again"),
            "{errors}"
        );
        assert!(code != 69 || errors.contains("write http://"), "{errors}");
    }
    Ok(())
}

#[tokio::test]
async fn pub_and_sub_reach_a_server_by_tls() -> Result<()> {
    let certificate = Certificate::new()?;
    let server = certificate.serve(&[]).await?;
    let port = server.clients.rsplit(':').next().context("a port")?;
    let url = format!("https://localhost:{port}");
    let tool = |arguments: &[&str]| {
        let mut tool = command(arguments);
        tool.args(["--url", &url]);
        tool.env("SSL_CERT_FILE", certificate.folder.path("tls.crt"));
        tool
    };
    for channel in ["lines", "private-lines"] {
        let mut sub = Tool::start_command(tool(&["sub", channel]))?;
        sub.note("subscribed").await?;
        let ended = run_command(tool(&["pub", channel]), "by TLS\n").await?;
        assert!(ended.status.success(), "{ended:?}");
        assert_eq!(sub.line().await?, "by TLS");
    }
    let mut stranger = tool(&["pub", "lines"]);
    let other = Certificate::new()?;
    stranger.env("SSL_CERT_FILE", other.folder.path("tls.crt"));
    let plain = format!("http://{}", server.clients);
    for (publishing, word) in [
        (stranger, "SSL_CERT_FILE"),
        (command(["pub", "lines", "--url", &plain]), "https://"),
        (
            command(["sub", "private-lines", "--url", &plain]),
            "https://",
        ),
    ] {
        let ended = run_command(publishing, "x\n").await?;
        assert_eq!(ended.status.code(), Some(69), "{ended:?}");
        assert!(ended.stderr.contains(word), "{ended:?}");
        assert!(!ended.stderr.contains("again"), "{ended:?}");
    }
    Ok(())
}

/// Answers every request with an HTML page, like a web server for single-page
/// applications.
async fn web_server() -> Result<String> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let url = format!("http://{}", listener.local_addr()?);
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            let mut head = [0; 4_096];
            let _ = client.read(&mut head).await;
            let page =
                b"HTTP/1.1 200 OK\r\ncontent-type: text/html\r\ncontent-length: 6\r\n\r\n<html>";
            let _ = client.write_all(page).await;
        }
    });
    Ok(url)
}

#[tokio::test]
async fn pub_and_sub_recognise_an_ordinary_web_server() -> Result<()> {
    let url = web_server().await?;
    for arguments in [
        ["pub", "lines", "--url", &url],
        ["sub", "lines", "--url", &url],
        ["sub", "private-lines", "--url", &url],
    ] {
        let ended = run_command(command(arguments), "a\n").await?;
        assert_eq!(ended.status.code(), Some(69), "{arguments:?}: {ended:?}");
        let errors = &ended.stderr;
        assert!(
            errors.contains("client address") && !errors.contains("again"),
            "{errors}"
        );
    }
    Ok(())
}

/// The JSON is equivalent for programs.
#[tokio::test]
async fn sub_prints_no_control_characters_in_json() -> Result<()> {
    let server = Dev::start().await?;
    let mut sub = Tool::subscribe(&server, &["lines", "--json"]).await?;
    let data = "\u{9b}31m\u{1b}[2J\u{7f}\u{2028}é";
    publish(&server, "lines", "e", data).await?;
    let line = sub.line().await?;
    assert!(line.contains(r"\u009b31m") && line.contains('é'), "{line}");
    assert!(!line.contains(['\u{9b}', '\u{1b}', '\u{7f}', '\u{2028}']));
    assert_eq!(serde_json::from_str::<Value>(&line)?["data"], data);
    Ok(())
}

#[tokio::test]
async fn pub_cannot_send_events_of_the_server() -> Result<()> {
    let server = Dev::start().await?;
    let mut publishing = command(["pub", "x", "--event", "dunlin:gap"]);
    publishing.args(["--url", &server.url()]);
    let ended = run_command(publishing, "a\n").await?;
    assert_eq!(ended.status.code(), Some(65), "{ended:?}");
    assert!(ended.stderr.contains("reserved"), "{}", ended.stderr);
    Ok(())
}

#[tokio::test]
async fn pub_repeats_unacknowledged_lines_and_publishes_each_line_once() -> Result<()> {
    use RequestOutcome::{AnswerLost, Answered504, Passes, RequestLost};
    let server = Dev::start().await?;
    let mut sub = Tool::subscribe(&server, &["lines"]).await?;
    let fates = vec![
        AnswerLost,
        AnswerLost,
        Passes,
        RequestLost,
        Passes,
        Answered504,
        AnswerLost,
    ];
    let lines = ["same", "same", "other", "same", "last"];
    for _ in 0..2 {
        let way = unreliable_way(&server.clients, fates.clone()).await?;
        let url = format!("http://{way}");
        let publishing = command(["pub", "lines", "--url", &url]);
        let ended = run_command(publishing, &lines.join("\n")).await?;
        assert!(ended.status.success(), "{ended:?}");
        assert!(
            ended.stderr.contains("line 1 will be sent again"),
            "{}",
            ended.stderr
        );
        // Equal lines are separate publications, within one run or in two.
        for line in lines {
            assert_eq!(sub.line().await?, line);
        }
    }
    publish(&server, "lines", "e", "end").await?;
    assert_eq!(sub.line().await?, "end", "no line came twice");
    Ok(())
}

/// The stream of lines must not wait until there is room for keys again. Lines that may
/// have been published are not repeated without a key.
#[tokio::test]
async fn pub_continues_without_keys_when_there_is_no_room_for_them() -> Result<()> {
    let server = Dev::start().await?;
    let mut sub = Tool::subscribe(&server, &["lines"]).await?;
    let publishing = async |fates: Vec<RequestOutcome>| {
        let way = unreliable_way(&server.clients, fates).await?;
        let url = format!("http://{way}");
        run_command(command(["pub", "lines", "--url", &url]), "a\nb\n").await
    };
    let ended = publishing(vec![RequestOutcome::KeysFull]).await?;
    assert!(
        ended.status.success() && ended.stderr.is_empty(),
        "{ended:?}"
    );
    let ended = publishing(vec![RequestOutcome::KeysFull, RequestOutcome::AnswerLost]).await?;
    assert_eq!(ended.status.code(), Some(69), "{ended:?}");
    assert!(
        ended.stderr.contains("line 1") && ended.stderr.contains("may have been published"),
        "{}",
        ended.stderr
    );
    publish(&server, "lines", "e", "end").await?;
    for line in ["a", "b", "a", "end"] {
        assert_eq!(sub.line().await?, line);
    }
    Ok(())
}
