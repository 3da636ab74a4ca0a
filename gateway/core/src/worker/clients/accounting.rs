//! Keeps the [accounts](crate::worker::account) of clients: when input waits, and when it goes on.

use std::io;

use super::{Clients, Task};
use crate::hub::ConnectionIndex;
use crate::limits::Limiter;
use crate::protocol::{Close, CloseReason, Transport};
use crate::worker::account::{Account, HELD_BYTES_MAX, HeldInput};
use crate::worker::client::Stage;
use crate::worker::{Count, Effect};

impl<S: io::Write> Clients<S> {
    /// The account of an open client. [`Self::review_account`] must follow a change.
    pub(in crate::worker) fn account(&mut self, index: ConnectionIndex) -> Option<&mut Account> {
        let open = self.open_mut(index)?;
        Some(open.account.get_or_insert_with(|| Box::new(Account::new())))
    }

    /// Whether the next command of a client has to wait for its session, its earlier work or its revocation state.
    pub(in crate::worker) fn must_wait(&self, index: ConnectionIndex) -> bool {
        self.get(index).is_some_and(|client| {
            client.open().is_some_and(|open| {
                let is_full =
                    |account: &Account| account.is_full(self.now, client.output.outbox.owes());
                client.output.is_suspended()
                    || open.session.is_waiting()
                    || open.account.as_deref().is_some_and(is_full)
            })
        })
    }

    /// Keeps input for later. The commands of a stream come by another way, which cannot be paused.
    pub(in crate::worker) fn hold(&mut self, index: ConnectionIndex, input: HeldInput) {
        let is_stream = self
            .get(index)
            .is_some_and(|client| client.transport() == Transport::Stream);
        let now = self.now;
        let Some(account) = self.account(index) else {
            return;
        };
        if is_stream && account.held_bytes() >= HELD_BYTES_MAX {
            self.count(Count::Limited(Limiter::Messages));
            let message =
                "too many messages have arrived while an earlier one waits for its answer";
            return self.close(index, &Close::new(CloseReason::TooManyMessages, message));
        }
        account.push_back(now, input);
        self.review_account(index);
    }

    /// Acts on the state of an account: plans the next held command after the tasks of the earlier
    /// ones, pauses or resumes the socket, and drops an empty account.
    pub(in crate::worker) fn review_account(&mut self, index: ConnectionIndex) {
        let must_wait = self.must_wait(index);
        let Some(client) = self.table.get_mut(index.0 as usize) else {
            return;
        };
        let Stage::Open(open) = &mut client.stage else {
            return;
        };
        let Some(account) = &mut open.account else {
            return;
        };
        account.is_writing &= client.output.outbox.owes();
        let should_pause = client.websocket.is_some() && account.should_pause();
        if std::mem::replace(&mut account.is_paused, should_pause) != should_pause {
            self.effects.push(if should_pause {
                Effect::Pause(index)
            } else {
                Effect::Resume(index)
            });
        }
        if account.is_empty() {
            open.account = None;
        } else if account.has_held()
            && !must_wait
            && !std::mem::replace(&mut account.has_task, true)
        {
            self.queue(index, Task::HeldCommand);
        } else if account.has_held() && !account.may_call_proxy() && must_wait {
            self.queue(index, Task::Schedule);
        }
    }

    /// Whether any client has unanswered questions or held input.
    pub(in crate::worker) fn has_open_work(&self) -> bool {
        let open = self.iter_open();
        open.filter_map(|(_, client)| client.open()?.account.as_deref())
            .any(Account::is_busy)
    }
}
