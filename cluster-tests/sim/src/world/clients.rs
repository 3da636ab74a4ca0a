//! Actions of clients and publishers.

use std::collections::btree_map;
use std::time::Duration;

use proto::channel::ChannelKey;
use proto::position::Position;

use super::{Event, Program, World};
use crate::client::{Bearer, Command, Handshake};
use crate::clock::Moment;
use crate::features::Feature;
use crate::gateway::{self, Action, ClientInput, PublishRequest};
use crate::rules::{History, Settings};
use crate::trace::{Answer, Channel, Connection, Fact, RequestNumber};
use crate::workload::{CHANNELS, Move, Place, ROOMS};
use crate::{payloads, workload};

/// How long an event stream is away when it changes its channels.
const REOPENING: Duration = Duration::from_millis(20);

impl World {
    pub(super) fn submit(&mut self, at: usize, input: ClientInput) {
        let now = self.timestamp(at);
        let slot = &mut self.slots[at];
        if let Some(pause) = &mut slot.pause {
            pause.inputs.push_back(input);
            return;
        }
        if let ClientInput::Publish(PublishRequest { order, first }, publish) = &input
            && let Program::Gateway(gateway) = &slot.program
            && gateway.serves()
        {
            let (gateway, channel) = (gateway.number, workload::channel_of(publish.key()));
            self.trace.add(Fact::PublishRequested {
                order: *order,
                gateway,
                channel,
                probe: self.is_whole,
                repeats: (first != order).then_some(*first),
            });
            self.require_service(*order, gateway, channel);
        }
        let Program::Gateway(gateway) = &mut self.slots[at].program else {
            return;
        };
        gateway.submit(now, input, &mut self.trace, &mut self.gateway_out);
        self.perform_gateway(at);
    }

    /// A client does something with its connection.
    pub(super) fn act(&mut self, place: Place, action: Action) {
        let at = self.nodes() + usize::from(place.gateway);
        self.submit(at, ClientInput::Client(place, action));
    }

    fn reads_event_stream(&self, client: usize) -> bool {
        self.scenario.features.has(Feature::EventStreams) && client % 3 == 2
    }

    /// Whether a gateway knows that the cluster has format 2.
    pub(super) fn has_format_2(&self, at: usize) -> bool {
        matches!(&self.slots[at].program, Program::Gateway(gateway) if gateway.has_format_2())
    }

    /// Such a client speaks Pusher until the upgrade.
    fn prefers_centrifuge(&self, client: usize) -> bool {
        self.scenario.features.has(Feature::Centrifuge) && matches!(client % 6, 1 | 3 | 4)
    }

    fn has_expiring_tokens(&self, client: usize) -> bool {
        self.scenario.features.has(Feature::Tokens) && client % 4 != 3
    }

    /// The command with which a client subscribes. `None`: a Centrifuge client would get no offsets
    /// there, so its deliveries could not be judged.
    fn subscription(
        &mut self,
        client: usize,
        key: ChannelKey,
        cursor: Option<Position>,
    ) -> Option<Command> {
        let channel = workload::channel_of(&key);
        let is_open = !self.is_closed(channel);
        if self.clients[client].speaks_centrifuge {
            let has_offsets = is_open && self.scenario.rules.of(channel).history != History::Off;
            return has_offsets.then_some(Command::Subscribe(key, cursor));
        }
        Some(match self.draw_rewind(client) {
            Some(rewind) if is_open && cursor.is_none() => Command::Rewind(key, rewind),
            _ => Command::Subscribe(key, cursor),
        })
    }

    /// A random gateway that accepts clients.
    pub(super) fn open_gateway(&mut self) -> Option<usize> {
        let serves = |at: &usize| match &self.slots[*at].program {
            Program::Gateway(gateway) => gateway.serves(),
            _ => false,
        };
        let all: Vec<usize> = (self.nodes()..self.slots.len()).filter(serves).collect();
        (!all.is_empty()).then(|| *self.random.pick(&all))
    }

    pub(super) fn client(&mut self, number: usize) {
        let Some(place) = self.clients[number].place else {
            let Some(at) = self.open_gateway() else {
                let at = self.soon(50_000, 300_000);
                self.schedule(at, Event::Client(number));
                return;
            };
            self.connect(number, at);
            return;
        };
        if self.healing.is_some() {
            return;
        }
        let mut next = self.soon(300_000, 6_000_000);
        if self.clients[number].stalls {
            return self.schedule(next, Event::Client(number));
        }
        let step = self.clients[number].draw(&mut self.random);
        let wants = &mut self.clients[number].wants;
        let key = |channel| self.channels[usize::from(channel)].clone();
        let (command, mut away) = match step {
            Move::Subscribe(channel) => match wants.entry(channel) {
                btree_map::Entry::Vacant(new) => {
                    new.insert(None);
                    let key = key(channel);
                    (self.subscription(number, key, None), None)
                }
                btree_map::Entry::Occupied(_) => (None, None),
            },
            Move::Unsubscribe(channel) => {
                wants.remove(&channel);
                (Some(Command::Unsubscribe(key(channel))), None)
            }
            Move::Leave(away) => (None, Some(away)),
            Move::Stay => (None, None),
        };
        match command {
            Some(_) if self.reads_event_stream(number) => away = Some(REOPENING),
            Some(command) => self.act(place, Action::Send(command)),
            None => {}
        }
        if let Some(away) = away {
            self.forget_place(number);
            self.act(place, Action::Close);
            next = self.now + away;
        }
        self.schedule(next, Event::Client(number));
    }

    /// A client enters or leaves a presence channel.
    pub(super) fn member(&mut self, number: usize) {
        let next = Moment(self.now.0 + self.random.between(300_000, 5_000_000));
        self.schedule(next, Event::Member(number));
        let room = CHANNELS + self.random.below(u64::from(ROOMS)) as Channel;
        let (Some(place), None) = (self.clients[number].place, self.healing) else {
            return;
        };
        // A Centrifuge client needs a list of members, and offsets.
        let Settings {
            counts_members,
            is_closed,
            history,
            ..
        } = self.scenario.rules.of(room);
        let is_unfit = self.prefers_centrifuge(number)
            && (counts_members || is_closed || history == History::Off);
        if self.clients[number].stalls || self.reads_event_stream(number) || is_unfit {
            return;
        }
        let key = self.channels[usize::from(room)].clone();
        let rooms = &mut self.clients[number].rooms;
        if rooms.remove(&room) {
            self.act(place, Action::Send(Command::Unsubscribe(key)));
        } else {
            rooms.insert(room);
            let user = workload::user_of(number);
            self.act(place, Action::Send(Command::Enter(key, user)));
        }
    }

    /// A client stops reading for a while. Members of presence channels do not: when they
    /// learn of a change late, the promises about these channels cannot be judged. Nor can
    /// the end of a token, or the webhooks about a Centrifuge client, which is a member everywhere.
    pub(super) fn stop_reading(&mut self, number: usize) {
        if self.has_expiring_tokens(number)
            || self.scenario.features.has(Feature::Webhooks) && self.prefers_centrifuge(number)
        {
            return;
        }
        let next = Moment(self.now.0 + self.random.between(4_000_000, 30_000_000));
        self.schedule(next, Event::Stall(number));
        let lasts = self.random.between(50_000, 4_000_000);
        let client = &mut self.clients[number];
        let (Some(place), None) = (client.place, self.healing) else {
            return;
        };
        if client.stalls || !client.rooms.is_empty() {
            return;
        }
        client.stalls = true;
        self.act(place, Action::Stall(true));
        let end = Moment(self.now.0 + lasts);
        self.schedule(end, Event::Read(number, place.connection));
    }

    /// A client reads again, unless it has lost its connection.
    pub(super) fn read_again(&mut self, number: usize, connection: Connection) {
        let place = self.clients[number].place;
        if let Some(place) = place.filter(|place| place.connection == connection) {
            self.clients[number].stalls = false;
            self.act(place, Action::Stall(false));
        }
    }

    /// A gateway has ended a connection. The client connects again.
    pub(super) fn disconnected(&mut self, connection: Connection) {
        let is_its = |place: &Place| place.connection == connection;
        self.mastodon.disconnect(is_its);
        let mut clients = self.clients.iter();
        let number = clients.position(|client| client.place.as_ref().is_some_and(is_its));
        let Some(number) = number else {
            return;
        };
        self.forget_place(number);
        // Before that, the client has an action scheduled anyway.
        if self.healing.is_some() {
            let at = self.soon(50_000, 300_000);
            self.schedule(at, Event::Client(number));
        }
    }

    /// A client loses its connection, and possibly the last message on it.
    pub(super) fn forget_place(&mut self, number: usize) {
        let lost = self.random.chance(200);
        let client = &mut self.clients[number];
        let Some(place) = client.place.take() else {
            return;
        };
        client.stalls = false;
        for (channel, cursor) in &mut client.wants {
            if let Some([latest, before]) = self.trace.cursors(place.connection, *channel) {
                *cursor = Some(if lost { before } else { latest });
            }
        }
    }

    /// The place of a new connection at this gateway.
    pub(super) fn new_place(&mut self, at: usize) -> Place {
        self.connections += 1;
        Place {
            gateway: (at - self.nodes()) as u8,
            worker: self.random.below(gateway::WORKERS as u64) as u8,
            connection: self.connections,
        }
    }

    fn connect(&mut self, number: usize, at: usize) {
        let (next, place) = (self.soon(300_000, 6_000_000), self.new_place(at));
        let speaks_centrifuge = self.prefers_centrifuge(number) && self.has_format_2(at);
        let client = &mut self.clients[number];
        client.speaks_centrifuge = speaks_centrifuge;
        client.place = Some(place);
        let subscriptions = client.wants.iter().map(|(channel, cursor)| {
            let key = self.channels[usize::from(*channel)].clone();
            (key, cursor.filter(|_| client.resumes))
        });
        let mut subscriptions: Vec<_> = subscriptions.collect();
        for (key, cursor) in &mut subscriptions {
            *cursor = cursor.map(|cursor| self.draw_cursor(workload::channel_of(key), cursor));
        }
        let bearer = Bearer {
            user: workload::user_of(number),
            expires: self.has_expiring_tokens(number),
        };
        let optional_bearer = bearer.expires.then_some(bearer);
        let is_identified =
            !self.reads_event_stream(number) && (speaks_centrifuge || bearer.expires);
        self.introduce(place.connection, bearer.user, is_identified);
        if self.reads_event_stream(number) {
            subscriptions.sort_by(|(left, _), (right, _)| left.cmp(right));
            let mut channels = self.clients[number].wants.keys();
            let may_rewind = !channels.any(|channel| self.is_closed(*channel));
            let rewind = self.draw_rewind(number).filter(|_| may_rewind);
            let handshake = Handshake::EventStream(subscriptions, rewind, optional_bearer);
            self.act(place, Action::Connect(handshake));
        } else {
            let handshake = match self.clients[number].speaks_centrifuge {
                true => Handshake::Centrifuge(bearer),
                false => Handshake::Pusher(optional_bearer),
            };
            self.act(place, Action::Connect(handshake));
            for (key, cursor) in subscriptions {
                if let Some(command) = self.subscription(number, key, cursor) {
                    self.act(place, Action::Send(command));
                }
            }
        }
        for room in self.clients[number].rooms.clone() {
            let key = self.channels[usize::from(room)].clone();
            let user = workload::user_of(number);
            self.act(place, Action::Send(Command::Enter(key, user)));
        }
        self.schedule(next, Event::Client(number));
    }

    pub(super) fn publish(&mut self) {
        if self.healing.is_some() {
            return;
        }
        let next = self.soon(0, 2_000 * self.scenario.publish_every_ms);
        self.schedule(next, Event::Publish);
        let channel = workload::published_channel(&mut self.random);
        // Sometimes many at once.
        let count = if self.random.chance(10) {
            self.random.between(5, 40)
        } else {
            1
        };
        let Some(at) = self.open_gateway() else {
            return;
        };
        for _ in 0..count {
            self.publish_to(channel, at);
        }
    }

    pub(super) fn publish_to(&mut self, channel: Channel, at: usize) {
        self.orders += 1;
        let first = self.orders;
        if workload::is_keyed(first) {
            self.keyed.insert(first, (channel, workload::REPEATS));
            let at = self.soon(200_000, 8_000_000);
            self.schedule(at, Event::Again(first));
        }
        self.publish_as(first, first, channel, at);
    }

    /// A publisher without a successful answer repeats its request at any gateway.
    pub(super) fn publish_again(&mut self, first: RequestNumber) {
        let Some((channel, repeats)) = self.keyed.get_mut(&first) else {
            return;
        };
        let channel = *channel;
        *repeats -= 1;
        if *repeats == 0 || self.healing.is_some() {
            self.keyed.remove(&first);
            return;
        }
        let next = self.soon(200_000, 8_000_000);
        self.schedule(next, Event::Again(first));
        if let Some(at) = self.open_gateway() {
            self.orders += 1;
            self.publish_as(self.orders, first, channel, at);
        }
    }

    fn publish_as(
        &mut self,
        order: RequestNumber,
        first: RequestNumber,
        channel: Channel,
        at: usize,
    ) {
        let accepted_at = self.slots[at].clock.wall(self.now);
        let key = &self.channels[usize::from(channel)];
        let content = match self.scenario.features.has(Feature::BytesAndTags)
            && (!self.is_whole || self.has_format_2(at))
        {
            true => payloads::mixed(first),
            false => payloads::text(first),
        };
        let publish = workload::publish(key, first, content, accepted_at);
        self.submit(
            at,
            ClientInput::Publish(PublishRequest { order, first }, publish),
        );
    }

    /// A publisher receives an answer. After a success it does not repeat the request, but
    /// it may already have done so.
    pub(super) fn answered(&mut self, order: RequestNumber, first: RequestNumber, answer: Answer) {
        if let Answer::Accepted(_) = answer {
            self.keyed.remove(&first);
        }
        self.trace.add(Fact::Answered { order, answer });
    }
}
