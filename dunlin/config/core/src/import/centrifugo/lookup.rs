//! Finds the value that Centrifugo has for a key: that of a flag, else of a variable, else of the
//! file. Reading a setting gives it its verdict, so a setting that nothing reads is unknown.
//!
//! An invalid value is recorded and counts as not set, so that one run reports all of them. The
//! parameter `to` names what a setting becomes in Dunlin.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use serde_json::Value;

use super::explanations::{Explanation, Outcome};
use super::syntax::{exact_text, flags, is_placeholder, is_reference, milliseconds};
use super::{Table, Version};
use crate::import::Verdict::{self, Different, NotNeeded, Taken, Unknown};
use crate::import::credentials::is_known_default;
use crate::import::settings::{ADVICE, why_unknown_in};
use crate::import::{Import, Server, Settings, boolean, flatten, text};
use crate::values;

const PREFIX: &str = "CENTRIFUGO_";
const OFF: [&str; 4] = ["0", "0s", "false", "[]"];

pub(super) struct Lookup {
    pub version: Version,
    pub import: Import,
    /// Whether a secret was read.
    pub has_secret: bool,
    /// A setting that only versions before 4 have.
    pub outdated: Option<String>,
    /// By `--flag`, `VARIABLE`, `key.in.file` or `list[name].key`.
    values: BTreeMap<String, Value>,
    /// The names that were looked up, as suggestions for unknown ones.
    known: BTreeSet<String>,
    empty_variables: BTreeSet<String>,
    errors: BTreeMap<String, String>,
}

impl Lookup {
    pub(super) fn new(settings: &Settings, version: Version) -> Self {
        let mut lookup = Self {
            version,
            import: Import::default(),
            has_secret: false,
            outdated: None,
            values: flags(&settings.command, version),
            known: BTreeSet::new(),
            empty_variables: BTreeSet::new(),
            errors: BTreeMap::new(),
        };
        lookup.insert("", &settings.file);
        for (name, value) in &settings.variables {
            let Some(own) = name.strip_prefix(PREFIX) else {
                continue;
            };
            if own.starts_with("SERVICE_")
                || own.starts_with("PORT_")
                || own == "PORT" && value.starts_with("tcp://")
            {
                lookup.import.note(name, NotNeeded, "Kubernetes sets it");
            } else if value.is_empty() {
                lookup.import.note(name, NotNeeded, "it is empty");
                lookup.empty_variables.insert(name.clone());
            } else {
                lookup.values.insert(name.clone(), value.as_str().into());
            }
        }
        lookup
    }

    fn insert(&mut self, table: &str, object: &Value) {
        for (key, value) in flatten("", object) {
            self.values
                .insert(format!("{table}{}", key.to_lowercase()), value);
        }
    }

    pub(super) fn variable(&self, key: &str) -> String {
        let key = self.version.spell(key).unwrap_or_default().to_uppercase();
        PREFIX.to_owned() + &key.replace(']', "").replace(['[', '.', '-'], "_")
    }

    /// The names under which a key is set, from the highest precedence. A final `*` matches any rest.
    fn names(&mut self, key: &str) -> Vec<String> {
        let Some(own) = self.version.spell(key) else {
            return Vec::new();
        };
        let has_variable = self.version == Version::Six || !own.contains('[');
        let variable = has_variable.then(|| self.variable(key));
        let mut names = Vec::new();
        for name in [Some(format!("--{own}")), variable, Some(own)]
            .into_iter()
            .flatten()
        {
            if let Some(start) = name.strip_suffix('*') {
                let later = self.values.range(start.to_owned()..).map(|(name, _)| name);
                names.extend(later.take_while(|name| name.starts_with(start)).cloned());
            } else if self.values.contains_key(&name) {
                names.push(name);
            } else {
                self.known.insert(name);
            }
        }
        names
    }

    /// Replaces the verdict on a setting, if it is set.
    pub(super) fn note(&mut self, key: &str, verdict: Verdict, why: &str) {
        if let [winner, others @ ..] = &self.names(key)[..] {
            self.import.note(winner, verdict, why);
            for name in others {
                self.import.note_replaced(name, winner, Server::Centrifugo);
            }
        }
    }

    /// Fails the import because of a setting.
    pub(super) fn refuse(&mut self, key: &str, why: &str) {
        let name = self
            .names(key)
            .into_iter()
            .next()
            .or(self.version.spell(key));
        self.errors
            .entry(name.unwrap_or_default())
            .or_insert(why.into());
    }

    pub(super) fn warn(&mut self, warning: &str) {
        self.import.warnings.push(warning.into());
    }

    fn read<T>(
        &mut self,
        key: &str,
        to: &str,
        expected: &str,
        parse: impl FnOnce(&Value) -> Option<T>,
    ) -> Option<T> {
        let name = self.names(key).into_iter().next()?;
        let value = self.values[&name].clone();
        if value == "" {
            self.note(key, NotNeeded, "it is empty");
            return None;
        }
        self.note(key, Taken, to);
        let variable = self.variable(key);
        if self.version == Version::Six && self.empty_variables.contains(&variable) {
            self.refuse(key, &format!("{variable} is empty, which clears some settings in Centrifugo; remove one of the two"));
        }
        if let Some(why) = why_unknown_in(&value) {
            self.refuse(key, &format!("it cannot be known: {why}. {ADVICE}"));
            return None;
        }
        let parsed = parse(&value);
        if parsed.is_none() {
            self.refuse(key, &format!("expected {expected}"));
        }
        parsed
    }

    pub(super) fn text(&mut self, key: &str, to: &str) -> Option<String> {
        self.read(key, to, "a text in quotes", exact_text)
    }

    pub(super) fn secret(&mut self, key: &str, to: &str) -> Option<String> {
        let secret = self.text(key, to)?;
        let name = self.names(key).remove(0);
        if values::trim(&secret) != secret {
            self.warn(&format!("{name} begins or ends with white space, which is removed; remove it in your application too"));
        }
        self.has_secret = true;
        let variable = self.variable(key);
        if is_reference(&secret) {
            self.refuse(key, &format!("it is the name of a variable, and no secret. Name the file that sets {variable}, or set it and add --env"));
        } else if is_known_default(&secret) {
            self.warn(&format!("{name} is a known default; replace it"));
        } else if is_placeholder(&secret) {
            self.note(
                key,
                Different,
                &format!("{to}, but it looks like a placeholder"),
            );
            self.warn(&format!("{name} looks like a placeholder; with it, everybody who has read the file has your secret. Name the file that sets {variable}, or add --env"));
        }
        Some(secret)
    }

    pub(super) fn is_on(&mut self, key: &str, to: &str) -> bool {
        // Centrifugo 5 takes these words for false in a variable, and for true in YAML.
        let is_clear = |word: &String| !["yes", "on"].contains(&word.to_lowercase().as_str());
        let parse = |value: &Value| boolean(&Some(text(value)).filter(is_clear)?);
        self.read(key, to, "true or false", parse)
            .unwrap_or_default()
    }

    /// A number, moved into the range that Dunlin allows. 0 counts as not set.
    pub(super) fn count(&mut self, key: &str, to: &str, range: RangeInclusive<u64>) -> Option<u64> {
        let parse = |value: &Value| text(value).trim_end_matches(".0").parse().ok();
        let count = self.read(key, to, "a whole number, at least 0", parse)?;
        self.fit(key, to, count, 1, range)
    }

    /// A duration in units of `unit_ms`, moved into a range. 0 counts as not set.
    pub(super) fn duration(
        &mut self,
        key: &str,
        to: &str,
        unit_ms: u64,
        range: RangeInclusive<u64>,
    ) -> Option<u64> {
        let parse = |value: &Value| milliseconds(&text(value));
        let ms = self.read(
            key,
            to,
            "a duration with a unit, such as \"300s\" or \"1h30m\"",
            parse,
        )?;
        self.fit(key, to, ms, unit_ms, range)
    }

    fn fit(
        &mut self,
        key: &str,
        to: &str,
        amount: u64,
        unit: u64,
        range: RangeInclusive<u64>,
    ) -> Option<u64> {
        if amount == 0 {
            self.note(key, NotNeeded, "0 counts as not set");
            return None;
        }
        let (least, most) = range.into_inner();
        let fitted = (amount / unit).clamp(least, most);
        if fitted * unit != amount {
            self.note(
                key,
                Different,
                &format!("{to} is a whole number from {least} to {most}"),
            );
        }
        Some(fitted)
    }

    /// A list of texts. A variable has spaces between them.
    pub(super) fn words(&mut self, key: &str, to: &str) -> Vec<String> {
        let parse = |value: &Value| match value {
            Value::Array(all) => all.iter().map(exact_text).collect(),
            _ => Some(value.as_str()?.split_whitespace().map(Into::into).collect()),
        };
        self.read(key, to, "a list of texts", parse)
            .unwrap_or_default()
    }

    /// A list of objects. A variable has it as JSON.
    pub(super) fn objects(&mut self, key: &str, to: &str) -> Vec<Value> {
        let parse = |value: &Value| serde_json::from_str::<Vec<Table>>(&text(value)).ok();
        let objects = self.read(key, to, "a list of objects", parse);
        objects.into_iter().flatten().map(Value::Object).collect()
    }

    /// The names of the objects in a list. Their settings get the keys `KEY[NAME].FIELD`.
    pub(super) fn named(&mut self, key: &str, to: &str) -> Vec<String> {
        let list = self.version.spell(key).unwrap_or_default();
        let is_valid = |name: &String| {
            let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
            !name.is_empty() && name.bytes().all(is_allowed)
        };
        let mut names = Vec::new();
        for (at, object) in self.objects(key, to).iter().enumerate() {
            let field = flatten("", object)
                .into_iter()
                .find(|(field, _)| field.eq_ignore_ascii_case("name"));
            match field
                .and_then(|(_, name)| exact_text(&name))
                .filter(is_valid)
            {
                Some(name) if !names.contains(&name) => {
                    self.insert(&format!("{list}[{name}]."), object);
                    self.note(&format!("{key}[{name}].name"), Taken, to);
                    names.push(name);
                }
                _ => self.refuse(
                    key,
                    &format!(
                        "entry {} needs a name of its own, of letters, digits and - _ .",
                        at + 1
                    ),
                ),
            }
        }
        names
    }

    /// Texts by name: an object, JSON of one, or a list of objects with `key` and `value`.
    pub(super) fn mapping(&mut self, key: &str, to: &str) -> Table {
        // Objects of the file are flattened.
        let own = self.version.spell(key).unwrap_or_default();
        let start = format!("{own}.");
        let inner = self
            .values
            .extract_if(.., |name, _| name.starts_with(&start));
        let inner: Table = inner
            .map(|(name, value)| (name[start.len()..].into(), value))
            .collect();
        if !inner.is_empty() {
            self.values.insert(own, inner.into());
        }
        let pair = |pair: &Value| Some((exact_text(&pair["key"])?, exact_text(&pair["value"])?));
        let parse = |value: &Value| match serde_json::from_str(&text(value)).ok()? {
            Value::Array(pairs) => pairs.iter().map(pair).collect(),
            object => serde_json::from_value::<BTreeMap<String, String>>(object).ok(),
        };
        let mut texts = self
            .read(key, to, "an object of texts", parse)
            .unwrap_or_default();
        for value in texts.values_mut() {
            for name in self.names("var.*") {
                if why_unknown_in(&self.values[&name]).is_none() {
                    *value = value.replace(&format!("${{{name}}}"), &text(&self.values[&name]));
                }
            }
            if value.contains("${CENTRIFUGO_VAR_") {
                self.refuse(key, "it refers to a variable that is not set");
            }
        }
        texts
            .into_iter()
            .map(|(name, value)| (name, value.into()))
            .collect()
    }

    /// Gives verdicts to the settings of a table that have none. The first explanation applies.
    pub(super) fn explain(&mut self, table: &str, explanations: &[Explanation]) {
        for (keys, outcome, why) in explanations {
            for key in keys.split(' ') {
                let (key, default) = key.split_once('=').unwrap_or((key, ""));
                let key = format!("{table}{key}");
                let mut names = self.names(&key);
                names.retain(|name| !self.import.notes.contains_key(name));
                for (at, name) in names.iter().enumerate() {
                    let value = text(&self.values[name]);
                    let is_default = [default, ""].contains(&value.as_str())
                        || default.is_empty() && OFF.contains(&value.to_lowercase().as_str());
                    match outcome {
                        _ if at > 0 && !key.ends_with('*') => {
                            self.import
                                .note_replaced(name, &names[0], Server::Centrifugo);
                        }
                        _ if is_default => {
                            self.import
                                .note(name, NotNeeded, "it is off, or the default")
                        }
                        Outcome::Note(verdict) => self.import.note(name, *verdict, *why),
                        Outcome::Outdated => {
                            self.import.note(
                                name,
                                Verdict::NotSupported,
                                format!("a setting of Centrifugo 2 or 3; {why}"),
                            );
                            self.outdated.get_or_insert(name.clone());
                        }
                        Outcome::Refusal => {
                            self.import.note(name, Verdict::NotSupported, *why);
                            self.errors.insert(name.clone(), (*why).into());
                        }
                    }
                }
            }
        }
    }

    fn unknown(&self) -> impl Iterator<Item = &String> {
        let names = self.values.keys();
        names.filter(|name| !self.import.notes.contains_key(*name))
    }

    /// A setting that this version knows, and the other does not.
    pub(super) fn known_only_here(&self, other: &Self) -> Option<String> {
        let is_known = |name: &&String| self.import.notes.contains_key(*name);
        other.unknown().find(is_known).cloned()
    }

    pub(super) fn finish(mut self) -> Result<Import, String> {
        if !self.errors.is_empty() {
            let lines = self
                .errors
                .iter()
                .map(|(name, why)| format!("\n  {name}: {why}"));
            return Err(format!(
                "these settings cannot be imported:{}",
                lines.collect::<String>()
            ));
        }
        let unknown: Vec<_> = self.unknown().cloned().collect();
        if unknown.len() == self.values.len() {
            return Err("no settings of Centrifugo 4 to 6 were found".into());
        }
        if !unknown.is_empty() {
            self.warn("unknown settings are left out; check whether one of them restricts access");
        }
        let number = if self.version == Version::Five { 5 } else { 6 };
        for name in unknown {
            let similar = self
                .known
                .iter()
                .filter(|known| known.len().abs_diff(name.len()) <= 3);
            let nearest = similar
                .map(|known| (strsim::levenshtein(known, &name), known))
                .min();
            let meant = nearest.filter(|(distance, _)| *distance <= 3.min(name.len() / 3));
            let meant = meant.map_or(String::new(), |(_, meant)| {
                format!("; did you mean {meant}?")
            });
            let why =
                format!("not a setting of Centrifugo {number}, or one of its PRO edition{meant}");
            self.import.note(&name, Unknown, why);
        }
        Ok(self.import)
    }
}
