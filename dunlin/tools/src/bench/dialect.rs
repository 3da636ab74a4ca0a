//! The protocols that the benchmark speaks.

use anyhow::{Context, bail};
use clap::ValueEnum;
use hyper::StatusCode;
use node::feed::Link;
use serde_json::json;

use super::setup::Setup;
use crate::client::{Connection, Event, RequestError};
use crate::terminal::one_line;
use crate::wire::parse;
use crate::wire::pusher::Frame;

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Dialect {
    Pusher,
    /// Centrifugo with `--client.insecure` and `--http_api.insecure`.
    Centrifugo,
    /// Events that Mastodon does not filter, like those of a home timeline.
    Mastodon,
    /// Statuses that Mastodon filters for each reader.
    MastodonFiltered,
}

/// The server has asked a new client to connect again at once.
#[derive(Debug, thiserror::Error)]
#[error(
    "the gateway keeps sending new clients on; start it with --rebalance none, or raise its connections_max"
)]
pub(super) struct Redirect;

impl Dialect {
    pub(super) fn name(self) -> String {
        self.to_possible_value()
            .map(|value| value.get_name().to_owned())
            .unwrap_or_default()
    }

    /// The path at which a subscriber connects, and its first message if it needs one.
    pub(super) fn opening(
        self,
        key: &str,
        channel: &str,
        number: usize,
    ) -> (String, Option<String>) {
        match self {
            Self::Pusher => {
                let subscribe =
                    json!({ "event": "pusher:subscribe", "data": { "channel": channel } });
                (
                    format!("/app/{key}?protocol=7&client=dunlin-bench"),
                    Some(subscribe.to_string()),
                )
            }
            Self::Centrifugo => {
                let (connect, subscribe) = (
                    json!({ "id": 1, "connect": {} }),
                    json!({ "id": 2, "subscribe": { "channel": channel } }),
                );
                (
                    "/connection/websocket".into(),
                    Some(format!("{connect}\n{subscribe}")),
                )
            }
            Self::Mastodon | Self::MastodonFiltered => (
                format!(
                    "/api/v1/streaming?access_token=bench-{number}&stream=hashtag&tag={channel}"
                ),
                None,
            ),
        }
    }

    /// Whether a message confirms the subscription.
    pub(super) fn confirms(self, text: &str) -> anyhow::Result<bool> {
        if self == Self::Centrifugo {
            let last = parse(text.lines().last().unwrap_or_default())?;
            if last["subscribe"].is_object() || last["connect"].is_object() {
                return Ok(last["subscribe"].is_object());
            }
        } else {
            match Frame::read(text)? {
                Frame::Established(_) => return Ok(false),
                Frame::Subscribed { .. } => return Ok(true),
                Frame::Error(_) if parse(text)?["data"]["code"] == 4200 => {
                    return Err(Redirect.into());
                }
                _ => {}
            }
        }
        bail!("the server refused a subscription: {}", one_line(text))
    }
}

/// A connection for publishing.
pub(super) enum Publisher {
    Http(Connection),
    Redis(Link),
}

impl Publisher {
    pub(super) async fn connect(setup: &Setup) -> anyhow::Result<Self> {
        if matches!(setup.dialect, Dialect::Pusher | Dialect::Centrifugo) {
            return setup.server.connect().await.map(Self::Http);
        }
        let url = setup.redis.as_deref().context("Mastodon needs --redis")?;
        let server = dunlin_config::redis_server("--redis", url).map_err(anyhow::Error::msg)?;
        Ok(Self::Redis(Link::open(&server).await?))
    }

    pub(super) async fn publish(
        &mut self,
        setup: &Setup,
        channel: &str,
        data: &str,
    ) -> anyhow::Result<(StatusCode, String)> {
        match self {
            Self::Redis(connection) => {
                let event = if setup.dialect == Dialect::Mastodon {
                    "b"
                } else {
                    "update"
                };
                let account = json!({ "id": "1", "username": "a", "acct": "a@b.example" });
                let status = json!({ "account": account, "mentions": [], "media_attachments": [], "content": "<p>Hello</p>", "data": data });
                let message = json!({ "event": event, "payload": status }).to_string();
                let channel = format!("timeline:hashtag:{}", channel.replace('-', ""));
                connection.publish(&channel, message.as_bytes()).await?;

                Ok(Default::default())
            }
            Self::Http(connection) if setup.dialect == Dialect::Centrifugo => {
                connection
                    .post_with_token(
                        "/api/publish",
                        None,
                        json!({ "channel": channel, "data": data }).to_string(),
                    )
                    .await
            }
            Self::Http(connection) => {
                let event = Event {
                    channel,
                    name: "b",
                    data,
                    idempotency_key: None,
                };
                match connection.publish(&setup.app, &event).await {
                    // Some servers close the connection after each response.
                    Err(RequestError::NotSent(_)) => {
                        *connection = setup.server.connect().await?;
                        Ok(connection.publish(&setup.app, &event).await?)
                    }
                    published => Ok(published?),
                }
            }
        }
    }
}
