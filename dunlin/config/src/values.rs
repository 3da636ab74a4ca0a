//! The parsers of [`config_core::values`], for flags and variables.

use std::ffi::OsStr;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::str::FromStr;

use clap::builder::{EnumValueParser, PathBufValueParser, TypedValueParser};
use clap::{Arg, Command, ValueEnum};
pub use config_core::values::{boolean, bytes, clean, count, items, seconds, trim};
use serde::{Deserialize, Serialize};

/// Cleans the value of a flag or variable before parsing it.
#[derive(Clone)]
pub(crate) struct CleaningParser<P>(P);

impl<P: TypedValueParser> TypedValueParser for CleaningParser<P> {
    type Value = P::Value;

    fn parse_ref(
        &self,
        command: &Command,
        argument: Option<&Arg>,
        value: &OsStr,
    ) -> Result<Self::Value, clap::Error> {
        // Only a path can be invalid UTF-8.
        let value = value.to_str().map_or(value, |text| OsStr::new(clean(text)));
        self.0.parse_ref(command, argument, value)
    }

    fn possible_values(
        &self,
    ) -> Option<Box<dyn Iterator<Item = clap::builder::PossibleValue> + '_>> {
        self.0.possible_values()
    }
}

/// Parses a value with a function.
pub fn by<T, E>(
    read: impl Fn(&str) -> Result<T, E> + Clone + Send + Sync + 'static,
) -> impl TypedValueParser<Value = T>
where
    T: Clone + Send + Sync + 'static,
    E: Into<Box<dyn std::error::Error + Send + Sync + 'static>> + 'static,
{
    CleaningParser(read)
}

/// Parses a value with `FromStr`.
pub fn text<T>() -> impl TypedValueParser<Value = T>
where
    T: FromStr + Clone + Send + Sync + 'static,
    T::Err: Into<Box<dyn std::error::Error + Send + Sync + 'static>> + 'static,
{
    by(T::from_str)
}

/// Reads a path.
pub fn path() -> impl TypedValueParser<Value = PathBuf> {
    CleaningParser(PathBufValueParser::new())
}

/// Parses one of the words of an enum.
pub fn word<T: ValueEnum + Clone + Send + Sync + 'static>() -> impl TypedValueParser<Value = T> {
    CleaningParser(EnumValueParser::<T>::new())
}

/// Parses a value, and checks its range.
pub fn within<N>(
    read: fn(&str) -> Result<N, String>,
    range: RangeInclusive<N>,
) -> impl TypedValueParser<Value = N>
where
    N: PartialOrd + std::fmt::Display + Clone + Send + Sync + 'static,
{
    by(move |text| {
        let value = read(text)?;
        if range.contains(&value) {
            return Ok(value);
        }
        Err(format!("expected {} to {}", range.start(), range.end()))
    })
}

/// The log format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LogFormat {
    /// Lines of text for people.
    #[default]
    Text,
    /// One JSON object per line.
    Json,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_trimmed() {
        for text in ["a b", " a b\r\n", "\"a b\"\n", "'a b'", "\u{feff}a b"] {
            assert_eq!(clean(text), "a b", "{text:?}");
        }
        for text in ["\"a\" \"b\"", "\"", "a\"", "'a\""] {
            assert_eq!(clean(text), text);
        }
        assert!(items(" 1, 2\n3,\n\n4 ").eq(["1", "2", "3", "4"]));
    }

    #[test]
    fn times_have_units() {
        for (text, secs) in [
            ("30", 30),
            ("30.0", 30),
            ("1_000", 1_000),
            ("30s", 30),
            ("30 sec", 30),
            ("2m", 120),
            ("2 Minutes", 120),
            ("1.5h", 5_400),
            ("1m30s", 90),
            ("1h 0m 1s", 3_601),
            ("3000ms", 3),
            ("1d", 86_400),
        ] {
            assert_eq!(seconds::<u64>(text), Ok(secs), "{text}");
        }
        for text in [
            "",
            "s",
            "-1",
            "1.5",
            "1,5",
            "500ms",
            "30k",
            "1m30",
            "30 s x",
            "1e3",
            ".",
            "_1",
            "1.2.3s",
            "99999999999999999999999999999999999999999h",
        ] {
            let error = seconds::<u64>(text).unwrap_err();
            assert!(error.contains("30s, 5m or 2h"), "{text}: {error}");
        }
    }

    #[test]
    fn sizes_are_multiples_of_1024() {
        for (text, size) in [
            ("65536", 65_536),
            ("64k", 65_536),
            ("64 KiB", 65_536),
            ("10MB", 10_485_760),
            ("1.5m", 1_572_864),
            ("2G", 2_147_483_648),
            ("100 b", 100),
        ] {
            assert_eq!(bytes::<usize>(text), Ok(size), "{text}");
        }
        for text in ["10s", "k", "0.3k", "10 MB/s"] {
            let error = bytes::<usize>(text).unwrap_err();
            assert!(error.contains("64k or 10MB"), "{text}: {error}");
        }
        assert!(bytes::<u32>("4G").unwrap_err().contains("too large"));
        assert_eq!(count::<u8>("1_0"), Ok(10));
        assert!(count::<u8>("10k").unwrap_err().contains("whole number"));
    }

    #[test]
    fn yes_and_no_have_several_spellings() {
        for (text, value) in [("true", true), ("YES", true), ("1", true), ("off", false)] {
            assert_eq!(boolean(text), Ok(value));
        }
        assert!(boolean("maybe").is_err());
    }
}
