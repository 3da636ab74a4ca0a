//! Shell: detects the protocol of a client by its first bytes, and answers clients that use
//! the wrong one for this port.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::bridge::LINGER;

/// How soon the server looks again if too few bytes have arrived. Doubles each time.
const PEEK_INTERVAL: Duration = Duration::from_millis(10);
/// How many times it looks.
const PEEKS_MAX: u32 = 9;
/// Minimum time between two log messages about the same mismatch.
const LOG_EVERY: Duration = Duration::from_secs(60);

/// The protocol that the first bytes of a connection announce.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Preface {
    /// HTTP/1, or an unknown protocol.
    Http1,
    /// HTTP/2 without TLS (RFC 9113, 3.4).
    Http2,
    Tls,
    /// HAProxy's header before the bytes of the client.
    ProxyProtocol,
}

/// The first bytes of each protocol. No request of HTTP/1.1 begins with them.
const PREFACES: [(&[u8], Preface); 4] = [
    (b"PRI", Preface::Http2),
    (b"\x16\x03", Preface::Tls),
    (b"PROXY ", Preface::ProxyProtocol),
    (b"\r\n\r\n\0", Preface::ProxyProtocol),
];
/// Length of the longest one.
const PREFACE_BYTES_MAX: usize = 6;

impl Preface {
    /// `None`: there are too few bytes to decide.
    fn of(seen: &[u8]) -> Option<Self> {
        let mut undecided = false;
        for (beginning, preface) in PREFACES {
            if seen.starts_with(beginning) {
                return Some(preface);
            }
            undecided |= beginning.starts_with(seen);
        }
        (!undecided).then_some(Self::Http1)
    }

    /// Waits for the first bytes, without consuming them. `None`: the client sent nothing, or
    /// too few bytes for some seconds.
    pub(super) async fn peek(stream: &TcpStream, time_limit: Duration) -> Option<Self> {
        let mut seen = [0; PREFACE_BYTES_MAX];
        for look in 0..PEEKS_MAX {
            let looking = timeout(time_limit, stream.peek(&mut seen));
            let count = looking.await.ok()?.ok()?;
            if count == 0 {
                return None;
            }
            if let Some(preface) = Self::of(&seen[..count]) {
                return Some(preface);
            }
            tokio::time::sleep(PEEK_INTERVAL * 2_u32.pow(look)).await;
        }
        None
    }
}

/// What a client uses, and this port does not serve.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Mismatch {
    Plaintext,
    Tls,
    Http2,
    ProxyProtocol,
}

impl Mismatch {
    /// The mismatch, and what to change.
    fn message(self) -> &'static str {
        match self {
            Self::Plaintext => {
                "a plain HTTP request was sent to a port with TLS; use https:// and wss://"
            }
            Self::Tls => {
                "a client uses TLS on a port without TLS; use http:// and ws:// (pusher-js: forceTLS: false), or give the server a certificate with --tls-cert and --tls-key"
            }
            Self::Http2 => {
                "a client or proxy uses HTTP/2, and the setting http2 is off; use HTTP/1.1, or start the server with --http2 all"
            }
            Self::ProxyProtocol => {
                "a proxy sends PROXY protocol headers, which this server does not support; disable them (HAProxy: send-proxy) and send X-Forwarded-For instead"
            }
        }
    }

    /// The bytes for the client.
    fn response(self) -> Vec<u8> {
        let message = self.message();
        if self == Self::Http2 {
            // Empty settings, then GOAWAY with HTTP_1_1_REQUIRED before any stream (RFC 9113, 6.8).
            let settings = [0, 0, 0, 4, 0, 0, 0, 0, 0];
            let payload = [&[0, 0, 0, 0, 0, 0, 0, 0x0d], message.as_bytes()].concat();
            let [.., high, middle, low] = payload.len().to_be_bytes();
            let go_away = [high, middle, low, 7, 0, 0, 0, 0, 0];
            return [&settings[..], &go_away, &payload].concat();
        }
        let response = format!(
            "HTTP/1.1 400 Bad Request\r\ncontent-type: text/plain\r\ncontent-length: {}\r\nconnection: close\r\n\r\n{message}\n",
            message.len() + 1,
        );
        response.into_bytes()
    }
}

/// Answers clients that use the wrong protocol.
#[derive(Debug, Default)]
pub(super) struct MismatchReporter {
    logged: Mutex<HashMap<Mismatch, Instant>>,
}

impl MismatchReporter {
    /// Sends the client an explanation. If the client cannot show it, the server logs it.
    pub(super) async fn answer(&self, mut stream: TcpStream, peer: IpAddr, mismatch: Mismatch) {
        let is_shown = mismatch == Mismatch::Plaintext;
        if !is_shown && self.may_log(mismatch, Instant::now()) {
            tracing::warn!(client = %peer, "{}", mismatch.message());
        }
        let telling = async {
            stream.write_all(&mismatch.response()).await?;
            stream.shutdown().await?;
            // The kernel resets a connection that is closed with unread data, and the answer
            // would be lost.
            let mut rest = [0; 1_024];
            while stream.read(&mut rest).await? > 0 {}
            std::io::Result::Ok(())
        };
        // The client may have disconnected.
        let _ = timeout(LINGER, telling).await;
    }

    fn may_log(&self, mismatch: Mismatch, now: Instant) -> bool {
        let mut logged = self.logged.lock().unwrap_or_else(PoisonError::into_inner);
        let is_due = logged
            .get(&mismatch)
            .is_none_or(|at| now.duration_since(*at) >= LOG_EVERY);
        if is_due {
            logged.insert(mismatch, now);
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn protocol_is_detected_by_its_first_bytes() {
        for (seen, preface) in [
            (&b"GET / HTTP/1.1"[..], Some(Preface::Http1)),
            (b"P", None),
            (b"PR", None),
            (b"POST", Some(Preface::Http1)),
            (b"PRI", Some(Preface::Http2)),
            (b"PRO", None),
            (b"PROPFIND", Some(Preface::Http1)),
            (b"PROXY ", Some(Preface::ProxyProtocol)),
            (b"\r\n", None),
            (b"\r\nGET", Some(Preface::Http1)),
            (b"\r\n\r\n\0\r", Some(Preface::ProxyProtocol)),
            (b"\x16", None),
            (b"\x16\x03\x01", Some(Preface::Tls)),
        ] {
            assert_eq!(Preface::of(seen), preface, "{}", seen.escape_ascii());
        }
    }

    #[test]
    fn mismatch_is_logged_at_a_bounded_rate() {
        let (mismatches, now) = (MismatchReporter::default(), Instant::now());
        assert!(mismatches.may_log(Mismatch::Tls, now));
        assert!(!mismatches.may_log(Mismatch::Tls, now + LOG_EVERY / 2));
        assert!(mismatches.may_log(Mismatch::ProxyProtocol, now));
        assert!(mismatches.may_log(Mismatch::Tls, now + LOG_EVERY));
    }
}
