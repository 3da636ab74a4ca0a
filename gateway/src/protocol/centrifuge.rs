//! Shell of the Centrifuge protocol: the routes of clients and of the server API, and the answers to
//! the questions of sessions.

mod api;
mod clients;
mod owners;
mod paths;

use std::fmt;
use std::sync::{Arc, Mutex, OnceLock};

use axum::Router;
use axum::body::Body;
use axum::http::request::Parts;
use axum::http::{Method, Uri};
use axum::routing::any;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use gateway_core::protocol::centrifuge::Refusal;
use gateway_core::protocol::centrifuge::api::Message;
use gateway_core::protocol::centrifuge::questions::{Answer, Ask, Failure, Found, Question};
pub use gateway_core::protocol::centrifuge::{Form, Opening, codes, messages, session};
use messages::Reply;
use proto::app::App;
use proto::app::centrifuge::Settings;
use proto::error::ErrorCode;
use proto::format::Format;
use proto::outcome::Operation;
use proto::time::UnixTime;

use super::{DirectAnswer, Frontend, Opaque};
use crate::answers::AnswerRoom;
use crate::context::{Context, Slot};
use crate::core::access::PublishQuestion;
use crate::core::admission::emulation::EmulationRates;
use crate::core::work::Party;
use crate::metrics::{PublishCount, Source};
use crate::problem::{Problem, shown_path};
use crate::server::counted;

#[derive(Default)]
pub(super) struct CentrifugeFrontend {
    /// Set with the routes, before any client can connect.
    shell: OnceLock<Arc<Shell>>,
}

struct Shell {
    context: Context,
    emulation: Mutex<EmulationRates>,
}

impl fmt::Debug for CentrifugeFrontend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("CentrifugeFrontend")
    }
}

impl Frontend for CentrifugeFrontend {
    fn resolve_path(&self, context: &Context, uri: &mut Uri) -> Result<bool, Problem> {
        paths::restore(context, uri).map(|()| paths::is_of_api(uri.path()))
    }

    fn routes(self: Arc<Self>, context: &Context) -> Router<Context> {
        let shell = self.shell.get_or_init(|| {
            let limits = &context.config.limits;
            let emulation =
                EmulationRates::new(limits.connection.messages, limits.shares.in_flight_bytes)
                    .into();
            Arc::new(Shell {
                context: context.clone(),
                emulation,
            })
        });
        let routes = ["", "/app/{key}"]
            .into_iter()
            .fold(Router::new(), |routes, app| {
                routes
                    .route(
                        &format!("{app}/connection/{{transport}}"),
                        any(clients::connect),
                    )
                    .route(
                        &format!("{app}/emulation"),
                        any(clients::emulate).with_state(Arc::clone(shell)),
                    )
                    .route(
                        &format!("{app}/api"),
                        any(api::route).with_state(Arc::clone(shell)),
                    )
                    .route(
                        &format!("{app}/api/{{method}}"),
                        any(api::route).with_state(Arc::clone(shell)),
                    )
            });
        let of_api = || any(api::route).with_state(Arc::clone(shell));
        let routes = routes
            .route("/apps/{id}/api", of_api())
            .route("/apps/{id}/api/{method}", of_api());
        counted(routes, context)
    }

    fn answer_directly<'a>(
        &self,
        _: &'a Context,
        head: &'a Parts,
        slot: &'a Slot,
        body: &mut Body,
    ) -> Option<DirectAnswer<'a>> {
        let target = api::Target::of(head.uri.path()).filter(|_| head.method == Method::POST)?;
        let shell = Arc::clone(self.shell.get()?);
        let response = api::handle(shell, target, head, std::mem::take(body), Some(slot));
        Some(DirectAnswer {
            route: target.route(),
            response: Box::pin(response),
        })
    }

    fn look_up(&self, question: &Opaque) -> Option<BoxFuture<'static, Opaque>> {
        let (shell, question) = (Arc::clone(self.shell.get()?), question.clone());
        if question.get::<PublishQuestion>().is_some() {
            return Some(Box::pin(async move {
                Opaque::new(
                    shell
                        .context
                        .backends
                        .approve(question.get().expect("the type is checked"))
                        .await,
                )
            }));
        }
        question.get::<Question>()?;
        Some(Box::pin(async move {
            let result = shell.answer(&question).await;
            Opaque::new(Answer {
                now: UnixTime::now(),
                result,
            })
        }))
    }
}

impl Shell {
    async fn answer(&self, opaque: &Opaque) -> Result<Found, Failure> {
        let question: &Question = opaque.get().expect("the type is checked");
        let (context, app) = (&self.context, &question.app);
        Ok(match &question.ask {
            Ask::Token(purpose, token) => Found::Grant(Arc::new(
                context
                    .tokens
                    .verify(*purpose, app, token)
                    .await
                    .map_err(Failure::Token)?,
            )),
            // Boxed, because each waiting question has room for the largest future.
            Ask::Proxy(proxy, body, headers) => {
                Box::pin(
                    context
                        .backends
                        .ask(&app.id, proxy, body, headers, question.is_refresh()),
                )
                .await?
            }
            Ask::Position(authorization) => Found::Position(
                context
                    .histories
                    .position(authorization)
                    .await
                    .map_err(Refusal::from)?,
            ),
            Ask::Missed(authorization, from, until) => {
                Box::pin(owners::missed(context, authorization, *from, *until)).await?
            }
            Ask::Publish(authorization, content, key) => {
                let message = Message {
                    authorization: authorization.clone(),
                    content: content.clone(),
                    idempotency_key: key.clone(),
                };
                let count = PublishCount::new(&context.metrics, Source::Client);
                let mut results =
                    owners::publish(context, Party::Clients, [message], Some(&count)).await;
                results.remove(0).map_err(|refusal| {
                    count.note(refusal.describe(Operation::Publish, None).outcome);
                    refusal.counted()
                })?;
                Found::Reply(question.encode(Reply {
                    publish: Some(Default::default()),
                    ..Reply::default()
                }))
            }
            _ => Found::Reply(Box::pin(self.read(opaque, question)).await?),
        })
    }

    /// The bytes of the reply to a question for the owner of a channel.
    async fn read(&self, opaque: &Opaque, question: &Question) -> Result<Bytes, Refusal> {
        let (context, mut reply) = (&self.context, Reply::default());
        let key = match &question.ask {
            Ask::History(authorization, ..) => authorization.key(),
            Ask::Presence(authorization, _) => authorization.key(),
            Ask::PresenceStats(authorization) => authorization.key(),
            _ => unreachable!("it is no read"),
        };
        context.members.rounds.wait(key, question.is_of_crowd).await;
        let mut room = AnswerRoom::new(&context.answers, &question.app.id, Party::Clients);
        match &question.ask {
            Ask::History(authorization, request, most) => {
                reply.history = Some(
                    owners::history(
                        context,
                        authorization,
                        request,
                        *most,
                        question.is_protobuf(),
                        &mut room,
                    )
                    .await?,
                );
            }
            Ask::Presence(authorization, most) => {
                let shared =
                    owners::presence_reply(context, authorization, *most, question.is_protobuf());
                return Ok(question.encode_shared(&shared.await?));
            }
            Ask::PresenceStats(authorization) => {
                reply.presence_stats =
                    Some(owners::presence_stats(context, &question.app, authorization).await?)
            }
            _ => unreachable!("it is no read"),
        }
        let opaque = opaque.clone();
        Ok(room
            .encode(move || {
                opaque
                    .get::<Question>()
                    .expect("the type is checked")
                    .encode(reply)
            })
            .await)
    }
}

/// The parameters of a route.
#[derive(serde::Deserialize)]
struct Route {
    key: Option<String>,
    id: Option<String>,
    transport: Option<String>,
    method: Option<String>,
}

/// How a path names its app.
#[derive(Clone, Copy)]
enum AppPath<'a> {
    Bare,
    /// `/app/KEY`.
    Key(&'a str),
    /// `/apps/ID`.
    Id(&'a str),
}

impl Route {
    fn app_path(&self) -> AppPath<'_> {
        let by_id = self.id.as_deref().map(AppPath::Id);
        let by_key = self.key.as_deref().map(AppPath::Key);
        by_id.or(by_key).unwrap_or(AppPath::Bare)
    }
}

/// The app that a request is for, also if it lacks this protocol.
fn named_app(context: &Context, path: AppPath<'_>) -> Option<Arc<App>> {
    let apps = context.apps();
    let app = match path {
        AppPath::Bare => apps.of_bare_paths(),
        AppPath::Key(key) => apps.by_key(key),
        AppPath::Id(id) => apps.by_id(id),
    };
    app.cloned()
}

/// The app of a request, and its settings for this protocol.
fn app_of(
    context: &Context,
    path: AppPath<'_>,
    request: &Parts,
) -> Result<(Arc<App>, Arc<Settings>), Problem> {
    let app = named_app(context, path).ok_or_else(|| match path {
        AppPath::Key(_) => Problem::new(ErrorCode::UnknownApp, "no app has this key"),
        AppPath::Id(_) => Problem::new(ErrorCode::UnknownApp, "no app has this id"),
        AppPath::Bare => paths::without_app(request),
    })?;
    let is_off = || Problem::not_served(Some(&app), "this app has centrifuge = false");
    let settings = app.centrifuge.clone().ok_or_else(is_off)?;
    if matches!(path, AppPath::Bare) && !app.bare_paths {
        app.note_leniency(
            format_args!("the path {}", shown_path(request.uri.path())),
            paths::WITH_APP,
        );
    }
    Ok((app, settings))
}

/// The protocol needs the names and the messages of format 2, and an app without `[apps.centrifuge]`
/// needs format 3. SDKs try again after this error.
fn check_format(context: &Context, settings: &Settings) -> Result<(), Problem> {
    let needed = if settings.is_plain() {
        Format::Three
    } else {
        Format::Two
    };
    match *context.format.borrow() < needed {
        true => Err(Problem::of_owner(ErrorCode::UpgradePending)),
        false => Ok(()),
    }
}
