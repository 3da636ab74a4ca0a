//! Asks the real console what has become of random publications for random users and connections.
//! It changes nothing in the world, and draws its own random numbers.

use std::ops::ControlFlow;

use admin_core::console::Survey;
use admin_core::console::search::{Located, Search};
use admin_core::console::verdict::Case as Question;
use admin_core::wire::admin_request::Wanted;
use admin_core::wire::api::console::{Explanation, Unanswered, Verdict};
use admin_core::wire::entry::Entry;
use proto::console::Subject;
use proto::id::ConnectionId;
use proto::message::HistoryPage;
use proto::position::{Epoch, Offset, Position};
use proto::time::{Timestamp, UnixTime};

use super::{Program, World};
use crate::clock::BEGINNING;
use crate::coverage::Case;
use crate::random::Random;
use crate::trace::{Asked, Channel, Claim, Connection, Fact, RequestNumber, User};
use crate::{client, workload};

/// Distinguishes its random numbers from those of events.
const PURPOSE: u64 = 39 << 32;
/// Questions in each second.
const QUESTIONS: usize = 2;

#[derive(Debug)]
pub(super) struct KnownConnection {
    user: User,
    /// `None` until a gateway has accepted it.
    id: Option<ConnectionId>,
}

impl World {
    /// A client is about to connect. `is_identified`: it proves its user before it subscribes.
    pub(super) fn introduce(&mut self, connection: Connection, user: User, is_identified: bool) {
        self.known
            .insert(connection, KnownConnection { user, id: None });
        self.trace.add(Fact::Belongs {
            connection,
            user,
            is_identified,
        });
    }

    fn clocks(&self, at: usize) -> (Timestamp, UnixTime) {
        (self.timestamp(at), self.slots[at].clock.wall(self.now))
    }

    /// Lets a gateway record what has happened to its clients.
    pub(super) fn record_clients(&mut self, at: usize) {
        let (now, wall) = self.clocks(at);
        if let Program::Gateway(gateway) = &mut self.slots[at].program {
            for (connection, id) in gateway.record(now, wall) {
                self.known
                    .entry(connection)
                    .and_modify(|known| known.id = Some(id));
            }
        }
    }

    pub(super) fn ask_console(&mut self) {
        let mut random = Random::at(self.scenario.seed, PURPOSE, self.now.0);
        for _ in 0..QUESTIONS {
            self.ask_once(&mut random);
        }
    }

    fn ask_once(&mut self, random: &mut Random) -> Option<()> {
        let (channel, position, order) = self.draw_publication(random)?;
        let (connection, known) = self
            .known
            .iter()
            .nth(random.index(self.known.len().max(1)))?;
        let app = self.channels[0].app.clone();
        let (asked, subject) = match known.id.filter(|_| random.chance(250)) {
            Some(id) => (Asked::Connection(*connection), Subject::Connection(id)),
            None => (
                Asked::User(known.user),
                Subject::User(app, known.user.to_string().into()),
            ),
        };
        let accepted_at = self.trace.recorded.get(&position)?.0.accepted_at.millis();
        let by_position = Wanted::Position(Some(position.epoch), position.offset);
        let by_time = Wanted::Nearest {
            at: accepted_at,
            within: 1,
        };
        let (at, first) = (random.index(self.nodes()), random.index(2));
        let ask = |wanted, time| self.explain(at, &subject, channel, position.epoch, wanted, time);
        let mut found = ask([by_position, by_time][first], None)?;
        // An operator who knows both gives both.
        if found.verdict == Verdict::Unknown && found.unidentified.is_none() {
            found = ask(by_position, Some(accepted_at))?;
        }
        // Several messages can have one time.
        let about = found
            .publication
            .as_ref()
            .map(|message| message.position.parse());
        let (position, order) = match about {
            Some(Ok(other)) if other != position => (other, self.order_at(other)?),
            _ => (position, order),
        };
        let (claim, case) = self.claim_of(&found);
        self.trace.count(case);
        self.trace.add(Fact::Explained {
            asked,
            channel,
            position: self.trace.plain(position),
            order,
            claim,
        });
        Some(())
    }

    /// The request that was published at a position. A replaced owner may have recorded another one there.
    fn order_at(&self, position: Position) -> Option<RequestNumber> {
        let plain = self.trace.plain(position);
        self.trace.facts().find_map(|(_, fact)| match *fact {
            Fact::Published {
                position, order, ..
            } if position == plain => Some(order),
            _ => None,
        })
    }

    fn claim_of(&self, found: &Explanation) -> (Claim, Case) {
        let mut known = self.known.iter();
        let unidentified = found.unidentified.as_ref().map(|id| {
            let its = known.find(|(_, known)| known.id == id.parse().ok());
            *its.expect("the console names a connection that there was")
                .0
        });
        let names_others = found
            .notes
            .iter()
            .any(|note| note.contains("may also have reached"));
        match (found.verdict, unidentified) {
            (_, Some(connection)) => (Claim::WrittenTo(connection), Case::VerdictUnidentified),
            (Verdict::Unknown, _) => (Claim::Nothing, Case::VerdictUnknown),
            (Verdict::Written, _) => (Claim::Written, Case::VerdictWritten),
            _ if names_others => (Claim::MissedByIdentified, Case::VerdictMissed),
            _ => (Claim::Missed, Case::VerdictMissed),
        }
    }

    fn draw_publication(&self, random: &mut Random) -> Option<(Channel, Position, RequestNumber)> {
        let entries = &self.trace.entries;
        let before = &entries[..random.index(entries.len() + 1)];
        let (channel, plain, order) = before.iter().rev().find_map(|entry| match entry.fact {
            Fact::Published {
                channel,
                position,
                order,
                ..
            } if channel < workload::CHANNELS => Some((channel, position, order)),
            _ => None,
        })?;
        // A replaced owner may have recorded it where its successor has put a join or a leave.
        let is_skipped = |position: &Position| {
            let offset = Offset(position.offset.0 - 1);
            self.trace.plain(Position {
                offset,
                ..*position
            }) == plain
        };
        let own = self.trace.recorded.iter().filter(|(position, (entry, _))| {
            entry.content().is_some()
                && self.trace.plain(**position) == plain
                && !is_skipped(position)
                && workload::order_of(entry) == order
        });
        let first = own.min_by_key(|(position, (_, at))| (*at, position.epoch.0))?;
        Some((channel, *first.0, order))
    }

    /// The answer at a node. `None`: it does not serve.
    fn explain(
        &self,
        at: usize,
        subject: &Subject,
        channel: Channel,
        epoch: Epoch,
        wanted: Wanted,
        time: Option<u64>,
    ) -> Option<Explanation> {
        let members = self
            .members_at(at)
            .filter(|members| !members.format.is_one())?;
        let key = &self.channels[usize::from(channel)];
        let mut survey = Survey::default();
        for info in &members.gateways {
            let name = info.name.to_string();
            let mut places = self.nodes()..self.slots.len();
            let place = places.find(|place| self.slots[*place].process.to_string() == name);
            let evidence = place
                .filter(|place| self.replies_to(*place, at))
                .and_then(|place| {
                    let Program::Gateway(gateway) = &self.slots[place].program else {
                        return None;
                    };
                    let (now, wall) = self.clocks(place);
                    gateway.evidence(now, wall, subject, key)
                });
            match evidence {
                Some(evidence) => survey.add(name, evidence, true),
                None => survey.unanswered.push(Unanswered {
                    name,
                    why: String::new(),
                }),
            }
        }
        let owner = members.owner(self.shards[usize::from(channel)]);
        let located = owner.and_then(|owner| {
            self.locate(
                crate::trace::Process::number_of(owner),
                channel,
                epoch,
                wanted,
            )
        });
        let located = located.map(|located| time.into_iter().fold(located, Located::published_at));
        let dated = |entry: &Entry| Entry {
            at: UnixTime(BEGINNING + entry.at.0),
            what: entry.what.clone(),
        };
        let question = Question {
            now: UnixTime(BEGINNING + self.now.0).millis(),
            subject: subject.clone(),
            key: key.clone(),
            wanted,
            located: located.unwrap_or_else(|| Located::Unreadable(String::new())),
            elsewhere: Vec::new(),
            survey,
            journal: self.records.journal.entries().iter().map(dated).collect(),
            has_one_clock: false,
            has_crashed: false,
        };
        Some(question.explain())
    }

    /// Searches the history at a node. `None`: it does not answer for the channel.
    fn locate(
        &self,
        node: usize,
        channel: Channel,
        epoch: Epoch,
        wanted: Wanted,
    ) -> Option<Located> {
        let (now, key) = (self.timestamp(node), &self.channels[usize::from(channel)]);
        let owner = self.serving(node).filter(|owner| !owner.lacks_lease(now))?;
        let shard = owner.readable(self.shards[usize::from(channel)])?;
        let app = client::protected_app(false);
        let mut search = Search::new(Some(&app), key.clone(), wanted, shard.latest(now, key));
        loop {
            // A real read would open an unused channel at its last position.
            let page = shard
                .page(now, &search.read())
                .unwrap_or_else(|| HistoryPage {
                    fence: shard.fence(),
                    position: Position {
                        epoch,
                        offset: self.trace.head(epoch).0,
                    },
                    messages: Vec::new(),
                    next: None,
                    gap: None,
                });
            if let ControlFlow::Break(located) = search.receive(&page) {
                return Some(located);
            }
        }
    }
}
