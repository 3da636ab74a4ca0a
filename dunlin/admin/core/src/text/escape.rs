//! Makes text from other machines safe to print. Only this module decides which
//! characters could control a terminal or reorder the text that it shows.
//!
//! Names of channels and nodes, events, member ids and error messages of servers
//! come from other machines. Tools and logs print them with [`printable`],
//! [`one_line`] or [`json`].

use std::fmt::{Display, Write as _};

/// Whether a character controls a terminal or an editor: control characters (C0,
/// DEL and C1, such as U+009B, which begins an escape sequence), line and paragraph
/// separators, and characters that change the direction of the text around them.
/// Joiners that shape letters and emoji are harmless.
fn is_control(c: char) -> bool {
    c.is_control() || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Escapes control characters, except line ends and tabs.
pub fn printable(text: &str) -> String {
    escape(text, |c| matches!(c, '\n' | '\t'))
}

/// Escapes all control characters, so that the text cannot begin a new line in a
/// log or a message.
pub fn one_line(text: &str) -> String {
    escape(text, |_| false)
}

fn escape(text: &str, keep: impl Fn(char) -> bool) -> String {
    let mut safe = String::with_capacity(text.len());
    for c in text.chars() {
        if is_control(c) && !keep(c) {
            safe.extend(c.escape_default());
        } else {
            safe.push(c);
        }
    }
    safe
}

/// Escapes control characters in JSON as `\u009b`, which does not change its
/// meaning. Takes the text of a whole value, and keeps its line ends.
pub fn json(text: impl Display) -> String {
    let text = text.to_string();
    let mut safe = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            '\n' | '\t' => safe.push(c),
            // White space between values: inside a string it is escaped already.
            '\r' => safe.push(' '),
            c if is_control(c) => {
                let _ = write!(safe, "\\u{:04x}", u32::from(c));
            }
            c => safe.push(c),
        }
    }
    safe
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_are_spelled_out() {
        assert_eq!(
            printable("a\tb\nc\u{1b}[31m\r\u{9b}é"),
            "a\tb\nc\\u{1b}[31m\\r\\u{9b}é"
        );
        assert_eq!(one_line("a\tb\nc\u{85}"), "a\\tb\\nc\\u{85}");
        assert_eq!(
            printable("\u{202e}gpj.exe\u{2028}"),
            "\\u{202e}gpj.exe\\u{2028}"
        );
    }

    #[test]
    fn letters_and_emoji_stay_whole() {
        for text in [
            "Zażółć",
            "می\u{200c}خواهم",
            "👩\u{200d}💻",
            "שלום\u{200f}",
            "日本\u{3000}語",
        ] {
            assert_eq!(printable(text), text);
            assert_eq!(json(text), text);
        }
    }

    #[test]
    fn json_stays_the_same_json() {
        let value = serde_json::json!({
            "data": "\u{9b}31m\u{7f}\u{2028}\u{202e}\u{1b}\r\n\té👩",
            "\u{85}": ["\\u009b"],
        });
        let safe = json(&value);
        assert!(!safe.chars().any(is_control), "{safe}");
        assert_eq!(
            serde_json::from_str::<serde_json::Value>(&safe).unwrap(),
            value
        );
        let pretty = json(format!("{value:#}\r\n"));
        assert_eq!(
            serde_json::from_str::<serde_json::Value>(&pretty).unwrap(),
            value
        );
    }
}
