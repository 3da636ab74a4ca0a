//! The paths that an app has moved, and the paths of the server API.

use axum::http::Uri;
use proto::app::centrifuge::{API_PATH, Settings};

use crate::context::Context;
use crate::problem::Problem;

/// Gives a request for a moved path the usual one.
///
/// # Errors
/// It asks for the usual one itself. A proxy in front may guard only the other.
pub(super) fn restore(context: &Context, uri: &mut Uri) -> Result<(), Problem> {
    let apps = context.apps();
    let Some(settings) = apps
        .of_bare_paths()
        .and_then(|app| app.centrifuge.as_deref())
    else {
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
        return Err(unknown());
    }
    Ok(())
}

/// Whether a usual path is one of the server API.
pub(super) fn is_of_api(path: &str) -> bool {
    let after_key = path
        .strip_prefix("/app/")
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
