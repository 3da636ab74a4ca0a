//! Messages and members between Dunlin's form and that of this protocol.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use proto::app::App;
use proto::channel::ChannelName;
use proto::content::{Content, Keeping, Payload, Publisher};
use proto::id::ConnectionId;
use proto::publication;
use proto::shared::intern;
use proto::surrogates;
use serde::de::IgnoredAny;
use serde_json::value::RawValue;

use super::codes::error;
use super::messages::{ClientInfo, Publication, Tag};
use super::{Refusal, Terms};
use crate::access::{self, Bound};
use crate::protocol::pusher::event::event_name;

/// The event of a backend's message without the tag `event`.
const EVENT: &str = "message";
/// The event of a client's message, which must not pose as the backend's.
const CLIENT_EVENT: &str = "client-message";
/// Most bytes of the tags of one message, as [`Content::bytes`] counts them.
const TAGS_BYTES_MAX: usize = 16 * 1_024;

/// The message for data and the options of a publish.
///
/// # Errors
/// It is empty or too large.
pub fn content(
    app: &App,
    data: &Bytes,
    options: &Terms,
    publisher: Option<Publisher>,
) -> Result<Content, Refusal> {
    if data.is_empty() {
        return Err(error::BAD_REQUEST.because("data is missing").into());
    }
    access::check_payload(app.payload_bytes_max, data.len())?;
    let tag = options.tags.get("event");
    access::check_lowered(app, Bound::EventBytes, || tag.map_or(0, String::len))?;
    let payload: Payload = match as_json(data) {
        Some(json) => (*surrogates::literal(json)).into(),
        // A slice would keep the whole message of the client alive.
        None => Bytes::copy_from_slice(data).into(),
    };
    let tagged = tag.and_then(|name| event_name(Some(name), &app.bounds).ok());
    let event = match tagged.filter(|name| !name.starts_with("client-")) {
        _ if publisher.is_some() => intern(CLIENT_EVENT),
        tagged => tagged.unwrap_or_else(|| intern(EVENT)),
    };
    let tags = options
        .tags
        .iter()
        .map(|(name, value)| (name.as_str().into(), value.as_str().into()));
    let content = Content::new(event, payload)
        .with_tags(tags.collect())
        .with_keeping(Keeping {
            is_transient: options.skip_history,
            version: (options.version > 0)
                .then(|| (options.version_epoch.as_str().into(), options.version)),
        });
    if content.bytes() - content.data.as_bytes().len() > TAGS_BYTES_MAX {
        return Err(Refusal::too_large("the tags are too many or too long"));
    }
    Ok(publisher.into_iter().fold(content, Content::with_publisher))
}

/// A message as clients receive it. `None`: the entry is no message.
pub fn publication(
    channel: &ChannelName,
    publication: &publication::Publication,
    is_protobuf: bool,
    has_history: bool,
) -> Option<Publication> {
    let content = publication.content()?;
    let tags = content.tags().iter();
    let mut tags: BTreeMap<&str, &str> = tags.map(|(name, value)| (&**name, &**value)).collect();
    let mut shown = Publication {
        version: content
            .keeping()
            .version
            .as_ref()
            .map_or(0, |(_, number)| *number),
        info: content.publisher().map(
            |Publisher {
                 connection,
                 user,
                 info,
             }| {
                client_info(
                    channel,
                    *connection,
                    user.as_deref().unwrap_or_default(),
                    info.as_deref(),
                )
            },
        ),
        ..Publication::default()
    };
    if has_history && publication.kept_content().is_some() {
        shown.offset = publication.offset.0;
    }
    if let Some(event) = event_tag(content) {
        tags.insert("event", event);
    }
    shown.data = match &content.data {
        Payload::Binary(bytes) if is_protobuf => Bytes::clone(bytes),
        Payload::Binary(bytes) => {
            tags.insert("encoding", "base64");
            format!("\"{}\"", BASE64_STANDARD.encode(&**bytes)).into()
        }
        Payload::Text(text) => match surrogates::replaced(text) {
            text if is_protobuf || as_json(text.as_bytes()).is_some() => text.into_owned().into(),
            text => serde_json::Value::from(text).to_string().into(),
        },
    };
    let tag = |(key, value): (&str, &str)| Tag {
        key: key.into(),
        value: value.into(),
    };
    shown.tags = tags.into_iter().map(tag).collect();
    Some(shown)
}

/// The data of a message, if clients get nothing else of it, and get it as it is: JSON in one line,
/// without white space around it.
pub(super) fn only_json(content: &Content) -> Option<&str> {
    let Payload::Text(text) = &content.data else {
        return None;
    };
    let is_bare = content.tags().is_empty()
        && content.publisher().is_none()
        && *content.keeping() == Keeping::default()
        && &*content.event == EVENT;
    let is_unchanged = || {
        matches!(surrogates::replaced(text), Cow::Borrowed(_))
            && !text.contains('\n')
            && !text.contains('\r')
            && serde_json::from_str::<&RawValue>(text)
                .is_ok_and(|json| json.get().len() == text.len())
    };
    (is_bare && is_unchanged()).then_some(text)
}

/// The event of a message from another protocol, which clients get as the tag `event`.
pub(super) fn event_tag(content: &Content) -> Option<&str> {
    let is_usual = [EVENT, CLIENT_EVENT].contains(&&*content.event);
    (!is_usual && !content.tags().contains_key("event")).then_some(&content.event)
}

/// The info of a member or publisher. In a channel that Pusher clients share, it is their `user_info`.
/// Elsewhere it has both infos, in base64.
pub(super) fn member_info(
    channel: &ChannelName,
    of_connection: &Bytes,
    of_channel: &Bytes,
) -> Option<Arc<str>> {
    if of_connection.is_empty() && of_channel.is_empty() {
        return None;
    }
    if !channel.kind().lists_connections() {
        return as_json(of_channel)
            .or_else(|| as_json(of_connection))
            .map(Into::into);
    }
    let infos = [of_connection, of_channel].map(|info| BASE64_STANDARD.encode(info));
    Some(serde_json::json!(infos).to_string().into())
}

/// The reverse of `member_info`.
pub fn client_info(
    channel: &ChannelName,
    connection: Option<ConnectionId>,
    user: &str,
    info: Option<&str>,
) -> ClientInfo {
    let info = info.unwrap_or_default();
    let [conn_info, chan_info] = if channel.kind().lists_connections() {
        let infos: [&str; 2] = serde_json::from_str(info).unwrap_or_default();
        infos.map(|info| BASE64_STANDARD.decode(info).unwrap_or_default().into())
    } else {
        [Bytes::copy_from_slice(info.as_bytes()), Bytes::new()]
    };
    ClientInfo {
        user: user.into(),
        client: connection.map(|id| id.to_string()).unwrap_or_default(),
        conn_info,
        chan_info,
    }
}

pub(super) fn as_json(bytes: &[u8]) -> Option<&str> {
    let text = std::str::from_utf8(bytes).ok()?;
    serde_json::from_str::<IgnoredAny>(text).ok().map(|_| text)
}
