//! The commands that are not servers: [`cli`] has the small ones, one file each. [`verify`] checks
//! the promises of a running cluster, and [`mod@bench`] measures it.

#[expect(
    clippy::disallowed_methods,
    reason = "shell: a load generator reads the clock"
)]
pub mod bench;
mod certs;
pub mod cli;
mod client;
mod follow;
mod open_files;
mod random;
pub mod signals;
pub mod terminal;
#[expect(
    clippy::disallowed_methods,
    reason = "shell: publishes at a rate, measures delays"
)]
pub mod verify;
mod wire;
