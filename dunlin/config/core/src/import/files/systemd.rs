//! Units of systemd with their drop-ins, and Podman's units for containers.

use super::env_file::{self, take};
use super::format::Format;
use super::service::Service;
use super::{Context, File};
use crate::import::variables::{Scope, Syntax, assignment, is_name, unknown, why_unknown};

pub(super) fn services(context: &Context) -> Result<Vec<Service>, String> {
    let (mut drop_ins, mut units): (Vec<_>, Vec<_>) = context
        .of(Format::Systemd)
        .partition(|file| file.name().ends_with(".conf"));
    drop_ins.sort_by_key(|file| file.name());
    if units.is_empty() && !drop_ins.is_empty() {
        units.push(drop_ins.remove(0));
    }
    let belongs = |drop_in: &File, unit: &File| {
        let folder = format!("{}.d", unit.name());
        units.len() == 1
            || drop_in
                .path
                .parent()
                .is_some_and(|parent| parent.ends_with(folder))
    };
    let is_stray = |file: &&&File| !units.iter().any(|unit| belongs(file, unit));
    if let Some(file) = drop_ins.iter().find(is_stray) {
        return Err(file.error("its unit is unknown; put it into the folder NAME.service.d"));
    }
    let service = |unit: &&File| {
        let own = drop_ins.iter().filter(|file| belongs(file, unit));
        let files = [unit].into_iter().chain(own);
        read(
            context,
            unit,
            files.flat_map(|file| settings(&file.text)).collect(),
        )
    };
    Ok(units.iter().map(service).collect())
}

/// The keys and values of the sections that describe the process.
fn settings(text: &str) -> Vec<(String, String)> {
    let lines = text.lines().map(str::trim);
    let mut lines = lines.filter(|line| !line.starts_with(['#', ';']));
    let (mut all, mut is_of_process) = (Vec::new(), true);
    while let Some(line) = lines.next() {
        let mut line = line.to_owned();
        while (line.len() - line.trim_end_matches('\\').len()) % 2 == 1 {
            line.pop();
            line = format!("{line} {}", lines.next().unwrap_or_default());
        }
        if line.starts_with('[') {
            is_of_process = line == "[Service]" || line == "[Container]";
        } else if let Some((key, value)) = line.split_once('=').filter(|_| is_of_process) {
            all.push((key.trim().into(), value.trim().into()));
        }
    }
    all
}

fn read(context: &Context, unit: &File, settings: Vec<(String, String)>) -> Service {
    let name = unit.name().rsplit_once('.').map_or("", |(name, _)| name);
    let mut service = Service::new(name, unit);
    // An empty value resets the list.
    let list = |wanted: &str| {
        let values = settings.iter().filter(|(key, _)| key == wanted);
        let values: Vec<_> = values.map(|(_, value)| value.as_str()).collect();
        let last = values.rsplit(|value| value.is_empty()).next();
        last.unwrap_or_default().to_vec()
    };
    let words_of = |key| {
        let all = list(key).into_iter().flat_map(words);
        all.map(|word| specifiers(&word, name)).collect::<Vec<_>>()
    };
    for (name, value) in words_of("Environment")
        .iter()
        .filter_map(|word| assignment(word))
    {
        service
            .values
            .insert(name, context.scope.fill_placeholder(&value));
    }
    // Files take precedence, wherever they are named.
    for path in list("EnvironmentFile") {
        let (is_required, path) = (!path.starts_with('-'), path.trim_start_matches('-'));
        let path = specifiers(&path.replace("%h", "/home"), name);
        if let Some(file) = service.include(context, &path, is_required) {
            for (name, value) in env_file::of_systemd(&file.text) {
                service
                    .values
                    .insert(name, context.scope.fill_placeholder(&value));
            }
        }
    }
    for name in words_of("UnsetEnvironment") {
        service.values.remove(&name);
    }
    let scope = Scope::default().with(&service.values);
    for word in [words_of("ExecStart"), words_of("Exec")].concat() {
        match word
            .strip_prefix('$')
            .filter(|name| is_name(name))
            .map(|name| scope.get(name))
        {
            Some(value) if why_unknown(&value).is_some() => service.command.push(value),
            Some(value) => service.command.extend(words(&value)),
            None => {
                let parts = word
                    .split("$$")
                    .map(|part| scope.expand(part, Syntax::Braces));
                service.command.push(parts.collect::<Vec<_>>().join("$"));
            }
        }
    }
    service.image = words_of("Image").concat();
    service
}

/// Splits at white space outside of quotes. Escapes are those of C, in both kinds of quotes.
fn words(mut rest: &str) -> Vec<String> {
    let (mut all, mut word, mut quote) = (Vec::new(), None::<String>, None);
    while let Some(next) = take(&mut rest) {
        if quote.is_none() && next.is_ascii_whitespace() {
            all.extend(word.take());
            continue;
        }
        let word = word.get_or_insert_default();
        match next {
            '"' | '\'' if quote.is_none() => quote = Some(next),
            _ if quote == Some(next) => quote = None,
            '\\' => *word += &escape(&mut rest),
            _ => word.push(next),
        }
    }
    let end = quote.map(|_| unknown("its quote is not closed"));
    all.extend(word.map(|word| word + &end.unwrap_or_default()));
    all
}

fn escape(rest: &mut &str) -> String {
    let escaped = match take(rest) {
        Some(same @ ('\\' | '"' | '\'')) => Some(same),
        Some('s') => Some(' '),
        Some('n') => Some('\n'),
        Some('r') => Some('\r'),
        Some('t') => Some('\t'),
        Some('x') => rest.split_at_checked(2).and_then(|(digits, after)| {
            *rest = after;
            let byte = u8::from_str_radix(digits, 16).ok();
            byte.filter(|byte| (1..128).contains(byte)).map(char::from)
        }),
        _ => None,
    };
    escaped.map_or_else(
        || unknown("it has an escape that is not supported"),
        String::from,
    )
}

fn specifiers(mut rest: &str, unit: &str) -> String {
    let mut done = String::new();
    while let Some((before, after)) = rest.split_once('%') {
        rest = after;
        done += before;
        done += &match take(&mut rest) {
            None | Some('%') => "%".into(),
            Some('N') => unit.into(),
            Some('n') => format!("{unit}.service"),
            Some(letter) if letter.is_ascii_alphanumeric() => {
                unknown("it has a specifier of systemd; a percent sign is written %%")
            }
            Some(other) => format!("%{other}"),
        };
    }
    done + rest
}
