//! What the URL and the headers of an event stream request.

use std::borrow::Cow;

use axum::http::{HeaderMap, Uri};
use proto::app::Bounds;
use proto::channel::{Alphabet, ChannelName};
use proto::error::ErrorCode;
use proto::position::Position;

use crate::core::history::Rewind;
use crate::protocol::sse;

/// The parameters of an event stream.
pub(super) struct Stream {
    /// Ordered by name.
    pub(super) channels: Vec<ChannelName>,
    /// For each channel the position from which the client resumes.
    pub(super) cursor: Vec<Option<Position>>,
    pub(super) envelope: bool,
    pub(super) counts: bool,
    pub(super) rewind: Option<Rewind>,
    /// The token in the query. A token in the header takes precedence.
    pub(super) token: Option<String>,
}

/// Whether a parameter contains the last event id: `last_event_id`, `lastEventId`
/// (event-source-polyfill) or `Last-Event-ID` (pages written for Mercure).
fn is_last_event_id(name: &str) -> bool {
    let letters = name.bytes().filter(|byte| !matches!(byte, b'-' | b'_'));
    letters
        .map(|byte| byte.to_ascii_lowercase())
        .eq(*b"lasteventid")
}

/// Combines all last event ids of a request: for each channel, the newest position counts. If
/// two positions cannot be compared, the later id counts.
fn newest_cursor(ids: &[Cow<'_, str>], channels: usize) -> Result<Vec<Option<Position>>, String> {
    let mut read = ids
        .iter()
        .rev()
        .filter(|id| !id.is_empty())
        .map(|id| sse::cursor(id, channels));
    let Some(first) = read.next() else {
        return Ok(vec![None; channels]);
    };
    read.fold(first, |newest, next| match (newest, next) {
        (Ok(mut newest), Ok(next)) => {
            for (newest, next) in newest.iter_mut().zip(next) {
                let is_newer = match (&newest, &next) {
                    (Some(newest), Some(next)) => {
                        newest.epoch == next.epoch && newest.offset < next.offset
                    }
                    (newest, _) => newest.is_none(),
                };
                if is_newer {
                    *newest = next;
                }
            }
            Ok(newest)
        }
        (newest, next) => newest.or(next),
    })
}

/// `channel` (one to 64 times), `envelope`, `last_event_id`, `rewind`, `subscription_count`, `token`.
pub(super) fn stream_parameters(
    uri: &Uri,
    headers: &HeaderMap,
    bounds: &Bounds,
    alphabet: Alphabet,
) -> Result<Stream, (ErrorCode, String)> {
    let bad = |message: String| (ErrorCode::BadRequest, message);
    let mut last_event_ids: Vec<Cow<'_, str>> = Vec::new();
    let mut channels: Vec<ChannelName> = Vec::new();
    let (mut envelope, mut counts, mut rewind, mut token) = (false, false, None, None);
    for (name, value) in form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes()) {
        let flag = || {
            value
                .parse()
                .map_err(|_| bad(format!("{name} must be true or false")))
        };
        match &*name {
            "channel" => {
                let channel = bounds
                    .channel_in(alphabet, &value)
                    .map_err(|error| bad(format!("channel {value:?}: {error}")))?;
                channels.push(channel);
            }
            "envelope" => envelope = flag()?,
            "subscription_count" => counts = flag()?,
            // For clients that cannot set a header.
            name if is_last_event_id(name) => last_event_ids.push(value),
            "rewind" => rewind = Some(value.parse().map_err(|error| bad(format!("{error}")))?),
            "token" => token = Some(value.into_owned()),
            // Clients add other parameters, for example to avoid a cache.
            _ => {}
        }
    }
    channels.sort_unstable();
    channels.dedup();
    if channels.is_empty() {
        return Err(bad("name the channels: ?channel=a&channel=b".into()));
    }
    // A URL can have a fixed start. Libraries append their own id to it, or send the header.
    let header = headers.get_all("last-event-id").iter();
    last_event_ids.extend(header.map(|value| String::from_utf8_lossy(value.as_bytes())));
    let cursor = newest_cursor(&last_event_ids, channels.len()).map_err(bad)?;
    Ok(Stream {
        channels,
        cursor,
        envelope,
        counts,
        rewind,
        token,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parameters(query: &str) -> Result<(Vec<String>, bool), ErrorCode> {
        let uri: Uri = format!("/app/k/sse?{query}").parse().unwrap();
        stream_parameters(&uri, &HeaderMap::new(), &Bounds::default(), Alphabet::Basic)
            .map(|stream| {
                let channels = stream.channels.iter().map(ToString::to_string);
                (channels.collect(), stream.envelope)
            })
            .map_err(|(code, _)| code)
    }

    #[test]
    fn the_cursor_comes_by_header_or_by_query() {
        let cursor = |query: &str, header: Option<&str>| {
            let uri: Uri = format!("/app/k/sse?channel=a&{query}").parse().unwrap();
            let mut headers = HeaderMap::new();
            if let Some(header) = header {
                headers.insert("last-event-id", header.parse().unwrap());
            }
            let stream = stream_parameters(&uri, &headers, &Bounds::default(), Alphabet::Basic)
                .map_err(|(code, _)| code)?;
            Ok(stream.cursor[0].map(|position| position.offset.0))
        };
        let (one, two) = ("0000000000000001-1", "0000000000000001-2");
        assert_eq!(cursor("", None), Ok(None));
        assert_eq!(cursor("", Some("")), Ok(None));
        assert_eq!(cursor("", Some(one)), Ok(Some(1)));
        let query = format!("last_event_id={one}");
        assert_eq!(cursor(&query, None), Ok(Some(1)));
        assert_eq!(cursor(&query, Some(two)), Ok(Some(2)));
        assert_eq!(cursor("", Some("1,2")), Err(ErrorCode::BadRequest));
        for name in [
            "lastEventId",
            "Last-Event-ID",
            "last-event-id",
            "lastEventID",
        ] {
            let newer = format!("{name}={two}");
            assert_eq!(cursor(&newer, None), Ok(Some(2)), "{name}");
            assert_eq!(cursor(&newer, Some("")), Ok(Some(2)), "{name}");
            assert_eq!(cursor(&newer, Some(one)), Ok(Some(2)), "the newer one");
            let both = format!("last_event_id={one}&{newer}");
            assert_eq!(cursor(&both, None), Ok(Some(2)), "the newer one");
        }
        // Positions of different epochs cannot be compared.
        let other = "last_event_id=0000000000000002-9";
        assert_eq!(cursor(other, Some(one)), Ok(Some(1)), "the header");
        let appended = format!("{other}&lastEventId={one}");
        assert_eq!(cursor(&appended, None), Ok(Some(1)), "the last one");
        assert_eq!(cursor("last_event_id=x", Some(one)), Ok(Some(1)));
        assert_eq!(cursor("last_event_id=x", None), Err(ErrorCode::BadRequest));
    }

    #[test]
    fn streams_name_public_channels_each_once() {
        assert_eq!(
            parameters("channel=b&channel=a&channel=b&x=1"),
            Ok((vec!["a".into(), "b".into()], false))
        );
        assert_eq!(
            parameters("channel=a&envelope=true"),
            Ok((vec!["a".into()], true))
        );
        assert_eq!(parameters(""), Err(ErrorCode::BadRequest));
        assert_eq!(parameters("channel="), Err(ErrorCode::BadRequest));
        assert_eq!(parameters("channel=a%20b"), Err(ErrorCode::BadRequest));
        assert_eq!(
            parameters("channel=a&envelope=1"),
            Err(ErrorCode::BadRequest)
        );
    }
}
