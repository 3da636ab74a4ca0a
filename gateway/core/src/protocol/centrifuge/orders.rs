//! What the server API tells the connections of a user, and the commands of emulation. Both are
//! transient messages in a channel that only these connections follow, because gateways do not write
//! to each other.

use bytes::Bytes;
use proto::app::centrifuge::Settings;
use proto::content::{Content, Keeping, Payload};
use proto::time::UnixTime;
use serde::Deserialize;

use super::backend_json::{REQUEST, normalize};
use super::codes::{Refusal, disconnect, unsubscribe};
use super::expiry::Expiry;
use super::messages::{Disconnect, Push, StreamPosition, SubscribeRequest, nullable};
use super::session::{Centrifuge, Stage};
use super::subscription::Origin;
use super::{Terms, access};
use crate::broadcast::{self, Broadcast, ORDER};
use crate::protocol::{Action, Context};

/// The method of the server API that an order has come from.
const METHOD: &str = "method";

/// A message for sessions.
#[derive(Debug)]
pub enum Order<'a> {
    /// A method of the server API, and the JSON of its request.
    Api(&'a str, &'a str),
    /// Framed commands of the client.
    Commands(Bytes),
}

/// The parts of a request that are not [`Terms`].
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Target {
    #[serde(deserialize_with = "nullable")]
    client: String,
    #[serde(deserialize_with = "nullable")]
    session: String,
    #[serde(deserialize_with = "nullable")]
    whitelist: Vec<String>,
    pub(super) disconnect: Option<Disconnect>,
    recover_since: Option<StreamPosition>,
}

impl Order<'_> {
    /// The message.
    pub fn content(self) -> Content {
        let content = match self {
            Self::Api(method, json) => {
                Content::new(ORDER, json).with_tags([(METHOD.into(), method.into())].into())
            }
            Self::Commands(bytes) => Content::new(ORDER, bytes),
        };
        content.with_keeping(Keeping {
            is_transient: true,
            version: None,
        })
    }
}

impl Centrifuge {
    /// Handles a step in the channel of the user or the session.
    pub(super) fn obey(&mut self, broadcast: &Broadcast, context: &mut Context<'_>) {
        let publication = match &broadcast.content {
            broadcast::Content::Publication(publication) => publication,
            // An order or a command may be lost.
            broadcast::Content::Gap(_) => {
                return self.disconnect(disconnect::INSUFFICIENT_STATE.into(), context);
            }
            _ => return,
        };
        let Some(content) = publication
            .content()
            .filter(|content| &*content.event == ORDER)
        else {
            return;
        };
        match (&content.data, content.tags().get(METHOD)) {
            (Payload::Binary(commands), _) => context.act(Action::Receive(Bytes::clone(commands))),
            (Payload::Text(json), Some(method)) => {
                // A gateway of 0.2.0 passes the request on as the backend wrote it.
                let json = &normalize(json, REQUEST);
                self.attempt(None, context, |session, settings, context| {
                    match (serde_json::from_str(json), serde_json::from_str(json)) {
                        (Ok(target), Ok(terms)) => session.perform(
                            method,
                            target,
                            &terms,
                            publication.accepted_at,
                            settings,
                            context,
                        ),
                        _ => Ok(()),
                    }
                })
            }
            (Payload::Text(_), None) => {}
        }
        context.act(Action::Schedule);
    }

    fn perform(
        &mut self,
        method: &str,
        target: Target,
        terms: &Terms,
        wall: UnixTime,
        settings: &Settings,
        context: &mut Context<'_>,
    ) -> Result<(), Refusal> {
        let client = context.connection.id().to_string();
        let session = self
            .extras
            .as_ref()
            .map_or("", |extras| &extras.opening.session);
        let is_meant = [(&target.client, &*client), (&target.session, session)]
            .iter()
            .all(|(named, own)| named.is_empty() || named == own);
        if !is_meant || target.whitelist.contains(&client) || matches!(self.stage, Stage::Refused) {
            return Ok(());
        }
        match method {
            "disconnect" => Err(Refusal::Disconnect(
                target
                    .disconnect
                    .unwrap_or_else(|| disconnect::FORCE_DISCONNECT.into()),
            )),
            "refresh" => {
                self.extend(terms, wall, settings, context)?;
                let refresh = Some(Expiry::lifetime(self.expiry, context.now));
                self.send_push(
                    self.form.push(Push {
                        refresh,
                        ..Push::default()
                    }),
                    context,
                );
                Ok(())
            }
            "subscribe" if self.subscriptions.get(&terms.channel).is_none() => {
                if self.subscriptions.len() >= settings.channels_max {
                    return Err(disconnect::CHANNEL_LIMIT.into());
                }
                let (channel, options) = access::channel(settings, &terms.channel)?;
                let expiry = Expiry::of_subscription(terms, wall, options, settings, context.now)?;
                let request = target
                    .recover_since
                    .map(|StreamPosition { offset, epoch }| SubscribeRequest {
                        recover: true,
                        offset,
                        epoch,
                        ..SubscribeRequest::default()
                    });
                self.subscriptions.insert(
                    channel.clone(),
                    Origin::Api,
                    None,
                    request.unwrap_or_default(),
                );
                self.start(&channel, options, terms, expiry, context)
            }
            "unsubscribe" => {
                let ended = self.subscriptions.iter().filter(|known| {
                    terms.channel.is_empty() || known.channel.as_str() == terms.channel
                });
                for (channel, is_pending) in Vec::from_iter(
                    ended.map(|known| (known.channel.clone(), known.pending.is_some())),
                ) {
                    if is_pending {
                        self.fail(
                            &channel,
                            &super::codes::error::PERMISSION_DENIED.into(),
                            context,
                        );
                    } else {
                        self.end_subscription(
                            &channel,
                            unsubscribe::BY_SERVER,
                            disconnect::FORCE_RECONNECT,
                            context,
                        );
                    }
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }
}
