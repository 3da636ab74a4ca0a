//! The parameters of a request, from its query or its JSON body. An empty one counts as absent, and
//! an unknown one is an error: a mistyped filter must not look like a result.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::str::FromStr;

use admin_core::wire::api::channels::LIMIT_MAX;
use apps_core::edit::{Refusal, Settings};
use proto::channel::{Alphabet, ChannelKey, ChannelName};

/// Rows of a page without the parameter `limit`.
const LIMIT_DEFAULT: usize = 100;
/// Most bytes of a parameter in a query.
const BYTES_MAX: usize = 1_024;

pub(super) struct Parameters(BTreeMap<String, String>);

impl Parameters {
    pub(super) fn of_query(query: Option<&str>, known: &[&str]) -> Result<Self, Refusal> {
        let mut all = Self(BTreeMap::new());
        for (name, value) in form_urlencoded::parse(query.unwrap_or_default().as_bytes()) {
            if value.len() > BYTES_MAX {
                return Err((400, format!("{name}: at most {BYTES_MAX} bytes")));
            }
            all.insert(&name, &value, known)?;
        }
        Ok(all)
    }

    pub(super) fn of_body(body: &Settings, known: &[&str]) -> Result<Self, Refusal> {
        let mut all = Self(BTreeMap::new());
        for (name, value) in body {
            all.insert(name, value.as_str().unwrap_or_default(), known)?;
            if !value.is_string() {
                return Err((400, format!("{name}: expected a string")));
            }
        }
        Ok(all)
    }

    fn insert(&mut self, name: &str, value: &str, known: &[&str]) -> Result<(), Refusal> {
        if !known.contains(&name) {
            return Err((
                400,
                format!("{name:?} is unknown; expected {}", known.join(", ")),
            ));
        }
        match self.0.insert(name.into(), value.into()) {
            Some(_) => Err((400, format!("{name}: given twice"))),
            None => Ok(()),
        }
    }

    pub(super) fn optional<T: FromStr<Err: Display>>(
        &self,
        name: &str,
    ) -> Result<Option<T>, Refusal> {
        let text = self.0.get(name).filter(|text| !text.is_empty());
        let value = text.map(|text| text.parse()).transpose();
        value.map_err(|error| (400, format!("{name}: {error}")))
    }

    pub(super) fn required<T: FromStr<Err: Display>>(&self, name: &str) -> Result<T, Refusal> {
        self.optional(name)?
            .ok_or_else(|| (400, format!("{name}: missing")))
    }

    /// The channel of `app` and `name`.
    pub(super) fn key(&self) -> Result<ChannelKey, Refusal> {
        let channel = ChannelName::new(&self.required::<String>("name")?, Alphabet::Wide);
        Ok(ChannelKey {
            app: self.required("app")?,
            channel: channel.map_err(|error| (400, format!("name: {error}")))?,
        })
    }

    pub(super) fn limit(&self) -> Result<usize, Refusal> {
        match self.optional("limit") {
            Ok(None) => Ok(LIMIT_DEFAULT),
            Ok(Some(limit @ 1..=LIMIT_MAX)) => Ok(limit),
            _ => Err((400, format!("limit: expected 1 to {LIMIT_MAX}"))),
        }
    }
}
