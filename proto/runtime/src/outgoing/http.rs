//! What the HTTP clients of a server share: connections through the
//! proxies of the environment, and the reading of failures.

use std::error::Error;
use std::time::{Duration, UNIX_EPOCH};

use hyper::header::{DATE, RETRY_AFTER};
use hyper::{HeaderMap, StatusCode};
use proto::time::UnixTime;

mod client;
mod connector;
mod proxy;

pub use client::{Answer, Client};
pub use connector::{Connector, Link};
pub use proxy::{Proxies, Proxy, is_loopback};

use super::explain;

/// Why a request has no answer. Unless TLS has failed, the innermost error names the cause.
pub fn cause(mut error: &(dyn Error + 'static)) -> String {
    if let Some(explained) = explain(error) {
        return explained;
    }
    while let Some(cause) = error.source() {
        error = cause;
    }
    error.to_string()
}

/// Explains the status with which a proxy refuses.
pub fn refusal_of_proxy(status: StatusCode) -> String {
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
pub fn retry_after(headers: &HeaderMap, now: UnixTime) -> Option<Duration> {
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
            "a server's Retry-After is neither seconds nor an HTTP date; using the usual pause"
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

    #[test]
    fn retry_after_is_seconds_or_a_date() {
        let wait = |headers: &[(&str, &str)]| {
            let pair =
                |&(name, value): &(&str, &str)| (name.parse().unwrap(), value.parse().unwrap());
            retry_after(&headers.iter().map(pair).collect(), UnixTime(10_000_000))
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
}
