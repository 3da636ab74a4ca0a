//! What has happened in a cluster, as one process has seen it. A node stores its journal in
//! its data directory, as one line of JSON for each entry.

mod recall;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use proto::id::{GatewayRef, NodeId, NodeRef};
use proto::inspection::{EventInfo, EventKind, GatewayInfo};
use proto::time::UnixTime;

pub use self::recall::Absence;
use crate::wire::entry::{Entry, EventDetails, GatewayEvent, TAKEOVERS};
use crate::wire::messages::GatewayNotice;

/// Most entries. The oldest are dropped.
pub const ENTRIES_MAX: usize = 1_000;
/// Most entries of one kind that the leader passes on to gateways, and their highest age.
pub(crate) const NOTICED_MAX: usize = 64;
const PASSED_ON_FOR: Duration = Duration::from_secs(3_600);
/// Moves between the same nodes are one entry if they are this close.
const TOGETHER: Duration = Duration::from_secs(10);
/// A node that was silent for less has not failed by its silence.
const SILENT: Duration = Duration::from_millis(250);
/// In this time on the bus, a new node has heard all gateways, and has recalled what it has missed.
pub const GATEWAYS_HEARD: Duration = Duration::from_secs(8);

/// The latest entries.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Journal(Vec<Entry>);

/// The places of the last entries of the gateways that have not ended.
fn running_gateways(entries: &[Entry]) -> impl Iterator<Item = usize> {
    let of_gateways = (entries.iter().enumerate()).filter_map(|(place, entry)| match &entry.what {
        EventDetails::Gateway {
            event: GatewayEvent::Started | GatewayEvent::Returned,
            gateway,
            ..
        } => Some((&gateway.id, Some(place))),
        EventDetails::Gateway {
            gateway: GatewayRef { id, .. },
            ..
        }
        | EventDetails::GatewayGone(id) => Some((id, None)),
        _ => None,
    });
    BTreeMap::from_iter(of_gateways).into_values().flatten()
}

/// The last entries of the gateways that had clients and have not ended, but are not heard.
pub(crate) fn unheard_gateways<'a>(
    entries: &'a [Entry],
    heard: &[GatewayInfo],
) -> impl Iterator<Item = &'a Entry> {
    let running = running_gateways(entries).map(|place| &entries[place]);
    running.filter(|entry| {
        entry.of_gateway().is_some_and(|(_, gateway, clients)| {
            clients.all > 0 && heard.iter().all(|info| info.name != gateway.id)
        })
    })
}

impl Journal {
    /// The oldest first.
    pub fn entries(&self) -> &[Entry] {
        &self.0
    }

    /// Adds an entry at the place of its time, unless it is there.
    pub fn add(&mut self, entry: Entry) {
        // Each node notices the same start or end at another time.
        let is_same = |other: &Entry| match (&entry.what, &other.what) {
            (EventDetails::Gateway { .. }, _) => entry.without_clients() == other.without_clients(),
            (one, two) => one == two && (other.at == entry.at || entry.is(EventKind::Started)),
        };
        if !self.0.iter().any(is_same) {
            debug_assert!(
                self.0.is_sorted_by_key(|entry| entry.at),
                "the journal is out of order"
            );
            let place = self.0.partition_point(|other| other.at <= entry.at);
            self.0.insert(place, entry);
            if self.0.len() > ENTRIES_MAX {
                let kept = BTreeSet::from_iter(running_gateways(&self.0));
                self.0.remove(
                    (0..ENTRIES_MAX / 2)
                        .find(|place| !kept.contains(place))
                        .unwrap_or(0),
                );
            }
        }
    }

    /// Keeps the clients of a running gateway in its last entry, where they survive a restart of this node. If
    /// that entry is a failure, the first notice since the restart ends it. Returns whether anything has changed.
    pub fn update_gateway(&mut self, at: UnixTime, notice: &GatewayNotice, is_first: bool) -> bool {
        let is_its = |entry: &&mut Entry| {
            entry
                .of_gateway()
                .is_some_and(|(_, its, _)| *its == notice.gateway)
        };
        let Some(EventDetails::Gateway { event, clients, .. }) =
            self.0.iter_mut().rfind(is_its).map(|entry| &mut entry.what)
        else {
            return false;
        };
        match event {
            GatewayEvent::Started | GatewayEvent::Returned
                if clients.all.abs_diff(notice.clients.all) > clients.all / 10 =>
            {
                *clients = notice.clients
            }
            GatewayEvent::Failed if is_first => self.add(Entry {
                at,
                what: notice.event(GatewayEvent::Returned),
            }),
            _ => return false,
        }
        true
    }

    /// Records the failure of the gateways that had clients, and that a restarted node does not hear.
    pub fn record_vanished(&mut self, at: UnixTime, heard: &[GatewayInfo]) {
        for mut entry in Vec::from_iter(unheard_gateways(&self.0, heard).cloned()) {
            if let EventDetails::Gateway { event, .. } = &mut entry.what {
                *event = GatewayEvent::Failed;
                self.add(Entry { at, ..entry });
            }
        }
    }

    pub(crate) fn remove(&mut self, entry: &Entry) {
        self.0.retain(|other| other != entry);
    }

    /// Adds an event. Shards move a few at a time, which would soon displace all else.
    pub fn add_event(&mut self, event: &EventInfo) {
        let mut entry = Entry::from(event);
        let continued = self.0.iter().rposition(|other| {
            entry.is(EventKind::Moved)
                && other.is(EventKind::Moved)
                && (other.subject(), other.receiver()) == (entry.subject(), entry.receiver())
                && entry.at.since(other.at) < TOGETHER
        });
        if let (Some(place), EventDetails::Cluster { shards, .. }) = (continued, &mut entry.what) {
            *shards = shards.saturating_add(self.0.remove(place).shards() as u32);
        }
        self.add(entry);
    }

    /// The [noticed](Entry::is_noticed) entries for gateways, the oldest first.
    pub fn recent_notices(&self, now: UnixTime) -> Vec<Entry> {
        self.recent(now, Entry::is_noticed)
    }

    /// The entries that explain gaps. A gateway also asks a node for events, but that answer ends at
    /// the node's last start.
    pub fn recent_failures(&self, now: UnixTime) -> Vec<Entry> {
        TAKEOVERS
            .map(|kind| self.recent(now, |entry| entry.is(kind)))
            .concat()
    }

    fn recent(&self, now: UnixTime, is_wanted: impl Fn(&Entry) -> bool) -> Vec<Entry> {
        let recent = (self.0.iter().rev()).take_while(|entry| now.since(entry.at) < PASSED_ON_FOR);
        let wanted = recent.filter(|entry| is_wanted(entry)).take(NOTICED_MAX);
        let mut entries: Vec<_> = wanted.cloned().collect();
        entries.reverse();
        entries
    }

    /// Inserts the [partial copies](Entry::partial_copy) into a node's events, the latest first.
    pub fn complete(&self, events: &mut Vec<EventInfo>) {
        for Entry { at, what } in self.0.iter().filter(|entry| entry.is_partial_copy()) {
            if let EventDetails::Cluster {
                kind, to, shards, ..
            } = what.clone()
            {
                let place = events.partition_point(|event| event.at > *at);
                let event = EventInfo {
                    at: *at,
                    version: events.get(place).map_or(0, |earlier| earlier.version),
                    kind,
                    from: None,
                    to,
                    shards,
                };
                events.insert(place, event);
            }
        }
    }

    /// The text of the file.
    pub fn encode(&self) -> String {
        let lines = self
            .0
            .iter()
            .filter_map(|entry| serde_json::to_string(entry).ok());
        lines.map(|line| line + "\n").collect()
    }

    /// Reads a file. Also returns the number of lines that are damaged, or of a later release.
    pub fn decode(text: &str) -> (Self, usize) {
        let (mut journal, mut skipped) = (Self::default(), 0);
        for line in text
            .trim_start_matches('\u{feff}')
            .lines()
            .filter(|line| !line.trim().is_empty())
        {
            match serde_json::from_str(line) {
                Ok(entry) => journal.add(entry),
                Err(_) => skipped += 1,
            }
        }
        (journal, skipped)
    }
}

/// The state of the cluster, for a [`Recorder`].
#[derive(Debug)]
pub struct Observation<'a> {
    /// Since the node has started, the oldest first.
    pub events: &'a VecDeque<EventInfo>,
    pub leader: Option<NodeId>,
    /// The number of shards without a standby.
    pub one_copy: usize,
    /// The ends of gateways since the last observation.
    pub gateways_gone: Vec<EventDetails>,
    pub has_bus: bool,
}

/// Writes the differences between the observations of a node into its journal.
#[derive(Debug)]
pub struct Recorder {
    me: NodeId,
    last_event: Option<EventInfo>,
    /// The leader and the bus at the last observation.
    last: Option<(Option<NodeId>, bool)>,
    /// The nodes that have failed since the cluster was last protected.
    failed: Vec<NodeRef>,
}

impl Recorder {
    /// For the node with this name.
    pub fn new(me: NodeId) -> Self {
        Self {
            me,
            last_event: None,
            last: None,
            failed: Vec::new(),
        }
    }

    /// Returns whether anything was recorded. `silence` is the time since a node's last beat.
    pub fn observe(
        &mut self,
        now: UnixTime,
        seen: Observation<'_>,
        silence: impl Fn(&NodeRef) -> Option<Duration>,
        journal: &mut Journal,
    ) -> bool {
        let mut news = seen.gateways_gone;
        if let Some((leader, had_bus)) = self.last.replace((seen.leader.clone(), seen.has_bus)) {
            // The election after a leader's clean stop is no failure.
            let is_its = |event: &&EventInfo| {
                matches!(event.kind, EventKind::Started | EventKind::Drains)
                    && leader.as_ref().map(NodeId::as_str) == Some(Entry::from(*event).subject())
            };
            let has_stopped = seen
                .events
                .iter()
                .rfind(is_its)
                .is_some_and(|event| event.kind == EventKind::Drains);
            if leader != seen.leader && !(has_stopped && seen.leader.is_none()) {
                news.push(EventDetails::Leader(seen.leader));
            }
            if had_bus != seen.has_bus {
                news.push(EventDetails::Bus {
                    node: self.me.clone(),
                    connected: seen.has_bus,
                });
            }
        }
        let known = seen
            .events
            .iter()
            .rposition(|event| Some(event) == self.last_event.as_ref());
        let events = seen.events.range(known.map_or(0, |known| known + 1)..);
        let has_events = events.len() > 0;
        let is_recalled = Vec::from_iter(events.clone().map(|event| journal.knows(&event.into())));
        for (event, is_recalled) in events.zip(is_recalled) {
            if let Some(node) = event
                .from
                .as_ref()
                .filter(|_| Entry::from(event).is_failure())
                && !self.failed.contains(node)
            {
                self.failed.push(node.clone());
                if let Some(silence) = silence(node).filter(|silence| *silence >= SILENT) {
                    let at = UnixTime(now.0.saturating_sub(silence.as_micros() as u64));
                    journal.add(Entry {
                        at,
                        what: EventDetails::LastBeat(node.id.clone()),
                    });
                }
            }
            if !is_recalled {
                journal.add_event(event);
            }
        }
        self.last_event = seen.events.back().cloned();
        if seen.one_copy == 0 && !self.failed.is_empty() {
            self.failed.clear();
            news.push(EventDetails::Protected);
        }
        let has_news = !news.is_empty();
        for what in news {
            journal.add(Entry { at: now, what });
        }
        has_events || has_news
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Every later release has to read these lines.
    const STORED: &str = r#"{"at":1,"what":{"last_beat":"c"}}
{"at":2,"what":{"leader":null}}
{"at":3,"what":{"cluster":{"kind":"failed_over","from":{"id":"c","incarnation":4},"to":{"id":"a","incarnation":2},"shards":7}}}
{"at":4,"what":"protected"}
{"at":5,"what":{"gateway_gone":"g"}}
{"at":6,"what":{"bus":{"node":"a","connected":false}}}
{"at":7,"what":{"acted":{"by":"on-call","did":"drained b","subject":"b"}}}
"#;

    #[test]
    fn the_stored_form_is_fixed_and_a_damaged_line_costs_one_entry() {
        let (journal, skipped) = Journal::decode(STORED);
        assert_eq!((journal.encode().as_str(), skipped), (STORED, 0));
        let edited = format!(
            "\u{feff}{}\r\n{{\"at\":8,\"wh",
            STORED.replace('\n', "\r\n")
        );
        assert_eq!(Journal::decode(&edited), (journal, 1));
    }

    #[test]
    fn recent_failures_of_the_leader_are_added_once() {
        use crate::world::event;
        let loss = |to, secs| event(EventKind::StateLost, "n3", to, secs);
        let (mut leader, mut gateway) = (Journal::default(), Journal::default());
        for (to, secs) in [("n4", 3_600), ("n1", 50), ("n1", 49), ("n2", 30)] {
            leader.add_event(&loss(to, secs));
        }
        leader.add_event(&event(EventKind::Moved, "n1", "n2", 10));
        gateway.add_event(&loss("n2", 29));
        gateway.merge(&leader.recent_failures(loss("", 0).at));
        let expected = [loss("n1", 50), loss("n1", 49), loss("n2", 29)];
        assert_eq!(gateway.entries(), expected.each_ref().map(Entry::from));
    }

    #[test]
    fn entries_are_kept_once_in_order_and_the_oldest_are_dropped() {
        let mut journal = Journal::default();
        for at in (0..1_100).rev().chain(0..1_100) {
            journal.add(Entry {
                at: UnixTime(at),
                what: EventDetails::Protected,
            });
        }
        let times: Vec<_> = journal.entries().iter().map(|entry| entry.at.0).collect();
        assert_eq!(times, (100..1_100).collect::<Vec<_>>());
    }
}
