//! Lone surrogates: text that JavaScript has cut inside a character.
//!
//! JavaScript's strings are UTF-16, so `slice` can leave one half of an emoji. In JSON the half
//! becomes an escape, `\ud83d`, which UTF-8 text cannot contain. In the data of a publication it is
//! represented by four noncharacters (U+FDD0 to U+FDEF), which Unicode reserves for internal use.
//!
//! Text enters the data through [`literal`] and [`hold`], and leaves it exactly once, through
//! [`write()`] or [`replaced`].

use std::borrow::Cow;
use std::fmt::Write;

/// The first of the four characters, and the digit 0.
const LEAD: char = '\u{fdd0}';
/// The number of digits after it, in base 32. They contain the number of the half.
const DIGITS: usize = 3;
/// The first of all 2,048 halves.
const FIRST: u32 = 0xd800;
const HALVES: u32 = 0x800;
/// The number after those of the halves represents [`LEAD`] itself.
const ITSELF: u32 = HALVES;

/// Escapes the noncharacters of a text that could be mistaken for a half.
pub fn literal(text: &str) -> Cow<'_, str> {
    if !text.contains(LEAD) {
        return text.into();
    }
    let mut out = String::with_capacity(text.len() + 12);
    let mut chars = text.chars().peekable();
    let is_first_digit = |next: &char| (LEAD..=digit(ITSELF >> 10)).contains(next);
    while let Some(char) = chars.next() {
        // A half may follow the end of the text.
        if char == LEAD && chars.peek().is_none_or(is_first_digit) {
            push_number(ITSELF, &mut out);
        } else {
            out.push(char);
        }
    }
    out.into()
}

/// Restores the escapes in JSON.
pub fn write(json: String) -> String {
    if !json.contains(LEAD) {
        return json;
    }
    replace(&json, |half, out| {
        write!(out, "\\u{half:04x}").expect("a String takes everything");
    })
}

/// Replaces each half by U+FFFD, for formats without escapes.
pub fn replaced(text: &str) -> Cow<'_, str> {
    if !text.contains(LEAD) {
        return text.into();
    }
    replace(text, |_, out| out.push(char::REPLACEMENT_CHARACTER)).into()
}

fn replace(text: &str, put: impl Fn(u32, &mut String)) -> String {
    let mut out = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(at) = rest.find(LEAD) {
        let (before, from) = rest.split_at(at);
        out.push_str(before);
        let mut digits = from[LEAD.len_utf8()..].chars();
        let half = (0..DIGITS).try_fold(0, |half, _| {
            let digit = u32::from(digits.next()?).checked_sub(u32::from(LEAD))?;
            (digit < 32).then_some(half * 32 + digit)
        });
        match half {
            Some(half @ ..HALVES) => put(FIRST + half, &mut out),
            Some(ITSELF) => out.push(LEAD),
            // These noncharacters were in the original text.
            _ => {
                out.push(LEAD);
                rest = &from[LEAD.len_utf8()..];
                continue;
            }
        }
        rest = digits.as_str();
    }
    out.push_str(rest);
    out
}

/// Appends a half, which is between 0xd800 and 0xdfff.
pub fn hold(half: u32, out: &mut String) {
    push_number(half - FIRST, out);
}

fn push_number(number: u32, out: &mut String) {
    out.extend([LEAD, digit(number >> 10), digit(number >> 5), digit(number)]);
}

fn digit(number: u32) -> char {
    char::from_u32(u32::from(LEAD) + number % 32).unwrap_or(LEAD)
}
