//! The connect command: who the client is, and the subscriptions that the server makes for it.
//!
//! The reply waits until these subscriptions have begun, and until the backend can reach the client.
//! Pushes that arrive meanwhile follow the reply.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use proto::app::centrifuge::{Anonymous, Settings};
use proto::channel::ChannelName;
use proto::console::Operation;

use super::broadcasts::CHOSEN;
use super::codes::{disconnect, error};
use super::expiry::Expiry;
use super::library::Library;
use super::messages::{
    ConnectRequest, ConnectResult, Push, Reply, SubscribeRequest, SubscriptionEntry,
};
use super::questions::{Answer, Ask, Continuation, Found};
use super::requests::ProxyRequest;
use super::session::{Centrifuge, Stage, Wait};
use super::subscribing::reserve;
use super::subscription::Origin;
use super::{Refusal, Terms};
use crate::access;
use crate::access::{Authorization, Proof};
use crate::protocol::{Action, Context, Recover, RequestId, Subscription};
use crate::token::{Grant, Purpose};

/// Most bytes of pushes that wait for the reply.
const HELD_BYTES_MAX: usize = 8 * 1_024 * 1_024;

#[derive(Debug)]
pub(super) struct Connecting {
    pub(super) id: RequestId,
    /// The positions of the client, and the channels that it wants.
    wishes: BTreeMap<String, SubscribeRequest>,
    pub(super) result: ConnectResult,
    /// The bytes of the publications in the result.
    pub(super) recovered_bytes: usize,
    /// The channels of its user and its session that are not acknowledged yet.
    unreached: Vec<ChannelName>,
    held: Vec<Bytes>,
    pub(super) held_bytes: usize,
}

impl Connecting {
    /// The memory of what the client has asked for.
    pub(super) fn bytes(&self) -> usize {
        self.wishes
            .iter()
            .map(|(name, request)| name.len() + request.bytes())
            .sum()
    }

    /// The memory of what waits for the reply.
    pub(super) fn reply_bytes(&self) -> usize {
        let entries = self.result.subs.len() * size_of::<SubscriptionEntry>();
        entries + self.recovered_bytes + self.held_bytes + self.held.len() * size_of::<Bytes>()
    }
}

impl Centrifuge {
    pub(super) fn connect(
        &mut self,
        id: RequestId,
        request: ConnectRequest,
        settings: &Settings,
        context: &mut Context<'_>,
    ) -> Result<(), Refusal> {
        context.note_library(&request.name, &request.version);
        self.library = Library::named(&request.name);
        let channels: Vec<_> = request.subs.keys().cloned().collect();
        self.stage = Stage::Connecting(Box::new(Connecting {
            id,
            wishes: request.subs,
            result: ConnectResult::default(),
            recovered_bytes: 0,
            unreached: Vec::new(),
            held: Vec::new(),
            held_bytes: 0,
        }));
        let headers = request
            .headers
            .into_iter()
            .map(|(name, value)| (name.to_lowercase(), value));
        let emulated: Vec<_> = headers
            .filter(|(name, _)| settings.emulated_headers.contains(name))
            .collect();
        if !emulated.is_empty() {
            reserve(
                emulated
                    .iter()
                    .map(|(name, value)| name.len() + value.len())
                    .sum(),
                context,
            )?;
            self.extras.get_or_insert_default().emulated = emulated;
        }
        let question = match &settings.connect_proxy {
            _ if !request.token.is_empty() => Ask::Token(Purpose::Connection, request.token),
            Some(proxy) => {
                let (name, version, data) = (&*request.name, &*request.version, request.data);
                self.ask_proxy(
                    proxy,
                    ProxyRequest {
                        name,
                        version,
                        data,
                        channels,
                        ..ProxyRequest::default()
                    },
                    context,
                )
            }
            None if settings.anonymous == Anonymous::Always => {
                return self.admit(&Terms::default(), None, true, settings, context);
            }
            None => return Err(disconnect::BAD_REQUEST.into()),
        };
        self.ask(question, Continuation::Connect, Some(id), context);
        Ok(())
    }

    /// The token is verified, or the proxy has answered.
    pub(super) fn authenticated(
        &mut self,
        answer: &Answer,
        settings: &Settings,
        context: &mut Context<'_>,
    ) -> Result<(), Refusal> {
        let found = answer
            .result
            .as_ref()
            .map_err(|failure| failure.refusal(disconnect::INVALID_TOKEN))?;
        let terms = found
            .terms()
            .or_else(|| (settings.anonymous == Anonymous::Always).then(Terms::default));
        let terms = terms.ok_or(disconnect::BAD_REQUEST)?;
        let is_token = matches!(found, Found::Grant(_));
        if is_token && terms.user.is_empty() && settings.anonymous == Anonymous::Never {
            return Err(disconnect::PERMISSION_DENIED.into());
        }
        self.keep_grant(found);
        self.admit(
            &terms,
            terms.valid_for(answer.now),
            is_token,
            settings,
            context,
        )
    }

    /// Remembers a token of the app or an issuer, or forgets the last one.
    pub(super) fn keep_grant(&mut self, found: &Found) {
        match (found, &mut self.extras) {
            (Found::Grant(grant), extras) if grant.terms.is_none() => {
                extras.get_or_insert_default().grant = Some(grant.clone());
            }
            (Found::Grant(_), Some(extras)) => extras.grant = None,
            _ => {}
        }
    }

    /// `may_wish`: whether the client chooses further channels. A proxy has done that for it.
    fn admit(
        &mut self,
        terms: &Terms,
        valid_for: Option<Duration>,
        may_wish: bool,
        settings: &Settings,
        context: &mut Context<'_>,
    ) -> Result<(), Refusal> {
        if valid_for.is_some_and(|left| left.is_zero()) {
            return Err(error::EXPIRED.into());
        }
        let user = (!terms.user.is_empty()).then(|| ChannelName::of_user(&terms.user));
        let user = user
            .transpose()
            .map_err(|why| error::BAD_REQUEST.because(why))?;
        self.user = terms.user.as_str().into();
        self.take_terms(terms);
        self.expiry = self.expiry_in(valid_for, settings, context.now);
        if settings.is_plain() && user.is_none() {
            context.act(Action::AwaitCredential);
        }
        let session = self.extras.as_ref().map(|extras| &extras.opening.session);
        let session = session
            .filter(|_| self.form.is_emulated())
            .and_then(|id| access::session_channel(id));
        let Stage::Connecting(connecting) = &mut self.stage else {
            return Ok(());
        };
        connecting.result.data = terms.data().clone();
        let mut wishes = std::mem::take(&mut connecting.wishes);
        connecting
            .unreached
            .extend(user.iter().chain(&session).cloned());
        if let Some(user) = user {
            context.act(Action::Identify(user));
        }
        if let Some(session) = session {
            let authorization = Authorization::by_server(context.connection.key(session));
            context.act(Action::Subscribe(Subscription {
                is_filtered: true,
                recover: Recover::OptIn,
                ..Subscription::new(authorization, CHOSEN)
            }));
        }
        let mut granted = self.granted(terms, settings, context);
        for name in wishes.keys().filter(|_| may_wish) {
            match self.authorize(name, Proof::None, context) {
                _ if granted.contains_key(name) => {}
                Ok(_) => drop(granted.insert(name.clone(), (Origin::Wish, Terms::default()))),
                // The protocol has no error for it.
                Err(refusal) => context.refuse(
                    refusal.describe(Operation::Subscribe, Some(name)),
                    Bytes::new(),
                ),
            }
        }
        self.check_count(granted.len(), context)
            .map_err(|_| disconnect::CHANNEL_LIMIT)?;
        let authorize = |(name, (origin, _)): (&String, &(Origin, Terms))| {
            self.authorize(
                name,
                if *origin == Origin::Wish {
                    Proof::None
                } else {
                    Proof::Order
                },
                context,
            )
        };
        let authorizations: Vec<_> = granted.iter().map(authorize).collect::<Result<_, _>>()?;
        for (authorization, (name, (origin, terms))) in authorizations.into_iter().zip(granted) {
            let request = wishes.remove(&name).unwrap_or_default();
            self.subscriptions
                .insert(authorization.channel().clone(), origin, None, request);
            self.start(authorization, &terms, None, settings, context)?;
        }
        self.reply_if_ready(settings, context);
        Ok(())
    }

    /// Takes the info and the meta of a connection, if the terms have them.
    pub(super) fn take_terms(&mut self, terms: &Terms) {
        if !terms.info().is_empty() {
            self.info = terms.info().clone();
        }
        if !terms.meta.is_empty() {
            self.extras.get_or_insert_default().meta = terms.meta.clone();
        }
    }

    /// The subscriptions that terms and settings give a connection.
    fn granted(
        &self,
        terms: &Terms,
        settings: &Settings,
        context: &mut Context<'_>,
    ) -> BTreeMap<String, (Origin, Terms)> {
        let personal = self.personal_channel(settings, context);
        let personal = personal.map(|name| (name, (Origin::Personal, Terms::default())));
        let of_terms = terms
            .subscriptions()
            .map(|(name, terms)| (name.clone(), (Origin::Terms, terms)));
        personal.into_iter().chain(of_terms).collect()
    }

    /// The name of its personal channel. A user whose id fits into no name connects without one.
    fn personal_channel(&self, settings: &Settings, context: &mut Context<'_>) -> Option<String> {
        let prefix = settings.personal_prefix.as_ref();
        let prefix = prefix.filter(|_| !self.user.is_empty())?;
        let name = format!("{prefix}#{}", self.user);
        let Err(refusal) = self.authorize(&name, Proof::Order, context) else {
            return Some(name);
        };
        let mut refused = refusal.describe(Operation::Subscribe, None);
        refused
            .message
            .insert_str(0, "the user gets no personal channel: ");
        context.refuse(refused, Bytes::new());
        None
    }

    /// The token of the connection, if the app or one of its issuers has signed it.
    pub(super) fn grant(&self) -> Option<&Grant> {
        self.extras.as_ref()?.grant.as_deref()
    }

    /// A channel is acknowledged.
    pub(super) fn finish_connecting(&mut self, channel: &ChannelName, context: &mut Context<'_>) {
        if let Stage::Connecting(connecting) = &mut self.stage {
            connecting.unreached.retain(|other| other != channel);
            self.attempt(context, |session, settings, context| {
                session.reply_if_ready(settings, context);
                Ok(())
            });
        }
    }

    /// Sends a push, after the reply to the connect command.
    pub(super) fn send_push(&mut self, frame: Bytes, context: &mut Context<'_>) {
        match &mut self.stage {
            Stage::Connected => context.send(frame),
            Stage::Connecting(connecting) if connecting.held_bytes < HELD_BYTES_MAX => {
                connecting.held_bytes += frame.len();
                connecting.held.push(frame);
                // So that the worker counts it.
                context.act(Action::Schedule);
            }
            Stage::Connecting(_) => self.disconnect(disconnect::SLOW.into(), context),
            Stage::New | Stage::Refused => {}
        }
    }

    fn reply_if_ready(&mut self, settings: &Settings, context: &mut Context<'_>) {
        let is_reached =
            matches!(&self.stage, Stage::Connecting(connecting) if connecting.unreached.is_empty());
        if !is_reached || self.subscriptions.has_pending() {
            return;
        }
        let Stage::Connecting(connecting) = std::mem::replace(&mut self.stage, Stage::Connected)
        else {
            return;
        };
        let Connecting {
            id, result, held, ..
        } = *connecting;
        let opening = self.extras.as_ref().map(|extras| &extras.opening);
        let lifetime = Expiry::lifetime(self.expiry, context.now);
        let connect = Some(ConnectResult {
            client: context.connection.id().to_string(),
            version: concat!("dunlin ", env!("CARGO_PKG_VERSION")).into(),
            expires: lifetime.expires,
            ttl: lifetime.ttl,
            ping: if self.has_ping_frames() {
                0
            } else {
                settings.ping_interval.as_secs() as u32
            },
            pong: self.expects_pongs(settings) && !self.has_ping_frames(),
            time: self.opened_at.0 / 1_000
                + context
                    .now
                    .since(context.connection.opened_at())
                    .as_millis() as u64,
            session: opening
                .map(|opening| opening.session.clone())
                .unwrap_or_default(),
            node: opening
                .filter(|_| self.form.is_emulated())
                .map(|opening| opening.node.clone())
                .unwrap_or_default(),
            ..result
        });
        context.act(Action::Accept(Operation::Connect));
        if self.form.is_unidirectional() {
            context.send_answer(self.form.push(Push {
                connect,
                ..Push::default()
            }));
        } else {
            self.reply(
                id,
                Reply {
                    connect,
                    ..Reply::default()
                },
                context,
            );
        }
        held.into_iter()
            .for_each(|frame| context.send_answer(frame));
        (self.wait, self.ping_at) = (Wait::Nothing, context.now + settings.ping_interval);
    }
}
