//! Conditions of gateways and of any process, as an operator sees them. Tests of other files use
//! the assertions here where they cause such a fault anyway.

#![expect(
    clippy::disallowed_methods,
    reason = "shell: compares dates with the clock"
)]

use std::time::Duration;

use anyhow::Result;
use cluster_tests::certificate::Certificate;
use cluster_tests::client::{get, metric, metric_at};
use cluster_tests::cluster::Cluster;
use cluster_tests::eventually;
use cluster_tests::nats::{Folder, NatsServer, free_address};
use cluster_tests::process::{Dev, Tool, command, run};
use cluster_tests::receiver::{Behaviour, Receiver};
use cluster_tests::services::Service;
use proto::time::UnixTime;
use rcgen::{CertificateParams, KeyPair, date_time_ymd};
use rustix::process::{Resource, Rlimit, getrlimit};
use tokio::net::TcpStream;

use crate::commands::containers::first_process;

use crate::configuration::stored_apps::{admin, greeted};

const ANY_PORTS: [&str; 4] = ["--listen", "127.0.0.1:0", "--admin", "127.0.0.1:0"];

/// Waits until `dunlin status` prints all these texts. Returns whether everything is served.
pub(crate) async fn status_names(admin: &str, texts: &[&str]) -> bool {
    eventually(&format!("{texts:?} in status"), async || {
        let status = run(["status", "--admin", admin]).await.ok()?;
        let has_all = texts.iter().all(|text| status.stdout.contains(text));
        has_all.then(|| status.status.success())
    })
    .await
}

/// Waits until the process has this many subjects of a condition.
pub(crate) async fn has_subjects(admin: &str, condition: &str, count: u32) {
    let label = format!("condition=\"{condition}\"");
    eventually(&format!("{count} of {condition}"), async || {
        let found = metric_at(admin, "dunlin_conditions", &[&label]).await;
        (found.ok()? == f64::from(count)).then_some(())
    })
    .await;
}

/// Waits until `/readyz` and `dunlin status` both fail with this cause.
async fn is_not_ready_because(admin: &str, cause: &str) {
    let body = eventually(&format!("{cause} in /readyz"), async || {
        let ready = get(admin, "/readyz").await.ok()?;
        (ready.status == 503 && ready.body.contains(cause)).then_some(ready.body)
    })
    .await;
    assert!(!body.contains("hunter2"), "{body}");
    assert!(!status_names(admin, &[cause]).await, "{cause}");
}

#[tokio::test]
async fn status_and_the_list_name_each_row_with_a_problem() -> Result<()> {
    let database = Service::postgres().await?;
    database.ask(&[
        r#"CREATE TABLE apps (id text, key text, secret text, webhooks text);
        INSERT INTO apps VALUES ('good', 'one', 'hunter2', NULL), ('mute', 'two', '', NULL),
        ('twin', 'one', 'hunter2', NULL), ('hook', 'three', 'hunter2', '[{"url":"nowhere"}]'),
        (NULL, NULL, 'hunter2', NULL)"#,
    ])?;
    let server = Dev::start_with(["--apps-database", &database.url]).await?;
    let problems = [
        ("mute", "ignored", "the row has no secret"),
        ("twin", "ignored", "the same id or key"),
        ("hook", "incomplete", "webhooks[0].url"),
        ("in row 5", "ignored", "the row has no key"),
    ];
    let texts = problems.map(|(id, _, reason)| [id, reason]);
    assert!(!status_names(&server.admin, texts.as_flattened()).await);
    has_subjects(&server.admin, "app_ignored", 3).await;
    let list = admin(&server.admin, &["apps", "list"]).await?;
    for (id, state, reason) in problems {
        let names = |line: &str| [id, state, reason].iter().all(|text| line.contains(text));
        assert!(list.lines().any(names), "{id}: {list}");
    }
    assert!(!list.contains("hunter2") && !server.log().contains("hunter2"));

    database.ask(&["DELETE FROM apps WHERE id IS NULL OR id = 'twin';
        UPDATE apps SET secret = CASE id WHEN 'good' THEN '' ELSE 's' END, webhooks = NULL"])?;
    status_names(&server.admin, &["Changes of apps are ignored", "app good"]).await;
    for condition in ["app_ignored", "app_webhook_invalid"] {
        has_subjects(&server.admin, condition, 0).await;
    }
    greeted(&server, "one", 0).await;
    Ok(())
}

#[tokio::test]
async fn a_process_that_has_never_been_ready_names_the_cause() -> Result<()> {
    let nats = NatsServer::start_with("authorization { user: u, password: right }").await?;
    let gateway = async |bus: String| {
        let mut gateway = command(["gateway", "--name", "g", "--app", "a:k:s", "--bus", &bus]);
        gateway.args(ANY_PORTS);
        Dev::start_command(gateway).await
    };
    let without_nats = gateway(format!("nats://u:hunter2@{}", free_address()?)).await?;
    let refused = gateway(format!("nats://u:hunter2@{}", nats.address())).await?;
    let without_nodes = gateway(format!("nats://u:right@{}", nats.address())).await?;

    // This server prints its addresses only when it is ready.
    let (address, database) = (free_address()?, free_address()?);
    let data = Folder::new()?;
    let mut server = command(["server", "--listen", "127.0.0.1:0", "--admin", &address]);
    server.arg("--data").arg(data.path("data"));
    server.args([
        "--apps-database",
        &format!("postgres://u:hunter2@{database}/main"),
    ]);
    let _server = Tool::start_command(server)?;

    let no_database = format!("cannot connect to {database}");
    tokio::join!(
        is_not_ready_because(&without_nats.admin, "Connection refused"),
        is_not_ready_because(&refused.admin, "refuses the user or the password"),
        is_not_ready_because(&without_nodes.admin, "no message from any node"),
        is_not_ready_because(&address, &no_database),
    );
    has_subjects(&without_nodes.admin, "bus_away", 0).await;
    Ok(())
}

/// Replaces the files of a certificate by one that expires at this time.
fn expire_at(certificate: &Certificate, seconds: u64) -> Result<()> {
    let (mut params, key) = (
        CertificateParams::new(["localhost".into()])?,
        KeyPair::generate()?,
    );
    params.not_after = date_time_ymd(1970, 1, 1) + Duration::from_secs(seconds);
    certificate.folder.file("tls.key", &key.serialize_pem())?;
    certificate
        .folder
        .file("tls.crt", &params.self_signed(&key)?.pem())?;
    Ok(())
}

#[tokio::test]
async fn certificates_need_attention_from_two_weeks_before_their_expiry() -> Result<()> {
    const DAY: u64 = 86_400;
    let now = UnixTime::now().secs();
    let (mut own, mut for_nats) = (Certificate::new()?, Certificate::new()?);
    expire_at(&own, now + 5 * DAY + DAY / 2)?;
    expire_at(&for_nats, now + 13 * DAY + DAY / 2)?;
    let server = own.serve(&[]).await?;
    let [_, certificate, _, key] = for_nats.arguments()?;
    let bus = format!("tls://{}", free_address()?);
    let mut gateway = command(["gateway", "--name", "g", "--app", "a:k:s", "--bus", &bus]);
    gateway
        .args(ANY_PORTS)
        .args(["--bus-cert", &certificate, "--bus-key", &key]);
    let gateway = Dev::start_command(gateway).await?;
    status_names(&server.admin, &["tls.crt", "it expires in 5 days"]).await;
    status_names(&gateway.admin, &[&certificate, "it expires in 13 days"]).await;

    for_nats.renew()?;
    expire_at(&own, now - DAY)?;
    assert!(!status_names(&server.admin, &["Clients refuse", "it expired on"]).await);
    own.renew()?;
    has_subjects(&server.admin, "client_port_certificate_invalid", 0).await;
    for admin in [&server.admin, &gateway.admin] {
        has_subjects(admin, "certificate_expires_soon", 0).await;
    }
    Ok(())
}

#[tokio::test]
async fn a_gateway_without_free_files_is_reported_until_it_accepts_again() -> Result<()> {
    let server = Dev::start().await?;
    let (pid, maximum) = (server.pid(), getrlimit(Resource::Nofile).maximum);
    let limit = |current| cluster_tests::system::limit_files(pid, Rlimit { current, maximum });
    limit(Some(3))?;
    let _waiting = TcpStream::connect(&server.clients).await?;
    // The admin address cannot accept either.
    let is_logged = |line: &str| line.contains("accept_fails") && line.contains("open files");
    eventually("the condition in the log", async || {
        server.log().lines().any(is_logged).then_some(())
    })
    .await;
    limit(maximum)?;
    has_subjects(&server.admin, "accept_fails", 0).await;
    Ok(())
}

#[tokio::test]
async fn status_counts_the_apps_that_wait_for_their_webhooks() -> Result<()> {
    let receiver = Receiver::start(Behaviour::Accepts).await?;
    let mut cluster = Cluster::empty(&["n1"]).await?;
    cluster.add_node("n1", &[]).await?;
    let app = |id: u32, webhooks: &str| {
        format!("[[apps]]\nid = '{id}'\nkey = 'k{id}'\nsecret = 's'\n{webhooks}\n")
    };
    let folder = Folder::new()?;
    let mut gateway = cluster.gateway_without_apps("g1");
    gateway
        .arg("--config")
        .arg(folder.file("apps.toml", &app(1, ""))?);
    cluster.add_gateway_by("g1", gateway).await?;
    cluster.ready().await;

    cluster.kill_node("n1").await?;
    let webhooks = format!("[[apps.webhooks]]\nurl = '{}'", receiver.url);
    folder.file("apps.toml", &(app(1, &webhooks) + &app(2, &webhooks)))?;
    let admin = cluster.gateway("g1").admin.clone();
    status_names(&admin, &["Apps wait for their webhooks", "of 2 apps"]).await;
    cluster.add_node("n1", &[]).await?;
    has_subjects(&admin, "webhooks_not_in_force", 0).await;
    Ok(())
}

/// As under systemd's `ProcSubset=pid`.
#[tokio::test]
async fn a_process_knows_its_start_and_its_memory_without_most_of_proc() -> Result<()> {
    let Some(mut dev) = first_process("mount -t proc -o subset=pid proc /proc").await else {
        return Ok(());
    };
    dev.arg("dev").args(ANY_PORTS);
    let before = UnixTime::now().secs() as f64;
    let server = Dev::start_command(dev).await?;
    let started = metric(&server, "process_start_time_seconds", &[]).await?;
    assert!(
        (before..=UnixTime::now().secs() as f64).contains(&started),
        "{started}"
    );
    for name in [
        "resident_memory_bytes",
        "virtual_memory_bytes",
        "open_fds",
        "max_fds",
        "threads",
    ] {
        assert!(
            metric(&server, &format!("process_{name}"), &[]).await? > 0.0,
            "{name}"
        );
    }
    assert!(
        !server.log().contains("no memory budget"),
        "{}",
        server.log()
    );
    Ok(())
}
