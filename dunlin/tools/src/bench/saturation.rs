//! Publishes to many channels as fast as the server acknowledges.

use std::cell::Cell;
use std::sync::atomic::Ordering;

use anyhow::{Context, ensure};
use futures_util::future::try_join_all;
use hyper::StatusCode;
use serde_json::json;

use super::crowd::channel;
use super::dialect::Publisher;
use super::pace::{Pace, Progress};
use super::process::now_ns;
use super::setup::Setup;
use crate::client::{Connection, problem};

/// The requests of the publishers.
#[derive(Debug, Clone, Copy)]
pub(super) struct Saturation {
    pub(super) in_flight: u32,
    /// `None`: each request has one publication.
    pub(super) group: Option<Group>,
}

/// A request to the Centrifuge server API with this many publications.
#[derive(Debug, Clone, Copy)]
pub(super) enum Group {
    Broadcast(u32),
    ParallelBatch(u32),
    OrderedBatch(u32),
}

impl Saturation {
    /// Publishes for this many seconds. The channels of `pace` take turns, and its rate is ignored.
    pub(super) async fn publish(
        self,
        setup: &Setup,
        pace: Pace<'_>,
        seconds: u32,
        progress: &Progress,
    ) -> anyhow::Result<()> {
        let (turn, ends_ns) = (Cell::new(0), now_ns() + u64::from(seconds) * 1_000_000_000);
        let next = || channel(pace.run, turn.replace((turn.get() + 1) % pace.channels));
        let lane = async |_| {
            let mut publisher = Publisher::connect(setup).await?;
            while now_ns() < ends_ns {
                match (self.group, &mut publisher) {
                    (Some(group), Publisher::Http(connection)) => {
                        group
                            .publish(setup, connection, &next, pace.size, progress)
                            .await?
                    }
                    _ => {
                        progress
                            .publish(setup, &mut publisher, &next(), pace.size)
                            .await?
                    }
                }
            }
            anyhow::Ok(())
        };
        try_join_all((0..self.in_flight).map(&lane)).await.map(drop)
    }
}

impl Group {
    pub(super) fn publications(self) -> u32 {
        let (Self::Broadcast(count) | Self::ParallelBatch(count) | Self::OrderedBatch(count)) =
            self;
        count
    }

    async fn publish(
        self,
        setup: &Setup,
        connection: &mut Connection,
        next: &impl Fn() -> String,
        size: u32,
        progress: &Progress,
    ) -> anyhow::Result<()> {
        let data = setup.payload.data(now_ns(), size as usize);
        let channels = (0..self.publications()).map(|_| next());
        let (path, body) = match self {
            Self::Broadcast(_) => (
                "/api/broadcast",
                json!({ "channels": Vec::from_iter(channels), "data": data }),
            ),
            Self::ParallelBatch(_) | Self::OrderedBatch(_) => {
                let parallel = matches!(self, Self::ParallelBatch(_));
                let publish = |channel| json!({ "publish": { "channel": channel, "data": data } });
                (
                    "/api/batch",
                    json!({ "commands": Vec::from_iter(channels.map(publish)), "parallel": parallel }),
                )
            }
        };
        let body = body.to_string();
        let bytes = body.len();
        // A server that refuses the size closes the connection, often before its answer is read.
        let (status, body) = connection
            .post_with_api_key(path, &setup.app.secret, body)
            .await
            .with_context(|| format!("a request of {bytes} bytes failed, perhaps for its size"))?;
        // Errors of this API have the status 200.
        let refused = body.matches(r#""error":"#).count();
        ensure!(
            status == StatusCode::OK
                && !body.starts_with(r#"{"error""#)
                && refused == body.matches(r#""temporary":true"#).count(),
            "the server refused a publication: {}",
            problem(status, &body)
        );
        progress
            .refused
            .fetch_add(refused as u64, Ordering::Relaxed);
        progress.published.fetch_add(
            u64::from(self.publications()) - refused as u64,
            Ordering::Relaxed,
        );
        Ok(())
    }
}
