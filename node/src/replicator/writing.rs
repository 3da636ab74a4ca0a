//! Writes the records of replicas to the log, and confirms them when they are on disk.

use proto::time::Timestamp;

use super::Replicator;
use crate::disk::Log;

impl Replicator {
    pub(super) fn write(&mut self) {
        let entries = self.replicas.take_unwritten();
        if let Some(log) = self
            .log
            .as_ref()
            .filter(|log| !log.is_awaited && !entries.is_empty())
        {
            return log.write(entries, || {});
        }
        let numbers = entries
            .iter()
            .map(|entry| self.confirmations.write(entry.shard));
        if let Some((log, last)) = self.log.as_ref().zip(numbers.max()) {
            let synced = self.synced.clone();
            log.write(entries, move || synced.send_modify(|synced| *synced = last));
        }
    }

    pub(super) fn confirm(&mut self) {
        let synced = *self.synced.borrow();
        for echo in self.confirmations.synced(synced) {
            self.echo(&echo);
        }
    }

    pub(super) fn check_disk(&mut self, now: Timestamp) {
        let Some(last) = self.log.as_ref().map(Log::last_sync) else {
            return;
        };
        for echo in self.confirmations.tick(now, last) {
            self.echo(&echo);
        }
        let is_full = self.log.as_ref().is_some_and(|log| *log.is_full.borrow());
        self.replicas
            .set_disk_full(is_full || self.confirmations.is_stalled());
    }
}
