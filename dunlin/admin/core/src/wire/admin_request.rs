//! Admin requests: what a node asks other processes to do for an operator, and their replies.
//!
//! ```text
//!   node ── admin.orders: Request ──▶ one gateway, all gateways, or all processes
//!        ◀── admin.stats: Fragment, Fragment, …
//! ```
//!
//! The usual permissions at NATS allow both directions, and keep gateways from sending orders.

use std::collections::{BTreeMap, BTreeSet};

use apps_core::edit::Refusal;
use proto::channel::ChannelKey;
use proto::console::Subject;
use proto::console::traces::Poll;
use proto::id::AppId;
use proto::payload::PayloadLimit;
use proto::position::{Epoch, Offset};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::wire::api::channels::{HistorySearch, ListCursor, TestEvent};
use crate::wire::api::revoking::UserChange;
use crate::wire::api::usage::AppRange;

/// Bytes of a reply in one message. Their second encoding at most doubles them.
const FRAGMENT_BYTES: usize = 128 * 1_024;
/// Most bytes of one reply.
const REPLY_BYTES_MAX: usize = 32 * 1_024 * 1_024;

/// What a process is asked to do.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AdminRequest {
    /// Succeeds at a gateway that is ready and serves this app.
    Serves(AppId),
    Channels {
        app: AppId,
        prefix: String,
        after: Option<ListCursor>,
        limit: usize,
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        hides_users: bool,
    },
    Members {
        key: ChannelKey,
        after: Option<String>,
        limit: usize,
    },
    History(HistorySearch),
    /// Checks a test event without publishing it.
    Check(TestEvent),
    Publish(TestEvent),
    Usage(AppRange),
    /// Closes the connections that an inquiry finds for a user. The reply is their number, or null at a
    /// gateway that lacks the app.
    Disconnect(AppId, std::sync::Arc<str>),
    /// Checks a revocation without performing it. The reply is `true` if the app has `members_are_users`.
    /// Since format 3, like the next.
    CheckRevocation(UserChange),
    /// The reply is the user's [`Restrictions`](crate::wire::api::revoking::Restrictions).
    Revoke(UserChange),
    /// Asks about single clients. Gateways may send it too, on `admin.watch`.
    Inquiry(Inquiry),
    /// Returns [`Digests`](crate::console::differences::Digests) of the settings of a gateway. Since format 3.
    Digests {
        salt: u64,
        by_app: bool,
    },
    /// Returns the process's part of a support bundle.
    Describe,
}

/// The result of an admin request.
pub type Reply = Result<Value, Refusal>;

/// A process. A node and a gateway can have the same name.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct Peer {
    pub role: PeerRole,
    pub name: String,
}

#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum PeerRole {
    Node,
    Gateway,
    /// A gateway and a node in one process.
    Server,
}

impl PeerRole {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Node => "node",
            Self::Gateway => "gateway",
            Self::Server => "server",
        }
    }
}

/// A process whose part is missing in a response.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct MissingPeer {
    #[serde(flatten)]
    pub peer: Peer,
    pub why: String,
}

/// An admin request on the bus.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Request {
    pub id: u64,
    pub to: BTreeSet<Peer>,
    #[serde(rename = "errand")]
    pub admin_request: AdminRequest,
}

/// A part of the JSON of a [`Reply`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fragment {
    /// [`Request::id`].
    #[serde(rename = "errand")]
    admin_request: u64,
    from: Peer,
    /// Bytes of the reply before this part.
    start: usize,
    is_last: bool,
    text: String,
}

impl Fragment {
    /// The messages for a reply, in order.
    pub fn all(admin_request: u64, from: &Peer, reply: &Reply, limit: PayloadLimit) -> Vec<Self> {
        let whole = serde_json::json!(reply).to_string();
        if whole.len() > REPLY_BYTES_MAX {
            let why = format!("its reply exceeds {} MiB", REPLY_BYTES_MAX >> 20);
            return Self::all(admin_request, from, &Err((503, why)), limit);
        }
        let (mut all, mut start) = (Vec::new(), 0);
        while start < whole.len() {
            let end = whole.floor_char_boundary(start + limit.share(FRAGMENT_BYTES));
            all.push(Self {
                admin_request,
                from: from.clone(),
                start,
                is_last: end == whole.len(),
                text: whole[start..end].into(),
            });
            start = end;
        }
        all
    }
}

/// The replies to one request.
#[derive(Debug)]
pub struct Replies {
    id: u64,
    /// The text so far of each process that has not finished.
    pending: BTreeMap<Peer, String>,
    finished: BTreeMap<Peer, Reply>,
}

impl Replies {
    pub fn to(request: &Request) -> Self {
        let pending = request.to.iter().map(|peer| (peer.clone(), String::new()));
        Self {
            id: request.id,
            pending: pending.collect(),
            finished: BTreeMap::new(),
        }
    }

    /// Ignores fragments for other requests, and from processes that were not asked.
    pub fn receive(&mut self, fragment: Fragment) {
        let text = self.pending.get_mut(&fragment.from);
        let Some(text) = text.filter(|_| fragment.admin_request == self.id) else {
            return;
        };
        let reply = if fragment.start != text.len() || text.len() > REPLY_BYTES_MAX {
            Err((503, "the bus has lost a part of its reply".into()))
        } else {
            text.push_str(&fragment.text);
            if !fragment.is_last {
                return;
            }
            serde_json::from_str(text).unwrap_or_else(|_| Err(not_understood()))
        };
        self.pending.remove(&fragment.from);
        self.finished.insert(fragment.from, reply);
    }

    pub fn are_complete(&self) -> bool {
        self.pending.is_empty()
    }

    pub fn have_success(&self) -> bool {
        self.finished.values().any(Result::is_ok)
    }

    /// One reply for each process that was asked.
    pub fn finish(self) -> BTreeMap<Peer, Reply> {
        let why = "no reply: it is down or overloaded, runs an earlier release, or lacks a permission at NATS";
        let silent = self.pending.into_keys();
        let silent = silent.map(|peer| (peer, Err((503, why.into()))));
        silent.chain(self.finished).collect()
    }
}

/// The error for a reply that has an unexpected form.
pub fn not_understood() -> Refusal {
    (503, "the reply was not understood".into())
}

/// What a process is asked.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Inquiry {
    /// The connections and events of a subject, in all channels or in one.
    Clients(Subject, Option<ChannelKey>),
    Lagging(Option<AppId>),
    Largest(Option<AppId>),
    Errors(Option<AppId>),
    Trace(Poll),
    /// The reply is a [`Located`](crate::console::search::Located).
    Locate(ChannelKey, Wanted),
    /// Any connections. Version 0.2.0 does not reply to this, nor to the following ones.
    Sample(Option<AppId>),
    /// The reply is a [`ChannelPart`](crate::console::subscribers::ChannelPart).
    Channel(ChannelKey),
    /// The reply is the number of subscribers of each channel.
    Counts(Vec<ChannelKey>),
}

/// Which message an operator means. Times are milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Wanted {
    Latest,
    /// Without an epoch, it is in the present one.
    Position(Option<Epoch>, Offset),
    Nearest {
        at: u64,
        within: u64,
    },
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(edit: fn(&mut Vec<Fragment>)) -> Result<(), String> {
        let peer = Peer {
            role: PeerRole::Gateway,
            name: "g1".into(),
        };
        let mut replies = Replies::to(&Request {
            id: 7,
            to: [peer.clone()].into(),
            admin_request: AdminRequest::Describe,
        });
        let sent = Value::from("\"€".repeat(100_000));
        let mut fragments = Fragment::all(7, &peer, &Ok(sent.clone()), PayloadLimit::default());
        edit(&mut fragments);
        for fragment in fragments {
            let bytes = serde_json::to_vec(&fragment).unwrap().len();
            assert!(bytes < proto::codec::PAYLOAD_BYTES_MAX);
            replies.receive(fragment);
        }
        let reply = replies.finish().remove(&peer).unwrap();
        assert!(reply.map_err(|(_, why)| why)? == sent);
        Ok(())
    }

    #[test]
    fn a_large_reply_arrives_whole_or_is_reported() {
        assert_eq!(after(|_| {}), Ok(()));
        let why = |edit| after(edit).unwrap_err();
        assert!(why(|all| drop(all.remove(1))).contains("lost a part"));
        assert!(why(|all| drop(all.pop())).starts_with("no reply"));
        assert!(
            why(|all| all.iter_mut().for_each(|one| one.admin_request = 8)).starts_with("no reply")
        );
    }
}
