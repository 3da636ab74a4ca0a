//! Subscribers that first receive some earlier messages.
//!
//! The subscription waits in the hub, so the gateway follows the channel before the owner reads the
//! page. The client receives the page with its acknowledgement, and resumes from the page's end. The
//! window of the gateway reaches back that far, however short the history is.

use std::io;
use std::sync::Arc;

use proto::error::ErrorCode;
use proto::position::{Gap, GapReason, Position};

use super::beginnings::Past;
use super::channels::Channels;
use super::clients::Clients;
use super::presence::Presence;
use super::{Effect, Rewinder};
use crate::history::Rewound;

/// Lets the subscription that has asked for a page go on.
pub(super) fn take_page<S: io::Write>(
    clients: &mut Clients<S>,
    channels: &mut Channels,
    presence: &mut Presence,
    rewinder: Rewinder,
    page: Result<Arc<Rewound>, ErrorCode>,
) {
    let (index, key) = (rewinder.index, &rewinder.read.key);
    let Some(beginning) = channels.beginnings.get_mut(index, &key.channel) else {
        return;
    };
    let user = match &beginning.past {
        Past::Awaited(number, user) if *number == rewinder.number => user.clone(),
        _ => return,
    };
    match page {
        Ok(page) => {
            let cursor = page.end;
            beginning.past = Past::Rewound(page);
            channels.hub.set_cursor(index, key, cursor, user.is_some());
            match user {
                Some(user) => presence.enter(clients, channels, index, key, user, Some(cursor)),
                None => channels.ask_to_resume(key.clone()),
            }
        }
        Err(code @ ErrorCode::UpgradePending) => channels.refuse(clients, index, key, code),
        // Like any subscription, it stays pending while its owner is away or full.
        Err(_) => clients.effects.push(Effect::Rewind(rewinder)),
    }
}

/// The gap for a client that may not resume. It goes on at this position.
pub(super) fn forbidden(latest: Position) -> Gap {
    Gap {
        reason: GapReason::Expired,
        earliest: latest.offset.next(),
        latest,
    }
}
