//! What is kept of an answer that is not a success. It has no secret of the endpoint's URL,
//! although redirects and error pages repeat the URL.

use std::time::{Duration, UNIX_EPOCH};

use hyper::header::{DATE, LOCATION, RETRY_AFTER};
use hyper::http::response::Parts;
use hyper::{HeaderMap, StatusCode};
use proto::time::UnixTime;
use proto::webhook::{Response, masking};
use url::{Position, Url};

/// How much of the target of a redirect is kept.
const LOCATION_CHARACTERS: usize = 300;

pub(super) fn of_endpoint(url: &str, head: &Parts, body: &str) -> Response {
    let (status, url) = (head.status.as_u16(), Url::parse(url).ok());
    let location = head.headers.get(LOCATION).and_then(|location| {
        let location = String::from_utf8_lossy(location.as_bytes());
        url.as_ref()?.join(&location).ok()
    });
    let without_secrets = |text: &str| match &url {
        Some(url) => without_secrets(text, url),
        None => text.to_owned(),
    };
    match location.filter(|_| head.status.is_redirection()) {
        Some(to) => {
            let host = &to[Position::BeforeHost..Position::AfterPort];
            let path = masking::path(&without_secrets(to.path()));
            // A slash at the end is often the only difference.
            let slash = if to.path().ends_with('/') && !path.ends_with('/') {
                "/"
            } else {
                ""
            };
            let query = if to.query().is_some() { "?***" } else { "" };
            let to = format!("{}://{host}{path}{slash}{query}", to.scheme());
            let to: String = to.chars().take(LOCATION_CHARACTERS).collect();
            Response::redirect(status, &format!("{to}; set `url` to the final address"))
        }
        None => Response {
            status: Some(status),
            text: without_secrets(body),
        },
    }
}

fn without_secrets(text: &str, url: &Url) -> String {
    let path = masking::split(url.path()).1.trim_end_matches('/');
    let secrets = [('/', path), ('?', url.query().unwrap_or_default())];
    let secrets = secrets.into_iter().filter(|(_, secret)| !secret.is_empty());
    secrets.fold(text.to_owned(), |text, (before, secret)| {
        text.replace(&format!("{before}{secret}"), &format!("{before}***"))
    })
}

pub(super) fn of_proxy(status: StatusCode) -> String {
    let advice = match status {
        StatusCode::PROXY_AUTHENTICATION_REQUIRED => {
            "write a valid USER:PASSWORD@ into its URL, with special characters as %XX"
        }
        _ => "check that it allows and reaches this host and port, or add the host to NO_PROXY",
    };
    format!("the proxy answers {status}: {advice}")
}

/// The time in `Retry-After`. A date counts from the `Date` of the answer, if it has one,
/// because the clocks may differ.
pub(super) fn retry_after(headers: &HeaderMap, now: UnixTime) -> Option<Duration> {
    let text = headers
        .get(RETRY_AFTER)?
        .to_str()
        .unwrap_or_default()
        .trim();
    if let Some(seconds) = text.parse::<f64>().ok().filter(|seconds| *seconds >= 0.0) {
        return Some(Duration::try_from_secs_f64(seconds).unwrap_or(Duration::MAX));
    }
    let Ok(until) = httpdate::parse_http_date(text) else {
        tracing::warn!(
            "an endpoint's Retry-After is neither seconds nor an HTTP date; using the usual pause"
        );
        return None;
    };
    let sent = headers
        .get(DATE)
        .and_then(|date| httpdate::parse_http_date(date.to_str().ok()?).ok());
    let now = sent.unwrap_or(UNIX_EPOCH + Duration::from_secs(now.secs()));
    until.duration_since(now).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn head(status: u16, headers: &[(&str, &str)]) -> Parts {
        let mut answer = hyper::Response::builder().status(status);
        for (name, value) in headers {
            answer = answer.header(*name, *value);
        }
        answer.body(()).unwrap().into_parts().0
    }

    #[test]
    fn retry_after_is_seconds_or_a_date() {
        let wait = |headers: &[(&str, &str)]| {
            retry_after(&head(429, headers).headers, UnixTime(10_000_000))
        };
        let minute = "Thu, 01 Jan 1970 00:01:00 GMT";
        for (value, ms) in [
            ("60", Some(60_000)),
            ("1.5", Some(1_500)),
            (minute, Some(50_000)),
            ("Thu, 01 Jan 1970 00:00:01 GMT", None),
            ("-1", None),
            ("soon", None),
        ] {
            assert_eq!(
                wait(&[("retry-after", value)]),
                ms.map(Duration::from_millis),
                "{value}"
            );
        }
        let with_date = [
            ("retry-after", minute),
            ("date", "Thu, 01 Jan 1970 00:00:40 GMT"),
        ];
        assert_eq!(wait(&with_date), Some(Duration::from_secs(20)));
        assert_eq!(
            wait(&[("retry-after", &"9".repeat(30))]),
            Some(Duration::MAX)
        );
    }

    #[test]
    fn redirects_and_error_pages_are_kept_without_secrets() {
        let url = "http://a.example/in/S3CRET?t=QUERY";
        for (location, shown) in [
            ("/moved-here", "http://a.example/moved-here;"),
            ("S3CRET/", "http://a.example/in/***/;"),
            (
                "https://u:pw@b.example/in/S3CRET?t=QUERY#x",
                "https://b.example/in/***?***;",
            ),
        ] {
            let brief = of_endpoint(url, &head(308, &[("location", location)]), "body").brief();
            assert!(
                brief.starts_with("status 308") && brief.contains(shown),
                "{brief}"
            );
        }
        let page = of_endpoint(url, &head(404, &[]), "Cannot POST /in/S3CRET?t=QUERY");
        assert_eq!(page.text, "Cannot POST /in/***?***");
        assert_eq!(
            of_endpoint(url, &head(302, &[]), "body").brief(),
            "status 302"
        );
    }
}
