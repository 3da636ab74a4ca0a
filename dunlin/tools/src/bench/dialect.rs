//! The protocols that the benchmark speaks.

use anyhow::{Context, ensure};
use clap::ValueEnum;
use hyper::StatusCode;
use node::feed::Link;
use serde_json::json;

use super::setup::Setup;
use crate::client::{Connection, Event, RequestError};
use crate::terminal::one_line;
use crate::wire::centrifuge::Encoding;

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Dialect {
    Pusher,
    /// The Centrifuge protocol in JSON, of Dunlin or Centrifugo. The secret of --app is the API key. It uses the paths without /app/KEY; see bare_paths.
    Centrifugo,
    /// The Centrifuge protocol in Protobuf.
    CentrifugoProtobuf,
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

    /// `None`: it is not the Centrifuge protocol.
    pub(super) fn centrifuge(self) -> Option<Encoding> {
        match self {
            Self::Centrifugo => Some(Encoding::Json),
            Self::CentrifugoProtobuf => Some(Encoding::Protobuf),
            Self::Pusher | Self::Mastodon | Self::MastodonFiltered => None,
        }
    }
}

/// A connection for publishing.
pub(super) enum Publisher {
    Http(Connection),
    Redis(Link),
}

impl Publisher {
    pub(super) async fn connect(setup: &Setup) -> anyhow::Result<Self> {
        if !matches!(setup.dialect, Dialect::Mastodon | Dialect::MastodonFiltered) {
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
            Self::Http(connection) if setup.dialect.centrifuge().is_some() => {
                let body = json!({ "channel": channel, "data": data }).to_string();
                let (status, body) = connection
                    .post_with_api_key("/api/publish", &setup.app.secret, body)
                    .await?;
                // Errors of this API have the status 200.
                let is_error = status == StatusCode::OK && body.starts_with(r#"{"error""#);
                if is_error && body.contains(r#""temporary":true"#) {
                    return Ok((StatusCode::SERVICE_UNAVAILABLE, body));
                }
                ensure!(
                    !is_error,
                    "the server refused a publication: {}",
                    one_line(&body)
                );
                Ok((status, body))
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
