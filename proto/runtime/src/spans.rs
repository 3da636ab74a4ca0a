//! The spans that the logs of gateways and nodes share, so that one search finds a channel in both.

use proto::channel::{ChannelKey, is_session_channel};
use tracing::span::EnteredSpan;

/// Adds a channel to the lines at level `debug`, until the result is dropped.
pub fn channel(key: &ChannelKey) -> EnteredSpan {
    // Whoever knows the name of a session's channel can send its commands.
    let name = Some(key.channel.as_str()).filter(|name| !is_session_channel(name));
    tracing::debug_span!("channel", app = %key.app, channel = name).entered()
}
