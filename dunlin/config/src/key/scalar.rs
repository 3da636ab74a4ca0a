//! Reads values of the file as text, whatever type they have in TOML: a number can be in quotes, and a
//! text can be a number.

use std::fmt::{self, Display};
use std::marker::PhantomData;
use std::str::FromStr;

use serde::de::{Error, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};

use crate::values;

/// A value as text.
pub(crate) struct Scalar {
    pub(crate) text: String,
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
    pub(crate) fn text<E: Error>(self) -> Result<String, E> {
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

/// A TOML list, or a text with commas, spaces or line ends between the items.
pub(crate) fn list<'de, D, T>(deserializer: D) -> Result<Vec<T>, D::Error>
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
