//! Words for numbers and lists, and the escaping of what users have written.

pub mod escape;
pub mod words;
