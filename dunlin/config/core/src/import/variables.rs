//! Finds variables in the files that set them: `.env`, Compose files, Dockerfiles, shell scripts,
//! systemd units, and the `env` of Kubernetes. Each variable has to be on one line.

use std::collections::BTreeMap;

/// The variables of a file. `${NAME}` is looked up in earlier lines, and then in `outer`.
pub fn read(text: &str, outer: &BTreeMap<String, String>) -> BTreeMap<String, String> {
    let (mut found, mut named) = (BTreeMap::new(), None);
    for line in text.split(['\n', '\r']) {
        let mut line = line.trim().trim_end_matches('\\').trim_end();
        for start in [
            "- ",
            "export ",
            "ENV ",
            "set ",
            "-e ",
            "--env ",
            "Environment=",
        ] {
            line = line.strip_prefix(start).map_or(line, str::trim_start);
        }
        let line = if line.starts_with(['"', '\'']) {
            unquote(line)
        } else {
            line.to_owned()
        };
        let Some((name, value)) = line.split_once(['=', ':']) else {
            continue;
        };
        let value = expand(&unquote(value.trim()), |name| {
            found.get(name).or(outer.get(name))
        });
        let name = match name.trim() {
            "name" => {
                named = Some(value);
                continue;
            }
            "value" => named.take().unwrap_or_default(),
            name => name.to_owned(),
        };
        if !name.is_empty()
            && name
                .bytes()
                .all(|it| matches!(it, b'A'..=b'Z' | b'0'..=b'9' | b'_'))
        {
            found.insert(name, value);
        }
    }
    found
}

/// A value without its quotes, or without the comment after it.
fn unquote(value: &str) -> String {
    for (open, close) in [('"', '"'), ('\'', '\''), ('“', '”'), ('‘', '’')] {
        let Some(inner) = value.strip_prefix(open) else {
            continue;
        };
        let is_end = |(at, _): &(usize, &str)| {
            let rest = inner[at + close.len_utf8()..].trim_start();
            rest.is_empty() || rest.starts_with('#')
        };
        if let Some((end, _)) = inner.match_indices(close).find(is_end) {
            let inner = &inner[..end];
            return if open == '"' {
                inner.replace("\\\"", "\"")
            } else {
                inner.to_owned()
            };
        }
    }
    let is_comment = |(at, _): &(usize, &str)| value[..*at].ends_with(char::is_whitespace);
    value[..value
        .match_indices('#')
        .find(is_comment)
        .map_or(value.len(), |(at, _)| at)]
        .trim_end()
        .to_owned()
}

/// Replaces `${NAME}` and `${NAME:-default}`. One without a value stays.
pub fn expand<'a>(text: &str, lookup: impl Fn(&str) -> Option<&'a String>) -> String {
    let (mut done, mut rest) = (String::new(), text);
    while let Some((before, after)) = rest.split_once("${")
        && let Some((inner, after)) = after.split_once('}')
    {
        let (name, how) = inner.split_at(inner.find([':', '-', '?']).unwrap_or(inner.len()));
        let default = how.trim_start_matches(':').strip_prefix('-');
        let value = lookup(name)
            .map(String::as_str)
            .filter(|it| !it.is_empty())
            .or(default);
        done += before;
        done += &value.map_or_else(|| format!("${{{inner}}}"), str::to_owned);
        rest = after;
    }
    done + rest
}
