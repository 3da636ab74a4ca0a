//! A table without its types: what the help, the reference page and the advice about a mistake need.

use clap::Arg;
use serde_json::Value;

use super::Scope;

pub(crate) struct Layout {
    /// For keys at the top of the file, this is their heading.
    pub(crate) about: String,
    pub(crate) keys: Vec<Description>,
}

pub(crate) struct Description {
    pub(crate) name: &'static str,
    pub(crate) scope: Scope,
    pub(crate) may_be_empty: bool,
    /// An empty line separates its paragraphs.
    pub(crate) help: String,
    /// `None`: the key is required.
    pub(crate) default: Option<Value>,
    pub(crate) flag: Arg,
}

impl Layout {
    pub(crate) fn new(about: &[&str], keys: Vec<Description>) -> Self {
        let about = help(about, None);
        Self { about, keys }
    }

    pub(crate) fn heading(&self) -> &str {
        self.about.trim_end_matches('.')
    }

    pub(crate) fn in_file(&self) -> impl Iterator<Item = &Description> {
        self.keys.iter().filter(|key| key.scope.is_in_file())
    }
}

/// Joins the lines of a doc comment, and adds the range.
pub(super) fn help(lines: &[&str], range: Option<String>) -> String {
    let lines = Vec::from_iter(lines.iter().map(|line| line.trim()));
    let paragraphs = lines.split(|line| line.is_empty()).map(|all| all.join(" "));
    let text = Vec::from_iter(paragraphs).join("\n\n");
    match range {
        Some(range) if text.contains("{range}") => text.replace("{range}", &range),
        Some(range) => format!("{text} Range: {range}."),
        None => text,
    }
}

impl Description {
    /// Gives the flag its name, its variable and its help, and lets `finish` do the rest.
    pub(super) fn with_flag(mut self, finish: impl FnOnce(Arg) -> Arg) -> Self {
        let (first, rest) = self.help.split_once("\n\n").unzip();
        let first = first.unwrap_or(&self.help).trim_end_matches('.');
        let first = match &self.default {
            Some(Value::String(text)) if !text.is_empty() => format!("{first} [default: {text}]"),
            Some(value @ (Value::Bool(_) | Value::Number(_))) => {
                format!("{first} [default: {value}]")
            }
            _ => first.to_owned(),
        };
        if let Some(rest) = rest {
            self.flag = self.flag.long_help(format!("{first}.\n\n{rest}"));
        }
        let variable = format!("DUNLIN_{}", self.name.to_ascii_uppercase());
        let flag = self.flag.long(self.name.replace('_', "-")).env(variable);
        self.flag = finish(flag.help(first));
        self
    }
}
