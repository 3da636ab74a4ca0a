//! Texts with placeholders for the claims of a token, such as `private-org.{org_id}.*`.

use std::fmt;
use std::str::FromStr;

use crate::namespace::matches;

/// The characters that end a placeholder in a pattern. No escaped value has them.
pub const SEPARATORS: [char; 3] = ['.', '/', ':'];

/// A text in which `{name}` stands for a top-level claim, and `{/a/b}` for a JSON pointer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Template {
    /// Each placeholder with the text before it.
    pub placeholders: Vec<(String, String)>,
    /// The text after the last placeholder.
    pub rest: String,
}

impl Template {
    /// Checks that no value can reach the channels of another value.
    ///
    /// # Errors
    /// The message for the operator.
    pub fn check_pattern(&self) -> Result<(), String> {
        let texts = self.placeholders.iter().map(|(text, _)| text);
        if texts.clone().any(|text| text.contains('*')) {
            return Err(format!("{self}: no * may come before a placeholder"));
        }
        let last = Some(&self.rest).filter(|rest| !rest.is_empty());
        let mut following = texts.chain(last).skip(1);
        if !following.all(|text| text.starts_with(SEPARATORS)) {
            return Err(format!(
                "{self}: a placeholder must be followed by . or : or / or the end; otherwise the value a could reach the channels of a-b"
            ));
        }
        Ok(())
    }

    /// Whether a colon ends a placeholder, which gateways of 0.2.0 refuse.
    pub fn ends_placeholder_at_colon(&self) -> bool {
        let texts = self.placeholders.iter().map(|(text, _)| text);
        texts
            .chain([&self.rest])
            .skip(1)
            .any(|text| text.starts_with(':'))
    }

    /// Whether equal values of their placeholders give both the same text, whatever the claims are.
    pub fn collides_with(&self, other: &Self) -> bool {
        let (own, others) = (self.placeholders.iter(), other.placeholders.iter());
        !self.placeholders.is_empty()
            && own.map(|(text, _)| text).eq(others.map(|(text, _)| text))
            && (matches(&self.rest, &other.rest) || matches(&other.rest, &self.rest))
    }
}

impl FromStr for Template {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let unbalanced = || format!("{text}: expected the name of a claim between each {{ and }}");
        let (mut placeholders, mut rest) = (Vec::new(), text);
        while let Some((before, after)) = rest.split_once('{') {
            let (claim, after) = after.split_once('}').ok_or_else(unbalanced)?;
            if claim.is_empty() || claim.contains('{') || before.contains('}') {
                return Err(unbalanced());
            }
            placeholders.push((before.to_owned(), claim.to_owned()));
            rest = after;
        }
        if rest.contains('}') {
            return Err(unbalanced());
        }
        let rest = rest.to_owned();
        Ok(Self { placeholders, rest })
    }
}

impl fmt::Display for Template {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (text, claim) in &self.placeholders {
            write!(f, "{text}{{{claim}}}")?;
        }
        f.write_str(&self.rest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn templates_collide_if_only_their_claims_differ() {
        for (this, other, expected) in [
            ("user.{sub}", "user.{uid}", true),
            ("org.{org}.*", "org.{org}.news", true),
            ("staff.{sub}", "user.{sub}", false),
            ("user.{sub}", "user.{sub}.*", false),
            ("news", "news", false),
        ] {
            let [this, other] = [this, other].map(|text| text.parse::<Template>().unwrap());
            let found = (this.collides_with(&other), other.collides_with(&this));
            assert_eq!(found, (expected, expected), "{this} and {other}");
        }
    }

    #[test]
    fn a_placeholder_ends_at_a_separator() {
        let check = |text: &str| text.parse::<Template>()?.check_pattern();
        for text in [
            "*",
            "a-*-b",
            "{sub}",
            "u.{sub}.*",
            "org:{org}:*",
            "o.{a}/{/b/c}",
            "{https://x.example/r}.x",
        ] {
            assert_eq!(check(text), Ok(()), "{text}");
            assert_eq!(text.parse::<Template>().unwrap().to_string(), text);
        }
        for text in [
            "org-{id}-*",
            "{a}*",
            "*.{a}",
            "{a}.*.{b}",
            "{a}{b}",
            "{a",
            "a}",
            "{}",
            "{{a}}",
        ] {
            assert!(check(text).is_err(), "{text}");
        }
    }
}
