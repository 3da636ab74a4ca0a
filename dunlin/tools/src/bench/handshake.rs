//! What one subscriber sends and expects, from the upgrade until it has subscribed and has received
//! the past that it asked for. Pure.

use anyhow::{Context, bail, ensure};
use clap::ValueEnum;
use dunlin_config::app_argument::AppArgument;
use gateway::core::token::{self, Claims};
use gateway::protocol::centrifuge::messages::{StreamPosition, SubscribeRequest, SubscribeResult};
use gateway::protocol::pusher::auth::channel_signature;
use proto::app::Secret;
use proto::id::ConnectionId;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::crowd::channel;
use super::dialect::{Dialect, Redirect};
use crate::client::PermanentError;
use crate::terminal::one_line;
use crate::wire::centrifuge::{self, CONNECT_ID, Encoding};
use crate::wire::parse;
use crate::wire::pusher::Frame;

/// How the clients of a crowd subscribe.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Script {
    /// Centrifuge: signs a token with a user for each client. Without it, they are anonymous.
    pub(super) centrifuge_secret: Option<String>,
    /// Centrifuge: the publications that a client must recover when it connects again.
    pub(super) missed: Option<u16>,
    /// Pusher: the publications that a client rewinds.
    pub(super) rewind: Option<u16>,
    /// Pusher: private channels in place of one public channel.
    pub(super) private: Option<PrivateChannels>,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) struct PrivateChannels {
    /// Channels of each client.
    pub(super) count: u16,
    pub(super) credential: Credential,
    /// When tokens expire, in seconds since 1970.
    pub(super) exp: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Credential {
    /// Pusher's signature for each channel.
    Signatures,
    /// One token, without a user.
    Token,
    /// One token, with a user for each client.
    UserToken,
}

/// One client of a crowd.
#[derive(Debug, Clone, Copy)]
pub(super) struct Client<'a> {
    pub(super) dialect: Dialect,
    pub(super) script: &'a Script,
    pub(super) app: &'a AppArgument,
    pub(super) run: &'a str,
    /// The number of channels of the crowd.
    pub(super) channels: u32,
    pub(super) number: usize,
}

#[derive(Debug, Clone)]
pub(super) struct Handshake<'a> {
    client: Client<'a>,
    /// Messages for the server.
    pub(super) unsent: Vec<Vec<u8>>,
    /// The position of a client that recovers.
    pub(super) position: Option<StreamPosition>,
    /// The confirmations and past publications that have not arrived yet.
    awaited: u32,
}

impl<'a> Handshake<'a> {
    /// `position`: the result of the client's last handshake.
    pub(super) fn new(client: Client<'a>, position: Option<StreamPosition>) -> Self {
        let Script {
            rewind,
            missed,
            private,
            ..
        } = *client.script;
        let (first, awaited) = match (client.dialect.centrifuge(), private) {
            (Some(encoding), _) => {
                let missed = missed.filter(|_| position.is_some());
                (
                    Some(client.commands(encoding, position.clone())),
                    1 + missed.map_or(0, u32::from),
                )
            }
            _ if client.dialect != Dialect::Pusher => (None, 0),
            (None, Some(private)) => (None, private.count.into()),
            (None, None) => {
                let mut data = json!({ "channel": client.channel(client.number) });
                if let Some(rewind) = rewind {
                    data["rewind"] = rewind.into();
                }
                (Some(subscribe(&data)), 1 + rewind.map_or(0, u32::from))
            }
        };
        Self {
            client,
            unsent: Vec::from_iter(first),
            position,
            awaited,
        }
    }

    pub(super) fn path(&self) -> String {
        let Client {
            dialect,
            app,
            number,
            ..
        } = self.client;
        match (dialect.centrifuge(), dialect) {
            (Some(encoding), _) => encoding.path().into(),
            (None, Dialect::Pusher) => format!("/app/{}?protocol=7&client=dunlin-bench", app.key),
            (None, _) => {
                let tag = self.client.channel(number);
                format!("/api/v1/streaming?access_token=bench-{number}&stream=hashtag&tag={tag}")
            }
        }
    }

    pub(super) fn is_complete(&self) -> bool {
        self.awaited == 0
    }

    pub(super) fn receive(&mut self, message: &[u8]) -> anyhow::Result<()> {
        match self.client.dialect.centrifuge() {
            _ if self.is_complete() => Ok(()),
            Some(encoding) => self.receive_replies(encoding, message),
            None => self.receive_frame(&String::from_utf8_lossy(message)),
        }
    }

    fn receive_frame(&mut self, text: &str) -> anyhow::Result<()> {
        let script = self.client.script;
        match Frame::read(text)? {
            Frame::Established(id) => {
                if let Some(private) = script.private {
                    let id = id.context("the server sent a socket_id of an unknown form")?;
                    self.unsent = self.client.private_subscriptions(private, id)?;
                }
            }
            Frame::Subscribed { .. } => self.awaited -= 1,
            Frame::Event(event) if event.is_publication() && script.rewind.is_some() => {
                self.awaited -= 1
            }
            Frame::Error(_) if parse(text)?["data"]["code"] == 4200 => return Err(Redirect.into()),
            _ => bail!("the server refused a subscription: {}", one_line(text)),
        }
        Ok(())
    }

    fn receive_replies(&mut self, encoding: Encoding, message: &[u8]) -> anyhow::Result<()> {
        for reply in encoding.read(message) {
            let reply = reply?;
            if let Some(error) = reply.error {
                let why = one_line(&error.message);
                bail!("the server refused a subscription: {why} ({})", error.code);
            }
            if let Some(result) = reply.subscribe {
                self.subscribed(result)?;
            }
            // What does not fit into the reply follows it.
            if let Some(publication) = reply.push.and_then(|push| push.r#pub) {
                self.recovered(publication.offset)?;
            }
        }
        Ok(())
    }

    fn subscribed(&mut self, result: SubscribeResult) -> anyhow::Result<()> {
        self.awaited = self.awaited.saturating_sub(1);
        if self.client.script.missed.is_none() {
            return Ok(());
        }
        let why = "a client could not recover; the channels need force_recovery, and a history of at least --missed publications";
        let is_whole = result.recoverable && (result.recovered || self.position.is_none());
        ensure!(is_whole, PermanentError(why.into()));
        let offset = self
            .position
            .as_ref()
            .map_or(result.offset, |own| own.offset);
        self.position = Some(StreamPosition {
            epoch: result.epoch,
            offset,
        });
        let mut publications = result.publications.iter();
        publications.try_for_each(|publication| self.recovered(publication.offset))
    }

    fn recovered(&mut self, offset: u64) -> anyhow::Result<()> {
        if let Some(position) = &mut self.position {
            let why = "a client recovered a publication twice, or in the wrong order";
            ensure!(
                self.awaited > 0 && offset > position.offset,
                PermanentError(why.into())
            );
            position.offset = offset;
            self.awaited -= 1;
        }
        Ok(())
    }
}

impl Client<'_> {
    /// The channels take turns.
    fn channel(&self, turn: usize) -> String {
        channel(self.run, (turn % self.channels as usize) as u32)
    }

    fn user(&self) -> String {
        format!("bench-{}", self.number)
    }

    fn commands(&self, encoding: Encoding, after: Option<StreamPosition>) -> Vec<u8> {
        let token = |secret| centrifuge::token(&Secret::new(secret), &self.user(), None);
        let request = SubscribeRequest {
            channel: self.channel(self.number),
            ..SubscribeRequest::default()
        };
        encoding.write(&[
            centrifuge::connect(self.script.centrifuge_secret.as_deref().map(token)),
            centrifuge::subscribe(CONNECT_ID + 1, request, after),
        ])
    }

    fn private_subscriptions(
        &self,
        private: PrivateChannels,
        id: ConnectionId,
    ) -> anyhow::Result<Vec<Vec<u8>>> {
        let AppArgument { key, secret, .. } = self.app;
        let token = (private.credential != Credential::Signatures).then(|| {
            let claims = Claims {
                exp: private.exp,
                sub: (private.credential == Credential::UserToken).then(|| self.user()),
                subscribe: vec![format!("private-bench-{}-*", self.run)],
                ..Claims::default()
            };
            token::issue(key, secret, &claims)
        });
        let count = usize::from(private.count);
        let subscription = |turn| {
            let name = format!("private-{}", self.channel(self.number * count + turn));
            let auth = match &token {
                Some(token) => token.clone(),
                None => format!(
                    "{key}:{}",
                    channel_signature(secret, id, &name.parse()?, None)
                ),
            };
            Ok(subscribe(&json!({ "channel": name, "auth": auth })))
        };
        (0..count).map(subscription).collect()
    }
}

fn subscribe(data: &Value) -> Vec<u8> {
    format!(r#"{{"event":"pusher:subscribe","data":{data}}}"#).into_bytes()
}
