//! Subscribers that first receive some earlier messages.
//!
//! The subscription waits in the hub, so the gateway follows the channel before the owner reads the
//! page. The client receives the page with its acknowledgement, and resumes from the page's end. The
//! window of the gateway reaches back that far, however short the history is.

use std::io;
use std::sync::Arc;

use proto::error::ErrorCode;
use proto::message::Read;
use proto::position::{Gap, GapReason, Position};

use super::beginnings::Past;
use super::channels::Channels;
use super::clients::Clients;
use super::presence::Presence;
use super::{Effect, Rewinder};
use crate::history::Rewound;
use crate::work::{Kind, Work};
use crate::workers::ConnectionIndex;

/// What a rewind costs its connection until it is answered. Equal rewinds share a further task.
const WORK: Work = Work {
    kind: Kind::Request,
    bytes: 2 * 1_024,
};

/// Asks for the page of the subscription with this number.
pub(super) fn ask<S: io::Write>(
    clients: &mut Clients<S>,
    index: ConnectionIndex,
    read: Read,
    number: u64,
) {
    let connection = clients.connection(index).map(|it| it.id());
    if let Some((connection, account)) = connection.zip(clients.account(index)) {
        account.begin(WORK);
        clients.effects.push(Effect::Rewind(Rewinder {
            read,
            index,
            connection,
            number,
        }));
    }
}

/// Takes the answer, unless its client has left.
pub(super) fn answer<S: io::Write>(
    clients: &mut Clients<S>,
    channels: &mut Channels,
    presence: &mut Presence,
    rewinder: Rewinder,
    page: Result<Arc<Rewound>, ErrorCode>,
) {
    let index = rewinder.index;
    if !clients.is_connected(index, rewinder.connection) {
        return;
    }
    if let Some(account) = clients.account(index) {
        account.end(WORK);
    }
    clients.check_lease(index);
    take_page(clients, channels, presence, rewinder, page);
    clients.review_account(index);
    clients.recount(index);
}

/// Lets the subscription that has asked for a page go on.
fn take_page<S: io::Write>(
    clients: &mut Clients<S>,
    channels: &mut Channels,
    presence: &mut Presence,
    rewinder: Rewinder,
    page: Result<Arc<Rewound>, ErrorCode>,
) {
    let (index, key) = (rewinder.index, &rewinder.read.key);
    let user = match channels.beginnings.past(index, &key.channel) {
        Some(Past::Awaited(number, user)) if *number == rewinder.number => user.clone(),
        _ => return,
    };
    match page {
        Ok(page) => {
            let cursor = page.end;
            channels.beginnings.set_page(index, &key.channel, page);
            channels.hub.set_cursor(index, key, cursor, user.is_some());
            match user {
                Some(user) => presence.enter(clients, channels, index, key, user, Some(cursor)),
                None => channels.ask_to_resume(key.clone()),
            }
        }
        Err(code @ ErrorCode::UpgradePending) => {
            presence.refused(index, key);
            channels.refuse(clients, index, key, code);
        }
        // Like any subscription, it stays pending while its owner is away or full.
        Err(_) => ask(clients, index, rewinder.read, rewinder.number),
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
