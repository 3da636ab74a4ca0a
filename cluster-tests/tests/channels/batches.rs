//! The commands of a Centrifuge batch may leave together, but their results are those of one command
//! after the other.

use anyhow::{Context, Result};
use cluster_tests::client::{metric, request};
use cluster_tests::cluster::Cluster;
use cluster_tests::process::Dev;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};

const APPS: &str = r#"
[[apps]]
id = "app-id"
key = "app-key"
secret = "app-secret"
centrifuge = { api_key = "api-key", namespaces = [{}] }
"#;

const CHANNELS: usize = 12;

async fn post(gateway: &Dev, path: &str, body: &str) -> Result<String> {
    let answer = request(
        &gateway.clients,
        "POST",
        path,
        "x-api-key: api-key\r\n",
        body,
    )
    .await?;
    assert_eq!(answer.status, 200, "{answer:?}");
    Ok(answer.body)
}

async fn batch(gateway: &Dev, commands: &[Value], is_parallel: bool) -> Result<Vec<Value>> {
    let body = json!({ "commands": commands, "parallel": is_parallel }).to_string();
    let answer: Value = serde_json::from_str(&post(gateway, "/api/batch", &body).await?)?;
    Ok(answer["replies"].as_array().context("replies")?.clone())
}

async fn start() -> Result<Cluster> {
    let nodes = ["n1", "n2", "n3"];
    let mut cluster = Cluster::empty(&nodes).await?;
    for node in nodes {
        cluster.add_node(node, &[]).await?;
    }
    cluster.add_gateways_of(APPS, &["g1"]).await?;
    cluster.protected().await;
    Ok(cluster)
}

/// The offset and the latest data of each channel, if all commands ran one after the other.
#[derive(Default)]
struct Model {
    channels: [(u64, u64); CHANNELS],
    data: u64,
}

impl Model {
    /// A channel for the present data, and its result. One name is in no namespace.
    fn publish(&mut self, random: &mut StdRng, channels: usize) -> (String, Result<Value, Value>) {
        if random.random_ratio(1, 10) {
            return ("unknown:c".into(), Err(json!({ "error": { "code": 102 } })));
        }
        let number = random.random_range(0..channels);
        self.channels[number] = (self.channels[number].0 + 1, self.data);
        (
            format!("c{number}"),
            Ok(json!({ "offset": self.channels[number].0 })),
        )
    }

    /// The method and the parameters of a command, and its result or error.
    fn draw(
        &mut self,
        random: &mut StdRng,
        channels: usize,
    ) -> (&'static str, Value, Result<Value, Value>) {
        self.data += 1;
        match random.random_range(0..20) {
            0 => (
                "unknown",
                json!({}),
                Err(json!({ "error": { "code": 104 } })),
            ),
            1 => (
                "publish",
                json!({ "channel": "c0" }),
                Err(json!({ "error": { "code": 107 } })),
            ),
            2 => {
                let number = random.random_range(0..channels);
                let latest = Some(self.channels[number]).filter(|(offset, _)| *offset > 0);
                let latest = Vec::from_iter(
                    latest.map(|(offset, data)| json!({ "offset": offset, "data": data })),
                );
                let request =
                    json!({ "channel": format!("c{number}"), "limit": 1, "reverse": true });
                ("history", request, Ok(json!({ "publications": latest })))
            }
            3 => {
                // Some need more than one group.
                let count = if random.random_ratio(1, 8) { 600 } else { 5 };
                let (names, results): (Vec<_>, Vec<_>) =
                    (0..count).map(|_| self.publish(random, channels)).unzip();
                let responses =
                    Vec::from_iter(results.into_iter().map(|result| reply("result", result)));
                (
                    "broadcast",
                    json!({ "channels": names, "data": self.data }),
                    Ok(json!({ "responses": responses })),
                )
            }
            _ => {
                let (channel, result) = self.publish(random, channels);
                (
                    "publish",
                    json!({ "channel": channel, "data": self.data }),
                    result,
                )
            }
        }
    }
}

fn reply(name: &str, result: Result<Value, Value>) -> Value {
    result.map_or_else(|error| error, |result| json!({ name: result }))
}

/// Whether a value has all that is expected. Its objects may have more members.
fn has(value: &Value, expected: &Value) -> bool {
    match (value, expected) {
        (_, Value::Object(members)) => members
            .iter()
            .all(|(name, member)| has(&value[name], member)),
        (Value::Array(all), Value::Array(expected)) => {
            all.len() == expected.len()
                && all.iter().zip(expected).all(|(one, other)| has(one, other))
        }
        _ => value == expected,
    }
}

#[tokio::test]
async fn drawn_batches_get_the_replies_of_one_command_after_the_other() -> Result<()> {
    let (cluster, mut model) = (start().await?, Model::default());
    let gateway = cluster.gateway("g1");
    for seed in 0..36 {
        let random = &mut StdRng::seed_from_u64(seed);
        let (channels, count) = (
            [1, 2, CHANNELS][seed as usize / 3 % 3],
            random.random_range(1..80),
        );
        let drawn = Vec::from_iter((0..count).map(|_| model.draw(random, channels)));
        let is_in_lines = seed % 3 == 2;
        let replies = if is_in_lines {
            let lines = drawn.iter().map(|(method, params, _)| {
                json!({ "method": method, "params": params }).to_string()
            });
            let answer = post(gateway, "/api", &Vec::from_iter(lines).join("\n")).await?;
            answer
                .lines()
                .map(serde_json::from_str)
                .collect::<Result<_, _>>()?
        } else {
            let commands = drawn
                .iter()
                .map(|(method, params, _)| json!({ *method: params }));
            batch(gateway, &Vec::from_iter(commands), seed % 3 == 0).await?
        };
        assert_eq!(replies.len(), count, "seed {seed}");
        for ((method, _, result), got) in drawn.into_iter().zip(replies) {
            let expected = reply(if is_in_lines { "result" } else { method }, result);
            assert!(has(&got, &expected), "seed {seed}: {got} lacks {expected}");
        }
    }
    Ok(())
}

#[tokio::test]
async fn only_a_parallel_batch_sends_different_channels_together() -> Result<()> {
    let cluster = start().await?;
    let gateway = cluster.gateway("g1");
    let sent = || {
        metric(
            gateway,
            "dunlin_bus_messages_published_total",
            &["kind=\"request\""],
        )
    };
    for (channels, is_parallel, messages) in [
        (30, false, 30.0..90.0),
        (30, true, 1.0..15.0),
        (1, false, 1.0..15.0),
    ] {
        let publish = |number| json!({ "publish": { "channel": format!("c{}", number % channels), "data": 1 } });
        let before = sent().await?;
        let replies = batch(gateway, &Vec::from_iter((0..30).map(publish)), is_parallel).await?;
        assert!(
            replies
                .iter()
                .all(|reply| reply["publish"]["offset"].is_u64()),
            "{replies:?}"
        );
        let count = sent().await? - before;
        assert!(
            messages.contains(&count),
            "{count} for {channels} channels, parallel: {is_parallel}"
        );
    }
    Ok(())
}

#[tokio::test]
async fn each_command_of_a_parallel_batch_has_its_own_rate_check() -> Result<()> {
    let server = Dev::start_configured(&format!("{APPS}publishes_per_s = 5"), &[]).await?;
    let publish = |number| json!({ "publish": { "channel": format!("c{number}"), "data": 1 } });
    let replies = batch(&server, &Vec::from_iter((0..100).map(publish)), true).await?;
    assert_eq!(replies[0]["publish"]["offset"], 1, "{replies:?}");
    assert!(
        replies.iter().any(|reply| reply["error"]["code"] == 111),
        "{replies:?}"
    );
    Ok(())
}

#[tokio::test]
async fn an_error_behind_the_channels_of_a_broadcast_has_its_line_and_column() -> Result<()> {
    let server = Dev::start_configured(APPS, &[]).await?;
    let body = "{\"channels\": [\n\"a\",\n\"bb\"], \"data\": 1, \"tags\": {\"a\": 1}}";
    let key = "x-api-key: api-key\r\n";
    let answer = request(&server.clients, "POST", "/api/broadcast", key, body).await?;
    assert!(answer.body.contains("line 3 column 33"), "{answer:?}");
    Ok(())
}
