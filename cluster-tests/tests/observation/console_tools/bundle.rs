//! `dunlin support-bundle`. All that must stay private contains `PLANTED`.

use std::path::Path;

use anyhow::{Result, ensure};
use cluster_tests::client::Pusher;
use cluster_tests::cluster::Cluster;
use cluster_tests::member::Member;
use cluster_tests::nats::Folder;
use cluster_tests::process::{Dev, command_of, older_or_skip, run_command};
use cluster_tests::receiver::{Behaviour, Receiver};
use cluster_tests::{SETTLES, eventually_within};
use rustix::process::Signal;
use serde_json::{Value, json};

use super::{APP, Console, Site, assert_is_text, column, rows};

/// Each kind of secret that an app can have. `host` fails all requests.
fn apps_with_secrets(host: &str) -> String {
    format!(
        r#"{APP}previous_secret = 'PLANTED-previous'
[[apps.webhooks]]
url = 'http://PLANTED-user:PLANTED-password@{host}/in/PLANTED-path?t=PLANTED-query'
headers = {{ x-token = 'PLANTED-header' }}
[[apps.issuers]]
issuer = "shared\u001b[2J\u009b\u202e"
secret = 'PLANTED-issuer'
user = 'a-{{sub}}'
[[apps.issuers]]
issuer = "fetched\u001b[2J\u009b\u202e"
jwks_url = 'http://{host}/PLANTED-keys?t=PLANTED-keys-query'
audience = 'dunlin'
user = 'b-{{sub}}'
[[apps]]
id = 'chat'
key = 'PLANTED-key'
secret = 'PLANTED-secret'
[apps.centrifuge]
api_key = 'PLANTED-api-key'
connect_proxy = 'backend'
tokens = {{ secret = 'PLANTED-hmac', previous_secret = 'PLANTED-old-hmac' }}
subscription_tokens = {{ jwks_url = 'http://{host}/PLANTED-set?PLANTED' }}
proxies.backend = {{ url = 'http://{host}/PLANTED-proxy?PLANTED', static_headers = {{ authorization = 'PLANTED-static' }} }}
"#
    )
}

/// The text of the files below a path of the archive, as the system's tar reads them.
async fn unpack(archive: &Path, below: &str) -> Result<String> {
    let mut tar = command_of("tar".as_ref(), ["-xzOf"]);
    tar.arg(archive).arg(format!("dunlin-support/{below}"));
    let ended = run_command(tar, "").await?;
    ensure!(ended.status.success(), "{}", ended.stderr);
    Ok(ended.stdout)
}

/// Makes a bundle, and searches all of it.
async fn make(console: &Console, archive: &Path) -> Result<Value> {
    let made = console
        .json(&format!("support-bundle --output {}", archive.display()))
        .await?;
    let all = unpack(archive, "").await?;
    assert_is_text(&all);
    let private = [
        "planted",
        "app-secret",
        "for-node",
        "for-gateway",
        "private key",
    ];
    let is_private = |line: &&str| {
        private
            .iter()
            .any(|word| line.to_lowercase().contains(word))
    };
    assert_eq!(all.lines().filter(is_private).collect::<Vec<_>>(), [""; 0]);
    Ok(made)
}

#[tokio::test]
async fn a_bundle_has_all_processes_and_no_secret_or_content() -> Result<()> {
    let failing = Receiver::start(Behaviour::Answers500).await?;
    let host = failing
        .url
        .trim_start_matches("http://")
        .trim_end_matches('/');
    let apps = apps_with_secrets(host);
    let with_table = format!("apps_database = 'postgres://u:PLANTED-database@{host}/apps'\n{apps}");
    let site = Site::start("", &[&apps, &with_table]).await?;
    let operator = site.at("n1", "operator");
    operator.text("apps add shop secret=PLANTED-stored").await?;
    operator
        .text("apps rotate shop secret=PLANTED-rotated")
        .await?;
    let mut member = Member::join(site.clients("g1"), "presence-PLANTED", "PLANTED-user").await?;
    super::clients::be_refused(&mut member.client, "private-PLANTED").await?;
    // The error about this file quotes the value.
    site.folder.file(
        "g1.toml",
        &apps.replace("{ x-token = 'PLANTED-header' }", "'PLANTED-mistake'"),
    )?;
    let conditions = [
        "webhook_fails",
        "keys_missing",
        "backend_fails",
        "config_rejected",
        "apps_table_never_read",
    ];
    eventually_within(SETTLES, "the conditions", async || {
        let mut client = Pusher::open_at(site.clients("g1"), "/connection/websocket")
            .await
            .ok()?;
        client
            .send(&json!({ "id": 1, "connect": { "data": "PLANTED-data" } }))
            .await
            .ok()?;
        operator
            .text("test-event presence-PLANTED --event PLANTED --data PLANTED")
            .await
            .ok()?;
        let overview = operator.http("GET", "/admin/overview", "").await.ok()?.body;
        conditions
            .iter()
            .all(|name| overview.contains(name))
            .then_some(())
    })
    .await;

    let archive = site.folder.path("whole.tar.gz");
    let made = make(&operator, &archive).await?;
    assert_eq!(
        column(&made["processes"], "name"),
        ["n1", "n2", "g1", "g2"],
        "{made}"
    );
    for (file, parts) in [
        ("status.json", &conditions[..]),
        ("events.json", &["operator published a test event"]),
        ("nodes/n2/process.json", &["version", "commit"]),
        ("nodes/n2/metrics.txt", &["dunlin_map_version"]),
        ("nodes/n2/configuration.json", &["nats://", "data-n2"]),
        ("gateways/g1/conditions.json", &["config_rejected"]),
        (
            "gateways/g1/apps.json",
            &["shop", "static_headers", "jwks_url"],
        ),
        ("gateways/g2/configuration.json", &["postgres://127.0.0.1:"]),
    ] {
        let text = unpack(&archive, file).await?;
        assert!(
            parts.iter().all(|part| text.contains(part)),
            "{file}: {text}"
        );
    }

    let of_gateway = make(&site.at("g1", "viewer"), &site.folder.path("g1.tar.gz")).await?;
    assert_eq!(
        column(&of_gateway["unanswered"], "name"),
        ["n1", "n2", "g2"]
    );
    site.cluster.node("n2").signal(Signal::STOP)?;
    let partial = make(
        &site.at("n1", "viewer"),
        &site.folder.path("partial.tar.gz"),
    )
    .await?;
    assert_eq!(column(&partial["unanswered"], "name"), ["n2"]);
    site.at("n1", "stranger")
        .fails("support-bundle --output -", 69, "token")
        .await
}

#[tokio::test]
async fn a_bundle_of_one_process_replaces_no_file() -> Result<()> {
    let (server, folder) = (Dev::start().await?, Folder::new()?);
    let (console, archive) = (
        Console::without_token(&server.admin),
        folder.path("a.tar.gz"),
    );
    assert_eq!(make(&console, &archive).await?["unanswered"], json!([]));
    console
        .fails(
            &format!("support-bundle --output {}", archive.display()),
            74,
            "exists",
        )
        .await?;
    let piped = console
        .command("support-bundle --output -")
        .output()
        .await?;
    std::fs::write(&archive, piped.stdout)?;
    assert!(
        unpack(&archive, "servers/dev/apps.json")
            .await?
            .contains("app-id")
    );
    Ok(())
}

#[tokio::test]
async fn a_gateway_without_a_cluster_makes_a_bundle() -> Result<()> {
    let (mut cluster, folder) = (Cluster::empty(&[]).await?, Folder::new()?);
    let mut gateway = cluster.gateway_command("g1", &["--bus-user", "gateway"]);
    gateway.env("DUNLIN_BUS_PASSWORD", "PLANTED-bus");
    cluster.add_gateway_by("g1", gateway).await?;
    let console = Console::without_token(&cluster.gateway("g1").admin);
    let made = make(&console, &folder.path("a.tar.gz")).await?;
    assert_eq!(column(&made["processes"], "name"), ["g1"]);
    assert!(made["incomplete"].is_string(), "{made}");
    Ok(())
}

#[tokio::test]
async fn processes_of_the_earlier_version_answer_the_tools() -> Result<()> {
    if older_or_skip().is_none() {
        return Ok(());
    }
    let (mut cluster, folder) = (Cluster::start_older().await?, Folder::new()?);
    cluster.add_node("n4", &[]).await?;
    cluster.ready().await;
    let console = Console::without_token(&cluster.node("n4").admin);
    console
        .awaits("inspect gateways", |all| rows(&all["gateways"]).len() == 2)
        .await;
    cluster.add_gateway("g3", &[]).await?;
    let mut member = Member::join(&cluster.gateway("g1").clients, "presence-a", "1").await?;
    console
        .awaits("inspect channels", |all| {
            column(&all["channels"], "users") == [1]
        })
        .await;
    console.text("test-event presence-a").await?;
    assert_eq!(member.client.frame().await?["event"], "test");
    let made = make(&console, &folder.path("a.tar.gz")).await?;
    assert_eq!(made["unanswered"], serde_json::json!([]), "{made}");
    Ok(())
}
