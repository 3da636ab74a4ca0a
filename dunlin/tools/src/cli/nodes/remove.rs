//! `dunlin nodes remove`: removes nodes from the cluster, if necessary after they have
//! stopped and other nodes have taken over their shards.

use std::time::Duration;

use admin_core::actions::rollout::PlannedPods;
use admin_core::routes;
use admin_core::wire::api::inspect::Nodes;
use clap::Args;
use dunlin_config::exit::{Exit, Failure};
use hyper::StatusCode;
use proto::id::NodeId;
use proto::node_state::Liveness;
use serde_json::json;

use crate::cli::inspect::{AdminTarget, print};
use crate::cli::url::Url;
use crate::client::problem;
use crate::terminal;

#[derive(Debug, Args)]
pub(super) struct Remove {
    /// Names of the nodes.
    #[arg(required_unless_present = "statefulset", value_name = "NAME")]
    names: Vec<NodeId>,
    /// Instead of names: remove the members NAME-ORDINAL that this StatefulSet does not have with
    /// --replicas pods.
    #[arg(
        long,
        value_name = "NAME",
        requires = "replicas",
        conflicts_with = "names"
    )]
    statefulset: Option<String>,
    /// The number of nodes that the StatefulSet keeps.
    #[arg(long, value_name = "N", requires = "statefulset", conflicts_with = "names", value_parser = clap::value_parser!(u32).range(1..))]
    replicas: Option<u32>,
    /// Seconds to wait until the nodes have stopped, other nodes have taken over their shards, and
    /// the server can be reached; 0 does not wait.
    #[arg(long, value_name = "SECONDS", default_value_t = 0)]
    wait_s: u64,
    #[command(flatten)]
    at: AdminTarget,
}

/// The result of an attempt to remove a node.
#[derive(Debug, PartialEq, Eq)]
enum Attempt {
    /// The node is removed. Contains the response.
    Removed(String),
    /// There is no member with this name.
    NoMember,
    /// The state of the cluster does not allow it yet.
    Refused(String),
    /// There was no decision.
    Undecided(String),
}

impl Attempt {
    /// Reads a response. `why` is the description of an error.
    fn of(status: StatusCode, text: String, why: String) -> Self {
        let is_no_member = || {
            let body: serde_json::Value = serde_json::from_str(&text).unwrap_or_default();
            match body["code"].as_str() {
                Some(code) => code == admin_core::wire::api::NO_MEMBER,
                // Nodes of 0.2.0 send no code.
                None => problem(status, &text).contains("is not a member of the cluster"),
            }
        };
        match status {
            status if status.is_success() => Self::Removed(text),
            // The response is also 404 if the server is not a node.
            StatusCode::NOT_FOUND if is_no_member() => Self::NoMember,
            StatusCode::CONFLICT => Self::Refused(why),
            _ => Self::Undecided(why),
        }
    }
}

impl Remove {
    /// Removes the nodes, and prints a line or a JSON object for each one.
    pub(super) fn run(&self) -> Result<(), Failure> {
        let mut left = None;
        crate::cli::repeat(Duration::from_secs(self.wait_s), || {
            let left = match &mut left {
                Some(left) => left,
                None => left.insert(self.chosen()?),
            };
            self.remove_all(left)?.map_or(Ok(()), Err)
        })
    }

    /// The nodes to remove.
    fn chosen(&self) -> Result<Vec<NodeId>, Failure> {
        let Some((name, replicas)) = self.statefulset.as_deref().zip(self.replicas) else {
            return Ok(self.names.clone());
        };
        let planned = PlannedPods {
            name,
            replicas,
            revision: None,
            cluster: None,
        };
        let members: Nodes = self
            .at
            .parse_answer(&self.at.read(routes::INSPECT_NODES.path())?)?;
        let dropped = members
            .nodes
            .iter()
            .filter(|node| planned.drops(&node.name));
        let dropped: Vec<NodeId> = dropped.filter_map(|node| node.name.parse().ok()).collect();
        if dropped.is_empty() && !self.at.json {
            print(&format!(
                "no member is beyond {}\n",
                planned.pod(replicas - 1)
            ))?;
        }
        Ok(dropped)
    }

    /// Tries to remove each node once. Returns why some are left.
    fn remove_all(&self, left: &mut Vec<NodeId>) -> Result<Option<Failure>, Failure> {
        let running = match self.wait_s {
            0 => Ok(Vec::new()),
            _ => self.running(),
        };
        let (mut reasons, mut is_decided) = (Vec::new(), true);
        for name in std::mem::take(left) {
            let attempt = match &running {
                Ok(running) => self.remove(&name, running),
                Err(why) => Attempt::Undecided(why.clone()),
            };
            is_decided &= !matches!(attempt, Attempt::Undecided(_));
            match attempt {
                Attempt::Removed(text) => print(&self.removed(&name, &text))?,
                Attempt::NoMember => print(&self.no_member(&name))?,
                Attempt::Refused(why) | Attempt::Undecided(why) => {
                    reasons.push(why);
                    left.push(name);
                }
            }
        }
        if left.is_empty() {
            return Ok(None);
        }
        reasons.dedup();
        // Scripts rely on a single exit code for a single name.
        let is_simple = self.names.len() == 1 && self.wait_s == 0;
        let exit = if is_decided && !is_simple {
            Exit::Data
        } else {
            Exit::Unavailable
        };
        Ok(Some(exit.because(reasons.join("; "))))
    }

    fn remove(&self, name: &NodeId, running: &[String]) -> Attempt {
        if running.iter().any(|running| running == name.as_str()) {
            return Attempt::Refused(format!("node {name} still runs; stop it"));
        }
        match self
            .at
            .post(Url::of(&routes::REMOVE_NODE).with("name", name).as_str())
        {
            Ok((status, text)) => {
                let why = self.at.refused(status, &text);
                Attempt::of(status, text, why)
            }
            Err(failure) => Attempt::Undecided(format!("{:#}", failure.error)),
        }
    }

    /// The nodes that have not stopped, as far as the others know.
    fn running(&self) -> Result<Vec<String>, String> {
        let nodes = self.at.read(routes::INSPECT_NODES.path());
        let nodes = nodes.and_then(|text| self.at.parse_answer::<Nodes>(&text));
        let nodes = nodes.map_err(|failure| format!("{:#}", failure.error))?;
        let running = nodes
            .nodes
            .into_iter()
            .filter(|node| node.gossip != Liveness::Down);
        Ok(running.map(|node| node.name).collect())
    }

    fn removed(&self, name: &NodeId, text: &str) -> String {
        if self.at.json {
            return format!("{}\n", terminal::json(text.trim_end()));
        }
        format!("removed node {name}; if it is started again, it joins again\n")
    }

    fn no_member(&self, name: &NodeId) -> String {
        if self.at.json {
            return format!(
                "{}\n",
                json!({ "incarnation": null, "node": name.as_str() })
            );
        }
        format!("node {name} is not a member of the cluster\n")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_missing_member_counts_as_removed() {
        let attempt = |status: u16, text: &str| {
            let status = StatusCode::from_u16(status).unwrap();
            Attempt::of(status, text.to_owned(), "why".into())
        };
        let removed = r#"{"incarnation":4,"node":"n"}"#;
        assert_eq!(attempt(200, removed), Attempt::Removed(removed.into()));
        let missing = r#"{"error":"node n is not a member of the cluster","status":404}"#;
        assert_eq!(attempt(404, missing), Attempt::NoMember);
        let coded = r#"{"code":"no_member","error":"in other words","status":404}"#;
        assert_eq!(attempt(404, coded), Attempt::NoMember);
        let gateway = r#"{"error":"this process is not a node of a cluster; use the admin address of a node","status":404}"#;
        let undecided = || Attempt::Undecided("why".into());
        assert_eq!(attempt(404, gateway), undecided());
        assert_eq!(attempt(404, ""), undecided());
        assert_eq!(attempt(503, missing), undecided());
        assert_eq!(attempt(409, missing), Attempt::Refused("why".into()));
    }
}
