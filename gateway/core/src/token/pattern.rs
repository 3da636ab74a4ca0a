//! The channels that a token covers. The value of a claim is never a pattern: it is escaped, and
//! stands for one whole part of a name.

use std::fmt::{self, Write};

use proto::app::template::{SEPARATORS, Template};
use proto::channel::{ChannelKind, ChannelName};
use proto::namespace::matches;
use serde_json::Value;

use super::jwt::Members;

/// A text, followed by one of some escaped values.
type Choice = (Box<str>, Box<[String]>);

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Pattern {
    choices: Box<[Choice]>,
    /// The rest, in which `*` matches any characters.
    rest: Box<str>,
}

impl Pattern {
    pub(super) fn plain(text: String) -> Self {
        Self {
            choices: Box::default(),
            rest: text.into(),
        }
    }

    /// `None`: a claim has no usable value, so nothing would match.
    pub(super) fn of(template: &Template, claims: &Members) -> Option<Self> {
        let choice = |(text, claim): &(String, String)| {
            let values = match claims.find(claim)? {
                Value::Array(values) => values,
                value => vec![value],
            };
            let values: Box<[_]> = values
                .into_iter()
                .filter_map(text_of)
                .map(escaped)
                .collect();
            (!values.is_empty()).then(|| (text.as_str().into(), values))
        };
        Some(Self {
            choices: template
                .placeholders
                .iter()
                .map(choice)
                .collect::<Option<_>>()?,
            rest: template.rest.as_str().into(),
        })
    }

    pub(super) fn bytes(&self) -> usize {
        let values = self.choices.iter().flat_map(|(_, values)| values);
        let values: usize = values.map(|it| size_of::<String>() + it.len()).sum();
        size_of::<Self>() + self.rest.len() + values
    }

    pub(super) fn covers(&self, channel: &ChannelName) -> bool {
        let (kind, mut name) = (channel.kind(), channel.as_str());
        let is_meant = match self.choices.first() {
            // The value `encrypted-a` in `private-{id}` must not reach another kind of channel.
            Some((text, _)) => text.starts_with(kind.prefix()),
            None => kind != ChannelKind::User || self.rest.starts_with('#'),
        };
        for (text, values) in &self.choices {
            let Some(after) = name.strip_prefix(&**text) else {
                return false;
            };
            let (value, after) = after.split_at(after.find(SEPARATORS).unwrap_or(after.len()));
            if !values.iter().any(|one| one == value) {
                return false;
            }
            name = after;
        }
        is_meant && matches(&self.rest, name)
    }
}

/// Several values are written as `{a|b}`.
impl fmt::Display for Pattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (text, values) in &self.choices {
            match &**values {
                [only] => write!(f, "{text}{only}")?,
                values => write!(f, "{text}{{{}}}", values.join("|"))?,
            }
        }
        f.write_str(&self.rest)
    }
}

/// A text that is not empty, or an integer.
pub(super) fn text_of(value: Value) -> Option<String> {
    match value {
        Value::String(text) if !text.is_empty() => Some(text),
        Value::Number(number) if !number.is_f64() => Some(number.to_string()),
        _ => None,
    }
}

fn escaped(value: String) -> String {
    let mut escaped = String::with_capacity(value.len());
    for byte in value.bytes() {
        if byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'-') {
            escaped.push(byte.into());
        } else {
            write!(escaped, "={byte:02X}").expect("a String takes everything");
        }
    }
    escaped
}
