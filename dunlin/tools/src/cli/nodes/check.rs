//! `dunlin nodes check`: asks each pod of a StatefulSet, before the StatefulSet is changed.
//!
//! It uses only routes that all versions have, because a new version checks the old cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::RangeInclusive;
use std::time::Duration;

use admin_core::actions::capacity::{self, PlannedGateways};
use admin_core::actions::rollout::{PlannedPods, Pod, Pods};
use admin_core::routes;
use admin_core::wire::api::inspect::{Gateway, Gateways, Node, Nodes};
use anyhow::{Context, ensure};
use clap::Args;
use dunlin_config::exit::{Exit, Failure};
use dunlin_config::{environment, values};
use futures_util::future::join_all;
use hyper::StatusCode;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::cli::inspect::print;
use crate::cli::url::Url;
use crate::client::{Connection, Server, problem};
use crate::terminal::one_line;
use admin_core::wire::api::process::Status;

/// Pods that are asked even if fewer are planned, to find the cluster while its first pods are down.
const ASKED_MIN: u32 = 7;

#[derive(Debug, Args)]
pub(super) struct Check {
    /// Name of the StatefulSet, whose nodes are NAME-0, NAME-1 and so on.
    #[arg(long, value_name = "NAME")]
    statefulset: String,
    /// The number of nodes after the change.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=1_000))]
    replicas: u32,
    /// Admin address of each pod, with {} for its ordinal. If it requires a token, set
    /// DUNLIN_ADMIN_TOKEN to a token with the scope cluster:read.
    #[arg(long, value_name = "ADDRESS")]
    pod_admin: String,
    /// The setting `revision` of the nodes after the change; nodes with another one are
    /// restarted. Without it, only the number of nodes is checked.
    #[arg(long, value_name = "TEXT")]
    revision: Option<String>,
    /// The setting `cluster` of the nodes after the change, which must be the present one.
    #[arg(long, env = "DUNLIN_CHECK_CLUSTER", value_name = "NAME", value_parser = values::text::<String>())]
    cluster: Option<String>,
    /// Name of the Deployment of the gateways. With it, they must have room for their present clients
    /// after the change.
    #[arg(
        long,
        env = "DUNLIN_CHECK_DEPLOYMENT",
        value_name = "NAME",
        requires = "gateways", value_parser = values::text::<String>()
    )]
    deployment: Option<String>,
    /// The number of gateways after the change, or a range in which the present number stays.
    #[arg(long, env = "DUNLIN_CHECK_GATEWAYS", value_name = "N|MIN-MAX", requires = "deployment", value_parser = values::by(range))]
    gateways: Option<RangeInclusive<u32>>,
    /// The clients that one gateway accepts after the change; by default as many as now.
    #[arg(long, env = "DUNLIN_CHECK_CONNECTIONS_MAX", value_name = "N", requires = "deployment", value_parser = values::within(values::count::<u32>, 1..=u32::MAX))]
    connections_max: Option<u32>,
    /// A name beside those of the pods that always exists. If it does not, theirs prove nothing.
    #[arg(long, env = "DUNLIN_CHECK_KNOWN_HOST", value_name = "NAME", value_parser = values::text::<String>())]
    known_host: Option<String>,
    /// Wait this long for the change to become safe.
    #[arg(long, value_name = "SECONDS", default_value_t = 0)]
    wait_s: u64,
}

fn range(text: &str) -> Result<RangeInclusive<u32>, String> {
    let (fewest, most) = text.split_once('-').unwrap_or((text, text));
    match (fewest.parse(), most.parse()) {
        (Ok(fewest), Ok(most)) if fewest <= most => Ok(fewest..=most),
        _ => Err("expected a number, or a range such as 3-20".into()),
    }
}

/// The part of `/admin/overview` with the limits of the gateways.
#[derive(Deserialize)]
struct Limits {
    gateways: BTreeMap<String, Limit>,
}

#[derive(Deserialize)]
struct Limit {
    clients_max: Option<u32>,
}

/// The result of asking one pod.
enum PodAnswer {
    /// With the members and the gateways that it knows.
    Runs(Pod, Vec<Node>, Vec<Gateway>),
    /// Its name does not exist.
    Absent,
    /// It may run. Network policies can drop or refuse connections, also only those of a new pod.
    Silent(anyhow::Error),
}

impl Check {
    pub(super) fn run(&self) -> Result<(), Failure> {
        if !self.pod_admin.contains("{}") {
            return Err(Exit::Usage.because("--pod-admin: expected {} for the ordinal of the pod"));
        }
        self.address(0)?;
        let runtime = crate::cli::runtime()?;
        let timeout = Duration::from_secs(self.wait_s);
        print(&crate::cli::repeat(timeout, || {
            runtime.block_on(self.check())
        })?)
    }

    fn planned(&self) -> PlannedPods<'_> {
        PlannedPods {
            name: &self.statefulset,
            replicas: self.replicas,
            revision: self.revision.as_deref(),
            cluster: self.cluster.as_deref(),
        }
    }

    /// `None`: the gateways are not checked, or none runs.
    async fn planned_gateways(&self, pods: &Pods) -> Result<Option<PlannedGateways<'_>>, Failure> {
        let (Some(name), Some(replicas)) = (self.deployment.as_deref(), self.gateways.clone())
        else {
            return Ok(None);
        };
        let connections_max = match (
            self.connections_max,
            pods.iter().find(|(_, pod)| pod.serves),
        ) {
            (None, Some((ordinal, _))) => {
                let limit = present_limit(&self.address(*ordinal)?, name).await;
                limit.map_err(|error| Exit::Unavailable.with(error))?
            }
            (given, _) => given,
        };
        Ok(connections_max.map(|connections_max| PlannedGateways {
            name,
            replicas,
            connections_max,
        }))
    }

    fn address(&self, ordinal: u32) -> Result<Server, Failure> {
        let address = self.pod_admin.replace("{}", &ordinal.to_string()).parse();
        address.map_err(|why| Exit::Usage.because(format!("--pod-admin: {why}")))
    }

    async fn check(&self) -> Result<String, Failure> {
        let planned = self.planned();
        let (mut pods, mut members, mut silent) = (Pods::new(), Vec::new(), None);
        let (mut asked, mut gateway_lists) = (BTreeSet::new(), Vec::new());
        let mut next: BTreeSet<u32> = (0..self.replicas.max(ASKED_MIN)).collect();
        while !next.is_empty() {
            let answers = join_all(next.iter().map(|ordinal| self.ask(*ordinal))).await;
            for (ordinal, answer) in next.iter().zip(answers) {
                match answer? {
                    PodAnswer::Runs(pod, known, gateways) => {
                        // A node without a leader may have an old list.
                        if members.is_empty() || (pod.serves && !known.is_empty()) {
                            members = known;
                        }
                        pods.insert(*ordinal, pod);
                        gateway_lists.push(gateways);
                    }
                    PodAnswer::Absent => {}
                    PodAnswer::Silent(error) => silent = silent.or(Some(error)),
                }
            }
            asked.append(&mut next);
            let ordinals = members
                .iter()
                .filter_map(|node| planned.ordinal(&node.name));
            next.extend(ordinals.filter(|ordinal| !asked.contains(ordinal)));
        }
        if let Some(host) = self.known_host.as_deref().filter(|_| pods.is_empty()) {
            let found = tokio::net::lookup_host((host, 0)).await;
            let why =
                || format!("{host} is not found either, so the domain of the cluster may be wrong");
            silent = silent.or(found.with_context(why).err());
        }
        if let Some(error) = silent.filter(|_| members.is_empty()) {
            return Err(Exit::Unavailable.because(format!(
                "could not find out whether the cluster runs: {error:#}. Check DNS and network \
                 policies. If you know that all nodes are down, skip this check: in the chart, \
                 set hooks.check=false"
            )));
        }
        // A node that has just started, or has lost the bus, knows too few gateways.
        let have_room = |planned: PlannedGateways<'_>| {
            let mut lists = gateway_lists.iter();
            lists.try_for_each(|gateways| planned.check(gateways))
        };
        let gateways = self.planned_gateways(&pods).await?;
        let checked = planned.check(&pods, &members);
        let checked = checked.and_then(|()| gateways.map_or(Ok(()), have_room));
        checked.map_err(|why| Exit::Broken.because(format!("the change is not safe: {why}")))?;
        Ok(match members.len() {
            0 => "no cluster runs, so the change is safe\n".to_owned(),
            count => format!(
                "the change is safe; {} nodes answer, and the cluster has {count} members\n",
                pods.len()
            ),
        })
    }

    async fn ask(&self, ordinal: u32) -> Result<PodAnswer, Failure> {
        let (address, name) = (self.address(ordinal)?, self.planned().pod(ordinal));
        let answers = async { Answers::of(address.connect().await?).await };
        match answers.await {
            Ok(answers) => {
                let read = answers
                    .read(&name)
                    .with_context(|| format!("could not ask {address}"));
                read.map_err(|error| Exit::Unavailable.with(error))
            }
            Err(error) if is_absent(&error) => Ok(PodAnswer::Absent),
            Err(error) => Ok(PodAnswer::Silent(error)),
        }
    }
}

/// The fewest clients that a running gateway of a Deployment accepts.
async fn present_limit(node: &Server, deployment: &str) -> anyhow::Result<Option<u32>> {
    let (mut connection, token) = (node.connect().await?, environment::admin_token());
    let (code, text) = connection
        .get_with_token(routes::OVERVIEW.path(), token.as_ref())
        .await?;
    ensure!(code.is_success(), "{}", problem(code, &text));
    let Limits { gateways } = serde_json::from_str(&text)?;
    let own = gateways
        .iter()
        .filter(|(name, _)| capacity::belongs(name, deployment));
    Ok(own.filter_map(|(_, limit)| limit.clients_max).min())
}

/// The responses of one node.
struct Answers {
    status: (StatusCode, String),
    members: (StatusCode, String),
    gateways: (StatusCode, String),
    serving: (StatusCode, String),
    readiness: (StatusCode, String),
}

impl Answers {
    async fn of(mut connection: Connection) -> anyhow::Result<Self> {
        let token = environment::admin_token();
        let token = token.as_ref();
        Ok(Self {
            serving: connection
                .get_with_token(routes::READY.path(), None)
                .await?,
            readiness: connection
                .get_with_token(Url::of(&routes::READY).with("protected", "").as_str(), None)
                .await?,
            status: connection
                .get_with_token(routes::STATUS.path(), token)
                .await?,
            members: connection
                .get_with_token(routes::INSPECT_NODES.path(), token)
                .await?,
            gateways: connection
                .get_with_token(routes::INSPECT_GATEWAYS.path(), token)
                .await?,
        })
    }

    fn read(self, name: &str) -> anyhow::Result<PodAnswer> {
        let (code, text) = &self.status;
        ensure!(
            *code != StatusCode::UNAUTHORIZED,
            "it does not accept DUNLIN_ADMIN_TOKEN (401), which needs the scope cluster:read. \
             If this change of the chart brings another Secret for tokens, copy the present admin-token into it. \
             To go on unchecked, upgrade with hooks.check=false, or roll back with --no-hooks"
        );
        ensure!(
            code.is_success(),
            "{}; it must be an admin address, and DUNLIN_ADMIN_TOKEN needs the scope cluster:read",
            problem(*code, text)
        );
        let status: Status = serde_json::from_str(text).context("it is not a node")?;
        ensure!(
            status.name == name,
            "it is {}, not {name}; check --statefulset",
            one_line(&status.name)
        );
        let serves = self.serving.0.is_success();
        let members = list(&self.members, serves, |list: Nodes| list.nodes)?;
        let gateways = list(&self.gateways, serves, |list: Gateways| list.gateways)?;
        let (code, text) = &self.readiness;
        let why = || one_line(text.trim().trim_start_matches("not ready: "));
        let pod = Pod {
            revision: status.revision.unwrap_or_default(),
            cluster: status.cluster_name.unwrap_or_default(),
            serves,
            unready: (!code.is_success()).then(why),
        };
        Ok(PodAnswer::Runs(pod, members, gateways))
    }
}

/// Reads a list of processes. A node has none until it has registered.
fn list<L: DeserializeOwned, T>(
    (code, text): &(StatusCode, String),
    serves: bool,
    items: impl FnOnce(L) -> Vec<T>,
) -> anyhow::Result<Vec<T>> {
    ensure!(code.is_success() || !serves, "{}", problem(*code, text));
    Ok(match code.is_success() {
        true => items(serde_json::from_str(text)?),
        false => Vec::new(),
    })
}

/// Whether an error shows that a name does not exist. The standard library has only the text of the
/// C library for a failed lookup: these are those of glibc, musl and macOS.
fn is_absent(error: &anyhow::Error) -> bool {
    const UNKNOWN: [&str; 4] = [
        "not known",
        "No address associated",
        "does not resolve",
        "no usable address",
    ];
    let mut causes = error
        .chain()
        .filter_map(|cause| cause.downcast_ref::<io::Error>());
    causes.any(|cause| {
        let text = cause.to_string();
        UNKNOWN.iter().any(|words| text.contains(words))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_of_dns_does_not_count_as_a_missing_pod() {
        let is_absent_with = |why| {
            let error = io::Error::other(format!("failed to lookup address information: {why}"));
            is_absent(&anyhow::Error::from(error).context("could not connect"))
        };
        assert!(is_absent_with("Name or service not known"));
        assert!(is_absent_with("Name does not resolve"));
        assert!(!is_absent_with("Temporary failure in name resolution"));
        assert!(!is_absent_with("Try again"));
    }
}
