//! Admits clients of event streams.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Path, Request, State};
use axum::http::header::{CACHE_CONTROL, CONNECTION, CONTENT_TYPE};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, Uri};
use axum::response::{IntoResponse, Response};
use proto::app::{App, Bounds};
use proto::channel::{ChannelKind, ChannelName};
use proto::error::ErrorCode;
use proto::position::Position;
use proto::time::UnixTime;

use super::{count_outcome, count_refused, enter, foreign_origin, knock};
use crate::admission::{ConnectionPermit, Denial};
use crate::context::{Context, Handover, Slot};
use crate::core::rebalance::SendOn;
use crate::core::token;
use crate::cors::{allow_origin, preflight};
use crate::metrics::TYPES;
use crate::problem::Problem;
use crate::protocol::sse;
use crate::request::{bearer, origin};
use crate::worker::Client;

/// The headers of each stream.
const STREAM_HEAD: [(HeaderName, HeaderValue); 3] = [
    (CONTENT_TYPE, HeaderValue::from_static("text/event-stream")),
    (CACHE_CONTROL, HeaderValue::from_static("no-store")),
    (
        HeaderName::from_static("x-accel-buffering"),
        HeaderValue::from_static("no"),
    ),
];

pub(super) async fn connect(
    State(context): State<Context>,
    Path(key): Path<String>,
    request: Request,
) -> Response {
    let (parts, _) = request.into_parts();
    let origin = origin(&parts.headers);
    if parts.method == Method::OPTIONS {
        let apps = context.apps();
        let app = apps.by_key(&key).map(AsRef::as_ref);
        let usual = "authorization, last-event-id, cache-control";
        return preflight(app, &parts.headers, "GET", usual);
    }
    if parts.method != Method::GET {
        return Problem::method_not_allowed("GET, OPTIONS").into_response();
    }
    let (permit, stream) = match admit(&context, &key, &parts, origin) {
        Ok((Outcome::Admitted(permit), stream)) => (permit, stream),
        Ok((Outcome::SentOn(app, why), stream)) => {
            // An `EventSource` reconnects only after status 200.
            let body = sse::send_on(why.delay(), &stream.cursor);
            // On the same connection, the next attempt would reach this gateway again.
            let mut response = (STREAM_HEAD, [(CONNECTION, "close")], body).into_response();
            allow_origin(response.headers_mut(), &app, origin);
            return response;
        }
        Err(problem) => {
            let (app, problem) = *problem;
            let result = match problem.code {
                ErrorCode::RateLimited => "rate_limited",
                ErrorCode::OverQuota | ErrorCode::OverCapacity => "overload",
                _ => "refused",
            };
            count_refused(&context, TYPES[1], result);
            if result == "refused" {
                count_outcome(&context, context.apps().by_key(&key), problem.code.into());
            }
            let mut response = problem.into_response();
            // Without this header the page cannot read the reason.
            if let Some(app) = app {
                allow_origin(response.headers_mut(), &app, origin);
            }
            return response;
        }
    };
    let Some(slot) = parts.extensions.get::<Slot>().cloned() else {
        return Problem::unknown_route(parts.uri.path()).into_response();
    };
    let mut head = axum::http::Response::new(());
    head.headers_mut().extend(STREAM_HEAD);
    if let Some(app) = permit.app() {
        allow_origin(head.headers_mut(), app, origin);
    }
    let client = Client::EventStream {
        permit,
        channels: stream.channels,
        cursor: stream.cursor,
        envelope: stream.envelope,
        valid_for: stream.valid_for,
    };
    let upgrade = None;
    let handover = Handover {
        head,
        client,
        upgrade,
    };
    slot.hand_over(handover).await
}

/// What happens to a client that is not refused.
enum Outcome {
    Admitted(ConnectionPermit),
    SentOn(Arc<App>, SendOn),
}

/// The app is missing if the page must not read the reason.
type Refused = Box<(Option<Arc<App>>, Problem)>;

fn admit(
    context: &Context,
    key: &str,
    request: &Parts,
    origin: Option<&str>,
) -> Result<(Outcome, Stream), Refused> {
    let unknown = || {
        Box::new((
            None,
            Problem::new(ErrorCode::UnknownApp, "no app has this key"),
        ))
    };
    let apps = context.apps();
    let app = apps.by_key(key);
    knock(context, request).map_err(|refusal| Box::new((app.cloned(), Problem::from(refusal))))?;
    let app = app.ok_or_else(unknown)?;
    let refuse = |code, message: String| Box::new((Some(app.clone()), Problem::new(code, message)));
    if !app.enabled {
        return Err(refuse(ErrorCode::AppDisabled, "the app is disabled".into()));
    }
    if !app.allows_origin(origin) {
        let message = foreign_origin(&request.headers);
        let problem = Problem::new(ErrorCode::ForbiddenOrigin, message);
        return Err(Box::new((None, problem)));
    }
    let mut stream = stream_parameters(&request.uri, &request.headers, &app.bounds)
        .map_err(|(code, message)| refuse(code, message))?;
    let grant = granted(context, app, &stream, &request.headers, UnixTime::now());
    stream.valid_for = grant.map_err(|(code, message)| refuse(code, message))?;
    match enter(context, app, request) {
        Ok(permit) => Ok((Outcome::Admitted(permit), stream)),
        Err(Denial::SentOn(why)) => Ok((Outcome::SentOn(app.clone(), why), stream)),
        Err(Denial::Refused(refusal)) => Err(Box::new((Some(app.clone()), Problem::from(refusal)))),
    }
}

/// The parameters of an event stream.
struct Stream {
    /// Ordered by name.
    channels: Vec<ChannelName>,
    /// For each channel the position from which the client resumes.
    cursor: Vec<Option<Position>>,
    envelope: bool,
    /// The token in the query. A token in the header takes precedence.
    token: Option<String>,
    /// How long the token is valid.
    valid_for: Option<Duration>,
}

/// Checks that the client may subscribe to the channels. Returns how long its token is valid.
fn granted(
    context: &Context,
    app: &App,
    stream: &Stream,
    headers: &HeaderMap,
    now: UnixTime,
) -> Result<Option<Duration>, (ErrorCode, String)> {
    let claims = match bearer(headers).or(stream.token.as_deref()) {
        Some(token) => Some(token::verify(app, token, now).map_err(|error| {
            let failures = &context.metrics.auth_failures;
            failures.with_label_values(&[error.reason()]).inc();
            (error.code(), error.to_string())
        })?),
        None => None,
    };
    for channel in &stream.channels {
        let may = match &claims {
            _ if channel.kind() == ChannelKind::Public => true,
            Some(claims) => claims.may_subscribe(channel),
            None => false,
        };
        if !may {
            let message = match (channel.kind(), claims) {
                (ChannelKind::Presence | ChannelKind::User, _) => {
                    format!(
                        "{channel}: presence channels and user channels need a WebSocket connection"
                    )
                }
                (_, Some(_)) => format!("{channel}: this token may not subscribe to this channel"),
                (_, None) => format!("{channel}: an event stream of this channel needs a token"),
            };
            return Err((ErrorCode::ForbiddenChannel, message));
        }
    }
    Ok(claims.map(|claims| claims.valid_for(now)))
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
/// two positions cannot be compared, the earlier id counts.
fn newest_cursor(ids: &[Cow<'_, str>], channels: usize) -> Result<Vec<Option<Position>>, String> {
    let mut read = ids
        .iter()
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

/// `channel` (one to 64 times), `envelope`, `last_event_id`, `token`.
fn stream_parameters(
    uri: &Uri,
    headers: &HeaderMap,
    bounds: &Bounds,
) -> Result<Stream, (ErrorCode, String)> {
    let bad = |message: String| (ErrorCode::BadRequest, message);
    // The header of an `EventSource` comes first.
    let header = headers.get_all("last-event-id").iter();
    let mut last_event_ids: Vec<Cow<'_, str>> = header
        .map(|value| String::from_utf8_lossy(value.as_bytes()))
        .collect();
    let mut channels: Vec<ChannelName> = Vec::new();
    let (mut envelope, mut token) = (false, None);
    for (name, value) in form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes()) {
        match &*name {
            "channel" => {
                let channel = bounds
                    .channel(&value)
                    .map_err(|error| bad(format!("channel {value:?}: {error}")))?;
                channels.push(channel);
            }
            "envelope" => {
                envelope = match &*value {
                    "true" => true,
                    "false" => false,
                    _ => return Err(bad("envelope must be true or false".into())),
                };
            }
            // For clients that cannot set a header.
            name if is_last_event_id(name) => last_event_ids.push(value),
            "token" => token = Some(value.into_owned()),
            // Clients add other parameters, for example to avoid a cache.
            _ => {}
        }
    }
    channels.sort_unstable();
    channels.dedup();
    if channels.is_empty() || channels.len() > sse::CHANNELS_MAX {
        return Err(bad(format!(
            "name 1 to {} channels: ?channel=a&channel=b",
            sse::CHANNELS_MAX
        )));
    }
    let cursor = newest_cursor(&last_event_ids, channels.len()).map_err(bad)?;
    Ok(Stream {
        channels,
        cursor,
        envelope,
        token,
        valid_for: None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parameters(query: &str) -> Result<(Vec<String>, bool), ErrorCode> {
        let uri: Uri = format!("/app/k/sse?{query}").parse().unwrap();
        stream_parameters(&uri, &HeaderMap::new(), &Bounds::default())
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
            let stream =
                stream_parameters(&uri, &headers, &Bounds::default()).map_err(|(code, _)| code)?;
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
        assert_eq!(cursor(other, Some(one)), Ok(Some(1)));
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
        let many: Vec<String> = (0..65).map(|n| format!("channel=c{n}")).collect();
        assert_eq!(parameters(&many.join("&")), Err(ErrorCode::BadRequest));
    }
}
