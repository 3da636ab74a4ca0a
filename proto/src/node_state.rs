//! The role of a node and its state in gossip. Messages and JSON have them as text, such as
//! `voter, drains`. A word of a later version is kept, and means nothing to this one.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Defines an enum whose values are encoded as these words.
macro_rules! words {
    ($(#[$about:meta])* $name:ident { $($(#[$meaning:meta])* $variant:ident = $word:literal,)+ }) => {
        $(#[$about])*
        #[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
        #[serde(from = "String", into = "String")]
        pub enum $name {
            $($(#[$meaning])* $variant,)+
            /// A word that this version does not know.
            Other(Box<str>),
        }

        impl $name {
            /// Its word.
            pub fn as_str(&self) -> &str {
                match self {
                    $(Self::$variant => $word,)+
                    Self::Other(word) => word,
                }
            }
        }

        impl From<&str> for $name {
            fn from(word: &str) -> Self {
                match word {
                    $($word => Self::$variant,)+
                    other => Self::Other(other.into()),
                }
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.pad(self.as_str())
            }
        }

        as_text!($name);
    };
}

/// The conversions with which serde encodes a type as its text.
macro_rules! as_text {
    ($name:ident) => {
        impl From<String> for $name {
            fn from(text: String) -> Self {
                text.as_str().into()
            }
        }

        impl From<$name> for String {
            fn from(value: $name) -> Self {
                value.to_string()
            }
        }
    };
}

words! {
    /// What a node does in Raft.
    RaftRole {
        /// It leads, and votes.
        Leader = "leader",
        /// It votes.
        Voter = "voter",
        /// It only receives the log.
        Learner = "learner",
    }
}

words! {
    /// Why a node gives its shards away.
    Withdrawal {
        /// An operator or a stop has asked for it.
        Drains = "drains",
        /// It has lost NATS.
        OffBus = "off the bus",
        /// Its disk does not answer.
        DiskStalled = "disk stalled",
    }
}

words! {
    /// Whether a node runs, according to gossip. Decisions about owners do not use it.
    Liveness {
        /// It answers.
        Alive = "alive",
        /// It has not answered lately.
        Suspect = "suspect",
        /// Gossip has given it up.
        Down = "down",
        /// Gossip has not heard of it.
        Unknown = "unknown",
    }
}

/// What a node does in the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub struct NodeRole {
    /// Its part in Raft.
    pub raft: RaftRole,
    /// Empty if it may own shards.
    pub withdrawals: Vec<Withdrawal>,
}

const SEPARATOR: &str = ", ";

impl NodeRole {
    /// Whether it counts for a majority. An unknown role does, so that no check stops too many nodes.
    pub fn votes(&self) -> bool {
        self.raft != RaftRole::Learner
    }

    /// Whether it gives its shards away for this reason.
    pub fn has(&self, reason: &Withdrawal) -> bool {
        self.withdrawals.contains(reason)
    }
}

impl From<&str> for NodeRole {
    fn from(text: &str) -> Self {
        let mut words = text.split(SEPARATOR);
        Self {
            raft: words.next().unwrap_or_default().into(),
            withdrawals: words.map(Withdrawal::from).collect(),
        }
    }
}

impl fmt::Display for NodeRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let reasons = self.withdrawals.iter().map(Withdrawal::as_str);
        let words: Vec<_> = [self.raft.as_str()].into_iter().chain(reasons).collect();
        f.pad(&words.join(SEPARATOR))
    }
}

as_text!(NodeRole);

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn released_texts_keep_their_meaning() {
        use Withdrawal::{DiskStalled, Drains, OffBus};
        let role = NodeRole::from("learner, drains, off the bus, disk stalled");
        assert!(!role.votes());
        assert_eq!(role.withdrawals, [Drains, OffBus, DiskStalled]);
        let roles = ["leader", "voter"].map(|text| NodeRole::from(text).raft);
        assert_eq!(roles, [RaftRole::Leader, RaftRole::Voter]);
        let known = [Liveness::Alive, Liveness::Suspect, Liveness::Down];
        assert_eq!(["alive", "suspect", "down"].map(Liveness::from), known);
    }

    #[test]
    fn an_unknown_word_is_not_taken_for_a_known_one_that_it_contains() {
        let role = NodeRole::from("leader elect, drains soon");
        assert!(role.votes() && role.raft != RaftRole::Leader && !role.has(&Withdrawal::Drains));
    }

    proptest! {
        #[test]
        fn any_text_is_passed_on_unchanged(text in "(voter|drains|down|, |[a-z,])*") {
            let json = serde_json::to_string(&text).unwrap();
            let role: NodeRole = serde_json::from_str(&json).unwrap();
            let liveness: Liveness = serde_json::from_str(&json).unwrap();
            prop_assert_eq!(&serde_json::to_string(&role).unwrap(), &json);
            prop_assert_eq!(&serde_json::to_string(&liveness).unwrap(), &json);
        }
    }
}
