//! The normal forms of a hashtag.

use std::sync::LazyLock;

use regex::Regex;
use unicode_normalization::UnicodeNormalization;

/// What Rails removes, and what Mastodon's streaming server removes. That server also removes
/// vowel signs, so it misses what Rails publishes for tags in Hindi, Thai, Tamil or Arabic.
static REMOVED: LazyLock<[Regex; 2]> = LazyLock::new(|| {
    [
        r"[^\p{Alphabetic}\p{Nd}\u0e47-\u0e4e_\u00b7\u30fb\u200c]",
        r"[^\p{L}\p{N}_\u00b7\u200c]",
    ]
    .map(|it| Regex::new(it).expect("a valid pattern"))
});

/// Both forms. They are equal for most tags.
pub(super) fn forms(tag: &str) -> [String; 2] {
    let folded: String = tag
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
