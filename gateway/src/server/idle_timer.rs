//! Shell: how long a connection of the HTTP server can wait for a request. An idle connection
//! stays open longer than load balancers keep theirs; otherwise they would send requests on
//! connections that the server is closing. A client that has begun to send the head of a
//! request has to finish it soon. The timer of the HTTP library cannot distinguish the two.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::time::{Instant, Sleep, sleep};

use super::HEAD_TIMEOUT;
use crate::load::Load;

/// What a connection waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// The response of a handler.
    Response,
    /// A request. Contains the counts of requests and reads since when it waits.
    Request { served: usize, reads: usize },
    /// The rest of a request's head.
    Head { served: usize },
}

impl Phase {
    fn next(self, load: &Load) -> Self {
        if !load.is_idle() {
            return Self::Response;
        }
        let (served, reads) = (load.served(), load.reads());
        match self {
            Self::Request {
                served: then,
                reads: before,
            } if then == served => {
                if before == reads {
                    self
                } else {
                    Self::Head { served }
                }
            }
            Self::Head { served: then } if then == served => self,
            _ => Self::Request { served, reads },
        }
    }
}

/// Expires when a connection has waited for too long.
pub(super) struct IdleTimer {
    idle: Duration,
    phase: Phase,
    timer: Pin<Box<Sleep>>,
}

impl IdleTimer {
    /// `idle`: how long the connection can be without a request.
    pub(super) fn new(idle: Duration) -> Self {
        Self {
            idle,
            phase: Phase::Request {
                served: 0,
                reads: 0,
            },
            timer: Box::pin(sleep(idle)),
        }
    }

    /// Call this each time after the connection was polled.
    pub(super) fn poll(&mut self, cx: &mut Context<'_>, load: &Load) -> Poll<()> {
        let phase = self.phase.next(load);
        let limit = match phase {
            Phase::Response => None,
            Phase::Request { .. } => Some(self.idle),
            Phase::Head { .. } => Some(HEAD_TIMEOUT.min(self.idle)),
        };
        let has_changed = std::mem::replace(&mut self.phase, phase) != phase;
        let Some(limit) = limit else {
            return Poll::Pending;
        };
        if has_changed {
            self.timer.as_mut().reset(Instant::now() + limit);
        }
        self.timer.as_mut().poll(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_head_that_has_begun_is_not_an_idle_connection() {
        let load = Load::new(Default::default(), crate::budget::Budget::of(0));
        let begin = Phase::Request {
            served: 0,
            reads: 0,
        };
        assert_eq!(begin.next(&load), begin);
        load.read();
        let head = begin.next(&load);
        assert_eq!(head, Phase::Head { served: 0 });
        load.read();
        assert_eq!(head.next(&load), head, "more of it does not start again");
        let request = load.request();
        assert_eq!(head.next(&load), Phase::Response);
        drop(request);
        let idle = Phase::Request {
            served: 1,
            reads: 2,
        };
        assert_eq!(Phase::Response.next(&load), idle);
        // Answered between two polls.
        assert_eq!(head.next(&load), idle);
        drop(load.request());
        let idle_again = Phase::Request {
            served: 2,
            reads: 2,
        };
        assert_eq!(idle.next(&load), idle_again);
        load.read();
        assert_eq!(idle_again.next(&load), Phase::Head { served: 2 });
    }
}
