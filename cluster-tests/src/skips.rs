//! Tests that cannot run. They never count as passed: `scripts/nextest` counts them as skipped, and
//! under any other runner they fail.

use std::fs::OpenOptions;
use std::io::Write;

use crate::records;

/// The beginnings of the reasons for which a test may be skipped in CI.
const ALLOWED: [&str; 8] = [
    // Many containers forbid namespaces, and only root can create cgroups.
    "this machine does not let tests create cgroups",
    "tests may not mount a small disk",
    "tests may not mount /proc",
    "tests may not create network namespaces",
    // `make soak` runs these.
    "OLDER_BINARY names no earlier version",
    "the earlier version",
    "only with SOAK",
    // `make soak` skips these, and `make test-all` runs them.
    "only with a debug build",
];

/// Reports that the running test is skipped, and why.
///
/// # Panics
/// If the runner would count the test as passed. With `CI=true` also if the reason is not on the list above.
pub fn skipped(why: &str) {
    check(std::env::var("CI").ok().as_deref(), why);
    eprintln!("SKIPPED {}: {why}", records::test_name());
    let Some(folder) = records::folder() else {
        panic!("this test cannot run: {why}");
    };
    let mut options = OpenOptions::new();
    let file = options
        .create(true)
        .append(true)
        .open(folder.join("skipped"));
    file.and_then(|mut file| writeln!(file, "{why}"))
        .expect("the records are writable");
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
