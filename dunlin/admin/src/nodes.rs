//! The routes that drain and remove nodes, and the figure for an autoscaler.

use std::sync::PoisonError;

use admin_core::actions::plans::Action;
use admin_core::routes;
use admin_core::wire::api::process::{Connections, NodeChange};
use admin_core::wire::api::{Error, NO_MEMBER};
use apps_core::edit::Refusal;
use node::MemberError;
use proto::id::{NodeId, NodeRef};

use super::actions::Change;
use super::parameters::Call;
use super::router::{EarlyResponse, Routes};
use super::{Admin, NOT_A_NODE, Nodes};

pub(super) fn add_to(router: &mut Routes) {
    router.json(&routes::CONNECTIONS, connections);
    router.json(&routes::DRAIN_NODE, drain);
    router.json(&routes::REMOVE_NODE, remove);
}

async fn connections(Call { admin, .. }: Call) -> Result<Connections, Refusal> {
    let roster = admin.roster.lock().unwrap_or_else(PoisonError::into_inner);
    let figures = nodes(&admin)?.connections();
    let sum = figures.and_then(|figures| figures.sum(&|gateway| roster.stops(gateway)));
    let sum = sum.map_err(|missing| (503, missing.to_string()))?;
    Ok(Connections {
        connections: sum.connections,
        gateways: sum.gateways,
    })
}

async fn drain(change: Change) -> Result<NodeChange, EarlyResponse> {
    let (nodes, name) = named(&change.call.admin, change.call.in_path("name"))?;
    let perform = async { decided(nodes.drain(name.clone()).await) };
    change.run(Action::DrainNode(name.clone()), perform).await
}

async fn remove(change: Change) -> Result<NodeChange, EarlyResponse> {
    let (nodes, name) = named(&change.call.admin, change.call.in_path("name"))?;
    let perform = async { decided(nodes.remove(name.clone()).await) };
    change.run(Action::RemoveNode(name.clone()), perform).await
}

/// The interface to the nodes, and the name of the requested node.
pub(super) fn named<'a>(admin: &'a Admin, name: &str) -> Result<(&'a dyn Nodes, NodeId), Refusal> {
    let nodes = nodes(admin)?;
    let name = name
        .parse()
        .map_err(|error| (404, format!("name: {error}")))?;
    Ok((nodes, name))
}

/// The interface to the nodes, if this process is one.
pub(super) fn nodes(admin: &Admin) -> Result<&dyn Nodes, Refusal> {
    admin.nodes.as_deref().ok_or((404, NOT_A_NODE.into()))
}

fn decided(decided: Result<NodeRef, MemberError>) -> Result<NodeChange, Error> {
    let NodeRef { id, incarnation } = decided.map_err(|error| match &error {
        // A process that is no node answers 404 too.
        MemberError::NoMember(_) => Error {
            code: Some(NO_MEMBER),
            ..(404, error.to_string()).into()
        },
        MemberError::Refused(_) => (409, error.to_string()).into(),
        MemberError::Undecided(..) => (503, error.to_string()).into(),
    })?;
    Ok(NodeChange {
        incarnation: incarnation.0,
        node: id.to_string(),
    })
}
