//! The retained publication of a cache channel, which new subscribers receive.

use std::sync::Arc;

use proto::position::Epoch;
use proto::publication::Publication;
use proto::time::Timestamp;

/// A retained publication.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Retained {
    /// When it was published, by the clock of this gateway.
    pub since: Timestamp,
    /// Its epoch.
    pub epoch: Epoch,
    /// The publication.
    pub publication: Arc<Publication>,
}
