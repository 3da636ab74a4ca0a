//! Reads values of the file with the rules of [`values`], whatever type they
//! have in TOML: a number can be in quotes, and a text can be a number.

use std::fmt::{self, Display};
use std::marker::PhantomData;
use std::net::SocketAddr;
use std::str::FromStr;

use clap::ValueEnum;
use proto::app::Secret;
use serde::de::{Error, IntoDeserializer, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};

use super::address::{self, BusServers, InvalidServers};
use super::values::{self, List, LogFormat};

/// A value as text.
struct Scalar {
    text: String,
    /// Whether the text can differ from the one in the file, such as 1.5 for 1.50.
    reshaped: bool,
}

impl Scalar {
    fn new(value: impl Display, reshaped: bool) -> Self {
        Self {
            text: value.to_string(),
            reshaped,
        }
    }

    /// The text, if it is the same as in the file.
    fn text<E: Error>(self) -> Result<String, E> {
        if self.reshaped {
            return Err(E::custom("expected a text in quotes"));
        }
        Ok(self.text)
    }
}

impl<'de> Deserialize<'de> for Scalar {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct AnyScalar;
        impl Visitor<'_> for AnyScalar {
            type Value = Scalar;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a text or a number")
            }

            fn visit_str<E: Error>(self, text: &str) -> Result<Scalar, E> {
                Ok(Scalar::new(text, false))
            }

            fn visit_i64<E: Error>(self, number: i64) -> Result<Scalar, E> {
                Ok(Scalar::new(number, false))
            }

            fn visit_u64<E: Error>(self, number: u64) -> Result<Scalar, E> {
                Ok(Scalar::new(number, false))
            }

            fn visit_i128<E: Error>(self, number: i128) -> Result<Scalar, E> {
                Ok(Scalar::new(number, false))
            }

            fn visit_u128<E: Error>(self, number: u128) -> Result<Scalar, E> {
                Ok(Scalar::new(number, false))
            }

            fn visit_f64<E: Error>(self, number: f64) -> Result<Scalar, E> {
                Ok(Scalar::new(number, true))
            }

            fn visit_bool<E: Error>(self, value: bool) -> Result<Scalar, E> {
                Ok(Scalar::new(value, true))
            }
        }
        deserializer.deserialize_any(AnyScalar)
    }
}

/// A required value.
pub(super) fn text<'de, D, T>(deserializer: D) -> Result<T, D::Error>
where
    D: Deserializer<'de>,
    T: FromStr<Err: Display>,
{
    let text = Scalar::deserialize(deserializer)?.text()?;
    values::clean(&text).parse().map_err(D::Error::custom)
}

/// An optional value. An empty text means no value.
pub(super) fn optional<'de, D, T>(deserializer: D) -> Result<Option<T>, D::Error>
where
    D: Deserializer<'de>,
    T: FromStr<Err: Display>,
{
    optional_by(deserializer, T::from_str)
}

/// An optional value that a function parses.
pub(super) fn optional_by<'de, D, T, E>(
    deserializer: D,
    read: impl FnOnce(&str) -> Result<T, E>,
) -> Result<Option<T>, D::Error>
where
    D: Deserializer<'de>,
    E: Display,
{
    let text = Scalar::deserialize(deserializer)?.text()?;
    match values::clean(&text) {
        "" => Ok(None),
        text => read(text).map(Some).map_err(D::Error::custom),
    }
}

/// An admin address.
pub(super) fn admin<'de, D: Deserializer<'de>>(d: D) -> Result<Option<SocketAddr>, D::Error> {
    optional_by(d, address::admin)
}

/// The setting `listen`, which can be `{ env = "NAME" }`.
pub(super) fn listen<'de, D: Deserializer<'de>>(d: D) -> Result<Option<address::Listen>, D::Error> {
    #[derive(Deserialize)]
    #[serde(
        untagged,
        expecting = "expected an address, a port or { env = \"NAME\" }"
    )]
    enum Written {
        Variable { env: String },
        Other(Scalar),
    }
    let text = match Written::deserialize(d)? {
        Written::Variable { env } => format!("${env}"),
        Written::Other(scalar) => scalar.text()?,
    };
    optional(text.into_deserializer())
}

/// An address to listen on.
pub(super) fn to_listen_on<'de, D: Deserializer<'de>>(
    d: D,
) -> Result<Option<SocketAddr>, D::Error> {
    optional_by(d, address::to_listen_on)
}

/// A log format, in any case.
pub(super) fn log_format<'de, D: Deserializer<'de>>(d: D) -> Result<Option<LogFormat>, D::Error> {
    optional_by(d, |text| LogFormat::from_str(text, true))
}

/// A secret. Quotes can be a part of it, and no error contains it.
pub(super) fn secret<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Secret, D::Error> {
    let text = Scalar::deserialize(deserializer)?.text()?;
    Ok(Secret::new(values::trim(&text)))
}

/// One of the words of an enum.
pub(super) fn word<'de, D, T>(deserializer: D) -> Result<T, D::Error>
where
    D: Deserializer<'de>,
    T: Deserialize<'de>,
{
    let text = Scalar::deserialize(deserializer)?.text::<D::Error>()?;
    T::deserialize(
        values::clean(&text)
            .to_ascii_lowercase()
            .into_deserializer(),
    )
}

/// A TOML list, or a text with commas, spaces or line ends between the items.
pub(super) fn list<'de, D, T>(deserializer: D) -> Result<Vec<T>, D::Error>
where
    D: Deserializer<'de>,
    T: FromStr<Err: Display>,
{
    struct Items<T>(PhantomData<T>);

    /// One item of a TOML list, which can itself contain separators.
    struct Item<T>(Vec<T>);

    impl<'de, T: FromStr<Err: Display>> Deserialize<'de> for Item<T> {
        fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
            let text = Scalar::deserialize(deserializer)?.text()?;
            read(&text).map(Self)
        }
    }

    fn read<T: FromStr<Err: Display>, E: Error>(text: &str) -> Result<Vec<T>, E> {
        let items = values::items(values::clean(text));
        items.map(|item| item.parse().map_err(E::custom)).collect()
    }

    impl<'de, T: FromStr<Err: Display>> Visitor<'de> for Items<T> {
        type Value = Vec<T>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("a list")
        }

        fn visit_str<E: Error>(self, text: &str) -> Result<Vec<T>, E> {
            read(text)
        }

        fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Vec<T>, A::Error> {
            let mut all = Vec::new();
            while let Some(Item(some)) = items.next_element()? {
                all.extend(some);
            }
            Ok(all)
        }
    }
    deserializer.deserialize_any(Items(PhantomData))
}

/// A value whose type parses a list from one text. It can also be a TOML list.
pub(super) fn joined<'de, D, T>(deserializer: D) -> Result<Option<T>, D::Error>
where
    D: Deserializer<'de>,
    T: FromStr<Err: Display>,
{
    let items: Vec<String> = list(deserializer)?;
    if items.is_empty() {
        return Ok(None);
    }
    items.join(",").parse().map(Some).map_err(D::Error::custom)
}

/// A list in the type of a flag that can be repeated.
pub(super) fn lists<'de, D, T>(deserializer: D) -> Result<Vec<List<T>>, D::Error>
where
    D: Deserializer<'de>,
    T: FromStr<Err: Display>,
{
    list(deserializer).map(|items| vec![List(items)])
}

/// The servers of the bus, in the type of their flag.
pub(super) fn bus<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<Result<BusServers, InvalidServers>>, D::Error> {
    Ok(joined(deserializer)?.map(Ok))
}

/// Yes or no.
pub(super) fn boolean<'de, D, B>(deserializer: D) -> Result<B, D::Error>
where
    D: Deserializer<'de>,
    B: From<bool>,
{
    let Scalar { text, .. } = Scalar::deserialize(deserializer)?;
    let value = values::boolean(values::clean(&text)).map_err(D::Error::custom)?;
    Ok(value.into())
}

/// A number or an optional number.
pub(super) trait Number: Sized {
    type Integer: TryFrom<u64>;

    fn new(number: Option<Self::Integer>) -> Option<Self>;
}

macro_rules! numbers {
    ($($number:ty)*) => {$(
        impl Number for $number {
            type Integer = Self;

            fn new(number: Option<Self>) -> Option<Self> {
                number
            }
        }

        impl Number for Option<$number> {
            type Integer = $number;

            fn new(number: Self) -> Option<Self> {
                Some(number)
            }
        }
    )*};
}

numbers!(u8 u32 u64 usize);

fn number<'de, D, N>(
    deserializer: D,
    read: fn(&str) -> Result<N::Integer, String>,
) -> Result<N, D::Error>
where
    D: Deserializer<'de>,
    N: Number,
{
    let Scalar { text, .. } = Scalar::deserialize(deserializer)?;
    let text = values::clean(&text);
    let number = match (text, N::new(None)) {
        ("", Some(none)) => return Ok(none),
        _ => read(text).map_err(|problem| D::Error::custom(format!("{text:?}: {problem}")))?,
    };
    N::new(Some(number)).ok_or_else(|| D::Error::custom("expected a number"))
}

/// A whole number.
pub(super) fn count<'de, D: Deserializer<'de>, N: Number>(d: D) -> Result<N, D::Error> {
    number(d, values::count)
}

/// Seconds, or a time with a unit.
pub(super) fn seconds<'de, D: Deserializer<'de>, N: Number>(d: D) -> Result<N, D::Error> {
    number(d, values::seconds)
}

/// A whole number whose default depends on other settings.
pub(super) fn optional_count<'de, D: Deserializer<'de>, N: Number>(
    d: D,
) -> Result<Option<N>, D::Error> {
    count(d).map(Some)
}

/// A time whose default depends on other settings.
pub(super) fn optional_seconds<'de, D: Deserializer<'de>, N: Number>(
    d: D,
) -> Result<Option<N>, D::Error> {
    seconds(d).map(Some)
}

/// Bytes, or a size with a unit.
pub(super) fn bytes<'de, D: Deserializer<'de>, N: Number>(d: D) -> Result<N, D::Error> {
    number(d, values::bytes)
}

/// A memory budget.
pub(super) fn memory_budget<'de, D: Deserializer<'de>>(d: D) -> Result<Option<usize>, D::Error> {
    number(d, config_core::memory::parse_budget)
}
