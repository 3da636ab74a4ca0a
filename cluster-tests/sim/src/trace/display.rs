//! Facts as the lines of a report.

use std::fmt;

use super::{Answer, Entry, Fact};

impl fmt::Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (secs, micros) = (self.at.0 / 1_000_000, self.at.0 % 1_000_000);
        write!(f, "{secs:>3}.{micros:06} #{:<7} {}", self.step, self.fact)
    }
}

impl fmt::Display for Fact {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Started {
                process,
                incarnation,
            } => write!(f, "{process} runs as incarnation {incarnation}"),
            Self::Ended { process } => write!(f, "{process} has ended"),
            Self::Serves {
                node,
                shard,
                begins,
            } => {
                let what = if *begins {
                    "serves"
                } else {
                    "serves no longer"
                };
                write!(f, "n{node} {what} shard {shard}")
            }
            Self::Reborn {
                gateway,
                incarnation,
            } => write!(f, "g{gateway} goes on as incarnation {incarnation}"),
            Self::Gone {
                gateway,
                incarnation,
                needlessly,
            } => {
                let why = if *needlessly { " needlessly" } else { "" };
                write!(
                    f,
                    "g{gateway}, incarnation {incarnation}, is declared gone{why}"
                )
            }
            Self::Published {
                node,
                fence,
                channel,
                position,
                order,
            } => write!(
                f,
                "n{node} puts order {order} into channel {channel} at {position}, fence {fence}"
            ),
            Self::TwoOwners { shard, nodes } => {
                write!(
                    f,
                    "n{} and n{} both act for shard {shard}",
                    nodes[0], nodes[1]
                )
            }
            Self::PositionSent {
                node,
                fence,
                position,
            } => write!(f, "n{node} reports the position {position}, fence {fence}"),
            Self::StartedEmpty { shard, fence } => {
                write!(f, "shard {shard} starts empty under fence {fence}")
            }
            Self::StartedPartial { shard, fence } => write!(
                f,
                "shard {shard} continues from a partial copy under fence {fence}"
            ),
            Self::MustServe { order, .. } => write!(f, "order {order} has to be served"),
            Self::Unprotected { shard } => write!(f, "shard {shard} has had no standby for 10 s"),
            Self::OneCopy { order } => write!(
                f,
                "order {order} is acknowledged without its required standby"
            ),
            Self::Status {
                node,
                is_served,
                missed,
            } => write!(
                f,
                "status at n{node}: served {is_served}, missed {missed:?}"
            ),
            Self::Belongs {
                connection, user, ..
            } => {
                write!(f, "connection {connection} will be one of user {user}")
            }
            Self::Explained {
                asked,
                position,
                claim,
                ..
            } => {
                write!(f, "the console about {position} for {asked:?}: {claim:?}")
            }
            Self::Reached(case) => write!(f, "{case:?}"),
            Self::Committed { index, command } => {
                write!(f, "entry {index} is committed: {command:?}")
            }
            Self::Row {
                shard,
                change,
                owner,
                standbys,
            } => {
                write!(f, "row {shard}: {change:?}, at n{owner}")?;
                standbys
                    .iter()
                    .flatten()
                    .try_for_each(|node| write!(f, " and n{node}"))
            }
            Self::Elected { node } => write!(f, "n{node} is elected"),
            Self::Voters { nodes } => {
                f.write_str("the voters are")?;
                let mut voters = (0..u128::BITS).filter(|node| (nodes >> node) & 1 == 1);
                voters.try_for_each(|node| write!(f, " n{node}"))
            }
            Self::ZoneDied { unserved, .. } => {
                write!(f, "{unserved} shards are not served 5 s after a zone died")
            }
            Self::StandbyIgnored { shard, standby } => {
                write!(f, "shard {shard} loses its state without n{standby}")
            }
            Self::PublishRequested {
                order,
                gateway,
                channel,
                probe,
                repeats,
            } => {
                let what = if *probe { "probe" } else { "order" };
                write!(f, "g{gateway} takes {what} {order} for channel {channel}")?;
                match repeats {
                    Some(first) => write!(f, ", order {first} again"),
                    None => Ok(()),
                }
            }
            Self::Answered { order, answer } => match answer {
                Answer::Accepted(position) => write!(f, "order {order} is accepted at {position}"),
                Answer::Failed(code) => write!(f, "order {order} fails: {code}"),
            },
            Self::Connected {
                connection,
                gateway,
                protocol,
            } => write!(
                f,
                "connection {connection} begins at g{gateway}: {protocol:?}"
            ),
            Self::Arrived {
                channel,
                order,
                is_intact,
            } => {
                let state = if *is_intact { "intact" } else { "damaged" };
                write!(f, "order {order} of channel {channel} arrives {state}")
            }
            Self::Carried { gateway, bytes } => {
                write!(
                    f,
                    "the bus has brought g{gateway} {bytes} bytes in a second"
                )
            }
            Self::Mastodon(fact) => fact.fmt(f),
            Self::Revocation(fact) => write!(f, "revocable app: {fact:?}"),
            Self::History(channel, fact) => write!(f, "history of channel {channel}: {fact:?}"),
            Self::Session(connection, fact) => write!(f, "connection {connection}: {fact:?}"),
            Self::Closed { connection } => write!(f, "connection {connection} ends"),
            Self::Subscribed {
                connection,
                channel,
                cursor: None,
            } => write!(f, "connection {connection} wants channel {channel}"),
            Self::Subscribed {
                connection,
                channel,
                cursor: Some(cursor),
            } => write!(
                f,
                "connection {connection} wants channel {channel} after {cursor}"
            ),
            Self::Unsubscribed {
                connection,
                channel,
            } => write!(f, "connection {connection} wants channel {channel} no more"),
            Self::Attached {
                connection,
                channel,
                position,
            } => write!(
                f,
                "connection {connection} has channel {channel} from {position}"
            ),
            Self::Delivered {
                connection,
                channel,
                position,
                order,
            } => write!(
                f,
                "connection {connection} gets order {order} of channel {channel} at {position}"
            ),
            Self::Gap {
                connection,
                channel,
                gap,
            } => write!(
                f,
                "connection {connection} gets a gap in channel {channel}: {}, earliest {}, on after {}",
                gap.reason.as_str(),
                gap.earliest,
                gap.latest
            ),
            Self::Retained {
                connection,
                channel,
                order: Some(order),
            } => write!(
                f,
                "connection {connection} gets the retained order {order} of channel {channel}"
            ),
            Self::Retained {
                connection,
                channel,
                order: None,
            } => write!(
                f,
                "connection {connection} gets nothing retained of channel {channel}"
            ),
            Self::Count {
                connection,
                channel,
                count,
            } => write!(
                f,
                "connection {connection} gets the count of channel {channel}: {count}"
            ),
            Self::Stalls { connection, begins } => {
                let what = if *begins {
                    "stops reading"
                } else {
                    "reads again"
                };
                write!(f, "connection {connection} {what}")
            }
            Self::Enters {
                connection,
                channel,
                user,
            } => write!(
                f,
                "connection {connection} of user {user} enters channel {channel}"
            ),
            Self::Exits {
                connection,
                channel,
            } => write!(f, "connection {connection} exits channel {channel}"),
            Self::Entered {
                connection,
                channel,
                users,
            } => write!(
                f,
                "connection {connection} is in channel {channel} with users {users:#b}"
            ),
            Self::MemberAdded {
                connection,
                channel,
                user,
            } => write!(
                f,
                "connection {connection} learns that user {user} has entered channel {channel}"
            ),
            Self::MemberRemoved {
                connection,
                channel,
                user,
            } => write!(
                f,
                "connection {connection} learns that user {user} has left channel {channel}"
            ),
            Self::Differs {
                gateway,
                channel,
                wanted,
            } => {
                let what = if *wanted { "wants" } else { "does not want" };
                write!(
                    f,
                    "g{gateway} {what} channel {channel}, and its owner knows otherwise"
                )
            }
            Self::Agrees { gateway, channel } => {
                write!(f, "g{gateway} and the owner of channel {channel} agree")
            }
            Self::HookDecided { channel, hook } => {
                write!(f, "channel {channel}: {hook:?} is decided")
            }
            Self::HookReceived { channel, hook } => {
                write!(f, "channel {channel}: {hook:?} reaches the endpoint")
            }
            Self::Ghost {
                node,
                gateway,
                channel,
            } => write!(
                f,
                "n{node} keeps interest of an earlier life of g{gateway} in channel {channel}"
            ),
            Self::Queued {
                process,
                queue,
                length,
                bound,
            } => write!(f, "{process}: {length} in {queue}, of {bound} at most"),
            Self::Memory { node, sample } => write!(f, "n{node}: {sample:?}"),
            Self::SmallAppHit { node } => write!(f, "n{node} evicts or refuses the small app"),
            Self::AllRefused { node } => write!(f, "n{node} refuses all apps"),
            Self::TooNew { process, what } => write!(f, "{process} sends {what} in format 1"),
            Self::DiskHung { node, shards } => write!(
                f,
                "{shards} shards lack a copy beside n{node}, whose disk hangs"
            ),
            Self::Begins(fault) => write!(f, "--- {fault:?}"),
            Self::Ends(fault) => write!(f, "--- over: {fault:?}"),
            Self::Healing => f.write_str("=== no fault is left"),
            Self::Whole => f.write_str("=== every process runs"),
            Self::Unsettled(shards) => {
                write!(f, "{shards} shards are not where they should be")
            }
            Self::Settled => f.write_str("=== everything must have healed"),
            Self::End => f.write_str("=== the end"),
        }
    }
}
