//! The forms that format 1 prescribes. No other module knows them.

pub(crate) mod commands;
mod deliveries;
mod publications;

pub(crate) use publications::{PublicationWire, PublishWire};

/// In format 1, the event of a publish or a publication that closes the connections of a user.
pub(crate) const TERMINATE: &str = "dunlin:terminate";
