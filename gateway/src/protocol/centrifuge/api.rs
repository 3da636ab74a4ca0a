//! The server API: `POST …/api/METHOD`, and the older `POST …/api`.

mod credentials;
mod replies;

use std::collections::BTreeMap;
use std::fmt::Write;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use axum::body::{Body, HttpBody};
use axum::extract::{Path, Request, State};
use axum::http::request::Parts;
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use gateway_core::protocol::centrifuge::api::{self, Batch, Call, Invalid, Line, Message};
use gateway_core::protocol::centrifuge::{ControlMessage, Refusal};
use proto::app::App;
use proto::app::centrifuge::Settings;
use proto::error::ErrorCode;
use proto::format::Format;
use proto::outcome::Operation;
use proto::position::Position;
use proto::rules::NamespaceRules;
use proto::time::UnixTime;
use serde::Serialize;
use serde_json::json;

use self::replies::Replies;
use super::codes::error;
use super::messages::Error;
use super::{AppPath, Route, Shell, app_of, check_format, named_app, owners};
use crate::answers::{self, AnswerRoom, AnswerSink};
use crate::body::{RequestBody, read_body};
use crate::context::{Context, Slot};
use crate::core::access::{Authorization, Caller, Principal, Publish};
use crate::core::work::Party;
use crate::metrics::{PublishCount, Source};
use crate::problem::{Problem, refused};
use crate::publishing::{check_rate, only_channel};

/// Most bytes of a request. Batches and broadcasts have no other bound.
const BODY_BYTES_MAX: usize = 16 * 1_024 * 1_024;

/// Room for the answer to a publish.
const ANSWER_BYTES: usize = 72;

/// The app and the method that a path names.
#[derive(Clone, Copy)]
pub(super) struct Target<'a> {
    app: AppPath<'a>,
    method: Option<&'a str>,
}

impl<'a> Target<'a> {
    /// `None`: the path is not of this API, or needs decoding.
    pub(super) fn of(path: &'a str) -> Option<Self> {
        let is_plain = |part: &str| !part.is_empty() && !part.contains(['%', '/']);
        let after = |start| {
            let (name, rest) = path.strip_prefix(start)?.split_once('/')?;
            is_plain(name).then_some((name, rest))
        };
        let (app, rest) = match (after("/app/"), after("/apps/")) {
            (Some((key, rest)), _) => (AppPath::Key(key), rest),
            (_, Some((id, rest))) => (AppPath::Id(id), rest),
            _ => (AppPath::Bare, path.strip_prefix('/')?),
        };
        let method = match rest.strip_prefix("api")? {
            "" => None,
            rest => Some(rest.strip_prefix('/')?),
        };
        method.is_none_or(is_plain).then_some(Self { app, method })
    }

    /// The template of its route.
    pub(super) fn route(self) -> &'static str {
        match (self.app, self.method) {
            (AppPath::Bare, None) => "/api",
            (AppPath::Bare, Some(_)) => "/api/{method}",
            (AppPath::Key(_), None) => "/app/{key}/api",
            (AppPath::Key(_), Some(_)) => "/app/{key}/api/{method}",
            (AppPath::Id(_), None) => "/apps/{id}/api",
            (AppPath::Id(_), Some(_)) => "/apps/{id}/api/{method}",
        }
    }
}

/// One request. It lives until its response is complete.
struct Api {
    shell: Arc<Shell>,
    app: Arc<App>,
    namespace_rules: Arc<NamespaceRules>,
    /// A batch or a broadcast is one publish in the metrics, as in Pusher's API.
    count: Arc<PublishCount>,
}

pub(super) async fn route(
    State(shell): State<Arc<Shell>>,
    Path(route): Path<Route>,
    request: Request,
) -> Response {
    let (head, body) = request.into_parts();
    let target = Target {
        app: route.app_path(),
        method: route.method.as_deref(),
    };
    handle(shell, target, &head, body, None).await
}

/// `slot`: that of a request which has bypassed the router, and so lacks it.
pub(super) async fn handle(
    shell: Arc<Shell>,
    target: Target<'_>,
    head: &Parts,
    mut body: Body,
    slot: Option<&Slot>,
) -> Response {
    let context = &shell.context;
    let answered = match app_of(context, target.app, head) {
        Ok((app, settings)) => {
            let api = Api {
                shell: Arc::clone(&shell),
                app,
                namespace_rules: context.namespace_rules(),
                count: PublishCount::new(&context.metrics, Source::Http),
            };
            api.answer(target, &settings, head, &mut body).await
        }
        Err(problem) => Err(problem),
    };
    answered.unwrap_or_else(|problem| {
        let (app, mut head) = (named_app(context, target.app), head.clone());
        if let Some(slot) = slot {
            head.extensions.insert(slot.clone());
        }
        let operation = operation(target.method.unwrap_or("publish"));
        if operation == Operation::Publish && head.method == Method::POST {
            context
                .metrics
                .count_publish(Source::Http, problem.outcome());
        }
        context.refuse(operation, app.as_deref(), Some(&head), &problem);
        refused(problem, !body.is_end_stream())
    })
}

impl Api {
    async fn answer(
        self,
        Target { app, method }: Target<'_>,
        settings: &Settings,
        head: &Parts,
        body: &mut Body,
    ) -> Result<Response, Problem> {
        credentials::check(self.context(), &self.app, settings, app, head)?;
        if head.method != Method::POST {
            return Err(Problem::method_not_allowed("POST"));
        }
        check_format(self.context(), settings)?;
        self.context().admit_request(&self.app, Party::Backend)?;
        let reservation = self
            .context()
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
        let performed = match self.parse(method, utf8(&body)?).await {
            Ok(Call::Broadcast(broadcast)) => {
                return Ok(Box::pin(AnswerSink::respond(async move |sink| {
                    let mut replies = Replies::new(&self, sink, false);
                    replies.push("{");
                    replies.broadcast("result", &broadcast).await;
                    replies.push("}");
                    drop(body);
                    replies.end().await
                }))
                .await);
            }
            Ok(Call::Publish(message)) => self.publish(message).await.map_err(Invalid::from),
            Ok(call) => Box::pin(self.respond(method, call))
                .await
                .map_err(Invalid::from),
            Err(invalid) => Err(invalid),
        };
        let refusal = match performed {
            Ok(response) => return Ok(response),
            Err(Invalid::Method) => return Err(Problem::unknown_route(head.uri.path())),
            Err(Invalid::Json(why)) => return Err(bad(why)),
            Err(refusal) => self.error(method, body.text(), refusal),
        };
        Ok(match wants_status {
            true => (status(&refusal), answers::json(text(&refusal))).into_response(),
            false => answers::json(format!(r#"{{"error":{}}}"#, text(&refusal))),
        })
    }

    /// Performs all commands, also after an error.
    async fn batch(self, body: RequestBody) -> Result<Response, Problem> {
        let (bytes, app) = (body.text().len(), Arc::clone(&self.app));
        let read = move || {
            Batch::parse(utf8(&body)?, &app)
                .map(|batch| (batch, body.into_reservation()))
                .map_err(|why| bad(error::BAD_REQUEST.because(why).message))
        };
        let (batch, reservation) = answers::compute(bytes, read).await?;
        Ok(AnswerSink::respond(async move |sink| {
            let mut replies = Replies::new(&self, sink, batch.is_parallel);
            replies.push(r#"{"replies":["#);
            for (at, (method, request)) in batch.commands().enumerate() {
                replies.push(if at == 0 { "{" } else { ",{" });
                replies.command(&method, request, true).await;
                replies.push("}");
            }
            replies.push("]}");
            let sink = replies.end().await;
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
            let mut replies = Replies::new(&self, sink, false);
            for (at, Line { id, method, params }) in api::lines(utf8(&body).unwrap_or_default())
                .flatten()
                .enumerate()
            {
                replies.push(if at == 0 { "{" } else { "\n{" });
                if let Some(id) = id {
                    replies.push(&format!(r#""id":{id},"#));
                }
                let request = params.as_ref().map_or("{}", |params| params.get());
                replies.command(&method, request, false).await;
                replies.push("}");
            }
            replies.end().await
        })
        .await)
    }

    /// Records a refusal, and returns the error for the backend. `request`: its JSON, or nothing.
    fn error(&self, method: &str, request: &[u8], invalid: Invalid) -> Error {
        let refusal: Refusal = match invalid {
            Invalid::Method => error::NOT_FOUND.into(),
            Invalid::Json(why) => error::BAD_REQUEST.because(why).into(),
            Invalid::Refused(refusal) => refusal,
        };
        let channel = only_channel(request);
        let refused = refusal.describe(operation(method), channel.as_deref());
        if refused.operation == Operation::Publish {
            self.count.note(refused.outcome);
        }
        self.context()
            .record_refusal(Some(&self.app), None, refused);
        refusal.into_error()
    }

    fn caller(&self) -> Caller<'_> {
        Caller::new(&self.app, &self.namespace_rules, Principal::ApiKey)
    }

    fn context(&self) -> &Context {
        &self.shell.context
    }

    async fn parse(&self, method: &str, request: &str) -> Result<Call, Invalid> {
        if !answers::is_large(request.len()) {
            return api::call(method, request, self.caller());
        }
        let (namespace_rules, app) = (Arc::clone(&self.namespace_rules), Arc::clone(&self.app));
        let (method, request) = (method.to_owned(), request.to_owned());
        answers::compute(request.len(), move || {
            api::call(
                &method,
                &request,
                Caller::new(&app, &namespace_rules, Principal::ApiKey),
            )
        })
        .await
    }

    /// The response to a request with one call that publishes nothing.
    async fn respond(&self, method: &str, call: Call) -> Result<Response, Refusal> {
        let result = self.perform(method, call, true).await?;
        if !answers::is_large(result.len()) {
            return Ok(answers::json([br#"{"result":"#, &*result, b"}"].concat()));
        }
        Ok(AnswerSink::respond(async move |mut sink| {
            sink.push(r#"{"result":"#);
            sink.write(result).await;
            sink.push("}");
            sink
        })
        .await)
    }

    /// Returns the JSON of the result of a call that publishes nothing. Without a reader of the
    /// response, nothing is read from owners.
    async fn perform(&self, method: &str, call: Call, has_reader: bool) -> Result<Bytes, Refusal> {
        let (context, app) = (self.context(), &self.app);
        let json = match call {
            Call::Order(order) => self.order(order, None).await?,
            Call::Subscribe(order, channel) => {
                self.order(order, self.position(&channel).await?).await?
            }
            // Access ends even if the owner of the channel is away.
            Call::Unsubscribe(order, channel) => {
                self.order(order, self.position(&channel).await.unwrap_or_default())
                    .await?
            }
            Call::RemoveHistory(authorization) => context
                .histories
                .clear(authorization)
                .await
                .map(|_| "{}".into())?,
            Call::Revoke(user, request) => {
                let change = request.check(app, UnixTime::now())?;
                Box::pin(context.mesh.revoke(user, change)).await?;
                "{}".into()
            }
            _ if !has_reader => "{}".into(),
            call => Box::pin(self.read(call)).await?,
        };
        context.accept(operation(method), app);
        Ok(json)
    }

    /// The position for an order. Before format 3, no gateway could fetch what follows it.
    async fn position(
        &self,
        channel: &Authorization<Publish>,
    ) -> Result<Option<Position>, ErrorCode> {
        let context = self.context();
        if *context.format.borrow() < Format::Three {
            return Ok(None);
        }
        context.histories.position(channel).await.map(Some)
    }

    async fn order(
        &self,
        mut order: Message,
        position: Option<Position>,
    ) -> Result<Bytes, Refusal> {
        order.content = position.into_iter().fold(order.content, ControlMessage::at);
        let mut results = owners::publish(self.context(), Party::Backend, [order], None).await;
        results.remove(0).map(|_| "{}".into())
    }

    async fn read(&self, call: Call) -> Result<Bytes, Refusal> {
        let (context, app) = (self.context(), &self.app);
        let mut room = AnswerRoom::new(&context.answers, &app.id, Party::Backend);
        Ok(match call {
            Call::Presence(authorization) => owners::presence(context, &authorization).await?,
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
                text(&owners::presence_stats(context, app, &authorization).await?).into()
            }
            _ => text(&self.info()).into(),
        })
    }

    /// The response to a request with one publish.
    async fn publish(&self, message: Message) -> Result<Response, Refusal> {
        self.check_rate(1)?;
        let is_kept = self.is_kept(&message);
        let result = owners::publish(self.context(), Party::Backend, [message], Some(&self.count))
            .await
            .remove(0);
        let mut answer = String::with_capacity(ANSWER_BYTES);
        answer.push('{');
        self.write_position(&mut answer, "result", Some(result?).filter(|_| is_kept));
        answer.push('}');
        Ok(answers::json(answer))
    }

    fn check_rate(&self, publications: usize) -> Result<(), Refusal> {
        let checked = check_rate(self.context(), &self.app, Party::Backend, publications);
        checked.map_err(|problem| problem.code.into())
    }

    /// Whether a history keeps the message. Only then is its position shown.
    fn is_kept(&self, message: &Message) -> bool {
        let rules = self.namespace_rules.rules(message.authorization.key());
        rules.history.publications > 0 && !message.content.keeping().is_transient
    }

    /// Counts an accepted publication, and writes its result as a member with this name.
    fn write_position(&self, answer: &mut String, name: &str, position: Option<Position>) {
        self.context().accept(Operation::Publish, &self.app);
        // Writing to a string cannot fail.
        let _ = match position {
            Some(Position { epoch, offset }) => write!(
                answer,
                r#""{name}":{{"offset":{offset},"epoch":"{epoch}"}}"#
            ),
            None => write!(answer, r#""{name}":{{}}"#),
        };
    }

    /// Only this gateway. No gateway asks the others; `dunlin status` shows the cluster.
    fn info(&self) -> serde_json::Value {
        let context = self.context();
        let (id, subscriptions) = (&context.config.gateway.id, &context.metrics.subscriptions);
        json!({ "nodes": [{
            "uid": id,
            "name": id,
            "version": concat!("dunlin ", env!("CARGO_PKG_VERSION")),
            "num_clients": context.admission.connections(),
            "num_users": subscriptions.users.load(Ordering::Relaxed),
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_plain_paths_of_the_api_bypass_the_router() {
        let of = |path| Target::of(path).map(|target| (target.route(), target.method));
        assert_eq!(of("/api"), Some(("/api", None)));
        assert_eq!(of("/api/publish"), Some(("/api/{method}", Some("publish"))));
        assert_eq!(
            of("/app/k/api/batch"),
            Some(("/app/{key}/api/{method}", Some("batch")))
        );
        assert_eq!(of("/apps/1/api"), Some(("/apps/{id}/api", None)));
        for path in [
            "/api/",
            "/apix",
            "/api/a/b",
            "/api/%70",
            "/app//api",
            "/app/%6b/api",
            "/app/api",
            "/apps/1/events",
        ] {
            assert_eq!(of(path), None, "{path}");
        }
    }
}
