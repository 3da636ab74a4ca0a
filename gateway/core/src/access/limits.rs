//! The limits of an app and of a connection, in all protocols. `behaviour.txt`, beside the table of access,
//! tries each of them.

use proto::app::centrifuge::Settings;
use proto::app::{App, Bounds};
use proto::channel::{ChannelKind, ChannelName};

use super::policy::require;
use super::{DenyReason, Principal};
use crate::connection::Limits;

/// Most subscriptions of a Centrifuge client in an app from Centrifugo, unless a setting says otherwise.
const CHANNELS_MAX_DEFAULT: u32 = 128;

/// One of the [`Bounds`] of an app.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(missing_docs, reason = "each has the name of its key")]
pub enum Bound {
    ChannelBytes,
    EventBytes,
    EventChannels,
    BatchEvents,
}

impl Bound {
    pub(super) fn describe(self, most: u16) -> String {
        match self {
            Self::ChannelBytes => {
                format!("this app limits channel names to {most} bytes (channel_bytes_max)")
            }
            Self::EventBytes => {
                format!("the tag event has more than {most} bytes (event_bytes_max)")
            }
            Self::EventChannels => format!("channels: this app allows {most} (event_channels_max)"),
            Self::BatchEvents => {
                format!("commands: this app allows {most} that publish (batch_events_max)")
            }
        }
    }
}

/// Checks that a client may have this many subscriptions.
///
/// # Errors
/// They are too many.
pub fn check_subscriptions(
    app: &App,
    principal: Principal<'_>,
    limits: &Limits,
    count: usize,
) -> Result<(), DenyReason> {
    let mut most = limits.subscriptions_max;
    let mut rule: fn(u32) -> DenyReason = DenyReason::TooManySubscriptions;
    if let (Principal::Connected(_), Some(settings)) = (principal, app.centrifugo())
        && !app.is_ordinary()
    {
        let stated = settings.channels_max.map(|it| it as u32);
        most = stated.unwrap_or(most.min(CHANNELS_MAX_DEFAULT));
        rule = DenyReason::TooManyChannels;
    }
    require(count <= most as usize, rule(most))
}

/// Most messages that a Centrifuge client gets of a history, if it asks for this `limit`. Without a
/// positive one, it has not said what it can take.
pub fn history_max(app: &App, settings: &Settings, limit: i32) -> usize {
    match app.is_ordinary() && limit > 0 {
        true => usize::MAX,
        false => settings.history_limit,
    }
}

/// Checks the size of a message's data. [`Authorization::order`](super::Authorization::order) does so
/// too. A parser calls this to refuse a request as a whole, and before a proxy is asked about it.
///
/// # Errors
/// It is too large.
pub fn check_payload(most: usize, bytes: usize) -> Result<(), DenyReason> {
    let rule = DenyReason::PayloadTooLarge {
        bytes: bytes as u32,
        most: most as u32,
    };
    require(bytes <= most, rule)
}

/// Checks a request of the Centrifuge protocol, which allows more than the defaults of these bounds. So only
/// a lower value binds.
///
/// # Errors
/// The amount exceeds it.
pub fn check_lowered(
    app: &App,
    bound: Bound,
    amount: impl FnOnce() -> usize,
) -> Result<(), DenyReason> {
    let [most, default] = [app.bounds, Bounds::default()].map(|bounds| match bound {
        Bound::ChannelBytes => bounds.channel_bytes_max,
        Bound::EventBytes => bounds.event_bytes_max,
        Bound::EventChannels => bounds.event_channels_max,
        Bound::BatchEvents => bounds.batch_events_max,
    });
    require(
        most >= default || amount() <= most,
        DenyReason::Exceeds(bound, most as u16),
    )
}

/// Checks the size of an info that other clients will receive.
///
/// # Errors
/// It is too large.
pub fn check_info(app: &App, bytes: usize) -> Result<(), DenyReason> {
    let most = app.bounds.user_info_bytes_max;
    require(bytes <= most, DenyReason::InfoTooLarge(most as u32))
}

/// The server chooses the names of the channels of users.
pub(super) fn check_length(app: &App, channel: &ChannelName) -> Result<(), DenyReason> {
    match channel.kind() {
        ChannelKind::User => Ok(()),
        _ => check_lowered(app, Bound::ChannelBytes, || channel.as_str().len()),
    }
}
