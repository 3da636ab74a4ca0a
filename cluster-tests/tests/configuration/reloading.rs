//! A running server reads its configuration file and its admin tokens again when they change.

use std::fs;
use std::os::unix::fs::symlink;

use anyhow::{Context, Result};
use cluster_tests::client::{KEY, Pusher, SECRET, post_event, request};
use cluster_tests::cluster::Cluster;
use cluster_tests::eventually;
use cluster_tests::nats::Folder;
use cluster_tests::process::{Dev, run};
use gateway::protocol::pusher::auth::channel_signature;
use proto::app::Secret;
use serde_json::json;

use crate::observation::node_conditions::{status_drops, status_says};

/// Files as Kubernetes mounts a Secret: links into `..data`, which is a link to the directory
/// of the present version.
struct MountedSecret {
    folder: Folder,
    versions: u32,
}

impl MountedSecret {
    const CONFIG: &str = "dunlin.toml";
    const TOKENS: &str = "admin-tokens";

    fn new(config: &str, tokens: &str) -> Result<Self> {
        let mut mounted = Self {
            folder: Folder::new()?,
            versions: 0,
        };
        mounted.replace(config, tokens)?;
        for file in [Self::CONFIG, Self::TOKENS] {
            symlink(format!("..data/{file}"), mounted.folder.path(file))?;
        }
        Ok(mounted)
    }

    fn replace(&mut self, config: &str, tokens: &str) -> Result<()> {
        self.versions += 1;
        let version = format!("..{}", self.versions);
        fs::create_dir(self.folder.path(&version))?;
        self.folder
            .file(&format!("{version}/{}", Self::CONFIG), config)?;
        self.folder
            .file(&format!("{version}/{}", Self::TOKENS), tokens)?;
        let link = self.folder.path("..data_tmp");
        symlink(&version, &link)?;
        Ok(fs::rename(link, self.folder.path("..data"))?)
    }

    fn path(&self, file: &str) -> Result<String> {
        let path = self.folder.path(file);
        Ok(path.to_str().context("a path")?.to_owned())
    }
}

fn app(id: &str, key: &str, secret: &str) -> String {
    format!("[[apps]]\nid = \"{id}\"\nkey = \"{key}\"\nsecret = \"{secret}\"\n")
}

/// A new admin token, and its line for the token file.
async fn token(folder: &Folder, name: &str) -> Result<(String, String)> {
    let file = folder.path(name);
    let path = file.to_str().context("a path")?;
    let scope = ["--scope", "metrics:read", "--name", name, "--file", path];
    let made = run(["token", "admin"].iter().chain(&scope)).await?;
    anyhow::ensure!(made.status.success(), "{made:?}");
    Ok((made.stdout.trim().to_owned(), fs::read_to_string(file)?))
}

/// The first frame of a new connection.
async fn greeting(server: &Dev, key: &str) -> Result<(Pusher, serde_json::Value)> {
    let mut client = Pusher::open(server, &format!("/app/{key}?protocol=7")).await?;
    let frame = client.frame().await?;
    Ok((client, frame))
}

#[tokio::test]
async fn apps_and_tokens_change_while_clients_are_connected() -> Result<()> {
    let scratch = Folder::new()?;
    let (old_token, old_line) = token(&scratch, "old").await?;
    let (new_token, new_line) = token(&scratch, "new").await?;
    let before = app("app-id", KEY, "first") + &app("gone", "gone", "s");
    let mut files = MountedSecret::new(&before, &old_line)?;
    let (config, tokens) = (
        files.path(MountedSecret::CONFIG)?,
        files.path(MountedSecret::TOKENS)?,
    );
    let arguments = ["--config", &config, "--admin-token-file", &tokens];
    let server = Dev::start_with(arguments).await?;
    let metrics = async |token: &str| -> Result<u16> {
        let header = format!("authorization: Bearer {token}\r\n");
        let answer = request(&server.admin, "GET", "/metrics", &header, "").await?;
        Ok(answer.status)
    };
    let event = json!({ "name": "e", "channel": "news", "data": "x" });
    let mut kept = Pusher::connect(&server).await?;
    kept.subscribe("news").await?;
    let (mut gone, established) = greeting(&server, "gone").await?;
    assert_eq!(established["event"], "pusher:connection_established");
    assert_eq!(greeting(&server, "new").await?.1["data"]["code"], 4001);
    assert_eq!(post_event(&server, &event).await?.status, 401);
    assert_eq!(
        (metrics(&old_token).await?, metrics(&new_token).await?),
        (200, 401)
    );

    let after = "activity_timeout_s = 60\n".to_owned()
        + &app("app-id", KEY, SECRET)
        + &app("new", "new", "s");
    files.replace(&after, &new_line)?;
    assert_eq!(gone.frame().await?["data"]["code"], 4001);
    assert_eq!(gone.closed().await?, 4001);
    let (_, established) = greeting(&server, "new").await?;
    assert_eq!(established["event"], "pusher:connection_established");
    eventually("the new token is accepted", async || {
        (metrics(&new_token).await.ok()? == 200).then_some(())
    })
    .await;
    assert_eq!(metrics(&old_token).await?, 401);
    // The client that was connected before uses the new secret.
    let secret = Secret::new(SECRET);
    let channel = "private-news";
    let signature = channel_signature(&secret, kept.socket_id.parse()?, &channel.parse()?, None);
    let data = json!({ "channel": channel, "auth": format!("{KEY}:{signature}") });
    kept.send(&json!({ "event": "pusher:subscribe", "data": data }))
        .await?;
    let subscribed = kept.frame().await?;
    assert_eq!(
        subscribed["event"],
        "pusher_internal:subscription_succeeded"
    );
    eventually(
        "the log names the setting that needs a restart",
        async || {
            let log = server.log();
            let restart = log.lines().find(|line| line.contains("restart_needed"))?;
            assert!(
                restart.contains("differs in activity_timeout_s. "),
                "{restart}"
            );
            assert!(
                log.contains("added new; changed app-id; removed gone"),
                "{log}"
            );
            Some(())
        },
    )
    .await;

    files.replace("[[apps]]\nid = \"app-id\"\n", "# no token\n")?;
    eventually("both files are refused", async || {
        let log = server.log();
        let has = |text: &str| log.contains(text).then_some(());
        has("the apps stay as they are")?;
        has("the admin tokens stay as they are")
    })
    .await;
    assert_eq!(metrics(&new_token).await?, 200);
    assert_eq!(post_event(&server, &event).await?.status, 200);
    assert_eq!(kept.frame().await?["event"], "e");
    assert_eq!(server.log().matches("stay as they are").count(), 2);

    files.replace(&after.replace("activity_timeout_s = 60", ""), &new_line)?;
    for condition in ["config_rejected", "token_file_rejected", "restart_needed"] {
        let ends = |line: &str| line.contains("has ended") && line.contains(condition);
        eventually(condition, async || {
            server.log().lines().any(ends).then_some(())
        })
        .await;
    }
    Ok(())
}

#[tokio::test]
async fn a_node_reports_a_changed_or_invalid_file() -> Result<()> {
    let folder = Folder::new()?;
    let write = |text| folder.file("node.toml", text);
    let file = write("disk_wait_s = 60\n")?;
    let mut cluster = Cluster::empty(&["n1", "n2", "n3"]).await?;
    cluster.add_node("n2", &[]).await?;
    cluster.add_node("n3", &[]).await?;
    let mut command = cluster.node_command("n1", &["--config"]).await?;
    command.arg(file);
    cluster.add_node_by("n1", command).await?;
    cluster.add_gateway("g1", &[]).await?;
    cluster.ready().await;
    let admin = &cluster.gateway("g1").admin;

    write("disk_wait_s = \n")?;
    status_says(
        admin,
        &[
            "file is not valid",
            "the settings stay",
            "n1 would not start",
        ],
    )
    .await;
    write("disk_wait_s = 90\n")?;
    status_says(admin, &["not in force", "differs in disk_wait_s"]).await;
    status_drops(admin, "file is not valid").await;
    write("disk_wait_s = 60\n")?;
    status_drops(admin, "not in force").await;
    Ok(())
}
