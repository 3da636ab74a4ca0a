//! Values of variables, and references to them such as `${NAME:-default}`.
//!
//! A value can be unknown, for example the output of a command. It is then a text that contains
//! the reason between two NUL characters, which no variable can contain. So whatever is built from
//! an unknown value is unknown too, and only a value that Dunlin needs fails the import.

use std::collections::BTreeMap;

use super::credentials::is_known_default;

pub(super) type Values = BTreeMap<String, String>;

const UNKNOWN: &str = "\0unknown:";
const NESTING_MAX: usize = 16;
/// Linux allows no longer variable. It also ends values that double in each line.
const VALUE_BYTES_MAX: usize = 128 * 1_024;

/// An unknown value. The reason must not contain a value.
pub(super) fn unknown(why: impl AsRef<str>) -> String {
    format!("{UNKNOWN}{}\0", why.as_ref())
}

pub(super) fn why_unknown(value: &str) -> Option<&str> {
    value.split_once(UNKNOWN)?.1.split('\0').next()
}

/// The length of the name at the beginning of a text.
pub(super) fn name_length(text: &str) -> usize {
    if text.starts_with(|letter: char| letter.is_ascii_digit()) {
        return 0;
    }
    text.find(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_')
        .unwrap_or(text.len())
}

pub(super) fn is_name(text: &str) -> bool {
    !text.is_empty() && name_length(text) == text.len()
}

/// The name and the value of `NAME=value`.
pub(super) fn assignment(word: &str) -> Option<(String, String)> {
    let (name, value) = word.split_once('=').filter(|(name, _)| is_name(name))?;
    Some((name.into(), value.into()))
}

/// Joins the values of places of which none takes precedence. Where they differ, the value is unknown.
pub(super) fn merge(places: impl IntoIterator<Item = (String, Values)>) -> Values {
    let mut all = BTreeMap::<String, (String, String)>::new();
    for (place, values) in places {
        for (name, value) in values {
            let (first, known) = all.entry(name).or_insert((place.clone(), value.clone()));
            if *known != value && why_unknown(known).is_none() {
                *known = match why_unknown(&value) {
                    Some(_) => value,
                    None => unknown(format!("it has different values in {first} and in {place}")),
                };
            }
        }
    }
    let values = all.into_iter().map(|(name, (_, value))| (name, value));
    values.collect()
}

/// The length of a text up to the bracket that closes one before it.
pub(super) fn closing(text: &str, open: char, close: char) -> Option<usize> {
    let mut depth = 1;
    text.find(|letter| {
        depth += i32::from(letter == open) - i32::from(letter == close);
        depth == 0
    })
}

/// What `$` means. `${NAME}` is a reference in each syntax.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Syntax {
    Braces,
    /// Also `$NAME`.
    Dockerfile,
    /// Also `$NAME`, and `$$` for a dollar sign.
    Compose,
    /// Also `$NAME`, commands and parameters.
    Shell,
}

/// The variables to which a file can refer.
#[derive(Clone, Default)]
pub(super) struct Scope {
    pub values: Values,
    /// Without a file of variables, a missing name may only mean that its file was forgotten.
    pub has_env_file: bool,
}

impl Scope {
    /// This scope with values that take precedence.
    pub(super) fn with(&self, values: &Values) -> Self {
        let mut scope = self.clone();
        scope.values.extend(values.clone());
        scope
    }

    pub(super) fn get(&self, name: &str) -> String {
        let missing = || unknown(format!("it refers to {name}, which is not set"));
        self.values.get(name).cloned().unwrap_or_else(missing)
    }

    /// Replaces all references in a text.
    pub(super) fn expand(&self, text: &str, syntax: Syntax) -> String {
        self.expand_nested(text, syntax, 0)
    }

    /// The value of the reference at the beginning of `rest`, which follows a `$`. Consumes it.
    pub(super) fn reference(&self, rest: &mut &str, syntax: Syntax) -> String {
        self.reference_nested(rest, syntax, 0)
    }

    /// For formats without references: a value that is just `${NAME}` was left for a tool such as `envsubst`.
    pub(super) fn fill_placeholder(&self, value: &str) -> String {
        match value.strip_prefix("${") {
            Some(rest) if closing(rest, '{', '}').is_some_and(|at| at + 1 == rest.len()) => {
                self.expand(value, Syntax::Braces)
            }
            _ => value.into(),
        }
    }

    fn expand_nested(&self, mut text: &str, syntax: Syntax, depth: usize) -> String {
        let mut done = String::new();
        while let Some((before, after)) = text.split_once('$') {
            text = after;
            done += before;
            done += &self.reference_nested(&mut text, syntax, depth);
        }
        done + text
    }

    fn reference_nested(&self, rest: &mut &str, syntax: Syntax, depth: usize) -> String {
        let text = *rest;
        let name = &text[..name_length(text)];
        let (length, value) = match (text.chars().next(), syntax) {
            (Some('{'), _) => match closing(&text[1..], '{', '}') {
                Some(end) if depth < NESTING_MAX => {
                    (end + 2, self.braces(&text[1..=end], syntax, depth))
                }
                _ => (text.len(), unknown("it has an invalid ${…}")),
            },
            (_, Syntax::Braces) => (0, "$".into()),
            _ if !name.is_empty() => (name.len(), self.get(name)),
            (Some('$'), Syntax::Compose) => (1, "$".into()),
            (Some('('), Syntax::Shell) => (
                closing(&text[1..], '(', ')').map_or(text.len(), |end| end + 2),
                unknown("it is the output of a command"),
            ),
            (Some('0'..='9' | '@' | '*' | '#' | '?' | '$' | '!'), Syntax::Shell) => {
                (1, unknown("it is a parameter of the script"))
            }
            _ => (0, "$".into()),
        };
        *rest = &text[length..];
        if value.len() > VALUE_BYTES_MAX {
            return unknown("it is too long");
        }
        value
    }

    fn braces(&self, inner: &str, syntax: Syntax, depth: usize) -> String {
        let (name, operation) = inner.split_at(name_length(inner));
        if name.is_empty() {
            return unknown("it has a ${…} without the name of a variable");
        }
        if operation.is_empty() {
            return self.get(name);
        }
        let value = self.values.get(name);
        if let Some(value) = value.filter(|value| why_unknown(value).is_some()) {
            return value.clone();
        }
        let (value, operation) = match operation.strip_prefix(':') {
            Some(operation) => (value.filter(|value| !value.is_empty()), operation),
            None => (value, operation),
        };
        let (operator, word) = operation.split_at_checked(1).unwrap_or_default();
        let word = || match syntax {
            Syntax::Shell | Syntax::Dockerfile if word.contains(['\\', '`', '\'']) => {
                unknown(format!("the default of {name} has quotes or escapes"))
            }
            Syntax::Shell | Syntax::Dockerfile => {
                self.expand_nested(&word.replace('"', ""), syntax, depth + 1)
            }
            _ => self.expand_nested(word, syntax, depth + 1),
        };
        match (operator, value) {
            ("-" | "=" | "?", Some(value)) => value.clone(),
            ("-" | "=", None) => match word() {
                default if is_known_default(&default) && !self.has_env_file => unknown(format!(
                    "{name} is not set, no .env file was found, and its default is known to everybody"
                )),
                default => default,
            },
            ("?", None) => unknown(format!("it requires {name}, which is not set")),
            ("+", Some(_)) => word(),
            ("+", None) => String::new(),
            _ => unknown(format!("it changes {name} in a way that is not supported")),
        }
    }
}
