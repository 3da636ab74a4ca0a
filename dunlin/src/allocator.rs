//! The allocator: jemalloc on Linux, unless its feature is off. `Cargo.toml` compares the allocators.

#[cfg(all(feature = "jemalloc", target_os = "linux"))]
mod jemalloc;

#[cfg(all(feature = "jemalloc", target_os = "linux"))]
pub(crate) use jemalloc::return_pages_at_once;

/// The allocator of the system has no such setting.
#[cfg(not(all(feature = "jemalloc", target_os = "linux")))]
pub(crate) fn return_pages_at_once(_is_on: bool) {}
