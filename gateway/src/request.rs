//! Parts of HTTP requests that several handlers read.

use axum::extract::Request;
use axum::http::header::{AUTHORIZATION, ORIGIN, UPGRADE};
use axum::http::request::Parts;
use axum::http::{Extensions, HeaderMap, HeaderName, Uri};
use proto::outcome::{CallerId, Refused};

/// Whether a request may come from a backend. Scanners try `/api/…` everywhere, but send no key.
pub(crate) fn is_keyed_post(request: &Parts) -> bool {
    let mut keys = ["x-api-key", "authorization"].into_iter();
    request.method == axum::http::Method::POST && keys.any(|key| request.headers.contains_key(key))
}

/// Whether the client asks for a WebSocket: by an upgrade (RFC 6455) or, over HTTP/2, by an
/// extended CONNECT (RFC 8441).
pub(crate) fn wants_websocket(request: &Request) -> bool {
    let upgrade = request.headers().get(UPGRADE);
    is_websocket_stream(request.extensions())
        || upgrade.is_some_and(|upgrade| upgrade.as_bytes().eq_ignore_ascii_case(b"websocket"))
}

/// Whether the request is an extended CONNECT for a WebSocket over HTTP/2.
pub(crate) fn is_websocket_stream(extensions: &Extensions) -> bool {
    let protocol = extensions.get::<hyper::ext::Protocol>();
    protocol.is_some_and(|protocol| protocol.as_str() == "websocket")
}

/// The bearer token ([RFC 6750](https://www.rfc-editor.org/rfc/rfc6750#section-2.1)).
pub(crate) fn bearer(headers: &HeaderMap) -> Option<&str> {
    let value = text(headers, AUTHORIZATION)?;
    // `Bearer` alone is an invalid token, not a request without one.
    let (scheme, token) = value.split_once(' ').unwrap_or((value, ""));
    scheme
        .eq_ignore_ascii_case("bearer")
        .then(|| token.trim_start())
}

/// The sender of a refused request. `expired`: the user of its token, if that has only expired.
pub(crate) fn caller(request: Option<&Parts>, expired: Option<&str>) -> Option<Refused> {
    let token = |request: &Parts| {
        let in_query = || parameter(&request.uri, "token").map(|token| CallerId::of_token(&token));
        bearer(&request.headers)
            .map(CallerId::of_token)
            .or_else(in_query)
    };
    Refused::of(expired, request.and_then(token))
}

/// The origin of the web page that sends the request.
pub(crate) fn origin(headers: &HeaderMap) -> Option<&str> {
    text(headers, ORIGIN)
}

fn text(headers: &HeaderMap, name: HeaderName) -> Option<&str> {
    // No app allows this origin, and no token is equal to it.
    headers
        .get(name)
        .map(|value| value.to_str().unwrap_or("invalid"))
}

/// A parameter of the query, decoded.
pub(crate) fn parameter(uri: &Uri, name: &str) -> Option<String> {
    let mut pairs = form_urlencoded::parse(uri.query()?.as_bytes());
    pairs.find_map(|(key, value)| (key == name).then(|| value.into_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::http::HeaderValue;

    #[test]
    fn bearer_without_a_token_is_an_invalid_token() {
        let of = |value: &'static str| {
            let value = HeaderValue::from_static(value);
            let headers = HeaderMap::from_iter([(AUTHORIZATION, value)]);
            bearer(&headers).map(str::to_owned)
        };
        assert_eq!(of("Bearer a.b.c").as_deref(), Some("a.b.c"));
        assert_eq!(of("bearer  a").as_deref(), Some("a"));
        assert_eq!(of("Bearer").as_deref(), Some(""));
        assert_eq!(of("Basic abc"), None);
        assert_eq!(bearer(&HeaderMap::new()), None);
    }
}
