//! What a browser's `EventSource` needs, for the event streams of all protocols. It gives up for
//! good after any status other than 200, and shows a page neither the status nor `Retry-After`.

use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::http::header::{
    ACCEPT, CACHE_CONTROL, CONNECTION, CONTENT_LENGTH, CONTENT_TYPE, RETRY_AFTER, USER_AGENT,
};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode};
use axum::response::Response;
use bytes::Bytes;

use crate::protocol::sse;

/// The type of an event stream. Without a charset, Python's libraries assume Latin-1.
pub(crate) const TYPE: &str = "text/event-stream; charset=utf-8";

/// The longest body of a refusal that is repeated as the reason.
const REASON_BYTES_MAX: usize = 4_096;

/// A request that looks like that of a standard `EventSource`.
pub(crate) struct EventSource {
    last_event_id: Option<HeaderValue>,
}

impl EventSource {
    /// `None`: the request comes from a program that can read a status.
    pub(crate) fn of(request: &Parts) -> Option<Self> {
        let headers = &request.headers;
        let lists = |name: HeaderName, wanted: &str| {
            let lists = headers.get_all(name).into_iter();
            let mut items = lists.flat_map(|list| list.as_bytes().split(|byte| *byte == b','));
            items.any(|item| item.trim_ascii().eq_ignore_ascii_case(wanted.as_bytes()))
        };
        // Browsers send `Sec-Fetch-Mode` only by HTTPS and to localhost.
        let is_browser = || {
            let agent = headers.get(USER_AGENT);
            headers.contains_key("sec-fetch-mode")
                || agent.is_some_and(|agent| agent.as_bytes().starts_with(b"Mozilla/"))
        };
        let is_standard = request.method == Method::GET
            && lists(ACCEPT, "text/event-stream")
            && lists(CACHE_CONTROL, "no-cache")
            && is_browser();
        is_standard.then(|| Self {
            last_event_id: headers.get("last-event-id").cloned(),
        })
    }

    /// Turns a temporary refusal into a stream that makes the browser return later. Other responses
    /// stay as they are.
    pub(crate) async fn adapt(self, response: Response) -> Response {
        let status = response.status();
        if status != StatusCode::TOO_MANY_REQUESTS && !status.is_server_error() {
            return response;
        }
        let (mut head, body) = response.into_parts();
        let body = to_bytes(body, REASON_BYTES_MAX).await.unwrap_or_default();
        let reason = format!("{} {}", status.as_u16(), String::from_utf8_lossy(&body));
        let headers = &mut head.headers;
        let wait = headers.get(RETRY_AFTER);
        let wait = wait.and_then(|secs| secs.to_str().ok()?.parse().ok());
        let wait = Duration::from_secs(wait.unwrap_or_default());
        let pause = sse::varied_pause(wait, proto::random::number());
        let id = self.last_event_id.as_ref().and_then(|id| id.to_str().ok());
        head.status = StatusCode::OK;
        headers.remove(CONTENT_LENGTH);
        headers.insert(CONTENT_TYPE, HeaderValue::from_static(TYPE));
        headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
        // On the same connection, the next attempt would reach this gateway again.
        headers.insert(CONNECTION, HeaderValue::from_static("close"));
        Response::from_parts(head, Body::from(sse::return_later(pause, &reason, id)))
    }
}

/// Whether these are the headers of an event stream.
pub(super) fn is_stream(headers: &HeaderMap) -> bool {
    headers.get(CONTENT_TYPE).is_some_and(|kind| kind == TYPE)
}

/// The first bytes of an event stream: a pause of its own for each client, so that clients that
/// lose their server together do not return together. It replaces the short pause of a move.
pub(super) fn first_bytes() -> Bytes {
    sse::retry(sse::varied_pause(Duration::ZERO, proto::random::number())).into()
}

#[cfg(test)]
mod tests {
    use axum::response::IntoResponse;
    use proto::error::ErrorCode;

    use super::*;
    use crate::problem::Problem;

    const STANDARD: [(&str, &str); 2] = [
        ("accept", "text/event-stream"),
        ("cache-control", "no-cache"),
    ];

    fn request(method: Method, headers: &[(&str, &str)]) -> Option<EventSource> {
        let request = axum::http::Request::builder().method(method);
        let request = headers.iter().fold(request, |request, (name, value)| {
            request.header(*name, *value)
        });
        EventSource::of(&request.body(()).unwrap().into_parts().0)
    }

    #[test]
    fn only_a_browser_with_the_headers_of_the_standard_is_an_event_source() {
        let [accept, no_cache] = STANDARD;
        for browser in [("sec-fetch-mode", "cors"), ("user-agent", "Mozilla/5.0")] {
            assert!(request(Method::GET, &[accept, no_cache, browser]).is_some());
            assert!(request(Method::POST, &[accept, no_cache, browser]).is_none());
            assert!(request(Method::GET, &[accept, browser]).is_none());
            assert!(request(Method::GET, &[no_cache, browser]).is_none());
            let by_proxy = ("cache-control", "max-age=0, No-Cache");
            assert!(request(Method::GET, &[accept, by_proxy, browser]).is_some());
        }
        assert!(request(Method::GET, &[accept, no_cache, ("user-agent", "curl")]).is_none());
    }

    async fn adapted(problem: Problem) -> (StatusCode, String) {
        let last_event_id = Some(HeaderValue::from_static("000000000000000a-3"));
        let source = EventSource { last_event_id };
        let (head, body) = source.adapt(problem.into_response()).await.into_parts();
        let body = to_bytes(body, usize::MAX).await.unwrap();
        (head.status, String::from_utf8(body.into()).unwrap())
    }

    #[tokio::test]
    async fn a_temporary_refusal_becomes_a_stream_with_a_pause_and_the_cursor() {
        let problem = Problem::new(ErrorCode::RateLimited, "wait").after(Duration::from_secs(30));
        let (status, body) = adapted(problem).await;
        assert_eq!(status, StatusCode::OK);
        let lines: Vec<_> = body.lines().collect();
        let pause: u32 = lines[0].strip_prefix("retry: ").unwrap().parse().unwrap();
        assert!((30_000..34_000).contains(&pause), "{pause}");
        let rest = [
            r#": 429 {"code":"rate_limited","error":"wait","status":429}"#,
            "event: dunlin:position",
            "data: {}",
            "id: 000000000000000a-3",
            "",
        ];
        assert_eq!(lines[1..], rest);
    }

    #[tokio::test]
    async fn a_final_refusal_keeps_its_status() {
        let (status, _) = adapted(Problem::new(ErrorCode::ExpiredToken, "")).await;
        assert_eq!(status, StatusCode::UNAUTHORIZED);
    }
}
