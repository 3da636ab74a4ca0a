//! Which names exist, and what the options of a namespace allow without a token.

use std::sync::Arc;

use proto::app::App;
use proto::app::centrifuge::{Options, Proxy, Right, Settings, needs_token};
use proto::channel::{Alphabet, ChannelKind, ChannelName};
use proto::namespace::Presence;
use proto::rules::ChannelRules;

use super::codes::error;
use super::messages::Error;
use super::subscription::Authorized;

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
    settings: &Settings,
    options: &'a Options,
    channel: &ChannelName,
    user: &str,
) -> Verdict<'a> {
    let is_for_others = settings.is_for_others(options, channel, user);
    let is_allowed = match (is_for_others, &options.subscribe_proxy) {
        _ if needs_token(channel) => false,
        (Some(is_for_others), _) if options.allow_user_limited_channels => !is_for_others,
        (_, Some(proxy)) => return Verdict::Ask(proxy),
        (Some(true), None) => false,
        (_, None) => {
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
    (settings, options): (&Settings, &Options),
    channel: &ChannelName,
    user: &str,
    subscription: Option<Authorized<'_>>,
) -> bool {
    let is_protected =
        needs_token(channel) || settings.is_for_others(options, channel, user) == Some(true);
    let is_subscribed = subscription.is_some();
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
