//! Performs several commands of one request, and writes their replies in order.
//!
//! Publications are collected in a group, which leaves together. The order within a channel always
//! holds, because one gateway numbers its publishes. A client can also see the order across
//! channels, so a group has several channels only in a `parallel` batch, or for one broadcast. Any
//! other command waits for the group before it.
//!
//! After a timeout, the remaining commands fail without being sent. They would otherwise wait in turn,
//! and take effect long after the backend has given up, behind what it has sent since.

use std::time::Duration;

use gateway_core::protocol::centrifuge::Refusal;
use gateway_core::protocol::centrifuge::api::{Broadcast, Call, Invalid, Message};
use proto::error::ErrorCode;
use tokio::time::Instant;

use super::{Api, owners, text};
use crate::answers::{self, AnswerSink};
use crate::core::uplink::DEADLINE;
use crate::core::work::Party;

/// Most publications of a group, and their bytes.
const GROUP_MAX: usize = 512;
const GROUP_BYTES_MAX: usize = 1_024 * 1_024;

pub(super) struct Replies<'a> {
    api: &'a Api,
    sink: AnswerSink,
    is_parallel: bool,
    group: Group,
    /// The time in steps that have failed, since the last that has not.
    failing_for: Duration,
}

/// Publications that have not left yet, and the text of the response around their results.
#[derive(Default)]
struct Group {
    messages: Vec<Message>,
    bytes: usize,
    has_several_channels: bool,
    text: String,
    /// One for each message.
    places: Vec<Place>,
}

/// Where the result of a publication belongs in the text.
struct Place {
    at: usize,
    /// The name of the member, unless it is an error.
    name: &'static str,
    is_kept: bool,
}

impl<'a> Replies<'a> {
    pub(super) fn new(api: &'a Api, sink: AnswerSink, is_parallel: bool) -> Self {
        Self {
            api,
            sink,
            is_parallel,
            group: Group::default(),
            failing_for: Duration::ZERO,
        }
    }

    /// Adds a short text.
    pub(super) fn push(&mut self, text: &str) {
        self.group.text.push_str(text);
    }

    /// Adds the member with the result of a command, or with its error. The result is named like
    /// the method if `is_named`, and otherwise `result`.
    pub(super) async fn command(&mut self, method: &str, request: &str, is_named: bool) {
        let name = |of_method| if is_named { of_method } else { "result" };
        match self.api.parse(method, request).await {
            Ok(Call::Publish(message)) => self.publish(name("publish"), message).await,
            Ok(Call::Broadcast(broadcast)) => self.broadcast(name("broadcast"), &broadcast).await,
            Ok(call) => {
                self.send_group().await;
                let began_at = Instant::now();
                let result = match self.has_timed_out() {
                    true => Err(ErrorCode::Unavailable.into()),
                    false => self.api.perform(method, call, self.sink.has_reader()).await,
                };
                self.end_step(began_at, std::slice::from_ref(&result));
                match result {
                    Ok(result) => {
                        let name = if is_named { method } else { "result" };
                        self.sink.push(&format!("\"{name}\":"));
                        self.sink.write(result).await;
                    }
                    Err(refusal) => self.error(method, refusal.into()),
                }
            }
            Err(invalid) => write_error(self.api, &mut self.group.text, method, request, invalid),
        }
        self.pause().await;
    }

    /// Adds the member with the results of a broadcast.
    pub(super) async fn broadcast(&mut self, name: &str, broadcast: &Broadcast) {
        let bytes = broadcast.content.bytes().max(1);
        let mut messages = broadcast.messages(self.api.caller()).peekable();
        self.push(&format!(r#""{name}":{{"responses":["#));
        let mut opening = "{";
        while messages.peek().is_some() {
            let most = (GROUP_BYTES_MAX / bytes).clamp(1, GROUP_MAX);
            let slice = Vec::from_iter(messages.by_ref().take(most));
            let valid = slice.iter().flatten().count();
            if !self.is_parallel || !self.group.has_room(valid, valid * bytes) {
                self.send_group().await;
            }
            let allowed = if valid == 0 {
                Ok(())
            } else {
                self.api.check_rate(valid)
            };
            for message in slice {
                self.push(std::mem::replace(&mut opening, ",{"));
                match message.and_then(|message| allowed.clone().map(|()| message)) {
                    Ok(message) => self.add("result", message),
                    Err(refusal) => self.error("broadcast", refusal.into()),
                }
                self.push("}");
            }
            self.pause().await;
        }
        self.push("]}");
    }

    /// Completes the response.
    pub(super) async fn end(mut self) -> AnswerSink {
        self.send_group().await;
        self.sink
    }

    async fn publish(&mut self, name: &'static str, message: Message) {
        let may_overlap = self.is_parallel || self.group.has_only_channel_of(&message);
        if !may_overlap || !self.group.has_room(1, message.content.bytes()) {
            self.send_group().await;
        }
        match self.api.check_rate(1) {
            Ok(()) => self.add(name, message),
            Err(refusal) => self.error("publish", refusal.into()),
        }
    }

    fn add(&mut self, name: &'static str, message: Message) {
        let (group, is_kept) = (&mut self.group, self.api.is_kept(&message));
        group.has_several_channels = !group.has_only_channel_of(&message);
        group.bytes += message.content.bytes();
        group.places.push(Place {
            at: group.text.len(),
            name,
            is_kept,
        });
        group.messages.push(message);
    }

    fn error(&mut self, method: &str, invalid: Invalid) {
        write_error(self.api, &mut self.group.text, method, "", invalid);
    }

    fn has_timed_out(&self) -> bool {
        self.failing_for >= DEADLINE
    }

    /// Waits for room add up to a timeout too.
    fn end_step<T>(&mut self, began_at: Instant, results: &[Result<T, Refusal>]) {
        let mut refusals = results.iter().filter_map(|result| result.as_ref().err());
        if refusals.any(Refusal::is_timeout) {
            self.failing_for = DEADLINE;
        } else if results.iter().any(Result::is_ok) {
            self.failing_for = Duration::ZERO;
        } else {
            self.failing_for += began_at.elapsed();
        }
    }

    /// Lets other requests run, and bounds the text that errors can pile up.
    async fn pause(&mut self) {
        if answers::is_large(self.group.text.len()) {
            self.send_group().await;
        }
        tokio::task::coop::consume_budget().await;
    }

    /// Publishes the group, and writes its text with the results.
    async fn send_group(&mut self) {
        let Group {
            messages,
            text,
            places,
            ..
        } = std::mem::take(&mut self.group);
        let (began_at, count) = (Instant::now(), Some(&self.api.count));
        let results = match self.has_timed_out() {
            true => vec![Err(ErrorCode::Unavailable.into()); messages.len()],
            false => owners::publish(self.api.context(), Party::Backend, messages, count).await,
        };
        self.end_step(began_at, &results);
        let (mut written, mut member) = (0, String::new());
        for (place, result) in places.into_iter().zip(results) {
            member.clear();
            match result {
                Ok(position) => self.api.write_position(
                    &mut member,
                    place.name,
                    place.is_kept.then_some(position),
                ),
                Err(refusal) => write_error(self.api, &mut member, "publish", "", refusal.into()),
            }
            self.sink
                .push(&text[std::mem::replace(&mut written, place.at)..place.at]);
            self.sink.push(&member);
        }
        self.sink.push(&text[written..]);
        self.sink.send_if_large().await;
    }
}

impl Group {
    fn has_room(&self, messages: usize, bytes: usize) -> bool {
        self.messages.len() + messages <= GROUP_MAX && self.bytes + bytes <= GROUP_BYTES_MAX
    }

    fn has_only_channel_of(&self, message: &Message) -> bool {
        let is_same =
            |first: &Message| first.authorization.channel() == message.authorization.channel();
        !self.has_several_channels && self.messages.first().is_none_or(is_same)
    }
}

/// Records a refusal, and writes it as the member `error`.
fn write_error(api: &Api, answer: &mut String, method: &str, request: &str, invalid: Invalid) {
    answer.push_str(r#""error":"#);
    answer.push_str(&text(&api.error(method, request.as_bytes(), invalid)));
}
