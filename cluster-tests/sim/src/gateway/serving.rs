//! A gateway that has its map: what passes between its edge, its workers and its clients.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use bytes::Bytes;
use gateway_core::edge::{Edge, Effect, Input};
use gateway_core::gaps::GapKind;
use gateway_core::step::{Resumption, Step};
use gateway_core::uplink::{self, Ticket};
use gateway_core::worker;
use gateway_core::workers::Workers;
use proto::channel::ChannelKey;
use proto::codec;
use proto::error::ErrorCode;
use proto::id::{GatewayRef, Incarnation, NodeId};
use proto::link::Receiver;
use proto::message::{Batch, CommandKind, QueryAnswer};
use proto::position::Position;
use proto::rules::NamespaceRules;
use proto::time::Timestamp;

use super::crowding::Stories;
use super::database::Database;
use super::filter::{Filter, Item};
use super::queries::{Queries, Query};
use super::recorder::Recorder;
use super::revoking::Revoking;
use super::stats::Stats;
use super::{Action, ClientInput, Outgoing, PublishRequest, WORKERS};
use crate::Setup;
use crate::client::{crowd, visitor};
use crate::coverage::Case;
use crate::mistakes::{FirstJoins, LastRead, Mistake, Statements, UnansweredPublishes, Windows};
use crate::payloads;
use crate::trace::{Answer, Channel, Fact, HistoryFact, MastodonFact, Trace};
use crate::worker::Worker;
use crate::workload::{Place, channel_of};

#[derive(Debug)]
pub(super) struct Serving {
    number: u8,
    pub(super) mistake: Option<Mistake>,
    database: Database,
    filter: Filter,
    /// The rules that the workers have.
    namespace_rules: Arc<NamespaceRules>,
    /// The unanswered requests that require a standby.
    requiring: HashSet<Ticket>,
    pub(super) me: GatewayRef,
    pub(super) first_incarnation: Incarnation,
    pub(super) rebirths: u64,
    pub(super) stats: Stats,
    pub(super) recorder: Recorder,
    pub(super) edge: Edge,
    pub(super) workers: Vec<Worker>,
    pub(super) queries: Queries,
    pub(super) revoking: Revoking,
    pub(super) stories: Stories,
    pub(super) tickets: u64,
    /// The unanswered requests to clear a history.
    clears: HashMap<Ticket, Channel>,
    pub(super) orders: HashMap<Ticket, PublishRequest>,
    /// For [`Mistake::LinkOrder`].
    links: BTreeMap<NodeId, Receiver>,
    /// For [`Mistake::WindowUnattached`].
    pub(super) windows: Windows,
    /// For [`Mistake::ResentInNextLife`].
    pub(super) unanswered: UnansweredPublishes,
    /// For [`Mistake::RestatedFromNow`].
    pub(super) first_joins: FirstJoins,
    /// For [`Mistake::ReadRepeated`].
    pub(super) last_read: LastRead,
    /// For mistakes with members.
    pub(super) statements: Statements,
}

impl Serving {
    pub(super) fn new(
        now: Timestamp,
        number: u8,
        me: GatewayRef,
        edge: Edge,
        setup: &Setup,
    ) -> Self {
        let mistake = setup.mistake;
        let namespace_rules = match mistake {
            Some(Mistake::NodesTablesIgnored) => Arc::new((*setup.namespaces).clone().into()),
            _ => Arc::clone(edge.rules()),
        };
        Self {
            first_incarnation: me.incarnation,
            rebirths: 0,
            recorder: Recorder::default(),
            stats: Stats::default(),
            requiring: HashSet::new(),
            mistake,
            database: Database::new(me.incarnation.0, mistake),
            filter: Filter::default(),
            revoking: Revoking::new(edge.revocations()),
            edge,
            workers: (0..WORKERS as u8)
                .map(|number| Worker::new(number, me.clone(), now, setup, &namespace_rules))
                .collect(),
            namespace_rules,
            me,
            number,
            queries: Queries::default(),
            stories: Stories::default(),
            tickets: 0,
            clears: HashMap::new(),
            orders: HashMap::new(),
            links: BTreeMap::new(),
            windows: Windows::default(),
            unanswered: UnansweredPublishes::default(),
            first_joins: FirstJoins::default(),
            last_read: LastRead::default(),
            statements: Statements::default(),
        }
    }

    /// A client or a backend acts. Returns the input for the edge.
    pub(super) fn submit(
        &mut self,
        now: Timestamp,
        input: ClientInput,
        trace: &mut Trace,
        out: &mut Outgoing,
    ) -> Option<Input> {
        let ticket = Ticket(self.tickets + 1);
        let order = match input {
            ClientInput::Client(place, action) => {
                self.act(now, place, action, trace, out);
                return None;
            }
            ClientInput::Read(read) => {
                self.queries.planned.push((now, Query::Pages(read)));
                return None;
            }
            ClientInput::Publish(request, order) => {
                self.orders.insert(ticket, request);
                self.requiring.extend(
                    trace
                        .rules
                        .of(channel_of(order.key()))
                        .requires_standby
                        .then_some(ticket),
                );
                order
            }
            ClientInput::Clear(key) => {
                self.clears.insert(ticket, channel_of(&key));
                let action = uplink::Action::Command(CommandKind::ClearHistory);
                uplink::OwnerRequest::unchecked(key, action, proto::time::UnixTime(0))
            }
            ClientInput::Revocable(input) => {
                self.submit_revocable(now, ticket, input, trace, out)?
            }
            ClientInput::Crowd(input) => self.submit_crowd(now, ticket, input, trace, out)?,
        };
        self.tickets += 1;
        Some(Input::Publish { ticket, order })
    }

    /// The edge answers the order of a backend.
    pub(super) fn published(
        &mut self,
        now: Timestamp,
        (ticket, result): uplink::Answer,
        out: &mut Outgoing,
    ) {
        self.commanded(now, ticket, result.err(), out);
        let is_alone =
            self.requiring.remove(&ticket) && result.is_ok_and(|accepted| accepted.copies < 2);
        let result = result.map(|accepted| accepted.position);
        self.stories.published(ticket, result.ok());
        if let Some(request) = self.orders.remove(&ticket) {
            out.facts.extend(is_alone.then_some(Fact::OneCopy {
                order: request.order,
            }));
            self.stats.count_publish(result.err());
            out.answers.push((
                request,
                result.map_or_else(Answer::Failed, Answer::Accepted),
            ));
        } else if let (Some(channel), Ok(position)) = (self.clears.remove(&ticket), result) {
            out.facts
                .push(HistoryFact::ClearAnswered(position).of(channel));
        }
    }

    /// Gives the workers the rules of the edge, if those have changed.
    pub(super) fn pass_rules(&mut self, out: &mut Outgoing) {
        if !Arc::ptr_eq(&self.namespace_rules, self.edge.rules())
            && self.mistake != Some(Mistake::NodesTablesIgnored)
        {
            self.namespace_rules = Arc::clone(self.edge.rules());
            for worker in &mut self.workers {
                worker.set_rules(&self.namespace_rules);
                out.woken.insert(worker.id);
            }
        }
    }

    /// The edge answers a query.
    pub(super) fn queried(
        &mut self,
        now: Timestamp,
        ticket: Ticket,
        result: Result<QueryAnswer, ErrorCode>,
        out: &mut Outgoing,
    ) {
        self.queries.receive(
            now,
            ticket,
            result,
            &self.namespace_rules,
            self.mistake,
            &mut out.facts,
        );
        self.return_answers(now, out);
    }

    fn return_answers(&mut self, now: Timestamp, out: &mut Outgoing) {
        for (_, worker, input) in self.queries.answers.extract_if(.., |(at, ..)| *at <= now) {
            self.workers[usize::from(worker.0)].push_answer(input);
            out.woken.insert(worker);
        }
    }

    fn act(
        &mut self,
        now: Timestamp,
        place: Place,
        action: Action,
        trace: &mut Trace,
        out: &mut Outgoing,
    ) {
        let Place {
            gateway,
            worker,
            connection,
        } = place;
        let worker = &mut self.workers[usize::from(worker)];
        match action {
            Action::Connect(handshake) => {
                trace.add(Fact::Connected {
                    connection,
                    gateway,
                    protocol: handshake.protocol(),
                });
                worker.accept(now, connection, &handshake, trace);
            }
            Action::Close => {
                trace.add(Fact::Closed { connection });
                worker.remove(connection);
            }
            Action::Send(command) => worker.send(now, connection, command, trace),
            Action::Stall(begins) => {
                trace.add(Fact::Stalls { connection, begins });
                worker.stall(now, connection, begins, trace);
            }
        }
        out.woken.insert(worker.id);
    }

    /// Time has passed for the queries of clients.
    pub(super) fn tick_queries(&mut self, now: Timestamp, trace: &mut Trace, out: &mut Outgoing) {
        self.return_answers(now, out);
        self.database
            .tick(now, &mut self.workers, &mut out.woken, trace);
        for worker in &mut self.workers {
            self.filter.changes.append(&mut worker.stream_changes);
        }
        for item in self
            .filter
            .tick(now, &mut self.database, self.mistake, trace)
        {
            self.dispatch(item.workers, &worker::Input::Broadcast(item.broadcast), out);
        }
    }

    /// Passes a step of the edge to its workers, or to the filter.
    pub(super) fn step(&mut self, now: Timestamp, key: ChannelKey, step: Step, out: &mut Outgoing) {
        record_arrivals(&key, &step, out);
        if let Step::Gap { gap, kept, .. } = &step
            && !visitor::owns(&key)
            && !crowd::owns(&key)
        {
            let is_ahead = kept
                .as_ref()
                .is_some_and(|kept| kept.publication.offset > gap.latest.offset);
            out.facts
                .extend(is_ahead.then_some(Fact::Reached(Case::RetainedAhead)));
            let is_fed = key.app == proto::mastodon::app();
            self.stats
                .count_gap(GapKind::of(self.edge.rules(), &key, gap.reason, false));
            out.facts
                .extend(is_fed.then_some(Fact::Mastodon(MastodonFact::Gap {
                    gateway: self.number,
                })));
        }
        if let Step::Deliver {
            epoch, publication, ..
        } = &step
        {
            let (epoch, offset) = (*epoch, publication.offset);
            let at = Position { epoch, offset };
            // In a fed channel, a clearing only marks where an owner began to listen.
            let fact = (publication.is_clear() && key.app != proto::mastodon::app())
                .then_some(HistoryFact::ClearDelivered(self.number, at));
            out.facts.extend(fact.map(|fact| fact.of(channel_of(&key))));
        }
        let workers = step.workers();
        let shared = match &step {
            Step::Deliver { publication, .. } if proto::mastodon::is_shared(&key.channel) => {
                Some(Arc::clone(publication))
            }
            _ => None,
        };
        let place_of = |key: &ChannelKey| self.edge.place_of(key);
        let input = worker::Input::from_step(now, self.edge.rules(), key, step, place_of);
        if let (Some(publication), worker::Input::Broadcast(broadcast)) = (shared, &input) {
            let item = Item {
                broadcast: Arc::clone(broadcast),
                publication,
                workers,
                since: now,
            };
            if self.mistake != Some(Mistake::DeleteOvertakes) || item.is_status() {
                return self.filter.queue.push_back(item);
            }
        }
        self.dispatch(workers, &input, out);
    }

    fn dispatch(&mut self, workers: Workers, input: &worker::Input, out: &mut Outgoing) {
        for worker in workers.iter() {
            self.workers[usize::from(worker.0)].push(input.clone());
            out.woken.insert(worker);
        }
    }

    /// Delivers the entries of a batch at once, without checking their offsets.
    pub(super) fn by_link_order(
        &mut self,
        now: Timestamp,
        batch: &Batch,
        effects: &mut Vec<Effect>,
    ) {
        if batch.to != self.me.incarnation {
            return;
        }
        let link = self.links.entry(batch.from.id.clone()).or_default();
        let mut fresh = Vec::new();
        link.receive(now, batch, &mut fresh);
        let fresh: Vec<Bytes> = fresh
            .into_iter()
            .flatten()
            .map(|index| batch.entries[index].clone())
            .collect();
        self.at_once(&fresh, effects);
    }

    /// Delivers entries without checking their offsets.
    pub(super) fn at_once(&self, entries: &[Bytes], effects: &mut Vec<Effect>) {
        let mut all = Workers::default();
        for worker in &self.workers {
            all.insert(worker.id);
        }
        for bytes in entries {
            let entry = codec::decode_entry(bytes).expect("a node sent it");
            effects.push(Effect::Step {
                key: entry.key,
                step: Step::Deliver {
                    workers: all,
                    epoch: entry.epoch,
                    publication: entry.publication,
                },
            });
        }
    }
}

/// Compares messages with what was published. Most protocols show no tags to clients.
fn record_arrivals(key: &ChannelKey, step: &Step, out: &mut Outgoing) {
    let publications = match step {
        Step::Deliver { publication, .. } => std::slice::from_ref(publication),
        Step::Resumed {
            resumption: Resumption::Whole(missed),
            ..
        } => missed,
        _ => return,
    };
    for content in publications
        .iter()
        .filter_map(|publication| publication.content())
    {
        if let Some(order) = payloads::order_in_event(&content.event) {
            out.facts.push(Fact::Arrived {
                channel: channel_of(key),
                order,
                is_intact: *content == payloads::mixed(order),
            });
        }
    }
}
