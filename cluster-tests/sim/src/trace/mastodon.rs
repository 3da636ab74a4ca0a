//! Facts about the Mastodon instance and its clients.

use std::fmt;

use super::Connection;
use crate::instance::{Account, Post, Timeline};

/// A fact about the Mastodon instance. A *stream* is one timeline on one connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MastodonFact {
    /// Rails has published an event in Redis.
    Posted { timeline: Timeline, post: Post },
    /// A client asks for a stream. This has no effect if it has the stream, or waits for it.
    Requested {
        connection: Connection,
        timeline: Timeline,
        account: Account,
    },
    /// A client ends a stream.
    Cancelled {
        connection: Connection,
        timeline: Timeline,
    },
    /// A worker has received the answer to the lookup of a connection, which may have ended.
    LookedUp {
        connection: Connection,
        timeline: Timeline,
        is_allowed: bool,
    },
    /// A client has received an event.
    Received {
        connection: Connection,
        timeline: Timeline,
        post: Post,
    },
    /// A gateway has learnt that events of a timeline may be lost.
    Gap { gateway: u8 },
}

impl fmt::Display for MastodonFact {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Posted { timeline, post } => write!(f, "Rails publishes {post} to {timeline:?}"),
            Self::Requested {
                connection,
                timeline,
                account,
            } => write!(
                f,
                "connection {connection} of account {account} wants {timeline:?}"
            ),
            Self::Cancelled {
                connection,
                timeline,
            } => write!(f, "connection {connection} cancels {timeline:?}"),
            Self::LookedUp {
                connection,
                timeline,
                is_allowed,
            } => {
                let answer = if *is_allowed { "allows" } else { "refuses" };
                write!(
                    f,
                    "the database {answer} {timeline:?} for connection {connection}"
                )
            }
            Self::Received {
                connection,
                timeline,
                post,
            } => write!(f, "connection {connection} gets {post} of {timeline:?}"),
            Self::Gap { gateway } => write!(f, "g{gateway} receives a gap in a timeline"),
        }
    }
}
