//! The JSON of backends and clients, with the names of its fields in lower case.
//!
//! Centrifugo reads these names without regard to case, and Go and .NET write capitals by default.
//! An ignored `Error` would admit the client that the backend refuses. Payloads, tags and the names of
//! channels stay as they are.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;

use serde::de::{MapAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;

/// The places in an object that have fields. No shape contains itself, which bounds the work.
#[derive(Debug, Clone, Copy)]
pub(super) enum Shape {
    /// The names are fields, and those in the list have fields again.
    Fields(&'static [(&'static str, Self)]),
    /// The names are fields, and each value has this shape.
    FieldsOf(&'static Self),
    /// The names are data, and each value has this shape.
    MapOf(&'static Self),
}

const FEW_MEMBERS: usize = 8;

/// An object whose values are left alone.
pub(super) const FLAT: Shape = Shape::Fields(&[]);

const OVERRIDE: (&str, Shape) = ("override", Shape::FieldsOf(&FLAT));

/// A request of the server API, or the result of a proxy.
pub(super) const REQUEST: Shape = Shape::Fields(&[
    OVERRIDE,
    ("subs", Shape::MapOf(&Shape::Fields(&[OVERRIDE]))),
    ("disconnect", FLAT),
    ("since", FLAT),
    ("recover_since", FLAT),
]);

pub(super) const PROXY_ANSWER: Shape =
    Shape::Fields(&[("result", REQUEST), ("error", FLAT), ("disconnect", FLAT)]);

const SUBSCRIBE: Shape = Shape::Fields(&[FILTER]);
/// The filters inside a filter keep their names.
const FILTER: (&str, Shape) = ("tf", FLAT);

/// What a client sends to connect, or any other of its requests.
pub(super) const OF_CLIENT: Shape =
    Shape::Fields(&[("subs", Shape::MapOf(&SUBSCRIBE)), ("since", FLAT), FILTER]);

pub(super) const COMMAND: Shape = Shape::FieldsOf(&OF_CLIENT);

/// The same JSON with its fields in lower case. Of two equal fields the later counts, unless it is
/// `null`. Anything but an object is returned as it is, for its reader to refuse.
pub(super) fn normalize(json: &str, shape: Shape) -> Cow<'_, str> {
    let Ok(Members(members)) = serde_json::from_str(json) else {
        return json.into();
    };
    if is_normal(&members, shape) {
        return json.into();
    }
    let (mut normal, mut is_changed) = (BTreeMap::new(), false);
    for (Name(mut name), value) in members {
        if !matches!(shape, Shape::MapOf(_)) && name.bytes().any(|byte| byte.is_ascii_uppercase()) {
            (name, is_changed) = (name.to_ascii_lowercase().into(), true);
        }
        let inner = match shape {
            Shape::Fields(nested) => nested.iter().find(|it| it.0 == name).map(|it| it.1),
            Shape::FieldsOf(inner) | Shape::MapOf(inner) => Some(*inner),
        };
        let value = inner.map_or(value.get().into(), |inner| normalize(value.get(), inner));
        let is_repeated = normal.contains_key(&name);
        is_changed |= is_repeated || matches!(value, Cow::Owned(_));
        if !is_repeated || value != "null" {
            normal.insert(name, value);
        }
    }
    if !is_changed {
        return json.into();
    }
    let member = |(name, value): (Cow<'_, str>, Cow<'_, str>)| {
        format!("{}:{value}", serde_json::Value::from(name))
    };
    let members: Vec<String> = normal.into_iter().map(member).collect();
    format!("{{{}}}", members.join(",")).into()
}

/// Whether a few members need no change, as those of most requests. Larger objects are not compared
/// in pairs.
fn is_normal(members: &[(Name<'_>, &RawValue)], shape: Shape) -> bool {
    let Shape::Fields(nested) = shape else {
        return false;
    };
    let is_plain = |(at, (Name(name), _)): (usize, &(Name<'_>, _))| {
        !name.bytes().any(|byte| byte.is_ascii_uppercase())
            && nested.iter().all(|(field, _)| field != name)
            && members[..at]
                .iter()
                .all(|(Name(earlier), _)| earlier != name)
    };
    members.len() <= FEW_MEMBERS && members.iter().enumerate().all(is_plain)
}

/// The members of an object, in their order.
struct Members<'a>(Vec<(Name<'a>, &'a RawValue)>);

/// A text that is copied only if it has escapes.
#[derive(Default, Deserialize)]
pub(super) struct Name<'a>(#[serde(borrow)] pub(super) Cow<'a, str>);

impl<'de> Deserialize<'de> for Members<'de> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_map(Self(Vec::new()))
    }
}

impl<'de> Visitor<'de> for Members<'de> {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Self, A::Error> {
        while let Some(member) = map.next_entry()? {
            self.0.push(member);
        }
        Ok(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_get_lower_case_and_data_stays() {
        for (json, expected) in [
            (
                r#"{"Result":null,"ERROR":{"Code":403}}"#,
                r#"{"error":{"code":403},"result":null}"#,
            ),
            (r#"{"\u0045rror":{}}"#, r#"{"error":{}}"#),
            (
                r#"{"error":{"code":1},"Error":null}"#,
                r#"{"error":{"code":1}}"#,
            ),
            (
                r#"{"result":{"User":"1","user":"A"}}"#,
                r#"{"result":{"user":"A"}}"#,
            ),
            (
                r#"{"result":{"Data":{"Z": 1.0,"A":"\ud83d"},"Tags":{"Lang":"De"}}}"#,
                r#"{"result":{"data":{"Z": 1.0,"A":"\ud83d"},"tags":{"Lang":"De"}}}"#,
            ),
            (
                r#"{"result":{"subs":{"Room":{"Override":{"Presence":{"Value":true}}}}}}"#,
                r#"{"result":{"subs":{"Room":{"override":{"presence":{"value":true}}}}}}"#,
            ),
            (r#"{"Error":"#, r#"{"Error":"#),
        ] {
            assert_eq!(normalize(json, PROXY_ANSWER), expected);
        }
    }

    #[test]
    fn the_usual_request_is_not_copied() {
        let json = r#"{"channel":"Room","data":{"Title":1}}"#;
        assert!(matches!(normalize(json, REQUEST), Cow::Borrowed(same) if same == json));
    }
}
