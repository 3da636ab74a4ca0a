//! Custom filters. They match as the regular expressions of JavaScript do without the flag `u`,
//! but none is compiled: a gateway has the filters of thousands of accounts.

use serde::{Deserialize, Serialize};
use serde_json::json;

use super::AccountId;

/// A custom filter of an account.
#[derive(Debug, Deserialize, Serialize)]
pub struct Filter {
    id: String,
    title: String,
    context: Vec<String>,
    expires_at: Option<String>,
    filter_action: Option<String>,
    #[serde(skip_serializing)]
    pub(super) account: AccountId,
    /// Microseconds since 1970.
    #[serde(skip_serializing)]
    pub(super) expires: Option<u64>,
    #[serde(skip_serializing)]
    keywords: Vec<Keyword>,
}

#[derive(Debug, Deserialize)]
#[serde(from = "(String, bool)")]
struct Keyword {
    folded: String,
    /// Whether a word must begin, and end, where the keyword does.
    bounds: (bool, bool),
}

/// A text that can be searched.
#[derive(Debug)]
pub(super) struct Text {
    original: String,
    /// With the same number of characters.
    folded: String,
}

fn is_word(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_'
}

fn fold(text: &str) -> String {
    let upper = |c: char| {
        let mut upper = c.to_uppercase();
        upper
            .next()
            .filter(|folded| {
                upper.len() == 0 && folded.is_ascii() == c.is_ascii() && c.len_utf16() == 1
            })
            .unwrap_or(c)
    };
    text.chars().map(upper).collect()
}

impl From<String> for Text {
    fn from(original: String) -> Self {
        Self {
            folded: fold(&original),
            original,
        }
    }
}

impl From<(String, bool)> for Keyword {
    fn from((text, is_whole): (String, bool)) -> Self {
        Self {
            folded: fold(&text),
            bounds: (
                is_whole && text.starts_with(is_word),
                is_whole && text.ends_with(is_word),
            ),
        }
    }
}

impl Keyword {
    fn find(&self, text: &str) -> Option<usize> {
        let mut from = 0;
        loop {
            let at = from + text[from..].find(&self.folded)?;
            let (before, after) = (&text[..at], &text[at + self.folded.len()..]);
            if !(self.bounds.0 && before.ends_with(is_word)
                || self.bounds.1 && after.starts_with(is_word))
            {
                return Some(at);
            }
            from = text.ceil_char_boundary(at + 1);
        }
    }
}

impl Filter {
    /// The entry of `filtered` as JSON, if the filter matches.
    pub(super) fn result(&self, text: &Text) -> Option<String> {
        let found = self
            .keywords
            .iter()
            .filter_map(|keyword| Some((keyword.find(&text.folded)?, keyword)));
        let (at, keyword) = found.min_by_key(|(at, _)| *at)?;
        let (before, length) = (
            text.folded[..at].chars().count(),
            keyword.folded.chars().count(),
        );
        let matched: String = text.original.chars().skip(before).take(length).collect();
        let filter = serde_json::to_string(self).ok()?;
        Some(format!(
            r#"{{"filter":{filter},"keyword_matches":{},"status_matches":null}}"#,
            json!([matched])
        ))
    }
}
