//! The server API: `POST /api/METHOD`, and the older `POST /api`.

use axum::body::Body;
use axum::extract::{Path, Request, State};
use axum::http::header::{AUTHORIZATION, CONTENT_TYPE};
use axum::http::request::Parts;
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse, Response};
use gateway_core::protocol::centrifuge::api::{self, Call, Invalid, Line, Publish};
use hyper::body::Body as _;
use proto::app::App;
use proto::app::centrifuge::Settings;
use proto::error::ErrorCode;
use proto::outcome::Operation;
use serde::Serialize;
use serde_json::json;
use serde_json::value::{RawValue, to_raw_value};
use sha2::{Digest, Sha256};

use super::codes::error;
use super::messages::{Error, StreamPosition};
use super::{Route, check_format, owners};
use crate::body::read_body;
use crate::context::Context;
use crate::problem::{Problem, refused};
use crate::publishing::check_rate;
use crate::request::parameter;

/// Most bytes of a request. Batches and broadcasts have no other bound.
const BODY_BYTES_MAX: usize = 16 * 1_024 * 1_024;
/// Most publications of a broadcast, and their bytes, that are on their way together.
const SLICE: usize = 512;
const SLICE_BYTES: usize = 1_024 * 1_024;
/// The label of publishes, as for Pusher's API.
const SOURCE: &str = "http";

/// The JSON of a result.
type Json = Box<RawValue>;

/// The answer to a command, or to one channel of a broadcast.
#[derive(Serialize)]
#[serde(rename_all = "lowercase")]
enum Said<T> {
    Result(T),
    Error(Error),
}

struct Api<'a> {
    context: &'a Context,
    app: &'a App,
    settings: &'a Settings,
}

pub(super) async fn handle(
    State(context): State<Context>,
    Path(route): Path<Route>,
    request: Request,
) -> Response {
    let (head, mut body) = request.into_parts();
    let answered = async {
        let (app, settings) = route.app(&context, &head)?;
        let api = Api {
            context: &context,
            app: &app,
            settings: &settings,
        };
        api.answer(route.method.as_deref(), &head, &mut body).await
    };
    answered
        .await
        .unwrap_or_else(|problem| refused(problem, !body.is_end_stream()))
}

impl Api<'_> {
    async fn answer(
        &self,
        method: Option<&str>,
        head: &Parts,
        body: &mut Body,
    ) -> Result<Response, Problem> {
        self.authenticate(head)?;
        if head.method != Method::POST {
            return Err(Problem::method_not_allowed("POST"));
        }
        check_format(self.context)?;
        self.context.admit_request(self.app)?;
        let permit = self.context.bodies.permit(&self.app.id);
        let body = read_body(&head.headers, std::mem::take(body), BODY_BYTES_MAX, permit).await?;
        let body = std::str::from_utf8(body.text()).map_err(|_| bad("the body is not UTF-8"))?;
        let wants_status = head
            .headers
            .get("x-centrifugo-error-mode")
            .is_some_and(|mode| mode == "transport");
        let (status, json) = match method {
            None => (StatusCode::OK, Box::pin(self.lines(body)).await?),
            Some("batch") => (StatusCode::OK, Box::pin(self.batch(body)).await?),
            Some(method) => match self.call(method, body).await {
                Ok(result) => (StatusCode::OK, text(&Said::Result(result))),
                Err(Invalid::Method) => return Err(Problem::unknown_route(head.uri.path())),
                Err(Invalid::Json(why)) => return Err(bad(why)),
                Err(Invalid::Refused(error))
                    if wants_status || self.settings.api_errors_as_status =>
                {
                    (status(&error), text(&error))
                }
                Err(Invalid::Refused(error)) => (StatusCode::OK, text(&Said::<()>::Error(error))),
            },
        };
        Ok((status, [(CONTENT_TYPE, "application/json")], json).into_response())
    }

    fn authenticate(&self, head: &Parts) -> Result<(), Problem> {
        let header = |name| head.headers.get(name).and_then(|value| value.to_str().ok());
        let in_scheme = header(AUTHORIZATION.as_str())
            .and_then(|value| value.split_once(' '))
            .filter(|(scheme, _)| scheme.eq_ignore_ascii_case("apikey"));
        let shown = header("x-api-key")
            .or(in_scheme.map(|(_, key)| key.trim()))
            .map(str::to_owned)
            .or_else(|| parameter(&head.uri, "api_key"));
        let (reason, code, message) = match (shown, &self.settings.api_key) {
            // Digests, so that the time of the comparison says nothing about the key.
            (Some(shown), Some(key)) if Sha256::digest(&shown) == Sha256::digest(key.expose()) => {
                return Ok(());
            }
            (_, None) => (
                "missing",
                ErrorCode::MissingSignature,
                "this app has no api_key, so its server API is off",
            ),
            (None, _) => (
                "missing",
                ErrorCode::MissingSignature,
                "send the api_key in the header X-API-Key",
            ),
            _ => (
                "bad_signature",
                ErrorCode::BadSignature,
                "this is not the api_key of the app",
            ),
        };
        self.context.metrics.count_auth_failure(reason);
        self.context
            .metrics
            .outcomes
            .count(Some(&self.app.id), Operation::Publish, code.into());
        let problem = Problem::new(code, message);
        self.context.record_request(self.app, None, &problem);
        Err(problem)
    }

    /// Performs the commands in order, also after an error.
    async fn batch(&self, body: &str) -> Result<String, Problem> {
        let mut replies = Vec::new();
        for (method, request) in
            api::batch(body).map_err(|invalid| bad(as_error(invalid).message))?
        {
            replies.push(match self.call(&method, &request).await {
                Ok(result) => format!(r#"{{"{method}":{result}}}"#),
                Err(invalid) => text(&Said::<()>::Error(as_error(invalid))),
            });
        }
        Ok(format!(r#"{{"replies":[{}]}}"#, replies.join(",")))
    }

    /// The commands of older clients: one in each line, and an answer for each.
    async fn lines(&self, body: &str) -> Result<String, Problem> {
        #[derive(Serialize)]
        struct Answer {
            #[serde(skip_serializing_if = "Option::is_none")]
            id: Option<u32>,
            #[serde(skip_serializing_if = "Option::is_none")]
            result: Option<Json>,
            #[serde(skip_serializing_if = "Option::is_none")]
            error: Option<Error>,
        }
        let mut answers = Vec::new();
        for Line { id, method, params } in
            api::lines(body).map_err(|error| bad(error.to_string()))?
        {
            let (result, error) = match self
                .call(&method, params.as_ref().map_or("{}", |params| params.get()))
                .await
            {
                Ok(result) => (Some(result), None),
                Err(invalid) => (None, Some(as_error(invalid))),
            };
            answers.push(text(&Answer { id, result, error }).replace(['\n', '\r'], ""));
        }
        (!answers.is_empty())
            .then(|| answers.join("\n"))
            .ok_or_else(|| bad("the body is empty"))
    }

    async fn call(&self, method: &str, body: &str) -> Result<Json, Invalid> {
        let Self {
            context,
            app,
            settings,
        } = *self;
        Ok(
            match api::call(method, body, app, settings, &context.config.namespaces)? {
                Call::Publish(publish) => raw(&self.publish(vec![publish]).await.remove(0)?),
                Call::Broadcast(all) => raw(&json!({ "responses": self.broadcast(all).await })),
                Call::Order(key, content) => {
                    let order = Publish {
                        key,
                        content,
                        idempotency_key: String::new(),
                    };
                    owners::publish(context, app, vec![order]).await.remove(0)?;
                    raw(&json!({}))
                }
                Call::Presence(key) => raw(&owners::presence(context, &key).await?),
                Call::PresenceStats(key) => raw(&owners::presence_stats(context, &key).await?),
                Call::History(key, request) => {
                    raw(&owners::history(context, &key, &request, usize::MAX, false).await?)
                }
                Call::RemoveHistory(key) => context
                    .histories
                    .clear(key)
                    .await
                    .map(|_| raw(&json!({})))?,
                Call::Channels(pattern) => {
                    let channels = Box::pin(owners::channels(context, app, &pattern))
                        .await?
                        .into_iter();
                    let channels = channels
                        .map(|(name, count)| (name.to_string(), json!({ "num_clients": count })));
                    raw(&json!({ "channels": serde_json::Map::from_iter(channels) }))
                }
                Call::Info => raw(&self.info()),
            },
        )
    }

    /// Publishes for the backend. A position is only shown for a publication in a history.
    async fn publish(&self, all: Vec<Publish>) -> Vec<Result<StreamPosition, Error>> {
        let Self { context, app, .. } = *self;
        if let Err(problem) = check_rate(context, app, all.len()) {
            context.record_publish(Some(app), None, &problem);
            context
                .metrics
                .outcomes
                .count(Some(&app.id), Operation::Publish, problem.code.into());
            return vec![Err(problem.code.into()); all.len()];
        }
        let is_kept = |publish: &Publish| {
            context
                .config
                .namespaces
                .rules(&publish.key)
                .history
                .publications
                > 0
                && !publish.content.keeping().is_transient
        };
        let are_kept: Vec<_> = all.iter().map(is_kept).collect();
        let results = owners::publish(context, app, all).await;
        context
            .metrics
            .requests
            .count_publish(SOURCE, results.iter().all(Result::is_ok));
        let shown = results.into_iter().zip(are_kept).map(|(result, is_kept)| {
            let shown = result.map(|position| StreamPosition {
                offset: position.offset.0,
                epoch: position.epoch.to_string(),
            })?;
            Ok(if is_kept {
                shown
            } else {
                StreamPosition::default()
            })
        });
        shown.collect()
    }

    async fn broadcast(&self, all: Vec<Result<Publish, Error>>) -> Vec<Said<StreamPosition>> {
        let bytes = all
            .iter()
            .flatten()
            .next()
            .map_or(1, |publish| publish.content.bytes());
        let slice = (SLICE_BYTES / bytes.max(1)).clamp(1, SLICE);
        let refusals: Vec<_> = all
            .iter()
            .map(|publish| publish.as_ref().err().cloned())
            .collect();
        let (mut valid, mut results) = (all.into_iter().flatten().peekable(), Vec::new());
        while valid.peek().is_some() {
            results.extend(self.publish(valid.by_ref().take(slice).collect()).await);
        }
        let mut results = results.into_iter();
        let merged = refusals
            .into_iter()
            .filter_map(|refusal| refusal.map(Err).or_else(|| results.next()));
        merged
            .map(|result| result.map_or_else(Said::Error, Said::Result))
            .collect()
    }

    /// Only this gateway. No gateway asks the others; `dunlin status` shows the cluster.
    fn info(&self) -> serde_json::Value {
        let context = self.context;
        let (id, subscriptions) = (&context.config.gateway.id, &context.metrics.subscriptions);
        json!({ "nodes": [{
            "uid": id,
            "name": id,
            "version": concat!("dunlin ", env!("CARGO_PKG_VERSION")),
            "num_clients": context.admission.connections(),
            "num_subs": subscriptions.current.get(),
            "num_channels": subscriptions.active_channels.get(),
            "uptime": context.started.elapsed().as_secs(),
        }] })
    }
}

fn as_error(invalid: Invalid) -> Error {
    match invalid {
        Invalid::Method => error::METHOD_NOT_FOUND.into(),
        Invalid::Json(why) => error::BAD_REQUEST.because(why),
        Invalid::Refused(error) => error,
    }
}

fn status(error: &Error) -> StatusCode {
    match error.code {
        102 | 104 => StatusCode::NOT_FOUND,
        103 => StatusCode::FORBIDDEN,
        106..=108 => StatusCode::BAD_REQUEST,
        111 => StatusCode::TOO_MANY_REQUESTS,
        112 => StatusCode::RANGE_NOT_SATISFIABLE,
        _ => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

fn bad(why: impl Into<String>) -> Problem {
    Problem::new(ErrorCode::BadRequest, why)
}

fn raw(value: &impl Serialize) -> Json {
    to_raw_value(value).expect("texts and numbers always encode into memory")
}

fn text(value: &impl Serialize) -> String {
    Box::<str>::from(raw(value)).into()
}
