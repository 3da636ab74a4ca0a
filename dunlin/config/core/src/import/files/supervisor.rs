//! The programs of a configuration of Supervisor.

use std::collections::BTreeMap;

use super::service::Service;
use super::{Context, File, words};
use crate::import::variables::{Scope, Values, unknown};

pub(super) fn services(context: &Context, file: &File) -> Vec<Service> {
    let sections = sections(&file.text);
    let environment = |section: &str, program: &str| {
        let text = sections
            .get(section)
            .and_then(|pairs| pairs.get("environment"));
        let pairs = pairs(text.map_or("", String::as_str)).into_iter();
        pairs
            .map(|(name, value)| (name, expand(&value, program, &context.scope)))
            .collect::<Values>()
    };
    let service = |(section, keys): (&String, &Values)| {
        let name = section
            .strip_prefix("program:")
            .or((sections.len() == 1).then_some(""))?;
        let mut service = Service::new(name, file);
        service.values = environment("supervisord", name);
        service.values.extend(environment(section, name));
        let scope = context.scope.with(&service.values);
        let command = words::split(keys.get("command").map_or("", String::as_str), None);
        service.command = command
            .iter()
            .map(|word| expand(word, name, &scope))
            .collect();
        Some(service)
    };
    sections.iter().filter_map(service).collect()
}

/// Follows Python's `configparser`: a line with more indentation continues a value.
fn sections(text: &str) -> BTreeMap<String, Values> {
    let mut all = BTreeMap::<String, Values>::new();
    let (mut section, mut last) = (String::new(), None::<(String, usize)>);
    for line in text.lines() {
        let is_comment = |at: &usize| *at == 0 || line[..*at].ends_with(char::is_whitespace);
        let comment = line
            .match_indices([';', '#'])
            .map(|(at, _)| at)
            .find(is_comment);
        let content = line[..comment.unwrap_or(line.len())].trim();
        let indentation = line.len() - line.trim_start().len();
        if content.is_empty() {
            continue;
        }
        if let Some((key, _)) = last.as_ref().filter(|(_, before)| indentation > *before) {
            let keys = all.entry(section.clone()).or_default();
            *keys.entry(key.clone()).or_default() += &format!("\n{content}");
        } else if let Some(name) = content.strip_prefix('[') {
            (section, last) = (name.trim_end_matches(']').into(), None);
        } else if let Some((key, value)) = content.split_once(['=', ':']) {
            let (key, keys) = (key.trim().to_lowercase(), all.entry(section.clone()));
            keys.or_default().insert(key.clone(), value.trim().into());
            last = Some((key, indentation));
        }
    }
    all
}

/// `A="1,2",B=3`. There are no escapes.
fn pairs(mut rest: &str) -> Values {
    let mut all = Values::new();
    while let Some((name, after)) = rest.split_once('=') {
        let after = after.trim_start();
        let (value, after) = match after.chars().next() {
            Some(quote @ ('"' | '\'')) => match after[1..].split_once(quote) {
                Some((value, after)) => (value.trim_matches(['"', '\'']).into(), after),
                None => (unknown("its quote is not closed"), ""),
            },
            _ => {
                let (value, after) = after.split_at(after.find(',').unwrap_or(after.len()));
                match value.trim() {
                    value if value.contains(char::is_whitespace) => {
                        (unknown("it has white space without quotes"), after)
                    }
                    value => (value.into(), after),
                }
            }
        };
        let after = after.trim_start();
        let value = match after.chars().next() {
            None | Some(',') => value,
            _ => unknown("no comma follows its closing quote"),
        };
        all.insert(name.trim().into(), value);
        rest = after.strip_prefix(',').unwrap_or(after);
    }
    all
}

/// Replaces `%(ENV_NAME)s` and `%%`.
fn expand(mut rest: &str, program: &str, scope: &Scope) -> String {
    let mut done = String::new();
    while let Some((before, after)) = rest.split_once('%') {
        done += before;
        if let Some(after) = after.strip_prefix('%') {
            done.push('%');
            rest = after;
            continue;
        }
        let Some((name, after)) = after
            .strip_prefix('(')
            .and_then(|inner| inner.split_once(')'))
        else {
            return done + &unknown("Supervisor needs a percent sign written as %%");
        };
        done += &match name.strip_prefix("ENV_") {
            Some(name) => scope.get(name),
            None if name == "program_name" => program.into(),
            None => unknown("it depends on the process of Supervisor"),
        };
        let format = after.trim_start_matches(|letter: char| letter.is_ascii_digit());
        rest = format.get(1..).unwrap_or_default();
    }
    done + rest
}
