//! Flags, texts and durations as Centrifugo reads them.

use std::collections::BTreeMap;

use serde_json::Value;

use super::Version;

/// The flags of a command, by their long names.
pub(super) fn flags(command: &[String], version: Version) -> BTreeMap<String, Value> {
    let mut words = command.iter().peekable();
    let mut flags = BTreeMap::new();
    while let Some(word) = words.find(|word| word.starts_with('-')) {
        let (name, value) = word.split_once('=').unwrap_or_else(|| {
            let value = words.next_if(|word| !word.starts_with('-'));
            (word, value.map_or("true", String::as_str))
        });
        let long = match name {
            "-c" | "--config" => continue,
            "-a" => version.spell("http_server.address"),
            "-p" => version.spell("http_server.port"),
            "-e" => version.spell("engine.type"),
            "-n" => version.spell("node.name"),
            _ => None,
        };
        flags.insert(
            long.map_or(name.into(), |long| format!("--{long}")),
            value.into(),
        );
    }
    flags
}

/// A text, or a whole number as one. Other values have lost their spelling.
pub(super) fn exact_text(value: &Value) -> Option<String> {
    let number = || value.as_i64().map(|number| number.to_string());
    value.as_str().map(Into::into).or_else(number)
}

/// Parses a duration of Go.
pub(super) fn milliseconds(mut rest: &str) -> Option<u64> {
    let is_numeral = |letter: char| letter.is_ascii_digit() || letter == '.';
    let mut sum = 0.0;
    while !["", "0"].contains(&rest) {
        let (number, after) = rest.split_at(rest.find(|letter| !is_numeral(letter))?);
        let (unit, after) = after.split_at(after.find(is_numeral).unwrap_or(after.len()));
        let unit_ms = match unit {
            "ns" => 1e-6,
            "us" | "µs" => 1e-3,
            "ms" => 1.0,
            "s" => 1e3,
            "m" => 60e3,
            "h" => 3_600e3,
            _ => return None,
        };
        sum += number.parse::<f64>().ok()? * unit_ms;
        rest = after;
    }
    Some(sum.round() as u64)
}

/// Whether a text is wholly `$UPPER_CASE`. Centrifugo does not expand it.
pub(super) fn is_reference(text: &str) -> bool {
    let name = text.trim().strip_prefix('$').unwrap_or_default();
    name.starts_with(|first: char| first.is_ascii_uppercase() || first == '_')
        && name
            .bytes()
            .all(|byte| matches!(byte, b'A'..=b'Z' | b'0'..=b'9' | b'_'))
}

/// Whether a secret is probably a note that something else replaces.
pub(super) fn is_placeholder(secret: &str) -> bool {
    const STARTS: [&str; 9] = [
        "overrid",
        "overwrit",
        "placeholder",
        "change",
        "replace",
        "example",
        "dummy",
        "inject",
        "xxxx",
    ];
    const WORDS: [&str; 8] = [
        "env",
        "environment",
        "your",
        "here",
        "todo",
        "unset",
        "none",
        "null",
    ];
    let is_wrapped = ["<>", "[]", "{}", "%%", "__", "$)"]
        .iter()
        .any(|ends| secret.starts_with(&ends[..1]) && secret.ends_with(&ends[1..]));
    let lower = secret.to_lowercase();
    let mut words = lower.split(|letter: char| !letter.is_ascii_alphanumeric());
    is_wrapped
        || secret.starts_with('$') && is_reference(&secret.to_uppercase())
        || secret.starts_with("CENTRIFUGO_")
        || words
            .any(|word| WORDS.contains(&word) || STARTS.iter().any(|start| word.starts_with(start)))
}
