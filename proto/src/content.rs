//! What a backend or a client publishes. It has the form of no client protocol: each protocol
//! defines what its clients receive for the parts that it cannot carry.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD as BASE64, Engine};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::id::ConnectionId;

/// Longest event name, in bytes.
pub const EVENT_BYTES_MAX: usize = 200;

/// Names and values by which subscribers can filter publications.
pub type Tags = BTreeMap<Box<str>, Box<str>>;

/// The data of a publication.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Payload {
    /// Text as the publisher sent it, except for lone [surrogates](crate::surrogates).
    Text(Arc<str>),
    /// Any bytes. The pointer is thin, so that a payload is as small as a text.
    Binary(Arc<Bytes>),
}

impl Payload {
    /// The text or the bytes.
    pub fn as_bytes(&self) -> &[u8] {
        match self {
            Self::Text(text) => text.as_bytes(),
            Self::Binary(bytes) => bytes,
        }
    }

    /// The form for readers that can only receive text: bytes become base64.
    pub fn to_text(&self) -> Cow<'_, str> {
        match self {
            Self::Text(text) => Cow::Borrowed(text),
            Self::Binary(bytes) => Cow::Owned(BASE64.encode(&**bytes)),
        }
    }
}

impl From<Arc<str>> for Payload {
    fn from(text: Arc<str>) -> Self {
        Self::Text(text)
    }
}

impl From<&str> for Payload {
    fn from(text: &str) -> Self {
        Self::Text(text.into())
    }
}

impl From<String> for Payload {
    fn from(text: String) -> Self {
        Self::Text(text.into())
    }
}

impl From<Bytes> for Payload {
    fn from(bytes: Bytes) -> Self {
        Self::Binary(Arc::new(bytes))
    }
}

/// The client that has published a message.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Publisher {
    /// Its connection.
    pub connection: Option<ConnectionId>,
    /// The id of its user, if it has one in this channel.
    pub user: Option<Arc<str>>,
    /// What subscribers learn about it: JSON, as the application signed it.
    pub info: Option<Arc<str>>,
}

/// A message for the subscribers of a channel.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Content {
    /// The name of the event: 1 to [`EVENT_BYTES_MAX`] bytes. Names that begin with `dunlin:`
    /// are reserved, and those that begin with `client-` are reserved for clients.
    pub event: Arc<str>,
    /// The data.
    pub data: Payload,
    /// The connection that does not receive the message.
    pub exclude: Option<ConnectionId>,
    details: Option<Arc<Details>>,
}

/// The parts that few messages have. They share one pointer, because histories hold many messages.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Details {
    tags: Tags,
    publisher: Option<Publisher>,
    keeping: Keeping,
}

/// How the owner treats a message, if not as usual. Since format 2.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Keeping {
    /// Whether only connected subscribers get it. For all others it only occupies an offset.
    pub is_transient: bool,
    /// An epoch of the publisher, and a number. The message is dropped unless it is later than the
    /// last version in the history.
    pub version: Option<(Box<str>, u64)>,
}

impl Keeping {
    pub(crate) fn is_usual(&self) -> bool {
        *self == Self::default()
    }
}

impl Content {
    /// A message of a backend for all subscribers, without tags.
    pub fn new(event: impl Into<Arc<str>>, data: impl Into<Payload>) -> Self {
        Self {
            event: event.into(),
            data: data.into(),
            exclude: None,
            details: None,
        }
    }

    /// Sets the connection that does not receive the message.
    #[must_use]
    pub fn excluding(self, exclude: Option<ConnectionId>) -> Self {
        Self { exclude, ..self }
    }

    /// Makes this a message of a client.
    #[must_use]
    pub fn with_publisher(mut self, publisher: Publisher) -> Self {
        self.details_mut().publisher = Some(publisher);
        self
    }

    /// Adds tags.
    #[must_use]
    pub fn with_tags(mut self, mut tags: Tags) -> Self {
        if !tags.is_empty() {
            self.details_mut().tags.append(&mut tags);
        }
        self
    }

    /// Sets how the owner treats it.
    #[must_use]
    pub fn with_keeping(mut self, keeping: Keeping) -> Self {
        if !keeping.is_usual() {
            self.details_mut().keeping = keeping;
        }
        self
    }

    /// How the owner treats it.
    pub fn keeping(&self) -> &Keeping {
        static USUAL: Keeping = Keeping {
            is_transient: false,
            version: None,
        };
        self.details
            .as_ref()
            .map_or(&USUAL, |details| &details.keeping)
    }

    /// The client that has published the message. `None`: a backend has.
    pub fn publisher(&self) -> Option<&Publisher> {
        self.details.as_ref()?.publisher.as_ref()
    }

    /// The id of the user that has published the message, if it is known.
    pub fn user(&self) -> Option<&Arc<str>> {
        self.publisher()?.user.as_ref()
    }

    /// The tags.
    pub fn tags(&self) -> &Tags {
        static NONE: Tags = Tags::new();
        self.details.as_ref().map_or(&NONE, |details| &details.tags)
    }

    /// Size of the parts that have no fixed size. It bounds their memory and their encoding.
    pub fn bytes(&self) -> usize {
        let details = self.details.as_deref().map_or(0, Details::bytes);
        self.event.len() + self.data.as_bytes().len() + details
    }

    fn details_mut(&mut self) -> &mut Details {
        Arc::make_mut(self.details.get_or_insert_default())
    }
}

impl Details {
    fn bytes(&self) -> usize {
        /// The slot of a tag in its tree, and the rounding of its two allocations.
        const TAG_OVERHEAD: usize = 64;
        let tags = self.tags.iter();
        let tags = tags.map(|(name, value)| name.len() + value.len() + TAG_OVERHEAD);
        let publisher = self.publisher.iter();
        let texts = publisher.flat_map(|publisher| [&publisher.user, &publisher.info]);
        let version = self.keeping.version.as_ref();
        // Messages of format 1 count as much in each release.
        size_of::<Self>() - size_of::<Keeping>()
            + version.map_or(0, |(epoch, _)| size_of::<Keeping>() + epoch.len())
            + tags
                .chain(texts.flatten().map(|text| text.len()))
                .sum::<usize>()
    }
}

/// In the channel of a user: the event of a message for sessions, which no client receives. Backends
/// cannot publish this name.
pub const ORDER: &str = "dunlin:order";
/// The tag of such a message with the method of the server API that it has come from.
pub const ORDER_METHOD: &str = "method";

impl Content {
    /// Whether it is an order that ends connections or subscriptions. These need no room, because they
    /// make some.
    pub fn is_ending_order(&self) -> bool {
        let method = || self.tags().get(ORDER_METHOD).map(|method| &**method);
        &*self.event == ORDER && matches!(method(), Some("disconnect" | "unsubscribe"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_become_base64_for_readers_of_text() {
        let bytes = Payload::from(Bytes::from_static(&[0xfb, 0xff, 0]));
        assert_eq!(bytes.to_text(), "+/8A");
        assert_eq!(Payload::from("é").to_text(), "é");
    }

    #[test]
    fn the_size_includes_tags_and_the_publisher() {
        let plain = Content::new("event", "data");
        assert_eq!(plain.bytes(), 9);
        let text = "x".repeat(1_000);
        let tags = Tags::from([("name".into(), text.as_str().into())]);
        let publisher = Publisher {
            info: Some(text.into()),
            ..Publisher::default()
        };
        let full = plain.with_tags(tags).with_publisher(publisher);
        assert!((2_013..2_300).contains(&full.bytes()), "{}", full.bytes());
    }
}
