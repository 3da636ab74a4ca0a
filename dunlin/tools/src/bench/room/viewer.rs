//! What one client of a room sends, and what it makes of the replies. Pure.

use std::time::Duration;

use anyhow::{anyhow, bail};
use gateway::protocol::centrifuge::messages::{
    ChannelRequest, Command, HistoryRequest, Publication, PublishRequest, Reply, StreamPosition,
    SubscribeRequest, SubscribeResult,
};
use proto::app::Secret;
use serde::{Deserialize, Serialize};

use crate::client::PermanentError;
use crate::terminal::one_line;
use crate::wire::centrifuge::{self, CONNECT_ID};

const SUBSCRIBE_ID: u32 = CONNECT_ID + 1;
const LAST_MESSAGES: i32 = 20;

/// The data of the backend's message with this number: about 128 bytes.
pub(super) fn message(number: u64) -> String {
    format!("{number:<128}")
}

/// `None` for a sign of typing.
fn number_of(publication: &Publication) -> Option<u64> {
    let text = std::str::from_utf8(&publication.data).ok()?;
    text.trim_matches(['"', ' ']).parse().ok()
}

/// What has happened to the clients.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Totals {
    pub(super) subscriptions: u64,
    pub(super) visits: u64,
    pub(super) reconnects: u64,
    pub(super) longest_absence: Duration,
    /// Reconnects without a recovery.
    pub(super) gaps: u64,
    /// Messages that a client lacks, although it has a later one.
    pub(super) skipped: u64,
    pub(super) retried: u64,
    /// Clients that have given up after a permanent error.
    pub(super) refused: u64,
    /// Questions and signs of typing that were answered with an error.
    pub(super) failed_commands: u64,
    /// The first error of a command or of an attempt to connect.
    pub(super) problem: Option<String>,
    /// The highest number of a message, and the viewers that have it. Visitors do not count.
    newest: (u64, u64),
}

impl Totals {
    /// The viewers whose last message has this number, if no viewer has a later one.
    pub(super) fn having(&self, number: u64) -> u64 {
        if self.newest.0 == number {
            self.newest.1
        } else {
            0
        }
    }

    fn add_newest(&mut self, (number, viewers): (u64, u64)) {
        if number >= self.newest.0 {
            self.newest = (number, self.having(number) + viewers);
        }
    }

    pub(super) fn plus(mut self, other: Self) -> Self {
        self.add_newest(other.newest);
        Self {
            subscriptions: self.subscriptions + other.subscriptions,
            visits: self.visits + other.visits,
            reconnects: self.reconnects + other.reconnects,
            longest_absence: self.longest_absence.max(other.longest_absence),
            gaps: self.gaps + other.gaps,
            skipped: self.skipped + other.skipped,
            retried: self.retried + other.retried,
            refused: self.refused + other.refused,
            failed_commands: self.failed_commands + other.failed_commands,
            problem: self.problem.or(other.problem),
            newest: self.newest,
        }
    }
}

#[derive(Debug)]
pub(super) struct Viewer<'a> {
    channel: &'a str,
    /// False for a visitor.
    stays: bool,
    pub(super) unsent: Vec<Command>,
    pub(super) is_subscribed: bool,
    position: Option<StreamPosition>,
    /// The number of its last message.
    last: Option<u64>,
}

impl<'a> Viewer<'a> {
    pub(super) fn new(channel: &'a str, stays: bool) -> Self {
        Self {
            channel,
            stays,
            unsent: Vec::new(),
            is_subscribed: false,
            position: None,
            last: None,
        }
    }

    /// It has a new connection.
    pub(super) fn connect(&mut self, secret: &Secret, user: &str) {
        let request = SubscribeRequest {
            channel: self.channel.into(),
            token: centrifuge::token(secret, user, Some(self.channel)),
            ..SubscribeRequest::default()
        };
        self.unsent = vec![
            centrifuge::connect(Some(centrifuge::token(secret, user, None))),
            centrifuge::subscribe(SUBSCRIBE_ID, request, self.position.clone()),
        ];
    }

    pub(super) fn types(&mut self) {
        self.unsent.push(Command {
            id: SUBSCRIBE_ID + 3,
            publish: Some(PublishRequest {
                channel: self.channel.into(),
                data: r#"{"typing":true}"#.into(),
                ..PublishRequest::default()
            }),
            ..Command::default()
        });
    }

    /// After an error, the connection is of no use.
    pub(super) fn receive(&mut self, reply: Reply, totals: &mut Totals) -> anyhow::Result<()> {
        if let Some(error) = reply.error {
            let why = format!("{} ({})", one_line(&error.message), error.code);
            totals.problem.get_or_insert_with(|| why.clone());
            match (reply.id > SUBSCRIBE_ID, error.temporary) {
                (true, _) => totals.failed_commands += 1,
                (false, true) => return Err(anyhow!(why)),
                (false, false) => bail!(PermanentError(why)),
            }
        } else if let Some(result) = reply.subscribe {
            self.subscribed(result, totals);
        } else if let Some(push) = reply.push {
            if push.unsubscribe.is_some() {
                bail!("the server has ended the subscription");
            }
            push.r#pub.iter().for_each(|it| self.take(it, totals));
        } else if reply.id == 0 {
            // The pong is as empty as the ping.
            self.unsent.push(Command::default());
        }
        Ok(())
    }

    fn subscribed(&mut self, result: SubscribeResult, totals: &mut Totals) {
        self.is_subscribed = true;
        totals.subscriptions += 1;
        let (epoch, offset) = (result.epoch, result.offset);
        if self
            .position
            .replace(StreamPosition { offset, epoch })
            .is_some()
        {
            totals.reconnects += 1;
            totals.gaps += u64::from(!result.recovered);
        } else {
            self.ask();
        }
        (result.publications.iter()).for_each(|it| self.take(it, totals));
    }

    fn ask(&mut self) {
        let channel = self.channel.to_owned();
        let history = HistoryRequest {
            channel: channel.clone(),
            limit: LAST_MESSAGES,
            reverse: true,
            ..HistoryRequest::default()
        };
        self.unsent.extend([
            Command {
                id: SUBSCRIBE_ID + 1,
                presence_stats: Some(ChannelRequest { channel }),
                ..Command::default()
            },
            Command {
                id: SUBSCRIBE_ID + 2,
                history: Some(history),
                ..Command::default()
            },
        ]);
    }

    fn take(&mut self, publication: &Publication, totals: &mut Totals) {
        if let Some(position) = self.position.as_mut().filter(|_| publication.offset > 0) {
            position.offset = publication.offset;
        }
        let Some(number) = number_of(publication).filter(|it| Some(*it) > self.last) else {
            return;
        };
        totals.skipped += self
            .last
            .replace(number)
            .map_or(0, |last| number - last - 1);
        totals.add_newest((number, self.stays.into()));
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn after(replies: &[Value]) -> Totals {
        let (mut viewer, mut totals) = (Viewer::new("room:1", true), Totals::default());
        for reply in replies {
            let reply = serde_json::from_str(&reply.to_string()).unwrap();
            viewer.receive(reply, &mut totals).unwrap();
        }
        totals
    }

    fn push(number: u64) -> Value {
        json!({ "push": { "pub": { "data": message(number), "offset": number } } })
    }

    #[test]
    fn a_skipped_message_is_counted_and_a_repeated_one_is_not() {
        let totals = after(&[push(3), push(4), push(4), push(7)]);
        assert_eq!(
            (totals.skipped, totals.having(7), totals.having(4)),
            (2, 1, 0)
        );
        assert_eq!(
            totals
                .plus(after(&[push(7)]))
                .plus(after(&[push(6)]))
                .having(7),
            2
        );
    }

    #[test]
    fn only_a_return_without_a_recovery_is_a_gap() {
        let subscribed = |recovered| json!({ "id": 2, "subscribe": { "recovered": recovered } });
        let totals = after(&[false, true, false].map(subscribed));
        assert_eq!((totals.reconnects, totals.gaps), (2, 1));
    }
}
