//! The dashboard: plain files in the binary. They are open, the data is not.

use axum::Router;
use axum::http::header::{CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, HeaderName};
use axum::response::IntoResponse;
use axum::routing::get;

use super::Admin;

/// Scripts, styles and data come from this server only, and no other page can frame the
/// dashboard. Names of channels come from clients, so no markup in them can load anything.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; font-src 'self'; \
    img-src 'self'; connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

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
    file!(SCRIPT, "format.js"),
    file!(SCRIPT, "main.js"),
    file!(SCRIPT, "map.js"),
    file!(SCRIPT, "server.js"),
    file!(SCRIPT, "stream.js"),
    file!(SCRIPT, "table.js"),
    file!(SCRIPT, "screens/channels.js"),
    file!(SCRIPT, "screens/events.js"),
    file!(SCRIPT, "screens/find.js"),
    file!(SCRIPT, "screens/help.js"),
    file!(SCRIPT, "screens/jobs.js"),
    file!(SCRIPT, "screens/overview.js"),
    file!(SCRIPT, "screens/processes.js"),
    file!(SCRIPT, "screens/shards.js"),
];

pub(super) fn routes() -> Router<Admin> {
    let mut routes = Router::new();
    for &(path, kind, content) in FILES {
        let headers: [(HeaderName, &str); 4] = [
            (CONTENT_TYPE, kind),
            (CONTENT_SECURITY_POLICY, POLICY),
            (CACHE_CONTROL, "no-cache"),
            (HeaderName::from_static("x-content-type-options"), "nosniff"),
        ];
        routes = routes.route(path, get(async move || (headers, content).into_response()));
    }
    routes
}
