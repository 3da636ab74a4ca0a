//! How a node calls other nodes, above all the leader.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::join_all;
use futures_util::stream::{FuturesUnordered, StreamExt};
use proto::format::Format;
use proto::id::{NodeId, NodeRef};
use proto::inspection::{Answer, Question};
use proto::time::Timestamp;

use super::{ASK, DECIDE, Host};
use crate::core::cluster::gateways::Silence;
use crate::core::cluster::lease::{Grant, NODE_LEASE};
use crate::core::cluster::placement::exchange::Work;
use crate::core::cluster::{Cluster, Command, Outcome, RaftId, ReplicaSet};
use crate::core::disk::claims::LivingStandbys;
use crate::peers::Peers;
use crate::peers::streams::Stream;
use crate::peers::wire::{Beat, Call, Reply};
use crate::raft::{self, Consensus};

impl Host {
    /// Has a command decided, by this node or by the leader.
    ///
    /// # Errors
    /// Why it is not decided yet, for the log.
    pub(crate) async fn propose(
        &self,
        consensus: &Consensus,
        command: Command,
    ) -> Result<Outcome, String> {
        let leader = match consensus.propose(command.clone()).await {
            Ok(outcome) => return Ok(outcome),
            Err(raft::Error::Failed(why)) => return Err(why),
            Err(raft::Error::NotLeader(leader)) => leader,
        };
        let peers = self.peers().ok_or("the node does not listen yet")?;
        let known = leader.and_then(|leader| self.address_of(consensus, leader));
        let leader = match known {
            Some(leader) => leader,
            None => self.find_leader(&peers, consensus).await?,
        };
        let within = DECIDE + consensus.disk_delay();
        match peers.call(&leader, &Call::Propose(command), within).await {
            Ok(Reply::Outcome(outcome)) => Ok(outcome),
            Ok(Reply::Refused(why)) => Err(why),
            Ok(Reply::Elsewhere(_)) => Err("the leader has just changed".into()),
            Ok(_) => Err("the leader sent an unexpected answer".into()),
            Err(error) => Err(error.to_string()),
        }
    }

    /// The command for those changes of standbys that may be decided now. `None`: none may.
    pub(crate) fn admit(
        &self,
        consensus: &Consensus,
        mut sets: Vec<ReplicaSet>,
    ) -> Option<Command> {
        let cluster = Arc::clone(&consensus.cluster().borrow());
        self.monitor
            .lock()
            .stalls
            .review_drops(Timestamp::now(), &cluster, &mut sets);
        (!sets.is_empty()).then_some(Command::Replicas(sets))
    }

    /// Asks all other nodes for the leader. A node that the leader does not contact does not
    /// know it.
    async fn find_leader(&self, peers: &Peers, consensus: &Consensus) -> Result<String, String> {
        let others = self.others(consensus);
        let calls = others
            .iter()
            .map(|address| peers.call(address, &Call::Leader, ASK));
        let replies = join_all(calls).await;
        let leader = replies.into_iter().find_map(|reply| match reply {
            Ok(Reply::Elsewhere(leader)) => leader,
            _ => None,
        });
        leader.ok_or_else(|| "the cluster has no leader at the moment".into())
    }

    /// Opens a stream to a standby.
    ///
    /// # Errors
    /// Why this is not possible, for the log.
    pub(crate) async fn open(&self, to: &NodeRef) -> Result<Stream, String> {
        let (peers, consensus) = self
            .peers()
            .zip(self.consensus())
            .ok_or("this node is not in a cluster")?;
        let cluster = Arc::clone(&consensus.cluster().borrow());
        let member = cluster.members().get(&to.id);
        let member = member.filter(|member| member.incarnation == to.incarnation);
        let address = member.and_then(|member| self.addresses.get(member.registration.raft_id));
        let address = address.ok_or("it is not a member any more")?;
        let way = peers.open(&address).await;
        way.map_err(|error| error.to_string())
    }

    /// Renews this node's lease at the leader. `None`: no leader has granted it.
    pub(crate) async fn renew(&self, me: NodeRef, renewal: u64) -> Option<Grant> {
        let consensus = self.consensus()?;
        if consensus.status().leads {
            return self.leases.ask(me, renewal)?.await.ok();
        }
        let address = self.address_of_leader(&consensus)?;
        let call = Call::Renew(me, renewal);
        match self.peers()?.call(&address, &call, NODE_LEASE).await {
            Ok(Reply::Granted(grant)) => Some(grant),
            _ => None,
        }
    }

    /// Reports silent gateways to the leader. `None`: no leader has recorded it.
    pub(crate) async fn report(&self, me: NodeRef, silence: Silence) -> Option<()> {
        let consensus = self.consensus()?;
        if consensus.status().leads {
            self.monitor.report(me, silence);
            return Some(());
        }
        let address = self.address_of_leader(&consensus)?;
        let call = Call::Report(me, silence);
        match self.peers()?.call(&address, &call, ASK).await {
            Ok(Reply::Reported) => Some(()),
            _ => None,
        }
    }

    /// Reports the work of this node's shards to the leader. `None`: no leader has recorded
    /// it.
    pub(crate) async fn report_work(&self, me: NodeRef, work: Work) -> Option<()> {
        let consensus = self.consensus()?;
        let status = consensus.status();
        if status.leads {
            self.monitor.report_work(status.term, me, work);
            return Some(());
        }
        let address = self.address_of_leader(&consensus)?;
        let call = Call::Work(me, work);
        match self.peers()?.call(&address, &call, ASK).await {
            Ok(Reply::Reported) => Some(()),
            _ => None,
        }
    }

    /// Sends a beat to all voters. If this node votes, the beat lists the nodes from which
    /// it receives none; other nodes send it no beats.
    pub(crate) fn beat(&self, cluster: &Cluster, voters: &BTreeSet<RaftId>, beat: Beat) {
        let Some(peers) = self.peers() else {
            return;
        };
        let votes = voters.contains(&self.identity.raft_id);
        let misses = votes.then(|| self.monitor.missed(cluster));
        let disk = beat.disk.filter(|_| !cluster.format().is_one());
        let beat = Beat {
            misses,
            disk,
            ..beat
        };
        let bytes = Bytes::from(beat.encode());
        // Also without a vote, so that the node knows why it is stalled.
        self.monitor.receive(beat);
        let others = voters
            .iter()
            .filter(|voter| **voter != self.identity.raft_id);
        for address in others.filter_map(|voter| self.addresses.get(*voter)) {
            peers.datagram(&address, bytes.clone());
        }
    }

    /// Passes a question of an operator on to another node.
    pub(in crate::membership) async fn ask(&self, node: &NodeId, question: Question) -> Answer {
        let unavailable = |why: &str| Answer::Unavailable(format!("node {node}: {why}"));
        let Some((peers, consensus)) = self.peers().zip(self.consensus()) else {
            return unavailable("this node is not in a cluster yet");
        };
        let raft_id = consensus
            .cluster()
            .borrow()
            .members()
            .get(node)
            .map(|member| member.registration.raft_id);
        let Some(address) = raft_id.and_then(|raft_id| self.addresses.get(raft_id)) else {
            return unavailable("it is not a member");
        };
        match peers.call(&address, &Call::Inspect(question), ASK).await {
            Ok(Reply::Inspected(answer)) => answer,
            Ok(Reply::Refused(why)) => unavailable(&why),
            Ok(_) => unavailable("it sent an unexpected answer"),
            Err(error) => unavailable(&error.to_string()),
        }
    }

    /// Asks all other nodes for the standbys. A node that starts refuses this question: the replicas
    /// of its earlier process are gone.
    pub(in crate::membership) async fn living_standbys(
        &self,
        consensus: &Consensus,
    ) -> LivingStandbys {
        let ask = |address: String| async move {
            let (peers, within) = (self.peers()?, 2 * ASK);
            let question = Call::Inspect(Question::Standbys);
            match tokio::join!(
                peers.call(&address, &Call::Status, within),
                peers.call(&address, &question, within)
            ) {
                (Ok(Reply::Status(status)), Ok(reply)) => Some((status, reply)),
                _ => None,
            }
        };
        let mut unheard = consensus.status().members;
        unheard.remove(&self.raft_id());
        // A node may have moved, and this one may not have applied that yet.
        let mut addresses = self.others(consensus);
        addresses.extend(unheard.iter().filter_map(|node| self.addresses.get(*node)));
        let mut calls: FuturesUnordered<_> = addresses.into_iter().map(ask).collect();
        let mut answers = Vec::new();
        while !unheard.is_empty()
            && let Some(called) = calls.next().await
        {
            if let Some((status, reply)) = called
                && unheard.remove(&status.raft_id)
                && let Reply::Inspected(Answer::Standbys(rows)) = reply
            {
                answers.push((status.name, rows));
            }
        }
        LivingStandbys::of(answers)
    }

    /// The format with which a node would found a cluster. `None`: it does not answer.
    pub(in crate::membership) async fn ask_format(
        &self,
        consensus: &Consensus,
        node: RaftId,
    ) -> Option<Format> {
        let address = self.address_of(consensus, node)?;
        match self
            .peers()?
            .call(&address, &Call::Format, ASK)
            .await
            .ok()?
        {
            Reply::Format(format) => Some(format),
            _ => Some(Format::One),
        }
    }

    /// All addresses at which other nodes are or may be.
    pub(in crate::membership) fn others(&self, consensus: &Consensus) -> BTreeSet<String> {
        let mut addresses: BTreeSet<String> = self.config.join.iter().cloned().collect();
        addresses.extend(consensus.addresses());
        addresses.remove(&self.address());
        addresses
    }

    fn address_of_leader(&self, consensus: &Consensus) -> Option<String> {
        self.address_of(consensus, consensus.status().leader?)
    }

    /// The last reported address of a node, or else the one in Raft.
    pub(super) fn address_of(&self, consensus: &Consensus, node: RaftId) -> Option<String> {
        let address = self.addresses.get(node);
        address.or_else(|| consensus.address_of(node))
    }
}
