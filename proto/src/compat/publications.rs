//! The encoding of [`Content`] in publishes, entries, records and logs.
//!
//! Format 1 has an event name, a text and a user. The name says the rest: it is empty for entries
//! that are no message, and begins with `client-` if a client has published. Whatever fits this
//! form keeps it in format 2, so stored data needs no migration. Other messages have an
//! [`Extension`], and gateways admit them only in format 2.

use std::sync::Arc;

use bytes::Bytes;
use serde::ser::SerializeTuple;
use serde::{Deserialize, Serialize, Serializer};

use super::TERMINATE;
use crate::channel::ChannelKey;
use crate::content::{Content, Keeping, Payload, Publisher, Tags};
use crate::format::Format;
use crate::id::ConnectionId;
use crate::message::{Idempotency, Publish, SequenceNumber};
use crate::position::{Epoch, Offset};
use crate::presence::Change;
use crate::probe::Echo;
use crate::publication::{Body, Publication};
use crate::shared;
use crate::time::UnixTime;

const CLIENT_PREFIX: &str = "client-";

#[derive(Serialize, Deserialize)]
pub(crate) struct PublicationWire {
    offset: Offset,
    #[serde(deserialize_with = "shared::name")]
    event: Arc<str>,
    #[serde(deserialize_with = "shared::text")]
    data: Arc<str>,
    exclude: Option<ConnectionId>,
    accepted_at: UnixTime,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    mark: Option<Box<Mark>>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Mark {
    Change(Change),
    By(Arc<str>),
    Branch(Epoch),
    /// Only gateways that send probes receive it, so it is valid in all formats.
    Echo(Echo),
    Extension(Extension),
    Clear,
}

#[derive(Deserialize)]
pub(crate) struct PublishWire {
    place: SequenceNumber,
    key: ChannelKey,
    #[serde(deserialize_with = "shared::name")]
    event: Arc<str>,
    #[serde(deserialize_with = "shared::text")]
    data: Arc<str>,
    exclude: Option<ConnectionId>,
    accepted_at: UnixTime,
    idempotency: Option<Idempotency>,
    #[serde(default)]
    user: Option<Arc<str>>,
    #[serde(default)]
    extension: Option<Extension>,
}

/// The parts of a message that format 1 cannot carry.
#[derive(Serialize, Deserialize)]
struct Extension {
    /// Replaces the text.
    binary: Option<Bytes>,
    tags: Tags,
    publisher: Option<Publisher>,
    #[serde(default, skip_serializing_if = "Keeping::is_usual")]
    keeping: Keeping,
}

/// A message in the fields that publishes and publications share.
#[derive(Default)]
struct Fields {
    event: Arc<str>,
    data: Arc<str>,
    exclude: Option<ConnectionId>,
    user: Option<Arc<str>>,
    extension: Option<Extension>,
}

impl Content {
    /// The lowest format that can carry the message.
    pub fn format(&self) -> Format {
        let is_implied = |publisher: &Publisher| {
            self.event.starts_with(CLIENT_PREFIX)
                && publisher.connection == self.exclude
                && publisher.info.is_none()
        };
        let is_text = matches!(self.data, Payload::Text(_));
        if is_text
            && self.tags().is_empty()
            && self.keeping().is_usual()
            && self.publisher().is_none_or(is_implied)
        {
            Format::One
        } else {
            Format::Two
        }
    }
}

impl From<&Content> for Fields {
    fn from(content: &Content) -> Self {
        let (data, binary) = match &content.data {
            Payload::Text(text) => (Arc::clone(text), None),
            Payload::Binary(bytes) => (Arc::default(), Some(Bytes::clone(bytes))),
        };
        let extension = (!content.format().is_one()).then(|| Extension {
            binary,
            tags: content.tags().clone(),
            publisher: content.publisher().cloned(),
            keeping: content.keeping().clone(),
        });
        Self {
            event: Arc::clone(&content.event),
            data,
            exclude: content.exclude,
            user: content.user().filter(|_| extension.is_none()).cloned(),
            extension,
        }
    }
}

impl From<Fields> for Content {
    fn from(fields: Fields) -> Self {
        let is_of_client = fields.event.starts_with(CLIENT_PREFIX) || fields.user.is_some();
        let mut content = Self::new(fields.event, fields.data).excluding(fields.exclude);
        let publisher = match fields.extension {
            Some(extension) => {
                if let Some(bytes) = extension.binary {
                    content.data = bytes.into();
                }
                content = content
                    .with_tags(extension.tags)
                    .with_keeping(extension.keeping);
                extension.publisher
            }
            None => is_of_client.then_some(Publisher {
                connection: fields.exclude,
                user: fields.user,
                info: None,
            }),
        };
        match publisher {
            Some(publisher) => content.with_publisher(publisher),
            None => content,
        }
    }
}

impl From<Publication> for PublicationWire {
    fn from(publication: Publication) -> Self {
        let (fields, mark) = match publication.body {
            Body::Message(content) => (Fields::from(&content), None),
            Body::Disconnect => (Fields::from(&Content::new(TERMINATE, "")), None),
            Body::Member(change) => (Fields::default(), Some(Mark::Change(change))),
            Body::Branch(previous) => (Fields::default(), Some(Mark::Branch(previous))),
            Body::Echo(echo) => (Fields::default(), Some(Mark::Echo(echo))),
            Body::Clear => (Fields::default(), Some(Mark::Clear)),
            Body::Blank => (Fields::default(), None),
        };
        let mark = mark
            .or(fields.extension.map(Mark::Extension))
            .or(fields.user.map(Mark::By));
        Self {
            offset: publication.offset,
            event: fields.event,
            data: fields.data,
            exclude: fields.exclude,
            accepted_at: publication.accepted_at,
            mark: mark.map(Box::new),
        }
    }
}

impl From<PublicationWire> for Publication {
    fn from(wire: PublicationWire) -> Self {
        let is_blank = wire.event.is_empty();
        let is_disconnect = &*wire.event == TERMINATE && wire.data.is_empty();
        let message = |user, extension| {
            Body::Message(Content::from(Fields {
                event: wire.event,
                data: wire.data,
                exclude: wire.exclude,
                user,
                extension,
            }))
        };
        let body = match wire.mark.map(|mark| *mark) {
            Some(Mark::Change(change)) => Body::Member(change),
            Some(Mark::Branch(previous)) => Body::Branch(previous),
            Some(Mark::Echo(echo)) => Body::Echo(echo),
            Some(Mark::Clear) => Body::Clear,
            Some(Mark::By(user)) => message(Some(user), None),
            Some(Mark::Extension(extension)) => message(None, Some(extension)),
            None if is_blank => Body::Blank,
            None if is_disconnect => Body::Disconnect,
            None => message(None, None),
        };
        Self {
            offset: wire.offset,
            accepted_at: wire.accepted_at,
            body,
        }
    }
}

/// By hand, because an array can leave out only its last elements.
impl Serialize for Publish {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let fields = Fields::from(&self.content);
        let has_extension = fields.extension.is_some();
        let has_user = has_extension || fields.user.is_some();
        let length = 7 + usize::from(has_user) + usize::from(has_extension);
        let mut array = serializer.serialize_tuple(length)?;
        array.serialize_element(&self.place)?;
        array.serialize_element(&self.key)?;
        array.serialize_element(&fields.event)?;
        array.serialize_element(&fields.data)?;
        array.serialize_element(&fields.exclude)?;
        array.serialize_element(&self.accepted_at)?;
        array.serialize_element(&self.idempotency)?;
        if has_user {
            array.serialize_element(&fields.user)?;
        }
        if has_extension {
            array.serialize_element(&fields.extension)?;
        }
        array.end()
    }
}

impl From<PublishWire> for Publish {
    fn from(wire: PublishWire) -> Self {
        Self {
            place: wire.place,
            key: wire.key,
            content: Content::from(Fields {
                event: wire.event,
                data: wire.data,
                exclude: wire.exclude,
                user: wire.user,
                extension: wire.extension,
            }),
            accepted_at: wire.accepted_at,
            idempotency: wire.idempotency,
        }
    }
}
