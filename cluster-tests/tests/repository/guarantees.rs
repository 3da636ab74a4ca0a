//! Each promise of docs/guarantees.md, and of the pages on tools, has tests, which `guarantees.txt` names.

use std::fmt::Write;
use std::fs;
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use cluster_tests::repository;

use crate::repository::tidy::files;
use crate::repository::tiers::listed;

const MAPPING: &str = "cluster-tests/tests/repository/guarantees.txt";
const GUARANTEES: &str = "docs/guarantees.md";
const PAGE: &str = "docs/reference/guarantee-tests.md";

struct Promise {
    page: String,
    title: String,
    /// Names of functions, and ends of paths.
    tests: Vec<String>,
}

fn read(path: &str) -> Result<String> {
    fs::read_to_string(repository().join(path)).with_context(|| format!("cannot read {path}"))
}

fn promises() -> Result<Vec<Promise>> {
    let mut promises: Vec<Promise> = Vec::new();
    let mut page = String::new();
    for line in read(MAPPING)?.lines() {
        if line.starts_with('[') {
            page = line.trim_matches(['[', ']']).to_owned();
        } else if line.starts_with(' ') {
            let promise = promises.last_mut().context("a test has no promise")?;
            let names = line.split_whitespace().map(str::to_owned);
            promise.tests.extend(names);
        } else if !line.is_empty() && !line.starts_with('#') {
            promises.push(Promise {
                page: page.clone(),
                title: line.to_owned(),
                tests: Vec::new(),
            });
        }
    }
    ensure!(!promises.is_empty(), "{MAPPING} has no promises");
    Ok(promises)
}

fn bold_texts(page: &str) -> Result<Vec<String>> {
    let page = read(page)?;
    let bold = page.split("**").skip(1).step_by(2);
    Ok(Vec::from_iter(
        bold.map(|text| text.trim_end_matches('.').to_owned()),
    ))
}

/// Other pages than that of the guarantees also have bold text that is no promise.
#[test]
fn every_promise_has_a_test() -> Result<()> {
    let promises = promises()?;
    for title in bold_texts(GUARANTEES)? {
        let is_listed = promises.iter().any(|promise| promise.title == title);
        ensure!(is_listed, "{MAPPING} lacks {title:?}");
    }
    for Promise { page, title, tests } in &promises {
        ensure!(!tests.is_empty(), "{MAPPING} has no test for {title:?}");
        ensure!(
            bold_texts(page)?.contains(title),
            "{page} does not promise {title:?}"
        );
    }
    Ok(())
}

#[test]
fn named_tests_exist() -> Result<()> {
    let paths = [files(".", ".rs"), files("cluster-tests/clients", ".mjs")].concat();
    let code: String = paths
        .iter()
        .map(fs::read_to_string)
        .collect::<Result<_, _>>()?;
    let exists = |name: &str| {
        paths.iter().any(|path| path.ends_with(name)) || code.contains(&format!("fn {name}("))
    };
    let names = promises()?.into_iter().flat_map(|promise| promise.tests);
    let missing: Vec<_> = names.filter(|name| !exists(name)).collect();
    ensure!(
        missing.is_empty(),
        "{MAPPING} names tests that do not exist: {missing:?}"
    );
    Ok(())
}

/// A promise that names a nightly test, or its file, also names one that CI runs: a function, or a
/// file that has further tests.
#[test]
fn no_promise_is_tested_only_at_night() -> Result<()> {
    let nightly = listed("nightly")?;
    let is_nightly = |name: &str| {
        nightly
            .iter()
            .any(|test| test.ends_with(&format!("::{name}")))
    };
    let sources = files("cluster-tests", ".rs");
    let by_day = |path: &PathBuf| {
        let text = fs::read_to_string(path).unwrap_or_default();
        let tests = text
            .split("#[")
            .filter(|item| item.starts_with("test]") || item.starts_with("tokio::test"));
        let names = tests.filter_map(|test| Some(test.split_once("fn ")?.1.split_once('(')?.0));
        let names = Vec::from_iter(names);
        names.is_empty() || names.iter().any(|name| !is_nightly(name))
    };
    for Promise { title, tests, .. } in promises()? {
        let (named_files, functions): (Vec<_>, Vec<_>) =
            tests.iter().partition(|name| name.contains('.'));
        let is_lost = !functions.is_empty() && functions.iter().all(|name| is_nightly(name));
        ensure!(!is_lost, "only nightly tests check {title:?}");
        for name in named_files {
            let lost = sources
                .iter()
                .find(|path| path.ends_with(name) && !by_day(path));
            ensure!(lost.is_none(), "{lost:?} checks {title:?} only at night");
        }
    }
    Ok(())
}

/// `UPDATE_REFERENCE` (`make fix`) writes the page instead of checking it.
#[test]
fn reference_page_lists_the_tests() -> Result<()> {
    let mut page = format!(
        "# Tests of the guarantees\n\n\
         These files, tests and invariants of the simulation check the \
         [guarantees](../guarantees.md), and the promises of the linked pages on tools. \
         `make fix` generates this page from `{MAPPING}`.\n\n\
         | promise | tests |\n|---|---|\n"
    );
    for promise in promises()? {
        let (title, tests) = (promise.title, promise.tests.join("`, `"));
        match promise
            .page
            .strip_prefix("docs/")
            .filter(|_| promise.page != GUARANTEES)
        {
            Some(path) => writeln!(page, "| [{title}](../{path}) | `{tests}` |")?,
            None => writeln!(page, "| {title} | `{tests}` |")?,
        }
    }
    if std::env::var_os("UPDATE_REFERENCE").is_some() {
        fs::write(repository().join(PAGE), &page)?;
    }
    ensure!(read(PAGE)? == page, "{PAGE} is stale; run `make fix`");
    Ok(())
}
