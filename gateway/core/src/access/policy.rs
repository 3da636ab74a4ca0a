//! What the settings of an app allow without a credential: the prefix of a name decides, or else the
//! options of `[apps.centrifuge]`.

use std::sync::LazyLock;

use proto::app::App;
use proto::app::centrifuge::{Api, Options, Right, Settings, needs_token};
use proto::channel::{ChannelKind, ChannelName};
use proto::namespace::Presence;
use proto::rules::ChannelRules;

use super::{Denial, DenyReason};
use crate::token::Grant;

/// The options of a channel. That of a user has none.
///
/// # Errors
/// Its namespace is unknown.
pub fn options<'a>(
    settings: &'a Settings,
    channel: &ChannelName,
) -> Result<&'a Options, DenyReason> {
    static NONE: LazyLock<Options> = LazyLock::new(Options::default);
    static OF_MEMBERS: LazyLock<Options> = LazyLock::new(|| Options {
        presence: true,
        join_leave: true,
        force_recovery: true,
        ..Options::default()
    });
    match channel.kind() {
        ChannelKind::User => Ok(&NONE),
        ChannelKind::Presence if settings.is_plain() => Ok(&OF_MEMBERS),
        _ => Ok(settings
            .options(channel)
            .ok_or(DenyReason::UnknownNamespace)?
            .0),
    }
}

/// Whether the subscribers of a channel are members. `of_namespace`: the option `presence`.
pub fn has_members(rules: &ChannelRules<'_>, of_namespace: bool) -> bool {
    rules
        .presence
        .map_or(of_namespace, |presence| presence == Presence::List)
}

/// Whether an event stream with a user may follow a presence channel. It is only counted, so members must
/// expect that: in a room of two it would listen unseen.
pub(crate) fn admits_streams(app: &App, rules: &ChannelRules<'_>) -> bool {
    rules.counts_members || app.bounds.listed_max.is_some()
}

/// Checks that an event stream may follow a channel. `grant`: its token.
///
/// # Errors
/// It is a presence channel, and the stream cannot be counted there.
pub fn check_stream(
    app: &App,
    rules: &ChannelRules<'_>,
    grant: Option<&Grant>,
) -> Result<(), DenyReason> {
    if rules.presence.is_none() {
        return Ok(());
    }
    require(admits_streams(app, rules), DenyReason::StreamsNotCounted)?;
    require(
        grant.is_some_and(|it| it.user.is_some()),
        DenyReason::StreamNeedsUser,
    )
}

/// Whether a client with the public key gets all of a channel, so that its credential need not be verified.
pub fn needs_no_credential(app: &App, channel: &ChannelName) -> bool {
    Openness::of(app, channel) == Openness::WithPast
}

/// Whether the backend can list the channels of an app with their subscribers, whatever clients get.
pub fn is_listed(app: &App) -> bool {
    app.centrifugo().is_some_and(|own| own.api != Api::Off)
}

/// The kind of a channel in an app without `[apps.centrifuge]`. A name that only Centrifuge has, such as
/// `chat:room`, may be meant as protected, so it counts as private.
pub fn plain_kind(channel: &ChannelName) -> ChannelKind {
    match channel.kind() {
        ChannelKind::Public if !channel.format().is_one() => ChannelKind::Private,
        kind => kind,
    }
}

pub(super) fn require(holds: bool, otherwise: DenyReason) -> Result<(), DenyReason> {
    holds.then_some(()).ok_or(otherwise)
}

/// A channel with its options in `[apps.centrifuge]`.
#[derive(Clone, Copy)]
pub(super) struct Namespace<'a> {
    settings: &'a Settings,
    pub(super) options: &'a Options,
    channel: &'a ChannelName,
    /// The name after its namespace.
    rest: &'a str,
}

impl<'a> Namespace<'a> {
    /// For a name that the backend has chosen.
    pub(super) fn of(app: &'a App, channel: &'a ChannelName) -> Result<Self, DenyReason> {
        require(channel.kind() != ChannelKind::User, DenyReason::UserChannel)?;
        let settings = app
            .centrifuge
            .as_deref()
            .ok_or(DenyReason::UnknownNamespace)?;
        let (options, rest) = settings
            .options(channel)
            .ok_or(DenyReason::UnknownNamespace)?;
        Ok(Self {
            settings,
            options,
            channel,
            rest,
        })
    }

    /// For a name that a client has chosen.
    pub(super) fn of_client(app: &'a App, channel: &'a ChannelName) -> Result<Self, DenyReason> {
        let namespace = Self::of(app, channel)?;
        require(
            namespace.options.allows_name(namespace.rest),
            DenyReason::NameNotAllowed,
        )?;
        Ok(namespace)
    }

    /// Whether a user may subscribe without a token.
    pub(super) fn admit(self, user: &str) -> Result<(), Denial> {
        let Self {
            settings,
            options,
            channel,
            ..
        } = self;
        require(!needs_token(channel), DenyReason::NeedsCredential)?;
        let admitted = match (
            settings.is_for_others(options, channel, user),
            &options.subscribe_proxy,
        ) {
            (Some(is_for_others), _) if options.allow_user_limited_channels => {
                require(!is_for_others, DenyReason::ForOtherUsers)
            }
            (_, Some(proxy)) => return Err(Denial::AskProxy(proxy.clone())),
            (Some(true), None) => Err(DenyReason::ForOtherUsers),
            _ if !options.allow_subscribe_for_client => {
                Err(DenyReason::NeedsOption("allow_subscribe_for_client"))
            }
            _ => require(
                options.allow_subscribe_for_anonymous || !user.is_empty(),
                DenyReason::NeedsOption("allow_subscribe_for_anonymous"),
            ),
        };
        Ok(admitted?)
    }

    /// Whether a user has a right. A channel whose name protects it is only open to its subscribers,
    /// and to the users that the name lists.
    pub(super) fn check_right(
        self,
        right: Right,
        names: OptionNames,
        user: &str,
        is_subscribed: bool,
    ) -> Result<(), DenyReason> {
        let is_protected = needs_token(self.channel)
            || self
                .settings
                .is_for_others(self.options, self.channel, user)
                == Some(true);
        require(
            right.for_client || right.for_subscriber,
            DenyReason::NeedsOption(names.for_subscriber),
        )?;
        require(
            right.for_anonymous || !user.is_empty(),
            DenyReason::NeedsOption(names.for_anonymous),
        )?;
        require(
            is_subscribed || right.for_client && !is_protected,
            DenyReason::NotSubscribed,
        )
    }
}

/// What a client with only the public key may do in a channel.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Openness {
    Closed,
    /// It may subscribe.
    Live,
    /// It may also get what was published before.
    WithPast,
}

impl Openness {
    pub(super) fn of(app: &App, channel: &ChannelName) -> Self {
        if app.centrifugo().is_none() {
            return if plain_kind(channel) == ChannelKind::Public {
                Self::WithPast
            } else {
                Self::Closed
            };
        }
        match Namespace::of_client(app, channel) {
            Ok(namespace) if namespace.admit("").is_err() => Self::Closed,
            Ok(Namespace { options, .. }) if options.allows_past(true) && !options.is_cache => {
                Self::WithPast
            }
            Ok(_) => Self::Live,
            Err(_) => Self::Closed,
        }
    }
}

/// The options that give a [`Right`], for the message of a refusal.
#[derive(Clone, Copy)]
pub(super) struct OptionNames {
    pub(super) for_subscriber: &'static str,
    pub(super) for_anonymous: &'static str,
}
