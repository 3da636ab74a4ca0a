//! Calls of sessions, and the actions that they ask for.

use std::io;

use proto::channel::ChannelKey;
use proto::time::UnixTime;

use super::{Clients, Task, Watchlist};
use crate::hub::Hub;
use crate::limits::Limiter;
use crate::protocol::{
    Action, Close, CloseReason, Context, Frame, Metric, Notice, Session, Subscriptions,
};
use crate::uplink::{self, Order};
use crate::worker::client::Stage;
use crate::worker::{Count, Effect, Lookup, Publisher};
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
            namespaces: &self.config.namespaces,
            output: &mut client.output,
            socket: &mut client.socket,
            deflater: client.compresses.then_some(&mut self.deflater),
            actions: &mut actions,
            writes: Default::default(),
        };
        let result = open.session.call(&mut context, act);
        let (writes, has_held) = (context.writes, open.held.is_some());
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
        } else if has_held {
            self.continue_held(index);
        }
        result
    }

    /// Keeps a frame for later, or disconnects a client that has sent too much.
    pub(in crate::worker) fn hold(&mut self, index: ConnectionIndex, frame: Frame<'_>) {
        if let Some(open) = self.open_mut(index)
            && !open.held.get_or_insert_default().push(frame)
        {
            self.count(Count::Limited(Limiter::Messages));
            let message =
                "too many messages have arrived while an earlier one waits for its answer";
            self.close(index, &Close::new(CloseReason::TooManyMessages, message));
        }
    }

    /// Plans the next held command of a client, after the tasks of the earlier ones.
    pub(in crate::worker) fn continue_held(&mut self, index: ConnectionIndex) {
        if let Some(open) = self.open_mut(index)
            && !open.session.is_waiting()
            && let Some(held) = &mut open.held
            && !std::mem::replace(&mut held.has_task, true)
        {
            self.queue(index, Task::HeldCommand);
        }
    }

    /// What a session asks for after its close is ignored.
    fn perform(&mut self, index: ConnectionIndex, action: Action) {
        self.observe_action(index, &action);
        let Some(connection) = self.connection(index) else {
            return;
        };
        let id = connection.id();
        match action {
            Action::Subscribe(subscription) => self.queue(index, Task::Subscribe(subscription)),
            Action::Join(subscription, user) => self.queue(index, Task::Join(subscription, user)),
            Action::Enter(channel, user) => self.queue(index, Task::Enter(channel, user)),
            Action::Receive(bytes) => {
                self.hold(index, Frame::Binary(&bytes));
                self.continue_held(index);
            }
            Action::Unsubscribe(channel) => self.queue(index, Task::Unsubscribe(channel)),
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
                channel,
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
                let order = Order {
                    key: connection.key(channel),
                    action: uplink::Action::Publish(content),
                    // The driver sets it.
                    accepted_at: UnixTime(0),
                    idempotency: None,
                };
                self.effects.push(Effect::Publish(publisher, order));
            }
            Action::Lookup { question, request } => {
                self.effects.push(Effect::Lookup(Lookup {
                    question,
                    index,
                    connection: id,
                    request,
                }));
            }
            Action::Schedule => self.queue(index, Task::Schedule),
            Action::Report(report) => self.effects.push(Effect::Report(report)),
            Action::Count(metric) => self.count(match metric {
                Metric::Received(command) => Count::Received(command),
                Metric::Malformed => Count::Invalid("malformed"),
                Metric::AuthFailed(reason) => Count::AuthFailed(reason),
                Metric::Limited(limiter) => Count::Limited(limiter),
                Metric::SubscriptionRefused(outcome) => {
                    Count::SubscriptionRefused(connection.app().id.clone(), outcome)
                }
            }),
            Action::Note(note) => self.observe_note(index, note),
            Action::Close(close) => self.close(index, &close),
            Action::CloseInTurn(close) => self.turns.push(index, id, close),
        }
    }
}
