//! Members that are only counted: all of a channel, or those beyond its list. Nodes do not know them,
//! and no gateway has a list of them.
//! A new member receives a sample of the members at its own gateway.
//!
//! The number of members is the last sum of the owner, and at least the size of the sample. The
//! gateway must not add the new member to it: when a page is reloaded, the sum does not change, so
//! the owner would send no correction.

use std::collections::BTreeMap;
use std::sync::Arc;

use proto::id::ConnectionId;
use proto::presence::{User, Users};

/// Other users that a new member receives at most.
const SAMPLE: usize = 99;
/// Members that can get into a sample. They are more than a sample needs, so that it is still
/// full after many of them have left.
const KNOWN_MAX: usize = 1_000;

/// The counted members of a channel.
#[derive(Debug, Default)]
pub(super) struct Crowd {
    /// Whether the channel has listed members too.
    pub(super) is_beyond_list: bool,
    known: BTreeMap<ConnectionId, User>,
    /// Some of the known users, for all new members. `None`: it is out of date.
    sample: Option<Arc<Users>>,
    /// The number of connections at all gateways, by the last answer of the owner.
    pub(super) total: Option<u32>,
    /// The unanswered question for it.
    asked: Option<u64>,
}

impl Crowd {
    /// Whether the number of members is unknown, and expected from the query with this id.
    pub(super) fn ask(&mut self, query: u64) -> bool {
        self.total.is_none() && *self.asked.get_or_insert(query) == query
    }

    pub(super) fn enter(&mut self, connection: ConnectionId, user: &User) {
        if self.known.len() < KNOWN_MAX {
            self.known.insert(connection, user.clone());
            self.sample.take_if(|sample| sample.len() < SAMPLE);
        }
    }

    pub(super) fn exit(&mut self, connection: ConnectionId) {
        if let Some(user) = self.known.remove(&connection) {
            self.sample.take_if(|sample| sample.contains(&user.id));
        }
    }

    /// What a new member receives: itself and some others.
    pub(super) fn users_for(&mut self, member: &User) -> Arc<Users> {
        let known = &self.known;
        let sample = self.sample.get_or_insert_with(|| {
            let mut sample = Users::default();
            for user in known.values() {
                if sample.len() == SAMPLE {
                    break;
                }
                sample.insert(user);
            }
            Arc::new(sample)
        });
        if sample.contains(&member.id) {
            return Arc::clone(sample);
        }
        let mut users = Users::clone(sample);
        users.insert(member);
        Arc::new(users)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn connection(number: u64) -> ConnectionId {
        ConnectionId { gateway: 1, number }
    }

    fn user(number: u64) -> User {
        User {
            id: format!("u{number:05}").into(),
            info: Some(format!("{number}").into()),
        }
    }

    #[test]
    fn a_member_receives_itself_and_at_most_99_others() {
        let mut crowd = Crowd::default();
        for number in 0..5_000 {
            crowd.enter(connection(number), &user(number));
            let users = crowd.users_for(&user(number));
            assert!(users.contains(&user(number).id));
            let expected = (number as usize + 1).min(1 + SAMPLE);
            assert_eq!(users.len(), expected);
        }
        assert_eq!(crowd.known.len(), KNOWN_MAX);
    }

    #[test]
    fn members_that_left_are_replaced_in_the_sample() {
        let mut crowd = Crowd::default();
        for number in 0..300 {
            crowd.enter(connection(number), &user(number));
        }
        crowd.users_for(&user(0));
        for number in 0..200 {
            crowd.exit(connection(number));
        }
        let users = crowd.users_for(&user(299));
        assert_eq!(users.len(), 1 + SAMPLE);
        assert!(users.iter().all(|entry| entry.id >= user(200).id));
    }

    #[test]
    fn a_user_stays_in_the_sample_until_its_last_connection_has_left() {
        let mut crowd = Crowd::default();
        for number in [1, 2] {
            crowd.enter(connection(number), &user(7));
        }
        crowd.enter(connection(3), &user(8));
        crowd.exit(connection(1));
        assert_eq!(crowd.users_for(&user(8)).len(), 2);
        crowd.exit(connection(2));
        assert_eq!(crowd.users_for(&user(8)).len(), 1);
    }
}
