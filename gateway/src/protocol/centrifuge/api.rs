//! The server API: `POST /api/METHOD`, and the older `POST /api`.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::body::{Body, HttpBody};
use axum::extract::{Path, Request, State};
use axum::http::header::AUTHORIZATION;
use axum::http::request::Parts;
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use gateway_core::protocol::centrifuge::Refusal;
use gateway_core::protocol::centrifuge::api::{self, Broadcast, Call, Invalid, Line, Message};
use proto::app::App;
use proto::app::centrifuge::Settings;
use proto::error::ErrorCode;
use proto::outcome::Operation;
use serde::Serialize;
use serde_json::json;
use sha2::{Digest, Sha256};

use super::codes::error;
use super::messages::{Error, StreamPosition};
use super::{Route, check_format, owners};
use crate::answers::{self, AnswerRoom, AnswerSink};
use crate::body::{RequestBody, read_body};
use crate::context::Context;
use crate::core::access::{Caller, Principal};
use crate::core::work::Party;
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

/// The answer to one channel of a broadcast, or to a command that has failed.
#[derive(Serialize)]
#[serde(rename_all = "lowercase")]
enum Said<T> {
    Result(T),
    Error(Error),
}

/// What a command has led to.
enum Performed {
    /// The JSON of its result.
    Json(Bytes),
    /// It is performed while its result is written.
    Broadcast(Box<Broadcast>),
}

#[derive(Clone)]
struct Api {
    context: Context,
    app: Arc<App>,
}

pub(super) async fn handle(
    State(context): State<Context>,
    Path(route): Path<Route>,
    request: Request,
) -> Response {
    let (head, mut body) = request.into_parts();
    let answered = match route.app(&context, &head) {
        Ok((app, settings)) => {
            Api {
                context: context.clone(),
                app,
            }
            .answer(route.method.as_deref(), &settings, &head, &mut body)
            .await
        }
        Err(problem) => Err(problem),
    };
    answered.unwrap_or_else(|problem| {
        let app = route.named_app(&context);
        context.refuse(
            operation(route.method.as_deref().unwrap_or("publish")),
            app.as_deref(),
            Some(&head),
            &problem,
        );
        refused(problem, !body.is_end_stream())
    })
}

impl Api {
    async fn answer(
        self,
        method: Option<&str>,
        settings: &Settings,
        head: &Parts,
        body: &mut Body,
    ) -> Result<Response, Problem> {
        self.authenticate(settings, head)?;
        if head.method != Method::POST {
            return Err(Problem::method_not_allowed("POST"));
        }
        check_format(&self.context)?;
        self.context.admit_request(&self.app, Party::Backend)?;
        let reservation = self
            .context
            .bodies
            .reservation(&self.app.id, Party::Backend);
        let body = read_body(
            &head.headers,
            std::mem::take(body),
            BODY_BYTES_MAX,
            reservation,
        )
        .await?;
        let method = match method {
            None => return Box::pin(self.lines(body)).await,
            Some("batch") => return Box::pin(self.batch(body)).await,
            Some(method) => method,
        };
        let mode = head.headers.get("x-centrifugo-error-mode");
        let wants_status =
            settings.api_errors_as_status || mode.is_some_and(|mode| mode == "transport");
        let refusal = match self.perform(method, utf8(&body)?, true).await {
            Ok(Performed::Json(result)) if !answers::is_large(result.len()) => {
                return Ok(answers::json([br#"{"result":"#, &*result, b"}"].concat()));
            }
            Ok(performed) => {
                return Ok(Box::pin(AnswerSink::respond(async move |mut sink| {
                    self.write_result("{\"result\":", performed, &mut sink)
                        .await;
                    drop(body);
                    sink
                }))
                .await);
            }
            Err(Invalid::Method) => return Err(Problem::unknown_route(head.uri.path())),
            Err(Invalid::Json(why)) => return Err(bad(why)),
            Err(refusal) => self.error(method, refusal),
        };
        Ok(match wants_status {
            true => (status(&refusal), answers::json(text(&refusal))).into_response(),
            false => answers::json(text(&Said::<()>::Error(refusal))),
        })
    }

    fn authenticate(&self, settings: &Settings, head: &Parts) -> Result<(), Problem> {
        let header = |name| head.headers.get(name).and_then(|value| value.to_str().ok());
        let in_scheme = header(AUTHORIZATION.as_str())
            .and_then(|value| value.split_once(' '))
            .filter(|(scheme, _)| scheme.eq_ignore_ascii_case("apikey"));
        let shown = header("x-api-key")
            .or(in_scheme.map(|(_, key)| key.trim()))
            .map(str::to_owned)
            .or_else(|| parameter(&head.uri, "api_key"));
        let (reason, code, message) = match (shown, &settings.api_key) {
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
        Err(Problem::new(code, message))
    }

    /// Performs the commands in order, also after an error.
    async fn batch(self, body: RequestBody) -> Result<Response, Problem> {
        let bytes = body.text().len();
        let read = move || {
            api::batch(utf8(&body)?)
                .map(|list| (list, body.into_reservation()))
                .map_err(|why| bad(error::BAD_REQUEST.because(why).message))
        };
        let (list, reservation) = answers::compute(bytes, read).await?;
        Ok(AnswerSink::respond(async move |mut sink| {
            sink.push(r#"{"replies":["#);
            for (at, (method, request)) in api::commands(&list).enumerate() {
                sink.push(if at == 0 { "" } else { "," });
                self.write_command(&method, request, ["{", &method], &mut sink)
                    .await;
            }
            sink.push("]}");
            drop(reservation);
            sink
        })
        .await)
    }

    /// The commands of older clients: one in each line, and an answer for each.
    async fn lines(self, body: RequestBody) -> Result<Response, Problem> {
        let bytes = body.text().len();
        let check = move || {
            let count =
                api::lines(utf8(&body)?).try_fold(0_usize, |count, line| line.map(|_| count + 1));
            match count {
                Ok(0) => Err(bad("the body is empty")),
                Ok(_) => Ok(body),
                Err(error) => Err(bad(error.to_string())),
            }
        };
        let body = answers::compute(bytes, check).await?;
        Ok(AnswerSink::respond(async move |mut sink| {
            sink.remove_line_breaks();
            for (at, Line { id, method, params }) in api::lines(utf8(&body).unwrap_or_default())
                .flatten()
                .enumerate()
            {
                sink.push(if at == 0 { "" } else { "\n" });
                let head = id.map_or("{".into(), |id| format!(r#"{{"id":{id},"#));
                let request = params.as_ref().map_or("{}", |params| params.get());
                self.write_command(&method, request, [&head, "result"], &mut sink)
                    .await;
            }
            sink
        })
        .await)
    }

    /// Performs a command of several. Its answer begins with `head`, and its result has this name.
    async fn write_command(
        &self,
        method: &str,
        request: &str,
        [head, name]: [&str; 2],
        sink: &mut AnswerSink,
    ) {
        match self.perform(method, request, sink.has_reader()).await {
            Ok(performed) => {
                self.write_result(&format!("{head}\"{name}\":"), performed, sink)
                    .await
            }
            Err(invalid) => {
                sink.write(
                    format!("{head}\"error\":{}}}", text(&self.error(method, invalid))).into(),
                )
                .await
            }
        }
    }

    async fn write_result(&self, head: &str, performed: Performed, sink: &mut AnswerSink) {
        sink.push(head);
        match performed {
            Performed::Json(result) => sink.write(result).await,
            Performed::Broadcast(broadcast) => self.broadcast(&broadcast, sink).await,
        }
        sink.push("}");
    }

    /// Records a refusal, and returns the error for the backend.
    fn error(&self, method: &str, invalid: Invalid) -> Error {
        let refusal: Refusal = match invalid {
            Invalid::Method => error::METHOD_NOT_FOUND.into(),
            Invalid::Json(why) => error::BAD_REQUEST.because(why).into(),
            Invalid::Refused(refusal) => refusal,
        };
        self.context.record_refusal(
            Some(&self.app),
            None,
            refusal.describe(operation(method), None),
        );
        refusal.into_error()
    }

    fn caller(&self) -> Caller<'_> {
        self.context.caller(&self.app, Principal::ApiKey)
    }

    /// Without a reader of the response, nothing is read from owners.
    async fn perform(
        &self,
        method: &str,
        request: &str,
        has_reader: bool,
    ) -> Result<Performed, Invalid> {
        let call = if answers::is_large(request.len()) {
            let (api, method, request) = (self.clone(), method.to_owned(), request.to_owned());
            answers::compute(request.len(), move || {
                api::call(&method, &request, api.caller())
            })
            .await?
        } else {
            api::call(method, request, self.caller())?
        };
        let Self { context, app } = self;
        let json = match call {
            Call::Broadcast(broadcast) => return Ok(Performed::Broadcast(broadcast.into())),
            Call::Publish(message) => text(&self.publish(vec![message]).await.remove(0)?).into(),
            Call::Order(order) => owners::publish(context, Party::Backend, vec![order])
                .await
                .remove(0)
                .map(|_| "{}".into())?,
            Call::RemoveHistory(authorization) => context
                .histories
                .clear(authorization)
                .await
                .map(|_| "{}".into())?,
            _ if !has_reader => "{}".into(),
            call => Box::pin(self.read(call)).await?,
        };
        context.accept(operation(method), app);
        Ok(Performed::Json(json))
    }

    async fn read(&self, call: Call) -> Result<Bytes, Refusal> {
        let Self { context, app } = self;
        let mut room = AnswerRoom::new(&context.answers, &app.id, Party::Backend);
        Ok(match call {
            Call::Presence(authorization) => {
                let members = owners::presence(context, &authorization, &mut room).await?;
                room.encode(move || text(&members)).await
            }
            Call::History(authorization, request) => {
                let history = owners::history(
                    context,
                    &authorization,
                    &request,
                    usize::MAX,
                    false,
                    &mut room,
                )
                .await?;
                room.encode(move || text(&history)).await
            }
            Call::Channels(pattern) => {
                let channels = owners::channels(context, app, &pattern, &mut room).await?;
                room.encode(move || text(&BTreeMap::from([("channels", channels)])))
                    .await
            }
            Call::PresenceStats(authorization) => {
                text(&owners::presence_stats(context, &authorization).await?).into()
            }
            _ => text(&self.info()).into(),
        })
    }

    /// Publishes for the backend. A position is only shown for a publication in a history.
    async fn publish(&self, all: Vec<Message>) -> Vec<Result<StreamPosition, Refusal>> {
        let Self { context, app } = self;
        if let Err(problem) = check_rate(context, app, Party::Backend, all.len()) {
            return vec![Err(problem.code.into()); all.len()];
        }
        let is_kept = |message: &Message| {
            context
                .config
                .namespaces
                .rules(message.authorization.key())
                .history
                .publications
                > 0
                && !message.content.keeping().is_transient
        };
        let are_kept: Vec<_> = all.iter().map(is_kept).collect();
        let results = owners::publish(context, Party::Backend, all).await;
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

    async fn broadcast(&self, broadcast: &Broadcast, sink: &mut AnswerSink) {
        let slice = (SLICE_BYTES / broadcast.content.bytes().max(1)).clamp(1, SLICE);
        let (mut messages, mut separator) = (broadcast.messages(self.caller()).peekable(), "");
        sink.push(r#"{"responses":["#);
        while messages.peek().is_some() {
            let (mut valid, mut refusals) = (Vec::new(), Vec::new());
            for message in messages.by_ref().take(slice) {
                refusals.push(message.map(|message| valid.push(message)).err());
            }
            let mut results = if valid.is_empty() {
                Vec::new()
            } else {
                self.publish(valid).await
            }
            .into_iter();
            for result in refusals
                .into_iter()
                .filter_map(|refusal| refusal.map(Err).or_else(|| results.next()))
            {
                let said = match result {
                    Ok(position) => {
                        self.context.accept(Operation::Publish, &self.app);
                        Said::Result(position)
                    }
                    Err(refusal) => Said::Error(self.error("broadcast", refusal.into())),
                };
                sink.push(std::mem::replace(&mut separator, ","));
                sink.write(text(&said).into()).await;
            }
        }
        sink.push("]}");
    }

    /// Only this gateway. No gateway asks the others; `dunlin status` shows the cluster.
    fn info(&self) -> serde_json::Value {
        let context = &self.context;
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

fn operation(method: &str) -> Operation {
    match method {
        "publish" | "broadcast" | "batch" => Operation::Publish,
        _ => Operation::Request,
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

fn utf8(body: &RequestBody) -> Result<&str, Problem> {
    std::str::from_utf8(body.text()).map_err(|_| bad("the body is not UTF-8"))
}

fn text(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("texts and numbers always encode into memory")
}
