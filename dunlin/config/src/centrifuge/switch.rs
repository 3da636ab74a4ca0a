//! The key `centrifuge` of an app: a boolean, or a table.

use std::fmt;

use serde::de::value::MapAccessDeserializer;
use serde::de::{Error, MapAccess, Unexpected, Visitor};
use serde::{Deserialize, Deserializer, Serialize};

use super::CentrifugeConfig;
use crate::key::prelude::*;
use crate::key::{Needed, Table};
use crate::values;

/// Whether an app serves the protocol, and by which rules.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(untagged)]
pub(crate) enum Centrifuge {
    Switch(bool),
    Table(Box<CentrifugeConfig>),
}

impl Centrifuge {
    /// That of the default app of `dunlin dev`.
    pub(crate) fn for_development() -> Self {
        Self::Table(CentrifugeConfig::for_development().into())
    }
}

/// An untagged enum would lose the place and the reason of an error in the table.
impl<'de> Deserialize<'de> for Centrifuge {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_any(SwitchOrTable)
    }
}

pub(crate) struct SwitchOrTable;

impl Syntax<Option<Centrifuge>> for SwitchOrTable {
    fn read<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Centrifuge>, D::Error> {
        Plain::read(from)
    }

    fn needed(value: &Option<Centrifuge>) -> Option<Needed> {
        match value.as_ref()? {
            Centrifuge::Switch(_) => Some((Three, "a boolean in centrifuge")),
            Centrifuge::Table(table) if table.has_paths_by_app() => {
                Some((Four, "centrifuge.paths without centrifuge.bare_paths"))
            }
            Centrifuge::Table(table) => table.needed(),
        }
    }
}

impl<'de> Visitor<'de> for SwitchOrTable {
    type Value = Centrifuge;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("false, true, or the table [apps.centrifuge]")
    }

    fn visit_bool<E: Error>(self, is_on: bool) -> Result<Centrifuge, E> {
        Ok(Centrifuge::Switch(is_on))
    }

    /// The error does not repeat the text, which can be a whole table with its secrets.
    fn visit_str<E: Error>(self, text: &str) -> Result<Centrifuge, E> {
        let is_on = values::boolean(values::clean(text));
        let invalid = |_| E::invalid_type(Unexpected::Other("a text"), &self);
        is_on.map(Centrifuge::Switch).map_err(invalid)
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Centrifuge, A::Error> {
        Box::deserialize(MapAccessDeserializer::new(map)).map(Centrifuge::Table)
    }
}
