//! Answers a client's offer of compression, for the WebSockets of all protocols.

use axum::http::header::{SEC_WEBSOCKET_EXTENSIONS, USER_AGENT};
use axum::http::{HeaderMap, HeaderValue};

use super::Attempt;
use crate::core::websocket::Negotiation;
use crate::core::worker::Transport;

/// The headers that the response needs. There are none if the connection has no compression.
pub(super) fn negotiate(attempt: &Attempt) -> HeaderMap {
    if attempt.transport != Transport::WebSocket || !attempt.context.config.compression {
        return HeaderMap::new();
    }
    let headers = &attempt.request.headers;
    let offers = headers.get_all(SEC_WEBSOCKET_EXTENSIONS).iter();
    let offers = offers.filter_map(|value| value.to_str().ok());
    let user_agent = headers.get(USER_AGENT).map(HeaderValue::as_bytes);
    let user_agent = String::from_utf8_lossy(user_agent.unwrap_or_default());
    let negotiation = Negotiation::of(offers, &user_agent);
    attempt.context.metrics.compression.count(negotiation);
    let Negotiation::Accepted(response) = negotiation else {
        return HeaderMap::new();
    };
    HeaderMap::from_iter([(SEC_WEBSOCKET_EXTENSIONS, HeaderValue::from_static(response))])
}
