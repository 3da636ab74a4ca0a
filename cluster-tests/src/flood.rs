//! An app that sends more valid requests than a server can keep, beside the usual app.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::{Result, ensure};
use gateway::protocol::pusher::auth;
use proto::app::Secret;
use proto::time::UnixTime;
use serde_json::{Value, json};

use crate::client::{Pusher, post_event_to, request};
use crate::pace;

/// The flooding app, for `--app`.
pub const APP: &str = "flood:flood-key:flood-secret";
const KEY: &str = "flood-key";
const SECRET: &str = "flood-secret";
const EVENTS: &str = "/apps/flood/events";
/// The channel that gets each large event.
const HOT: &str = "hot";

/// Floods one address. Each request uses new channel names.
#[derive(Debug)]
pub struct Flood {
    address: String,
    /// Keeps the channels of several floods apart.
    id: usize,
    requests: usize,
    /// Requests that were answered with 200.
    pub accepted: usize,
    /// Requests that were refused for lack of memory.
    pub refused: usize,
}

impl Flood {
    pub fn new(address: &str) -> Self {
        static CREATED: AtomicUsize = AtomicUsize::new(0);
        Self {
            address: address.into(),
            id: CREATED.fetch_add(1, Ordering::Relaxed),
            requests: 0,
            accepted: 0,
            refused: 0,
        }
    }

    /// Offers this many MiB in publications of 64 KiB, up to 30 MiB per second.
    pub async fn large(&mut self, mib: usize) -> Result<()> {
        let data = "x".repeat(64 * 1_024);
        for _ in 0..mib {
            let mut channels = self.names(15);
            channels.push(HOT.into());
            self.publish(&channels, &data, "").await?;
            pace(Duration::from_millis(30)).await;
        }
        Ok(())
    }

    /// Like [`Self::large`], but a client reads the channels, so that the publications are pinned
    /// for repairs. Returns how many requests were refused.
    pub async fn followed(&mut self, mib: usize) -> Result<usize> {
        let (data, refused) = ("x".repeat(64 * 1_024), self.refused);
        let (mut reader, channels) = (self.connect().await?, self.names(64));
        for channel in &channels {
            reader.subscribe(channel).await?;
        }
        let reading = tokio::spawn(async move { while reader.text().await.is_ok() {} });
        for channels in channels.chunks(4).cycle().take(4 * mib) {
            self.publish(channels, &data, "").await?;
            pace(Duration::from_millis(5)).await;
        }
        reading.abort();
        Ok(self.refused - refused)
    }

    /// Offers this many publications of one byte, each with an idempotency key.
    pub async fn tiny(&mut self, count: usize) -> Result<()> {
        for _ in 0..count / 100 {
            let key = format!("idempotency-key: key-{}\r\n", self.requests);
            self.publish(&self.names(100), "x", &key).await?;
        }
        Ok(())
    }

    /// Asks for this many memberships, 100 on each connection, without waiting for answers.
    pub async fn members(&self, count: usize) -> Result<Vec<Pusher>> {
        let user = json!({ "user_id": "u", "user_info": "x".repeat(900) }).to_string();
        let mut clients = Vec::new();
        for _ in 0..count / 100 {
            let mut client = self.connect().await?;
            for number in 0..100 {
                let channel = format!("presence-{}-{number}", client.socket_id);
                let (id, name) = (client.socket_id.parse()?, channel.parse()?);
                let signed = auth::channel_signature(&Secret::new(SECRET), id, &name, Some(&user));
                let auth = format!("{KEY}:{signed}");
                let data = json!({ "channel": channel, "auth": auth, "channel_data": user });
                let frame = json!({ "event": "pusher:subscribe", "data": data });
                client.send(&frame).await?;
            }
            clients.push(client);
        }
        Ok(clients)
    }

    /// Connects clients that subscribe to all large events, and then read nothing.
    pub async fn slow_readers(&self, count: usize) -> Result<Vec<Pusher>> {
        let mut clients = Vec::new();
        for _ in 0..count {
            let mut client = self.connect().await?;
            client.subscribe(HOT).await?;
            clients.push(client);
        }
        Ok(clients)
    }

    async fn connect(&self) -> Result<Pusher> {
        let mut client = Pusher::open_at(&self.address, &format!("/app/{KEY}")).await?;
        let greeting = client.frame().await?;
        let data: Value = serde_json::from_str(greeting["data"].as_str().unwrap_or_default())?;
        client.socket_id = data["socket_id"].as_str().unwrap_or_default().into();
        Ok(client)
    }

    fn names(&self, count: usize) -> Vec<String> {
        let name = |number| format!("job-{}-{}-{number}", self.id, self.requests);
        (0..count).map(name).collect()
    }

    /// Publishes. After every tenth request, checks that the usual app can publish too.
    async fn publish(&mut self, channels: &[String], data: &str, headers: &str) -> Result<()> {
        let body = json!({ "name": "e", "channels": channels, "data": data }).to_string();
        let head = auth::Request {
            method: "POST",
            path: EVENTS,
            query: "",
        };
        let secret = Secret::new(SECRET);
        let query = auth::sign_request(KEY, &secret, head, body.as_bytes(), UnixTime::now());
        let target = format!("{EVENTS}?{query}");
        let answer = request(&self.address, "POST", &target, headers, &body).await?;
        if answer.status == 200 {
            self.accepted += 1;
        } else {
            let is_of_key = !headers.is_empty() && answer.code() == "idempotency_full";
            ensure!(answer.code() == "overloaded" || is_of_key, "{answer:?}");
            self.refused += 1;
        }
        self.requests += 1;
        if self.requests.is_multiple_of(10) {
            let event = json!({ "name": "e", "channel": "small", "data": "x" });
            let answer = post_event_to(&self.address, &event).await?;
            ensure!(answer.status == 200, "the small app is refused: {answer:?}");
        }
        Ok(())
    }
}
