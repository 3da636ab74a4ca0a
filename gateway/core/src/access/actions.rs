//! What a caller can do in a channel, and the rule for each action.

use proto::channel::{ChannelKey, ChannelKind, ChannelName};
use proto::namespace::ClientHistory;
use proto::rules::ChannelRules;

use super::limits::check_length;
use super::policy::OptionNames;
use super::policy::{Namespace, Openness, has_members, plain_kind, require};
use super::{Caller, Denial, DenyReason, Principal, Proof};
use crate::token::Grant;

const HISTORY: OptionNames = OptionNames {
    for_subscriber: "allow_history_for_subscriber",
    for_anonymous: "allow_history_for_anonymous",
};
const PRESENCE: OptionNames = OptionNames {
    for_subscriber: "allow_presence_for_subscriber",
    for_anonymous: "allow_presence_for_anonymous",
};
const PUBLISH: OptionNames = OptionNames {
    for_subscriber: "allow_publish_for_subscriber",
    for_anonymous: "allow_publish_for_anonymous",
};

/// Something that needs an authorisation.
pub trait Action: Sized {
    /// What it is, before the name of a channel.
    const WORDS: &str;

    /// The rule of the action.
    ///
    /// # Errors
    /// The caller may not, or a proxy has to be asked first.
    fn allow(caller: &Caller<'_>, key: &ChannelKey) -> Result<Self, Denial>;
}

/// Receive the publications of a channel, and be its member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Subscribe {
    /// What has allowed it.
    pub basis: Basis,
    /// Whether the client may resume and rewind.
    pub past: Result<(), DenyReason>,
    /// What a Centrifuge client may ask for.
    pub choices: Choices,
}

/// What has allowed a subscription.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Basis {
    /// The name or the namespace of the channel.
    Settings,
    /// The caller's token. The subscription ends with it.
    Token,
    /// The backend, for this channel.
    Backend,
}

/// What a namespace lets a subscriber turn on.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Choices {
    /// Recovery.
    pub may_recover: bool,
    /// Positions.
    pub may_position: bool,
    /// Joins and leaves.
    pub may_see_joins: bool,
    /// A filter by tags.
    pub may_filter: bool,
}

/// Read the history.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReadHistory(());

/// Read the members, or the numbers of a channel.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReadMembers(());

/// Read the number of members, also where they are not listed, or that of subscribers if the app counts them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CountMembers(());

/// Send a client event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SendEvent(pub(super) Publish);

/// Publish a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Publish {
    pub(super) bytes_max: usize,
}

/// Clear a history, or give orders to the connections of a user.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Manage(pub(super) ());

impl Publish {
    /// Orders for sessions are no data of the app. Their routes limit them.
    pub(super) const OF_SERVER: Self = Self {
        bytes_max: usize::MAX,
    };

    fn of(caller: &Caller<'_>) -> Self {
        Self {
            bytes_max: caller.app.payload_bytes_max,
        }
    }
}

impl Subscribe {
    pub(super) const BY_SERVER: Self = Self {
        basis: Basis::Backend,
        past: Err(DenyReason::UserChannelPast),
        choices: Choices {
            may_recover: false,
            may_position: false,
            may_see_joins: false,
            may_filter: false,
        },
    };

    /// Only the user's own connections receive its channel. A token of Centrifuge cannot sign in.
    fn of_user(caller: &Caller<'_>, user: &str) -> Result<Self, DenyReason> {
        if caller.principal == Principal::Client && caller.proof == Proof::Approval {
            return Ok(Self::BY_SERVER);
        }
        let own = caller.grant.and_then(|grant| grant.user.as_ref());
        require(
            own.is_some_and(|own| *own.id == *user),
            DenyReason::UserChannel,
        )?;
        Ok(Self {
            basis: Basis::Token,
            ..Self::BY_SERVER
        })
    }

    fn of_client(caller: &Caller<'_>, key: &ChannelKey) -> Result<Self, DenyReason> {
        let openness = Openness::of(caller.app, &key.channel);
        let basis = match (caller.proof, caller.grant) {
            (Proof::Approval | Proof::Order, _) => Basis::Backend,
            _ if openness == Openness::WithPast => Basis::Settings,
            _ if caller.names(Grant::may_subscribe, &key.channel) => Basis::Token,
            _ if openness == Openness::Live => Basis::Settings,
            (_, Some(_)) => return Err(DenyReason::MayNotSubscribe),
            (_, None) => return Err(DenyReason::NeedsCredential),
        };
        let has_past = basis != Basis::Settings || openness == Openness::WithPast;
        let past = caller
            .check_history_open(key)
            .and(require(has_past, DenyReason::PastNeedsToken));
        Ok(Self {
            basis,
            past,
            choices: Choices::default(),
        })
    }

    /// A Centrifuge client of an app without `[apps.centrifuge]` has the rights of any other client.
    fn of_plain(caller: &Caller<'_>, key: &ChannelKey, user: &str) -> Result<Self, DenyReason> {
        let rights = Self::of_client(caller, key)?;
        let has_members = key.channel.kind() == ChannelKind::Presence;
        require(
            !has_members || !user.is_empty(),
            DenyReason::MemberNeedsUser,
        )?;
        let choices = Choices {
            may_recover: true,
            may_position: true,
            may_see_joins: has_members,
            may_filter: true,
        };
        Ok(Self { choices, ..rights })
    }

    fn of_connected(caller: &Caller<'_>, key: &ChannelKey, user: &str) -> Result<Self, Denial> {
        let namespace = match caller.proof {
            Proof::Order => Namespace::of(caller.app, &key.channel)?,
            Proof::Approval | Proof::None => Namespace::of_client(caller.app, &key.channel)?,
        };
        let basis = match namespace.admit(user) {
            _ if caller.proof != Proof::None => Basis::Backend,
            Ok(()) => Basis::Settings,
            Err(_) if caller.names(Grant::may_subscribe, &key.channel) => Basis::Token,
            Err(denial) => return Err(denial),
        };
        let (options, is_anonymous) = (namespace.options, user.is_empty());
        require(
            !is_anonymous || key.channel.kind() != ChannelKind::Presence,
            DenyReason::MemberNeedsUser,
        )?;
        let may_read = options.history.allows(is_anonymous, true);
        let choices = Choices {
            may_recover: options.allow_recovery || may_read,
            may_position: options.allow_positioning || may_read,
            may_see_joins: options.read_presence.allows(is_anonymous, true),
            may_filter: options.allow_tags_filter,
        };
        Ok(Self {
            basis,
            past: caller.check_history_open(key),
            choices,
        })
    }
}

impl Action for Subscribe {
    const WORDS: &str = "a subscription to";

    fn allow(caller: &Caller<'_>, key: &ChannelKey) -> Result<Self, Denial> {
        check_length(caller.app, &key.channel)?;
        match (key.channel.user(), caller.principal) {
            (Some(user), _) => Ok(Self::of_user(caller, user)?),
            (None, Principal::Connected(user)) if caller.is_plain() => {
                Ok(Self::of_plain(caller, key, user)?)
            }
            (None, Principal::Connected(user)) => Self::of_connected(caller, key, user),
            (None, _) => Ok(Self::of_client(caller, key)?),
        }
    }
}

impl Action for ReadHistory {
    const WORDS: &str = "a request for the history of";

    fn allow(caller: &Caller<'_>, key: &ChannelKey) -> Result<Self, Denial> {
        let (app, channel) = (caller.app, &key.channel);
        let is_named = caller.names(Grant::may_subscribe, channel);
        match caller.principal {
            Principal::Backend => {}
            Principal::ApiKey => Namespace::of(app, channel).and(caller.check_history_kept(key))?,
            Principal::Client => {
                require(
                    is_named || Openness::of(app, channel) == Openness::WithPast,
                    DenyReason::MayNotRead,
                )?;
                caller.check_history_open(key)?;
            }
            Principal::Connected(user) => {
                let namespace = Namespace::of_client(app, channel)?;
                caller
                    .check_history_kept(key)
                    .and(caller.check_history_open(key))?;
                if caller.is_plain() {
                    let is_open = Openness::of(app, channel) == Openness::WithPast;
                    require(
                        is_named || is_open || caller.subscription.is_some(),
                        DenyReason::MayNotRead,
                    )?;
                } else if !is_named {
                    namespace.check_right(
                        namespace.options.history,
                        HISTORY,
                        user,
                        caller.subscription.is_some(),
                    )?;
                }
            }
        }
        Ok(Self(()))
    }
}

impl Action for ReadMembers {
    const WORDS: &str = "a request for the members of";

    fn allow(caller: &Caller<'_>, key: &ChannelKey) -> Result<Self, Denial> {
        Self::check(caller, key, has_members).map(Self)
    }
}

impl Action for CountMembers {
    const WORDS: &str = ReadMembers::WORDS;

    fn allow(caller: &Caller<'_>, key: &ChannelKey) -> Result<Self, Denial> {
        let counts_all = caller.is_plain() && caller.app.subscription_count;
        let has_number =
            |rules: &ChannelRules<'_>, is_on| is_on || rules.presence.is_some() || counts_all;
        ReadMembers::check(caller, key, has_number).map(Self)
    }
}

impl ReadMembers {
    /// `is_available` takes the rules of the channel, and the option `presence`.
    fn check(
        caller: &Caller<'_>,
        key: &ChannelKey,
        is_available: impl Fn(&ChannelRules<'_>, bool) -> bool,
    ) -> Result<(), Denial> {
        let namespace = match caller.principal {
            Principal::Backend => return Ok(()),
            Principal::Client => return Err(DenyReason::NeedsCredential.into()),
            Principal::ApiKey => Namespace::of(caller.app, &key.channel)?,
            Principal::Connected(_) => Namespace::of_client(caller.app, &key.channel)?,
        };
        let options = namespace.options;
        require(
            is_available(&caller.namespace_rules.rules(key), options.presence),
            DenyReason::NoMembers,
        )?;
        let is_subscribed = caller.subscription.is_some();
        match caller.principal {
            Principal::Connected(_) if caller.is_plain() => {
                require(is_subscribed, DenyReason::NotSubscribed)?
            }
            Principal::Connected(user) => {
                namespace.check_right(options.read_presence, PRESENCE, user, is_subscribed)?;
            }
            _ => {}
        }
        Ok(())
    }
}

impl Action for SendEvent {
    const WORDS: &str = "a client event in";

    fn allow(caller: &Caller<'_>, key: &ChannelKey) -> Result<Self, Denial> {
        let is_named = caller.names(Grant::may_send_events, &key.channel);
        caller.check_client_events(&key.channel, is_named)?;
        caller.check_token_proxy(&key.channel)?;
        Ok(Self(Publish::of(caller)))
    }
}

impl Action for Publish {
    const WORDS: &str = "a publish to";

    fn allow(caller: &Caller<'_>, key: &ChannelKey) -> Result<Self, Denial> {
        let (app, channel) = (caller.app, &key.channel);
        check_length(app, channel)?;
        match caller.principal {
            Principal::Backend => {}
            Principal::ApiKey if channel.user().is_some() && caller.accepts_app_credentials() => {}
            Principal::ApiKey => drop(Namespace::of(app, channel)?),
            Principal::Connected(_) if caller.is_plain() => drop(SendEvent::allow(caller, key)?),
            Principal::Client => {
                require(
                    caller.names(Grant::may_publish, channel),
                    DenyReason::MayNotPublish,
                )?;
                caller.check_token_proxy(channel)?;
            }
            Principal::Connected(user) => {
                let namespace = Namespace::of_client(app, channel)?;
                let is_subscribed = caller.subscription.is_some();
                let is_named = caller.names(Grant::may_publish, channel)
                    || is_subscribed && caller.names(Grant::may_send_events, channel);
                if channel.kind() != ChannelKind::Public {
                    caller.check_client_events(channel, is_named)?;
                }
                if !is_named && namespace.options.publish_proxy.is_none() {
                    namespace.check_right(
                        namespace.options.publish,
                        PUBLISH,
                        user,
                        is_subscribed,
                    )?;
                }
                caller.check_proxy(namespace)?;
            }
        }
        Ok(Self::of(caller))
    }
}

impl Action for Manage {
    const WORDS: &str = "a change of";

    fn allow(caller: &Caller<'_>, key: &ChannelKey) -> Result<Self, Denial> {
        match caller.principal {
            Principal::Client | Principal::Connected(_) => Err(DenyReason::NeedsCredential)?,
            Principal::ApiKey if key.channel.kind() != ChannelKind::User => {
                Namespace::of(caller.app, &key.channel).and(caller.check_history_kept(key))?;
            }
            Principal::ApiKey | Principal::Backend => {}
        }
        Ok(Self(()))
    }
}

impl Caller<'_> {
    fn is_plain(&self) -> bool {
        self.app.centrifugo().is_none()
    }

    fn accepts_app_credentials(&self) -> bool {
        let settings = self.app.centrifuge.as_ref();
        settings.is_some_and(|settings| settings.accepts_app_credentials())
    }

    /// Whether a claim of its token names a channel.
    fn names(&self, claim: fn(&Grant, &ChannelName) -> bool, channel: &ChannelName) -> bool {
        self.grant.is_some_and(|grant| claim(grant, channel))
    }

    fn check_history_kept(&self, key: &ChannelKey) -> Result<(), DenyReason> {
        require(
            self.namespace_rules.rules(key).history.publications > 0,
            DenyReason::NoHistory,
        )
    }

    fn check_history_open(&self, key: &ChannelKey) -> Result<(), DenyReason> {
        require(
            self.namespace_rules.rules(key).client_history == ClientHistory::All,
            DenyReason::HistoryClosed,
        )
    }

    /// The rule for the messages of clients in private and presence channels, in every protocol.
    fn check_client_events(&self, channel: &ChannelName, is_named: bool) -> Result<(), DenyReason> {
        let kind = match self.is_plain() {
            true => plain_kind(channel),
            false => channel.kind(),
        };
        require(self.app.client_events, DenyReason::ClientEventsOff)?;
        require(
            matches!(kind, ChannelKind::Private | ChannelKind::Presence),
            DenyReason::NoEventsIn(kind),
        )?;
        let basis = self.subscription.ok_or(DenyReason::NotSubscribed)?;
        // A signature includes events. An order of the server API only says what the user receives.
        let is_order = self.is_plain() && self.principal != Principal::Client;
        let lack = match self.grant.is_some_and(|grant| grant.has_invalid_events) {
            true => DenyReason::InvalidEventsClaim,
            false => DenyReason::MayNotSendEvents,
        };
        require(basis == Basis::Backend && !is_order || is_named, lack)
    }

    /// If a token is valid in Centrifuge too, the publish proxy holds on every way in. With a signature
    /// or another token, the backend has decided already.
    fn check_token_proxy(&self, channel: &ChannelName) -> Result<(), Denial> {
        let is_accepted = |grant: &Grant| grant.is_of_issuer || self.accepts_app_credentials();
        match Namespace::of(self.app, channel) {
            Ok(namespace) if self.grant.is_some_and(is_accepted) => self.check_proxy(namespace),
            _ => Ok(()),
        }
    }

    fn check_proxy(&self, namespace: Namespace<'_>) -> Result<(), Denial> {
        match &namespace.options.publish_proxy {
            Some(proxy) if self.proof != Proof::Approval => Err(Denial::AskProxy(proxy.clone())),
            _ => Ok(()),
        }
    }
}
