//! The window for answers with content: publications, members, and names of channels.
//!
//! A gateway cannot tell a lost answer from a late one, so it repeats joins and queries. These
//! repetitions must be cheap:
//!
//! 1. A first try allows no content. An owner that has some answers with its size.
//! 2. The request then waits here. In its turn it is sent with a new id and an **allowance**.
//! 3. A repetition allows no content again. Content that is on its way arrives before the answer
//!    to it, because both come from one shard. If a size arrives instead, the content was lost.
//!
//! The allowances bound what beats, leases and acknowledgements can wait behind on the bus.
//!
//! At 1 MB/s, that is about a second. The price is a second round trip for each answer with content. A
//! window counted in requests could hold only two, because each may bring 400 KiB.

use std::collections::{HashMap, VecDeque};
use std::time::Duration;

use proto::id::{AppId, NodeRef};
use proto::time::Timestamp;

use super::by_app::ByApp;

/// The sum of all allowances: a second of a bus with 1 MB/s.
const BYTES_MAX: usize = 1_024 * 1_024;
/// The part of one node, so that a node which does not answer leaves room for the others.
const NODE_BYTES_MAX: usize = BYTES_MAX / 2;
/// An allowance without any answer ends after this time. Its request goes on, without content.
const LASTS: Duration = Duration::from_secs(5);

/// A request, by the id that its answer has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum RequestId {
    Join(u64),
    Query(u64),
}

/// A request that waits, and the bytes that it will allow.
type Waiting = (RequestId, u32);

/// The requests that may bring content, and those that wait for that.
#[derive(Debug, Default)]
pub(super) struct Allowances {
    granted: HashMap<RequestId, (NodeRef, u32)>,
    /// The ends of the allowances, the earliest first. Most are answered before.
    ends: VecDeque<(Timestamp, RequestId)>,
    /// In the order of their turns.
    nodes: VecDeque<NodeWindow>,
}

#[derive(Debug)]
struct NodeWindow {
    node: NodeRef,
    /// The sum of its allowances.
    bytes: usize,
    /// Joins on which live delivery depends. They go first.
    live: VecDeque<Waiting>,
    others: ByApp<Waiting>,
}

impl Allowances {
    /// An owner has stated the size of an answer. `app`: `None` if live delivery depends on it.
    pub(super) fn wait(&mut self, node: &NodeRef, app: Option<&AppId>, id: RequestId, bytes: u32) {
        // The content can grow until the request is sent.
        let allowance = bytes
            .saturating_mul(2)
            .min(NODE_BYTES_MAX as u32)
            .max(bytes);
        let window = self.window(node);
        match app {
            Some(app) => window.others.push(app, (id, allowance)),
            None => window.live.push_back((id, allowance)),
        }
    }

    /// Whether any request waits.
    pub(super) fn has_waiting(&self) -> bool {
        self.nodes.iter().any(|window| window.first().is_some())
    }

    /// The next request for which there is room. [`Self::grant`] follows if it is still wanted. One
    /// that is larger than the room goes alone.
    pub(super) fn next(&mut self) -> Option<Waiting> {
        let fits = |used: usize, more: u32, most| used == 0 || used + more as usize <= most;
        let (at, bytes) = self.nodes.iter().enumerate().find_map(|(at, window)| {
            let (_, bytes) = window.first()?;
            fits(window.bytes, bytes, NODE_BYTES_MAX).then_some((at, bytes))
        })?;
        // It keeps its turn, or small requests to other nodes could delay it for ever.
        let used = self.nodes.iter().map(|window| window.bytes).sum();
        if !fits(used, bytes, BYTES_MAX) {
            return None;
        }
        let mut window = self.nodes.remove(at)?;
        let next = window.pop();
        self.nodes.push_back(window);
        next
    }

    /// A request with an allowance was sent.
    pub(super) fn grant(&mut self, now: Timestamp, node: &NodeRef, id: RequestId, bytes: u32) {
        self.window(node).bytes += bytes as usize;
        self.granted.insert(id, (node.clone(), bytes));
        self.ends.push_back((now + LASTS, id));
    }

    /// A request has got any answer, so no content is on its way for it.
    pub(super) fn release(&mut self, id: RequestId) {
        if !self.granted.is_empty()
            && let Some((node, bytes)) = self.granted.remove(&id)
        {
            self.window(&node).bytes -= bytes as usize;
        }
    }

    /// Ends the allowances that are too old, and frees what a crowd has left.
    pub(super) fn tick(&mut self, now: Timestamp) {
        while let Some((_, id)) = self.ends.pop_front_if(|(end, _)| *end <= now) {
            self.release(id);
        }
        self.nodes
            .retain(|window| window.bytes > 0 || window.first().is_some());
        if self.nodes.is_empty() {
            *self = Self::default();
        }
    }

    fn window(&mut self, node: &NodeRef) -> &mut NodeWindow {
        let known = self.nodes.iter().position(|window| window.node == *node);
        let at = known.unwrap_or_else(|| {
            self.nodes.push_back(NodeWindow {
                node: node.clone(),
                bytes: 0,
                live: VecDeque::new(),
                others: ByApp::default(),
            });
            self.nodes.len() - 1
        });
        &mut self.nodes[at]
    }
}

impl NodeWindow {
    /// The request whose turn it is.
    fn first(&self) -> Option<Waiting> {
        self.live.front().or_else(|| self.others.first()).copied()
    }

    fn pop(&mut self) -> Option<Waiting> {
        self.live.pop_front().or_else(|| self.others.pop())
    }
}
