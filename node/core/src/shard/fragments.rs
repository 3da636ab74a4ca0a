//! A large channel goes to a new standby in fragments. As one record, it would delay acks until
//! the owner drops that standby, or exceed the limit of a frame.
//!
//! The fragments directly precede the record of their channel, which has the rest. The standby joins
//! them first, so neither its shard nor its log ever sees one.

use std::mem::take;
use std::sync::Arc;

use proto::publication::Publication;

use super::history;
use super::record::{ChannelPiece, Fragment, Record, UserPiece, entry_bytes};

/// A fragment ends when it has this many bytes.
const FRAGMENT_BYTES: usize = 256 * 1_024;

/// The fragments of a record, if it is a large channel, and then the record with the rest.
pub(super) fn split(mut record: Record) -> Vec<Record> {
    let mut fragments = Vec::new();
    if let Some((channel, users)) = contents(&mut record) {
        let past = take_full_chunks(&mut channel.past, entry_bytes);
        fragments.extend(past.into_iter().map(Fragment::Past));
        if let Some(users) = users {
            let users = take_full_chunks(users, UserPiece::bytes);
            fragments.extend(users.into_iter().map(Fragment::Users));
        }
    }
    let fragments = fragments.into_iter().map(Record::Fragment);
    fragments.chain([record]).collect()
}

/// Leaves only the last chunk in `items`, and returns the others.
fn take_full_chunks<T>(items: &mut Vec<T>, size: fn(&T) -> usize) -> Vec<Vec<T>> {
    let (mut chunks, mut bytes) = (Vec::new(), 0);
    for item in take(items) {
        if bytes >= FRAGMENT_BYTES {
            chunks.push(take(items));
            bytes = 0;
        }
        bytes += size(&item);
        items.push(item);
    }
    chunks
}

fn contents(record: &mut Record) -> Option<(&mut ChannelPiece, Option<&mut Vec<UserPiece>>)> {
    match record {
        Record::Channel(piece) => Some((piece, None)),
        Record::Presence(piece) => Some((&mut piece.channel, Some(&mut piece.roster.users))),
        _ => None,
    }
}

/// The fragments that wait at a standby for the record of their channel.
#[derive(Debug, Default)]
pub(crate) struct Fragments {
    past: Vec<(u64, Arc<Publication>)>,
    users: Vec<UserPiece>,
    memory: usize,
}

impl Fragments {
    /// Keeps a fragment. Any other record is returned, with the fragments before it.
    pub(crate) fn join(&mut self, mut record: Arc<Record>) -> Option<Arc<Record>> {
        if let Record::Fragment(fragment) = &*record {
            self.keep(fragment);
            return None;
        }
        let earlier = take(self);
        if earlier.memory > 0
            && let Some((channel, users)) = contents(Arc::make_mut(&mut record))
        {
            channel.past.splice(..0, earlier.past);
            if let Some(users) = users {
                users.splice(..0, earlier.users);
            }
        }
        Some(record)
    }

    fn keep(&mut self, fragment: &Fragment) {
        self.memory += match fragment {
            Fragment::Past(past) => {
                self.past.extend_from_slice(past);
                past.iter().map(|(_, one)| history::memory(one)).sum()
            }
            Fragment::Users(users) => {
                self.users.extend_from_slice(users);
                fragment.bytes()
            }
        };
    }

    /// Their memory, in bytes.
    pub(crate) fn memory(&self) -> usize {
        self.memory
    }
}

#[cfg(test)]
mod tests {
    use proto::channel::ChannelKey;
    use proto::content::Content;
    use proto::position::{Epoch, Offset, Position};
    use proto::presence::User;
    use proto::publication::Body;

    use super::*;
    use crate::shard::record::{PresencePiece, RosterPiece};

    /// A channel whose publications and users have 1,000 bytes each.
    fn channel(publications: u64, users: u64) -> Record {
        let entry = |offset| {
            let body = Body::Message(Content::new("e", "x".repeat(1_000).as_str()));
            let publication = Publication::of_owner(Offset(offset), body);
            (publications - offset, Arc::new(publication))
        };
        let user = |id: u64| UserPiece {
            user: User {
                id: format!("{id:01000}").as_str().into(),
                info: None,
            },
            connections: Vec::new(),
        };
        let channel = ChannelPiece {
            key: ChannelKey {
                app: "app".parse().unwrap(),
                channel: "room".parse().unwrap(),
            },
            position: Position {
                epoch: Epoch(1),
                offset: Offset(publications),
            },
            forgetful: false,
            past: (1..=publications).map(entry).collect(),
            retired: 0,
            held: 0,
            is_unreplicated: false,
        };
        let roster = RosterPiece {
            gateways: Vec::new(),
            users: (0..users).map(user).collect(),
        };
        match users {
            0 => Record::Channel(Box::new(channel)),
            _ => Record::Presence(Box::new(PresencePiece { channel, roster })),
        }
    }

    #[test]
    fn a_small_channel_stays_one_record() {
        assert_eq!(split(channel(100, 100)), [channel(100, 100)]);
    }

    #[test]
    fn fragments_are_small_and_join_to_the_same_channel() {
        let mut fragments = Fragments::default();
        for whole in [channel(2_000, 0), channel(0, 2_000), channel(900, 900)] {
            let mut records = split(whole.clone());
            assert!(records.iter().all(|one| one.bytes() < 2 * FRAGMENT_BYTES));
            let last = records.pop().unwrap();
            for record in records {
                assert_eq!(fragments.join(Arc::new(record)), None);
            }
            assert!(fragments.memory() > 1_000_000);
            assert_eq!(fragments.join(Arc::new(last)), Some(Arc::new(whole)));
            assert_eq!(fragments.memory(), 0);
        }
    }
}
