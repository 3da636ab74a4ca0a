//! Decodes values that many holders share, with at most one allocation. Serde's own decoders of
//! an `Arc` fill a `Box` first, and then copy it.

use std::cell::RefCell;
use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use serde::de::{Error, Unexpected, Visitor};
use serde::{Deserialize, Deserializer};

/// The names that each thread remembers, and the bytes of the longest.
const NAMES_MAX: usize = 512;
const NAME_BYTES_MAX: usize = 64;

/// A short text that many messages repeat, such as the id of a node. Names that one thread has
/// decoded usually share their memory, and are then compared by their address.
#[derive(Clone)]
pub(crate) struct Name(pub(crate) Arc<str>);

impl Ord for Name {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        match Arc::ptr_eq(&self.0, &other.0) {
            true => Ordering::Equal,
            false => self.0.cmp(&other.0),
        }
    }
}

impl PartialOrd for Name {
    #[inline]
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Name {
    #[inline]
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0) || self.0 == other.0
    }
}

impl Eq for Name {}

impl Hash for Name {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.0.hash(state);
    }
}

/// Returns a name, and allocates only if this thread does not remember it. A name replaces the
/// one that had its place, so the memory is bounded whatever the names are.
pub fn intern(name: &str) -> Arc<str> {
    thread_local! {
        static NAMES: RefCell<Vec<Arc<str>>> = RefCell::new(vec![Arc::default(); NAMES_MAX]);
    }
    if name.len() > NAME_BYTES_MAX {
        return name.into();
    }
    let place = xxhash_rust::xxh3::xxh3_64(name.as_bytes()) as usize % NAMES_MAX;
    NAMES.with_borrow_mut(|names| {
        if *names[place] != *name {
            names[place] = name.into();
        }
        Arc::clone(&names[place])
    })
}

/// Decodes a text that many messages repeat.
pub(crate) fn name<'de, D: Deserializer<'de>>(from: D) -> Result<Arc<str>, D::Error> {
    from.deserialize_str(TextVisitor(intern))
}

/// Decodes any other text.
pub(crate) fn text<'de, D: Deserializer<'de>>(from: D) -> Result<Arc<str>, D::Error> {
    from.deserialize_str(TextVisitor(|text| text.into()))
}

/// Decodes a value.
///
/// # Errors
/// Those of the value.
pub fn value<'de, T: Deserialize<'de>, D: Deserializer<'de>>(from: D) -> Result<Arc<T>, D::Error> {
    T::deserialize(from).map(Arc::new)
}

/// Decodes a list of values.
///
/// # Errors
/// Those of the list.
pub fn values<'de, T: Deserialize<'de>, D: Deserializer<'de>>(
    from: D,
) -> Result<Vec<Arc<T>>, D::Error> {
    #[derive(Deserialize)]
    #[serde(transparent, bound = "T: Deserialize<'de>")]
    struct Element<T>(#[serde(deserialize_with = "value")] Arc<T>);
    let elements = Vec::<Element<T>>::deserialize(from)?;
    Ok(elements.into_iter().map(|element| element.0).collect())
}

struct TextVisitor(fn(&str) -> Arc<str>);

impl Visitor<'_> for TextVisitor {
    type Value = Arc<str>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a string")
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Arc<str>, E> {
        Ok(self.0(text))
    }

    fn visit_bytes<E: Error>(self, bytes: &[u8]) -> Result<Arc<str>, E> {
        let text = std::str::from_utf8(bytes);
        text.map(self.0)
            .map_err(|_| E::invalid_value(Unexpected::Bytes(bytes), &self))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_name_shares_its_memory() {
        assert!(Arc::ptr_eq(&intern("n1"), &intern("n1")));
        let long = "x".repeat(NAME_BYTES_MAX + 1);
        assert!(!Arc::ptr_eq(&intern(&long), &intern(&long)));
    }

    #[test]
    fn many_names_stay_distinct_and_only_some_are_remembered() {
        let texts = Vec::from_iter((0..10 * NAMES_MAX).map(|number| format!("app-{number}")));
        let names = Vec::from_iter(texts.iter().map(|text| intern(text)));
        assert!(
            names
                .iter()
                .zip(&texts)
                .all(|(name, text)| **name == **text)
        );
        let remembered = names.iter().filter(|name| Arc::strong_count(name) > 1);
        assert!(remembered.count() <= NAMES_MAX);
        assert!(Name(intern("app-0")) == Name(Arc::clone(&names[0])));
        assert!(Name(intern("app-0")) < Name(intern("app-1")));
    }
}
