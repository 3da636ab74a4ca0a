//! Publishing: `POST /apps/{id}/events` and `/batch_events`.

use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::{Path, Request, State};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, Method};
use axum::response::{IntoResponse, Json, Response};
use axum::routing::any;
use hyper::body::Body as _;
use proto::app::App;
use proto::channel::{ChannelKey, ChannelName};
use proto::content::Content;
use proto::error::ErrorCode;
use proto::message::Digest;
use proto::outcome::{Operation, Outcome};
use proto::time::UnixTime;
use serde_json::{Map, Value, json};

use super::access::{admit, allowed, failed, refused, signed, too_often, unknown_app};
use super::{BODY_OVERHEAD, channel, read_body};
use crate::context::Context;
use crate::core::limits::Limiter;
use crate::core::uplink::Action;
use crate::core::uplink::{Accepted, Order};
use crate::core::{idempotency, token};
use crate::problem::Problem;
use crate::protocol::pusher::auth;
use crate::protocol::pusher::event::{self, Event, Item};
use crate::request::{bearer, origin};
use crate::{cors, mesh};

/// JSON can escape one byte as six.
const ESCAPED: usize = 6;

/// The response header with the number of processes that have the publication.
const COPIES: &str = "dunlin-copies";

pub(super) fn routes() -> Router<Context> {
    [Kind::Event, Kind::Batch]
        .into_iter()
        .fold(Router::new(), |router, kind| {
            let handler = move |State(context): State<Context>,
                                Path(id): Path<String>,
                                request: Request| async move {
                let (head, body) = request.into_parts();
                take(&context, &id, &head, body, kind).await
            };
            router.route(kind.route(), any(handler))
        })
}

/// The form of a request's body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Event,
    Batch,
}

impl Kind {
    /// The kind and the app of a path that publishes and needs no decoding.
    pub(crate) fn of(path: &str) -> Option<(Self, &str)> {
        let (kind, id) = match path.strip_prefix("/apps/")?.split_once('/')? {
            (id, "events") => (Self::Event, id),
            (id, "batch_events") => (Self::Batch, id),
            _ => return None,
        };
        (!id.is_empty() && !id.contains('%')).then_some((kind, id))
    }

    pub(crate) fn route(self) -> &'static str {
        match self {
            Self::Event => "/apps/{id}/events",
            Self::Batch => "/apps/{id}/batch_events",
        }
    }
}

pub(crate) async fn take(
    context: &Context,
    id: &str,
    head: &Parts,
    body: Body,
    kind: Kind,
) -> Response {
    let apps = context.apps();
    let app = apps.by_id(id);
    let origin = origin(&head.headers);
    if head.method == Method::OPTIONS {
        let usual = "authorization, content-type, idempotency-key, x-idempotency-key";
        return cors::preflight(app.map(AsRef::as_ref), &head.headers, "POST", usual);
    }
    let unread = !body.is_end_stream();
    let mut response = if head.method == Method::POST {
        let answered = answer(context, app, head, body, kind).await;
        let outcome = match &answered {
            Ok(Ok(_)) => Outcome::ACCEPTED,
            Ok(Err(problem)) | Err(problem) => problem.code.into(),
        };
        context
            .metrics
            .outcomes
            .count(app.map(|app| &app.id), Operation::Publish, outcome);
        answered.map_or_else(
            |problem| refused(problem, unread),
            IntoResponse::into_response,
        )
    } else {
        refused(Problem::method_not_allowed("POST, OPTIONS"), unread)
    };
    // A web page with a token can read the response.
    if let Some(app) = app {
        cors::allow_origin(response.headers_mut(), app, origin);
    }
    response
}

/// Publishes, and returns the response. The outer error: refused before the body was read.
async fn answer(
    context: &Context,
    app: Option<&Arc<App>>,
    head: &Parts,
    body: Body,
    kind: Kind,
) -> Result<Result<Response, Problem>, Problem> {
    let app = app.ok_or_else(unknown_app)?;
    let credential = match bearer(&head.headers) {
        Some(token) => Credential::Token(allowed(context, app, token)?),
        None => Credential::Signature(signed(context, app, head, None)?),
    };
    admit(context, app)?;
    let key = idempotency_key(&head.headers)
        .map_err(|error| Problem::new(ErrorCode::BadRequest, error.to_string()))?;
    let head_of = Head {
        kind,
        credential,
        key,
    };
    let published = publish_all(context, app, head_of, (&head.headers, body)).await;
    Ok(published.map(|(copies, attributes)| {
        let copies = [(COPIES, HeaderValue::from(u16::from(copies)))];
        (copies, Json(attributes)).into_response()
    }))
}

/// The parts of a request that are known before its body.
struct Head<'a> {
    kind: Kind,
    credential: Credential,
    key: Option<idempotency::Key<'a>>,
}

/// The proof that a request may publish.
enum Credential {
    /// A signature with the app's secret.
    Signature(auth::Signed),
    /// A token.
    Token(token::Claims),
}

impl Credential {
    /// Checks that these events may be published.
    fn check(&self, items: &[Item]) -> Result<(), Problem> {
        let Self::Token(claims) = self else {
            return Ok(());
        };
        for Item { event, .. } in items {
            let foreign = event
                .channels
                .iter()
                .find(|channel| !claims.may_publish(channel));
            if let Some(channel) = foreign {
                let message = format!("{channel}: this token may not publish to this channel");
                return Err(Problem::new(ErrorCode::ForbiddenChannel, message));
            }
            if !event.info.is_empty() {
                let message = "`info` needs a signed request; it is not available with a token";
                return Err(Problem::new(ErrorCode::BadRequest, message));
            }
        }
        Ok(())
    }
}

fn idempotency_key(
    headers: &HeaderMap,
) -> Result<Option<idempotency::Key<'_>>, idempotency::Error> {
    let values = idempotency::HEADERS
        .into_iter()
        .flat_map(|name| headers.get_all(name));
    idempotency::Key::of(values.map(HeaderValue::as_bytes))
}

/// Publishes all events of a body. Returns the smallest number of processes that have one of the
/// publications, and the requested attributes of the channels.
async fn publish_all(
    context: &Context,
    app: &App,
    head: Head<'_>,
    (headers, body): (&HeaderMap, Body),
) -> Result<(u8, Value), Problem> {
    let count_large = |problem: &Problem| {
        if problem.code == ErrorCode::TooLarge {
            context.metrics.count_limited(Limiter::MessageSize, 1);
        }
    };
    let events_max = match head.kind {
        Kind::Event => 1,
        Kind::Batch => app.bounds.batch_events_max,
    };
    let bytes_max = app.payload_bytes_max * ESCAPED * events_max + BODY_OVERHEAD;
    let body = read_body(headers, body, bytes_max, context.bodies.permit(&app.id)).await;
    let body = body.inspect_err(count_large)?;
    if let Credential::Signature(signed) = &head.credential {
        let checked = body.check(signed);
        checked.map_err(|error| failed(context, &error))?;
    }
    let body = body.text();
    let items = match head.kind {
        Kind::Event => event::parse(body, app).map(|event| vec![Item { event, key: None }]),
        Kind::Batch => event::parse_batch(body, app),
    };
    let items = items
        .map_err(|invalid| Problem::new(invalid.code, invalid.message))
        .inspect_err(count_large)?;
    head.credential.check(&items)?;
    let channels = items.iter().map(|item| item.event.channels.len()).sum();
    let message = "publish rate limit of this app exceeded; nothing was published";
    let within = context.admission.check_publish(app, channels);
    within.map_err(|refusal| too_often(context, refusal, message))?;
    let repeatable = head.key.map(|key| (key, idempotency::body_digest(body)));
    let published = match head.kind {
        Kind::Event => publish(&context.mesh, app, &items[0].event, repeatable).await,
        Kind::Batch => publish_batch(&context.mesh, app, &items, repeatable).await,
    };
    let result = if published.is_ok() { "ok" } else { "failed" };
    context
        .metrics
        .publishes
        .with_label_values(&["http", result])
        .inc();
    let copies = published?;
    Ok((copies, attributes(context, app, head.kind, &items).await))
}

/// The requested attributes of the channels. Those of a channel whose owner does not answer are
/// left out: an error would mean that nothing was published.
async fn attributes(context: &Context, app: &App, kind: Kind, items: &[Item]) -> Value {
    if items.iter().all(|item| item.event.info.is_empty()) {
        return json!({});
    }
    let mut of_items = Vec::new();
    for Item { event, .. } in items {
        let mut channels = Map::new();
        for channel in &event.channels {
            let attributes = channel::attributes(context, app, channel, event.info).await;
            let attributes = attributes.unwrap_or_default();
            channels.insert(channel.to_string(), Value::Object(attributes));
        }
        of_items.push(channels);
    }
    match kind {
        Kind::Event => json!({"channels": of_items.pop()}),
        Kind::Batch => {
            let of_item = |channels: Map<String, Value>| channels.into_iter().next();
            let of_items = of_items.into_iter().filter_map(of_item);
            let batch: Vec<Value> = of_items.map(|(_, attributes)| attributes).collect();
            json!({ "batch": batch })
        }
    }
}

/// Publishes the events of a batch, in order within each channel. Each event has its own
/// idempotency key, or one that is derived from the key of the request.
async fn publish_batch(
    mesh: &mesh::Handle,
    app: &App,
    items: &[Item],
    repeatable: Option<(idempotency::Key<'_>, Digest)>,
) -> Result<u8, Problem> {
    let accepted_at = UnixTime::now();
    let mut orders = Vec::with_capacity(items.len());
    let mut channels = Vec::with_capacity(items.len());
    for (at, Item { event, key: own }) in items.iter().enumerate() {
        let own = own
            .as_ref()
            .map(|own| idempotency::Key::parse(own.as_bytes()));
        let own = own.transpose().map_err(|error| {
            let message = format!("batch[{at}]: {error}");
            Problem::new(ErrorCode::BadRequest, message)
        })?;
        for channel in &event.channels {
            let channel_key = ChannelKey {
                app: app.id.clone(),
                channel: channel.clone(),
            };
            let idempotency = match (own, repeatable) {
                (Some(own), _) => {
                    let body = format!("{}\n{}", event.name, event.data);
                    let digest = idempotency::body_digest(body.as_bytes());
                    Some(own.in_channel(&channel_key, digest))
                }
                (None, Some((key, digest))) => Some(key.of_event(at, &channel_key, digest)),
                (None, None) => None,
            };
            channels.push(channel.clone());
            orders.push(Order {
                idempotency,
                key: channel_key,
                action: Action::Publish(
                    Content::new(Arc::clone(&event.name), Arc::clone(&event.data))
                        .excluding(event.exclude),
                ),
                accepted_at,
            });
        }
    }
    let results = mesh.publish_all(orders).await;
    outcome(&channels, &results, repeatable.is_some()).map_err(|problem| {
        // The list of channels is not enough, because several events can have the same one.
        let failed = results.iter().enumerate().filter(|(_, it)| it.is_err());
        let failed: Vec<usize> = failed.map(|(at, _)| at).collect();
        problem.with("failed_events", failed)
    })
}

/// Publishes an event to each of its channels. Returns the smallest number of processes that have
/// one of the publications. This is not a transaction: an error lists the channels that accepted
/// the event and the others. `repeatable`: the idempotency key and the digest of the request, with
/// which each channel accepts the event once.
pub(crate) async fn publish(
    mesh: &mesh::Handle,
    app: &App,
    event: &Event,
    repeatable: Option<(idempotency::Key<'_>, Digest)>,
) -> Result<u8, Problem> {
    let accepted_at = UnixTime::now();
    let orders = event.channels.iter().map(|channel| {
        let key = ChannelKey {
            app: app.id.clone(),
            channel: channel.clone(),
        };
        Order {
            idempotency: repeatable.map(|(name, body)| name.in_channel(&key, body)),
            key,
            action: Action::Publish(
                Content::new(Arc::clone(&event.name), Arc::clone(&event.data))
                    .excluding(event.exclude),
            ),
            accepted_at,
        }
    });
    let orders: Vec<Order> = orders.collect();
    let results = mesh.publish_all(orders).await;
    outcome(&event.channels, &results, repeatable.is_some())
}

/// Combines the results of all channels: the smallest number of copies, or the most uncertain
/// error. For example, if one outcome is unknown, "nothing was published" would be wrong.
fn outcome(
    channels: &[ChannelName],
    results: &[Result<Accepted, ErrorCode>],
    has_key: bool,
) -> Result<u8, Problem> {
    let mut copies = u8::MAX;
    let (mut accepted, mut failed) = (Vec::new(), Vec::new());
    let mut code: Option<ErrorCode> = None;
    for (channel, result) in channels.iter().zip(results) {
        match result {
            Ok(taken) => {
                accepted.push(channel.as_str());
                copies = copies.min(taken.copies);
            }
            Err(failure) => {
                failed.push(channel.as_str());
                // The first of equal ones.
                if code.is_none_or(|code| weight(code) < weight(*failure)) {
                    code = Some(*failure);
                }
            }
        }
    }
    let Some(code) = code else {
        return Ok(copies);
    };
    let what = if channels.len() == 1 {
        "the channel did not accept the event"
    } else {
        "not all channels accepted the event"
    };
    let mut message = format!("{what}. {}", code.meaning().trim());
    if has_key && code.http_status() == 503 {
        message.push_str(
            " Repeat the request with the same Idempotency-Key: it publishes only to the channels that do not have the event.",
        );
    }
    Err(Problem::new(code, message)
        .with("accepted", accepted)
        .with("failed", failed))
}

/// Higher for errors that leave more open. A retry never resolves a mismatch.
fn weight(code: ErrorCode) -> u8 {
    match code {
        ErrorCode::IdempotencyMismatch => 3,
        ErrorCode::UnknownOutcome => 2,
        ErrorCode::Unprotected => 1,
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proto::position::{Epoch, Offset, Position};

    fn response(results: &[Result<u8, ErrorCode>], has_key: bool) -> Result<u8, Problem> {
        let channels: Vec<ChannelName> = (0..results.len())
            .map(|number| format!("c{number}").parse().unwrap())
            .collect();
        let position = Position {
            epoch: Epoch(1),
            offset: Offset(1),
        };
        let results: Vec<_> = results
            .iter()
            .map(|result| result.map(|copies| Accepted { position, copies }))
            .collect();
        outcome(&channels, &results, has_key)
    }

    #[test]
    fn partial_failure_lists_channels_and_the_least_certain_error() {
        use ErrorCode::{
            IdempotencyMismatch, Overloaded, Unavailable, UnknownOutcome, Unprotected,
        };
        assert_eq!(response(&[Ok(2), Ok(1), Ok(2)], true), Ok(1));
        for (results, expected, accepted, failed) in [
            (
                vec![Ok(2), Err(Overloaded), Err(Unavailable)],
                Overloaded,
                vec!["c0"],
                vec!["c1", "c2"],
            ),
            (
                vec![Err(Overloaded), Err(UnknownOutcome), Ok(2)],
                UnknownOutcome,
                vec!["c2"],
                vec!["c0", "c1"],
            ),
            (
                vec![Err(Overloaded), Err(Unprotected)],
                Unprotected,
                vec![],
                vec!["c0", "c1"],
            ),
            (
                vec![Err(UnknownOutcome), Err(IdempotencyMismatch)],
                IdempotencyMismatch,
                vec![],
                vec!["c0", "c1"],
            ),
        ] {
            let problem = response(&results, true).unwrap_err();
            assert_eq!(problem.code, expected, "{results:?}");
            assert_eq!(problem.details["accepted"], json!(accepted));
            assert_eq!(problem.details["failed"], json!(failed));
        }
    }

    #[test]
    fn retry_is_advised_only_with_a_reusable_key() {
        let says = |code, has_key| {
            let problem = response(&[Err(code)], has_key).unwrap_err();
            problem.message.contains("same Idempotency-Key")
        };
        assert!(says(ErrorCode::UnknownOutcome, true));
        assert!(says(ErrorCode::Overloaded, true));
        assert!(!says(ErrorCode::UnknownOutcome, false));
        assert!(!says(ErrorCode::IdempotencyMismatch, true));
    }
}
