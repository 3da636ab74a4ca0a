//! Reads a table from TOML or JSON. Names and values are checked while the parser is at them, so that it
//! can add the path and the line to an error.

use std::fmt;
use std::marker::PhantomData;

use serde::de::value::MapDeserializer;
use serde::de::{DeserializeSeed, Error, IgnoredAny, MapAccess, SeqAccess, Unexpected, Visitor};
use serde::{Deserialize, Deserializer};

use super::syntax::Syntax;
use super::{Key, Table, Value};

pub(crate) fn table<'de, T: Table, D: Deserializer<'de>>(from: D) -> Result<T, D::Error> {
    from.deserialize_any(TableVisitor(PhantomData))
}

/// A table in which no key is set. It must not have a required key.
pub(crate) fn defaults<T: Table>() -> T {
    table(serde_json::Map::new()).expect("each key has a default")
}

struct TableVisitor<T>(PhantomData<T>);

impl<'de, T: Table> Visitor<'de> for TableVisitor<T> {
    type Value = T;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a table")
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<T, A::Error> {
        T::read(map)
    }

    /// PHP and Lua write an empty table as an empty list.
    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<T, A::Error> {
        match items.next_element::<IgnoredAny>()? {
            None => T::read(MapDeserializer::new(std::iter::empty::<((), ())>())),
            Some(_) => Err(A::Error::invalid_type(Unexpected::Seq, &self)),
        }
    }
}

/// Reads one of these names.
pub(crate) struct Name(pub(crate) &'static [&'static str]);

impl<'de> DeserializeSeed<'de> for Name {
    type Value = &'static str;

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<&'static str, D::Error> {
        let name = String::deserialize(from)?;
        let known = self.0.iter().copied().find(|known| *known == name);
        known.ok_or_else(|| D::Error::unknown_field(&name, self.0))
    }
}

impl<'de, T: Value, S: Syntax<T>> DeserializeSeed<'de> for &Key<T, S> {
    type Value = T;

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<T, D::Error> {
        self.checked(S::read(from)?).map_err(D::Error::custom)
    }
}

impl<T: Value, S: Syntax<T>> Key<T, S> {
    /// Lets the next value of the map replace the default.
    pub(crate) fn read_if_named<'de, A: MapAccess<'de>>(
        &mut self,
        name: &str,
        map: &mut A,
    ) -> Result<(), A::Error> {
        if name == self.name {
            self.default = Some(map.next_value_seed(&*self)?);
        }
        Ok(())
    }

    pub(crate) fn into_value<E: Error>(self) -> Result<T, E> {
        self.default.ok_or_else(|| E::missing_field(self.name))
    }
}
