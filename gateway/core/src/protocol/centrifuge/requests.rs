//! The commands that the shell answers: publish, history, presence and rpc. Also the requests to
//! proxies.

use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use proto::app::centrifuge::{ANY_NAMESPACE, Proxy, Settings};
use proto::channel::ChannelName;
use proto::content::Publisher;
use proto::namespace::ClientHistory;
use serde::Serialize;

use super::codes::{Refusal, error};
use super::command::ShellRequest;
use super::messages::{PublishRequest, Reply, RpcRequest, RpcResult, raw};
use super::questions::{Answer, Ask, Found, Then};
use super::session::{Centrifuge, Wait, ask};
use super::subscription::{Authorized, Origin};
use super::{Terms, access, convert};
use crate::limits::Limiter;
use crate::protocol::{Context, Metric, RequestId};

/// Most unanswered requests of one client.
const REQUESTS_MAX: u16 = 256;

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

impl Centrifuge {
    pub(super) fn request(
        &mut self,
        id: RequestId,
        request: ShellRequest,
        settings: &Settings,
        context: &mut Context<'_>,
    ) -> Result<(), Refusal> {
        if self.requests >= REQUESTS_MAX {
            return Err(error::TOO_MANY_REQUESTS.into());
        }
        let with_members = |name: &str| {
            let (channel, options) = access::channel_of_client(settings, name)?;
            let is_allowed = access::has_right(
                options.read_presence,
                (settings, options),
                &channel,
                &self.user,
                self.subscriptions.authorized(name),
            );
            check(
                access::has_members(&context.rules(&channel), options.presence),
                is_allowed,
            )?;
            Ok::<_, Refusal>(context.connection.key(channel))
        };
        let (question, then) = match request {
            ShellRequest::Presence(name) => (Ask::Presence(with_members(&name)?), Then::Reply),
            ShellRequest::PresenceStats(name) => {
                (Ask::PresenceStats(with_members(&name)?), Then::Reply)
            }
            ShellRequest::Publish(request) => self.publish(request, settings, context)?,
            ShellRequest::Rpc(request) => (self.rpc(request, settings, context)?, Then::Rpc),
            ShellRequest::History(request) => {
                let (channel, options) = access::channel_of_client(settings, &request.channel)?;
                let rules = context.rules(&channel);
                let is_allowed = access::has_right(
                    options.history,
                    (settings, options),
                    &channel,
                    &self.user,
                    self.subscriptions.authorized(&request.channel),
                ) || self.is_named(&channel);
                check(
                    rules.history.publications > 0,
                    is_allowed && rules.client_history == ClientHistory::All,
                )?;
                let (key, most) = (context.connection.key(channel), settings.history_limit);
                let question = Ask::History(key, request, most, self.form.is_protobuf());
                (question, Then::Reply)
            }
        };
        self.requests += 1;
        ask(question, then, Some(id), context);
        Ok(())
    }

    pub(super) fn request_answered(
        &mut self,
        id: RequestId,
        then: &Then,
        answer: &Answer,
        context: &mut Context<'_>,
    ) -> Result<(), Refusal> {
        self.requests -= 1;
        if let Then::Publish(..) = then {
            self.wait = Wait::Nothing;
        }
        let found = answer
            .result
            .as_ref()
            .map_err(|failure| failure.refusal(error::INTERNAL))?;
        let reply = match (found, then) {
            (Found::Reply(reply), _) => Reply::clone(reply),
            (_, Then::Publish(channel, data)) => {
                let terms = found.terms().unwrap_or_default();
                let data = Some(terms.data())
                    .filter(|other| !other.is_empty())
                    .unwrap_or(data);
                ask(
                    self.publication(channel.clone(), data, &terms, context)?,
                    Then::Reply,
                    Some(id),
                    context,
                );
                self.requests += 1;
                return Ok(());
            }
            _ => {
                let data = found.terms().unwrap_or_default().data().clone();
                Reply {
                    rpc: Some(RpcResult { data }),
                    ..Reply::default()
                }
            }
        };
        self.reply(id, reply, context);
        Ok(())
    }

    /// The question to a proxy, with what it learns about each connection.
    pub(super) fn ask_proxy(
        &self,
        proxy: &Arc<Proxy>,
        mut request: ProxyRequest<'_>,
        context: &Context<'_>,
    ) -> Ask {
        let extras = self.extras.as_deref();
        if proxy.binary_encoding {
            request.b64data = BASE64_STANDARD.encode(std::mem::take(&mut request.data));
        }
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
            encoding: if proxy.binary_encoding {
                "binary"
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
        let body = serde_json::to_vec(&request).expect("texts always encode into memory");
        Ask::Proxy(Arc::clone(proxy), body.into(), headers)
    }

    fn publish(
        &mut self,
        request: PublishRequest,
        settings: &Settings,
        context: &mut Context<'_>,
    ) -> Result<(Ask, Then), Refusal> {
        let (channel, options) = access::channel_of_client(settings, &request.channel)?;
        let (subscription, data) = (
            self.subscriptions.authorized(channel.as_str()),
            request.data,
        );
        let is_granted = self.grant().is_some_and(|grant| {
            grant.may_publish(&channel) || subscription.is_some() && grant.may_send_events(&channel)
        });
        let may_send = (subscription.map(Authorized::subscription))
            .is_some_and(|known| is_granted || !known.is_named && known.origin != Origin::Wish);
        let is_allowed = options.publish_proxy.is_some()
            || access::has_right(
                options.publish,
                (settings, options),
                &channel,
                &self.user,
                subscription,
            )
            || is_granted;
        check(
            request.r#type == 0,
            is_allowed
                && access::others_allow_publishing(context.connection.app(), &channel, may_send),
        )?;
        if context.connection.admit_publish(context.now).is_err() {
            context.count(Metric::Limited(Limiter::ClientEvents));
            return Err(error::TOO_MANY_REQUESTS.into());
        }
        let Some(proxy) = &options.publish_proxy else {
            return Ok((
                self.publication(channel, &data, &Terms::default(), context)?,
                Then::Reply,
            ));
        };
        // The publications of a client keep their order.
        self.wait = Wait::Answer;
        let request = ProxyRequest {
            channel: channel.as_str(),
            data: data.clone(),
            ..ProxyRequest::default()
        };
        Ok((
            self.ask_proxy(proxy, request, context),
            Then::Publish(channel, data),
        ))
    }

    fn publication(
        &self,
        channel: ChannelName,
        data: &Bytes,
        options: &Terms,
        context: &Context<'_>,
    ) -> Result<Ask, Refusal> {
        let of_channel = self
            .subscriptions
            .authorized(channel.as_str())
            .map(|known| known.subscription().info.clone());
        let publisher = Publisher {
            connection: Some(context.connection.id()),
            user: (!self.user.is_empty()).then(|| (*self.user).into()),
            info: convert::member_info(&channel, &self.info, &of_channel.unwrap_or_default()),
        };
        let content = convert::content(context.connection.app(), data, options, Some(publisher))?;
        Ok(Ask::Publish(
            context.connection.key(channel),
            content,
            options.idempotency_key.clone(),
        ))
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

fn check(is_available: bool, is_allowed: bool) -> Result<(), Refusal> {
    match (is_available, is_allowed) {
        (false, _) => Err(error::NOT_AVAILABLE.into()),
        (true, false) => Err(error::PERMISSION_DENIED.into()),
        (true, true) => Ok(()),
    }
}
