//! Compares the reader of `.env` files with the npm package that Mastodon and Soketi use.

use std::collections::BTreeMap;
use std::io::Write;
use std::process::{Command, Stdio};

use config_core::import::dotenv;

const FILES: usize = 5_000;
const STARTS: [&str; 8] = [
    "A=",
    "b.c-1 = ",
    "export C=",
    "\tD: ",
    "E:",
    "# F=",
    "G",
    "",
];
const PIECES: [&str; 24] = [
    "word", "é", " ", "\t", "\u{a0}", "\u{feff}", "\u{85}", "'", "'", "\"", "\"", "`", "\\", "\\n",
    "\\r", "#", " #", "=", ":", "$A", "${A}", "\n", "\r\n", "\r",
];

fn files() -> Vec<String> {
    let mut state = 1_u64;
    let mut below = |end: usize| {
        state = state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        (state >> 33) as usize % end
    };
    let mut files = vec![String::new(); FILES];
    for file in &mut files {
        for _ in 0..=below(4) {
            let quote = ["", "", "'", "\"", "`"][below(5)];
            *file += STARTS[below(STARTS.len())];
            *file += quote;
            for _ in 0..below(6) {
                *file += PIECES[below(PIECES.len())];
            }
            *file += quote;
            *file += ["\n", "\r\n", " # note\n", ""][below(4)];
        }
    }
    files
}

#[test]
fn env_files_mean_what_they_mean_to_dotenv() {
    let script = r#"
        const files = JSON.parse(require("node:fs").readFileSync(0, "utf8"));
        console.log(JSON.stringify(files.map((file) => require("dotenv").parse(file))));"#;
    let mut node = Command::new("node")
        .args(["--input-type=commonjs", "--eval", script])
        .current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/clients"))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("node is installed");
    let files = files();
    let input = serde_json::to_vec(&files).unwrap();
    node.stdin.take().unwrap().write_all(&input).unwrap();
    let output = node.wait_with_output().unwrap();
    let expected: Vec<BTreeMap<String, String>> =
        serde_json::from_slice(&output.stdout).expect("scripts/prerequisites has installed dotenv");
    assert!(
        expected
            .iter()
            .filter(|variables| !variables.is_empty())
            .count()
            > FILES / 2
    );
    for (file, expected) in files.iter().zip(expected) {
        assert_eq!(dotenv::read(file), expected, "{file:?}");
    }
}
