//! The promises of the system, one file for each: a check of the trace of a simulation,
//! and tests that the check notices violations.

pub mod acked_is_recoverable;
pub mod acked_survives_one_crash;
pub mod bounded_queues;
pub mod cleared_stays_cleared;
pub mod connections_converge;
pub mod contiguous_offsets;
pub mod counts_converge;
pub mod crowds;
pub mod exactly_once;
pub mod format_1_until_finished;
pub mod hung_disk_is_replaced;
pub mod interest_heals;
pub mod liveness;
pub mod mastodon;
pub mod memory;
pub mod messages_are_intact;
pub mod no_duplicate_delivery;
pub mod no_false_webhook;
pub mod no_ghost;
pub mod no_ghost_interest;
pub mod no_history_for_clients;
pub mod no_needless_death;
pub mod no_silent_gap;
pub mod no_stale_answer;
pub mod nothing_after_expiry;
pub mod one_leave_per_lost_member;
pub mod one_owner;
pub mod pages_are_the_sequence;
pub mod retained_is_latest;
pub mod revocation;
mod rooms;
pub mod rosters_converge;
pub mod same_order_everywhere;
pub mod served_during_fault;
pub mod split_heals;
pub mod status;
mod subscriptions;
pub mod survives_a_zone;
pub mod verdicts_are_true;
pub mod webhooks_arrive;

use crate::trace::Trace;

/// A broken promise.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    /// The entry of the trace that broke it.
    pub entry: usize,
    /// Description of what is wrong.
    pub what: String,
}

/// The result of a check.
pub type Verdict = Result<(), Violation>;

/// A check of a trace.
pub type Check = fn(&Trace) -> Verdict;

/// All promises, by name.
pub const ALL: &[(&str, Check)] = &[
    ("format_1_until_finished", format_1_until_finished::check),
    ("hung_disk_is_replaced", hung_disk_is_replaced::check),
    ("usage_is_exact", memory::usage_is_exact),
    ("within_budget", memory::within_budget),
    ("small_app_is_spared", memory::small_app_is_spared),
    ("one_owner", one_owner::check),
    ("no_stale_answer", no_stale_answer::check),
    ("acked_survives_one_crash", acked_survives_one_crash::check),
    ("contiguous_offsets", contiguous_offsets::check),
    ("exactly_once", exactly_once::check),
    ("same_order_everywhere", same_order_everywhere::check),
    ("no_duplicate_delivery", no_duplicate_delivery::check),
    ("no_silent_gap", no_silent_gap::check),
    ("acked_is_recoverable", acked_is_recoverable::check),
    ("interest_heals", interest_heals::check),
    ("no_ghost_interest", no_ghost_interest::check),
    ("no_needless_death", no_needless_death::check),
    ("split_heals", split_heals::check),
    ("bounded_queues", bounded_queues::check),
    ("survives_a_zone", survives_a_zone::check),
    ("served_during_fault", served_during_fault::check),
    ("small_app_is_served", crowds::small_app_is_served),
    ("calm_returns", crowds::calm_returns),
    ("status_sees_failures", status::status_sees_failures),
    ("status_sees_losses", status::status_sees_losses),
    ("verdicts_are_true", verdicts_are_true::check),
    ("liveness", liveness::check),
    (
        "one_leave_per_lost_member",
        one_leave_per_lost_member::check,
    ),
    ("no_ghost", no_ghost::check),
    ("rosters_converge", rosters_converge::check),
    ("retained_is_latest", retained_is_latest::check),
    ("counts_converge", counts_converge::check),
    ("webhooks_arrive", webhooks_arrive::check),
    ("no_false_webhook", no_false_webhook::check),
    ("messages_are_intact", messages_are_intact::check),
    ("pages_are_the_sequence", pages_are_the_sequence::check),
    ("cleared_stays_cleared", cleared_stays_cleared::check),
    ("no_history_for_clients", no_history_for_clients::check),
    ("nothing_after_expiry", nothing_after_expiry::check),
    (
        "nothing_after_revocation",
        revocation::nothing_after_revocation,
    ),
    ("revocation_is_answered", revocation::revocation_is_answered),
    ("connections_converge", connections_converge::check),
    ("events_in_order", mastodon::events_in_order),
    ("no_event_twice", mastodon::no_event_twice),
    ("no_forbidden_event", mastodon::no_forbidden_event),
    ("no_event_before_lookup", mastodon::no_event_before_lookup),
    ("loss_ends_connection", mastodon::loss_ends_connection),
    ("moves_lose_no_event", mastodon::moves_lose_no_event),
];

/// Reports a broken promise.
fn broken(entry: usize, what: impl Into<String>) -> Verdict {
    Err(Violation {
        entry,
        what: what.into(),
    })
}

#[cfg(test)]
mod testing {
    //! Facts for the traces of tests.

    use proto::position::{Epoch, Gap, GapReason, Offset, Position};

    use super::Verdict;
    use crate::trace::{Answer, Connection, Fact, Page, RequestNumber, Trace, User, Users};

    /// The index of the fact that breaks the promise.
    pub(super) fn broken_at(
        check: fn(&Trace) -> Verdict,
        facts: impl IntoIterator<Item = Fact>,
    ) -> Option<usize> {
        check(&Trace::of(facts)).err().map(|broken| broken.entry)
    }

    pub(super) fn at(epoch: u64, offset: u64) -> Position {
        Position {
            epoch: Epoch(epoch),
            offset: Offset(offset),
        }
    }

    pub(super) fn enters(connection: Connection, user: User) -> Fact {
        Fact::Enters {
            connection,
            channel: 0,
            user,
        }
    }

    pub(super) fn exits(connection: Connection) -> Fact {
        Fact::Exits {
            connection,
            channel: 0,
        }
    }

    pub(super) fn entered(connection: Connection, users: Users) -> Fact {
        Fact::Entered {
            connection,
            channel: 0,
            users,
        }
    }

    pub(super) fn came(connection: Connection, user: User) -> Fact {
        Fact::MemberAdded {
            connection,
            channel: 0,
            user,
        }
    }

    pub(super) fn went(connection: Connection, user: User) -> Fact {
        Fact::MemberRemoved {
            connection,
            channel: 0,
            user,
        }
    }

    pub(super) fn published(epoch: u64, offset: u64, order: RequestNumber) -> Fact {
        Fact::Published {
            node: 0,
            fence: 1,
            channel: 0,
            position: at(epoch, offset),
            order,
        }
    }

    pub(super) fn asked(order: RequestNumber) -> Fact {
        Fact::PublishRequested {
            order,
            gateway: 0,
            channel: 0,
            probe: false,
            repeats: None,
        }
    }

    pub(super) fn asked_again(order: RequestNumber, first: RequestNumber) -> Fact {
        Fact::PublishRequested {
            order,
            gateway: 1,
            channel: 0,
            probe: false,
            repeats: Some(first),
        }
    }

    pub(super) fn accepted(order: RequestNumber, epoch: u64, offset: u64) -> Fact {
        Fact::Answered {
            order,
            answer: Answer::Accepted(at(epoch, offset)),
        }
    }

    pub(super) fn connected() -> Fact {
        Fact::Connected {
            connection: 1,
            gateway: 0,
            protocol: crate::trace::Protocol::Pusher,
        }
    }

    pub(super) fn subscribed() -> Fact {
        Fact::Subscribed {
            connection: 1,
            channel: 0,
            cursor: None,
        }
    }

    pub(super) fn attached(epoch: u64, offset: u64) -> Fact {
        Fact::Attached {
            connection: 1,
            channel: 0,
            position: at(epoch, offset),
        }
    }

    pub(super) fn delivered(epoch: u64, offset: u64, order: RequestNumber) -> Fact {
        Fact::Delivered {
            connection: 1,
            channel: 0,
            position: at(epoch, offset),
            order,
        }
    }

    /// The newest page of epoch 1, which is also the last one.
    pub(super) fn page(requested_at: usize, head: u64) -> Page {
        Page {
            requested_at,
            is_forward: false,
            start: None,
            next: None,
            head: at(1, head),
            is_partial: false,
        }
    }

    pub(super) fn gap(epoch: u64, offset: u64) -> Fact {
        Fact::Gap {
            connection: 1,
            channel: 0,
            gap: Gap {
                reason: GapReason::Expired,
                earliest: Offset(offset),
                latest: at(epoch, offset),
            },
        }
    }
}
