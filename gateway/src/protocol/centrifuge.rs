//! Shell of the Centrifuge protocol: the routes of clients and of the server API, and the answers to
//! the questions of sessions.

mod api;
mod clients;
mod owners;
mod proxy;

use std::fmt;
use std::sync::{Arc, OnceLock};

use axum::Router;
use axum::http::request::Parts;
use axum::routing::any;
use futures_util::future::BoxFuture;
use gateway_core::protocol::centrifuge::api::Publish;
use gateway_core::protocol::centrifuge::questions::{Answer, Ask, Failure, Found, Question};
pub use gateway_core::protocol::centrifuge::{Form, Opening, codes, messages, session};
use messages::Reply;
use proto::app::App;
use proto::app::centrifuge::Settings;
use proto::error::ErrorCode;
use proto::time::UnixTime;

use super::{Frontend, Opaque};
use crate::context::Context;
use crate::problem::Problem;
use crate::server::counted;

#[derive(Default)]
pub(super) struct CentrifugeFrontend {
    /// Set with the routes, before any client can connect.
    shell: OnceLock<Arc<Shell>>,
}

struct Shell {
    context: Context,
    backends: proxy::Backends,
}

impl fmt::Debug for CentrifugeFrontend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("CentrifugeFrontend")
    }
}

impl Frontend for CentrifugeFrontend {
    fn routes(self: Arc<Self>, context: &Context) -> Router<Context> {
        self.shell.get_or_init(|| {
            let backends = proxy::Backends::new(context.config.proxies.clone());
            let context = context.clone();
            Arc::new(Shell { context, backends })
        });
        let routes = ["", "/app/{key}"]
            .into_iter()
            .fold(Router::new(), |routes, app| {
                routes
                    .route(
                        &format!("{app}/connection/{{transport}}"),
                        any(clients::connect),
                    )
                    .route(&format!("{app}/emulation"), any(clients::emulate))
                    .route(&format!("{app}/api"), any(api::handle))
                    .route(&format!("{app}/api/{{method}}"), any(api::handle))
            });
        counted(routes, context)
    }

    fn look_up(&self, question: &Opaque) -> Option<BoxFuture<'static, Opaque>> {
        question.get::<Question>()?;
        let (shell, question) = (Arc::clone(self.shell.get()?), question.clone());
        Some(Box::pin(async move {
            let question = question.get().expect("the type is checked");
            let result = shell.answer(question).await;
            Opaque::new(Answer {
                now: UnixTime::now(),
                result,
            })
        }))
    }
}

impl Shell {
    async fn answer(&self, Question { app, ask, .. }: &Question) -> Result<Found, Failure> {
        let (context, mut reply) = (&self.context, Box::<Reply>::default());
        match ask {
            Ask::Token(purpose, token) => {
                let grant = context.tokens.verify(*purpose, app, token).await;
                return Ok(Found::Grant(Arc::new(grant.map_err(Failure::Token)?)));
            }
            // Boxed, because each waiting question has room for the largest future.
            Ask::Proxy(proxy, body, headers) => {
                return Box::pin(self.backends.ask(app, proxy, body, headers)).await;
            }
            Ask::Position(key) => {
                return Ok(Found::Position(owners::position(context, key).await?));
            }
            Ask::Publish(key, content, idempotency_key) => {
                let publish = Publish {
                    key: key.clone(),
                    content: content.clone(),
                    idempotency_key: idempotency_key.clone(),
                };
                owners::publish(context, app, vec![publish])
                    .await
                    .remove(0)?;
                reply.publish = Some(Default::default());
            }
            Ask::History(key, request, most, is_protobuf) => {
                reply.history =
                    Some(owners::history(context, key, request, *most, *is_protobuf).await?);
            }
            Ask::Presence(key) => reply.presence = Some(owners::presence(context, key).await?),
            Ask::PresenceStats(key) => {
                reply.presence_stats = Some(owners::presence_stats(context, key).await?)
            }
        }
        Ok(Found::Reply(reply))
    }
}

/// The parameters of a route.
#[derive(serde::Deserialize)]
struct Route {
    key: Option<String>,
    transport: Option<String>,
    method: Option<String>,
}

impl Route {
    /// The app of a request, and its settings for this protocol.
    fn app(
        &self,
        context: &Context,
        request: &Parts,
    ) -> Result<(Arc<App>, Arc<Settings>), Problem> {
        let apps = context.apps();
        let app = match &self.key {
            Some(key) => apps
                .by_key(key)
                .ok_or_else(|| Problem::new(ErrorCode::UnknownApp, "no app has this key"))?,
            None => apps
                .of_bare_paths()
                .ok_or_else(|| Problem::unknown_route(request.uri.path()))?,
        };
        let is_off = || {
            Problem::new(
                ErrorCode::UnknownRoute,
                "this app has no [apps.centrifuge] in its configuration",
            )
        };
        Ok((Arc::clone(app), app.centrifuge.clone().ok_or_else(is_off)?))
    }
}

/// The protocol needs the names and the messages of format 2. SDKs try again after this error.
fn check_format(context: &Context) -> Result<(), Problem> {
    match context.format.borrow().is_one() {
        true => Err(Problem::of_owner(ErrorCode::UpgradePending)),
        false => Ok(()),
    }
}
