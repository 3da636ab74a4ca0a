//! Mastodon's streaming API with real Redis and PostgreSQL.

mod failures;
pub(crate) mod losses;
mod places;
mod redis_connection;

use anyhow::Result;
use cluster_tests::client::{Pusher, get};
use cluster_tests::eventually;
use cluster_tests::nats::Folder;
use cluster_tests::process::{Dev, command, run};
use cluster_tests::services::Service;
use tokio::process::Command;

use crate::protocols::clients::run_node_test;

pub(crate) const STATUS: &str =
    r#"{"event":"update","payload":{"account":{"id":"1","username":"a","acct":"a"}}}"#;
const DELETE: &str = r#"{"event":"delete","payload":"1"}"#;

/// What an instance has beside its streaming server.
pub(crate) struct Instance {
    pub(crate) redis: Service,
    pub(crate) database: Service,
}

impl Instance {
    pub(crate) async fn start() -> Result<Self> {
        let database = Service::postgres().await?;
        database.ask(&[include_str!("mastodon/schema.sql")])?;
        Ok(Self {
            redis: Service::redis("").await?,
            database,
        })
    }

    pub(crate) fn configure(&self, mut command: Command) -> Command {
        command
            .arg("--mastodon")
            .env("REDIS_URL", &self.redis.url)
            .env("DATABASE_URL", &self.database.url);
        command
    }

    /// Starts one process, with more variables.
    pub(crate) async fn serve(&self, variables: &[(&str, &str)]) -> Result<Dev> {
        self.serve_by(&["mastodon"], variables).await
    }

    async fn serve_by(&self, words: &[&str], variables: &[(&str, &str)]) -> Result<Dev> {
        let mut command = command(words);
        command
            .args(["--admin", "127.0.0.1:0"])
            .env("REDIS_URL", &self.redis.url)
            .env("DATABASE_URL", &self.database.url);
        command.env("PORT", "0").envs(variables.iter().copied());
        Dev::start_command(command).await
    }
}

pub(crate) async fn follow(server: &Dev, account: usize, stream: &str) -> Result<Pusher> {
    Pusher::open(
        server,
        &format!("/api/v1/streaming?access_token=bench-{account}&stream={stream}"),
    )
    .await
}

/// Waits until exactly one process listens to a timeline, and Rails would publish there.
pub(crate) async fn listened(redis: &Service, timeline: &str) {
    let channel = format!("timeline:{timeline}");
    eventually(&channel, async || {
        let has_key = redis.ask(&["GET", &format!("subscribed:{channel}")]).ok()? == "1";
        (has_key
            && redis
                .ask(&["PUBSUB", "NUMSUB", &channel])
                .ok()?
                .ends_with("\n1"))
        .then_some(())
    })
    .await;
}

/// Publishes, and returns the name of the next event of a client.
pub(crate) async fn passes(
    redis: &Service,
    timeline: &str,
    messages: &[&str],
    client: &mut Pusher,
) -> Result<serde_json::Value> {
    listened(redis, timeline).await;
    for message in messages {
        redis.ask(&["PUBLISH", &format!("timeline:{timeline}"), message])?;
    }
    Ok(client.frame().await?["event"].take())
}

#[tokio::test]
async fn clients_see_what_mastodon_would_send() -> Result<()> {
    node_test("mastodon.test.mjs").await
}

/// Runs a file against `dunlin mastodon`.
pub(crate) async fn node_test(file: &str) -> Result<()> {
    let instance = Instance::start().await?;
    let server = instance.serve(&[]).await?;
    let places = [
        ("DUNLIN_URL", server.url()),
        ("DUNLIN_ADMIN", format!("http://{}", server.admin)),
        ("TEST_REDIS", instance.redis.url.clone()),
        ("TEST_DATABASE", instance.database.url.clone()),
    ];
    run_node_test(file, &places, || server.log()).await
}

#[tokio::test]
async fn one_account_cannot_take_more_than_its_places() -> Result<()> {
    let (instance, folder) = (Instance::start().await?, Folder::new()?);
    let file = folder.file("dunlin.toml", "[limits]\nconnections_per_user_max = 2")?;
    let words = ["mastodon", "--config", &file.to_string_lossy()];
    let server = instance.serve_by(&words, &[]).await?;
    let mut first = follow(&server, 1, "user").await?;
    let second = follow(&server, 1, "user").await?;
    assert_eq!(
        passes(&instance.redis, "1", &[DELETE], &mut first).await?,
        "delete"
    );
    let refusal = follow(&server, 1, "user").await.expect_err("it is refused");
    assert!(format!("{refusal:#}").contains("429"), "{refusal:#}");
    follow(&server, 2, "user").await?;
    drop(second);
    eventually("a free place", async || {
        follow(&server, 1, "user").await.ok()
    })
    .await;
    Ok(())
}

#[tokio::test]
async fn both_commands_serve_mastodon_and_show_no_content_without_a_token() -> Result<()> {
    let instance = Instance::start().await?;
    let secret = r#"{"event":"delete","payload":"confidential"}"#;
    for words in [&["mastodon"][..], &["dev", "--mastodon"]] {
        let mut server = instance.serve_by(words, &[]).await?;
        let mut client = follow(&server, 1, "public").await?;
        let path = |timeline| {
            let name = proto::mastodon::channel(timeline).expect("a timeline");
            format!("/admin/channel?app={}&name={name}", proto::mastodon::app())
        };
        let event = passes(&instance.redis, "public", &[secret], &mut client).await?;
        assert_eq!(event, "delete");
        assert_eq!(get(&server.admin, &path("1")).await?.status, 403);
        let shown = get(&server.admin, &path("public")).await?;
        assert!(shown.json()["latest"][0].is_object(), "{}", shown.body);
        assert!(!shown.body.contains("confidential"), "{}", shown.body);
        let status = get(&server.admin, "/admin/status").await?.json();
        assert_eq!(status["mode"], words[0]);
        assert!(server.terminate().await?.success());
    }
    let printed = run(["config", "mastodon"]).await?;
    assert!(printed.stdout.contains("mastodon = true"), "{printed:?}");
    let refused = run(["mastodon", "--mastodon=false"]).await?;
    assert_eq!(refused.status.code(), Some(64), "{refused:?}");
    Ok(())
}
