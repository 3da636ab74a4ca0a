//! A durable server that loses its power again and again: the real shards, log format and
//! recovery, on a disk that keeps only a part of what was not synced.
//!
//! A backend publishes once per millisecond, and repeats with its idempotency key what has no
//! answer. Each channel has a client that resumes from its cursor.
//!
//! With an odd seed, an older copy of the log sometimes takes its place, which the server cannot
//! notice. Clients then resume late, after new publications have taken the lost offsets.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use node_core::cluster::agreed::Agreed;
use node_core::disk::format::{self, Stamp};
use node_core::disk::recovery::Recovery;
use node_core::disk::{Entry, Receipt};
use node_core::serving::replicas::Succession;
use node_core::serving::shards::{Input, Part, Shards};
use node_core::shard::Tenure;
use node_core::shard::effect::{Effect, ToEgress, ToWorker};
use node_core::shard::replication::Leases;
use proto::channel::ChannelKey;
use proto::content::Content;
use proto::format::Format;
use proto::id::{ClusterUuid, GatewayRef, Incarnation, NodeRef};
use proto::message::{
    Digest, Idempotency, Join, MissedPublications, Publish, Published, Reply, Request,
    SequenceNumber, Since,
};
use proto::namespace::Namespaces;
use proto::position::{Epoch, Position};
use proto::publication::Publication;
use proto::shard::{Fence, ShardId, ShardMap};
use proto::time::{Timestamp, UnixTime};

use crate::random::Random;

const CLIENTS: u64 = 1_000;
const CUTS: u64 = 20;
const SHARDS: u16 = 16;
const FENCE: Fence = Fence(1);

/// A mistake that the run must find.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mistake {
    /// Entries are confirmed before they are synced.
    ConfirmsEarly,
    /// A compaction deletes old segments before the last shard is written.
    DeletesEarly,
    /// Channels continue in the epochs that the log has.
    EpochsContinue,
}

#[derive(Default)]
struct Client {
    cursor: Option<Position>,
    /// The numbers of the publications that it has received.
    received: Vec<u64>,
    is_joined: bool,
    /// It has received something that the log has lost.
    is_ahead: bool,
}

/// What survives a power cut.
struct World {
    random: Random,
    mistake: Option<Mistake>,
    now: u64,
    segments: Vec<Vec<u8>>,
    /// An older copy of the segments. `None`: the log never loses what was synced.
    backup: Option<Vec<Vec<u8>>>,
    /// The data that was delivered at each position.
    named: HashMap<Position, Arc<str>>,
    clients: BTreeMap<u64, Client>,
    published: u64,
    unanswered: BTreeSet<u64>,
}

/// One process.
struct Server {
    map: Arc<ShardMap>,
    shards: Shards,
    gateway: GatewayRef,
    stamp: Stamp,
    /// The publication of each sequence number.
    sequences: BTreeMap<ShardId, Vec<u64>>,
    unsynced: Vec<Entry>,
    receipts: Vec<Receipt>,
    /// The next shard of a compaction.
    compacts: Option<u16>,
}

/// Runs one seed. Returns the number of publications.
///
/// # Errors
/// The promise that was broken.
pub fn run(seed: u64, mistake: Option<Mistake>) -> Result<u64, String> {
    let mut world = World {
        random: Random::new(seed),
        mistake,
        now: 1_000_000,
        segments: vec![format::HEAD.to_vec()],
        backup: (seed % 2 == 1).then(|| vec![format::HEAD.to_vec()]),
        named: HashMap::new(),
        clients: BTreeMap::new(),
        published: 0,
        unanswered: BTreeSet::new(),
    };
    for incarnation in 0..CUTS {
        let mut server = world.start(incarnation)?;
        for _ in 0..world.random.below(1_000) {
            world.now += 1;
            world.publish(&mut server, world.published)?;
            world.published += 1;
            if world.random.chance(200) {
                world.sync(&mut server)?;
            }
        }
        world.cut(&server);
    }
    let mut server = world.start(CUTS)?;
    world.sync(&mut server)?;
    for (number, client) in &world.clients {
        let expected = (*number..world.published).step_by(CLIENTS as usize);
        if world.backup.is_none() && !client.received.iter().copied().eq(expected) {
            return Err(format!(
                "client {number} has received {:?}",
                client.received
            ));
        }
    }
    match world.unanswered.first() {
        Some(number) => Err(format!("publication {number} has no answer")),
        None => Ok(world.published),
    }
}

impl World {
    fn start(&mut self, number: u64) -> Result<Server, String> {
        let (incarnation, cluster) = (Incarnation(number), ClusterUuid(number.into()));
        let me = NodeRef {
            id: "server".parse().expect("a name"),
            incarnation,
        };
        let mut map = ShardMap::standalone(cluster, 7, me.clone());
        map.sharding.count = SHARDS;
        map.rows.truncate(SHARDS.into());
        let agreed = Arc::new(Agreed::alone(Arc::new(map)));
        let namespaces = Arc::new(Namespaces::default().durable_by_default(true));
        let (now, at) = (Timestamp(self.now), UnixTime(self.now * 1_000));
        let mut recovery = Recovery::new(me.id.clone(), Arc::clone(&namespaces), now, at);
        for bytes in &mut self.segments {
            let segment = format::decode(bytes).map_err(|error| error.to_string())?;
            let replayed = segment
                .entries
                .iter()
                .try_for_each(|entry| recovery.replay(entry));
            replayed.map_err(|error| error.to_string())?;
            bytes.truncate(segment.length);
        }
        let (all, leases) = (Part { index: 0, of: 1 }, Arc::new(Leases::unlimited()));
        let mut server = Server {
            map: Arc::clone(&agreed.map),
            stamp: Stamp {
                at,
                incarnation,
                rules: namespaces.durable_digest(),
            },
            shards: Shards::new(me.clone(), all, namespaces, Arc::clone(&agreed), leases),
            gateway: GatewayRef {
                id: "server".parse().expect("a name"),
                incarnation,
            },
            sequences: BTreeMap::new(),
            unsynced: Vec::new(),
            receipts: Vec::new(),
            compacts: None,
        };
        self.handle(&mut server, Input::UseDisk)?;
        for mut recovered in recovery.finish() {
            if self.mistake != Some(Mistake::EpochsContinue) {
                recovered.shard.close_epochs(Format::Two);
            }
            let tenure = Tenure {
                shard: recovered.label.shard,
                fence: FENCE,
                owner: me.clone(),
                cluster,
            };
            let succession = Succession::alone(now, tenure, recovered.shard, recovered.is_on_disk);
            self.handle(&mut server, Input::Begin(Box::new(succession)))?;
        }
        self.handle(&mut server, Input::Agreed(agreed))?;
        for (number, client) in &mut self.clients {
            let (key, id) = server.channel(*number);
            let shard = server.shards.served().find(|(served, _)| *served == id);
            let head = shard
                .and_then(|(_, shard)| shard.describe(&key))
                .map(|state| state.position.offset);
            client.is_joined = false;
            client.is_ahead |= client
                .cursor
                .is_some_and(|cursor| Some(cursor.offset) > head);
        }
        if number > 0 && self.backup.is_some() && self.random.chance(300) {
            for _ in 0..2 * CLIENTS {
                self.publish(&mut server, self.published)?;
                self.published += 1;
            }
        }
        for version in 0..CLIENTS {
            let since = self
                .clients
                .entry(version)
                .or_default()
                .cursor
                .map_or(Since::Now, Since::Cursor);
            let (key, shard) = server.channel(version);
            let join = Join {
                shard,
                fence: FENCE,
                key,
                count: 1,
                since,
                version,
                is_counted: false,
                bytes_max: None,
                is_signed: false,
                counted: 0,
            };
            self.request(&mut server, shard, Request::Join(join))?;
        }
        if number == 0 {
            // Publishing begins when all clients are subscribed.
            self.sync(&mut server)?;
        }
        for number in self.unanswered.clone() {
            self.publish(&mut server, number)?;
        }
        Ok(server)
    }

    fn publish(&mut self, server: &mut Server, number: u64) -> Result<(), String> {
        self.unanswered.insert(number);
        let (key, shard) = server.channel(number % CLIENTS);
        let sent = server.sequences.entry(shard).or_default();
        let place = SequenceNumber {
            shard,
            fence: FENCE,
            sequence: sent.len() as u64,
            low_mark: 0,
        };
        sent.push(number);
        let publish = Publish {
            place,
            key,
            content: Content::new("e", number.to_string()),
            accepted_at: UnixTime(0),
            idempotency: Some(Idempotency {
                key: Digest(number.into()),
                body: Digest(0),
            }),
        };
        self.request(server, shard, Request::Publish(publish))
    }

    fn request(
        &mut self,
        server: &mut Server,
        shard: ShardId,
        request: Request,
    ) -> Result<(), String> {
        let from = server.gateway.clone();
        self.handle(
            server,
            Input::Request {
                from,
                shard,
                request,
            },
        )
    }

    /// Syncs a group, and takes one step of a compaction.
    fn sync(&mut self, server: &mut Server) -> Result<(), String> {
        let last = self.segments.last_mut().expect("there is a segment");
        last.extend(format::encode(
            last.len() as u64,
            server.stamp,
            &server.unsynced,
        ));
        server.unsynced.clear();
        if self.backup.is_some() && self.random.chance(20) {
            self.backup = Some(self.segments.clone());
        }
        let end = SHARDS - u16::from(self.mistake == Some(Mistake::DeletesEarly));
        server.compacts = match server.compacts {
            None if self.random.chance(30) => {
                self.segments.push(format::HEAD.to_vec());
                Some(0)
            }
            Some(shard) if shard < end => {
                server.unsynced.extend(
                    server
                        .shards
                        .durable_state(Timestamp(self.now), ShardId(shard)),
                );
                Some(shard + 1)
            }
            Some(_) if self.segments.len() > 1 => {
                self.segments.remove(0);
                Some(end)
            }
            _ => None,
        };
        let receipts = std::mem::take(&mut server.receipts);
        self.handle(server, Input::Synced(receipts))
    }

    /// The group that was being written is complete, ends early, or has a hole.
    fn cut(&mut self, server: &Server) {
        let last = self.segments.last_mut().expect("there is a segment");
        let mut group = format::encode(last.len() as u64, server.stamp, &server.unsynced);
        let place = self.random.index(group.len());
        match self.random.below(3) {
            0 => group.truncate(place),
            1 => group[place..]
                .iter_mut()
                .take(512)
                .for_each(|byte| *byte = 0),
            _ => {}
        }
        last.extend(group);
        if let Some(backup) = self.backup.as_ref().filter(|_| self.random.chance(300)) {
            self.segments.clone_from(backup);
        }
        self.now += self.random.below(3_000);
    }

    fn handle(&mut self, server: &mut Server, input: Input) -> Result<(), String> {
        let mut effects = Vec::new();
        server
            .shards
            .handle(Timestamp(self.now), input, &mut effects);
        for effect in effects {
            match effect {
                Effect::Egress(effect) => self.observe(server, effect)?,
                Effect::Worker(ToWorker::Write(entry, receipt)) => {
                    server.unsynced.push(entry);
                    server.receipts.push(receipt);
                }
                _ => {}
            }
        }
        if self.mistake == Some(Mistake::ConfirmsEarly) && !server.receipts.is_empty() {
            let receipts = std::mem::take(&mut server.receipts);
            return self.handle(server, Input::Synced(receipts));
        }
        Ok(())
    }

    fn observe(&mut self, server: &Server, effect: ToEgress) -> Result<(), String> {
        let reply = match effect {
            ToEgress::Leased(leased) => {
                return leased
                    .effects
                    .into_iter()
                    .try_for_each(|effect| self.observe(server, effect));
            }
            ToEgress::Deliver { entry, .. } => {
                let position = Position {
                    epoch: entry.epoch,
                    offset: entry.publication.offset,
                };
                if self
                    .named
                    .insert(
                        position,
                        String::from_utf8_lossy(entry.publication.data()).into(),
                    )
                    .is_some()
                {
                    return Err(format!("{position} names two publications"));
                }
                let number = entry.key.channel.as_str()[1..].parse().expect("a number");
                if let Some(client) = self
                    .clients
                    .get_mut(&number)
                    .filter(|client| client.is_joined)
                {
                    client.receive(entry.epoch, &entry.publication);
                }
                return Ok(());
            }
            ToEgress::Reply { reply, .. } => reply,
            _ => return Ok(()),
        };
        match reply {
            Reply::Published {
                shard,
                sequence,
                result: Ok(Published::Accepted { .. }),
            } => {
                self.unanswered
                    .remove(&server.sequences[&shard][sequence as usize]);
            }
            Reply::Joined {
                version,
                result: Ok(joined),
            } => {
                let client = self.clients.entry(version).or_default();
                let was_ahead = std::mem::take(&mut client.is_ahead);
                client.is_joined = true;
                match joined.missed {
                    MissedPublications::Gap(gap) if self.backup.is_none() => {
                        return Err(format!("client {version} has a gap: {gap:?}"));
                    }
                    MissedPublications::Gap(_) => client.cursor = Some(joined.position),
                    MissedPublications::Publications(_) if was_ahead => {
                        return Err(format!(
                            "client {version} has what the log has lost, and gets no gap"
                        ));
                    }
                    MissedPublications::Publications(missed) => {
                        let cursor = *client.cursor.get_or_insert(joined.position);
                        for publication in missed
                            .iter()
                            .filter(|publication| publication.offset > cursor.offset)
                        {
                            client.receive(joined.position.epoch, publication);
                        }
                    }
                }
            }
            other => return Err(format!("unexpected answer: {other:?}")),
        }
        Ok(())
    }
}

impl Client {
    fn receive(&mut self, epoch: Epoch, publication: &Publication) {
        if publication.branch().is_none() {
            self.received.push(
                String::from_utf8_lossy(publication.data())
                    .parse()
                    .expect("a number"),
            );
        }
        self.cursor = Some(Position {
            epoch,
            offset: publication.offset,
        });
    }
}

impl Server {
    fn channel(&self, client: u64) -> (ChannelKey, ShardId) {
        let key = ChannelKey {
            app: "a".parse().expect("an id"),
            channel: format!("c{client}").parse().expect("a name"),
        };
        let shard = self.map.sharding.shard_of(&key);
        (key, shard)
    }
}
