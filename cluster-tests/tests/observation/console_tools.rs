//! The commands of the console. Clusters run with the permissions of docs/operating/bus.md.

mod apps;
mod bundle;
mod channels;
mod clients;

use anyhow::{Result, ensure};
use cluster_tests::client::{Answer, request};
use cluster_tests::cluster::Cluster;
use cluster_tests::eventually;
use cluster_tests::nats::{Folder, NatsServer};
use cluster_tests::process::{CommandOutput, command, run_command};
use serde_json::Value;
use tokio::process::Command;

/// The names of the tokens, with their scopes.
const TOKENS: [(&str, &str); 3] = [
    ("viewer", "cluster:read"),
    ("reader", "cluster:read,content:read"),
    ("operator", "cluster:admin,content:read"),
];
const APP: &str = "[[apps]]\nid = 'app-id'\nkey = 'app-key'\nsecret = 'app-secret'\n";
/// Clears a terminal, begins a line of its own, and reverses the rest.
const HOSTILE: &str = "x\u{1b}[2J\u{9b}31m\nforged\u{202e}";

fn token(name: &str) -> String {
    format!("PLANTED-token-of-the-{name}-0123456789abcdef")
}

/// Two nodes that require tokens, and gateways.
struct Site {
    cluster: Cluster,
    folder: Folder,
}

impl Site {
    /// Takes the configuration of the nodes, and that of each gateway.
    async fn start(nodes: &str, gateways: &[&str]) -> Result<Self> {
        let nats = NatsServer::start_with(&crate::cluster::refusals::two_users()?).await?;
        let (bus, folder) = (nats.address(), Folder::new()?);
        let mut cluster = Cluster::on(nats, &["n1"]).await?;
        let mut tokens = String::new();
        for (name, scopes) in TOKENS {
            let file = folder.file(name, &token(name))?;
            tokens += &format!("file:{} {scopes} {name}\n", file.display());
        }
        let (tokens, config) = (
            folder.file("tokens", &tokens)?,
            folder.file("nodes.toml", nodes)?,
        );
        for name in ["n1", "n2"] {
            cluster.reach_bus_by(name, &format!("node:for-node@{bus}"));
            let mut node = cluster.node_command(name, &[]).await?;
            node.arg("--admin-token-file")
                .arg(&tokens)
                .arg("--config")
                .arg(&config);
            cluster.add_node_by(name, node).await?;
        }
        for (config, name) in gateways.iter().zip(["g1", "g2"]) {
            cluster.reach_bus_by(name, &format!("gateway:for-gateway@{bus}"));
            let mut gateway = cluster.gateway_without_apps(name);
            gateway
                .arg("--config")
                .arg(folder.file(&format!("{name}.toml"), config)?);
            cluster.add_gateway_by(name, gateway).await?;
        }
        cluster.ready().await;
        let site = Self { cluster, folder };
        for node in ["n1", "n2"] {
            let viewer = site.at(node, "viewer");
            viewer
                .awaits("inspect gateways", |all| {
                    rows(&all["gateways"]).len() == gateways.len()
                })
                .await;
            let is_settled =
                |shard: &Value| shard["moves_to"].is_null() && rows(&shard["standbys"]).len() == 1;
            viewer
                .awaits("inspect shards", |all| {
                    rows(&all["shards"]).iter().all(is_settled)
                })
                .await;
        }
        Ok(site)
    }

    fn at(&self, process: &str, name: &str) -> Console {
        Console {
            admin: self.cluster.admins()[process].into(),
            token: token(name),
        }
    }

    fn clients(&self, gateway: &str) -> &str {
        &self.cluster.gateway(gateway).clients
    }
}

/// An admin address, with a token.
struct Console {
    admin: String,
    token: String,
}

impl Console {
    fn without_token(admin: &str) -> Self {
        Self {
            admin: admin.into(),
            token: String::new(),
        }
    }

    /// Spaces separate the arguments of `line`.
    fn command(&self, line: &str) -> Command {
        let mut tool = command(line.split(' '));
        tool.args(["--admin", &self.admin])
            .env("DUNLIN_ADMIN_TOKEN", &self.token);
        tool
    }

    async fn run(&self, line: &str) -> Result<CommandOutput> {
        let ended = run_command(self.command(line), "").await?;
        assert_is_text(&ended.stdout);
        assert_is_text(&ended.stderr);
        Ok(ended)
    }

    async fn text(&self, line: &str) -> Result<String> {
        let ended = self.run(line).await?;
        ensure!(ended.status.success(), "{line}: {ended:?}");
        Ok(ended.stdout)
    }

    async fn json(&self, line: &str) -> Result<Value> {
        Ok(serde_json::from_str(
            &self.text(&format!("{line} --json")).await?,
        )?)
    }

    async fn prints(&self, line: &str, parts: &[&str]) -> Result<()> {
        let text = self.text(line).await?;
        println!("$ dunlin {}\n{text}", line.escape_debug());
        ensure!(
            parts.iter().all(|part| text.contains(part)),
            "expected {parts:?}"
        );
        Ok(())
    }

    async fn fails(&self, line: &str, code: i32, why: &str) -> Result<()> {
        let ended = self.run(line).await?;
        ensure!(
            ended.status.code() == Some(code) && ended.stderr.contains(why),
            "{line}: {ended:?}"
        );
        Ok(())
    }

    async fn awaits(&self, line: &str, holds: impl Fn(&Value) -> bool) -> Value {
        eventually(line, async || self.json(line).await.ok().filter(&holds)).await
    }

    async fn http(&self, method: &str, path: &str, body: &str) -> Result<Answer> {
        let header = format!("authorization: Bearer {}\r\n", self.token);
        request(&self.admin, method, path, &header, body).await
    }

    async fn has_event(&self, sentence: &str) {
        eventually(sentence, async || {
            let overview = self.http("GET", "/admin/overview", "").await.ok()?;
            overview.json()["events"]
                .to_string()
                .contains(sentence)
                .then_some(())
        })
        .await;
    }
}

fn assert_is_text(text: &str) {
    assert!(
        !text.contains(['\u{1b}', '\u{9b}', '\u{202e}']) && !text.contains("\nforged"),
        "{text:?}"
    );
}

fn rows(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

fn column(list: &Value, name: &str) -> Vec<Value> {
    rows(list).iter().map(|row| row[name].clone()).collect()
}

fn word(value: &Value) -> &str {
    value.as_str().expect("a string")
}
