//! Mistakes with the entry that clears a history.

use std::sync::Arc;

use node_core::shard::record::Record;

use super::{Mistake, NodeMistake};

impl NodeMistake {
    /// If this mistake is planted, the clearing entries in these records only occupy their offsets.
    pub fn lose_clears(&self, mistake: Mistake, records: &mut [Arc<Record>]) {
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
