//! How a node answers the calls of other nodes.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use proto::format::Format;
use proto::id::{ClusterUuid, NodeRef};

use super::{ASK, CALLERS_MAX, Host};
use crate::core::cluster::formation::{Succession, succession};
use crate::core::cluster::gateways::Silence;
use crate::core::cluster::gossip::GossipState;
use crate::core::cluster::placement::exchange::Work;
use crate::core::cluster::{Command, RaftId, Registration};
use crate::membership::affiliation::AffiliationState;
use crate::peers::PeerHandler;
use crate::peers::streams::Stream;
use crate::peers::wire::{Beat, Call, Hello, Refusal, Reply, check_hellos};
use crate::raft::store;
use crate::raft::{self, Consensus, Peer};

impl PeerHandler for Host {
    fn hello(&self) -> Hello {
        Hello {
            cluster: self.config.cluster.clone(),
            member_of: self.member_of(),
            name: self.identity.name.clone(),
            raft_id: self.identity.raft_id,
            address: self.address(),
        }
    }

    fn format(&self) -> Format {
        self.format.get()
    }

    fn check_hello(&self, other: &Hello) -> Result<(), Refusal> {
        let me = self.hello();
        check_hellos(&me, other)?;
        let mine = other.raft_id == me.raft_id;
        self.addresses.set(other.raft_id, &other.address);
        let mut running = self.running();
        let callers = &mut running.callers;
        let known = callers.contains_key(&other.name);
        if !mine && (known || callers.len() < CALLERS_MAX) {
            callers.insert(other.name.clone(), other.address.clone());
        }
        Ok(())
    }

    fn serve(self: Arc<Self>, from: Hello, call: Call) -> BoxFuture<'static, Reply> {
        Box::pin(self.take(from, call))
    }

    fn accept_stream(&self, from: Hello, way: Stream) {
        if let Some(ways) = self.ways.get() {
            // If the queue is full, the stream is dropped and the owner opens another.
            let _ = ways.try_send((from.name, way));
        }
    }

    fn receive_beat(&self, from: &Hello, beat: &[u8]) {
        match Beat::decode(beat) {
            Ok(beat) if beat.from.id == from.name => self.monitor.receive(beat),
            Ok(_) => tracing::debug!(from = %from.name, "a beat in the name of another node"),
            Err(error) => tracing::debug!(from = %from.name, error, "a sign of life"),
        }
    }
}

impl Host {
    async fn take(self: Arc<Self>, from: Hello, call: Call) -> Reply {
        let done = |done: Result<bool, store::Error>| match done {
            Ok(done) => Reply::Pledged(done),
            Err(error) => Reply::Refused(error.to_string()),
        };
        match call {
            Call::Status => Reply::Status(self.status()),
            Call::Format => Reply::Format(self.config.first_format),
            Call::Leader => match self.leading() {
                Ok(_) => Reply::Elsewhere(Some(self.address())),
                Err(reply) => *reply,
            },
            Call::Pledge(pledge) => done(self.affiliation.pledge(pledge)),
            Call::Release(pledge) => done(self.affiliation.release(pledge)),
            Call::Raft { cluster, to, rpc } => self.take_raft(cluster, to, &rpc).await,
            Call::Join(registration) => self.take_join(&from, registration).await,
            Call::Propose(command) => self.take_proposal(&from, command).await,
            Call::Renew(node, renewal) => self.take_renewal(&from, node, renewal).await,
            Call::Report(node, silence) => self.take_report(&from, node, silence),
            Call::Work(node, work) => self.take_work(&from, node, work),
            Call::Inspect(question) => match self.inspect.get() {
                Some(inspect) => Reply::Inspected(inspect(question).await),
                None => Reply::Refused("the node does not serve yet".into()),
            },
        }
    }

    /// On the leader: grants a lease after the next quorum round.
    async fn take_renewal(&self, from: &Hello, node: NodeRef, renewal: u64) -> Reply {
        if from.name != node.id {
            return Reply::Refused("a node can renew only its own lease".into());
        }
        let granted = match self.leases.ask(node, renewal) {
            Some(granted) => granted.await.ok(),
            None => None,
        };
        match granted {
            Some(grant) => Reply::Granted(grant),
            None => Reply::Refused("this node is not the leader, or cannot confirm it".into()),
        }
    }

    /// On the leader: records a node's report of silent gateways.
    fn take_report(&self, from: &Hello, node: NodeRef, silence: Silence) -> Reply {
        if from.name != node.id {
            return Reply::Refused("a node can report only for itself".into());
        }
        if !self
            .consensus()
            .is_some_and(|consensus| consensus.status().leads)
        {
            return Reply::Refused("this node is not the leader".into());
        }
        self.monitor.report(node, silence);
        Reply::Reported
    }

    /// On the leader: records the work of a node's shards.
    fn take_work(&self, from: &Hello, node: NodeRef, mut work: Work) -> Reply {
        if from.name != node.id {
            return Reply::Refused("a node can report only for itself".into());
        }
        let consensus = self.consensus();
        let Some(consensus) = consensus.filter(|consensus| consensus.status().leads) else {
            return Reply::Refused("this node is not the leader".into());
        };
        let shards = consensus.cluster().borrow().rows().len();
        work.retain(|(shard, _)| usize::from(shard.0) < shards);
        work.truncate(shards);
        let term = consensus.status().term;
        self.monitor.report_work(term, node, work);
        Reply::Reported
    }

    async fn take_raft(&self, cluster: ClusterUuid, to: RaftId, rpc: &[u8]) -> Reply {
        if to != self.identity.raft_id {
            return Reply::Refused(
                "this message is for another node, which was at this address before".into(),
            );
        }
        let AffiliationState {
            cluster: member_of,
            pledge,
        } = self.affiliation.current();
        if member_of.is_none() && pledge.is_some_and(|pledge| pledge.cluster == cluster) {
            // The founder of the pledge has succeeded.
            match self.affiliation.enter(cluster) {
                Ok(true) => {}
                Ok(false) => {
                    return Reply::Refused("this node is a member of another cluster".into());
                }
                Err(error) => return Reply::Refused(error.to_string()),
            }
        } else if member_of != Some(cluster) {
            return Reply::Refused("this node is not a member of that cluster".into());
        }
        let Some(consensus) = self.consensus() else {
            return Reply::Refused("the node has just started".into());
        };
        match consensus.receive(rpc).await {
            Ok(bytes) => Reply::Raft(bytes),
            Err(why) => Reply::Refused(why),
        }
    }

    /// On the leader: adds a node to the cluster.
    async fn take_join(&self, from: &Hello, registration: Registration) -> Reply {
        if !is_own_registration(from, &registration) {
            return Reply::Refused("a node can join only for itself".into());
        }
        let (consensus, cluster) = match self.leading() {
            Ok(leading) => leading,
            Err(reply) => return *reply,
        };
        let agreed = Arc::clone(&consensus.cluster().borrow());
        let namesake = agreed
            .members()
            .get(&registration.name)
            .map(|member| member.registration.clone())
            .filter(|known| known.raft_id != registration.raft_id);
        if let Some(known) = namesake
            && let Err(reply) = self.replace(&consensus, &registration, &known).await
        {
            return reply;
        }
        let peer = Peer {
            address: registration.address,
        };
        match consensus.add(registration.raft_id, peer).await {
            Ok(()) => Reply::Joined(cluster),
            Err(raft::Error::NotLeader(leader)) => {
                Reply::Elsewhere(leader.and_then(|leader| self.addresses.get(leader)))
            }
            Err(raft::Error::Failed(why)) => Reply::Refused(why),
        }
    }

    /// A node with another data directory has the name of a member. It takes the member's
    /// place only if the member is gone.
    async fn replace(
        &self,
        consensus: &Consensus,
        registration: &Registration,
        known: &Registration,
    ) -> Result<(), Reply> {
        let Some(peers) = self.peers() else {
            return Err(Reply::Refused("the node does not listen yet".into()));
        };
        let address = self
            .addresses
            .get(known.raft_id)
            .unwrap_or_else(|| known.address.clone());
        let answers = match peers.call(&address, &Call::Status, ASK).await {
            Ok(Reply::Status(status)) => Some(status.raft_id),
            _ => None,
        };
        let states = Arc::clone(&self.gossip_states.borrow());
        let is_seen = states.get(&known.raft_id).is_some_and(GossipState::is_seen);
        let name = &known.name;
        match succession(known.raft_id, answers, is_seen) {
            Succession::Takes => {}
            Succession::Taken => {
                return Err(Reply::NameTaken(format!(
                    "the name {name} is taken: a node with that name is running at {address} with another data directory; give each node its own --name"
                )));
            }
            Succession::Wait => {
                return Err(Reply::Refused(format!(
                    "another node named {name} was running at {address} a moment ago; waiting until it is certainly gone"
                )));
            }
        }
        tracing::warn!(node = %registration.name, "a node with an empty data directory takes the place of a member with the same name, which is unreachable");
        let failed = |error: raft::Error| Reply::Refused(error.to_string());
        let forget = Command::Forget(known.raft_id);
        consensus.propose(forget).await.map_err(failed)?;
        let mut voters = consensus.status().voters;
        if voters.remove(&known.raft_id) {
            consensus.set_voters(voters).await.map_err(failed)?;
        }
        consensus.remove(known.raft_id).await.map_err(failed)
    }

    async fn take_proposal(&self, from: &Hello, command: Command) -> Reply {
        let (consensus, _) = match self.leading() {
            Ok(leading) => leading,
            Err(reply) => return *reply,
        };
        let peer = match &command {
            Command::Register(registration) if is_own_registration(from, registration) => Peer {
                address: registration.address.clone(),
            },
            Command::Replicas(sets) if sets.iter().all(|set| set.owner.id == from.name) => {
                return match self.admit(&consensus, sets.clone()) {
                    Some(command) => self.decide(&consensus, command).await,
                    None => Reply::Refused("the standbys are about to replace their owner".into()),
                };
            }
            // For the node itself, or for another one at the request of an operator.
            Command::Drain(_) | Command::Remove(_) | Command::App(_) | Command::Format(_) => {
                return self.decide(&consensus, command).await;
            }
            Command::Machine { node, .. } if node.id == from.name => {
                return self.decide(&consensus, command).await;
            }
            Command::Apps(_) | Command::KeepLogs => return self.decide(&consensus, command).await,
            // Likewise. All other assignments are up to the leader.
            _ if command.is_placement() => return self.decide(&consensus, command).await,
            _ => return Reply::Refused("only the leader can decide this".into()),
        };
        let agreed = Arc::clone(&consensus.cluster().borrow());
        let known = agreed.members().get(&from.name);
        let may_register = known.is_none_or(|m| m.registration.raft_id == from.raft_id);
        // A node that was removed from Raft while it was away would never learn that it is
        // registered.
        if may_register
            && !consensus.status().members.contains(&from.raft_id)
            && let Err(raft::Error::Failed(why)) = consensus.add(from.raft_id, peer).await
        {
            return Reply::Refused(why);
        }
        self.decide(&consensus, command).await
    }

    async fn decide(&self, consensus: &Consensus, command: Command) -> Reply {
        match consensus.propose(command).await {
            Ok(outcome) => Reply::Outcome(outcome),
            Err(raft::Error::NotLeader(leader)) => {
                Reply::Elsewhere(leader.and_then(|leader| self.addresses.get(leader)))
            }
            Err(raft::Error::Failed(why)) => Reply::Refused(why),
        }
    }

    /// Raft and the uuid of the cluster, if this node leads; otherwise the reply for the
    /// caller.
    fn leading(&self) -> Result<(Consensus, ClusterUuid), Box<Reply>> {
        let Some((consensus, cluster)) = self.consensus().zip(self.member_of()) else {
            return Err(Box::new(Reply::Refused(
                "the node is not in a cluster yet".into(),
            )));
        };
        let status = consensus.status();
        if status.leads {
            return Ok((consensus, cluster));
        }
        let leader = status.leader;
        let leader = leader.and_then(|leader| self.address_of(&consensus, leader));
        Err(Box::new(Reply::Elsewhere(leader)))
    }
}

/// Whether a registration belongs to the node that sends it. The certificate confirms the
/// name in the hello.
fn is_own_registration(from: &Hello, registration: &Registration) -> bool {
    (registration.raft_id, &registration.name) == (from.raft_id, &from.name)
}
