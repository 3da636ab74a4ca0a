//! Checks rules of docs/STYLE.md that no compiler checks.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use cluster_tests::nats::Folder;
use cluster_tests::repository;

/// All files below a folder with this ending, sorted, without build output.
pub(crate) fn files(below: &str, ending: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    let mut folders = vec![repository().join(below)];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(&folder).into_iter().flatten().flatten() {
            let path = entry.path();
            let skip = ["target", "node_modules", ".git"]
                .iter()
                .any(|name| path.ends_with(name));
            if skip {
                continue;
            }
            if path.is_dir() {
                folders.push(path);
            } else if path.to_string_lossy().ends_with(ending) {
                found.push(path);
            }
        }
    }
    found.sort();
    found
}

fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// A protocol is a `Session` and a `Frontend`. The parts that serve all protocols import none of them.
#[test]
fn shared_code_names_no_protocol() {
    let is_of_protocol = |path: &Path| {
        let parts = ["protocol", "protocol.rs", "tests", "tests.rs"];
        path.iter()
            .any(|part| parts.iter().any(|name| part == *name))
    };
    let mut shared = files("gateway/core/src/worker", ".rs");
    for folder in ["core/src/hub", "core/src/edge", "src/worker", "src/server"] {
        shared.extend(files(&format!("gateway/{folder}"), ".rs"));
        shared.push(repository().join(format!("gateway/{folder}.rs")));
    }
    shared.push(repository().join("gateway/core/src/worker.rs"));
    shared.retain(|path| !is_of_protocol(path.strip_prefix(repository()).unwrap_or(path)));
    assert!(shared.len() > 50, "some code was not found: {shared:?}");
    for path in shared {
        let text = read(&path);
        let product = text.split("#[cfg(test)]\nmod tests {").next();
        let statements = product.unwrap_or_default().split(';');
        for statement in statements.filter_map(|text| Some(text.split_once("protocol::")?.1)) {
            let mut words =
                statement.split(|letter: char| !letter.is_alphanumeric() && letter != '_');
            let named =
                words.find(|word| ["pusher", "centrifuge", "mastodon", "sse"].contains(word));
            assert_eq!(named, None, "{} names a protocol", path.display());
        }
    }
}

/// These make an authorisation without the decision. A further caller needs a reason like theirs.
#[test]
fn only_the_server_s_own_channels_bypass_the_decision_about_access() {
    let mut callers = Vec::new();
    for path in files("gateway", ".rs") {
        let text = read(&path);
        let name = path.to_string_lossy();
        let name = name
            .rsplit("/gateway/")
            .next()
            .unwrap_or_default()
            .to_owned();
        let product = text
            .split("#[cfg(test)]\nmod tests {")
            .next()
            .unwrap_or_default();
        let bypasses = ["by_server", "of_session", "of_operator"]
            .iter()
            .any(|call| product.contains(&format!("Authorization::{call}")))
            || product.contains("OwnerRequest::unchecked") && name != "core/src/access.rs";
        callers.extend((bypasses && !name.contains("/tests")).then_some(name));
    }
    assert_eq!(
        callers,
        [
            // The channel of an emulated session.
            "core/src/protocol/centrifuge/connecting.rs",
            // A timeline that the database has allowed.
            "core/src/protocol/mastodon/session.rs",
            // The channel of a user who has proved to be that user.
            "core/src/worker/users.rs",
            // What an operator orders by the admin API.
            "src/lib.rs",
            // The commands of a session whose secret is verified.
            "src/protocol/centrifuge/clients.rs",
        ]
    );
}

/// Clippy keeps clocks and tasks out of pure code. This test keeps out all other IO.
#[test]
fn pure_code_imports_no_io() {
    let mut pure = files("node/core/src", ".rs");
    pure.extend(files("gateway/core/src", ".rs"));
    for part in ["admin", "apps", "config"] {
        pure.extend(files(&format!("dunlin/{part}/core/src"), ".rs"));
    }
    let sweep = |path: &PathBuf| path.ends_with("src/sweep.rs");
    pure.extend(
        files("cluster-tests/sim/src", ".rs")
            .into_iter()
            .filter(|path| !sweep(path)),
    );
    pure.extend(files("proto/src", ".rs"));
    assert!(pure.len() > 25, "some pure code was not found: {pure:?}");
    let world = [
        "tokio::",
        "std::net",
        "std::fs",
        "std::thread",
        "std::process",
        "axum::",
        "hyper::",
        "tracing::",
        "prometheus::",
        "runtime::",
    ];
    for path in pure {
        for line in read(&path)
            .lines()
            .filter(|line| !line.trim_start().starts_with("//"))
        {
            let breach = world.iter().find(|word| line.contains(**word));
            assert!(
                breach.is_none(),
                "{}: pure code names {breach:?}: {line}",
                path.display()
            );
        }
    }
}

/// The crates that a crate needs, directly or not.
fn dependencies(name: &str) -> Vec<String> {
    let output = Command::new(env!("CARGO"))
        .args([
            "tree",
            "--frozen",
            "--edges=normal",
            "--prefix=none",
            "-p",
            name,
        ])
        .current_dir(repository())
        .output()
        .expect("cargo runs");
    assert!(output.status.success(), "{output:?}");
    let tree = String::from_utf8_lossy(&output.stdout);
    let names = tree.lines().filter_map(|line| line.split(' ').next());
    names.map(str::to_owned).collect()
}

/// Crates that do not need each other compile side by side, and a core waits for no runtime.
#[test]
fn crates_depend_in_one_direction() {
    let runtime = &["tokio", "rustls"][..];
    for (name, forbidden) in [
        ("node-core", runtime),
        ("gateway-core", runtime),
        ("admin-core", runtime),
        ("apps-core", runtime),
        ("config-core", runtime),
        ("node", &["gateway", "gateway-core"]),
        ("gateway", &["node", "node-core"]),
        ("dunlin-tools", &["dunlin-admin", "dunlin-apps"]),
    ] {
        let all = dependencies(name);
        assert!(all.iter().any(|other| other == "proto"), "{name}: {all:?}");
        let breach = all.iter().find(|other| forbidden.contains(&other.as_str()));
        assert_eq!(breach, None, "a dependency of {name}");
    }
}

/// A string that does not fit can make rustfmt leave a whole statement as it is, without a word. So each long
/// line with a string is moved by a space, and rustfmt must move it back.
#[test]
fn no_long_string_turns_rustfmt_off() {
    let folder = Folder::new().expect("a folder");
    let mut copies = Vec::new();
    for path in ["proto", "node", "gateway", "dunlin"]
        .map(|top| files(top, ".rs"))
        .concat()
    {
        let text = read(&path);
        let product = text
            .split("#[cfg(test)]\nmod tests {")
            .next()
            .unwrap_or_default();
        let name = path.strip_prefix(repository()).expect("inside");
        let is_test = name.to_string_lossy().contains("/tests");
        let long = Vec::from_iter(
            product
                .lines()
                .filter(|line| has_long_string(line))
                .map(str::to_owned),
        );
        if !is_test && !long.is_empty() {
            let space = |line: &str| if has_long_string(line) { " " } else { "" };
            let moved = product
                .lines()
                .map(|line| format!("{}{line}\n", space(line)));
            // Something must follow a last attribute.
            let moved = String::from_iter(moved) + "fn end() {}";
            let copy = folder.file(&format!("{}.rs", copies.len()), &moved);
            copies.push((copy.expect("a copy"), path, long));
        }
    }
    assert!(copies.len() > 20, "the known files are found");
    let output = Command::new("rustfmt")
        .args(["--edition=2024", "--config=skip_children=true"])
        .args(copies.iter().map(|(copy, ..)| copy))
        .current_dir(repository())
        .output()
        .expect("rustfmt runs");
    assert!(output.status.success(), "{output:?}");
    let mut skipped = String::new();
    for (copy, path, long) in copies {
        let formatted = read(&copy);
        for line in long {
            if !formatted.lines().any(|it| it == line) {
                skipped += &format!("{}: {line}\n", path.display());
            }
        }
    }
    assert!(
        skipped.is_empty(),
        "break these strings with \\:\n{skipped}"
    );
}

/// Raw strings cannot be broken.
fn has_long_string(line: &str) -> bool {
    let is_code = !["//", "#["]
        .iter()
        .any(|start| line.trim_start().starts_with(start));
    // A line inside a string can have escaped quotes.
    let quotes = line.replace("\\\"", "").matches('"').count();
    line.chars().count() > 100 && is_code && quotes > 1 && !line.contains("r#\"")
}

#[test]
fn every_decision_is_in_the_index() {
    let index = read(&repository().join("docs/adr/README.md"));
    let decisions: Vec<_> = files("docs/adr", ".md")
        .into_iter()
        .filter(|path| !path.ends_with("README.md"))
        .collect();
    assert!(decisions.len() >= 8);
    for path in decisions {
        let name = path
            .file_name()
            .expect("a file has a name")
            .to_string_lossy()
            .into_owned();
        assert!(
            index.contains(&name),
            "{name} is missing in docs/adr/README.md"
        );
    }
}

/// proptest looks for the cases of `src/NAME.rs` in `proptest-regressions/NAME.txt`, and ignores
/// all other files.
#[test]
fn saved_cases_belong_to_property_tests() {
    let texts = files(".", ".txt");
    let saved = texts.iter().filter_map(|path| {
        let (root, name) = path.to_str()?.split_once("/proptest-regressions/")?;
        Some(Path::new(root).join("src").join(name).with_extension("rs"))
    });
    let sources: Vec<PathBuf> = saved.collect();
    assert!(sources.len() >= 4, "saved cases are found: {sources:?}");
    for source in sources {
        assert!(read(&source).contains("proptest!"), "{}", source.display());
    }
}

/// Shells are exempted from the methods in clippy.toml as a whole, so clippy alone would accept
/// a further queue without a limit there.
#[test]
fn queues_without_a_limit_state_their_bound() {
    let mut found = 0;
    for path in files(".", ".rs") {
        let text = read(&path);
        let lines: Vec<&str> = text.lines().collect();
        let calls = ["unbounded_channel", "mpsc::channel"].map(|name| format!("{name}()"));
        for (at, line) in lines.iter().enumerate() {
            if calls.iter().any(|call| line.contains(call)) {
                let before = lines[at.saturating_sub(4)..at].concat();
                let place = format!("{}:{}", path.display(), at + 1);
                assert!(before.contains("reason = \"bound: "), "{place}");
                found += 1;
            }
        }
    }
    assert!(found > 0, "the known queues are found");
}

/// A bar or a size that only `SOAK` enables checks nothing, unless a part of the soak selects its test.
#[test]
fn the_soak_selects_every_file_that_depends_on_it() {
    let script = read(&repository().join("scripts/soak")).replace("\\\n", " ");
    let selected = script.lines().filter_map(|line| line.rsplit_once(" full "));
    let words = selected.flat_map(|(_, filters)| filters.split("&&").next());
    let filters: Vec<&str> = words.flat_map(str::split_whitespace).collect();
    let uses =
        ["is_soak", " times", "(times", " promised", "(promised"].map(|name| format!("{name}("));
    let mut found = 0;
    for path in files("cluster-tests/tests", ".rs") {
        if uses.iter().any(|call| read(&path).contains(call)) {
            let stem = path.with_extension("");
            let module = stem.to_string_lossy();
            let module = module.rsplit("/tests/").next().unwrap_or_default();
            let module = format!("{}::", module.replace('/', "::"));
            let selects = |filter: &&str| {
                let named = filter.rsplit_once("::").map_or(*filter, |(file, _)| file);
                module.contains(&format!("{named}::")) || module.contains(*filter)
            };
            assert!(filters.iter().any(selects), "the soak lacks {module}");
            found += 1;
        }
    }
    assert!(found > 10, "the known files are found");
}

/// A test waits for a condition with `eventually`. `lasts` and `pace` say why time must pass.
#[test]
fn tests_wait_for_conditions() {
    for path in files("cluster-tests/tests", ".rs") {
        let text = read(&path);
        for name in ["sleep", "sleep_until"] {
            assert!(!text.contains(&format!("{name}(")), "{}", path.display());
        }
    }
}

/// Only `signals::send` waits until a process has stopped.
#[test]
fn tests_stop_processes_through_the_harness() {
    for path in [
        files("cluster-tests/tests", ".rs"),
        files("cluster-tests/src", ".rs"),
    ]
    .concat()
    {
        let text = read(&path);
        let is_direct = text.contains("kill_process(") && text.contains("Signal::STOP");
        let may = path.ends_with("src/signals.rs") || path.ends_with("tidy.rs");
        assert!(may || !is_direct, "{}", path.display());
    }
}

/// Windows and macOS ignore case, and Git for Windows makes no symbolic links.
#[test]
fn a_clone_has_the_same_files_on_every_system() {
    assert!(read(&repository().join(".gitattributes")).contains("\n* -text\n"));
    let mut seen = std::collections::BTreeSet::new();
    for path in files("", "") {
        let name = path
            .strip_prefix(repository())
            .expect("inside")
            .to_string_lossy();
        let is_plain =
            !path.is_symlink() && !name.contains([':', '?', '*', '"', '<', '>', '|', '\\']);
        assert!(is_plain && seen.insert(name.to_lowercase()), "{name}");
    }
}

#[test]
fn one_module_of_a_crate_has_what_differs_between_systems() {
    let mut modules = files("", ".rs");
    modules.retain(|path| {
        let text = read(path);
        let product = text.split("#[cfg(test)]\nmod tests {").next();
        product
            .unwrap_or_default()
            .contains(concat!("target_", "os"))
    });
    let expected = [
        "cluster-tests/src/system.rs",
        "dunlin/admin/src/telemetry/process.rs",
        "dunlin/src/allocator.rs",
        "proto/runtime/src/system.rs",
        "proto/src/time.rs",
    ];
    assert_eq!(modules, expected.map(|path| repository().join(path)));
}

#[test]
fn each_layer_of_the_admin_core_uses_only_earlier_ones() {
    let layers = [
        "text", "wire", "stats", "events", "status", "console", "actions", "routes",
    ];
    for (place, layer) in layers.iter().enumerate() {
        let folder = format!("dunlin/admin/core/src/{layer}");
        let mut paths = files(&folder, ".rs");
        paths.retain(|path| {
            !path.to_string_lossy()[repository().as_os_str().len()..].contains("/tests")
        });
        paths.push(repository().join(folder + ".rs"));
        for path in paths {
            let text = read(&path);
            let product = text.split("mod tests {").next().unwrap_or_default();
            for line in product
                .lines()
                .filter(|line| !line.trim_start().starts_with("//"))
            {
                let uses = |later: &&str| line.contains(&format!("crate::{later}"));
                assert!(
                    !layers[place + 1..].iter().any(uses),
                    "{}: {line}",
                    path.display()
                );
            }
        }
    }
}
