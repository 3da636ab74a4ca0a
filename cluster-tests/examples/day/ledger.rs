//! The checks that have failed. A run is expensive, so a failure does not end it.

use std::panic::AssertUnwindSafe;

use anyhow::{Result, anyhow, ensure};
use futures_util::FutureExt;

#[derive(Default)]
pub(crate) struct Ledger {
    /// The name of the present part of the day.
    part: String,
    failures: Vec<String>,
}

impl Ledger {
    pub(crate) fn begin(&mut self, part: String) {
        println!("{part}");
        self.part = part;
    }

    pub(crate) fn record<T>(&mut self, result: Result<T>) -> Option<T> {
        if let Err(error) = &result {
            println!("  FAILED: {error:#}");
            self.failures.push(format!("{}: {error:#}", self.part));
        }
        result.ok()
    }

    pub(crate) fn verdict(&self) -> Result<()> {
        ensure!(
            self.failures.is_empty(),
            "broken promises:\n{}",
            self.failures.join("\n")
        );
        Ok(())
    }
}

/// Turns a panic into an error. The helpers of the tests panic when a wait times out.
pub(crate) async fn catch_panic(work: impl Future<Output = Result<()>>) -> Result<()> {
    let result = AssertUnwindSafe(work).catch_unwind().await;
    result.unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>();
        Err(anyhow!("{}", text.map_or("a panic", String::as_str)))
    })
}
