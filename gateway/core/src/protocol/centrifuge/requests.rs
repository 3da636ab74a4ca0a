//! The commands that the shell answers: publish, history, presence and rpc. Also the requests to
//! proxies.

use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use proto::app::centrifuge::{ANY_NAMESPACE, Proxy, Settings};
use proto::channel::ChannelName;
use proto::content::Publisher;
use proto::error::ErrorCode;
use proto::outcome::Operation;
use serde::Serialize;

use super::codes::{disconnect, error};
use super::command::ShellRequest;
use super::messages::{PublishRequest, Reply, RpcRequest, RpcResult, raw};
use super::questions::{Answer, Ask, Continuation, Failure, Found};
use super::refusal::{self, Cause};
use super::session::{Centrifuge, Wait};
use crate::work::NO_PROXY_CALL;

use super::{Refusal, Terms, convert};
use crate::access;
use crate::access::{Authorization, Denial, Proof, PublishAnswer, PublishQuestion};
use crate::limits::Limiter;
use crate::protocol::{Action, Context, RequestId};

/// Most listed members that a counted one is told of.
const SAMPLE: usize = 100;

/// The body of a request to a proxy. Each kind has only some of the fields.
#[derive(Default, Serialize)]
pub(super) struct ProxyRequest<'a> {
    pub(super) client: String,
    pub(super) transport: &'a str,
    pub(super) protocol: &'a str,
    pub(super) encoding: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) user: Option<&'a str>,
    #[serde(skip_serializing_if = "str::is_empty")]
    pub(super) name: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    pub(super) version: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    pub(super) channel: &'a str,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) channels: Vec<String>,
    #[serde(skip_serializing_if = "str::is_empty")]
    pub(super) method: &'a str,
    #[serde(
        serialize_with = "raw::serialize",
        skip_serializing_if = "Bytes::is_empty"
    )]
    pub(super) data: Bytes,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) b64data: String,
    #[serde(
        serialize_with = "raw::serialize",
        skip_serializing_if = "Bytes::is_empty"
    )]
    pub(super) meta: Bytes,
}

impl ProxyRequest<'_> {
    fn encode(mut self, proxy: &Proxy) -> Bytes {
        self.encoding = if proxy.binary_encoding {
            "binary"
        } else {
            "json"
        };
        if proxy.binary_encoding {
            self.b64data = BASE64_STANDARD.encode(std::mem::take(&mut self.data));
        }
        serde_json::to_vec(&self)
            .expect("texts always encode into memory")
            .into()
    }
}

/// The body for a publish proxy, about a message that comes by another protocol.
pub fn publish_request(question: &PublishQuestion) -> Bytes {
    let PublishQuestion {
        proxy,
        key,
        connection,
        user,
        data,
    } = question;
    let is_raw = proxy.binary_encoding || convert::as_json(data.as_bytes()).is_some();
    let request = ProxyRequest {
        client: connection.map(|id| id.to_string()).unwrap_or_default(),
        transport: connection.map_or("http", |_| "websocket"),
        protocol: "json",
        user: Some(user.as_ref().map_or("", |user| &user.id)),
        channel: key.channel.as_str(),
        data: if is_raw {
            data.to_string()
        } else {
            serde_json::Value::from(&**data).to_string()
        }
        .into(),
        ..ProxyRequest::default()
    };
    request.encode(proxy)
}

/// What the answer of the proxy means for that message.
///
/// # Errors
/// The proxy has refused it, or has failed.
pub fn publish_answer(question: &PublishQuestion, answer: Result<Found, Failure>) -> PublishAnswer {
    let terms = answer.map_err(|failure| {
        let refusal = failure.refusal(error::INTERNAL);
        let code = if refusal.cause == Cause::Request {
            ErrorCode::ForbiddenChannel
        } else {
            ErrorCode::Unavailable
        };
        (
            code,
            format!(
                "the publish proxy has not admitted it: {}",
                refusal.describe(Operation::Publish, None).message
            ),
        )
    })?;
    Ok(match terms.terms().unwrap_or_default().data() {
        data if data.is_empty() => Arc::clone(&question.data),
        data => String::from_utf8_lossy(data).into(),
    })
}

pub(super) fn check_proxy_room(context: &Context<'_>) -> Result<(), Refusal> {
    let is_full = || Refusal::limited(error::TOO_MANY_REQUESTS, Limiter::Work, NO_PROXY_CALL);
    context.may_call_proxy.then_some(()).ok_or_else(is_full)
}

impl Centrifuge {
    pub(super) fn request(
        &mut self,
        id: RequestId,
        request: ShellRequest,
        settings: &Settings,
        context: &mut Context<'_>,
    ) -> Result<(), Refusal> {
        let channel = request.channel().map(refusal::channel).transpose()?;
        let (question, channel) = match (request, channel) {
            (ShellRequest::Rpc(request), _) => {
                check_proxy_room(context)?;
                self.ask(
                    self.rpc(request, settings, context)?,
                    Continuation::Rpc,
                    Some(id),
                    context,
                );
                return Ok(());
            }
            (_, None) => return Err(disconnect::BAD_REQUEST.into()),
            (ShellRequest::Publish(request), Some(channel)) => {
                return self.publish(id, channel, request, context);
            }
            (request, Some(channel)) => {
                let own = self.subscriptions.get_mut(&channel);
                let sample = own
                    .filter(|own| own.is_counted && matches!(request, ShellRequest::Presence(_)))
                    .map(|own| {
                        own.has_sample = true;
                        SAMPLE
                    });
                let caller = self.caller(&channel, Proof::None, context);
                (
                    match request {
                        ShellRequest::History(request) => {
                            let most = access::history_max(caller.app, settings, request.limit);
                            Ask::History(caller.require(&channel)?, request, most)
                        }
                        ShellRequest::Presence(_) => {
                            Ask::Presence(caller.require(&channel)?, sample)
                        }
                        _ => Ask::PresenceStats(caller.require(&channel)?),
                    },
                    channel,
                )
            }
        };
        self.ask(
            question,
            Continuation::Reply(Operation::Request, channel),
            Some(id),
            context,
        );
        Ok(())
    }

    pub(super) fn request_answered(
        &mut self,
        id: RequestId,
        then: &Continuation,
        answer: &Answer,
        context: &mut Context<'_>,
    ) -> Result<(), Refusal> {
        if let Continuation::Publish(..) = then {
            self.wait = Wait::Nothing;
        }
        let found = answer
            .result
            .as_ref()
            .map_err(|failure| failure.refusal(error::INTERNAL))?;
        match (found, then) {
            (Found::Reply(reply), _) => context.send_answer(reply.clone()),
            (_, Continuation::Publish(channel, data)) => {
                let terms = found.terms().unwrap_or_default();
                let data = Some(terms.data())
                    .filter(|other| !other.is_empty())
                    .unwrap_or(data);
                let authorization = self
                    .caller(channel, Proof::Approval, context)
                    .require(channel)?;
                return self.send_publication(id, authorization, data, &terms, context);
            }
            _ => {
                let data = found.terms().unwrap_or_default().data().clone();
                self.reply(
                    id,
                    Reply {
                        rpc: Some(RpcResult { data }),
                        ..Reply::default()
                    },
                    context,
                );
            }
        }
        context.act(Action::Accept(then.topic().0));
        Ok(())
    }

    /// The question to a proxy, with what it learns about each connection.
    pub(super) fn ask_proxy(
        &self,
        proxy: &Arc<Proxy>,
        request: ProxyRequest<'_>,
        context: &Context<'_>,
    ) -> Ask {
        let extras = self.extras.as_deref();
        let meta = extras
            .filter(|_| proxy.include_connection_meta)
            .map(|extras| extras.meta.clone());
        let request = ProxyRequest {
            client: context.connection.id().to_string(),
            transport: self.form.name(),
            protocol: if self.form.is_protobuf() {
                "protobuf"
            } else {
                "json"
            },
            user: matches!(self.stage, super::session::Stage::Connected).then_some(&*self.user),
            meta: meta.unwrap_or_default(),
            ..request
        };
        let of_request = extras
            .into_iter()
            .flat_map(|extras| &extras.opening.headers);
        let mut headers: Vec<_> = of_request
            .filter(|(name, _)| proxy.http_headers.contains(name))
            .cloned()
            .collect();
        // A client must not replace a header that a proxy in front of the gateway has set.
        for (name, value) in extras.into_iter().flat_map(|extras| &extras.emulated) {
            if proxy.emulated_headers.contains(name)
                && headers.iter().all(|(known, _)| known != name)
            {
                headers.push((name.clone(), value.clone()));
            }
        }
        Ask::Proxy(Arc::clone(proxy), request.encode(proxy), headers)
    }

    fn publish(
        &mut self,
        id: RequestId,
        channel: ChannelName,
        request: PublishRequest,
        context: &mut Context<'_>,
    ) -> Result<(), Refusal> {
        let decision = match self.caller(&channel, Proof::None, context).decide(&channel) {
            Err(Denial::Refused(rule)) if rule.is_about_name() || request.r#type == 0 => {
                return Err(rule.into());
            }
            _ if request.r#type != 0 => return Err(error::NOT_AVAILABLE.into()),
            _ if request.data.is_empty() => {
                return Err(error::BAD_REQUEST.because("data is missing").into());
            }
            decision => decision,
        };
        context.connection.admit_publish(context.now)?;
        let data = request.data;
        match decision {
            Ok(authorization) => {
                self.send_publication(id, authorization, &data, &Terms::default(), context)
            }
            Err(Denial::Refused(rule)) => Err(rule.into()),
            Err(Denial::AskProxy(proxy)) => {
                check_proxy_room(context)?;
                // The publications of a client keep their order.
                self.wait = Wait::Answer;
                let request = ProxyRequest {
                    channel: channel.as_str(),
                    data: data.clone(),
                    ..ProxyRequest::default()
                };
                self.ask(
                    self.ask_proxy(&proxy, request, context),
                    Continuation::Publish(channel, data),
                    Some(id),
                    context,
                );
                Ok(())
            }
        }
    }

    fn send_publication(
        &self,
        id: RequestId,
        authorization: Authorization<access::Publish>,
        data: &Bytes,
        options: &Terms,
        context: &mut Context<'_>,
    ) -> Result<(), Refusal> {
        let (app, channel) = (context.connection.app(), authorization.channel().clone());
        let of_channel = self
            .subscriptions
            .authorized(channel.as_str())
            .map(|known| known.info.clone())
            .unwrap_or_default();
        access::check_info(app, self.info.len().max(of_channel.len()))?;
        let publisher = Publisher {
            connection: Some(context.connection.id()),
            user: (!self.user.is_empty()).then(|| (*self.user).into()),
            info: convert::member_info(&channel, &self.info, &of_channel),
        };
        let content = app.client_event(convert::content(app, data, options, Some(publisher))?);
        let question = Ask::Publish(authorization, content, options.idempotency_key.clone());
        self.ask(
            question,
            Continuation::Reply(Operation::Publish, channel),
            Some(id),
            context,
        );
        Ok(())
    }

    fn rpc(
        &self,
        RpcRequest { data, method }: RpcRequest,
        settings: &Settings,
        context: &Context<'_>,
    ) -> Result<Ask, Refusal> {
        let namespace = method
            .split_once(':')
            .map_or("", |(namespace, _)| namespace);
        let proxy = [namespace, ANY_NAMESPACE]
            .into_iter()
            .find_map(|name| settings.rpc_proxies.get(name));
        let proxy = proxy.ok_or(match namespace {
            _ if settings.rpc_proxies.is_empty() => error::NOT_AVAILABLE,
            "" => error::NOT_AVAILABLE,
            _ => error::METHOD_NOT_FOUND,
        })?;
        Ok(self.ask_proxy(
            proxy,
            ProxyRequest {
                method: &method,
                data,
                ..ProxyRequest::default()
            },
            context,
        ))
    }
}
