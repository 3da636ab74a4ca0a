//! Reads settings as people write them, without IO: single [`values`], and the whole
//! configuration of another server ([`import`]).

pub mod import;
pub mod values;
