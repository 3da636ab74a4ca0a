//! What the server API tells the connections of a user, and the commands of emulation. Both are
//! transient messages in a channel that only these connections follow, because gateways do not write
//! to each other.

use bytes::Bytes;
use proto::app::centrifuge::Settings;
use proto::content::{Content, Keeping, ORDER_METHOD, Payload};
use proto::position::Position;
use proto::time::UnixTime;
use serde::Deserialize;

use super::backend_json::{REQUEST, normalize};
use super::codes::disconnect;
use super::expiry::Expiry;
use super::messages::{Disconnect, Push, StreamPosition, SubscribeRequest, nullable};
use super::ordered::{Beginning, Change};
use super::session::{Centrifuge, Stage};
use super::{Refusal, Terms, refusal};
use crate::broadcast::{self, Broadcast, ORDER};
use crate::protocol::{Action, CloseReason, Context};

/// The tag with the position of the channel that an order is about.
const POSITION: &str = "position";

/// A message for sessions.
#[derive(Debug)]
pub enum ControlMessage<'a> {
    /// A method of the server API, and the JSON of its request.
    Api(&'a str, &'a str),
    /// Framed commands of the client.
    Commands(Bytes),
}

/// A call of the server API that concerns a session.
struct ApiCall<'a> {
    method: &'a str,
    target: Target,
    terms: Terms,
    /// When the gateway accepted it.
    wall: UnixTime,
    /// Of the channel that it is about.
    position: Option<Position>,
}

/// The parts of a request that are not [`Terms`].
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Target {
    #[serde(deserialize_with = "nullable")]
    client: String,
    #[serde(deserialize_with = "nullable")]
    session: String,
    #[serde(deserialize_with = "super::terms::texts")]
    whitelist: Vec<String>,
    pub(super) disconnect: Option<Disconnect>,
    recover_since: Option<StreamPosition>,
}

impl Target {
    fn end(self) -> Disconnect {
        self.disconnect
            .unwrap_or_else(|| disconnect::FORCE_DISCONNECT.into())
    }
}

/// Why an order ends the connections of its user in all protocols: it is a `disconnect` that selects
/// no single ones.
pub(in crate::protocol) fn ends_user(order: &Content) -> Option<CloseReason> {
    let (Payload::Text(json), "disconnect") = (&order.data, &**order.tags().get(ORDER_METHOD)?)
    else {
        return None;
    };
    let target: Target = serde_json::from_str(&normalize(json, REQUEST)).ok()?;
    let is_for_all =
        target.client.is_empty() && target.session.is_empty() && target.whitelist.is_empty();
    is_for_all.then(|| match target.end().code {
        3_000..3_500 | 4_000..4_500 => CloseReason::GoingAway,
        _ => CloseReason::Terminated,
    })
}

impl ControlMessage<'_> {
    /// Adds the position at which a subscription begins or ends.
    pub fn at(order: Content, position: Position) -> Content {
        order.with_tags([(POSITION.into(), position.to_string().into())].into())
    }

    /// The message.
    pub fn content(self) -> Content {
        let content = match self {
            Self::Api(method, json) => {
                Content::new(ORDER, json).with_tags([(ORDER_METHOD.into(), method.into())].into())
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
            // This client alone has fallen behind, and an order or a command may be lost.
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
        match (&content.data, content.tags().get(ORDER_METHOD)) {
            (Payload::Binary(commands), _) => context.act(Action::Receive(Bytes::clone(commands))),
            (Payload::Text(json), Some(method)) => {
                // A gateway of 0.2.0 passes the request on as the backend wrote it.
                let json = &normalize(json, REQUEST);
                let position = content.tags().get(POSITION).and_then(|it| it.parse().ok());
                self.attempt(context, |session, settings, context| {
                    match (serde_json::from_str(json), serde_json::from_str(json)) {
                        (Ok(target), Ok(terms)) => {
                            let wall = publication.accepted_at;
                            session.perform(
                                ApiCall {
                                    method,
                                    target,
                                    terms,
                                    wall,
                                    position,
                                },
                                settings,
                                context,
                            )
                        }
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
        call: ApiCall<'_>,
        settings: &Settings,
        context: &mut Context<'_>,
    ) -> Result<(), Refusal> {
        let ApiCall {
            method,
            target,
            terms,
            wall,
            position,
        } = call;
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
            "disconnect" => Err(target.end().into()),
            "refresh" => {
                self.extend(&terms, wall, settings, context)?;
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
            "subscribe" => {
                let request = target
                    .recover_since
                    .map(|StreamPosition { offset, epoch }| SubscribeRequest {
                        recover: true,
                        offset,
                        epoch,
                        ..SubscribeRequest::default()
                    });
                let channel = refusal::channel(&terms.channel)?;
                let beginning = Beginning {
                    terms,
                    request: request.unwrap_or_default(),
                    ordered_at: wall,
                };
                self.change(
                    &channel,
                    Change::Begin(position, beginning.into()),
                    settings,
                    context,
                )
            }
            "unsubscribe" => {
                let channels = self.subscriptions.iter().map(|known| &known.channel);
                let ended =
                    channels.filter(|it| terms.channel.is_empty() || it.as_str() == terms.channel);
                let ended = Vec::from_iter(ended.cloned());
                let end = || match terms.channel.is_empty() {
                    true => Change::EndOfAll,
                    false => Change::End(position),
                };
                ended
                    .iter()
                    .try_for_each(|it| self.change(it, end(), settings, context))
            }
            _ => Ok(()),
        }
    }
}
