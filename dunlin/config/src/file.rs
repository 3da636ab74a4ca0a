//! The configuration file. All commands use the same format, so that one file can
//! configure a gateway and a node. A command ignores the keys of other commands, but an
//! unknown key or an invalid value is an error with its line.

use std::collections::{BTreeMap, HashSet};
use std::path::Path;

use config_core::import::Verdict;
use config_core::memory::Limit;
use proto::app::App;
use proto::namespace::Key;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde::ser::SerializeMap;
use serde::{Deserialize, Serialize, Serializer};
use toml::Spanned;
use toml::de::{DeTable, DeValue};

use super::app::AppConfig;
use super::{advice, indirect, values};
use crate::exit::{Exit, Failure};
use crate::key::{Command, Table, reading};
use crate::keys::{Sections, TopLevel, namespaces};

/// All keys of a configuration file, whichever command uses them.
#[derive(Debug, Clone)]
pub struct File {
    pub(crate) keys: TopLevel,
    pub(crate) sections: Sections,
    /// Only the keys of this command are printed.
    pub(crate) command: Command,
    /// The top-level keys that the file, a flag or a variable sets, if only to their defaults.
    pub(crate) stated: HashSet<String>,
    /// What has become of the variables of another server.
    pub foreign: BTreeMap<String, (Verdict, String)>,
    /// Whether a flag or a variable has replaced apps of the file.
    pub are_apps_replaced: bool,
    /// Whether `--client-events` is set, and no app has got it.
    pub are_client_events_ignored: bool,
    /// The memory limit of the process, from which defaults are derived. `None`: it is unknown.
    pub(crate) memory_limit: Option<Limit>,
}

impl Serialize for File {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let mut map = to.serialize_map(None)?;
        self.keys.write(self.command, &mut map)?;
        self.sections.write(self.command, &mut map)?;
        map.end()
    }
}

/// The names of the keys in each entry of `[[namespaces]]`.
#[derive(Default, Deserialize)]
#[serde(default)]
struct WrittenKeys {
    namespaces: Vec<BTreeMap<String, IgnoredAny>>,
}

/// A text on the invalid line, and the message.
pub(crate) type Contradiction = (String, String);

/// Reads a text file in any Unicode encoding.
pub fn read_text(path: &Path) -> Result<String, String> {
    let bytes = runtime::permissions::read(path).map_err(|error| error.to_string())?;
    let text = proto::text::decode(&bytes).map_err(|error| error.to_string())?;
    Ok(text.into_owned())
}

/// The apps of a configuration file.
pub fn apps(path: &Path) -> Result<Vec<App>, Failure> {
    let file = File::read(Some(path), &|key| key == "apps")?;
    Ok(file.sections.apps.iter().map(AppConfig::app).collect())
}

impl File {
    /// Reads a file. Without a path, all keys are unset.
    pub(super) fn read(
        path: Option<&Path>,
        is_used: &dyn Fn(&str) -> bool,
    ) -> Result<Self, Failure> {
        let shown = path.unwrap_or(Path::new("")).display();
        let text = path.map(read_text).transpose().map_err(|error| {
            Exit::Config.because(format!(
                "could not read the configuration file {shown}: {error}"
            ))
        })?;
        let text = text.unwrap_or_default();
        Self::parse_for(&text, is_used).map_err(|Problem { line, message }| {
            Exit::Config.because(match line {
                _ if text.trim_start().starts_with('{') => format!(
                    "{shown}:1: expected TOML, not JSON; `dunlin import` converts the files of \
                     other servers"
                ),
                Some(line) => format!("{shown}:{line}: {message}"),
                None => format!("{shown}: {message}"),
            })
        })
    }

    pub(super) fn parse(text: &str) -> Result<Self, Problem> {
        Self::parse_for(text, &|_| true)
    }

    /// `is_used`: whether the command uses a top-level key, and so needs its secrets.
    pub(super) fn parse_for(text: &str, is_used: &dyn Fn(&str) -> bool) -> Result<Self, Problem> {
        let mut table = DeTable::parse(text).map_err(|error| syntax_problem(text, &error))?;
        let secrets = indirect::resolve(table.get_mut(), is_used);
        let secrets = secrets.map_err(|(at, message)| Problem {
            line: Some(line_of(text, at)),
            message,
        })?;
        let mut reader = Reader {
            text,
            table: &table,
            problems: Vec::from_iter(unknown_key(text, table.get_ref())),
        };
        let stated = table
            .get_ref()
            .iter()
            .filter(|(_, value)| is_set(value.get_ref()));
        let mut file = Self {
            keys: TopLevel::read(&mut reader),
            sections: reader.subject(),
            command: Command::default(),
            stated: HashSet::from_iter(stated.map(|(name, _)| name.get_ref().to_string())),
            memory_limit: None,
            foreign: BTreeMap::new(),
            are_apps_replaced: false,
            are_client_events_ignored: false,
        };
        // Each subject reports its first problem.
        if let Some(first) = reader
            .problems
            .into_iter()
            .min_by_key(|problem| problem.line)
        {
            return Err(first);
        }
        let written = WrittenKeys::deserialize(toml::de::Deserializer::from(table.clone()));
        let written = written.unwrap_or_default();
        for (entry, names) in file.sections.namespaces.iter_mut().zip(written.namespaces) {
            let keys = Key::ALL.into_iter();
            entry.written = keys.filter(|key| names.contains_key(key.name())).collect();
        }
        let contradiction = |(needle, message): Contradiction| Problem {
            line: line_of_key(text, table.get_ref(), &message)
                .or_else(|| find_line(text, &needle))
                .or_else(|| find_line(text, &needle.replace(" = ", "=").replace(" =", "="))),
            message,
        };
        let written = format!("{text}\n{}", secrets.join("\n"));
        file.check_numerals(&written).map_err(contradiction)?;
        file.check().map_err(contradiction)?;
        Ok(file)
    }

    /// Checks what concerns several keys, also if the command does not use them.
    pub(super) fn check(&self) -> Result<(), Contradiction> {
        self.check_apps()?;
        namespaces::check(&self.sections.namespaces, &self.sections.apps)
    }

    /// Refuses numbers such as 0x10 or 1_000 as texts, because TOML changes them.
    fn check_numerals(&self, text: &str) -> Result<(), Contradiction> {
        let numerals: HashSet<&str> = text.split(|c: char| !c.is_ascii_digit()).collect();
        // The set spares a search of the whole text for each app.
        let is_written = |value: &str| numerals.contains(value) || text.contains(value);
        for (i, app) in self.sections.apps.iter().enumerate() {
            let values = [app.id.as_str(), &app.key, app.secret.expose()];
            for (name, value) in ["id", "key", "secret"].into_iter().zip(values) {
                if value.bytes().all(|byte| byte.is_ascii_digit()) && !is_written(value) {
                    let message = format!("apps[{i}].{name}: expected a text in quotes");
                    return Err((format!("{name} ="), message));
                }
            }
        }
        Ok(())
    }

    fn check_apps(&self) -> Result<(), Contradiction> {
        let (mut ids, mut keys) = (HashSet::new(), HashSet::new());
        let mut are_bare_paths_taken = false;
        for (i, app) in self.sections.apps.iter().enumerate() {
            let at = format!("apps[{i}]");
            if !ids.insert(&app.id) {
                let id = app.id.as_str();
                let message = format!("{at}.id: another app already has the id {id:?}");
                return Err((id.to_owned(), message));
            }
            if !keys.insert(&app.key) {
                let message = format!("{at}.key: another app already has this key");
                return Err((app.key.clone(), message));
            }
            if let Some(key) = app.key_for_bare_paths()
                && std::mem::replace(&mut are_bare_paths_taken, true)
            {
                let message = format!("{at}.{key}: another app already has them");
                return Err(("bare_paths".into(), message));
            }
            app.check()
                .map_err(|(needle, message)| (needle, format!("{at}.{message}")))?;
        }
        Ok(())
    }
}

fn problem(text: &str, error: &toml::de::Error) -> Problem {
    Problem {
        line: error.span().map(|span| line_of(text, span.start)),
        message: first_line(error.message()),
    }
}

fn syntax_problem(text: &str, error: &toml::de::Error) -> Problem {
    let mut problem = problem(text, error);
    let line = problem.line.and_then(|line| text.lines().nth(line - 1));
    if let Some(pasted) = line.and_then(pasted_character) {
        problem.message = format!("{pasted} in this line; type it again");
    } else if problem.message.contains("leading zero") {
        problem.message = "a number cannot begin with 0; put a text in quotes".into();
    }
    problem
}

/// The first key that no command has.
fn unknown_key(text: &str, table: &DeTable<'_>) -> Option<Problem> {
    let known = advice::top_level_keys();
    let keys = table
        .keys()
        .filter(|key| !known.contains(&&**key.get_ref()));
    let key = keys.min_by_key(|key| key.span().start)?;
    let advice = advice::about_unknown_key(key.get_ref(), &known);
    Some(Problem {
        line: Some(line_of(text, key.span().start)),
        message: format!("unknown key `{}`; {advice}", key.get_ref()),
    })
}

fn is_set(value: &DeValue<'_>) -> bool {
    value
        .as_str()
        .is_none_or(|text| !values::trim(text).is_empty())
}

/// Reads the top of a file, one subject at a time.
pub(crate) struct Reader<'a> {
    text: &'a str,
    table: &'a Spanned<DeTable<'a>>,
    problems: Vec<Problem>,
}

impl Reader<'_> {
    pub(crate) fn subject<T: Table + DeserializeOwned>(&mut self) -> T {
        let layout = T::layout();
        let own = self.table.get_ref().iter().filter(|(name, value)| {
            let key = layout.in_file().find(|key| key.name == name.get_ref());
            key.is_some_and(|key| !key.may_be_empty || is_set(value.get_ref()))
        });
        let own = own.map(|(name, value)| (name.clone(), value.clone()));
        let own = Spanned::new(self.table.span(), DeTable::from_iter(own));
        serde_path_to_error::deserialize(toml::de::Deserializer::from(own)).unwrap_or_else(
            |error| {
                let key = error.path().to_string();
                let Problem { line, message } = problem(self.text, error.inner());
                let message = format!("{key}: {}", advice::reword(&key, &message));
                self.problems.push(Problem { line, message });
                reading::defaults()
            },
        )
    }
}

/// Why a file was refused.
#[derive(Debug)]
pub(super) struct Problem {
    pub(super) line: Option<usize>,
    pub(super) message: String,
}

/// Finds characters that word processors and web pages use instead of quotes and spaces.
fn pasted_character(line: &str) -> Option<&'static str> {
    if line.contains(['\u{201c}', '\u{201d}', '\u{201e}', '\u{2018}', '\u{2019}']) {
        Some("typographic quotes")
    } else {
        line.contains('\u{a0}').then_some("a no-break space")
    }
}

/// Only the first line of a parser message, because the rest can contain the line of the
/// file with a secret.
fn first_line(message: &str) -> String {
    message.lines().next().unwrap_or_default().to_owned()
}

fn line_of(text: &str, at: usize) -> usize {
    text.as_bytes()
        .iter()
        .take(at)
        .filter(|byte| **byte == b'\n')
        .count()
        + 1
}

/// The line of the key with whose path a message begins, such as `apps[0].issuers[1].user`.
fn line_of_key(text: &str, table: &DeTable<'_>, message: &str) -> Option<usize> {
    let (path, _) = message
        .split_once(": ")
        .filter(|(path, _)| !path.ends_with(']'))?;
    let mut parts = path.split(['.', '[', ']']).filter(|part| !part.is_empty());
    let first = table.get(parts.next()?)?;
    let value = parts.try_fold(first, |value, part| match value.get_ref() {
        DeValue::Array(items) => items.get(part.parse::<usize>().ok()?),
        other => other.as_table()?.get(part),
    })?;
    Some(line_of(text, value.span().start))
}

/// The last line with a text, because the second of two equal values is the error.
fn find_line(text: &str, needle: &str) -> Option<usize> {
    text.rfind(needle).map(|at| line_of(text, at))
}
