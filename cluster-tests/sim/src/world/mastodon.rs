//! What Rails, Redis and the clients of the Mastodon instance do.

use std::collections::BTreeSet;
use std::time::Duration;

use node_core::feed::{Message, Notice};
use proto::time::UnixTime;

use super::{Program, Slot, World};
use crate::client::{Command, Handshake};
use crate::clock::Moment;
use crate::features::Feature;
use crate::gateway::Action;
use crate::instance::{ACCOUNTS, Account, Post, Timeline};
use crate::node::feed::Subscriber;
use crate::random::Random;
use crate::trace::{Fact, MastodonFact};
use crate::workload::Place;

/// The number of clients. Two of them share an account.
const READERS: usize = 3;

#[derive(Debug, Clone, Copy)]
pub(super) enum Event {
    /// A client acts.
    Reader(usize),
    /// Rails publishes.
    Post,
}

/// The clients of the instance, and its posts.
#[derive(Debug)]
pub(super) struct Population {
    random: Random,
    readers: Vec<Reader>,
    last_post: Post,
    /// The probes are published, and no post follows them.
    is_finished: bool,
}

#[derive(Debug)]
struct Reader {
    account: Account,
    place: Option<Place>,
    timelines: BTreeSet<Timeline>,
    stalls: bool,
}

impl Reader {
    /// The next actions of a connected client. `choice` is below 20; `None`: it changes nothing.
    fn actions(&mut self, choice: Option<u64>, list: Account) -> Vec<Action> {
        if std::mem::take(&mut self.stalls) {
            return vec![Action::Stall(false)];
        }
        let timeline = match choice {
            Some(0) => {
                self.place = None;
                return vec![Action::Close];
            }
            Some(1) => {
                self.stalls = true;
                return vec![Action::Stall(true)];
            }
            Some(2) => Timeline::Public,
            Some(3) => Timeline::Home(self.account),
            // It may be the list of another account.
            Some(4..7) => Timeline::List(list),
            _ => return self.requests(),
        };
        if self.timelines.insert(timeline) {
            return self.requests();
        }
        self.timelines.remove(&timeline);
        vec![Action::Send(Command::Cancel(timeline))]
    }

    /// Asks for all streams, because a lookup may have failed.
    fn requests(&self) -> Vec<Action> {
        let request = |timeline: &Timeline| Action::Send(Command::Request(*timeline));
        self.timelines.iter().map(request).collect()
    }
}

impl Population {
    pub(super) fn new(seed: u64) -> Self {
        let reader = |account| Reader {
            account,
            place: None,
            timelines: [
                Timeline::Public,
                Timeline::Home(account),
                Timeline::List(account),
            ]
            .into(),
            stalls: false,
        };
        Self {
            random: Random::new(seed.rotate_left(41) ^ 0x7007),
            readers: ACCOUNTS
                .into_iter()
                .cycle()
                .take(READERS)
                .map(reader)
                .collect(),
            last_post: Post(0),
            is_finished: false,
        }
    }

    /// The connections at some places have ended.
    pub(super) fn disconnect(&mut self, has_ended: impl Fn(&Place) -> bool) {
        for reader in &mut self.readers {
            if reader.place.take_if(|place| has_ended(place)).is_some() {
                reader.stalls = false;
            }
        }
    }
}

impl World {
    pub(super) fn begin_mastodon(&mut self) {
        if self.scenario.features.has(Feature::Mastodon) {
            let readers = (0..READERS).map(Event::Reader);
            for event in readers.chain([Event::Post]) {
                self.schedule_mastodon(event);
            }
        }
    }

    fn schedule_mastodon(&mut self, event: Event) {
        let ms_max = match event {
            Event::Reader(_) => 3_000,
            Event::Post => 300,
        };
        let delay = Duration::from_millis(self.mastodon.random.between(1, ms_max));
        self.schedule(self.now + delay, super::Event::Mastodon(event));
    }

    pub(super) fn handle_mastodon(&mut self, event: Event) {
        if self.mastodon.is_finished {
            return;
        }
        self.schedule_mastodon(event);
        let random = &mut self.mastodon.random;
        match event {
            Event::Reader(number) => self.move_reader(number),
            Event::Post => {
                let timeline = match random.chance(400) {
                    true => Timeline::Public,
                    false => *random.pick(&Timeline::ALL),
                };
                self.post(timeline, Post(self.mastodon.last_post.0 + 1));
            }
        }
    }

    /// A node loses its connection to Redis, until this time.
    pub(super) fn cut_redis(&mut self, at: usize, until: Moment) {
        let until = self.timestamp(at) + until.since(self.now);
        subscriber(&mut self.slots[at])
            .into_iter()
            .for_each(|subscriber| subscriber.disconnect(until));
    }

    fn move_reader(&mut self, number: usize) {
        let Population {
            random, readers, ..
        } = &mut self.mastodon;
        let (place, actions) = if let Some(place) = readers[number].place {
            let choice = self.healing.is_none().then(|| random.below(20));
            (
                place,
                readers[number].actions(choice, *random.pick(&ACCOUNTS)),
            )
        } else {
            let Some(at) = self.open_gateway() else {
                return;
            };
            let place = self.new_place(at);
            let reader = &mut self.mastodon.readers[number];
            reader.place = Some(place);
            let connect = Action::Connect(Handshake::Mastodon(reader.account));
            (place, [vec![connect], reader.requests()].concat())
        };
        for action in actions {
            self.act(place, action);
        }
    }

    /// Publishes a last post to each timeline, which no filter hides.
    pub(super) fn post_probes(&mut self) {
        self.mastodon.is_finished = true;
        if self.scenario.features.has(Feature::Mastodon) {
            for timeline in Timeline::ALL {
                self.post(timeline, self.mastodon.last_post.next_ordinary());
            }
        }
    }

    fn post(&mut self, timeline: Timeline, post: Post) {
        self.mastodon.last_post = post;
        self.trace
            .add(Fact::Mastodon(MastodonFact::Posted { timeline, post }));
        let ((event, payload), topic) = (post.event(), timeline.topic());
        let message = Message {
            event: event.into(),
            payload: payload.into(),
            received_at: UnixTime(0),
        };
        for subscriber in self.slots.iter_mut().filter_map(subscriber) {
            subscriber.offer_message(&topic, &message);
        }
    }

    /// A node reads from Redis, and Redis performs its work.
    pub(super) fn tick_feed(&mut self, at: usize) {
        let now = self.timestamp(at);
        let (Program::Node(node), true) = (
            &mut self.slots[at].program,
            self.scenario.features.has(Feature::Mastodon),
        ) else {
            return;
        };
        let mut claim_receivers = None;
        for notice in node.tick_feed(now, &mut self.trace, &mut self.node_out) {
            let subscribers = self.slots.iter_mut().filter_map(subscriber);
            let receivers = subscribers
                .map(|subscriber| usize::from(subscriber.offer_notice(&notice)))
                .sum();
            if matches!(notice, Notice::Claim { .. }) {
                claim_receivers = Some(receivers);
            }
        }
        if let Some(subscriber) = subscriber(&mut self.slots[at]) {
            subscriber.confirm(claim_receivers);
        }
        self.perform_node(at);
    }
}

fn subscriber(slot: &mut Slot) -> Option<&mut Subscriber> {
    match &mut slot.program {
        Program::Node(node) => node.subscriber.as_mut(),
        _ => None,
    }
}
