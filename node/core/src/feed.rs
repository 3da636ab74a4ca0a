//! Channels that are fed from an external *source*: a server that sends the messages of *topics*
//! to its subscribers. A node listens to the channels that gateways follow in its shards.
//!
//! The source keeps nothing, so during a move both owners listen. All subscribers receive its
//! messages in one order. A *claim* that passes through the source therefore divides them exactly:
//!
//! ```text
//!   old owner ─ publishes ─┤ stops, holds a b ──────┤ answers with a b, unsubscribes
//!   source    ───────────────── a ────── b ── claim ── c ── answer ──▶
//!   new owner                subscribes ├ b, dropped ┤ holds c ┤ publishes a b c
//! ```
//!
//! Every node answers a claim, and the source reports how many have received it. So no time is spent
//! waiting for a dead owner. What no answer covers is a gap: see `gaps`.
//!
//! Comparing contents instead would confuse two equal messages. Only owners listen, so the load on
//! the source does not grow with the gateways. A listening standby would avoid the gap at an
//! owner's death, but double that load.

mod claims;
mod gaps;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use proto::channel::ChannelKey;
use proto::position::Offset;
use proto::quota::VISITS_MAX;
use proto::shard::ShardId;
use proto::time::{Timestamp, UnixTime};
use serde::{Deserialize, Serialize};

pub use gaps::Cause;
use gaps::{Coverage, Gaps};

/// How long an old owner waits for a claim. A new owner makes claims for twice as long.
pub(crate) const HOLD: Duration = Duration::from_secs(5);
/// How long a new owner waits for answers.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// Most bytes that all channels hold. The source disconnects a subscriber for which 32 MiB wait.
const HELD_BYTES_MAX: usize = 16 * 1_024 * 1_024;
/// How often the keys of topics are set.
pub const REFRESH: Duration = Duration::from_secs(360);

/// The conventions of a source.
#[derive(Debug, Clone, Copy)]
pub struct Source {
    /// The topic of a channel. `None`: the source does not feed it.
    pub topic: fn(&ChannelKey) -> Option<String>,
    /// Whether the topic of a channel gets one of the [keys](Work::keys).
    pub has_key: fn(&ChannelKey) -> bool,
    /// How long a subscription may take to begin. The messages of a longer time count as lost.
    pub begins_within: Duration,
}

/// An event of a topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Message {
    pub event: Arc<str>,
    pub payload: Arc<str>,
    pub received_at: UnixTime,
}

impl Message {
    fn bytes(&self) -> usize {
        64 + self.event.len() + self.payload.len()
    }
}

/// Whether any gateway follows a channel.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Demand {
    pub shard: ShardId,
    pub key: ChannelKey,
    pub is_followed: bool,
    /// The last offset of the channel.
    pub head: Offset,
    /// The offset of a gateway that begins to follow, and whose clients expect all later events.
    pub resumes: Option<Offset>,
    /// Whether a [`FeedEvent::Start`] follows that offset.
    pub is_before_start: bool,
    /// Whether the epoch has begun with this demand, so that no other gateway has a position in it.
    pub is_new_epoch: bool,
    /// Whether the previous owner has handed over all that it has published.
    pub is_released: bool,
}

/// An event for a shard.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FeedItem {
    pub shard: ShardId,
    pub key: ChannelKey,
    pub event: FeedEvent,
}

/// What has happened to a channel at the source.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FeedEvent {
    Message(Message),
    /// Messages may have been lost before the next one.
    Gap,
    /// The node listens from here on, and does not know what came before. That is a gap only if a
    /// gateway returns from an earlier offset, to this owner or a later one.
    Start,
}

/// What nodes send each other through the source.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Notice {
    /// For all nodes.
    Claim {
        from: u64,
        number: u64,
        channels: Vec<String>,
    },
    /// For one node: what arrived before its claim, in those channels that the sender held.
    Answer {
        to: u64,
        number: u64,
        held: Vec<(String, Vec<Message>)>,
    },
}

/// What happens to a feed.
#[derive(Debug)]
pub enum Input {
    /// The node serves a shard that another node may have served.
    Started(ShardId),
    Stopped(ShardId),
    /// The next owner of a stopped shard has all that this node has published.
    Released(ShardId),
    Demand(Demand),
    /// A message of a topic.
    Message(String, Message),
    /// Messages that came too late for their shards. Must precede all later inputs.
    Returned(Vec<FeedItem>),
    /// Its shard had no room for it.
    Dropped(FeedItem),
    Notice(Notice),
    /// This many nodes have received the last claim.
    Claimed(usize),
    /// The source has performed the last work.
    Worked,
    /// There is a new connection to the source, without subscriptions.
    Connected,
    Tick,
}

/// What is to be done at the source, in this order.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Work {
    pub subscribe: Vec<String>,
    pub notices: Vec<Notice>,
    pub unsubscribe: Vec<String>,
    /// Topics whose key is set. It tells their publishers that a subscriber exists, and expires.
    pub keys: BTreeSet<String>,
}

/// The topics that a node listens to, and the messages that it holds during moves.
#[derive(Debug)]
pub struct Feed {
    source: Source,
    /// Random, so that it differs between processes.
    me: u64,
    channels: BTreeMap<String, Channel>,
    of_shards: BTreeSet<(ShardId, String)>,
    started: BTreeMap<ShardId, Timestamp>,
    /// The channels of stopped shards, and since when.
    leaving: BTreeMap<String, Timestamp>,
    /// The stopped shards that were released. Of others, the last publications may be lost.
    released: BTreeSet<ShardId>,
    claims: BTreeMap<u64, Claim>,
    claimed: u64,
    /// Channels that the source has not been told about.
    changed: BTreeSet<String>,
    work: Work,
    refreshed_at: Option<Timestamp>,
    /// The number of connections to the source that have begun or ended.
    connection: u64,
    /// Where the pass continues that sets keys, and subscribes again after a new connection.
    pass: Option<Bound<String>>,
    held_bytes: usize,
    gaps: Gaps,
    /// Messages for which there was no room, until the driver counts them.
    pub dropped: u64,
}

#[derive(Debug)]
struct Channel {
    shard: ShardId,
    key: ChannelKey,
    /// While the channel is claimed: how many held messages have arrived before the claim.
    before_claim: Option<usize>,
    held: Vec<Message>,
    coverage: Coverage,
    /// The connection on which it was subscribed.
    connection: u64,
}

impl Channel {
    fn fed(&self, event: FeedEvent) -> FeedItem {
        FeedItem {
            shard: self.shard,
            key: self.key.clone(),
            event,
        }
    }
}

#[derive(Debug)]
struct Claim {
    channels: Vec<String>,
    since: Timestamp,
    receivers: usize,
    answers: usize,
}

impl Feed {
    pub fn new(me: u64, source: Source) -> Self {
        Self {
            source,
            me,
            channels: BTreeMap::new(),
            of_shards: BTreeSet::new(),
            started: BTreeMap::new(),
            leaving: BTreeMap::new(),
            released: BTreeSet::new(),
            claims: BTreeMap::new(),
            claimed: 0,
            changed: BTreeSet::new(),
            work: Work::default(),
            refreshed_at: None,
            connection: 0,
            pass: None,
            held_bytes: 0,
            gaps: Gaps::default(),
            dropped: 0,
        }
    }

    /// Applies one input. `fed` receives what is to be published. That has to be done before the
    /// next notice.
    pub fn handle(&mut self, now: Timestamp, input: Input, fed: &mut Vec<FeedItem>) {
        match input {
            Input::Started(shard) => drop(self.started.insert(shard, now)),
            Input::Stopped(shard) => {
                self.released.remove(&shard);
                self.stop(now, shard);
            }
            Input::Released(shard) => drop(self.released.insert(shard)),
            Input::Demand(demand) => self.demand(now, demand, fed),
            Input::Message(name, message) => {
                if let Some(channel) = self.channels.get_mut(&*name)
                    && self.gaps.resubscribe(now, &name, channel, self.connection)
                {
                    self.changed.insert(name.to_string());
                }
                return self.receive(&name, message, fed);
            }
            Input::Returned(returned) => {
                for FeedItem { shard, key, event } in returned {
                    self.stop(now, shard);
                    let name = (self.source.topic)(&key).unwrap_or_default();
                    match event {
                        FeedEvent::Message(message) => self.receive(&name, message, fed),
                        FeedEvent::Gap | FeedEvent::Start => self.owe_gap(&name, Cause::Overflow),
                    }
                }
            }
            Input::Dropped(FeedItem { key, event, .. }) => {
                self.dropped += u64::from(matches!(event, FeedEvent::Message(_)));
                self.owe_gap(
                    &(self.source.topic)(&key).unwrap_or_default(),
                    Cause::Overflow,
                );
            }
            Input::Worked => {
                self.confirm_subscriptions(now, fed);
                self.drop_unclaimed(now);
            }
            Input::Notice(notice) => self.notice(notice, fed),
            Input::Claimed(receivers) => {
                self.claims
                    .entry(self.claimed)
                    .and_modify(|claim| claim.receivers = receivers);
            }
            Input::Connected => {
                self.connection += 1;
                self.gaps.subscribing.clear();
                self.changed.clear();
                self.refresh(now);
            }
            Input::Tick => self.tick(now),
        }
        let is_over = |claim: &Claim| {
            claim.answers >= claim.receivers || now.since(claim.since) >= ANSWER_TIMEOUT
        };
        let over = self.claims.extract_if(.., |_, claim| is_over(claim));
        for name in over
            .flat_map(|(_, claim)| claim.channels)
            .collect::<Vec<_>>()
        {
            self.release(&name, None, fed);
        }
    }

    /// The next work, for a [bounded](proto::quota) number of channels. To be called when the previous work is done.
    pub fn work(&mut self, now: Timestamp) -> Work {
        self.continue_pass(now);
        let mut work = take(&mut self.work);
        (work.subscribe, work.unsubscribe) = std::iter::from_fn(|| self.changed.pop_first())
            .take(VISITS_MAX)
            .partition(|name| self.channels.contains_key(name));
        self.gaps.subscribing.clone_from(&work.subscribe);
        let claimed = work
            .subscribe
            .iter()
            .filter(|name| self.channels[*name].before_claim.is_some());
        let channels: Vec<String> = claimed.cloned().collect();
        if !channels.is_empty() {
            self.claimed += 1;
            let claim = Claim {
                channels: channels.clone(),
                since: now,
                receivers: usize::MAX,
                answers: 0,
            };
            self.claims.insert(self.claimed, claim);
            work.notices.push(Notice::Claim {
                from: self.me,
                number: self.claimed,
                channels,
            });
        }
        work
    }

    /// The number of channels.
    pub fn channels(&self) -> usize {
        self.channels.len()
    }

    /// Whether a next owner may still need this node.
    pub fn is_handing_over(&self) -> bool {
        !self.leaving.is_empty()
    }

    fn demand(&mut self, now: Timestamp, demand: Demand, fed: &mut Vec<FeedItem>) {
        let Demand { shard, ref key, .. } = demand;
        let Some(name) = (self.source.topic)(key) else {
            return;
        };
        if !demand.is_followed {
            return drop(self.remove(&name));
        }
        if self.leaving.contains_key(&name) {
            self.come_back(&name, demand.is_released);
        }
        self.work
            .keys
            .extend(((self.source.has_key)(key)).then(|| name.clone()));
        if self.leaving.remove(&name).is_some() {
            self.release(&name, None, fed);
        } else if self.of_shards.insert((shard, name.clone())) {
            let is_new = self
                .started
                .get(&shard)
                .is_some_and(|at| now.since(*at) < 2 * HOLD);
            let channel = Channel {
                shard,
                key: key.clone(),
                before_claim: is_new.then_some(0),
                held: Vec::new(),
                coverage: Coverage::new(now, &demand, is_new),
                connection: self.connection,
            };
            self.channels.insert(name.clone(), channel);
            self.changed.insert(name.clone());
        }
        self.resume(&name, &demand);
    }

    fn stop(&mut self, now: Timestamp, shard: ShardId) {
        let channels = self
            .of_shards
            .range((shard, String::new())..)
            .take_while(|(of, _)| *of == shard);
        self.leaving
            .extend(channels.map(|(_, name)| (name.clone(), now)));
    }

    fn receive(&mut self, name: &str, message: Message, fed: &mut Vec<FeedItem>) {
        let Some(channel) = self.channels.get_mut(name) else {
            return;
        };
        if channel.before_claim.is_none() && !self.leaving.contains_key(name) {
            self.gaps.announce_before_message(name, channel, fed);
            fed.push(channel.fed(FeedEvent::Message(message)));
        } else if self.held_bytes < HELD_BYTES_MAX {
            self.held_bytes += message.bytes();
            channel.held.push(message);
        } else {
            self.dropped += 1;
            self.owe_gap(name, Cause::Overflow);
        }
    }

    /// Returns what the channel held.
    fn remove(&mut self, name: &str) -> Vec<Message> {
        let Some((name, channel)) = self.channels.remove_entry(name) else {
            return Vec::new();
        };
        self.leaving.remove(&name);
        self.work.keys.remove(&name);
        self.gaps.forget(&name);
        self.changed.insert(name.clone());
        self.of_shards.remove(&(channel.shard, name));
        self.held_bytes -= channel.held.iter().map(Message::bytes).sum::<usize>();
        channel.held
    }

    fn drop_unclaimed(&mut self, now: Timestamp) {
        let unclaimed: Vec<_> = self
            .leaving
            .extract_if(.., |_, since| now.since(*since) >= HOLD)
            .take(VISITS_MAX)
            .collect();
        for (name, _) in unclaimed {
            self.remove(&name);
        }
    }

    fn tick(&mut self, now: Timestamp) {
        self.drop_unclaimed(now);
        if self.refreshed_at.is_some_and(|at| now.since(at) >= REFRESH) {
            self.refresh(now);
        }
    }

    fn refresh(&mut self, now: Timestamp) {
        (self.refreshed_at, self.pass) = (Some(now), Some(Bound::Unbounded));
    }

    fn continue_pass(&mut self, now: Timestamp) {
        let Some(from) = self.pass.take() else {
            return;
        };
        let next = self
            .channels
            .range_mut((from, Bound::Unbounded))
            .take(VISITS_MAX);
        for (visited, (name, channel)) in (1..).zip(next) {
            if (self.source.has_key)(&channel.key) {
                self.work.keys.insert(name.clone());
            }
            if self.gaps.resubscribe(now, name, channel, self.connection) {
                self.changed.insert(name.clone());
            }
            self.pass = (visited == VISITS_MAX).then(|| Bound::Excluded(name.clone()));
        }
    }
}
