//! Signing in: a connection becomes that of a user.
//!
//! Each user has a channel, `#server-to-user-{id}`. All connections of the user are members of it,
//! so that watchers can see whether the user is online. Through this channel the backend sends
//! events to the user, and closes the user's connections. A client receives the acknowledgement of
//! its sign-in only when it is a member, so that from then on the backend can reach it.
//!
//! For the same reason, a connection stays a member when it unsubscribes. It never resumes this
//! channel, because the entry that ended the last connection would end the next one.

use std::collections::HashSet;
use std::sync::Arc;

use proto::channel::ChannelName;
use proto::id::ConnectionId;
use proto::presence::User;

use super::message::ServerMessage;
use super::{auth, member};
use crate::watchlist::WATCHED_MAX;
use proto::app::App;

/// The sign-in state of one connection.
#[derive(Debug, Default)]
pub(super) struct SignIn {
    identity: Identity,
}

#[derive(Debug, Default)]
enum Identity {
    #[default]
    Anonymous,
    /// The client is not a member of its user's channel yet.
    Pending(Box<PendingSignIn>),
    SignedIn(Box<SignedInUser>),
}

/// A user that has signed in.
#[derive(Debug)]
struct SignedInUser {
    channel: ChannelName,
    user: User,
}

#[derive(Debug)]
struct PendingSignIn {
    known: SignedInUser,
    /// The data for the acknowledgement.
    user_data: Arc<str>,
    watches: Vec<Arc<str>>,
}

/// The result of a valid sign-in.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Started {
    /// The client must become a member of its user's channel.
    Enters {
        /// The channel.
        channel: ChannelName,
        /// The user.
        user: User,
        /// Whether the watchlist was too long, and was cut.
        watches_too_many: bool,
    },
    /// The client has signed in as this user before. The acknowledgement is repeated.
    Done(ServerMessage),
    /// The first sign-in as this user is not complete yet.
    Pending,
}

/// Why a sign-in was refused.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Refusal {
    /// The signature is wrong.
    Signature(auth::Error),
    /// The signed data is not a valid user.
    Data(String),
    /// The client has signed in as another user before.
    OtherUser,
}

impl SignIn {
    /// Starts a sign-in. When the client is a member of its user's channel, [`Self::entered`]
    /// completes it.
    pub(super) fn start(
        &mut self,
        app: &App,
        connection: ConnectionId,
        user_data: String,
        auth: &str,
    ) -> Result<Started, Refusal> {
        auth::verify_user(app, connection, &user_data, auth).map_err(Refusal::Signature)?;
        self.start_as(member::signs_in(user_data).map_err(Refusal::Data)?)
    }

    /// Starts a sign-in whose signature or token is valid.
    pub(super) fn start_as(&mut self, signs_in: member::SignsIn) -> Result<Started, Refusal> {
        let member::SignsIn {
            user,
            mut watchlist,
            user_data,
        } = signs_in;
        let channel =
            ChannelName::of_user(&user.id).map_err(|invalid| Refusal::Data(invalid.to_string()))?;
        let user_data: Arc<str> = user_data.into();
        match &mut self.identity {
            Identity::Anonymous => {}
            Identity::Pending(pending) if pending.known.channel == channel => {
                pending.user_data = user_data;
                return Ok(Started::Pending);
            }
            Identity::SignedIn(known) if known.channel == channel => {
                return Ok(Started::Done(ServerMessage::SignedIn { user_data }));
            }
            Identity::Pending(_) | Identity::SignedIn(_) => return Err(Refusal::OtherUser),
        }
        for user in &watchlist {
            ChannelName::of_user(user)
                .map_err(|invalid| Refusal::Data(format!("watchlist: {user:?}: {invalid}")))?;
        }
        let mut seen = HashSet::new();
        watchlist.retain(|user| seen.insert(Arc::clone(user)));
        let watches_too_many = watchlist.len() > WATCHED_MAX;
        watchlist.truncate(WATCHED_MAX);
        self.identity = Identity::Pending(Box::new(PendingSignIn {
            known: SignedInUser {
                channel: channel.clone(),
                user: user.clone(),
            },
            user_data,
            watches: watchlist,
        }));
        // Watchers of the user must not receive the information for presence channels.
        let user = User { info: None, ..user };
        Ok(Started::Enters {
            channel,
            user,
            watches_too_many,
        })
    }

    /// The user that the client has signed in as, also before the sign-in is complete.
    pub(super) fn user(&self) -> Option<&User> {
        self.known().map(|known| &known.user)
    }

    /// The channel of that user.
    pub(super) fn channel(&self) -> Option<&ChannelName> {
        self.known().map(|known| &known.channel)
    }

    fn known(&self) -> Option<&SignedInUser> {
        match &self.identity {
            Identity::Anonymous => None,
            Identity::Pending(pending) => Some(&pending.known),
            Identity::SignedIn(known) => Some(known),
        }
    }

    /// The client has become a member of a channel. If it is the channel of its user, returns the
    /// acknowledgement of the sign-in, and the watchlist.
    pub(super) fn entered(
        &mut self,
        channel: &ChannelName,
    ) -> Option<(ServerMessage, Vec<Arc<str>>)> {
        if !self.waits_for(channel) {
            return None;
        }
        let Identity::Pending(pending) = std::mem::take(&mut self.identity) else {
            return None;
        };
        let PendingSignIn {
            known,
            user_data,
            watches,
        } = *pending;
        self.identity = Identity::SignedIn(Box::new(known));
        Some((ServerMessage::SignedIn { user_data }, watches))
    }

    /// The client could not become a member of a channel. If it is the channel of its user, the
    /// client can try again to sign in.
    pub(super) fn not_entered(&mut self, channel: &ChannelName) {
        if self.waits_for(channel) {
            self.identity = Identity::Anonymous;
        }
    }

    fn waits_for(&self, channel: &ChannelName) -> bool {
        matches!(&self.identity, Identity::Pending(pending) if pending.known.channel == *channel)
    }

    /// Whether the client has signed in as the user of this channel.
    pub(super) fn has(&self, channel: &ChannelName) -> bool {
        matches!(&self.identity, Identity::SignedIn(known) if known.channel == *channel)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DATA: &str = r#"{"id":"Zoë"}"#;

    fn app() -> App {
        App::new("a".parse().unwrap(), "key", "secret")
    }

    fn connection() -> ConnectionId {
        "1.2".parse().unwrap()
    }

    /// HMAC-SHA256 of `1.2::user::{"id":"Zoë"}` by `openssl dgst -sha256 -hmac secret`.
    const AUTH: &str = "key:23d5125b740cc107821a5de28bf04f2d538c7bf73234892a8c6d57c8be1e0293";

    fn sign_in(signing: &mut SignIn, data: &str, auth: &str) -> Result<Started, Refusal> {
        signing.start(&app(), connection(), data.into(), auth)
    }

    fn channel_of(signing_in: Started) -> ChannelName {
        match signing_in {
            Started::Enters { channel, .. } => channel,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_sign_in_is_acknowledged_when_its_channel_is_attached() {
        let mut signing = SignIn::default();
        let channel = channel_of(sign_in(&mut signing, DATA, AUTH).unwrap());
        assert_eq!(channel.as_str(), "#server-to-user-Zoë");
        assert!(!signing.has(&channel), "not yet");
        assert_eq!(signing.entered(&"other".parse().unwrap()), None);
        assert_eq!(sign_in(&mut signing, DATA, AUTH), Ok(Started::Pending));
        let told = ServerMessage::SignedIn {
            user_data: DATA.into(),
        };
        assert_eq!(signing.entered(&channel), Some((told.clone(), vec![])));
        assert_eq!(signing.entered(&channel), None);
        assert!(signing.has(&channel));
        assert!(!signing.has(&ChannelName::of_user("other").unwrap()));
        assert_eq!(signing.user().map(|user| &*user.id), Some("Zoë"));
        let again = sign_in(&mut signing, DATA, AUTH);
        assert_eq!(again, Ok(Started::Done(told)));
    }

    fn signed(signing: &mut SignIn, data: &str) -> Result<Started, Refusal> {
        let auth = auth::user_signature(&app().secret, connection(), data);
        sign_in(signing, data, &format!("key:{auth}"))
    }

    #[test]
    fn a_connection_is_one_user() {
        let mut signing = SignIn::default();
        signed(&mut signing, DATA).unwrap();
        let other = r#"{"id":"other"}"#;
        assert_eq!(signed(&mut signing, other), Err(Refusal::OtherUser));
    }

    #[test]
    fn of_too_many_users_the_first_are_watched() {
        let users: Vec<String> = (0..=WATCHED_MAX).rev().map(|n| n.to_string()).collect();
        let data = format!(r#"{{"id":"a","watchlist":[{}]}}"#, users.join(","));
        let mut signing = SignIn::default();
        let Ok(Started::Enters {
            channel,
            watches_too_many,
            ..
        }) = signed(&mut signing, &data)
        else {
            panic!("it signs in");
        };
        assert!(watches_too_many);
        let (_, watched) = signing.entered(&channel).unwrap();
        assert_eq!(watched.len(), WATCHED_MAX);
        assert_eq!((&*watched[0], &*watched[WATCHED_MAX - 1]), ("100", "1"));
    }

    #[test]
    fn an_invalid_sign_in_is_refused() {
        let wrong = |data: &str| {
            let of = format!("{}::user::{data}", connection());
            Refusal::Signature(auth::Error::WrongSignature { of })
        };
        let other = r#"{"id":"zoe"}"#;
        for (data, auth, refusal) in [
            (other, AUTH, wrong(other)),
            (DATA, "key:00", wrong(DATA)),
            (DATA, "key:xyz", wrong(DATA)),
            (DATA, "other:00", Refusal::Signature(auth::Error::WrongKey)),
            (DATA, "", Refusal::Signature(auth::Error::Missing("auth"))),
        ] {
            let mut signing = SignIn::default();
            assert_eq!(sign_in(&mut signing, data, auth), Err(refusal));
            assert_eq!(signing.channel(), None);
        }
    }
}
