//! Reads JSON strings that may contain lone [surrogates](proto::surrogates).

use std::borrow::Cow;
use std::fmt;

use proto::surrogates::{hold, literal};
use serde::de::{Deserialize, Deserializer, Error, Visitor};

/// Parses a JSON string as the data of a publication.
///
/// # Errors
/// The text is not a JSON string.
pub fn read(json: &str) -> Result<String, serde_json::Error> {
    // The slow path is only for strings that are not valid UTF-8.
    match serde_json::from_str::<String>(json) {
        Ok(text) => Ok(match literal(&text) {
            Cow::Borrowed(_) => text,
            Cow::Owned(escaped) => escaped,
        }),
        Err(_) if json.contains("\\u") => serde_json::from_str(json).map(|Held(text)| text),
        Err(error) => Err(error),
    }
}

/// A JSON string whose halves are represented by noncharacters.
struct Held(String);

impl<'de> Deserialize<'de> for Held {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Wtf8;
        impl Visitor<'_> for Wtf8 {
            type Value = Held;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a string")
            }

            /// serde_json gives halves as UTF-8 would write them if it could (WTF-8):
            /// three bytes, of which the first two are in no other text.
            fn visit_bytes<E: Error>(self, bytes: &[u8]) -> Result<Held, E> {
                let mut out = String::with_capacity(bytes.len() + 16);
                let mut rest = bytes;
                loop {
                    let valid = std::str::from_utf8(rest);
                    let valid = valid.map_or_else(|error| error.valid_up_to(), str::len);
                    let (text, halves) = rest.split_at(valid);
                    out.push_str(&literal(std::str::from_utf8(text).map_err(E::custom)?));
                    match *halves {
                        [] => return Ok(Held(out)),
                        [0xed, second @ 0xa0..=0xbf, third, ..] => {
                            let half = u32::from(second & 0x3f) << 6 | u32::from(third & 0x3f);
                            hold(0xd000 | half, &mut out);
                            rest = &halves[3..];
                        }
                        _ => return Err(E::custom("not a text")),
                    }
                }
            }
        }
        deserializer.deserialize_bytes(Wtf8)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use proto::surrogates::{replaced, write};

    #[test]
    fn half_a_character_leaves_as_it_came() {
        for json in [
            r#""hi \ud83d""#,
            r#""\udc4d and \ud83d\ud83d""#,
            r#""whole: 👍, half: \ud83d""#,
            "\"a noncharacter before a half: \u{fdd0}\\ud83d\"",
        ] {
            let text = read(json).unwrap();
            assert!(!text.contains('"'), "{text}");
            assert_eq!(write(serde_json::to_string(&text).unwrap()), json);
        }
        assert_eq!(replaced(&read(r#""hi \ud83d!""#).unwrap()), "hi \u{fffd}!");
        assert_eq!(read(r#""\ud83d\udc4d""#).unwrap(), "👍");
        assert!(read(r#""\ud83"#).is_err());
        assert!(read("7").is_err());
    }

    proptest! {
        /// All other text stays unchanged, including the noncharacters that represent halves.
        #[test]
        fn text_stays_text(text in "([a\\\\\"\u{fdcf}-\u{fdf0}👍]|[\u{fdd0}-\u{fdd3}]|\u{fdd0}){0,12}") {
            let json = serde_json::to_string(&text).unwrap();
            let data = read(&json).unwrap();
            prop_assert_eq!(replaced(&data), &*text);
            prop_assert_eq!(write(serde_json::to_string(&data).unwrap()), json);
        }
    }
}
