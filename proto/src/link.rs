//! Links: one direction between two processes, over a bus that may lose messages. Batches
//! are numbered per pair of incarnations, so the receiver notices a hole at the next batch,
//! or at the next *tail beat*: an empty batch that only has the next number.
//!
//! ```text
//!   Sender                                          Receiver
//!     │── batch 1..4 ───────────────────────────────▶│ next = 4
//!     │── batch 4..9 ──────── lost                   │
//!     │── batch 9..10 ──────────────────────────────▶│ hole 4..9; 9 is handed over
//!     │◀──────────────────────────── repair? 4..9 ───│ after 200 ms only 8, 3 times
//!   ring: 6..10                                      │
//!     │── unrepairable below 6 ─────────────────────▶│ 4 and 5 are given up
//!     │── repair 6..9, paced ───────────────────────▶│ handed over, late
//! ```
//!
//! A link finds loss and repairs what it can, but never holds entries back: offsets protect
//! the order of each channel, so an entry may be handed over at any time. For entries that
//! are given up, the gateway asks the owners of its channels, by position.
//!
//! A node has a *direct* link to each gateway, and one *shared* link, which the bus copies
//! to all gateways. The receiver of a shared link begins to count at the first batch that
//! arrives.

mod receiver;
mod ring;
mod sender;
mod wanted;

pub use receiver::{DueRepairs, HOLES_MAX, Receipt, Receiver};
pub use ring::{AGE_MAX, Limits};
pub use sender::Sender;
pub use wanted::RepairQueue;

#[cfg(test)]
mod tests;
