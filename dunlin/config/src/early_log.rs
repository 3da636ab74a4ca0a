//! Finds the log format of a server before its configuration is read, so that errors in the
//! command line and in the file have that format too.

use std::path::Path;

use super::environment;
use super::file::read_text;
use super::values::clean;

const SERVERS: [&str; 5] = ["dev", "server", "mastodon", "gateway", "node"];

/// Whether this process is a server with `log = "json"`. `arguments` begins with the command.
pub fn is_json(arguments: &[String]) -> bool {
    if !arguments
        .first()
        .is_some_and(|command| SERVERS.contains(&command.as_str()))
    {
        return false;
    }
    let setting = |name, variable| flag(arguments, name).or_else(|| environment::text(variable));
    let of_file = || {
        let path = setting("--config", "DUNLIN_CONFIG")?;
        // A pipe can be read only once.
        let path = Some(Path::new(&path)).filter(|path| path.is_file())?;
        key(&read_text(path).ok()?)
    };
    let format = setting("--log", "DUNLIN_LOG").or_else(of_file);
    format.is_some_and(|format| format.eq_ignore_ascii_case("json"))
}

fn flag(arguments: &[String], name: &str) -> Option<String> {
    let value = arguments.iter().enumerate().find_map(|(at, argument)| {
        match argument.strip_prefix(name)? {
            "" => arguments.get(at + 1).map(String::as_str),
            rest => rest.strip_prefix('='),
        }
    });
    value.map(|value| clean(value).to_owned())
}

/// Reads lines, because the file may not be valid TOML.
fn key(text: &str) -> Option<String> {
    text.lines().find_map(|line| {
        let (name, value) = line.split('#').next()?.split_once('=')?;
        (clean(name) == "log").then(|| clean(value).to_owned())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_format_is_found_beside_errors() {
        let of = |line: &str| is_json(&line.split(' ').map(String::from).collect::<Vec<_>>());
        assert!(of("node --no-flag --log JSON") && of("gateway --logs=text --log=json"));
        assert!(!of("node --log text") && !of("status --log json"));
        let file = "# log = 'text'\nbroken = [\n\"log\" = 'json' # why\n";
        assert_eq!(key(file).as_deref(), Some("json"));
    }
}
