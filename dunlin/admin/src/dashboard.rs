//! The dashboard: plain files in the binary. They are open, the data is not.
//!
//! All its addresses are relative, so a proxy can serve it below any path. The proxy has to remove
//! that path. Guessing it would open `/metrics/admin/…` through a proxy that is meant to pass on
//! only `/metrics`.

use admin_core::routes;
use axum::http::header::{CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, HeaderName};
use axum::http::{Request, StatusCode, Uri};
use axum::response::{IntoResponse, Response};

use super::router::Routes;

/// Scripts, styles and data come from this server only, and no other page can frame the
/// dashboard. Names of channels come from clients, so no markup in them can load anything.
/// The hash is that of the script in `index.html`.
const POLICY: &str = "default-src 'none'; style-src 'self'; font-src 'self'; \
    script-src 'self' 'sha256-ATGihXx+lD4/qb5fJYHvHND9TpKQC9kgHcMoKsDTytM='; \
    img-src 'self'; connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

const UNKNOWN_PATH: &str = "Dunlin's admin address does not have this path. The dashboard is at /. \
    A proxy must remove its own path: in nginx, end proxy_pass with a slash.\n";
const CLIENT_PATH: &str = "This is Dunlin's admin address. \
    Clients, backends and --url use the client address, which has the port 6001 by default.\n";

const PAGE: &str = "text/html; charset=utf-8";
const SCRIPT: &str = "text/javascript; charset=utf-8";
const STYLE: &str = "text/css; charset=utf-8";

macro_rules! file {
    ($kind:expr, $name:literal) => {
        (
            concat!("/dashboard/", $name),
            $kind,
            include_bytes!(concat!("dashboard/", $name)),
        )
    };
}

/// Path, type and content.
const FILES: &[(&str, &str, &[u8])] = &[
    ("/", PAGE, include_bytes!("dashboard/index.html")),
    file!(STYLE, "style.css"),
    file!("font/woff2", "sans.woff2"),
    file!("image/svg+xml", "icon.svg"),
    file!(SCRIPT, "actions.js"),
    file!(SCRIPT, "address.js"),
    file!(SCRIPT, "charts.js"),
    file!(SCRIPT, "dom.js"),
    file!(SCRIPT, "form.js"),
    file!(SCRIPT, "format.js"),
    file!(SCRIPT, "main.js"),
    file!(SCRIPT, "map.js"),
    file!(SCRIPT, "record.js"),
    file!(SCRIPT, "replies.js"),
    file!(SCRIPT, "server.js"),
    file!(SCRIPT, "stream.js"),
    file!(SCRIPT, "table.js"),
    file!(SCRIPT, "screens/apps.js"),
    file!(SCRIPT, "screens/channels.js"),
    file!(SCRIPT, "screens/clients.js"),
    file!(SCRIPT, "screens/connecting.js"),
    file!(SCRIPT, "screens/contents.js"),
    file!(SCRIPT, "screens/errors.js"),
    file!(SCRIPT, "screens/events.js"),
    file!(SCRIPT, "screens/explain.js"),
    file!(SCRIPT, "screens/fanout.js"),
    file!(SCRIPT, "screens/find.js"),
    file!(SCRIPT, "screens/help.js"),
    file!(SCRIPT, "screens/jobs.js"),
    file!(SCRIPT, "screens/overview.js"),
    file!(SCRIPT, "screens/processes.js"),
    file!(SCRIPT, "screens/shards.js"),
    file!(SCRIPT, "screens/support.js"),
    file!(SCRIPT, "screens/trace.js"),
];

pub(super) fn add_to(router: &mut Routes) {
    router.other(&routes::DASHBOARD, file);
    router.other(&routes::DASHBOARD_FILE, file);
    router.other(&routes::DASHBOARD_SCREEN, file);
}

/// A file, or advice about any unknown path.
pub(super) async fn file(uri: Uri) -> Response {
    let Some(&(_, kind, content)) = FILES.iter().find(|(path, ..)| *path == uri.path()) else {
        let advice = match uri.path().split('/').nth(1) {
            Some("app" | "apps" | "api" | "connection") => CLIENT_PATH,
            _ => UNKNOWN_PATH,
        };
        return (StatusCode::NOT_FOUND, advice).into_response();
    };
    let headers = [
        (CONTENT_TYPE, kind),
        (CONTENT_SECURITY_POLICY, POLICY),
        (CACHE_CONTROL, "no-cache"),
        (HeaderName::from_static("x-content-type-options"), "nosniff"),
    ];
    (headers, content).into_response()
}

/// A proxy that replaces `/dunlin` by `/` sends paths that begin with two slashes.
pub(super) fn with_one_slash<B>(mut request: Request<B>) -> Request<B> {
    let target = request.uri().path_and_query();
    let rest = target.and_then(|target| target.as_str().strip_prefix("//"));
    if let Some(uri) = rest.and_then(|rest| format!("/{rest}").parse::<Uri>().ok()) {
        *request.uri_mut() = uri;
    }
    request
}
