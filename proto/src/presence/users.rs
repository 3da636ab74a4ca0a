//! The list of users in a channel.
//!
//! Each new member gets the list as it was at its position, and thousands of these versions can be on
//! their way to workers. So a list consists of chunks, and a change copies only one of them.

use std::sync::Arc;

use super::{Change, User};

/// Most users in a chunk.
const CHUNK_MAX: usize = 64;

/// The users of a channel by id, each with the information of its latest connection.
#[derive(Debug, Clone, Default)]
pub struct Users {
    /// In the order of ids. None is empty.
    chunks: Vec<Arc<Vec<User>>>,
    len: usize,
    bytes: usize,
}

impl User {
    /// The memory of a user in a list.
    pub fn bytes(&self) -> usize {
        96 + self.id.len() + self.info.as_deref().map_or(0, str::len)
    }
}

impl Users {
    /// Applies a change. Returns whether the set of users has changed.
    pub fn apply(&mut self, change: &Change) -> bool {
        match change {
            Change::Came { member, .. } => {
                self.update(&member.user);
                self.insert(&member.user)
            }
            Change::Went { user, is_last, .. } => {
                change
                    .remaining()
                    .into_iter()
                    .for_each(|user| self.update(user));
                *is_last && self.remove(user)
            }
        }
    }

    /// Replaces the information of a user that is present.
    fn update(&mut self, user: &User) {
        if let (chunk, Ok(at)) = self.find(&user.id)
            && self.chunks[chunk][at] != *user
        {
            let known = &mut Arc::make_mut(&mut self.chunks[chunk])[at];
            self.bytes = self.bytes - known.bytes() + user.bytes();
            *known = user.clone();
        }
    }

    /// Adds a user, unless it is present.
    pub fn insert(&mut self, user: &User) -> bool {
        let (chunk, Err(at)) = self.find(&user.id) else {
            return false;
        };
        if self.chunks.is_empty() {
            self.chunks.push(Arc::default());
        }
        let users = Arc::make_mut(&mut self.chunks[chunk]);
        users.reserve_exact(1);
        users.insert(at, user.clone());
        if users.len() > CHUNK_MAX {
            let later = users.split_off(CHUNK_MAX / 2);
            users.shrink_to_fit();
            self.chunks.insert(chunk + 1, Arc::new(later));
        }
        self.len += 1;
        self.bytes += user.bytes();
        true
    }

    /// Removes a user.
    pub fn remove(&mut self, id: &str) -> bool {
        let (chunk, Ok(at)) = self.find(id) else {
            return false;
        };
        let users = Arc::make_mut(&mut self.chunks[chunk]);
        self.bytes -= users.remove(at).bytes();
        self.len -= 1;
        users.shrink_to_fit();
        if users.is_empty() {
            self.chunks.remove(chunk);
        }
        // Many small chunks would make a copy of the list large.
        if self.chunks.len() > 1 + self.len / (CHUNK_MAX / 8) {
            *self = self.iter().cloned().collect();
        }
        true
    }

    /// The memory of the list.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether a user is present.
    pub fn contains(&self, id: &str) -> bool {
        self.find(id).1.is_ok()
    }

    /// Number of users.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether there are no users.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The users, in order of their ids.
    pub fn iter(&self) -> impl Iterator<Item = &User> {
        self.chunks.iter().flat_map(|users| users.iter())
    }

    /// The chunk of an id, and the place that it has there, or would have.
    fn find(&self, id: &str) -> (usize, Result<usize, usize>) {
        let begun = self.chunks.partition_point(|users| *users[0].id <= *id);
        let chunk = begun.saturating_sub(1);
        let users = self.chunks.get(chunk).map_or(&[][..], |users| users);
        (chunk, users.binary_search_by(|user| (*user.id).cmp(id)))
    }
}

impl PartialEq for Users {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl Eq for Users {}

impl FromIterator<User> for Users {
    /// Of users with one id, the last counts.
    fn from_iter<T: IntoIterator<Item = User>>(users: T) -> Self {
        let mut users = Vec::from_iter(users);
        users.reverse();
        users.sort_by(|a, b| a.id.cmp(&b.id));
        users.dedup_by(|a, b| a.id == b.id);
        let chunks = users.chunks(CHUNK_MAX).map(|some| Arc::new(some.to_vec()));
        Self {
            chunks: chunks.collect(),
            len: users.len(),
            bytes: users.iter().map(User::bytes).sum(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    fn user(number: u16) -> User {
        let (id, info) = (format!("{number:05}").into(), None);
        User { id, info }
    }

    #[test]
    fn versions_share_all_that_has_not_changed() {
        let before = Users::from_iter((0..10_000).map(|number| user(2 * number)));
        let mut after = before.clone();
        assert!(after.insert(&user(7_001)));
        let own = after.chunks.iter().filter(|it| Arc::strong_count(it) == 1);
        assert!(own.map(|users| users.len()).sum::<usize>() <= CHUNK_MAX + 1);
        assert!(!before.contains("07001") && after.contains("07001"));
    }

    proptest! {
        #[test]
        fn a_list_is_a_sorted_set(
            came in prop::collection::vec(0_u16..400, 0..600),
            went in prop::collection::vec(0_u16..400, 0..1_500),
        ) {
            let (mut users, mut set) = (Users::default(), BTreeSet::new());
            for number in came {
                prop_assert_eq!(users.insert(&user(number)), set.insert(number));
            }
            for number in went {
                prop_assert_eq!(users.remove(&user(number).id), set.remove(&number));
            }
            let expected = Vec::from_iter(set.into_iter().map(user));
            let bytes = expected.iter().map(User::bytes).sum::<usize>();
            prop_assert_eq!((users.len(), users.bytes()), (expected.len(), bytes));
            prop_assert_eq!(Vec::from_iter(users.iter().cloned()), expected);
        }
    }
}
