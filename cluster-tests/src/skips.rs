//! Tests that cannot run. `make test` lists them at its end, and with `CI=true` they fail.

use std::fs::OpenOptions;
use std::io::Write;

use crate::repository;

/// The beginnings of the reasons for which a test may be skipped in CI.
const ALLOWED: [&str; 8] = [
    // Many containers forbid namespaces.
    "tests may not mount a small disk",
    "tests may not mount /proc",
    "tests may not create network namespaces",
    // `make soak` runs these.
    "OLDER_BINARY names no earlier version",
    "only with SOAK",
    // `make soak` skips these, and `make test` runs them.
    "only with a debug build",
    // Another test runs the same file with what it needs.
    "DUNLIN_KILLER is not set",
    "the server waits 120 s before it pings",
];

/// Reports that the running test is skipped, and why.
///
/// # Panics
/// With `CI=true`, unless the reason is on the list above.
pub fn skipped(why: &str) {
    check(std::env::var("CI").ok().as_deref(), why);
    let thread = std::thread::current();
    let line = format!("SKIPPED {}: {why}\n", thread.name().unwrap_or("a test"));
    eprint!("{line}");
    // The runner hides the output of tests that pass.
    let path = repository().join("target/skipped.txt");
    if let Ok(mut list) = OpenOptions::new().create(true).append(true).open(path) {
        list.write_all(line.as_bytes())
            .expect("the list is writable");
    }
}

fn check(ci: Option<&str>, why: &str) {
    let is_allowed = ALLOWED.iter().any(|start| why.starts_with(start));
    assert!(
        is_allowed || !matches!(ci, Some("true" | "1")),
        "CI may not skip this test: {why}"
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_listed_skips_pass_in_ci() {
        let missing = "helm is not installed";
        check(None, missing);
        check(Some("false"), missing);
        check(Some("true"), "only with SOAK");
        assert!(std::panic::catch_unwind(|| check(Some("true"), missing)).is_err());
    }
}
