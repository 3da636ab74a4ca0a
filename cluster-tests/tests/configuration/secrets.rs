//! Secrets come from variables and files, with any characters.

use anyhow::Result;
use cluster_tests::client::{request, signed_query};
use cluster_tests::cluster::Cluster;
use cluster_tests::eventually;
use cluster_tests::nats::{Folder, NatsServer};
use cluster_tests::process::{Dev, command, run_command};
use proto::time::UnixTime;

const ODD: &str = r#"8e4/a+b==,@:%41 "$X" \n #ä"#;

/// Whether the server accepts a request that is signed with this secret.
#[expect(
    clippy::disallowed_methods,
    reason = "shell: requests are signed with the time"
)]
async fn accepts(server: &Dev, secret: &str) -> Result<bool> {
    let (path, body) = (
        "/apps/app-id/events",
        r#"{"name":"e","channel":"c","data":"d"}"#,
    );
    let query = signed_query("POST", path, body, secret, UnixTime::now());
    let answer = request(
        &server.clients,
        "POST",
        &format!("{path}?{query}"),
        "",
        body,
    )
    .await?;
    Ok(answer.status == 200)
}

async fn status(server: &Dev, path: &str, token: &str) -> Result<u16> {
    let header = format!("authorization: Bearer {token}\r\n");
    Ok(request(&server.admin, "GET", path, &header, "")
        .await?
        .status)
}

#[tokio::test]
async fn a_cluster_takes_all_secrets_from_references_and_follows_their_files() -> Result<()> {
    let users = format!("authorization {{ users: [{{ user: 'a@b', password: '{ODD}' }}] }}");
    let mut cluster = Cluster::on(NatsServer::start_with(&users).await?, &["n1"]).await?;
    let folder = Folder::new()?;
    let secret = folder.file("secret", &format!("{ODD}\n"))?;
    let config = format!(
        "bus_user = 'a@b'\n[[apps]]\nid = 'app-id'\nkey = {{ env = 'KEY' }}\nsecret = {{ file = '{}' }}\n\
         previous_secret = {{ env = 'PREVIOUS' }}\n[[apps.webhooks]]\nurl = {{ env = 'HOOK' }}\n\
         headers = {{ Authorization = {{ env = 'PREVIOUS' }} }}\n",
        secret.display()
    );
    let config = folder.file("dunlin.toml", &config)?;
    let tokens = format!(
        "file:{} cluster:read alice\nenv:PREVIOUS metrics:read bob\n",
        secret.display()
    );

    // The node has the same file, and none of the variables of the app.
    let mut node = cluster.node_command("n1", &[]).await?;
    node.env("DUNLIN_CONFIG", &config)
        .env("DUNLIN_BUS_PASSWORD_FILE", &secret);
    cluster.add_node_by("n1", node).await?;
    let mut gateway = cluster.gateway_without_apps("g1");
    let variables = [
        ("DUNLIN_BUS_PASSWORD", ODD),
        ("KEY", "app-key"),
        ("PREVIOUS", "0123456789"),
        ("HOOK", "http://127.0.0.1:1/?key=0123456789"),
    ];
    gateway.envs(variables).env("DUNLIN_CONFIG", &config);
    gateway.env("DUNLIN_ADMIN_TOKEN_FILE", folder.file("tokens", &tokens)?);
    cluster.add_gateway_by("g1", gateway).await?;
    cluster.ready().await;

    let gateway = cluster.gateway("g1");
    eventually("the secret signs", async || {
        accepts(gateway, ODD).await.ok()?.then_some(())
    })
    .await;
    assert!(accepts(gateway, "0123456789").await?);
    assert_eq!(status(gateway, "/admin/status", ODD).await?, 200);
    assert_eq!(status(gateway, "/metrics", "0123456789").await?, 200);
    assert_eq!(status(gateway, "/admin/status", "0123456789").await?, 403);

    let mut printing = command(["config", "gateway"]);
    printing.envs(variables).env("DUNLIN_CONFIG", &config);
    let printed = run_command(printing, "").await?;
    assert!(
        printed.stdout.contains("bus_password = \"***\""),
        "{printed:?}"
    );

    folder.file("secret", "it's rotated")?;
    eventually("the new secret and the new token apply", async || {
        let is_token = status(gateway, "/admin/status", "it's rotated")
            .await
            .ok()?
            == 200;
        (is_token && accepts(gateway, "it's rotated").await.ok()?).then_some(())
    })
    .await;
    assert!(!accepts(gateway, ODD).await?);
    assert_eq!(status(gateway, "/admin/status", ODD).await?, 401);
    let all = [gateway.log(), cluster.node("n1").log(), printed.stdout].concat();
    for part in ["a+b==", "a%2Bb", "0123456789", "rotated"] {
        assert!(!all.contains(part), "{part}: {all}");
    }

    let mut without = command(["config", "gateway"]);
    without
        .envs(variables)
        .env("KEY", "")
        .env("DUNLIN_CONFIG", &config);
    let refused = run_command(without, "").await?;
    assert_eq!(refused.status.code(), Some(78), "{refused:?}");
    let why = "dunlin.toml:4: apps[].key: the variable KEY is empty";
    assert!(refused.stderr.contains(why), "{refused:?}");
    Ok(())
}
