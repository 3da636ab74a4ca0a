//! Searches all orders of events for one shard on three nodes, for the question "which copy may
//! continue?".
//!
//! The agreed state, the planner, the leader's timeout and the claims of a starting node are the real
//! code. A copy is the set of publications that it has: a durable one, and one that no log gets. Leases
//! are left out, because they only delay a decision.

use std::collections::{BTreeSet, HashSet, VecDeque};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use node_core::cluster::detection::{BeatContent, Beats, Unavailable};
use node_core::cluster::placement::{
    self, LeaderView, NodeObservations, Outages, Targets, WaitLimits,
};
use node_core::cluster::{
    Cluster, Command, Founding, Outcome, Registration, Replica, ReplicaSet, Row, Standby,
    inspection,
};
use node_core::disk::claims::{ClaimStep, Claimant, LivingStandbys};
use node_core::disk::recovery::Label;
use proto::format::Format;
use proto::id::{ClusterUuid, Incarnation, NodeRef};
use proto::inspection::Answer;
use proto::shard::{Fence, ShardId, Sharding};
use proto::time::Timestamp;
use simulation::trace::Process;

const SHARD: ShardId = ShardId(0);
const NOW: Timestamp = Timestamp(0);
/// Most crashes, stops and lost disks in one history, unless the variable `FAULTS` sets another number.
const FAULTS: u8 = 2;
/// Numbers from here on are indices of the log. Only their order matters.
const FIRST_INDEX: u64 = 1_000;

/// A set of publications, one bit for each.
type Publications = u8;
const DURABLE: Publications = 1;
const OTHER: Publications = 2;

#[derive(Debug, Clone, Copy)]
struct Copy {
    fence: Fence,
    has: Publications,
}

#[derive(Debug, Clone)]
enum Phase {
    Down,
    /// It has asked the other nodes, and registers next.
    Asked(Claimant, LivingStandbys),
    Registered(Claimant, NodeRef),
    Serving(NodeRef),
}

#[derive(Debug, Clone)]
struct Node {
    raft_id: u64,
    phase: Phase,
    memory: Option<Copy>,
    /// With the incarnation that has written it.
    log: Option<(Copy, Incarnation)>,
    checkpoint: Option<Copy>,
    /// Its last incarnation that has sent beats, and whether that one has announced its end.
    heard: Option<(NodeRef, bool)>,
}

#[derive(Debug, Clone)]
struct State {
    cluster: Cluster,
    index: u64,
    nodes: [Node; 3],
    /// What the leader has planned, and Raft has not committed yet.
    planned: Option<Command>,
    published: Publications,
    /// The acknowledged publications that the present owner has, or will have.
    acknowledged: Publications,
    /// The number of faults that may still happen.
    faults: u8,
    /// A planted mistake: a starting node does not ask the others.
    does_not_ask: bool,
}

#[derive(Debug, Clone, Copy)]
enum Action {
    Publish(Publications),
    Begin,
    Recruit(usize),
    DropStandbys,
    /// Whether the leader has noticed which nodes are silent.
    Plan(bool),
    Commit,
    Crash(usize),
    Stop(usize),
    LoseDisk(usize),
    /// The next step of a node that starts.
    Start(usize),
}

/// `Ok(None)`: the action is not possible. `Err`: it breaks the promise.
type Step = Result<Option<State>, String>;

impl Node {
    fn serves_as(&self, node: &NodeRef) -> bool {
        matches!(&self.phase, Phase::Serving(me) if me == node)
    }

    /// The copy with which it would continue.
    fn copy(&self) -> Option<Copy> {
        self.memory
            .or(self.checkpoint)
            .or(self.log.map(|(copy, _)| copy))
    }

    fn keep(&mut self, copy: Copy) {
        let Phase::Serving(me) = &self.phase else {
            unreachable!("only a node that serves receives records")
        };
        self.log = Some((
            Copy {
                has: copy.has & DURABLE,
                ..copy
            },
            me.incarnation,
        ));
        self.memory = Some(copy);
    }
}

impl State {
    fn new(does_not_ask: bool) -> Self {
        let node = |raft_id| Node {
            raft_id,
            phase: Phase::Down,
            memory: None,
            log: None,
            checkpoint: None,
            heard: None,
        };
        let mut state = Self {
            cluster: Cluster::default(),
            index: FIRST_INDEX,
            nodes: [1, 2, 3].map(node),
            planned: None,
            published: 0,
            acknowledged: 0,
            faults: std::env::var("FAULTS")
                .map_or(FAULTS, |faults| faults.parse().expect("FAULTS is a number")),
            does_not_ask,
        };
        let founding = Founding {
            uuid: ClusterUuid(1),
            sharding: Sharding { seed: 0, count: 1 },
            expect: 3,
        };
        for command in [Command::Format(Format::Two), Command::Found(founding)] {
            state.apply(command);
        }
        let starts = [0, 1, 2].repeat(3).into_iter().map(Action::Start);
        let actions = starts.chain([Action::Plan(false), Action::Commit, Action::Begin]);
        actions.fold(state, |state, action| {
            state.act(action).unwrap().expect("the cluster is founded")
        })
    }

    fn apply(&mut self, command: Command) -> Outcome {
        self.index += 1;
        self.cluster.apply(self.index, command)
    }

    fn row(&self) -> Option<&Row> {
        self.cluster.rows()[0].as_ref()
    }

    fn place_of(&self, node: &NodeRef) -> Option<usize> {
        self.nodes.iter().position(|other| other.serves_as(node))
    }

    fn has_majority(&self) -> bool {
        self.nodes
            .iter()
            .filter(|node| !matches!(node.phase, Phase::Down))
            .count()
            >= 2
    }

    /// The owner and its copy, once it has begun to serve.
    fn owner(&self) -> Option<(usize, Copy)> {
        let (row, at) = self
            .row()
            .and_then(|row| Some((row, self.place_of(&row.owner)?)))?;
        Some((
            at,
            self.nodes[at]
                .memory
                .filter(|copy| copy.fence == row.fence)?,
        ))
    }

    fn act(&self, action: Action) -> Step {
        let mut next = self.clone();
        let is_possible = match action {
            Action::Publish(publication) => next.publish(publication),
            Action::Begin => next.begin(),
            Action::Recruit(at) => next.set_standby(Some(at)),
            Action::DropStandbys => next.set_standby(None),
            Action::Plan(has_noticed) => next.plan(has_noticed),
            Action::Commit => next
                .planned
                .take()
                .filter(|_| self.has_majority())
                .map(|command| _ = next.apply(command)),
            Action::Crash(at) | Action::Stop(at) | Action::LoseDisk(at) => next.end(at, action),
            Action::Start(at) => next.start(at),
        };
        match is_possible {
            Some(()) => next.judge(self).map(|()| Some(next)),
            None => Ok(None),
        }
    }

    /// The promise, for a state in which the shard has got another owner.
    fn judge(&mut self, before: &Self) -> Result<(), String> {
        let Some((old, new)) = before
            .row()
            .zip(self.row())
            .filter(|(old, new)| old.fence != new.fence)
        else {
            return Ok(());
        };
        let node = |node: &NodeRef| &before.nodes[Process::number_of(&node.id)];
        // A copy is gone with its disk.
        let has = |holder: &NodeRef| {
            let member = before.cluster.members().get(&holder.id);
            let is_same_disk = member.is_some_and(|member| {
                member.registration.raft_id == node(holder).raft_id
                    && member.first <= holder.incarnation
            });
            node(holder)
                .copy()
                .filter(|_| is_same_disk)
                .map_or(0, |copy| copy.has)
        };
        let continued = if new.promoted {
            node(&new.owner).copy().map_or(0, |copy| copy.has)
        } else {
            0
        };
        let lost = self.acknowledged & !continued;
        let living = old
            .in_sync()
            .filter(|standby| before.place_of(standby).is_some());
        // A standby that has been promoted was alive when the leader chose it.
        let is_promotion = old.is_in_sync(&new.owner) || new.promoted && new.claimed.is_none();
        if let Some(standby) = living.into_iter().find(|standby| has(standby) & lost != 0) {
            return Err(format!(
                "{new:?} lacks what the living standby {standby:?} has"
            ));
        }
        if let Some(holder) = old
            .copies()
            .find(|holder| !is_promotion && has(holder) & lost & DURABLE != 0)
        {
            return Err(format!(
                "{new:?} lacks the durable publication, which {holder:?} has"
            ));
        }
        self.acknowledged &= continued;
        Ok(())
    }

    /// An owner acknowledges a publication when all standbys in its row have it.
    fn publish(&mut self, publication: Publications) -> Option<()> {
        let (owner, copy) = self.owner().filter(|_| self.published & publication == 0)?;
        let row = self
            .row()
            .filter(|row| row.earlier.is_empty() && row.in_sync().count() == row.standbys.len())?;
        let standbys: Vec<_> = row
            .in_sync()
            .map(|standby| self.place_of(standby))
            .collect::<Option<_>>()?;
        for at in standbys.into_iter().chain([owner]) {
            self.nodes[at].keep(Copy {
                has: copy.has | publication,
                ..copy
            });
        }
        (self.published, self.acknowledged) = (
            self.published | publication,
            self.acknowledged | publication,
        );
        Some(())
    }

    /// A new owner begins to serve, and writes its fence to its log.
    fn begin(&mut self) -> Option<()> {
        let row = self.row().filter(|_| self.owner().is_none())?;
        let (at, fence, promoted) = (self.place_of(&row.owner)?, row.fence, row.promoted);
        let has = self.nodes[at]
            .memory
            .filter(|_| promoted)
            .map_or(0, |copy| copy.has);
        self.nodes[at].keep(Copy { fence, has });
        Some(())
    }

    /// An owner without standbys fills one. Otherwise it drops those that are not in sync any more, and
    /// confirms that it serves.
    fn set_standby(&mut self, standby: Option<usize>) -> Option<()> {
        let (owner, copy) = self.owner().filter(|_| self.has_majority())?;
        let row = self.row()?.clone();
        let has_standby = row
            .in_sync()
            .any(|standby| self.place_of(standby).is_some());
        let standbys = match standby.map(|at| (at, self.nodes[at].phase.clone())) {
            Some((at, Phase::Serving(node))) if at != owner && row.standbys.is_empty() => {
                self.nodes[at].keep(copy);
                vec![Standby {
                    node,
                    state: Replica::InSync,
                }]
            }
            None if !has_standby && (!row.standbys.is_empty() || !row.earlier.is_empty()) => {
                Vec::new()
            }
            _ => return None,
        };
        let set = ReplicaSet {
            shard: SHARD,
            owner: row.owner,
            fence: row.fence,
            version: row.version,
            standbys,
        };
        self.apply(Command::Replicas(vec![set]));
        Some(())
    }

    fn plan(&mut self, has_noticed: bool) -> Option<()> {
        (self.planned.is_none() && self.has_majority()).then_some(())?;
        let members = self.cluster.members().iter().map(|(id, member)| NodeRef {
            id: id.clone(),
            incarnation: member.incarnation,
        });
        let known = members.chain(self.row().into_iter().flat_map(Row::copies).cloned());
        let is_dead = |node: &NodeRef| {
            !self.cluster.is_current(node) || has_noticed && self.place_of(node).is_none()
        };
        let out = Unavailable {
            dead: known.filter(is_dead).collect(),
            unreachable: BTreeSet::new(),
        };
        let mut beats = Beats::default();
        beats.observe(NOW, &self.cluster);
        for (node, has_left) in self.nodes.iter().filter_map(|node| node.heard.as_ref()) {
            beats.beat(
                NOW,
                node,
                BeatContent {
                    has_lease: true,
                    misses: None,
                },
            );
            if *has_left {
                beats.leave(node);
            }
        }
        let seen = NodeObservations {
            out: &out,
            beats: &beats,
            follows_planned_stop: false,
        };
        let awaited = Outages::default().awaited(
            NOW,
            WaitLimits::new(Duration::MAX, true, false),
            &self.cluster,
            seen,
        );
        let plan = placement::plan(
            &self.cluster,
            &LeaderView {
                out,
                awaited,
                lapsed: &|_, _| true,
            },
        );
        self.planned = Some(Command::Assign(plan.entries().next()?));
        Some(())
    }

    fn end(&mut self, at: usize, how: Action) -> Option<()> {
        let node = &mut self.nodes[at];
        match (how, &node.phase) {
            _ if self.faults == 0 => return None,
            (Action::LoseDisk(_), _) => {
                (node.raft_id, node.log, node.checkpoint) = (node.raft_id + 3, None, None)
            }
            (Action::Stop(_), Phase::Serving(me)) => {
                (node.checkpoint, node.heard) = (node.memory, Some((me.clone(), true)))
            }
            (Action::Stop(_), _) | (_, Phase::Down) => return None,
            _ => {}
        }
        (node.phase, node.memory) = (Phase::Down, None);
        self.faults -= 1;
        Some(())
    }

    fn living_standbys(&self) -> LivingStandbys {
        let Answer::Standbys(rows) = inspection::standbys(&self.cluster, &Targets::new()) else {
            unreachable!()
        };
        let answers = self.nodes.iter().filter_map(|node| match &node.phase {
            Phase::Serving(me) if !self.does_not_ask => Some((me.id.clone(), rows.clone())),
            _ => None,
        });
        LivingStandbys::of(answers.collect())
    }

    fn start(&mut self, at: usize) -> Option<()> {
        let (living, node) = (self.living_standbys(), self.nodes[at].clone());
        self.nodes[at].phase = match node.phase {
            Phase::Down => {
                let claims = Vec::from_iter(node.checkpoint.map(|copy| (copy.fence, vec![SHARD])));
                let labels = node.log.map(|(copy, incarnation)| Label {
                    shard: SHARD,
                    fence: copy.fence,
                    incarnation,
                });
                Phase::Asked(Claimant::new(claims, Vec::from_iter(labels), false), living)
            }
            Phase::Asked(claimant, asked) if self.has_majority() => {
                let me = self.register(at, claimant.claims(&self.cluster, &asked));
                Phase::Registered(claimant, me)
            }
            Phase::Registered(mut claimant, me) => {
                match claimant.next(NOW, &self.cluster, &me, &living) {
                    ClaimStep::Wait => return None,
                    ClaimStep::Register => Phase::Asked(claimant, living),
                    ClaimStep::Serve => {
                        let is_given_back = self
                            .row()
                            .is_some_and(|row| row.copies().any(|copy| *copy == me));
                        let node = &mut self.nodes[at];
                        node.memory = node.copy().filter(|_| is_given_back);
                        (node.log, node.checkpoint) = (node.log.filter(|_| is_given_back), None);
                        node.heard = Some((me.clone(), false));
                        Phase::Serving(me)
                    }
                }
            }
            Phase::Asked(..) | Phase::Serving(_) => return None,
        };
        Some(())
    }

    fn register(&mut self, at: usize, kept: node_core::cluster::Claims) -> NodeRef {
        let (name, raft_id) = (Process::Node(at as u8).node_id(), self.nodes[at].raft_id);
        let known = self
            .cluster
            .members()
            .get(&name)
            .map(|member| member.registration.raft_id);
        if let Some(known) = known.filter(|known| *known != raft_id) {
            self.apply(Command::Forget(known));
        }
        let (start, address, zone) = (self.index + 1, String::new(), String::new());
        let registration = Registration {
            raft_id,
            name: name.clone(),
            start,
            address,
            zone,
            witness: false,
            kept,
        };
        let Outcome::Registered(incarnation) = self.apply(Command::Register(registration)) else {
            panic!("n{at} is refused")
        };
        NodeRef {
            id: name,
            incarnation,
        }
    }

    /// Equal for states that differ only in the distances between their indices.
    fn fingerprint(&self) -> u64 {
        let text = format!(
            "{:?}",
            (
                self.row(),
                self.cluster.members(),
                &self.nodes,
                &self.planned
            )
        );
        let numbers = text
            .split(|character: char| !character.is_ascii_digit())
            .filter_map(|digits| digits.parse::<u64>().ok());
        let indices: BTreeSet<_> = numbers
            .clone()
            .filter(|number| *number >= FIRST_INDEX)
            .collect();
        let mut hasher = DefaultHasher::new();
        for number in numbers {
            number
                .min(FIRST_INDEX + indices.range(..number).count() as u64)
                .hash(&mut hasher);
        }
        let words: String = text
            .chars()
            .filter(|character| !character.is_ascii_digit())
            .collect();
        (words, self.published, self.acknowledged, self.faults).hash(&mut hasher);
        hasher.finish()
    }
}

/// Visits all states, breadth first. Returns their number, or the shortest way to a broken promise.
fn search(first: State) -> Result<usize, String> {
    use Action::{
        Begin, Commit, Crash, DropStandbys, LoseDisk, Plan, Publish, Recruit, Start, Stop,
    };
    let of_nodes =
        (0..3).flat_map(|at| [Recruit(at), Crash(at), Stop(at), LoseDisk(at), Start(at)]);
    let actions: Vec<_> = [
        Publish(DURABLE),
        Publish(OTHER),
        Begin,
        DropStandbys,
        Plan(false),
        Plan(true),
        Commit,
    ]
    .into_iter()
    .chain(of_nodes)
    .collect();
    let mut seen = HashSet::from([first.fingerprint()]);
    let mut queue = VecDeque::from([(first, Vec::new())]);
    while let Some((state, way)) = queue.pop_front() {
        for action in &actions {
            let next = state
                .act(*action)
                .map_err(|what| format!("{what}, after {way:?} and {action:?}"))?;
            if let Some(next) = next.filter(|next| seen.insert(next.fingerprint())) {
                queue.push_back((next, [&way[..], &[*action]].concat()));
            }
        }
        assert!(seen.len() < 5_000_000, "the search does not end");
    }
    Ok(seen.len())
}

#[test]
fn no_shard_continues_from_a_copy_that_lacks_what_a_living_standby_has() {
    let states = search(State::new(false)).unwrap_or_else(|broken| panic!("{broken}"));
    println!("{states} states");
}

#[test]
fn a_node_that_claims_its_log_without_asking_is_found_by_the_search() {
    let broken = search(State::new(true)).unwrap_err();
    assert!(broken.contains("the living standby"), "{broken}");
}
