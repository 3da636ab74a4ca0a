//! The remedy for a mistake on the command line.

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Arg, Command, Error};
use dunlin_config::advice::LOG_LEVEL;

/// Puts a known remedy in the place of clap's guess, and never suggests a hidden command.
pub(crate) fn add_remedy(dunlin: &Command, line: &[OsString], error: &mut Error) {
    let command = chosen(dunlin, line);
    let similar = error.remove(ContextKind::SuggestedSubcommand);
    if let Some(remedy) = remedy(command, error) {
        error.remove(ContextKind::SuggestedArg);
        let tips = ContextValue::StyledStrs(vec![remedy.into()]);
        error.insert(ContextKind::Suggested, tips);
    } else if let Some(ContextValue::Strings(mut names)) = similar {
        names.retain(|name| {
            !command
                .find_subcommand(name)
                .is_some_and(Command::is_hide_set)
        });
        if !names.is_empty() {
            error.insert(
                ContextKind::SuggestedSubcommand,
                ContextValue::Strings(names),
            );
        }
    }
}

fn remedy(command: &Command, error: &Error) -> Option<&'static str> {
    if let Some(ContextValue::String(name)) = error.get(ContextKind::InvalidSubcommand) {
        return match (command.get_name(), name.as_str()) {
            ("dunlin", "start" | "run" | "serve") => {
                Some("`dunlin dev` is for development, and `dunlin server` for production")
            }
            ("dunlin", "ban" | "block") => Some("use `dunlin revoke USER --block 24h`"),
            ("dunlin", "kick") => Some("use `dunlin disconnect USER`"),
            ("dunlin", "genconfig") | ("config", "init") => Some("use `dunlin init`"),
            _ => None,
        };
    }
    let has = |long| flag(command, long).is_some();
    let invalid = invalid_argument(error)?;
    let is_address = ["--port", "-p", "--host", "--address", "--bind"].contains(&invalid);
    let is_level = ["--log", "--log-level", "--verbose", "-v", "--debug"].contains(&invalid);
    let is_further_word = error.kind() == ErrorKind::UnknownArgument && !invalid.starts_with('-');
    let is_file =
        ["--config", "-c", "--file", "-f"].contains(&invalid) || invalid.ends_with(".toml");
    Some(match command.get_name() {
        _ if is_address && has("--listen") => "the address for clients is `--listen IP:PORT`",
        _ if is_address && has("--quic") => "the address for other nodes is `--quic IP:PORT`",
        _ if is_address && has("--url") => "name the server with `--url http://HOST:PORT`",
        _ if is_address && has("--admin") => "name the admin address with `--admin HOST:PORT`",
        _ if is_level && has("--log") => LOG_LEVEL,
        _ if is_file && has("--config") => "name the file with `--config FILE`",
        _ if is_file && has("--url") => {
            "this command reads no file; give it `--url` and `--app ID:KEY:SECRET`, or DUNLIN_URL and DUNLIN_APP"
        }
        "pub" if is_further_word => "put a message with spaces in quotes",
        _ => return None,
    })
}

/// The environment variable that contains an invalid value, unless the value comes from a flag.
pub(crate) fn variable(dunlin: &Command, line: &[OsString], error: &Error) -> Option<String> {
    let invalid = invalid_argument(error)?;
    let is_given = |word: &OsString| word.to_string_lossy().starts_with(invalid);
    let name = flag(chosen(dunlin, line), invalid)?.get_env()?;
    (!line.iter().any(is_given) && std::env::var_os(name).is_some())
        .then(|| name.to_string_lossy().into_owned())
}

/// The innermost command that a command line names.
fn chosen<'a>(dunlin: &'a Command, line: &[OsString]) -> &'a Command {
    let words = line.iter().skip(1);
    words.fold(dunlin, |command, word| {
        command.find_subcommand(word).unwrap_or(command)
    })
}

fn flag<'a>(command: &'a Command, written: &str) -> Option<&'a Arg> {
    let long = written.strip_prefix("--")?;
    let mut arguments = command.get_arguments();
    arguments.find(|argument| argument.get_long() == Some(long))
}

/// The argument that an error is about, without its value.
fn invalid_argument(error: &Error) -> Option<&str> {
    match error.get(ContextKind::InvalidArg)? {
        ContextValue::String(shown) => shown.split([' ', '=', '[']).next(),
        _ => None,
    }
}
