//! The format of a cluster: the only way to extend messages, Raft commands and stored data.
//!
//! A process drops a whole message if it cannot decode one part. So a process reads every format
//! that it knows, and writes only the format of its cluster. An operator raises that format with
//! `dunlin upgrade --finish`, when all processes know the new one.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A version of everything that processes send to each other or store.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(into = "u8", try_from = "u8")]
pub enum Format {
    /// The format of a process that reports none.
    #[default]
    One = 1,
    /// The format of version 0.2.0.
    Two = 2,
    /// The format of version 0.3.0.
    Three = 3,
    /// The format of version 0.4.0, and of new clusters.
    Four = 4,
}

/// A number that is no format of this version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("format {0} is unknown; this version reads formats 1 to {latest}", latest = Format::LATEST)]
pub struct UnknownFormat(pub u8);

impl Format {
    /// The highest format that this version reads.
    pub const LATEST: Self = Self::Four;

    /// Whether this is format 1, in which fields of later formats are left out.
    pub fn is_one(&self) -> bool {
        *self == Self::One
    }
}

impl From<Format> for u8 {
    fn from(format: Format) -> Self {
        format as Self
    }
}

impl TryFrom<u8> for Format {
    type Error = UnknownFormat;

    fn try_from(number: u8) -> Result<Self, UnknownFormat> {
        match number {
            1 => Ok(Self::One),
            2 => Ok(Self::Two),
            3 => Ok(Self::Three),
            4 => Ok(Self::Four),
            _ => Err(UnknownFormat(number)),
        }
    }
}

impl fmt::Display for Format {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", u8::from(*self))
    }
}
