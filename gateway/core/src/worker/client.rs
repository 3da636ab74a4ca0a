//! One client: its socket, its session, and what waits to be written.

use proto::time::Timestamp;

use super::GuardedSession;
use super::account::Account;
use crate::connection::Connection;
use crate::output::Output;
use crate::protocol::{Progress, Transport};
use crate::websocket::WebSocket;
use crate::wheel::Second;

#[derive(Debug)]
pub(super) struct Client<S> {
    pub(super) socket: S,
    pub(super) output: Output,
    /// `None`: the client has a plain stream.
    pub(super) websocket: Option<Box<WebSocket>>,
    /// Whether it receives compressed frames. Not in `websocket`, which a delivery does not read.
    pub(super) compresses: bool,
    pub(super) stage: Stage,
    /// The second in which its timers are checked next.
    pub(super) due_at: Second,
    /// Bytes of its outbox that are counted in the budget.
    pub(super) counted: usize,
    /// Whether it is in the list of clients to be flushed.
    pub(super) is_dirty: bool,
    /// Whether it has fallen behind in some channel.
    pub(super) is_behind: bool,
    /// Whether it has had a subscription that it cannot resume, so that it misses what is
    /// published while it reconnects.
    pub(super) is_plain: bool,
}

/// A client begins in either stage, and never returns to the first.
#[derive(Debug)]
pub(super) enum Stage {
    Open(OpenClient),
    /// The session has ended. The client has some time to read the rest.
    Closing {
        since: Timestamp,
    },
}

#[derive(Debug)]
pub(super) struct OpenClient {
    pub(super) connection: Connection,
    pub(super) session: GuardedSession,
    pub(super) progress: Progress,
    pub(super) account: Option<Box<Account>>,

    /// Since when a subscription may have waited for its acknowledgement.
    pub(super) pending_since: Option<Timestamp>,
}

impl<S> Client<S> {
    pub(super) fn new(
        socket: S,
        transport: Transport,
        compresses: bool,
        output: Output,
        stage: Stage,
    ) -> Self {
        let is_websocket = transport == Transport::WebSocket;
        assert!(is_websocket || !compresses, "only WebSockets compress");
        Self {
            socket,
            output,
            websocket: is_websocket.then(|| Box::new(WebSocket::new(compresses))),
            compresses,
            stage,
            due_at: Second::NEVER,
            counted: 0,
            is_dirty: false,
            is_behind: false,
            is_plain: false,
        }
    }

    pub(super) fn transport(&self) -> Transport {
        match self.websocket {
            Some(_) => Transport::WebSocket,
            None => Transport::Stream,
        }
    }

    pub(super) fn open(&self) -> Option<&OpenClient> {
        match &self.stage {
            Stage::Open(open) => Some(open),
            Stage::Closing { .. } => None,
        }
    }

    pub(super) fn open_mut(&mut self) -> Option<&mut OpenClient> {
        match &mut self.stage {
            Stage::Open(open) => Some(open),
            Stage::Closing { .. } => None,
        }
    }
}

impl OpenClient {
    pub(super) fn new(connection: Connection, session: GuardedSession) -> Self {
        Self {
            connection,
            session,
            progress: Progress::Idle,
            account: None,

            pending_since: None,
        }
    }
}
