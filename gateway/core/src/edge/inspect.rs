//! Questions of operators about internal state, passed on to the node that can answer.

use std::collections::BTreeMap;
use std::time::Duration;

use proto::id::NodeId;
use proto::inspection::{Answer, Question};
use proto::message::Request;
use proto::shard::ShardId;
use proto::time::Timestamp;

use super::effect::Effect;
use super::nodes::Nodes;
use super::owners::Owners;
use crate::uplink::Ticket;

/// How long a node may take to answer.
pub const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// Unanswered questions at most. Beyond this, questions are refused.
const PENDING_MAX: usize = 64;

/// The unanswered questions.
#[derive(Debug, Default)]
pub(super) struct Inspections(BTreeMap<Ticket, Inspection>);

#[derive(Debug)]
struct Inspection {
    node: NodeId,
    question: Question,
    deadline: Timestamp,
    /// Whether the first node has named another one.
    is_redirected: bool,
}

impl Inspections {
    /// Returns the request for a node, or the refusal for the operator.
    pub(super) fn ask(
        &mut self,
        now: Timestamp,
        ticket: Ticket,
        question: Question,
        owners: &Owners,
        nodes: &Nodes,
    ) -> Effect {
        if self.0.len() >= PENDING_MAX {
            let reason =
                format!("{PENDING_MAX} questions are open at this gateway; ask again later");
            return unavailable(ticket, reason);
        }
        let node = match addressee(now, &question, owners, nodes) {
            Ok(node) => node,
            Err(reason) => return unavailable(ticket, reason),
        };
        let inspection = Inspection {
            node,
            question,
            deadline: now + ANSWER_TIMEOUT,
            is_redirected: false,
        };
        let request = inspection.request(ticket);
        self.0.insert(ticket, inspection);
        request
    }

    /// A node has answered. If it names another node, that one is asked, but only once. If
    /// both maps are outdated, the shard is just moving.
    pub(super) fn answered(&mut self, ticket: Ticket, answer: Answer) -> Option<Effect> {
        let inspection = self.0.get_mut(&ticket)?;
        let answer = match answer {
            Answer::NotOwner { owner } if !inspection.is_redirected => {
                (inspection.is_redirected, inspection.node) = (true, owner.id);
                return Some(inspection.request(ticket));
            }
            Answer::NotOwner { owner } => Answer::Unavailable(format!(
                "node {} was named as the owner and says that it is {}; the shard is moving: ask again",
                inspection.node, owner.id
            )),
            answer => answer,
        };
        self.0.remove(&ticket);
        Some(Effect::InspectReply { ticket, answer })
    }

    /// The requests of all unanswered questions.
    pub(super) fn requests(&self) -> impl Iterator<Item = Effect> {
        self.0
            .iter()
            .map(|(ticket, inspection)| inspection.request(*ticket))
    }

    pub(super) fn tick(&mut self, now: Timestamp, effects: &mut Vec<Effect>) {
        for (ticket, late) in self
            .0
            .extract_if(.., |_, inspection| inspection.deadline <= now)
        {
            let reason = format!("node {} did not answer within 2 s", late.node);
            effects.push(unavailable(ticket, reason));
        }
    }
}

impl Inspection {
    fn request(&self, ticket: Ticket) -> Effect {
        Effect::Request {
            node: self.node.clone(),
            request: Request::Inspect {
                id: ticket.0,
                question: self.question.clone(),
            },
        }
    }
}

/// The node that can answer, or the reason why none can.
fn addressee(
    now: Timestamp,
    question: &Question,
    owners: &Owners,
    nodes: &Nodes,
) -> Result<NodeId, String> {
    let node = match question {
        Question::Channel { key } | Question::Latest { key } => &owners.of(key).owner.id,
        Question::Shard { shard } => {
            let unknown = || format!("there are shards 0 to {}", owners.sharding().count - 1);
            &owners.get(*shard).ok_or_else(unknown)?.owner.id
        }
        Question::Busiest { node } => node,
        Question::Jobs { .. } => {
            return Err("only nodes know jobs; ask the admin address of a node".into());
        }
        Question::Nodes
        | Question::Gateways
        | Question::Shards
        | Question::Standbys
        | Question::Events => {
            // Before the first beat: any node in the map.
            let named = nodes.is_empty().then(|| &owners[ShardId(0)].owner.id);
            let node = nodes.any(now).or(named);
            node.ok_or("no node was heard on the bus in the last 2 s; are nodes running?")?
        }
    };
    Ok(node.clone())
}

fn unavailable(ticket: Ticket, reason: String) -> Effect {
    let answer = Answer::Unavailable(reason);
    Effect::InspectReply { ticket, answer }
}
