//! The JSON of the admin subjects and of `events.jsonl` in format 2. Each file in the folder
//! `golden` has arbitrary values of one type. Members may be added, but not renamed or removed:
//! a process of another release would read them as zero.

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::console::{self, bundle};
use crate::wire::api::{channels, usage};
use crate::wire::{admin_request, entry, messages, stats};

/// Checks that each line is read, and written again unchanged.
fn check<T: Serialize + DeserializeOwned>(lines: &str) {
    for line in lines.lines() {
        let value: T = serde_json::from_str(line).unwrap_or_else(|error| panic!("{line}: {error}"));
        assert_eq!(serde_json::to_string(&value).unwrap(), line);
    }
}

#[test]
fn stored_events_keep_their_form() {
    check::<entry::Entry>(include_str!("../golden/event.jsonl"));
}

#[test]
fn stats_keep_their_form() {
    check::<messages::Watch>(include_str!("../golden/watch.jsonl"));
    check::<messages::Report>(include_str!("../golden/report.jsonl"));
    check::<stats::Requests>(include_str!("../golden/requests.jsonl"));
    check::<proto::condition::Condition>(include_str!("../golden/condition.jsonl"));
}

#[test]
fn notices_and_orders_keep_their_form() {
    check::<messages::Notice>(include_str!("../golden/notice.jsonl"));
    check::<messages::AdminMessage>(include_str!("../golden/order.jsonl"));
    check::<apps_core::FromGateway>(include_str!("../golden/apps.jsonl"));
    check::<proto::load::Announcement>(include_str!("../golden/load.jsonl"));
}

#[test]
fn admin_requests_keep_their_form() {
    check::<admin_request::AdminRequest>(include_str!("../golden/errand.jsonl"));
    check::<admin_request::Fragment>(include_str!("../golden/fragment.jsonl"));
    check::<proto::console::Event>(include_str!("../golden/client-event.jsonl"));
    check::<console::Evidence>(include_str!("../golden/evidence.jsonl"));
    check::<console::search::Located>(include_str!("../golden/located.jsonl"));
    check::<channels::ChannelList>(include_str!("../golden/channels.jsonl"));
    check::<channels::MemberList>(include_str!("../golden/members.jsonl"));
    check::<channels::History>(include_str!("../golden/history.jsonl"));
    check::<usage::Usage>(include_str!("../golden/usage.jsonl"));
    check::<bundle::Description>(include_str!("../golden/description.jsonl"));
}
