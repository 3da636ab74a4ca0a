//! The watchlist of a client: users whose online state it receives. A user is online while
//! its channel `#server-to-user-{id}` has a member.
//!
//! The client first receives the states of all users in one message. Changes before that
//! message are included in it.

use std::collections::BTreeMap;
use std::sync::Arc;

/// Users on one watchlist at most.
pub const WATCHED_MAX: usize = 100;

/// Online states for a client.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct News {
    /// Users that are online now.
    pub online: Vec<Arc<str>>,
    /// Users that are offline now.
    pub offline: Vec<Arc<str>>,
}

impl News {
    /// The state of one user.
    pub fn of(user: Arc<str>, is_online: bool) -> Self {
        let mut news = Self::default();
        news.add(user, is_online);
        news
    }

    fn add(&mut self, user: Arc<str>, is_online: bool) {
        match is_online {
            true => self.online.push(user),
            false => self.offline.push(user),
        }
    }
}

/// The states that are not known yet.
#[derive(Debug)]
pub struct Watching {
    users: BTreeMap<Arc<str>, Option<bool>>,
}

impl Watching {
    /// A watchlist of which no state is known.
    pub fn new(users: impl IntoIterator<Item = Arc<str>>) -> Self {
        let users = users.into_iter().map(|user| (user, None)).collect();
        Self { users }
    }

    /// Sets the state of a user. Returns the states of all users when the last one has
    /// become known.
    pub fn set(&mut self, user: &str, is_online: bool) -> Option<News> {
        *self.users.get_mut(user)? = Some(is_online);
        if self.users.values().any(Option::is_none) {
            return None;
        }
        let mut news = News::default();
        for (user, is_online) in std::mem::take(&mut self.users) {
            news.add(user, is_online.unwrap_or_default());
        }
        Some(news)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_states_arrive_together_and_up_to_date() {
        let mut watching = Watching::new(["a", "b", "c"].map(Into::into));
        assert_eq!(watching.set("a", true), None);
        assert_eq!(watching.set("b", true), None);
        assert_eq!(watching.set("a", false), None, "it went meanwhile");
        assert_eq!(watching.set("x", true), None, "the user is not watched");
        assert!(!watching.users.is_empty());
        let news = watching.set("c", false).unwrap();
        assert_eq!(news.online, ["b".into()]);
        assert_eq!(news.offline, ["a".into(), "c".into()]);
        assert!(watching.users.is_empty());
        assert_eq!(watching.set("a", true), None, "what comes later is news");
    }
}
