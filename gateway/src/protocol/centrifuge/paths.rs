//! The paths that an app has moved, the paths of the server API, and the paths that are off.

use axum::http::Uri;
use axum::http::request::Parts;
use proto::app::App;
use proto::app::centrifuge::{API_PATH, PATHS, Settings};
use proto::error::ErrorCode;

use crate::context::Context;
use crate::problem::{Problem, shown_path};
use crate::request::is_keyed_post;

/// The remedy for a request to a path without an app.
pub(super) const WITH_APP: &str = "Centrifuge clients use /app/KEY/connection/websocket and /app/KEY/emulation, and backends /apps/ID/api; or set bare_paths = true for the app";

/// The error for a path without `/app/KEY`, if no app has those.
pub(super) fn without_app(request: &Parts) -> Problem {
    let path = request.uri.path();
    let is_meant = match is_of_api(path) {
        true => is_keyed_post(request),
        false => PATHS.contains(&path),
    };
    let why = format!("there is nothing at {}; {WITH_APP}", shown_path(path));
    match is_meant {
        true => Problem::not_served(None, &why),
        false => Problem::new(ErrorCode::UnknownRoute, why),
    }
}

/// Gives a request for a moved path the usual one.
///
/// # Errors
/// It asks for the usual one itself. A proxy in front may guard only the other.
pub(super) fn restore(context: &Context, uri: &mut Uri) -> Result<(), Problem> {
    let apps = context.apps();
    let app = apps.of_bare_paths().map(AsRef::as_ref);
    let Some(settings) = app.and_then(App::centrifugo) else {
        return Ok(());
    };
    let unknown = || Problem::unknown_route(uri.path());
    if let Some(mut usual) = usual_of(settings, uri.path()) {
        usual.extend(uri.query().into_iter().flat_map(|query| ["?", query]));
        let mut parts = uri.clone().into_parts();
        parts.path_and_query = Some(usual.parse().map_err(|_| unknown())?);
        *uri = Uri::from_parts(parts).map_err(|_| unknown())?;
    } else if settings
        .paths
        .iter()
        .any(|(usual, _)| rest_of(uri.path(), usual, usual).is_some())
    {
        return Err(Problem::not_served(
            app,
            "the setting paths in [apps.centrifuge] has moved this path",
        ));
    }
    Ok(())
}

/// Whether a usual path is one of the server API.
pub(super) fn is_of_api(path: &str) -> bool {
    let after_key = path
        .strip_prefix("/app/")
        .or_else(|| path.strip_prefix("/apps/"))
        .and_then(|rest| rest.find('/').map(|at| &rest[at..]));
    rest_of(after_key.unwrap_or(path), API_PATH, API_PATH).is_some()
}

fn usual_of(settings: &Settings, path: &str) -> Option<String> {
    // The API is the first, and a transport may be below it.
    let mut moved = settings.paths.iter().rev();
    moved.find_map(|(usual, own)| Some([usual, rest_of(path, own, usual)?].concat()))
}

/// What follows `start` in a path that belongs to the `usual` one: nothing, or a method of the API.
fn rest_of<'a>(path: &'a str, start: &str, usual: &str) -> Option<&'a str> {
    let rest = path.strip_prefix(start)?;
    let is_method = || {
        rest.strip_prefix('/')
            .is_some_and(|method| !method.contains('/'))
    };
    (rest.is_empty() || usual == API_PATH && is_method()).then_some(rest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_server_api_has_the_paths_of_its_routes() {
        for path in ["/api", "/api/publish", "/app/%6b/api", "/app/k/api/%70"] {
            assert!(is_of_api(path), "{path}");
        }
        for path in ["/apix", "/api/v1/streaming", "/app/api", "/apps/1/events"] {
            assert!(!is_of_api(path), "{path}");
        }
    }
}
