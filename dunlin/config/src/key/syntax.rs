//! How values are written. A flag, a variable and the file have the same rules, those of [`values`].

use std::collections::BTreeMap;
use std::fmt::Display;
use std::marker::PhantomData;
use std::path::PathBuf;
use std::str::FromStr;

use clap::builder::TypedValueParser;
use clap::{Arg, ArgAction, ValueEnum};
use serde::de::{DeserializeOwned, Error, IntoDeserializer};
use serde::{Deserialize, Deserializer};

use super::scalar::{self, Scalar};
use super::{Needed, Table, Value, highest};
use crate::values;

/// A way to write a value of the type `T`.
pub(crate) trait Syntax<T>: 'static {
    /// What the help calls the value of a flag.
    const VALUE_NAME: &'static str = "TEXT";

    /// Whether an empty text at the top of the file counts as not set, like an empty variable.
    const MAY_BE_EMPTY: bool = true;

    /// Parses a flag or a variable. What only the file can have needs just [`Syntax::read`].
    fn parse(_: &str) -> Result<T, String> {
        Err("only the file can have this value".into())
    }

    /// Reads a value of the file, or of a stored app.
    fn read<'de, D: Deserializer<'de>>(from: D) -> Result<T, D::Error> {
        let text = Scalar::deserialize(from)?.text()?;
        Self::parse(values::clean(&text)).map_err(D::Error::custom)
    }

    fn flag(flag: Arg) -> Arg {
        flag
    }

    /// Joins the values of a flag that can be repeated.
    fn join(_first: T, second: T) -> T {
        second
    }

    /// Whether a printed configuration leaves this value out.
    fn is_absent(value: &T) -> bool
    where
        T: Value,
    {
        serde_json::to_value(value).is_ok_and(|value| value.is_null())
    }

    /// The format that this value needs, if it can be later than that of its key.
    fn needed(_: &T) -> Option<Needed> {
        None
    }
}

/// A number, or an optional one.
pub(crate) trait Number: From<Self::Integer> {
    type Integer: Copy + TryFrom<u64>;

    fn get(&self) -> Option<u64>;
}

macro_rules! numbers {
    ($($integer:ty),*) => {$(
        impl Number for $integer {
            type Integer = Self;

            fn get(&self) -> Option<u64> {
                Some(*self as u64)
            }
        }

        impl Number for Option<$integer> {
            type Integer = $integer;

            fn get(&self) -> Option<u64> {
                self.as_ref()?.get()
            }
        }
    )*};
}

numbers!(u8, u32, u64, usize);

/// What a number counts.
pub(crate) trait Unit: 'static {
    const NAME: &'static str;

    fn amount<N: TryFrom<u64>>(text: &str) -> Result<N, String>;
}

impl<U: Unit, N: Number> Syntax<N> for U {
    const VALUE_NAME: &'static str = U::NAME;

    fn parse(text: &str) -> Result<N, String> {
        U::amount::<N::Integer>(text).map(N::from)
    }

    fn read<'de, D: Deserializer<'de>>(from: D) -> Result<N, D::Error> {
        let Scalar { text, .. } = Scalar::deserialize(from)?;
        let text = values::clean(&text);
        Self::parse(text).map_err(|why| D::Error::custom(format!("{text:?}: {why}")))
    }
}

/// A whole number.
pub(crate) struct Count;

impl Unit for Count {
    const NAME: &'static str = "N";

    fn amount<N: TryFrom<u64>>(text: &str) -> Result<N, String> {
        values::count(text)
    }
}

/// Seconds, or a time with a unit.
pub(crate) struct Seconds;

impl Unit for Seconds {
    const NAME: &'static str = "SECONDS";

    fn amount<N: TryFrom<u64>>(text: &str) -> Result<N, String> {
        values::seconds(text)
    }
}

/// Bytes, or a size with a unit.
pub(crate) struct Bytes;

impl Unit for Bytes {
    const NAME: &'static str = "BYTES";

    fn amount<N: TryFrom<u64>>(text: &str) -> Result<N, String> {
        values::bytes(text)
    }
}

/// Yes or no. The flag alone means yes.
pub(crate) struct Boolean;

impl<B: From<bool>> Syntax<B> for Boolean {
    const VALUE_NAME: &'static str = "BOOL";
    // A template that has left `durable` empty must not turn it off without a word.
    const MAY_BE_EMPTY: bool = false;

    fn parse(text: &str) -> Result<B, String> {
        values::boolean(text).map(B::from)
    }

    fn read<'de, D: Deserializer<'de>>(from: D) -> Result<B, D::Error> {
        let Scalar { text, .. } = Scalar::deserialize(from)?;
        Self::parse(values::clean(&text)).map_err(D::Error::custom)
    }

    fn flag(flag: Arg) -> Arg {
        flag.num_args(0..=1)
            .require_equals(true)
            .default_missing_value("true")
    }
}

/// A text that the type parses.
pub(crate) struct Text;

impl<T: FromStr<Err: Display>> Syntax<T> for Text {
    fn parse(text: &str) -> Result<T, String> {
        text.parse().map_err(|why: T::Err| why.to_string())
    }
}

/// The same, but an empty text in the file means no value.
pub(crate) struct OptionalText;

impl<T: FromStr<Err: Display>> Syntax<Option<T>> for OptionalText {
    fn parse(text: &str) -> Result<Option<T>, String> {
        Text::parse(text).map(Some)
    }

    fn read<'de, D: Deserializer<'de>>(from: D) -> Result<Option<T>, D::Error> {
        match values::clean(&Scalar::deserialize(from)?.text()?) {
            "" => Ok(None),
            text => Self::parse(text).map_err(D::Error::custom),
        }
    }
}

/// The path of a file. That of a flag need not be UTF-8.
pub(crate) struct FilePath;

impl Syntax<Option<PathBuf>> for FilePath {
    const VALUE_NAME: &'static str = "FILE";

    fn read<'de, D: Deserializer<'de>>(from: D) -> Result<Option<PathBuf>, D::Error> {
        OptionalText::read(from)
    }

    fn flag(flag: Arg) -> Arg {
        flag.value_parser(values::path().map(Some))
    }
}

/// A word of an enum, in any case.
pub(crate) struct Word;

impl<T: DeserializeOwned> Syntax<T> for Word {
    fn read<'de, D: Deserializer<'de>>(from: D) -> Result<T, D::Error> {
        let text = Scalar::deserialize(from)?.text::<D::Error>()?;
        T::deserialize(
            values::clean(&text)
                .to_ascii_lowercase()
                .into_deserializer(),
        )
    }
}

/// A word of the enum `E`, whose words the help of the flag lists.
pub(crate) struct Choice<E>(PhantomData<E>);

impl<E: ValueEnum + Value, T: From<E> + Value> Syntax<T> for Choice<E> {
    fn parse(text: &str) -> Result<T, String> {
        E::from_str(text, true).map(T::from).map_err(|_| {
            let words = E::value_variants().iter().filter_map(E::to_possible_value);
            let words = Vec::from_iter(words.map(|word| word.get_name().to_owned()));
            format!("expected one of `{}`", words.join("`, `"))
        })
    }

    fn flag(flag: Arg) -> Arg {
        flag.value_parser(values::word::<E>().map(T::from))
            .ignore_case(true)
    }
}

/// A list, or a text with commas, spaces or line ends between the items. Its flag can be repeated.
pub(crate) struct List;

impl<T: FromStr<Err: Display>> Syntax<Vec<T>> for List {
    fn parse(text: &str) -> Result<Vec<T>, String> {
        values::items(text).map(Text::parse).collect()
    }

    fn read<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<T>, D::Error> {
        scalar::list(from)
    }

    fn flag(flag: Arg) -> Arg {
        flag.action(ArgAction::Append)
    }

    fn join(mut first: Vec<T>, second: Vec<T>) -> Vec<T> {
        first.extend(second);
        first
    }
}

/// A list that the type parses as one text. An empty one means no value.
pub(crate) struct Joined;

impl<T: FromStr<Err: Display>> Syntax<Option<T>> for Joined {
    fn parse(text: &str) -> Result<Option<T>, String> {
        Text::parse(text).map(Some)
    }

    fn read<'de, D: Deserializer<'de>>(from: D) -> Result<Option<T>, D::Error> {
        match scalar::list::<D, String>(from)?.join(",").as_str() {
            "" => Ok(None),
            text => Self::parse(text).map_err(D::Error::custom),
        }
    }
}

/// What the type reads by itself, such as a secret or a map.
pub(crate) struct Plain;

impl<T: DeserializeOwned> Syntax<T> for Plain {
    const MAY_BE_EMPTY: bool = false;

    fn read<'de, D: Deserializer<'de>>(from: D) -> Result<T, D::Error> {
        T::deserialize(from)
    }
}

/// An optional table, a list of tables, or tables by name.
pub(crate) struct Tables;

pub(crate) trait Nested: DeserializeOwned {
    fn tables(&self) -> impl Iterator<Item = &impl Table>;
}

impl<T: Table + DeserializeOwned> Nested for Option<T> {
    fn tables(&self) -> impl Iterator<Item = &impl Table> {
        self.iter()
    }
}

impl<T: Table + DeserializeOwned> Nested for Vec<T> {
    fn tables(&self) -> impl Iterator<Item = &impl Table> {
        self.iter()
    }
}

impl<T: Table + DeserializeOwned> Nested for BTreeMap<String, T> {
    fn tables(&self) -> impl Iterator<Item = &impl Table> {
        self.values()
    }
}

impl<T: Nested> Syntax<T> for Tables {
    fn read<'de, D: Deserializer<'de>>(from: D) -> Result<T, D::Error> {
        T::deserialize(from)
    }

    fn is_absent(value: &T) -> bool {
        value.tables().next().is_none()
    }

    fn needed(value: &T) -> Option<Needed> {
        highest(value.tables().map(Table::needed))
    }
}
