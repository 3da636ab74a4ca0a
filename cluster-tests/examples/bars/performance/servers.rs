//! Starts the processes of one variant.

use std::any::Any;
use std::path::Path;

use anyhow::{Context, Result};
use cluster_tests::certificate::Certificate;
use cluster_tests::cluster::Cluster;
use cluster_tests::nats::Folder;
use cluster_tests::process::Dev;
use cluster_tests::services::Service;
use cluster_tests::single::Single;
use serde_json::json;

use super::{GATEWAYS, Layout, Product, Transport, Variant};
use crate::centrifuge::{CONFIG_OF_DUNLIN, config_of_centrifugo};
use crate::centrifugo::{Centrifugo, tls_config};
use crate::pids_of;
use crate::wss::url_of;

/// Running servers, which end when this is dropped.
pub(super) struct Servers {
    /// One for each process that serves clients.
    pub(super) urls: Vec<String>,
    /// All processes, including NATS or Redis, separated by commas.
    pub(super) pids: String,
    _processes: Box<dyn Any>,
}

impl Servers {
    pub(super) async fn start(
        (product, layout, transport): Variant,
        centrifugo: &Path,
        certificate: &Certificate,
    ) -> Result<Self> {
        let tls = (transport == Transport::Wss).then_some(certificate);
        let count = match layout {
            Layout::Single => 1,
            Layout::Cluster => 2,
            Layout::Tenth | Layout::Whole => GATEWAYS,
        };
        match product {
            Product::Dunlin if count == 1 => Self::single(tls).await,
            Product::Dunlin => Self::cluster(count, tls).await,
            Product::Centrifugo => Self::centrifugo(centrifugo, count, tls).await,
        }
    }

    async fn single(tls: Option<&Certificate>) -> Result<Self> {
        let place = Single::new()?;
        let mut command = place.command(CONFIG_OF_DUNLIN)?;
        if let Some(certificate) = tls {
            command.args(certificate.arguments()?);
        }
        let server = Dev::start_command(command).await?;
        Ok(Self {
            urls: vec![url_of(&server.clients, tls.is_some())],
            pids: server.pid().to_string(),
            _processes: Box::new((server, place)),
        })
    }

    async fn cluster(gateways: usize, tls: Option<&Certificate>) -> Result<Self> {
        let (folder, nodes) = (Folder::new()?, ["n1", "n2", "n3"]);
        let config = folder.file("dunlin.toml", CONFIG_OF_DUNLIN)?;
        let (mut cluster, mut urls) = (Cluster::empty(&nodes).await?, Vec::new());
        for node in nodes {
            cluster.add_node(node, &[]).await?;
        }
        for name in (1..=gateways).map(|number| format!("g{number}")) {
            let mut command = cluster.gateway_without_apps(&name);
            // No load balancer could take a client to another gateway.
            command.args(["--rebalance=none", "--config"]).arg(&config);
            if let Some(certificate) = tls {
                command.args(certificate.arguments()?);
            }
            cluster.add_gateway_by(&name, command).await?;
            urls.push(url_of(&cluster.gateway(&name).clients, tls.is_some()));
        }
        cluster.ready().await;
        cluster.protected().await;
        Ok(Self {
            urls,
            pids: pids_of(&cluster),
            _processes: Box::new((cluster, folder)),
        })
    }

    async fn centrifugo(program: &Path, count: usize, tls: Option<&Certificate>) -> Result<Self> {
        let mut config = config_of_centrifugo();
        if let Some(certificate) = tls {
            config["http_server"]["tls"] = tls_config(certificate, true);
        }
        let (mut urls, mut pids, mut servers) = (Vec::new(), Vec::new(), Vec::new());
        let redis = if count > 1 {
            Some(Service::redis("").await?)
        } else {
            None
        };
        if let Some(redis) = &redis {
            config["engine"] = json!({ "type": "redis", "redis": { "address": redis.url } });
            let info = redis.ask(&["INFO", "server"])?;
            let pid = info
                .lines()
                .find_map(|line| line.strip_prefix("process_id:"));
            pids.push(pid.context("Redis names no process id")?.to_owned());
        }
        for _ in 0..count {
            let server = Centrifugo::start(program, config.clone()).await?;
            urls.push(url_of(&server.address, tls.is_some()));
            pids.push(server.pid.to_string());
            servers.push(server);
        }
        Ok(Self {
            urls,
            pids: pids.join(","),
            _processes: Box::new((servers, redis)),
        })
    }
}
