//! What a gateway knows about single clients, as `gateway/src/recorder.rs` keeps it.

use admin_core::console::{Evidence, UNIDENTIFIED_MAX};
use gateway_core::worker::{Selection, Subscribers};
use proto::channel::ChannelKey;
use proto::console::Subject;
use proto::console::record::Record;
use proto::id::ConnectionId;
use proto::time::{Timestamp, UnixTime};

use super::{Gateway, Stage};
use crate::mistakes::Mistake;
use crate::trace::Connection;

#[derive(Debug, Default)]
pub(super) struct Recorder {
    record: Record,
    started_at: Option<UnixTime>,
}

impl Gateway {
    /// Records what the workers have observed. Returns the ids of the new connections.
    pub fn record(&mut self, now: Timestamp, wall: UnixTime) -> Vec<(Connection, ConnectionId)> {
        let (Stage::Serving(serving), mut opened) = (&mut self.stage, Vec::new()) else {
            return Vec::new();
        };
        serving.recorder.started_at.get_or_insert(wall);
        for worker in &mut serving.workers {
            opened.append(&mut worker.opened);
            for mut event in worker
                .take_observed()
                .into_iter()
                .filter(|event| Record::keeps(event.kind))
            {
                event.at = wall.millis();
                event.date(now, wall);
                serving.recorder.record.insert(event.into());
            }
        }
        opened
    }

    /// Its reply about a subject in a channel. `None`: it does not serve.
    pub fn evidence(
        &self,
        now: Timestamp,
        wall: UnixTime,
        subject: &Subject,
        key: &ChannelKey,
    ) -> Option<Evidence> {
        let Stage::Serving(serving) = &self.stage else {
            return None;
        };
        let mut evidence = Evidence {
            started_at: serving.recorder.started_at?.millis(),
            at: Some(wall.millis()),
            ..Evidence::default()
        };
        let selection = Selection::Of(subject.clone(), Some(key.clone()));
        let unidentified = Subscribers {
            key: key.clone(),
            are_unidentified: true,
            most: UNIDENTIFIED_MAX,
        };
        for core in serving.workers.iter().map(|worker| worker.core()) {
            // A worker counts the age of a connection until its own last input.
            let ago = now.since(core.now());
            let then = UnixTime(wall.0 - ago.as_micros() as u64);
            let dated = |mut open: proto::console::Connection| {
                open.date(core.now(), then);
                open
            };
            let own = core
                .inspect(&selection, 0..core.places())
                .unwrap_or_default();
            evidence.connections.extend(own.into_iter().map(dated));
            if matches!(subject, Subject::User(..)) {
                let (listed, further) = core.subscribers(&unidentified);
                evidence.unidentified.extend(listed.into_iter().map(dated));
                evidence.has_more_unidentified |= further > 0;
            }
        }
        evidence.add_record(&serving.recorder.record, subject, Some(key));
        if self.mistake == Some(Mistake::ClosesNotRecorded) {
            evidence.events.clear();
        }
        Some(evidence)
    }
}
