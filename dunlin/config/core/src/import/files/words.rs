//! Splits a text into words as a shell does. Crates for this drop the quotes before references can
//! be replaced, but `'$A'` and `"$A"` differ.

use super::env_file::take;
use crate::import::variables::{Scope, Syntax, assignment, unknown, why_unknown};

/// Reads the word at the beginning of `rest`, up to a character for which `is_end` holds.
/// Without a scope, `$` is an ordinary character. In a shell, one word can become none or several.
pub(super) fn word(
    rest: &mut &str,
    references: Option<(&Scope, Syntax)>,
    is_end: impl Fn(char) -> bool,
) -> Vec<String> {
    let is_shell = matches!(references, Some((_, Syntax::Shell)));
    let may_split = is_shell && assignment(rest.split(&is_end).next().unwrap_or("")).is_none();
    let (mut done, mut word, mut is_quoted, mut was_quoted) =
        (Vec::new(), String::new(), false, false);
    while (is_quoted || !rest.starts_with(&is_end))
        && let Some(next) = take(rest)
    {
        was_quoted |= next == '"' || next == '\'';
        match (next, references) {
            ('"', _) => is_quoted = !is_quoted,
            // The reason of an unknown value has no syntax.
            ('\0', _) => word += &format!("\0{}\0", until(rest, '\0')),
            ('\'', _) if !is_quoted => word += &until(rest, '\''),
            ('\\', _) => match take(rest) {
                Some('\n') | None => {}
                Some(other) if is_quoted && !"\"\\$`".contains(other) => word.extend(['\\', other]),
                Some(other) => word.push(other),
            },
            ('`', _) if is_shell => {
                until(rest, '`');
                word += &unknown("it is the output of a command");
            }
            ('$', _) if is_shell && !is_quoted && rest.starts_with('\'') => {
                take(rest);
                word += &match until(rest, '\'') {
                    text if text.contains('\\') => unknown("it has escapes in $'…'"),
                    text => text,
                };
            }
            ('$', Some((scope, syntax))) => {
                let value = scope.reference(rest, syntax);
                if is_quoted || !may_split || why_unknown(&value).is_some() {
                    word += &value;
                    continue;
                }
                for next in value.chars() {
                    if !next.is_ascii_whitespace() {
                        word.push(next);
                    } else if !word.is_empty() {
                        done.push(std::mem::take(&mut word));
                    }
                }
            }
            _ => word.push(next),
        }
    }
    if is_quoted {
        word += &unknown("its quote is not closed");
    }
    done.extend((was_quoted || !word.is_empty()).then_some(word));
    done
}

/// All words of a text that has no operators and no comments.
pub(super) fn split(mut text: &str, references: Option<(&Scope, Syntax)>) -> Vec<String> {
    let mut all = Vec::new();
    loop {
        text = text.trim_start();
        if text.is_empty() {
            return all;
        }
        all.extend(word(&mut text, references, char::is_whitespace));
    }
}

fn until(rest: &mut &str, quote: char) -> String {
    let (inner, after) = match rest.split_once(quote) {
        Some((inner, after)) => (inner.into(), after),
        None => (unknown("its quote is not closed"), ""),
    };
    *rest = after;
    inner
}

/// The words of the next command of a script, and the operator that ends it.
pub(super) fn command<'a>(rest: &mut &'a str, scope: &Scope) -> (Vec<String>, &'a str) {
    let is_end = |letter: char| letter.is_ascii_whitespace() || ";&|()<>".contains(letter);
    let (mut words, mut is_target, mut delimiter) = (Vec::new(), false, None);
    loop {
        *rest =
            rest.trim_start_matches(|letter: char| letter.is_ascii_whitespace() && letter != '\n');
        let operators = ["&&", "||", "()", ";", "&", "|", "(", ")", "\n"];
        let redirections = ["<<<", ">&", "&>", ">", "<"];
        let starting = |all: &[&'static str]| {
            all.iter()
                .copied()
                .find(|operator| rest.starts_with(operator))
        };
        if rest.is_empty() {
            return (words, "");
        } else if rest.starts_with('#') {
            *rest = &rest[rest.find('\n').unwrap_or(rest.len())..];
        } else if let Some(after) = rest.strip_prefix("\\\n") {
            *rest = after;
        } else if let Some(after) = rest
            .strip_prefix("<<")
            .filter(|after| !after.starts_with('<'))
        {
            *rest = after.trim_start_matches(['-', ' ']);
            delimiter = word(rest, None, is_end).pop();
        } else if let Some(redirection) = starting(&redirections) {
            (*rest, is_target) = (&rest[redirection.len()..], true);
        } else if let Some(operator) = starting(&operators) {
            *rest = &rest[operator.len()..];
            while let Some(end) = &delimiter {
                let (line, after) = rest.split_once('\n').unwrap_or_default();
                *rest = after;
                if line.trim() == end || after.is_empty() {
                    delimiter = None;
                }
            }
            return (words, operator);
        } else {
            let found = word(rest, Some((scope, Syntax::Shell)), is_end);
            if !std::mem::take(&mut is_target) {
                words.extend(found);
            }
        }
    }
}
