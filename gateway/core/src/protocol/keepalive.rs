//! Ping frames on a WebSocket: they keep a quiet connection open, and find a dead one.

use std::time::Duration;

use bytes::Bytes;
use proto::time::Timestamp;

use super::{Action, Activity, Close, CloseReason, Context};
use crate::websocket::PING;

/// How long a client can take to answer a ping.
pub(super) const PONG_TIMEOUT: Duration = Duration::from_secs(30);

/// How long one direction of a connection can be quiet before the server sends a ping frame.
/// Proxies and load balancers close connections after a quiet minute.
const PROBE_EVERY: Duration = Duration::from_secs(25);

/// The timers of a session that pings. Any input of the client counts as an answer.
#[derive(Debug, Default)]
pub(super) struct Keepalive {
    /// When the last ping frame was sent.
    probed_at: Option<Timestamp>,
    /// When the last ping frame was sent that needs an answer.
    pinged_at: Option<Timestamp>,
}

impl Keepalive {
    /// Closes the connection if a ping was not answered. Otherwise sends a ping frame if one is
    /// due. Returns whether it needs an answer, because the client was silent for `timeout`.
    pub(super) fn tick(&mut self, timeout: Duration, context: &mut Context<'_>) -> bool {
        let activity = context.activity();
        let is_silent = self.until_silent(timeout, &activity).is_zero();
        if is_silent && self.unanswered_since(&activity).is_some() {
            if context.may_be_reading() {
                self.pinged_at = Some(activity.now);
                return false;
            }
            let message = format!("no answer to a ping within {} s", PONG_TIMEOUT.as_secs());
            context.act(Action::Close(Close::new(CloseReason::PongMissing, message)));
            return false;
        }
        if is_silent || self.until_probe(&activity).is_zero() {
            self.probed_at = Some(activity.now);
            context.send_keepalive(Bytes::from_static(PING));
        }
        if is_silent {
            self.pinged_at = Some(activity.now);
        }
        is_silent
    }

    /// The time until the next [`Self::tick`].
    pub(super) fn due(&self, timeout: Duration, activity: &Activity) -> Duration {
        self.until_silent(timeout, activity)
            .min(self.until_probe(activity))
    }

    fn unanswered_since(&self, activity: &Activity) -> Option<Timestamp> {
        self.pinged_at
            .filter(|pinged_at| activity.heard_at < *pinged_at)
    }

    fn until_silent(&self, timeout: Duration, activity: &Activity) -> Duration {
        match self.unanswered_since(activity) {
            Some(pinged_at) => activity.until(pinged_at, PONG_TIMEOUT),
            None => activity.until(activity.heard_at, timeout),
        }
    }

    fn until_probe(&self, activity: &Activity) -> Duration {
        let quiet_since = activity.heard_at.min(activity.written_at);
        let probed_at = self.probed_at.unwrap_or(activity.opened_at);
        activity.until(quiet_since.max(probed_at), PROBE_EVERY)
    }
}
