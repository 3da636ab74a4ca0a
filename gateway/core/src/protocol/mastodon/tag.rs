//! The normal forms of a hashtag.

use std::borrow::Cow;
use std::sync::LazyLock;

use regex::{Captures, Regex};
use unicode_normalization::UnicodeNormalization;

/// What Rails removes, and what Mastodon's streaming server removes. That server also removes
/// vowel signs, so it misses what Rails publishes for tags in Hindi, Thai, Tamil or Arabic.
static REMOVED: LazyLock<[Regex; 2]> = LazyLock::new(|| {
    [
        r"[^\p{Alphabetic}\p{Nd}\p{Cn}\u0e47-\u0e4e_\u00b7\u30fb\u200c]",
        r"[^\p{L}\p{N}\p{Cn}_\u00b7\u200c]",
    ]
    .map(|pattern| Regex::new(pattern).expect("a valid pattern"))
});

/// Characters that are later than the Unicode of the regex library.
static RECENT: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"\p{Cn}").expect("a valid pattern"));

/// Replaces what Unicode 17, the version of current Node.js and of the standard library, does not know
/// as a letter or digit. The library for normal forms has a later version, and would turn some of
/// these characters into letters.
fn without_unknown(tag: &str) -> Cow<'_, str> {
    RECENT.replace_all(tag, |found: &Captures<'_>| {
        let is_known = found[0].starts_with(char::is_alphanumeric);
        if is_known {
            found[0].to_owned()
        } else {
            char::REPLACEMENT_CHARACTER.into()
        }
    })
}

/// Both forms. They are equal for most tags.
pub(super) fn forms(tag: &str) -> [String; 2] {
    let folded: String = without_unknown(tag)
        .nfkc()
        .collect::<String>()
        .to_lowercase()
        .chars()
        .map(without_accent)
        .collect();
    REMOVED
        .each_ref()
        .map(|removed| removed.replace_all(&folded, "").into())
}

fn without_accent(letter: char) -> char {
    match letter {
        'ð' | 'đ' => 'd',
        'ħ' => 'h',
        'ı' => 'i',
        'ĸ' => 'k',
        'ł' => 'l',
        'ŋ' => 'n',
        'ø' => 'o',
        'ŧ' => 't',
        'À'..='ž' => letter.nfd().next().unwrap_or(letter),
        _ => letter,
    }
}
