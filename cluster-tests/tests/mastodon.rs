//! Mastodon's streaming API with real Redis and PostgreSQL.
#![expect(clippy::disallowed_methods, reason = "shell: waits for real processes")]

mod failures;
mod places;

use anyhow::Result;
use cluster_tests::client::Pusher;
use cluster_tests::eventually;
use cluster_tests::process::{Dev, command};
use cluster_tests::services::Service;
use tokio::process::Command;

use crate::clients::run_node_test;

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
        let mut command = self.configure(command(["dev", "--admin", "127.0.0.1:0"]));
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
    let instance = Instance::start().await?;
    let server = instance.serve(&[]).await?;
    let places = [
        ("DUNLIN_URL", server.url()),
        ("TEST_REDIS", instance.redis.url.clone()),
        ("TEST_DATABASE", instance.database.url.clone()),
    ];
    run_node_test("mastodon.test.mjs", &places, || server.log()).await
}
