//! The one decision about access, for all protocols.
//!
//! ```text
//!   a protocol verifies credentials ─▶ Caller::decide ─┬─▶ Authorization: subscribe, read, publish
//!                                                      ├─▶ ask a proxy, and decide again
//!                                                      └─▶ Rule: the protocol sends its code for it
//! ```
//!
//! Workers and shells take an [`Authorization`] instead of a channel, and only this module can make
//! one. It is asked once for a command, and never for a recipient. The table in
//! `cluster-tests/clients/access` has its decisions.

mod actions;
mod deny_reason;
mod limits;
mod policy;

use std::sync::Arc;

use proto::app::App;
use proto::app::centrifuge::Proxy;
use proto::channel::{ChannelKey, ChannelName};
use proto::content::Content;
use proto::error::ErrorCode;
use proto::id::ConnectionId;
use proto::message::CommandKind;
use proto::rules::NamespaceRules;
use proto::time::UnixTime;
use sha2::{Digest, Sha512};

use crate::token::Grant;
use crate::uplink;
use crate::uplink::OwnerRequest;
pub use actions::{
    Action, Basis, Choices, CountMembers, Manage, Publish, ReadHistory, ReadMembers, SendEvent,
    Subscribe,
};
pub use deny_reason::DenyReason;
pub use limits::{
    Bound, check_info, check_lowered, check_payload, check_subscriptions, history_max,
};
pub(crate) use policy::admits_streams;
pub use policy::{check_stream, has_members, is_listed, needs_no_credential, options, plain_kind};

/// A client or a backend, with all that it has proved.
#[derive(Debug, Clone, Copy)]
pub struct Caller<'a> {
    /// Its app.
    pub app: &'a App,
    /// The rules of channels.
    pub namespace_rules: &'a NamespaceRules,
    /// How it has reached the app.
    pub principal: Principal<'a>,
    /// Its valid token of the app or of an issuer.
    pub grant: Option<&'a Grant>,
    /// What the backend has said about this channel.
    pub proof: Proof,
    /// Why it is subscribed to this channel. `None`: it is not, or is not authorised yet.
    pub subscription: Option<Basis>,
}

/// How a caller has reached its app.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Principal<'a> {
    /// With the secret of the app.
    Backend,
    /// By the server API of Centrifuge.
    ApiKey,
    /// With the public key. Of `[apps.centrifuge]`, it gets only what anonymous clients get.
    Client,
    /// By the Centrifuge protocol, as this user. Empty: it is anonymous.
    Connected(&'a str),
}

/// What the backend has said about one channel.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Proof {
    /// Nothing.
    #[default]
    None,
    /// It has agreed to the client's request: by a signature, a subscription token or a proxy.
    Approval,
    /// It has named the channel itself: in the terms of a connection, or by the server API.
    Order,
}

/// Why there is no authorisation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Denial {
    /// The backend decides. Its consent is a [`Proof::Approval`].
    AskProxy(Arc<Proxy>),
    /// The request is refused.
    Refused(DenyReason),
}

/// The right to do `A` in one channel.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Authorization<A> {
    key: ChannelKey,
    action: A,
}

impl<'a> Caller<'a> {
    /// A caller without a token and without a subscription.
    pub fn new(
        app: &'a App,
        namespace_rules: &'a NamespaceRules,
        principal: Principal<'a>,
    ) -> Self {
        Self {
            app,
            namespace_rules,
            principal,
            grant: None,
            proof: Proof::None,
            subscription: None,
        }
    }

    /// Decides whether the caller may do `A` in a channel.
    ///
    /// # Errors
    /// It may not, or a proxy has to be asked first.
    pub fn decide<A: Action>(&self, channel: &ChannelName) -> Result<Authorization<A>, Denial> {
        let key = self.app.channel(channel.clone());
        let action = A::allow(self, &key)?;
        if let Some(leniency) = &self.app.leniency {
            let mut apps = leniency.production.iter();
            if let Some(Denial::Refused(rule)) =
                apps.find_map(|app| A::allow(&Self { app, ..*self }, &key).err())
            {
                leniency.note(format_args!("{} {channel}", A::WORDS), rule);
            }
        }
        Ok(Authorization { key, action })
    }

    /// Decides for a way in that asks no proxy.
    ///
    /// # Errors
    /// The caller may not, or not without a proxy.
    pub fn require<A: Action>(
        &self,
        channel: &ChannelName,
    ) -> Result<Authorization<A>, DenyReason> {
        self.decide(channel).map_err(|denial| match denial {
            Denial::AskProxy(_) => DenyReason::NeedsProxy,
            Denial::Refused(rule) => rule,
        })
    }
}

impl From<DenyReason> for Denial {
    fn from(rule: DenyReason) -> Self {
        Self::Refused(rule)
    }
}

impl<A> Authorization<A> {
    /// The channel with its app.
    pub fn key(&self) -> &ChannelKey {
        &self.key
    }

    /// The channel.
    pub fn channel(&self) -> &ChannelName {
        &self.key.channel
    }
}

impl Authorization<Subscribe> {
    /// For a channel that the server chooses for a connection: that of its user or its session, or a
    /// timeline that Mastodon's database has allowed. A test lists the callers.
    pub(crate) fn by_server(key: ChannelKey) -> Self {
        Self {
            key,
            action: Subscribe::BY_SERVER,
        }
    }

    /// What the subscriber may do.
    pub fn rights(&self) -> &Subscribe {
        &self.action
    }
}

impl Authorization<Publish> {
    /// For the commands of an emulated session, after its secret is verified.
    pub fn of_session(app: &App, secret: &str) -> Option<Self> {
        let key = app.channel(session_channel(secret)?);
        Some(Self {
            key,
            action: Publish::OF_SERVER,
        })
    }

    /// The order that publishes a message.
    ///
    /// # Errors
    /// Its data is too large.
    pub fn order(
        self,
        content: Content,
        accepted_at: UnixTime,
    ) -> Result<OwnerRequest, DenyReason> {
        check_payload(self.action.bytes_max, content.data.as_bytes().len())?;
        let action = uplink::Action::Publish(content);
        Ok(OwnerRequest::unchecked(self.key, action, accepted_at))
    }
}

impl Authorization<Manage> {
    /// For an operator, whose scope the admin API has checked. A test lists the callers.
    pub fn of_operator(key: ChannelKey) -> Self {
        Self {
            key,
            action: Manage(()),
        }
    }

    /// The order that performs a command.
    pub fn order(self, command: CommandKind, accepted_at: UnixTime) -> OwnerRequest {
        OwnerRequest::unchecked(self.key, uplink::Action::Command(command), accepted_at)
    }
}

/// The secret of a session begins with this since format 3. Its channel then has only a hash of it.
pub const HASHED_SESSION: &str = "s";

/// The channel by which commands reach the session with this secret.
pub(crate) fn session_channel(secret: &str) -> Option<ChannelName> {
    match secret.starts_with(HASHED_SESSION) {
        true => Some(ChannelName::of_hashed_session(
            Sha512::digest(secret).into(),
        )),
        false => ChannelName::of_session(secret),
    }
}

impl From<Authorization<SendEvent>> for Authorization<Publish> {
    fn from(Authorization { key, action }: Authorization<SendEvent>) -> Self {
        Self {
            key,
            action: action.0,
        }
    }
}

/// A backend manages the connections of a user by publishing orders to them.
impl From<Authorization<Manage>> for Authorization<Publish> {
    fn from(Authorization { key, .. }: Authorization<Manage>) -> Self {
        Self {
            key,
            action: Publish::OF_SERVER,
        }
    }
}

/// The question to a publish proxy about a message that comes by another protocol than Centrifuge.
#[derive(Debug)]
pub struct PublishQuestion {
    /// The proxy.
    pub proxy: Arc<Proxy>,
    /// The channel.
    pub key: ChannelKey,
    /// `None`: the message comes by HTTP.
    pub connection: Option<ConnectionId>,
    /// The user of the token.
    pub user: Option<proto::presence::User>,
    /// The data.
    pub data: Arc<str>,
}

/// The data to publish, or the code and the message of the refusal.
pub type PublishAnswer = Result<Arc<str>, (ErrorCode, String)>;
