//! The streams of one connection.

use std::borrow::Cow;
use std::sync::Arc;

use bytes::Bytes;
use proto::channel::ChannelName;
use proto::mastodon::{channel, is_shared};
use serde_json::Value;

use super::message::{Format, Message};
use super::request::Parameters;
use super::stream::{Answer, Question, Stream, check_scope};
use super::{AccountId, Refusal, TokenId, Viewer};
use crate::protocol::{Close, CloseCode};

/// How metrics name the two channels on which each connection can be ended.
pub const SYSTEM: &str = "system";

/// See the [module](self).
#[derive(Debug)]
pub struct Session {
    viewer: Arc<Viewer>,
    pub format: Format,
    streams: Vec<Stream>,
}

/// A new connection, with the stream that its URL names.
#[derive(Debug)]
pub struct Opening {
    pub viewer: Arc<Viewer>,
    pub format: Format,
    pub stream: Option<Result<Stream, Refusal>>,
}

/// What the worker does for a session, in this order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    Send(String),
    Subscribe(ChannelName),
    Unsubscribe(ChannelName),
    Ask(Question),
    Change(Change),
}

/// A stream has begun or ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    pub name: &'static str,
    pub begins: bool,
    pub account: AccountId,
    /// Its channels whose statuses have to be filtered.
    pub shared: Vec<ChannelName>,
}

impl Opening {
    pub fn websocket(viewer: Arc<Viewer>, query: &Parameters) -> Self {
        let stream = query.get("stream").map(|_| requested(&viewer, query));
        Self {
            viewer,
            format: Format::WebSocket,
            stream,
        }
    }
}

fn requested(viewer: &Viewer, parameters: &Parameters) -> Result<Stream, Refusal> {
    check_scope(viewer, parameters.stream())?;
    Stream::new(viewer, parameters.stream(), parameters)
}

impl Session {
    pub fn open(
        Opening {
            viewer,
            format,
            stream,
        }: Opening,
        effects: &mut Vec<Effect>,
    ) -> Self {
        let system = [
            format!("access_token:{}", viewer.id),
            format!("system:{}", viewer.account),
        ];
        let mut session = Self {
            viewer,
            format,
            streams: Vec::with_capacity(1),
        };
        for channel in system.iter().filter_map(|it| channel(it)) {
            effects.extend([session.change(None, true), Effect::Subscribe(channel)]);
        }
        if let Some(stream) = stream {
            session.subscribe(stream, 1, effects);
        }
        session
    }

    /// Takes any text. Returns the name of the command, if it is one.
    pub fn receive(
        &mut self,
        text: &str,
        streams_max: usize,
        effects: &mut Vec<Effect>,
    ) -> Option<&'static str> {
        let parameters = Parameters(serde_json::from_str(text).ok()?);
        match parameters.get("type").and_then(Value::as_str)? {
            "subscribe" => {
                self.subscribe(requested(&self.viewer, &parameters), streams_max, effects);
                Some("subscribe")
            }
            "unsubscribe" => {
                match Stream::new(&self.viewer, parameters.stream(), &parameters) {
                    Ok(stream) => self.unsubscribe(&stream, effects),
                    Err(_) => effects.push(Effect::Send(
                        Refusal::new(400, "Error unsubscribing from channel").body(),
                    )),
                }
                Some("unsubscribe")
            }
            _ => None,
        }
    }

    /// The database has answered, for all streams that wait for it.
    pub fn answer(&mut self, question: Question, answer: Answer, effects: &mut Vec<Effect>) {
        let waiting: Vec<Stream> = self
            .streams
            .extract_if(.., |it| it.question == Some(question))
            .collect();
        for mut stream in waiting {
            let allowed = answer.map(|hidden| stream.allow(hidden));
            self.subscribe(allowed.map(|()| stream), usize::MAX, effects);
        }
    }

    /// The token of the connection.
    pub fn token(&self) -> TokenId {
        self.viewer.id
    }

    /// The connection has ended.
    pub fn close(self, effects: &mut Vec<Effect>) {
        let begun = self.streams.iter().filter(|it| it.question.is_none());
        effects.extend(
            begun
                .map(Some)
                .chain([None, None])
                .map(|it| self.change(it, false)),
        );
    }

    /// What the client receives for a message: one frame for each stream with that channel.
    pub fn frames<'a>(
        &'a self,
        channel: &'a ChannelName,
        message: &'a Message,
    ) -> impl Iterator<Item = Cow<'a, Bytes>> {
        let streams = self.streams.iter().filter(|it| it.receives(channel));
        streams.filter_map(|it| {
            Some(
                message
                    .event(&self.viewer, it)?
                    .frame(self.format, &it.label),
            )
        })
    }

    fn subscribe(
        &mut self,
        stream: Result<Stream, Refusal>,
        most: usize,
        effects: &mut Vec<Effect>,
    ) {
        match stream {
            Err(refusal) => effects.push(Effect::Send(refusal.message())),
            Ok(stream) if self.streams.iter().any(|it| it.channels == stream.channels) => {}
            Ok(_) if self.streams.len() >= most => {
                effects.push(Effect::Send(Refusal::TOO_MANY.message()))
            }
            Ok(stream) => {
                if let Some(question) = stream.question {
                    effects.push(Effect::Ask(question));
                } else {
                    effects.push(self.change(Some(&stream), true));
                    effects.extend(self.not_received(&stream).map(Effect::Subscribe));
                }
                self.streams.push(stream);
            }
        }
    }

    fn unsubscribe(&mut self, meant: &Stream, effects: &mut Vec<Effect>) {
        let stream = self
            .streams
            .extract_if(.., |it| it.channels == meant.channels)
            .next();
        if let Some(stream) = stream.filter(|it| it.question.is_none()) {
            effects.push(self.change(Some(&stream), false));
            effects.extend(self.not_received(&stream).map(Effect::Unsubscribe));
        }
    }

    /// The channels of a stream that no stream of the session has.
    fn not_received(&self, stream: &Stream) -> impl Iterator<Item = ChannelName> {
        stream
            .channels()
            .filter(|channel| !self.streams.iter().any(|it| it.receives(channel)))
            .cloned()
    }

    fn change(&self, stream: Option<&Stream>, begins: bool) -> Effect {
        let shared = stream
            .into_iter()
            .flat_map(Stream::channels)
            .filter(|it| is_shared(it))
            .cloned()
            .collect();
        Effect::Change(Change {
            name: stream.map_or(SYSTEM, |it| it.name),
            begins,
            account: self.viewer.account,
            shared,
        })
    }
}

/// The code and the reason in a close frame. Mastodon ends a revoked token without either.
pub fn close_frame(close: &Close) -> Option<(u16, &str)> {
    let code = match close.code {
        CloseCode::Terminated => return None,
        CloseCode::Unsupported => {
            return Some((
                1003,
                "The mastodon streaming server does not support binary messages",
            ));
        }
        CloseCode::ProtocolError | CloseCode::TooLarge => close.code.number(),
        CloseCode::GoingAway | CloseCode::Restarting | CloseCode::Rebalanced => 1001,
        // "Try again later".
        _ => 1013,
    };
    Some((code, &close.message))
}
