//! One client of a worker, with an edge that grants every wish at once.

use std::sync::Arc;
use std::time::Duration;

use gateway_core::broadcast::Broadcast;
use gateway_core::history::Rewound;
use gateway_core::protocol::{Frame, Opaque, Session};
use gateway_core::step::{Resumption, Step};
use gateway_core::worker::{self, Count, Effect, Input, NewClient, Worker};
use gateway_core::workers::{ConnectionIndex, WorkerId};
use gateway_core::{connection, edge};
use proto::app::App;
use proto::channel::ChannelKey;
use proto::content::Content;
use proto::id::{GatewayRef, Incarnation};
use proto::position::{Epoch, Gap, GapReason, Offset, Position};
use proto::presence::MemberKind;
use proto::publication::{Body, Publication};
use proto::time::Timestamp;

/// The position at which each channel is attached.
pub(super) const POSITION: Position = Position {
    epoch: Epoch(1),
    offset: Offset(1),
};

/// Answers the question of a session.
pub(super) type Shell = fn(&Opaque) -> Option<Opaque>;

pub(super) struct Driver {
    worker: Worker<Vec<u8>>,
    client: ConnectionIndex,
    effects: Vec<Effect>,
    shell: Shell,
    now: Timestamp,
    /// What the client has received while it was connected.
    received: Vec<u8>,
}

impl Driver {
    pub(super) fn open(app: App, session: Box<dyn Session>, shell: Shell) -> Self {
        let (now, mut effects) = (Timestamp(0), Vec::new());
        let config = worker::Config {
            gateway: GatewayRef {
                id: "g".parse().unwrap(),
                incarnation: Incarnation(1),
            },
            activity_timeout: Duration::from_secs(120),
            limits: connection::Limits::new(8, 50, 100),
            outbox_bytes_max: 1 << 20,
            outbox_age_max: Duration::from_secs(20),
            budget_bytes: 1 << 20,
            namespace_rules: Default::default(),
        };
        let mut worker = Worker::new(WorkerId(0), config, now);
        let opening = worker::Opening {
            socket: Vec::new(),
            head: Default::default(),
            client: NewClient::Admitted(Arc::new(app), session.into()),
            compresses: false,
            has_chunks: false,
        };
        let client = worker.open(now, opening, &mut effects);
        let mut driver = Self {
            worker,
            client,
            effects,
            shell,
            now,
            received: Vec::new(),
        };
        driver.settle();
        driver
    }

    /// Sends one WebSocket frame: as text, if it is UTF-8.
    pub(super) fn send(&mut self, payload: &[u8]) {
        self.send_together(&[str::from_utf8(payload).map_or(Frame::Binary(payload), Frame::Text)]);
    }

    /// Sends frames before any question of the session is answered.
    pub(super) fn send_together(&mut self, frames: &[Frame<'_>]) {
        for frame in frames {
            self.receive(*frame);
        }
        self.settle();
    }

    fn receive(&mut self, frame: Frame<'_>) {
        let (first, payload) = match frame {
            Frame::Text(text) => (0x81, text.as_bytes()),
            Frame::Binary(bytes) => (0x82, bytes),
        };
        // The length has 64 bits, and the mask is zero.
        let length = (payload.len() as u64).to_be_bytes();
        let frame = [&[first, 0x80 | 127], &length[..], &[0; 4], payload].concat();
        self.worker
            .receive(self.now, self.client, &frame, &mut self.effects);
    }

    /// Delivers the one publication of a channel.
    pub(super) fn publish(&mut self, key: ChannelKey, content: Content) {
        let publication = Publication::of_owner(POSITION.offset.next(), Body::Message(content));
        let broadcast = Broadcast::publication(key, POSITION.epoch, Arc::new(publication));
        self.handle(Input::Broadcast(Arc::new(broadcast)));
        self.settle();
    }

    /// Lets the timers run, and ends the connection. Returns what the client has received.
    pub(super) fn end(mut self) -> Vec<u8> {
        for secs in [5, 15, 30] {
            self.now = Timestamp(secs * 1_000);
            while self.worker.tick(self.now, 8, &mut self.effects) {}
            self.settle();
        }
        self.worker.lost(self.client, &mut self.effects);
        self.settle();
        assert_eq!(self.worker.subscriptions(), 0);
        self.received
    }

    fn handle(&mut self, input: Input) {
        self.worker.handle(self.now, input, &mut self.effects);
    }

    fn settle(&mut self) {
        for _ in 0..100_000 {
            self.worker.flush(&mut self.effects);
            if let Some(socket) = self.worker.socket(self.client) {
                self.received.append(socket);
            }
            if let Some(effect) = self.effects.pop() {
                self.perform(effect);
            } else if let Some(wish) = self.worker.next_for_edge() {
                self.grant(wish);
            } else if let Some(slice) = self.worker.next_slice() {
                let count = self.worker.deliver(&slice, &mut self.effects);
                let (busy, wall) = (Duration::ZERO, super::NOW);
                self.worker
                    .finish(&slice, count, busy, wall, &mut self.effects);
            } else {
                return;
            }
        }
        panic!("the worker does not come to rest");
    }

    fn perform(&mut self, effect: Effect) {
        match effect {
            Effect::Count(Count::Panicked) => panic!("the session has panicked"),
            Effect::Lookup(lookup) => {
                if let Some(answer) = (self.shell)(&lookup.question) {
                    self.handle(Input::Answer(lookup, answer));
                }
            }
            Effect::Rewind(rewinder) => {
                let page = Rewound {
                    start: POSITION,
                    broadcasts: Vec::new(),
                    end: POSITION,
                    is_truncated: true,
                };
                self.handle(Input::Rewound(rewinder, Ok(Arc::new(page))));
            }
            _ => {}
        }
    }

    fn grant(&mut self, wish: edge::Input) {
        match wish {
            edge::Input::Follow {
                worker,
                follow,
                key,
                cursor,
            } => {
                let step = Step::Attached {
                    worker,
                    follow,
                    position: POSITION,
                    kept: None,
                };
                self.handle(Input::Step(key.clone(), step));
                if let Some(cursor) = cursor {
                    self.handle(Input::Step(key, resumed(cursor)));
                }
            }
            edge::Input::Resume { key, cursor, .. } => {
                self.handle(Input::Step(key, resumed(cursor)))
            }
            edge::Input::Register {
                place, key, member, ..
            } => {
                let step = Step::Registered {
                    place,
                    connection: member.connection,
                    result: Ok(MemberKind::Listed),
                };
                self.handle(Input::Step(key, step));
            }
            _ => {}
        }
    }
}

fn resumed(cursor: Position) -> Step {
    let resumption = match cursor == POSITION {
        true => Resumption::Whole(Vec::new()),
        false => Resumption::Gap(Gap {
            reason: GapReason::Forgotten,
            earliest: POSITION.offset.next(),
            latest: POSITION,
        }),
    };
    Step::Resumed {
        worker: WorkerId(0),
        cursor,
        resumption,
        changes_after: Offset::ZERO,
    }
}
