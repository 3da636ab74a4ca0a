//! Which names exist, and what the options of a namespace allow without a token.

use std::sync::Arc;

use proto::app::App;
use proto::app::centrifuge::{Options, Proxy, Right, Settings, needs_token};
use proto::channel::{Alphabet, ChannelKind, ChannelName};
use proto::namespace::Presence;
use proto::rules::ChannelRules;

use super::codes::error;
use super::messages::Error;

/// What decides about a subscription without a token.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Verdict<'a> {
    Allowed,
    Denied,
    Ask(&'a Arc<Proxy>),
}

/// A channel that a backend names, and its options.
///
/// # Errors
/// The name is invalid, or its namespace is unknown.
pub fn channel<'a>(
    settings: &'a Settings,
    name: &str,
) -> Result<(ChannelName, &'a Options), Error> {
    let channel =
        ChannelName::new(name, Alphabet::Wide).map_err(|why| error::BAD_REQUEST.because(why))?;
    if channel.kind() == ChannelKind::User {
        return Err(error::PERMISSION_DENIED.into());
    }
    let (options, _) = settings.options(&channel).ok_or(error::UNKNOWN_CHANNEL)?;
    Ok((channel, options))
}

/// A channel that a client names.
pub(super) fn channel_of_client<'a>(
    settings: &'a Settings,
    name: &str,
) -> Result<(ChannelName, &'a Options), Error> {
    let (channel, options) = channel(settings, name)?;
    if !settings
        .options(&channel)
        .is_some_and(|(_, rest)| options.allows_name(rest))
    {
        return Err(error::BAD_REQUEST.into());
    }
    Ok((channel, options))
}

/// Whether the subscribers of a channel are members. `of_namespace`: the option `presence`.
pub fn has_members(rules: &ChannelRules<'_>, of_namespace: bool) -> bool {
    rules
        .presence
        .map_or(of_namespace, |presence| presence == Presence::List)
}

pub(super) fn subscription<'a>(
    options: &'a Options,
    channel: &ChannelName,
    user: &str,
) -> Verdict<'a> {
    let is_allowed = match (options.limited_to(channel), &options.subscribe_proxy) {
        _ if needs_token(channel) => false,
        (Some(mut users), _) => !user.is_empty() && users.any(|listed| listed == user),
        (None, Some(proxy)) => return Verdict::Ask(proxy),
        (None, None) => {
            options.allow_subscribe_for_client
                && (options.allow_subscribe_for_anonymous || !user.is_empty())
        }
    };
    if is_allowed {
        Verdict::Allowed
    } else {
        Verdict::Denied
    }
}

/// Whether a client has a right. A channel whose name protects it is only open to its subscribers, and
/// to the users that the name lists.
pub(super) fn has_right(
    right: Right,
    options: &Options,
    channel: &ChannelName,
    user: &str,
    is_subscribed: bool,
) -> bool {
    let is_protected = needs_token(channel)
        || options.limited_to(channel).is_some()
            && subscription(options, channel, user) != Verdict::Allowed;
    right.allows(user.is_empty(), is_subscribed) && (is_subscribed || !is_protected)
}

/// Whether the rules of the other protocols let a client publish. `may_send`: it is subscribed, by a
/// credential that allows client events.
pub(super) fn others_allow_publishing(app: &App, channel: &ChannelName, may_send: bool) -> bool {
    match channel.kind() {
        ChannelKind::Public => true,
        ChannelKind::Private | ChannelKind::Presence => app.client_events && may_send,
        ChannelKind::Encrypted | ChannelKind::User => false,
    }
}
