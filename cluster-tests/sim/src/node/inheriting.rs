//! Publications of a new owner that the earlier one has not announced.

use std::sync::Arc;

use node_core::shard::Shard;
use node_core::shard::record::Record;
use proto::message::{MissedPublications, Since};
use proto::position::{Offset, Position};
use proto::publication::Publication;

use super::memory::is_flood;
use crate::trace::{Channel, Fact, Trace};
use crate::workload::{self, order_of};

/// The histories of a shard, the oldest publication first, with the position that each was given.
#[derive(Debug)]
pub(crate) struct Inheritance(Vec<(Channel, Position, Arc<Publication>)>);

/// Remembers the publications among records for a standby or the disk.
pub(super) fn note_records(records: &[Arc<Record>], trace: &mut Trace) {
    for record in records {
        let (epoch, publication) = match &**record {
            Record::Publish(performed) if !is_flood(&performed.key.app) => {
                (performed.epoch, &performed.publication)
            }
            Record::Append {
                epoch, publication, ..
            } => (*epoch, publication),
            other => {
                note_checkpoint(std::slice::from_ref(other), trace);
                continue;
            }
        };
        let offset = publication.offset;
        let (position, now) = (Position { epoch, offset }, trace.now());
        // Records are repeated, and a position that no client has seen may be used again.
        if trace
            .recorded
            .get(&position)
            .is_none_or(|(known, _)| known != publication)
        {
            trace
                .recorded
                .insert(position, (Arc::clone(publication), now));
        }
    }
}

/// An owner without a standby or a log records its publications only when it stops, or gets a standby.
pub(super) fn note_checkpoint(records: &[Record], trace: &mut Trace) {
    let now = trace.now();
    for record in records {
        let piece = match record {
            Record::Channel(piece) if !is_flood(&piece.key.app) => piece,
            Record::Presence(piece) => &piece.channel,
            _ => continue,
        };
        for (_, publication) in &piece.past {
            let (epoch, offset) = (piece.position.epoch, publication.offset);
            let known = trace.recorded.entry(Position { epoch, offset });
            known.or_insert_with(|| (Arc::clone(publication), now));
        }
    }
}

impl Inheritance {
    pub(crate) fn of(shard: &Shard, trace: &Trace) -> Self {
        let mut all = Vec::new();
        for (channel, key) in (0..).zip(workload::channels()) {
            let Some(state) = shard.describe(&key) else {
                continue;
            };
            // The repair log may reach further back than the history.
            let known = trace.head(state.position.epoch).0;
            let starts = (known.0..=state.position.offset.0).map(Offset);
            let past = starts.into_iter().find_map(|offset| {
                match shard.since(
                    &key,
                    Since::Delivered(Position {
                        offset,
                        ..state.position
                    }),
                )? {
                    (_, MissedPublications::Publications(past)) => Some(past),
                    (_, MissedPublications::Gap(_)) => None,
                }
            });
            let (mut past, mut position, from) =
                (past.unwrap_or_default(), state.position, all.len());
            // What has expired before any owner announced it is known only from the records. So is what
            // follows a first part of the past.
            while position.offset > trace.head(position.epoch).0
                && let Some(publication) = past
                    .pop_if(|last| last.offset == position.offset)
                    .or_else(|| Some(Arc::clone(&trace.recorded.get(&position)?.0)))
            {
                let epoch = publication.branch().unwrap_or(position.epoch);
                all.push((channel, position, publication));
                position = Position {
                    epoch,
                    offset: Offset(position.offset.0 - 1),
                };
            }
            all[from..].reverse();
        }
        Self(all)
    }

    /// Records those that are new.
    pub(crate) fn record(self, node: u8, trace: &mut Trace) {
        for (channel, position, publication) in self.0 {
            let (head, fence) = trace.head(position.epoch);
            let first = trace.entries.len();
            if let Some(from) = publication.branch() {
                trace.branch(Some(from), position, trace.head(from).1);
            } else if publication.content().is_none() {
                trace.skip(channel, position, &publication, fence);
            } else if position.offset > head {
                let order = order_of(&publication);
                trace.inherit(Fact::Published {
                    node,
                    fence,
                    channel,
                    position,
                    order,
                });
            }
            trace.backdate(first, position);
        }
    }
}
