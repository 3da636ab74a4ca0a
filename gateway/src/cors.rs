//! Access for web pages of other origins: the CORS protocol of the
//! [Fetch standard](https://fetch.spec.whatwg.org/#http-cors-protocol).

use axum::http::header::{
    ACCESS_CONTROL_ALLOW_CREDENTIALS, ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS,
    ACCESS_CONTROL_ALLOW_ORIGIN, ACCESS_CONTROL_MAX_AGE, ACCESS_CONTROL_REQUEST_HEADERS, VARY,
};
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};

use crate::request;
use proto::app::App;

/// Longest list of header names that the response repeats.
const NAMES_BYTES_MAX: usize = 2_048;

/// Answers a preflight request. Libraries add headers of their own (`X-Requested-With`,
/// `X-Socket-ID`, `X-XSRF-TOKEN`), so all headers are allowed. `usual`: the headers in the
/// response to a browser that names none.
pub(crate) fn preflight(
    app: Option<&App>,
    of_request: &HeaderMap,
    method: &'static str,
    usual: &'static str,
) -> Response {
    let mut response = StatusCode::NO_CONTENT.into_response();
    if let Some(app) = app {
        let headers = response.headers_mut();
        allow_origin(headers, app, request::origin(of_request));
        headers.insert(
            ACCESS_CONTROL_ALLOW_METHODS,
            HeaderValue::from_static(method),
        );
        let wanted = of_request.get(ACCESS_CONTROL_REQUEST_HEADERS);
        let wanted = wanted.filter(|names| are_names(names.as_bytes())).cloned();
        let allowed = wanted.unwrap_or(HeaderValue::from_static(usual));
        headers.insert(ACCESS_CONTROL_ALLOW_HEADERS, allowed);
        headers.insert(ACCESS_CONTROL_MAX_AGE, HeaderValue::from_static("86400"));
        let varies = "origin, access-control-request-headers";
        headers.insert(VARY, HeaderValue::from_static(varies));
    }
    response
}

/// Whether this is a valid list of header names.
fn are_names(list: &[u8]) -> bool {
    let is_name = |name: &[u8]| HeaderName::from_bytes(name.trim_ascii()).is_ok();
    list.len() <= NAMES_BYTES_MAX && list.split(|byte| *byte == b',').all(is_name)
}

/// Lets a page of an allowed origin read the response. If the request was made with credentials
/// (`withCredentials`), browsers accept the response only if it names the origin. This is also
/// safe if all origins are allowed: cookies then authorise nothing, and a page without a token
/// can do only what everyone can.
pub(crate) fn allow_origin(headers: &mut HeaderMap, app: &App, origin: Option<&str>) {
    headers.insert(VARY, HeaderValue::from_static("origin"));
    let Some(origin) = origin else {
        // No page sent this request, but a cache can serve the response to one.
        if app.allows_any_origin() {
            headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, HeaderValue::from_static("*"));
        }
        return;
    };
    if app.allows_origin(Some(origin))
        && let Ok(value) = HeaderValue::from_str(origin)
    {
        headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, value);
        let yes = HeaderValue::from_static("true");
        headers.insert(ACCESS_CONTROL_ALLOW_CREDENTIALS, yes);
    }
}

/// The headers of a response that [`allow_origin`] has set.
pub(crate) fn headers_of(response: &HeaderMap) -> HeaderMap {
    let names = [
        VARY,
        ACCESS_CONTROL_ALLOW_ORIGIN,
        ACCESS_CONTROL_ALLOW_CREDENTIALS,
    ];
    let with_value = |name: &HeaderName| Some((name.clone(), response.get(name)?.clone()));
    names.iter().filter_map(with_value).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_allowed_origins_are_let_through() {
        let mut app = App::new("a".parse().unwrap(), "k", "s");
        let header = |app: &App, origin| {
            let mut headers = HeaderMap::new();
            allow_origin(&mut headers, app, origin);
            headers
                .get(ACCESS_CONTROL_ALLOW_ORIGIN)
                .map(|value| value.to_str().unwrap().to_owned())
        };
        assert_eq!(header(&app, Some("https://x")), Some("https://x".into()));
        assert_eq!(header(&app, None), Some("*".into()));
        app.allowed_origins = vec!["https://x".parse().unwrap()];
        assert_eq!(header(&app, Some("https://x")), Some("https://x".into()));
        assert_eq!(header(&app, Some("https://y")), None);
        assert_eq!(header(&app, None), None);
    }

    #[test]
    fn a_page_may_send_the_headers_that_its_libraries_add() {
        let app = App::new("a".parse().unwrap(), "k", "s");
        let allowed = |wanted: &'static [u8]| {
            let wanted = HeaderValue::from_bytes(wanted).unwrap();
            let request = HeaderMap::from_iter([(ACCESS_CONTROL_REQUEST_HEADERS, wanted)]);
            let response = preflight(Some(&app), &request, "POST", "usual");
            response.headers()[ACCESS_CONTROL_ALLOW_HEADERS].clone()
        };
        let names = b"authorization, x-requested-with,x-socket-id";
        assert_eq!(allowed(names).as_bytes(), names);
        for odd in [&b""[..], b"a,,b", b"a b", b"a:b", b"\xff", &[b'a'; 3_000]] {
            assert_eq!(allowed(odd), "usual", "{}", odd.escape_ascii());
        }
    }
}
