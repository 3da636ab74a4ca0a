//! Reads settings as people write them, without IO: single [`values`], and the whole
//! configuration of another server ([`import`]). [`memory`] parses the memory limit.

pub mod import;
pub mod memory;
pub mod values;
