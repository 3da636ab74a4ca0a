//! jemalloc, and how soon it returns freed pages to the system.

use std::sync::{Mutex, PoisonError};

use tikv_jemalloc_ctl::{Access, AsName, arenas};

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// The settings that are changed, with their usual values.
static USUAL: Mutex<Vec<(String, isize)>> = Mutex::new(Vec::new());

/// Usually a background thread returns pages a second after their last use. Under a crowd, the pages of
/// that second can exceed all that is in use, and more so on a faster machine.
pub(crate) fn return_pages_at_once(is_on: bool) {
    let mut usual = USUAL.lock().unwrap_or_else(PoisonError::into_inner);
    for (name, delay_ms) in usual.drain(..) {
        let _ = name.name().write(delay_ms);
    }
    if !is_on {
        return;
    }
    for arena in 0..arenas::narenas::read().unwrap_or(0) {
        let name = format!("arena.{arena}.dirty_decay_ms\0");
        // It fails for an arena that no thread has used.
        if let Ok(delay_ms) = name.name().read()
            && name.name().write(0_isize).is_ok()
        {
            usual.push((name, delay_ms));
        }
    }
}
