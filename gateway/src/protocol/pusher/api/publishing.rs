//! Publishing: `POST /apps/{id}/events` and `/batch_events`.

use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::{Path, Request, State};
use axum::http::header::ACCESS_CONTROL_EXPOSE_HEADERS;
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, Method};
use axum::response::{IntoResponse, Json, Response};
use axum::routing::any;
use hyper::body::Body as _;
use proto::app::App;
use proto::channel::Alphabet;
use proto::error::ErrorCode;
use proto::outcome::Operation;
use proto::position::Position;
use proto::rules::NamespaceRules;
use serde_json::{Map, Value, json};

use super::access::{check_body, signed, unknown_app};
use super::events::{self, RequestKey};
use super::{BODY_OVERHEAD, POSITION, channel};
use crate::body::read_body;
use crate::context::Context;
use crate::core::access::{Caller, Principal, ReadMembers};
use crate::core::work::Party;
use crate::core::{idempotency, token};
use crate::metrics::{PublishCount, Source};
use crate::problem::{Problem, refused};
use crate::protocol::pusher::auth;
use crate::protocol::pusher::event::{self, Item};
use crate::request::{bearer, origin};
use crate::{answers, cors, publishing};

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
                handle(&context, &id, &head, body, kind).await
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

pub(crate) async fn handle(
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
        let count = PublishCount::new(&context.metrics, Source::Http);
        let answered = answer(context, app, head, body, kind, &count).await;
        let outcome = answered
            .as_ref()
            .map_or_else(Problem::outcome, Problem::outcome_of);
        count.note(outcome);
        match (&answered, app.map(AsRef::as_ref)) {
            (Ok(Err(problem)) | Err(problem), app) => {
                context.refuse(Operation::Publish, app, Some(head), problem)
            }
            (Ok(Ok(_)), app) => app
                .into_iter()
                .for_each(|app| context.accept(Operation::Publish, app)),
        }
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
        if origin.is_some() {
            let exposed = HeaderValue::from_static("dunlin-copies, dunlin-position");
            let headers = response.headers_mut();
            headers.insert(ACCESS_CONTROL_EXPOSE_HEADERS, exposed);
        }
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
    count: &Arc<PublishCount>,
) -> Result<Result<Response, Problem>, Problem> {
    let app = app.ok_or_else(unknown_app)?;
    let credential = match bearer(&head.headers) {
        Some(token) => Credential::Token(context.verify_token(app, token).await?),
        None => Credential::Signature(signed(context, app, head, None)?),
    };
    context.admit_request(app, credential.party())?;
    let key = idempotency_key(&head.headers)
        .map_err(|error| Problem::new(ErrorCode::BadRequest, error.to_string()))?;
    let head_of = Head {
        kind,
        credential,
        key,
        count,
    };
    Ok(publish_all(context, app, head_of, &head.headers, body).await)
}

/// The parts of a request that are known before its body.
struct Head<'a> {
    kind: Kind,
    credential: Credential,
    key: Option<idempotency::Key<'a>>,
    count: &'a Arc<PublishCount>,
}

/// The proof that a request may publish.
enum Credential {
    /// A signature with the app's secret.
    Signature(auth::Signed),
    /// A token.
    Token(token::Grant),
}

impl Credential {
    fn party(&self) -> Party {
        match self {
            Self::Signature(_) => Party::Backend,
            Self::Token(_) => Party::Clients,
        }
    }

    fn alphabet(&self) -> Alphabet {
        match self {
            Self::Signature(signed) => signed.alphabet,
            Self::Token(_) => Alphabet::Basic,
        }
    }

    fn caller<'a>(&'a self, namespace_rules: &'a NamespaceRules, app: &'a App) -> Caller<'a> {
        match self {
            Self::Signature(_) => Caller::new(app, namespace_rules, Principal::Backend),
            Self::Token(grant) => Caller {
                grant: Some(grant),
                ..Caller::new(app, namespace_rules, Principal::Client)
            },
        }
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

/// Reads the body, and publishes its events.
async fn publish_all(
    context: &Context,
    app: &App,
    head: Head<'_>,
    headers: &HeaderMap,
    body: Body,
) -> Result<Response, Problem> {
    let events_max = match head.kind {
        Kind::Event => 1,
        Kind::Batch => app.bounds.batch_events_max,
    };
    let bytes_max = app.payload_bytes_max * ESCAPED * events_max + BODY_OVERHEAD;
    let party = head.credential.party();
    let body = read_body(
        headers,
        body,
        bytes_max,
        context.bodies.reservation(&app.id, party),
    )
    .await?;
    match &head.credential {
        Credential::Signature(signed) => check_body(context, signed, &body)?,
        Credential::Token(grant) => context.confirm_token(app, grant).await?,
    }
    let published = publish_events(context, app, &head, body.text()).await;
    published.map_err(|problem| problem.of_publish(body.text()))
}

/// Publishes all events of a body. The response has the smallest number of processes that have one of
/// the publications, the position of a single one, and the requested attributes of the channels.
async fn publish_events(
    context: &Context,
    app: &App,
    head: &Head<'_>,
    body: &[u8],
) -> Result<Response, Problem> {
    let namespace_rules = context.namespace_rules();
    let (party, caller) = (
        head.credential.party(),
        head.credential.caller(&namespace_rules, app),
    );
    let items = match head.kind {
        Kind::Event => event::parse_in(head.credential.alphabet(), body, app)
            .map(|event| vec![Item { event, key: None }]),
        Kind::Batch => event::parse_batch(body, app),
    };
    let items = items.map_err(|invalid| Problem::new(invalid.code, invalid.message))?;
    let key = head.key.map(|key| RequestKey {
        key,
        digest: idempotency::body_digest(body),
    });
    let mut orders = Vec::new();
    for (at, item) in items.iter().enumerate() {
        let mut of_event = events::orders(context, caller, &item.event).await?;
        if item.event.info.asks_owner()
            && item
                .event
                .channels
                .iter()
                .any(|channel| caller.require::<ReadMembers>(channel).is_err())
        {
            let message =
                "with a token, `info` can only be position; the rest needs a signed request";
            return Err(Problem::new(ErrorCode::BadRequest, message));
        }
        events::add_keys(
            &mut of_event,
            item,
            (head.kind == Kind::Batch).then_some(at),
            key,
        )?;
        if orders.is_empty() {
            orders = of_event;
        } else {
            orders.append(&mut of_event);
        }
    }
    let receipt = publishing::publish(context, app, party, orders, head.count).await?;
    let copies = events::copies(&receipt, key.is_some()).map_err(|problem| match head.kind {
        Kind::Event => problem,
        Kind::Batch => problem.with("failed_events", events::failed_events(&receipt)),
    })?;
    let accepted = receipt.results.iter().filter_map(|(_, result)| result.ok());
    let mut positions = accepted.map(|accepted| accepted.position);
    let mut response = if items.iter().all(|item| item.event.info.is_empty()) {
        answers::json("{}")
    } else {
        // Boxed, so that the usual request has no room for the queries.
        let attributes = attributes(context, app, head.kind, &items, positions.clone());
        Json(Box::pin(attributes).await).into_response()
    };
    let headers = response.headers_mut();
    headers.insert(COPIES, u16::from(copies).into());
    if let (Some(only), None) = (positions.next(), positions.next())
        && let Ok(position) = only.to_string().try_into()
    {
        headers.insert(POSITION, position);
    }
    Ok(response)
}

/// The requested attributes of the channels. Those of a channel whose owner does not answer are
/// left out: an error would mean that nothing was published.
async fn attributes(
    context: &Context,
    app: &App,
    kind: Kind,
    items: &[Item],
    mut positions: impl Iterator<Item = Position>,
) -> Value {
    let mut of_items = Vec::new();
    for Item { event, .. } in items {
        let mut channels = Map::new();
        for channel in &event.channels {
            let attributes = channel::attributes(context, app, channel, event.info).await;
            let mut attributes = attributes.unwrap_or_default();
            if let Some(position) = positions.next().filter(|_| event.info.position) {
                attributes.insert("position".into(), position.to_string().into());
            }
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
