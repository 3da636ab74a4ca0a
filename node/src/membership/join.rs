//! How a node gets into a cluster. Performs the decisions of
//! [`formation`](crate::core::cluster::formation).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use proto::id::ClusterUuid;
use proto::pace::Pace;
use proto::random;
use proto::time::Timestamp;
use tokio::time::{sleep, timeout};

use super::COMPLAIN;
use super::Error;
use super::host::{ASK, DECIDE, Host, peers_of};
use crate::core::cluster::RaftId;
use crate::core::cluster::formation::{Decision, Pledge, Status, decide};
use crate::peers::wire::{Call, Refusal, Reply};
use crate::peers::{self, Peers};
use crate::raft::{Consensus, Peer};

/// Pause before the other nodes are asked again.
const ASK_AGAIN: Duration = Duration::from_millis(200);
/// The uuid for a cluster founded by this node, and the number of its attempts.
const FOUNDING: &str = "founding";
/// The founding members, stored when all pledges are there. Valid only if this node is in
/// the cluster that it has founded.
const FOUNDERS: &str = "founders";

/// Continues in the node's cluster, or joins or founds one.
pub(super) async fn enter(
    host: &Host,
    peers: &Peers,
    waits: impl Fn(String),
) -> Result<Consensus, Error> {
    if host.member_of().is_none() {
        find(host, peers, waits).await?;
    }
    let cluster = host
        .member_of()
        .ok_or_else(|| Error::Failed("it has not entered a cluster".into()))?;
    let consensus = Consensus::start(
        host.raft_id(),
        cluster,
        host.store.clone(),
        peers.clone(),
        host.addresses.clone(),
        host.metrics.raft.clone(),
    )
    .await?;
    let founders = host
        .store
        .get::<(ClusterUuid, BTreeMap<RaftId, Peer>)>(FOUNDERS)?;
    if let Some((_, founders)) = founders.filter(|(founded, _)| *founded == cluster) {
        let begun = consensus.initialize(founders).await;
        begun.map_err(Error::Failed)?;
    }
    host.set_consensus(consensus.clone());
    greet(host, peers, &consensus, &mut BTreeSet::new()).await?;
    Ok(consensus)
}

/// Sends this node's address to the others and learns theirs, because any of them may have
/// changed.
async fn greet(
    host: &Host,
    peers: &Peers,
    consensus: &Consensus,
    said: &mut BTreeSet<String>,
) -> Result<(), Error> {
    let addresses = host.others(consensus);
    let calls = addresses
        .iter()
        .map(|address| async move { peers.call(address, &Call::Status, ASK).await });
    for reply in join_all(calls).await {
        let Err(peers::Error::Refused { address, refusal }) = reply else {
            continue;
        };
        let Refusal { reason, copy } = refusal;
        if copy {
            return Err(Error::Refused(reason));
        }
        peers::report_rejection(&address, &reason);
        if said.insert(format!("{address} {reason}")) {
            tracing::error!(%address, %reason, "this node and another one cannot be in the same cluster");
        }
    }
    Ok(())
}

/// Repeats [`greet`] while no leader is known, because the addresses in `--join` may point
/// to other nodes than at the start.
pub(super) async fn look_for_others(host: &Host, peers: &Peers, consensus: &Consensus) -> Error {
    let mut said = BTreeSet::new();
    loop {
        sleep(ASK).await;
        if consensus.status().leader.is_none()
            && let Err(error) = greet(host, peers, consensus, &mut said).await
        {
            return error;
        }
    }
}

/// Joins or founds a cluster. Returns after the host has entered it.
async fn find(host: &Host, peers: &Peers, waits: impl Fn(String)) -> Result<(), Error> {
    let mut log = Pace::new(COMPLAIN);
    loop {
        let me = host.status();
        let mut addresses: BTreeSet<String> = host.config.join.iter().cloned().collect();
        addresses.extend(host.callers());
        // The shards of a single server fit only into a cluster that it founds itself.
        addresses.retain(|address| *address != me.address && host.origin().is_none());
        let (heard, failures) = ask_all(peers, &addresses).await?;
        // One of the addresses may belong to this node, and several may belong to the same
        // node.
        let aliases = of_one_node(&me, &heard);
        addresses.retain(|address| !aliases.contains(address));
        let heard: BTreeMap<String, Status> = heard
            .into_iter()
            .filter(|(address, _)| addresses.contains(address))
            .collect();
        if host.member_of().is_some() {
            return Ok(());
        }
        let why = match decide(&me, &addresses, &heard) {
            Decision::Join { addresses, cluster } => {
                let mut failed = String::new();
                for address in addresses {
                    match join(host, peers, address, cluster).await? {
                        Ok(()) => return Ok(()),
                        Err(why) => failed = why,
                    }
                }
                failed
            }
            Decision::Found {
                members,
                ask,
                majority,
            } => match found(host, peers, &members, &ask, majority).await? {
                Ok(()) => return Ok(()),
                Err(why) => why,
            },
            Decision::Wait(why) => why,
            Decision::Refuse(why) => return Err(Error::Refused(why)),
        };
        let why = match failures.first() {
            Some(failure) => format!("{why} ({failure})"),
            None => why,
        };
        if log.allows(Timestamp::now()) {
            tracing::info!(%why, "in no cluster yet");
        }
        waits(format!("it is not in a cluster yet: {why}"));
        // Woken early when a founder has succeeded.
        let _ = timeout(ASK_AGAIN, host.affiliation.entered()).await;
    }
}

/// Addresses that lead to this node, or to a node that another address leads to.
fn of_one_node(me: &Status, heard: &BTreeMap<String, Status>) -> BTreeSet<String> {
    let mut known: BTreeSet<RaftId> = [me.raft_id].into();
    let mut aliases = BTreeSet::new();
    // The address that a node reports as its own comes first.
    let by_own_name = |(address, status): &(&String, &Status)| **address != status.address;
    let mut sorted: Vec<(&String, &Status)> = heard.iter().collect();
    sorted.sort_by_key(by_own_name);
    for (address, status) in sorted {
        if !known.insert(status.raft_id) {
            aliases.insert(address.clone());
        }
    }
    aliases
}

/// Asks all addresses for their status. Also returns why some did not answer.
async fn ask_all(
    peers: &Peers,
    addresses: &BTreeSet<String>,
) -> Result<(BTreeMap<String, Status>, Vec<String>), Error> {
    let ask = |address: &String| {
        let address = address.clone();
        async move {
            let reply = peers.call(&address, &Call::Status, ASK).await;
            (address, reply)
        }
    };
    let mut heard = BTreeMap::new();
    let mut failures = Vec::new();
    for (address, reply) in join_all(addresses.iter().map(ask)).await {
        match reply {
            Ok(Reply::Status(status)) => {
                heard.insert(address, status);
            }
            Ok(_) => failures.push(format!("{address} sent an unexpected answer")),
            Err(error @ peers::Error::Unreachable { .. }) => failures.push(error.to_string()),
            Err(error @ peers::Error::Refused { .. }) => {
                return Err(Error::Refused(error.to_string()));
            }
        }
    }
    Ok((heard, failures))
}

/// Asks to join a cluster. The inner error is the reason to try again later.
async fn join(
    host: &Host,
    peers: &Peers,
    mut address: String,
    cluster: ClusterUuid,
) -> Result<Result<(), String>, Error> {
    // First the node that has answered, then the leader, which may change in the meantime.
    for _ in 0..3 {
        let call = Call::Join(host.registration());
        match peers.call(&address, &call, DECIDE).await {
            Ok(Reply::Joined(joined)) if joined == cluster => {
                if !host.affiliation.enter(cluster)? {
                    return Ok(Err("it has entered another cluster in the meantime".into()));
                }
                tracing::info!(%cluster, "joined the cluster");
                return Ok(Ok(()));
            }
            Ok(Reply::Elsewhere(Some(leader))) => address = leader,
            Ok(Reply::Elsewhere(None)) => {
                return Ok(Err("the cluster has no leader at the moment".into()));
            }
            Ok(Reply::NameTaken(why)) => return Err(Error::Refused(why)),
            Ok(Reply::Refused(why)) => return Ok(Err(why)),
            Ok(_) => return Ok(Err("the leader sent an unexpected answer".into())),
            Err(error) => return Ok(Err(error.to_string())),
        }
    }
    Ok(Err("the leader of the cluster keeps changing".into()))
}

/// Founds a cluster, if there are enough pledges. The inner error is the reason to try
/// again later.
async fn found(
    host: &Host,
    peers: &Peers,
    members: &[Status],
    ask: &[Status],
    majority: usize,
) -> Result<Result<(), String>, Error> {
    let (cluster, attempts) = match host.store.get::<(ClusterUuid, u64)>(FOUNDING)? {
        Some(known) => known,
        None => {
            let cluster =
                ClusterUuid(u128::from(random::number()) << 64 | u128::from(random::number()));
            (cluster, 0)
        }
    };
    let pledge = Pledge {
        cluster,
        founder: host.raft_id(),
        attempt: attempts + 1,
    };
    host.store.put(FOUNDING, &(cluster, pledge.attempt))?;
    if !host.affiliation.pledge(pledge)? {
        return Ok(Err("this node has a pledge to another founder".into()));
    }
    // A node syncs its pledge before it answers.
    let answers = ask.iter().map(|node| async move {
        let reply = peers
            .call(&node.address, &Call::Pledge(pledge), DECIDE)
            .await;
        (node, matches!(reply, Ok(Reply::Pledged(true))))
    });
    let mut pledged: BTreeSet<RaftId> = [host.raft_id()].into();
    for (node, answer) in join_all(answers).await {
        if answer {
            pledged.insert(node.raft_id);
        }
    }
    let all = members.iter().all(|m| pledged.contains(&m.raft_id));
    if all && pledged.len() >= majority {
        // The members are stored before the cluster is entered, so a crash in between
        // leaves nothing half done.
        host.store.put(FOUNDERS, &(cluster, peers_of(members)))?;
        if !host.affiliation.enter(cluster)? {
            return Ok(Err("it has entered another cluster in the meantime".into()));
        }
        tracing::info!(%cluster, members = members.len(), "founded a cluster");
        return Ok(Ok(()));
    }
    let releases = ask.iter().map(|node| async move {
        // If the message is lost, the next attempt of this founder replaces the pledge.
        let _ = peers.call(&node.address, &Call::Release(pledge), ASK).await;
    });
    join_all(releases).await;
    host.affiliation.release(pledge)?;
    // A random pause, so that two founders do not repeat at the same time.
    sleep(Duration::from_millis(100 + random::number() % 400)).await;
    Ok(Err(format!(
        "{} of the {majority} pledges that are needed",
        pledged.len()
    )))
}
