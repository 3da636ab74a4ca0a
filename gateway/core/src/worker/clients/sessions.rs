//! Calls of sessions, and the actions that they ask for.

use std::io;

use proto::channel::ChannelKey;
use proto::outcome::{Operation, Outcome};
use proto::time::UnixTime;

use super::{Clients, Task, Watchlist};
use crate::access;
use crate::access::Authorization;
use crate::hub::{Hub, Span};
use crate::protocol::{Action, Context, Metric, Notice, RefusedRequest, Session, Subscriptions};
use crate::websocket::Message;
use crate::worker::account::HeldInput;
use crate::worker::client::Stage;
use crate::worker::{Count, Counts, Effect, Lookup, Publisher};
use crate::workers::ConnectionIndex;

/// The subscriptions of one client in the hub.
struct HubEntry<'a> {
    hub: &'a Hub,
    index: ConnectionIndex,
}

impl Subscriptions for HubEntry<'_> {
    fn count(&self) -> usize {
        self.hub.subscriptions_of(self.index)
    }

    fn contains(&self, key: &ChannelKey) -> bool {
        self.hub.has(self.index, key)
    }

    fn is_pending(&self) -> bool {
        self.hub.is_pending(self.index)
    }

    fn span(&self, key: &ChannelKey) -> Option<Span> {
        self.hub.span(self.index, key)
    }
}

impl<S: io::Write> Clients<S> {
    pub(in crate::worker) fn notify(
        &mut self,
        hub: &Hub,
        index: ConnectionIndex,
        notice: Notice<'_>,
    ) {
        self.observe_notice(index, &notice);
        self.call(hub, index, |session, context| {
            session.notify(notice, context)
        });
    }

    /// Calls the session of a client, and performs its actions. `None`: the session has ended.
    pub(in crate::worker) fn call<R>(
        &mut self,
        hub: &Hub,
        index: ConnectionIndex,
        act: impl FnOnce(&mut dyn Session, &mut Context<'_>) -> R,
    ) -> Option<R> {
        let client = self.table.get_mut(index.0 as usize)?;
        let Stage::Open(open) = &mut client.stage else {
            return None;
        };
        let mut actions = std::mem::take(&mut self.actions);
        let mut context = Context {
            now: self.now,
            connection: &mut open.connection,
            limits: &self.config.limits,
            subscriptions: &HubEntry { hub, index },
            activity_timeout: self.config.activity_timeout,
            namespace_rules: &self.config.namespace_rules,
            has_held_input: open
                .account
                .as_ref()
                .is_some_and(|account| account.has_held()),
            may_call_proxy: open
                .account
                .as_ref()
                .is_none_or(|account| account.may_call_proxy()),
            answer_room: self.budget.answer_room(),
            kept: open.account.as_ref().map_or(0, |it| it.kept_bytes),
            output: &mut client.output,
            socket: &mut client.socket,
            deflater: client.compresses.then_some(&mut self.deflater),
            actions: &mut actions,
            writes: Default::default(),
        };
        let result = open.session.call(&mut context, act);
        let writes = context.writes;
        if writes.delivered.messages > 0 {
            let (app, mut counts) = (open.connection.app().id.clone(), Counts::default());
            counts.add(client.transport(), writes.delivered, writes.saved);
            self.count(Count::Delivered(app, counts));
        }
        self.budget.add_answer(writes.answered);
        if writes.has_queued {
            self.mark_dirty(index);
        }
        for action in actions.drain(..) {
            self.perform(index, action);
        }
        self.actions = actions;
        if result.is_none() {
            self.close_after_panic(index);
        } else if writes.is_gone {
            self.lose(index);
        } else if self
            .open_mut(index)
            .is_some_and(|open| open.account.is_some())
        {
            self.review_account(index);
        }
        result
    }

    /// What a session asks for after its close is ignored.
    fn perform(&mut self, index: ConnectionIndex, action: Action) {
        self.observe_action(index, &action);
        if let Action::Authenticate {
            issued_at: Some(issued_at),
            ..
        } = action
        {
            self.show_token(index, issued_at);
        }
        if let Some(user) = action.user() {
            self.set_user(index, user);
        } else if let Action::Join(_, member) = &action {
            self.set_member(index, &member.id);
        }
        let Some(connection) = self.connection(index) else {
            return;
        };
        let id = connection.id();
        match action {
            Action::Subscribe(subscription) => self.queue(index, Task::Subscribe(subscription)),
            Action::Join(subscription, user) => self.queue(index, Task::Join(subscription, user)),
            Action::Enter(authorization, user, promotion) => self.queue(
                index,
                Task::Enter(authorization.channel().clone(), user, promotion),
            ),
            Action::Identify(channel) => self.queue(index, Task::Identify(channel)),
            Action::Authenticate { .. } => {}
            Action::Receive(bytes) => self.hold(index, HeldInput::Plain(Message::Binary(bytes), 0)),
            Action::Attend(authorization) => {
                self.queue(index, Task::Attend(authorization.channel().clone()))
            }
            Action::Listen(channel) => self.queue(index, Task::Listen(channel)),
            Action::Filter(channel, encoding) => self.queue(index, Task::Filter(channel, encoding)),
            Action::AwaitCredential => self.await_credential(index),
            Action::Unsubscribe(channel) => self.queue(index, Task::Unsubscribe(channel, false)),
            Action::Interrupt(channel) => self.queue(index, Task::Unsubscribe(channel, true)),
            Action::Watch {
                own,
                users,
                encoding,
            } => self.queue(
                index,
                Task::Watch(Watchlist {
                    own,
                    users,
                    encoding,
                }),
            ),
            Action::Publish {
                authorization,
                content,
                request,
            } => {
                let event = Some(content.event.clone());
                let publisher = Publisher {
                    worker: self.worker,
                    index,
                    connection: id,
                    event,
                    request,
                };
                // The driver sets the time.
                let authorization = Authorization::<access::Publish>::from(authorization);
                match authorization.order(content, UnixTime(0)) {
                    Ok(order) => self.effects.push(Effect::Publish(publisher, order)),
                    Err(rule) => {
                        let (outcome, why) = (rule.code().into(), rule.to_string());
                        self.refuse(index, RefusedRequest::new(Operation::Publish, outcome, why));
                    }
                }
            }
            Action::Lookup {
                question,
                request,
                work,
            } => {
                if let Some(account) = self.account(index) {
                    account.begin(work);
                }
                self.effects.push(Effect::Lookup(Lookup {
                    question,
                    work,
                    index,
                    connection: id,
                    request,
                }));
            }
            Action::Schedule => self.queue(index, Task::Schedule),
            Action::Report(report) => self.effects.push(Effect::Report(report)),
            Action::Count(metric) => self.count(match metric {
                Metric::Received(command) => {
                    Count::Received(self.table[index.0 as usize].transport(), command)
                }
                Metric::NotResumed => Count::NotResumed,
                Metric::Malformed => Count::Invalid("malformed"),
            }),
            Action::Accept(operation) => self.conclude(index, operation, Outcome::ACCEPTED),
            Action::Refuse(refused) => self.refuse(index, *refused),
            Action::Keep(bytes) => {
                if let Some(account) = self.account(index) {
                    account.kept_bytes = bytes;
                }
            }
            Action::Note(note) => self.observe_note(index, note),
            Action::Close(close) => self.close(index, &close),
            Action::CloseInTurn(close) => self.close_in_turn(index, close),
        }
    }
}
