//! The feed of a node, driven as `node/src/feed.rs` drives it, and its connection to Redis.

use std::collections::{BTreeSet, VecDeque};
use std::mem;

use node_core::feed::{Feed, FeedEvent, FeedItem, Input, Message, Notice, Source};
use node_core::serving::shards;
use node_core::shard::effect::ToWorker;
use proto::mastodon;
use proto::time::Timestamp;

use super::{Node, Outgoing, WORKERS};
use crate::mistakes::Mistake;
use crate::trace::Trace;

/// The names that Mastodon uses in its Redis.
const REDIS: Source = Source {
    topic: mastodon::redis_name,
    has_key: |key| !mastodon::is_system(&key.channel),
    begins_within: mastodon::BEGINS_WITHIN,
};

/// A feed, and what Redis keeps for its connection.
#[derive(Debug)]
pub struct Subscriber {
    id: u64,
    feed: Feed,
    /// What the shards have reported.
    mail: VecDeque<Input>,
    /// What Redis has sent.
    unread: VecDeque<Input>,
    topics: BTreeSet<String>,
    /// Set while the node has no connection: when it gets the next one.
    connects_at: Option<Timestamp>,
    /// Whether Redis has not confirmed the last work yet.
    is_working: bool,
}

impl Subscriber {
    pub(super) fn new(id: u64, now: Timestamp) -> Self {
        Self {
            id,
            feed: Feed::new(id, REDIS),
            mail: VecDeque::new(),
            unread: VecDeque::new(),
            topics: BTreeSet::new(),
            connects_at: Some(now),
            is_working: false,
        }
    }

    /// Takes an effect of a shard worker.
    pub(super) fn observe(&mut self, effect: &ToWorker) {
        self.mail.push_back(match effect {
            ToWorker::Started(shard) => Input::Started(*shard),
            ToWorker::Stopped(shard) => Input::Stopped(*shard),
            ToWorker::Released(shard) => Input::Released(*shard),
            ToWorker::Demand(demand) => Input::Demand(demand.clone()),
            ToWorker::Dropped(fed) => Input::Dropped(fed.clone()),
            ToWorker::Forget(_)
            | ToWorker::RevocationsUnknown
            | ToWorker::Write(..)
            | ToWorker::Offer(_) => return,
        });
    }

    /// Redis sends a message, if the node has subscribed to its topic.
    pub fn offer_message(&mut self, topic: &str, message: &Message) {
        if self.topics.contains(topic) {
            self.unread
                .push_back(Input::Message(topic.into(), message.clone()));
        }
    }

    /// Redis sends a notice, if it is for this node. Returns whether it was sent.
    pub fn offer_notice(&mut self, notice: &Notice) -> bool {
        let is_for_other = matches!(notice, Notice::Answer { to, .. } if *to != self.id);
        let is_sent = self.connects_at.is_none() && !is_for_other;
        if is_sent {
            self.unread.push_back(Input::Notice(notice.clone()));
        }
        is_sent
    }

    /// Redis has performed the last work. `receivers`: how many nodes have received its claim.
    pub fn confirm(&mut self, receivers: Option<usize>) {
        if mem::take(&mut self.is_working) {
            self.unread.extend(receivers.map(Input::Claimed));
            self.unread.push_back(Input::Worked);
        }
    }

    /// The connection breaks, and what the node has not read is lost.
    pub fn disconnect(&mut self, until: Timestamp) {
        self.topics.clear();
        self.unread = [Input::Connected].into();
        self.connects_at = Some(until);
    }

    /// Changes the subscriptions. Returns the notices that the node publishes.
    fn work(&mut self, now: Timestamp) -> Vec<Notice> {
        if self.connects_at.is_some() {
            return Vec::new();
        }
        let work = self.feed.work(now);
        self.is_working = true;
        self.topics.extend(work.subscribe);
        for topic in &work.unsubscribe {
            self.topics.remove(topic);
        }
        work.notices
    }
}

impl Node {
    /// One round of the feed. Returns the notices that it publishes in Redis.
    pub fn tick_feed(
        &mut self,
        now: Timestamp,
        trace: &mut Trace,
        out: &mut Outgoing,
    ) -> Vec<Notice> {
        // The task waits for the shard workers.
        let is_blocked = self.workers.iter().any(|worker| worker.is_paused);
        let Some(mut subscriber) = self.subscriber.as_mut().filter(|_| !is_blocked) else {
            return Vec::new();
        };
        if subscriber.connects_at.take_if(|at| *at <= now).is_some() {
            subscriber.unread.push_back(Input::Connected);
        }
        subscriber.unread.push_back(Input::Tick);
        while let Some(input) = subscriber
            .mail
            .pop_front()
            .or_else(|| subscriber.unread.pop_front())
        {
            let mut fed = Vec::new();
            subscriber.feed.handle(now, input, &mut fed);
            let returned = self.publish_fed(now, fed, trace, out);
            subscriber = self.subscriber.as_mut().expect("the node keeps its feed");
            if !returned.is_empty() {
                subscriber.mail.push_front(Input::Returned(returned));
            }
        }
        subscriber.work(now)
    }

    /// Passes messages to their shards. Returns those whose shard is not served here.
    fn publish_fed(
        &mut self,
        now: Timestamp,
        all: Vec<FeedItem>,
        trace: &mut Trace,
        out: &mut Outgoing,
    ) -> Vec<FeedItem> {
        let mut returned = Vec::new();
        for fed in all {
            let worker = &mut self.workers[usize::from(fed.shard.0) % WORKERS];
            if worker.shards.fence(fed.shard).is_none() {
                returned.push(fed);
                continue;
            }
            let copies = match fed.event {
                FeedEvent::Gap if self.mistake.is(Mistake::FeedGapDropped) => 0,
                FeedEvent::Message(_) if self.mistake.is(Mistake::FedTwice) => 2,
                _ => 1,
            };
            let inputs = std::iter::repeat_n(fed, copies).map(shards::Input::Feed);
            worker.mail.push_back(inputs.collect());
            self.run(now, trace, out);
        }
        returned
    }
}
