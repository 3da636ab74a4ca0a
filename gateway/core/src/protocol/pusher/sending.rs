//! Client events: from the frame to the publish, by way of the backend's proxy if one decides.

use std::sync::Arc;

use super::refusal::error;
use super::session::PusherSession;
use super::{ClientEvent, MESSAGE_REJECTED, client_event};
use crate::access::{
    Basis, Caller, Denial, Principal, Proof, PublishAnswer, PublishQuestion, SendEvent,
};
use crate::limits::Limiter;
use crate::protocol::{Action, Context, Opaque, RefusedRequest};
use crate::work::{self, Work};
use proto::content::{Content, Publisher};
use proto::outcome::{Operation, Outcome, Verdict};

/// A refusal, with the message for the client.
type Rejection = (Outcome, String);

impl PusherSession {
    pub(super) fn send_event(&mut self, event: ClientEvent, context: &mut Context<'_>) {
        let channel = event.channel.clone();
        let sent = self.try_to_send(event, Proof::None, context);
        sent.unwrap_or_else(|rejection| reject(channel, rejection, context));
    }

    /// The proxy has answered about the event that waits.
    pub(super) fn send_approved(&mut self, answer: &PublishAnswer, context: &mut Context<'_>) {
        let Some(event) = self.proposed.take() else {
            return;
        };
        let channel = event.channel.clone();
        let sent = match answer.clone() {
            Ok(data) => self.try_to_send(ClientEvent { data, ..*event }, Proof::Approval, context),
            Err((code, why)) => Err((
                Outcome::of_status(400, code.as_str()),
                format!("{channel}: {why}"),
            )),
        };
        sent.unwrap_or_else(|rejection| reject(channel, rejection, context));
    }

    fn try_to_send(
        &mut self,
        event: ClientEvent,
        proof: Proof,
        context: &mut Context<'_>,
    ) -> Result<(), Rejection> {
        let rejected = |status, message| {
            (
                Outcome::of_status(status, client_event::REJECTED.reason),
                message,
            )
        };
        let channel = client_event::check(&event, context.connection.app())?;
        let grant = self
            .tokens
            .as_ref()
            .and_then(|tokens| tokens.grant(&channel));
        let basis = grant.map_or(Basis::Backend, |_| Basis::Token);
        let caller = Caller {
            grant: grant.map(AsRef::as_ref),
            proof,
            subscription: context.is_subscribed(&channel).then_some(basis),
            ..context.caller(Principal::Client)
        };
        let decision = caller.decide::<SendEvent>(&channel);
        if let Err(Denial::Refused(rule)) = decision {
            return Err(rejected(400, format!("{channel}: {rule}")));
        }
        if proof == Proof::None
            && let Err(rule) = context.connection.admit_publish(context.now)
        {
            let why = format!("{channel}: the event was not published; {rule}");
            return Err(rejected(429, why));
        }
        let connection = Some(context.connection.id());
        match decision {
            Ok(authorization) => {
                let publisher = Publisher {
                    connection,
                    user: self.users.get(&channel).cloned(),
                    info: None,
                };
                let content = Content::new(event.event, event.data)
                    .excluding(connection)
                    .with_publisher(publisher);
                let content = context.connection.app().client_event(content);
                context.act(Action::Publish {
                    authorization,
                    content,
                    request: None,
                });
            }
            Err(Denial::AskProxy(_)) if !context.may_call_proxy => {
                return Err(rejected(
                    429,
                    format!(
                        "{channel}: the event was not published; the publish proxy has not answered about the last one"
                    ),
                ));
            }
            Err(Denial::AskProxy(proxy)) => {
                let (key, data) = (context.connection.key(channel), Arc::clone(&event.data));
                let user = grant.and_then(|grant| grant.user.clone());
                // One call at a time keeps the order of the events.
                let work = Work {
                    kind: work::Kind::ProxyCall(1),
                    bytes: data.len(),
                };
                let question = Opaque::new(PublishQuestion {
                    proxy,
                    key,
                    connection,
                    user,
                    data,
                });
                context.act(Action::Lookup {
                    question,
                    request: None,
                    work,
                });
                self.proposed = Some(Box::new(event));
            }
            Err(Denial::Refused(_)) => {}
        }
        Ok(())
    }
}

fn reject(channel: String, (outcome, message): Rejection, context: &mut Context<'_>) {
    let refused = RefusedRequest {
        channel: Some(channel),
        limiter: (outcome.verdict == Verdict::Limited).then_some(Limiter::ClientEvents),
        ..RefusedRequest::new(Operation::Publish, outcome, &message)
    };
    context.refuse(refused, error(Some(MESSAGE_REJECTED), message).frame());
}
