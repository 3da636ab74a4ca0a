//! The client tests of an earlier release, which `scripts/released-clients` unpacks.

use std::path::PathBuf;

const CHANGED: &str = include_str!("../clients/changed.txt");

/// The folder with these tests, if they run instead of the present ones.
pub fn clients() -> Option<PathBuf> {
    std::env::var_os("RELEASED_CLIENTS").map(PathBuf::from)
}

/// Whether tests have failed in this report of Node.js, and the changelog announces each failure.
pub fn has_only_announced_failures(report: &str) -> bool {
    let (_, summary) = report.split_once("✖ failing tests:").unwrap_or_default();
    let failed = summary.lines().filter_map(|line| line.strip_prefix("✖ "));
    let titles = Vec::from_iter(failed.map(|line| line.rsplit_once(" (").map_or(line, |it| it.0)));
    !titles.is_empty()
        && titles
            .iter()
            .all(|title| CHANGED.lines().any(|line| line == *title))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_failures_with_a_line_in_the_changelog_are_accepted() {
        let changelog = include_str!("../../CHANGELOG.md");
        let unreleased = changelog.split("\n## ").nth(1).unwrap();
        let entries = CHANGED
            .lines()
            .filter(|line| !line.is_empty() && !line.starts_with('#'));
        for entry in Vec::from_iter(entries).chunks(2) {
            let words = entry[1].strip_prefix("  ").unwrap();
            assert!(unreleased.contains(words), "{words}");
            let report = format!("✖ failing tests:\n\n✖ {} (12.5ms)\n", entry[0]);
            assert!(has_only_announced_failures(&report));
            assert!(!has_only_announced_failures(&format!(
                "{report}✖ another (1ms)\n"
            )));
        }
        assert!(!has_only_announced_failures("node has crashed"));
    }
}
