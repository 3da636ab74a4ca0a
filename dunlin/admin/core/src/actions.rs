//! Whether a change is safe, and what it would do.

pub mod app_plan;
pub mod capacity;
pub mod plans;
pub mod rollout;
