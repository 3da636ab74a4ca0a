//! Files of `NAME=value` as Compose, Laravel, systemd and `docker run` read them. Each has its own
//! rules for quotes, comments and references.

use crate::import::variables::{Scope, Syntax, Values, assignment, is_name, name_length, unknown};

#[derive(Clone, Copy, PartialEq)]
enum Dialect {
    Compose,
    Laravel,
    Systemd,
}

pub(super) fn of_compose(text: &str, scope: &Scope) -> Values {
    read(text, scope, Dialect::Compose)
}

/// Follows phpdotenv.
pub(super) fn of_laravel(text: &str, scope: &Scope) -> Values {
    read(text, scope, Dialect::Laravel)
}

pub(super) fn of_systemd(text: &str) -> Values {
    read(text, &Scope::default(), Dialect::Systemd)
}

/// Docker takes the rest of the line, with its quotes.
pub(super) fn of_docker(text: &str, scope: &Scope) -> Values {
    let variable = |line: &str| match assignment(line) {
        Some((name, value)) => Some((name, scope.fill_placeholder(&value))),
        None => is_name(line).then(|| (line.into(), scope.get(line))),
    };
    let lines = text.lines().map(str::trim_start);
    lines.filter_map(variable).collect()
}

fn skip_blanks(text: &str) -> &str {
    text.trim_start_matches(|letter: char| letter.is_whitespace() && letter != '\n')
}

/// In references, `outer` takes precedence over earlier lines.
fn read(mut rest: &str, outer: &Scope, dialect: Dialect) -> Values {
    let (mut found, mut scope) = (Values::new(), outer.clone());
    while !rest.is_empty() {
        rest = skip_blanks(rest);
        if dialect != Dialect::Systemd
            && let Some(after) = rest.strip_prefix("export")
            && after.starts_with([' ', '\t'])
        {
            rest = skip_blanks(after);
        }
        let (name, after) = rest.split_at(name_length(rest));
        rest = skip_blanks(after);
        let value = match rest.chars().next() {
            _ if name.is_empty() => None,
            Some(sign) if sign == '=' || sign == ':' && dialect != Dialect::Systemd => {
                rest = skip_blanks(&rest[1..]);
                Some(value(&mut rest, &scope, dialect))
            }
            None | Some('\n') if dialect == Dialect::Compose => outer.values.get(name).cloned(),
            _ => None,
        };
        if let Some(value) = value {
            if !outer.values.contains_key(name) {
                scope.values.insert(name.into(), value.clone());
            }
            found.insert(name.into(), value);
        }
        rest = rest.split_once('\n').map_or("", |(_, next)| next);
    }
    found
}

fn value(rest: &mut &str, scope: &Scope, dialect: Dialect) -> String {
    if dialect == Dialect::Systemd {
        return systemd_value(rest, scope);
    }
    let end = |text: &str| text.find('\n').unwrap_or(text.len());
    if rest.starts_with(['"', '\'']) {
        let value = quoted(rest, scope, dialect);
        let after = rest[..end(rest)].trim();
        if after.is_empty() || after.starts_with('#') {
            return value;
        }
        return unknown("text follows its closing quote");
    }
    let line = &rest[..end(rest)];
    if dialect == Dialect::Compose {
        let value = line.split(" #").next().unwrap_or_default().trim_end();
        return scope.expand(value, Syntax::Compose);
    }
    match line.split('#').next().unwrap_or_default().trim_end() {
        value if value.contains(char::is_whitespace) => {
            unknown("it has white space without quotes, which Laravel refuses")
        }
        value => scope.expand(value, Syntax::Braces),
    }
}

/// systemd has no comments after a value, and joins quoted parts.
fn systemd_value(rest: &mut &str, scope: &Scope) -> String {
    let mut value = String::new();
    while rest.starts_with(['"', '\'']) {
        value += &quoted(rest, scope, Dialect::Systemd);
        *rest = skip_blanks(rest);
    }
    let mut end = value.len();
    while !rest.starts_with('\n')
        && let Some(next) = take(rest)
    {
        match next {
            '\\' => value.extend(take(rest).filter(|letter| *letter != '\n')),
            _ => value.push(next),
        }
        if !next.is_whitespace() {
            end = value.len();
        }
    }
    value.truncate(end);
    value
}

pub(super) fn take(rest: &mut &str) -> Option<char> {
    let next = rest.chars().next()?;
    *rest = &rest[next.len_utf8()..];
    Some(next)
}

fn quoted(rest: &mut &str, scope: &Scope, dialect: Dialect) -> String {
    let (quote, start, mut value) = (take(rest), *rest, String::new());
    let is_double = quote == Some('"');
    while let Some(next) = take(rest) {
        match (next, dialect) {
            _ if Some(next) == quote => return value,
            ('\\', _) if is_double => match (take(rest), dialect) {
                (Some(escaped @ ('"' | '\\' | '$')), _) => value.push(escaped),
                (Some('`'), Dialect::Systemd) => value.push('`'),
                (Some('\n'), Dialect::Systemd) => {}
                (Some('n'), Dialect::Compose | Dialect::Laravel) => value.push('\n'),
                (Some('r'), Dialect::Compose | Dialect::Laravel) => value.push('\r'),
                (Some('t'), Dialect::Compose | Dialect::Laravel) => value.push('\t'),
                (Some('a' | 'b' | 'f' | 'v' | '0'), Dialect::Compose) | (_, Dialect::Laravel) => {
                    value += &unknown("it has an escape that is not supported");
                }
                (other, _) => value.extend(['\\'].into_iter().chain(other)),
            },
            ('\\', Dialect::Compose) if rest.starts_with('\'') => value.extend(take(rest)),
            ('$', Dialect::Compose) if is_double => {
                value += &scope.reference(rest, Syntax::Compose)
            }
            ('$', Dialect::Laravel) if is_double => value += &scope.reference(rest, Syntax::Braces),
            _ => value.push(next),
        }
    }
    *rest = start;
    unknown("its quote is not closed")
}
