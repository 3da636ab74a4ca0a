//! A `dunlin server` that is restarted with the same address and data directory.

use std::path::PathBuf;

use anyhow::{Result, ensure};
use serde::{Deserialize, Serialize};
use tokio::process::Command;

use crate::client::{EventStream, post_event_to};
use crate::cluster::APP;
use crate::nats::{Folder, free_address};
use crate::process::{Dev, command};

/// The place of a server.
#[derive(Debug)]
pub struct Single {
    pub clients: String,
    pub data: PathBuf,
    folder: Folder,
}

impl Single {
    pub fn new() -> Result<Self> {
        let folder = Folder::new()?;
        Ok(Self {
            clients: free_address()?,
            data: folder.path("my data"),
            folder,
        })
    }

    /// The command that starts the server with this configuration file.
    pub fn command(&self, config: &str) -> Result<Command> {
        let mut server = command([
            "server",
            "--listen",
            &self.clients,
            "--admin",
            "127.0.0.1:0",
        ]);
        server.arg("--data").arg(&self.data);
        server
            .arg("--config")
            .arg(self.folder.file("server.toml", config)?);
        if !config.contains("[[apps]]") {
            server.args(["--app", APP]);
        }
        Ok(server)
    }

    pub async fn start(&self, config: &str) -> Result<Dev> {
        Dev::start_command(self.command(config)?).await
    }
}

/// A client that has missed one publication.
#[derive(Debug, Serialize, Deserialize)]
pub struct AbsentClient {
    pub channel: String,
    cursor: String,
}

impl AbsentClient {
    /// Subscribes, leaves, and publishes to the channel.
    pub async fn from(address: &str, channel: &str) -> Result<Self> {
        let mut stream = EventStream::open_at(address, &format!("channel={channel}"), "").await?;
        let cursor = stream.block().await?.trim().replace("id: ", "");
        let event = serde_json::json!({ "name": "e", "channel": channel, "data": "missed" });
        let answer = post_event_to(address, &event).await?;
        ensure!(answer.status == 200, "{answer:?}");
        Ok(Self {
            channel: channel.into(),
            cursor,
        })
    }

    /// Resumes. Returns whether the publication arrives; otherwise a gap has.
    pub async fn resumes(&self, address: &str) -> Result<bool> {
        let query = format!("channel={}&last_event_id={}", self.channel, self.cursor);
        let mut stream = EventStream::open_at(address, &query, "").await?;
        let mut block = stream.block().await?;
        while block.starts_with("id: ") {
            block = stream.block().await?;
        }
        let has_arrived = block.contains("data: missed");
        ensure!(has_arrived || block.contains("event: gap"), "{block}");
        Ok(has_arrived)
    }
}
