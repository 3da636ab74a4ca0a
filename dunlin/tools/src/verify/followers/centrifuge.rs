//! A subscriber of the Centrifuge protocol. It recovers as the SDKs do.

use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, anyhow};
use futures_util::{SinkExt, StreamExt};
use gateway::protocol::centrifuge::messages::{
    Command, Error, Publication, Push, Reply, StreamPosition, SubscribeRequest, SubscribeResult,
};
use proto::app::centrifuge::needs_token;
use proto::position::{Offset, Position};
use tokio::time::timeout;
use tokio_tungstenite::tungstenite::Message;

use super::{Follower, SILENCE, refused};
use crate::follow::{End, Never, Socket, open_socket_at};
use crate::terminal::one_line;
use crate::wire::centrifuge::{self, CONNECT_ID, Encoding};
use crate::wire::invalid;

/// Most channels of one connection. Apps allow 128 by default.
pub(super) const CHANNELS: usize = 64;
/// The id of the command that subscribes to the first channel.
const SUBSCRIBE_ID: u32 = CONNECT_ID + 1;
/// The reason of all gaps, because the protocol names none.
const GAP: &str = "not_recovered";
const HINT: &str = "check --centrifuge-secret, and the namespace of --prefix";

impl Follower {
    pub(super) async fn centrifuge(&mut self, encoding: Encoding) -> Result<Never, End> {
        let run = Rc::clone(&self.run);
        let path = format!("/app/{}{}", run.app.key, encoding.path());
        let mut socket = open_socket_at(&run.options.urls[self.gateway], &path).await?;
        let mut commands = vec![centrifuge::connect(self.token(None))];
        commands.extend((0..self.names.len()).map(|at| self.subscription(at)));
        let (mut silence, mut sends_pongs) = (SILENCE, false);
        loop {
            if !commands.is_empty() {
                let bytes = encoding.write(&std::mem::take(&mut commands));
                let message = match encoding {
                    Encoding::Json => Message::text(String::from_utf8(bytes)?),
                    Encoding::Protobuf => Message::binary(bytes),
                };
                socket.send(message).await?;
            }
            for reply in encoding.read(&next_message(&mut socket, silence).await?) {
                match reply.map_err(refused)? {
                    Reply {
                        error: Some(error), ..
                    } => return Err(end_of(&error)),
                    Reply {
                        connect: Some(result),
                        ..
                    } => {
                        self.is_connected();
                        silence += Duration::from_secs(result.ping.into());
                        sends_pongs = result.pong;
                    }
                    Reply {
                        id,
                        subscribe: Some(result),
                        ..
                    } => self.subscribed(id, &result)?,
                    Reply {
                        push: Some(push), ..
                    } => commands.extend(self.pushed(&push)?),
                    _ => commands.extend(sends_pongs.then(Command::default)),
                }
            }
        }
    }

    fn token(&self, channel: Option<&str>) -> Option<String> {
        let user = format!("verify-{:08x}-{}", self.run.id, self.id);
        if let Some(secret) = &self.run.options.centrifuge_secret {
            return Some(centrifuge::token(secret, &user, channel));
        }
        let is_private = self.names[0].parse().is_ok_and(|name| needs_token(&name));
        (is_private && channel.is_none()).then(|| self.app_token(Some(user)))
    }

    fn subscription(&self, at: usize) -> Command {
        let request = SubscribeRequest {
            channel: self.names[at].clone(),
            token: self.token(Some(&self.names[at])).unwrap_or_default(),
            recoverable: true,
            ..SubscribeRequest::default()
        };
        let after = self.cursors[at].map(|cursor| StreamPosition {
            epoch: cursor.epoch.to_string(),
            offset: cursor.offset.0,
        });
        centrifuge::subscribe(SUBSCRIBE_ID + at as u32, request, after)
    }

    fn subscribed(&mut self, id: u32, result: &SubscribeResult) -> Result<(), End> {
        let at = id.wrapping_sub(SUBSCRIBE_ID) as usize;
        let unknown = || refused(invalid(format!("a reply with the id {id}")));
        let name = self.names.get(at).ok_or_else(unknown)?;
        if !result.recoverable {
            return Err(End::Refused(anyhow!(
                "Centrifuge clients cannot recover in {name}; choose a --prefix whose namespace has a history and force_recovery"
            )));
        }
        let position = Position {
            epoch: result
                .epoch
                .parse()
                .map_err(|_| refused(invalid(&result.epoch)))?,
            offset: Offset(result.offset),
        };
        if self.cursors[at].is_some() && !result.recovered {
            self.record_gap(at, GAP, position);
        }
        self.record_position(at, position, true);
        let mut publications = result.publications.iter();
        publications.try_for_each(|publication| self.published(at, publication))
    }

    /// Returns the command that subscribes again, if the server has ended a subscription.
    fn pushed(&mut self, push: &Push) -> Result<Option<Command>, End> {
        if let Some(publication) = &push.r#pub {
            self.published(self.position_of(&push.channel)?, publication)?;
        }
        let ended = push
            .unsubscribe
            .as_ref()
            .map(|_| self.position_of(&push.channel));
        Ok(ended.transpose()?.map(|at| self.subscription(at)))
    }

    fn published(&mut self, at: usize, publication: &Publication) -> Result<(), End> {
        let cursor = self.cursors[at].filter(|_| publication.offset > 0);
        let cursor = cursor.ok_or_else(|| refused(invalid("a publication without a position")))?;
        let offset = Offset(publication.offset);
        // The data of a run is no JSON, so clients with JSON receive it as a string.
        let data = String::from_utf8_lossy(&publication.data);
        self.record_delivery(at, Position { offset, ..cursor }, data.trim_matches('"'));
        Ok(())
    }
}

async fn next_message(socket: &mut Socket, silence: Duration) -> Result<bytes::Bytes, End> {
    loop {
        let next = timeout(silence, socket.next())
            .await
            .context("the server stopped sending")?;
        match next.context("the server closed the connection")?? {
            data @ (Message::Text(_) | Message::Binary(_)) => return Ok(data.into_data()),
            Message::Close(Some(close)) => {
                let (code, reason) = (u16::from(close.code), one_line(&close.reason));
                let why = format!("the server disconnected a Centrifuge client: {reason} ({code})");
                // The protocol forbids a reconnect after these codes.
                return Err(match code {
                    3_500..4_000 | 4_500..5_000 => End::Refused(anyhow!("{why}; {HINT}")),
                    _ => End::Lost(anyhow!(why)),
                });
            }
            _ => {}
        }
    }
}

fn end_of(error: &Error) -> End {
    let (code, message) = (error.code, one_line(&error.message));
    let why = format!("the server refused a Centrifuge client: {message} ({code})");
    if error.temporary {
        End::Lost(anyhow!(why))
    } else {
        End::Refused(anyhow!("{why}; {HINT}"))
    }
}
