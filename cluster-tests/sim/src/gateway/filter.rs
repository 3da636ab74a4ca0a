//! The filter of Mastodon's shared channels: the real `Audience`, behind a queue like that of the
//! gateway's shell. The publications of a *round* share one query, and the next round waits for it.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use gateway_core::broadcast::Broadcast;
use gateway_core::protocol::mastodon::audience::Audience;
use gateway_core::protocol::mastodon::message::Message;
use gateway_core::protocol::mastodon::session::Change;
use gateway_core::protocol::mastodon::status::Status;
use gateway_core::workers::Workers;
use proto::publication::Publication;
use proto::time::{Timestamp, UnixTime};

use super::database::{Database, Query};
use crate::instance;
use crate::mistakes::Mistake;
use crate::trace::Trace;

/// The age from which a status is lost if its query fails. It is shorter than in the shell, so that
/// it is reached within a run.
const WAIT_MAX: Duration = Duration::from_millis(500);

/// A publication on its way to workers.
#[derive(Debug)]
pub(super) struct Item {
    pub(super) broadcast: Arc<Broadcast>,
    pub(super) publication: Arc<Publication>,
    pub(super) workers: Workers,
    pub(super) since: Timestamp,
}

impl Item {
    /// Whether no client may receive it before it is filtered.
    pub(super) fn is_status(&self) -> bool {
        matches!(
            Message::of(&self.broadcast.key.channel, &self.publication),
            Message::Unfiltered
        )
    }
}

#[derive(Debug, Default)]
pub(super) struct Filter {
    /// Changes that the audience takes before the next round.
    pub(super) changes: Vec<Change>,
    /// The publications of the next round.
    pub(super) queue: VecDeque<Item>,
    audience: Audience,
    round: VecDeque<Item>,
    query: Option<Query>,
}

impl Filter {
    /// Returns the publications that the workers may have now, in order.
    pub(super) fn tick(
        &mut self,
        now: Timestamp,
        database: &mut Database,
        mistake: Option<Mistake>,
        trace: &Trace,
    ) -> Vec<Item> {
        let mut released = Vec::new();
        if let Some(query) = self.query.take_if(|query| query.ends_at <= now) {
            let relations = instance::relations();
            let known = match query.fails {
                false => Some(&relations[..]),
                true => (mistake == Some(Mistake::FailedQueryAllows)).then_some(&[][..]),
            };
            let may_leave = |item: &mut Item| known.is_some() || now.since(item.since) >= WAIT_MAX;
            while let Some(item) = self.round.pop_front_if(may_leave) {
                if item.is_status() {
                    let message = known.map_or(Message::Lost, |relations| {
                        let json = str::from_utf8(item.publication.data()).expect("a text");
                        let status = Status::parse(json).expect("Rails publishes statuses");
                        let channel = &item.broadcast.key.channel;
                        self.audience.filter(
                            UnixTime(0),
                            channel,
                            &item.publication,
                            status,
                            relations,
                        )
                    });
                    message.store_in(&item.broadcast);
                }
                released.push(item);
            }
        }
        if self.round.is_empty() {
            for change in self.changes.drain(..) {
                self.audience.change(change);
            }
            self.round.append(&mut self.queue);
        }
        if self.query.is_none() && !self.round.is_empty() {
            self.query = Some(database.query(now, 30, trace));
        }
        released
    }
}
