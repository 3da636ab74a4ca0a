//! Mistakes that lose records on their way to a standby or a disk.

use std::sync::Arc;

use node_core::shard::record::Record;

use super::{Mistake, NodeMistake};

impl NodeMistake {
    /// Changes the records for a standby.
    pub fn lose_replicated(&self, records: &mut [Arc<Record>]) {
        self.lose_clears(Mistake::ClearNotReplicated, records);
        self.lose_revocations(Mistake::RevocationsNotReplicated, records);
    }

    /// Changes the records for a log.
    pub fn lose_written(&self, records: &mut [Arc<Record>]) {
        self.lose_clears(Mistake::ClearNotWritten, records);
        self.lose_revocations(Mistake::RevocationsNotWritten, records);
    }

    fn lose_revocations(&self, mistake: Mistake, records: &mut [Arc<Record>]) {
        for record in records.iter_mut().filter(|_| self.is(mistake)) {
            if let Record::Revocations(users) = Arc::make_mut(record) {
                users.clear();
            }
        }
    }

    /// If this mistake is planted, the clearing entries in these records only occupy their offsets.
    fn lose_clears(&self, mistake: Mistake, records: &mut [Arc<Record>]) {
        if !self.is(mistake) {
            return;
        }
        for record in records {
            if let Record::Publish(performed) = Arc::make_mut(record)
                && performed.publication.is_clear()
            {
                performed.publication = Arc::new(performed.publication.blank());
            }
        }
    }
}
