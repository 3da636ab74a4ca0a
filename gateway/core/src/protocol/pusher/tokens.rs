//! The tokens of one connection: what each has opened, and until when.
//!
//! A command with a new token waits until the shell has verified it, and is then handled again. The
//! connection remembers that token, so forty subscriptions cost one verification.
//!
//! The first token with a user also identifies the connection, and the command waits until the backend
//! can reach it.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use proto::channel::{ChannelKind, ChannelName};
use proto::time::Timestamp;
use sha2::{Digest, Sha256};

use super::message::ServerMessage;
use crate::protocol::{Action, Context, Opaque};
use crate::token::{Error, Grant, Purpose, Verified, Verify};
use crate::work::Work;

/// How long before an expiry the client is asked for a new token.
const WARNING: Duration = Duration::from_secs(60);
/// The warning is repeated at half of the remaining time, while this much is left. The libraries of
/// providers return their stored token until a few seconds before its end.
const LAST_WARNING: Duration = Duration::from_secs(2);
/// Of a longer token, a connection keeps only the hash.
const KEPT_BYTES_MAX: usize = 8 * 1_024;
/// How long a refusal also answers the next commands with the same token. Otherwise each of them
/// could wait for a key set.
const REFUSAL_AGE_MAX: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct Tokens {
    /// The latest token, and what is known about it. A hash would cost as much as a signature.
    latest: Option<(Box<[u8]>, Status)>,
    /// The channel of the tokens' user, and whether its subscription is acknowledged.
    user: Option<(ChannelName, bool)>,
    /// What tokens have opened. The sign-in has the channel of its user.
    leases: BTreeMap<ChannelName, Lease>,
    /// The `exp` about which the client was warned, and when.
    warned: Option<(u64, Timestamp)>,
}

#[derive(Debug)]
enum Status {
    Unverified,
    Valid(Lease),
    /// Why, and when.
    Refused(Error, Timestamp),
}

/// A valid token, with its times by the clock of the gateway.
#[derive(Debug, Clone)]
pub(super) struct Lease {
    pub(super) grant: Arc<Grant>,
    ends_at: Timestamp,
    warns_at: Timestamp,
}

/// Why a command with a token is not performed.
#[derive(Debug, thiserror::Error)]
pub(super) enum Obstacle {
    #[error("the token is not verified yet")]
    Waits,
    #[error(transparent)]
    Invalid(Error),
    #[error("this connection belongs to another user; open a new one")]
    OtherUser,
}

impl Obstacle {
    /// The user of a token that has expired.
    pub(super) fn user(&self) -> Option<Arc<str>> {
        match self {
            Self::Invalid(error) => error.user(),
            Self::Waits | Self::OtherUser => None,
        }
    }
}

/// Whether `auth` is a token. A signature has a colon.
pub(super) fn is_token(auth: &str) -> bool {
    !auth.contains(':') && auth.contains('.')
}

impl Tokens {
    /// Its memory. The latest token is there as text, and as what it grants.
    pub(super) fn bytes(&self) -> usize {
        let latest = self.latest.as_ref().map_or(0, |(token, _)| token.len());
        2 * latest + self.leases.len() * 2 * size_of::<(ChannelName, Lease)>()
    }

    /// Takes a token. `signed_in`: the channel of the user that the client has signed in as.
    pub(super) fn show(
        &mut self,
        token: &str,
        signed_in: Option<&ChannelName>,
        context: &mut Context<'_>,
    ) -> Result<Lease, Obstacle> {
        let bytes: Cow<'_, [u8]> = match token.len() {
            ..=KEPT_BYTES_MAX => token.as_bytes().into(),
            // No text begins with this byte.
            _ => [&[0xff][..], &Sha256::digest(token)].concat().into(),
        };
        let lease = match self.latest.as_ref().filter(|(known, _)| **known == *bytes) {
            Some((_, Status::Valid(lease))) if lease.ends_at <= context.now => {
                let user = lease.grant.user.as_ref().map(|user| Arc::clone(&user.id));
                return Err(Obstacle::Invalid(Error::Expired(user)));
            }
            Some((_, Status::Valid(lease))) => lease.clone(),
            Some((_, Status::Refused(error, at))) if context.now < *at + REFUSAL_AGE_MAX => {
                return Err(Obstacle::Invalid(error.clone()));
            }
            _ => {
                self.latest = Some((bytes.into(), Status::Unverified));
                context.note_token(token);
                let question = Opaque::new(Verify {
                    app: Arc::clone(context.connection.app()),
                    token: token.to_owned(),
                    purpose: Purpose::App,
                });
                let request = None;
                context.act(Action::Lookup {
                    question,
                    request,
                    work: Work {
                        bytes: token.len(),
                        ..Work::default()
                    },
                });
                return Err(Obstacle::Waits);
            }
        };
        let Some(user) = &lease.grant.user else {
            return Ok(lease);
        };
        match signed_in.or(self.user_channel()) {
            Some(known) if known.user() == Some(&user.id) => Ok(lease),
            Some(_) => Err(Obstacle::OtherUser),
            None => {
                let channel = lease.grant.user_channel().ok_or(Obstacle::OtherUser)?;
                context.act(Action::Identify(channel.clone()));
                self.user = Some((channel, false));
                Err(Obstacle::Waits)
            }
        }
    }

    /// The shell has verified the latest token. A token of the connection's user extends all that it
    /// covers.
    pub(super) fn verified(
        &mut self,
        verified: &Verified,
        signed_in: Option<&ChannelName>,
        now: Timestamp,
    ) {
        let status = match verified {
            Ok(grant) => Status::Valid(Lease {
                grant: Arc::clone(grant),
                ends_at: now + grant.valid_for,
                warns_at: now
                    + grant
                        .valid_for
                        .saturating_sub(WARNING)
                        .max(grant.valid_for / 2),
            }),
            Err(error) => Status::Refused(error.clone(), now),
        };
        if let Status::Valid(new) = &status {
            let own = new.grant.user_channel();
            let known = signed_in.or(self.user_channel());
            if own.is_none() || known.is_none() || own.as_ref() == known {
                for (channel, lease) in &mut self.leases {
                    let is_covered = match channel.kind() {
                        ChannelKind::User => own.as_ref() == Some(channel),
                        ChannelKind::Presence if own.is_none() => false,
                        _ => new.grant.may_subscribe(channel),
                    };
                    if is_covered {
                        lease.clone_from(new);
                    }
                }
            }
        }
        if let Some((_, latest)) = &mut self.latest {
            *latest = status;
        }
    }

    pub(super) fn is_waiting(&self) -> bool {
        matches!(self.latest, Some((_, Status::Unverified)))
            || matches!(self.user, Some((_, false)))
    }

    /// The channel of the tokens' user.
    pub(super) fn user_channel(&self) -> Option<&ChannelName> {
        self.user.as_ref().map(|(channel, _)| channel)
    }

    /// The subscription to the user's channel has begun.
    pub(super) fn reach_user(&mut self, channel: &ChannelName) {
        if let Some((own, is_acknowledged)) = &mut self.user {
            *is_acknowledged |= own == channel;
        }
    }

    /// A sign-in names the user from now on.
    pub(super) fn forget_user(&mut self) {
        self.user = None;
    }

    /// A token has opened a channel.
    pub(super) fn open(&mut self, channel: ChannelName, lease: Lease) {
        self.leases.insert(channel, lease);
    }

    /// A channel no longer depends on a token.
    pub(super) fn close(&mut self, channel: &ChannelName) {
        self.leases.remove(channel);
    }

    /// The token that has opened a channel.
    pub(super) fn grant(&self, channel: &ChannelName) -> Option<&Arc<Grant>> {
        Some(&self.leases.get(channel)?.grant)
    }

    /// The `exp` at which the connection ends.
    pub(super) fn earliest_exp(&self) -> Option<u64> {
        self.earliest().map(|lease| lease.grant.exp)
    }

    /// When the connection ends.
    pub(super) fn ends_at(&self) -> Option<Timestamp> {
        self.earliest().map(|lease| lease.ends_at)
    }

    /// When the client gets the next warning.
    pub(super) fn due(&self) -> Option<Timestamp> {
        let lease = self.earliest()?;
        match self.warned {
            Some((exp, at)) if exp == lease.grant.exp => {
                let half = lease.ends_at.since(at) / 2;
                (half >= LAST_WARNING).then_some(at + half)
            }
            _ => Some(lease.warns_at),
        }
    }

    pub(super) fn tick(&mut self, context: &mut Context<'_>) {
        let is_due = self.due().is_some_and(|due| due <= context.now);
        if let Some(exp) = self.earliest_exp().filter(|_| is_due) {
            context.send(ServerMessage::TokenExpiring { exp }.frame());
            self.warned = Some((exp, context.now));
        }
    }

    fn earliest(&self) -> Option<&Lease> {
        self.leases.values().min_by_key(|lease| lease.ends_at)
    }
}
