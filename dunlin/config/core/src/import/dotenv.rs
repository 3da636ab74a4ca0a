//! Reads a `.env` file as the npm package `dotenv` does, which Mastodon and Soketi use.
//!
//! The package has no specification, and the crates for such files follow other rules: they
//! replace `$NAME` and refuse lines that the package skips. A test compares both readers.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use regex::Regex;

/// JavaScript's white space includes the byte-order mark, and not U+0085.
const SPACE: &str = r"[[\s\x{feff}]--\x{85}]";
const QUOTES: [char; 3] = ['\'', '"', '`'];

static ASSIGNMENT: LazyLock<Regex> = LazyLock::new(|| {
    let quoted = QUOTES.map(|quote| format!(r"{SPACE}*{quote}(?:\\{quote}|[^{quote}])*{quote}"));
    let name = format!("(?:export{SPACE}+)?([0-9A-Za-z_.-]+)");
    let separator = format!("(?:{SPACE}*={SPACE}*?|:{SPACE}+?)");
    let value = format!(r"({}|[^#\n]+)?", quoted.join("|"));
    let pattern = format!("(?m)^{SPACE}*{name}{separator}{value}{SPACE}*(?:#.*)?$");
    Regex::new(&pattern).expect("the pattern is valid")
});

static QUOTED: LazyLock<Regex> = LazyLock::new(|| {
    let kinds = QUOTES.map(|quote| format!("^{quote}(.*){quote}$"));
    Regex::new(&format!("(?ms){}", kinds.join("|"))).expect("the pattern is valid")
});

/// The variables of a file. Of two values for a name, the later one counts.
pub fn read(text: &str) -> BTreeMap<String, String> {
    let is_space =
        |letter: char| letter == '\u{feff}' || letter.is_whitespace() && letter != '\u{85}';
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    let variable = |found: regex::Captures| {
        let written = found.get(2).map_or("", |group| group.as_str());
        let written = written.trim_matches(is_space);
        let mut value = QUOTED.replace_all(written, "$1$2$3").into_owned();
        if written.starts_with('"') {
            value = value.replace("\\n", "\n").replace("\\r", "\r");
        }
        (found[1].to_owned(), value)
    };
    ASSIGNMENT.captures_iter(&text).map(variable).collect()
}
