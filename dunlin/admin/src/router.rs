//! Connects the [declared routes](admin_core::routes) with their handlers.

#[cfg(test)]
mod openapi;

use admin_core::routes::{Access, Method, Route};
use admin_core::wire::api::Error;
use apps_core::edit::Refusal;
use axum::Router;
use axum::extract::FromRequest;
use axum::handler::Handler;
use axum::http::StatusCode;
use axum::http::header::CACHE_CONTROL;
use axum::middleware::from_fn_with_state;
use axum::response::{IntoResponse, Json, Response};
use axum::routing::{MethodFilter, on};
use dunlin_config::tokens::Scope;
use schemars::JsonSchema;
use serde::Serialize;

use super::access::guard;
use super::{
    Admin, apps, bundle, channels, console, dashboard, gateways, inspect, jobs, live, nodes,
    process, revoking, shards, upgrade, usage,
};

pub(super) struct Routes {
    admin: Admin,
    router: Router<Admin>,
    #[cfg(test)]
    description: openapi::Description,
}

impl Routes {
    pub(super) fn all(admin: Admin) -> Self {
        let mut routes = Self {
            admin,
            router: Router::new(),
            #[cfg(test)]
            description: openapi::Description::new(),
        };
        process::add_to(&mut routes);
        dashboard::add_to(&mut routes);
        live::add_to(&mut routes);
        inspect::add_to(&mut routes);
        bundle::add_to(&mut routes);
        nodes::add_to(&mut routes);
        gateways::add_to(&mut routes);
        upgrade::add_to(&mut routes);
        shards::add_to(&mut routes);
        channels::add_to(&mut routes);
        console::add_to(&mut routes);
        revoking::add_to(&mut routes);
        apps::add_to(&mut routes);
        usage::add_to(&mut routes);
        jobs::add_to(&mut routes);
        routes
    }

    pub(super) fn into_router(self) -> Router {
        self.router.fallback(dashboard::file).with_state(self.admin)
    }

    /// Adds a route whose response is JSON.
    pub(super) fn json<R, C, M, E, F>(&mut self, route: &Route<R>, handler: fn(C) -> F)
    where
        R: Serialize + JsonSchema + 'static,
        C: FromRequest<Admin, M> + Send + 'static,
        M: 'static,
        E: Into<EarlyResponse> + 'static,
        F: Future<Output = Result<R, E>> + Send + 'static,
    {
        let status = status_code(route.operation.status);
        self.add(route, move |call: C| async move {
            match handler(call).await {
                Ok(body) => (status, [(CACHE_CONTROL, "no-store")], Json(body)).into_response(),
                Err(early) => early.into().into_response(),
            }
        });
    }

    /// Adds a route with another media type.
    pub(super) fn other<T: 'static>(&mut self, route: &Route<()>, handler: impl Handler<T, Admin>) {
        self.add(route, handler);
    }

    fn add<R: JsonSchema, T: 'static>(
        &mut self,
        route: &Route<R>,
        handler: impl Handler<T, Admin>,
    ) {
        let operation = route.operation;
        #[cfg(test)]
        self.description.add(route);
        let method = match operation.method {
            Method::Get => MethodFilter::GET,
            Method::Post => MethodFilter::POST,
        };
        let mut handler = on(method, handler);
        if let Some(scope) = scope(operation.access) {
            let state = (self.admin.clone(), scope, operation.parameters);
            handler = handler.layer(from_fn_with_state(state, guard));
        }
        self.router = std::mem::take(&mut self.router).route(operation.path, handler);
    }
}

fn scope(access: Access) -> Option<Scope> {
    match access {
        Access::Open => None,
        Access::Metrics => Some(Scope::MetricsRead),
        Access::Read => Some(Scope::ClusterRead),
        Access::Change => Some(Scope::ClusterAdmin),
    }
}

fn status_code(status: u16) -> StatusCode {
    StatusCode::from_u16(status).unwrap_or(StatusCode::BAD_GATEWAY)
}

/// What a handler returns in place of its result: an error, or the plan that was asked for.
pub(super) struct EarlyResponse(Box<Response>);

impl EarlyResponse {
    pub(super) fn of(response: impl IntoResponse) -> Self {
        Self(Box::new(response.into_response()))
    }
}

impl From<Error> for EarlyResponse {
    fn from(error: Error) -> Self {
        Self::of((status_code(error.status), Json(error)))
    }
}

impl From<Refusal> for EarlyResponse {
    fn from(refusal: Refusal) -> Self {
        Error::from(refusal).into()
    }
}

impl IntoResponse for EarlyResponse {
    fn into_response(self) -> Response {
        *self.0
    }
}
