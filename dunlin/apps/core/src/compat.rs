//! The forms of a gateway's message about apps. It shares `admin.watch` with the requests for
//! stats, because operators list the subjects in the permissions of NATS.

use proto::format::Format;
use serde::{Deserialize, Serialize};

use crate::FromGateway;

/// A [`FromGateway`] on the bus.
#[derive(Debug, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Envelope {
    /// In format 1, every object on the subject is a request for stats.
    One([FromGateway; 1]),
    Two {
        apps: FromGateway,
    },
}

impl Envelope {
    /// The message, as a cluster with this format writes it.
    pub fn new(format: Format, message: FromGateway) -> Self {
        match format {
            Format::One => Self::One([message]),
            Format::Two | Format::Three | Format::Four => Self::Two { apps: message },
        }
    }

    pub fn open(self) -> FromGateway {
        match self {
            Self::One([message]) | Self::Two { apps: message } => message,
        }
    }
}
