//! `dunlin nodes check`: asks each pod of a StatefulSet, before the StatefulSet is changed.
//!
//! It uses only routes that all versions have, because a new version checks the old cluster.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::time::Duration;

use admin_core::api::inspect::{Node, Nodes};
use admin_core::rollout::{PlannedPods, Pod, Pods};
use anyhow::{Context, ensure};
use clap::Args;
use dunlin_config::environment;
use dunlin_config::exit::{Exit, Failure};
use futures_util::future::join_all;
use hyper::StatusCode;
use serde::Deserialize;

use crate::cli::inspect::print;
use crate::client::{Connection, Server, problem};
use crate::terminal::one_line;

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
    /// Wait this long for the change to become safe.
    #[arg(long, value_name = "SECONDS", default_value_t = 0)]
    wait_s: u64,
}

/// What `/admin/status` of a node contains.
#[derive(Deserialize)]
struct Status {
    name: String,
    #[serde(default)]
    revision: String,
}

/// The result of asking one pod.
enum PodAnswer {
    /// With the members that it knows.
    Runs(Pod, Vec<Node>),
    /// Its name does not exist, or nothing listens there.
    Absent,
    /// It may run, behind a firewall for example.
    Silent(anyhow::Error),
}

impl Check {
    pub(super) fn run(&self) -> Result<(), Failure> {
        if !self.pod_admin.contains("{}") {
            return Err(Exit::Usage.because("--pod-admin: expected {} for the ordinal of the pod"));
        }
        self.address(0)?;
        let runtime = crate::cli::runtime()?;
        let patience = Duration::from_secs(self.wait_s);
        print(&crate::cli::repeat(patience, || {
            runtime.block_on(self.check())
        })?)
    }

    fn planned(&self) -> PlannedPods<'_> {
        PlannedPods {
            name: &self.statefulset,
            replicas: self.replicas,
            revision: self.revision.as_deref(),
        }
    }

    fn address(&self, ordinal: u32) -> Result<Server, Failure> {
        let address = self.pod_admin.replace("{}", &ordinal.to_string()).parse();
        address.map_err(|why| Exit::Usage.because(format!("--pod-admin: {why}")))
    }

    async fn check(&self) -> Result<String, Failure> {
        let planned = self.planned();
        let (mut pods, mut members, mut silent) = (Pods::new(), Vec::new(), None);
        let mut asked = BTreeSet::new();
        let mut next: BTreeSet<u32> = (0..self.replicas.max(ASKED_MIN)).collect();
        while !next.is_empty() {
            let answers = join_all(next.iter().map(|ordinal| self.ask(*ordinal))).await;
            for (ordinal, answer) in next.iter().zip(answers) {
                match answer? {
                    PodAnswer::Runs(pod, known) => {
                        // A node without a leader may have an old list.
                        if members.is_empty() || (pod.serves && !known.is_empty()) {
                            members = known;
                        }
                        pods.insert(*ordinal, pod);
                    }
                    PodAnswer::Absent => {}
                    PodAnswer::Silent(error) => silent = Some(error),
                }
            }
            asked.append(&mut next);
            let ordinals = members
                .iter()
                .filter_map(|node| planned.ordinal(&node.name));
            next.extend(ordinals.filter(|ordinal| !asked.contains(ordinal)));
        }
        if let Some(error) = silent.filter(|_| members.is_empty()) {
            return Err(Exit::Unavailable.because(format!(
                "could not find out whether the cluster runs: {error:#}. Check DNS and network policies. If all nodes are down, skip this check"
            )));
        }
        let checked = planned.check(&pods, &members);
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

/// The responses of one node.
struct Answers {
    status: (StatusCode, String),
    members: (StatusCode, String),
    serving: (StatusCode, String),
    readiness: (StatusCode, String),
}

impl Answers {
    async fn of(mut connection: Connection) -> anyhow::Result<Self> {
        let token = environment::admin_token();
        let token = token.as_ref();
        Ok(Self {
            serving: connection.get_with_token("/readyz", None).await?,
            readiness: connection.get_with_token("/readyz?protected", None).await?,
            status: connection.get_with_token("/admin/status", token).await?,
            members: connection
                .get_with_token("/admin/inspect/nodes", token)
                .await?,
        })
    }

    fn read(self, name: &str) -> anyhow::Result<PodAnswer> {
        let (code, text) = &self.status;
        ensure!(
            code.is_success(),
            "{}; DUNLIN_ADMIN_TOKEN needs the scope cluster:read",
            problem(*code, text)
        );
        let status: Status = serde_json::from_str(text).context("it is not a node")?;
        ensure!(
            status.name == name,
            "it is {}, not {name}; check --statefulset",
            one_line(&status.name)
        );
        let serves = self.serving.0.is_success();
        let (code, text) = &self.members;
        // A node has no list until it has registered.
        ensure!(code.is_success() || !serves, "{}", problem(*code, text));
        let members = match code.is_success() {
            true => serde_json::from_str::<Nodes>(text)?.nodes,
            false => Vec::new(),
        };
        let (code, text) = &self.readiness;
        let why = || one_line(text.trim().trim_start_matches("not ready: "));
        let pod = Pod {
            revision: status.revision,
            serves,
            unready: (!code.is_success()).then(why),
        };
        Ok(PodAnswer::Runs(pod, members))
    }
}

/// Whether an error shows that no process runs at an address. The standard library has only the
/// text of the C library for a failed lookup: these are those of glibc and musl for unknown names.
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
        cause.kind() == ErrorKind::ConnectionRefused
            || UNKNOWN.iter().any(|words| text.contains(words))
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
