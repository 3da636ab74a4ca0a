//! Output for people. Text from other machines is [escaped](admin_core::text::escape) first.

use std::fmt::Display;
use std::io::Write as _;

pub(crate) use admin_core::text::escape::{json, one_line, printable};

/// Prints a message for people to stderr. A closed stderr is not an error.
pub fn note(message: impl Display) {
    let _ = std::io::stderr().write_all(note_line(message).as_bytes());
}

/// The line that [`note`] prints.
pub fn note_line(message: impl Display) -> String {
    format!("dunlin: {}\n", printable(&message.to_string()))
}
