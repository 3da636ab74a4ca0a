//! The HTTP client of the tools: one connection to one server.

mod address;
pub(crate) mod tls;

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, anyhow};
use bytes::Bytes;
use dunlin_config::app_argument::AppArgument;
use gateway::protocol::pusher::auth;
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, HOST};
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use proto::app::Secret;
use proto::channel::ChannelName;
use proto::error::ErrorCode;
use proto::time::UnixTime;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

pub(crate) use self::address::Server;
use crate::terminal::one_line;

/// How long a server may take to accept a connection.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a server may take to answer.
pub(crate) const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
/// Bytes of an answer that is read whole.
const ANSWER_BYTES_MAX: usize = 1_024 * 1_024;
/// Bytes of an answer of an admin address: enough for a map of 65,535 shards.
const ADMIN_ANSWER_BYTES_MAX: usize = 16 * 1_024 * 1_024;

/// A name as one part of a path.
pub(crate) fn in_path(name: &str) -> impl std::fmt::Display {
    const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');
    utf8_percent_encode(name, ENCODED)
}

/// A connection to a server, with or without TLS.
pub(crate) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

/// An error that would occur again at every attempt.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct PermanentError(pub(crate) String);

/// Whether another attempt is useless.
pub(crate) fn is_permanent(error: &anyhow::Error) -> bool {
    error.chain().any(|cause| cause.is::<PermanentError>())
}

impl Server {
    /// Opens a connection, with TLS if the URL asks for it.
    pub(crate) async fn open(&self) -> anyhow::Result<Box<dyn Stream>> {
        tokio::time::timeout(CONNECT_TIMEOUT, self.open_at_last())
            .await
            .map_err(|_| anyhow!("no answer within {} s", CONNECT_TIMEOUT.as_secs()))
            .flatten()
            .with_context(|| format!("could not connect to {self}"))
    }

    async fn open_at_last(&self) -> anyhow::Result<Box<dyn Stream>> {
        let stream = TcpStream::connect((self.host.as_str(), self.port)).await?;
        stream.set_nodelay(true)?;
        if self.is_tls {
            return Ok(Box::new(tls::secure(stream, self).await?));
        }
        Ok(Box::new(stream))
    }

    /// Looks up the address, for callers that open TCP connections themselves.
    pub(crate) async fn address(&self) -> anyhow::Result<SocketAddr> {
        let looked_up = tokio::net::lookup_host((self.host.as_str(), self.port)).await;
        let addresses = looked_up.with_context(|| format!("could not look {self} up"))?;
        let addresses: Vec<SocketAddr> = addresses.collect();
        if let [only] = addresses[..] {
            return Ok(only);
        }
        // A name such as `localhost` has several, and the server may listen at only one.
        let connected = tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(&addresses[..]));
        let failed = || format!("could not connect to {self}");
        let stream = connected.await.with_context(failed)?.with_context(failed)?;
        Ok(stream.peer_addr()?)
    }

    /// Starts TLS on a connection to [`Self::address`] if the URL asks for it, always with the
    /// same handshake.
    pub(crate) async fn secure_for_benchmark(
        &self,
        stream: impl Stream + 'static,
    ) -> anyhow::Result<Box<dyn Stream>> {
        if self.is_tls {
            return Ok(Box::new(tls::secure_for_benchmark(stream, self).await?));
        }
        Ok(Box::new(stream))
    }

    pub(crate) fn port(&self) -> u16 {
        self.port
    }

    /// A connection for HTTP requests.
    #[expect(
        clippy::disallowed_methods,
        reason = "shell: hyper's connection is a task"
    )]
    pub(crate) async fn connect(&self) -> anyhow::Result<Connection> {
        let stream = self.open().await?;
        let (sender, connection) = handshake(TokioIo::new(stream))
            .await
            .context("could not begin HTTP")?;
        // Ends when the sender is dropped; its error is the next request's.
        tokio::spawn(async move {
            let _ = connection.await;
        });
        Ok(Connection {
            server: self.clone(),
            sender,
        })
    }

    /// `ws://HOST:PORT`, or `wss`, and a path.
    pub(crate) fn websocket(&self, path: &str) -> String {
        let scheme = if self.is_tls { "wss" } else { "ws" };
        format!("{scheme}://{}{path}", self.authority)
    }
}

/// An HTTP connection to a server.
pub(crate) struct Connection {
    server: Server,
    sender: SendRequest<Full<Bytes>>,
}

impl Connection {
    /// Sends a GET request. The caller reads the body.
    pub(crate) async fn get(&mut self, path: &str) -> anyhow::Result<Response<Incoming>> {
        let request = Request::get(path)
            .header(HOST, &self.server.authority)
            .body(Full::default())
            .map_err(|error| invalid_path(&error))?;
        Ok(self.send(request).await?)
    }

    /// Sends a GET request with an optional token, and reads the whole response.
    pub(crate) async fn get_with_token(
        &mut self,
        path: &str,
        token: Option<&Secret>,
    ) -> anyhow::Result<(StatusCode, String)> {
        let (status, body) = self.download(path, token, ADMIN_ANSWER_BYTES_MAX).await?;
        Ok((status, String::from_utf8_lossy(&body).into_owned()))
    }

    /// Sends a GET request with an optional token, for a response that need not be text.
    pub(crate) async fn download(
        &mut self,
        path: &str,
        token: Option<&Secret>,
        bytes_max: usize,
    ) -> anyhow::Result<(StatusCode, Bytes)> {
        let mut request = Request::get(path).header(HOST, &self.server.authority);
        if let Some(token) = token {
            request = request.header(AUTHORIZATION, format!("Bearer {}", token.expose()));
        }
        let response = self.send(request.body(Full::default())?).await?;
        let status = response.status();
        Ok((status, read_bytes(response, bytes_max).await?))
    }

    /// Sends a POST request with an optional token, and reads the whole response.
    pub(crate) async fn post_with_token(
        &mut self,
        path: &str,
        token: Option<&Secret>,
        body: String,
    ) -> anyhow::Result<(StatusCode, String)> {
        let mut request = Request::post(path).header(HOST, &self.server.authority);
        if let Some(token) = token {
            request = request.header(AUTHORIZATION, format!("Bearer {}", token.expose()));
        }
        let response = self.send(request.body(body.into())?).await?;
        let status = response.status();
        Ok((status, read(response).await?))
    }

    /// Sends a request to the server API of the Centrifuge protocol, and reads the whole response.
    pub(crate) async fn post_with_api_key(
        &mut self,
        path: &str,
        key: &Secret,
        body: String,
    ) -> anyhow::Result<(StatusCode, String)> {
        let request = Request::post(path)
            .header(HOST, &self.server.authority)
            .header("x-api-key", key.expose());
        let response = self.send(request.body(body.into())?).await?;
        Ok((response.status(), read(response).await?))
    }

    /// Sends a JSON merge patch with a token, and reads the whole response.
    pub(crate) async fn merge_patch(
        &mut self,
        path: &str,
        token: &Secret,
        patch: &serde_json::Value,
    ) -> anyhow::Result<(StatusCode, String)> {
        let request = Request::patch(path)
            .header(HOST, &self.server.authority)
            .header(AUTHORIZATION, format!("Bearer {}", token.expose()))
            .header(CONTENT_TYPE, "application/merge-patch+json");
        let response = self.send(request.body(patch.to_string().into())?).await?;
        let status = response.status();
        Ok((status, read(response).await?))
    }

    /// Requests an event stream that resumes after a cursor.
    pub(crate) async fn resume(
        &mut self,
        path: &str,
        cursor: &str,
    ) -> anyhow::Result<Response<Incoming>> {
        let request = Request::get(path)
            .header(HOST, &self.server.authority)
            .header("last-event-id", cursor)
            .body(Full::default())
            .map_err(|error| invalid_path(&error))?;
        Ok(self.send(request).await?)
    }

    /// Sends a signed request without a body to an encoded path below `/apps/{id}/`, and reads the
    /// whole response.
    pub(crate) async fn signed(
        &mut self,
        app: &AppArgument,
        method: Method,
        path: &str,
        query: &str,
    ) -> anyhow::Result<(StatusCode, String)> {
        let path = format!("/apps/{}/{path}", app.id);
        let request = auth::Request {
            method: method.as_str(),
            path: &path,
            query,
        };
        let query = auth::sign_request(&app.key, &app.secret, request, b"", now());
        let request = Request::builder()
            .method(method)
            .uri(format!("{path}?{query}"))
            .header(HOST, &self.server.authority)
            .body(Full::default())
            .map_err(|error| invalid_path(&error))?;
        let response = self.send(request).await?;
        let status = response.status();
        Ok((status, read_up_to(response, ADMIN_ANSWER_BYTES_MAX).await?))
    }

    /// Publishes an event as a backend. Returns the status and the body.
    pub(crate) async fn publish(
        &mut self,
        app: &AppArgument,
        event: &Event<'_>,
    ) -> Result<(StatusCode, String), RequestError> {
        let Event {
            channel,
            name,
            data,
            idempotency_key,
        } = event;
        let body = serde_json::json!({ "name": name, "channel": channel, "data": data });
        self.post_event(app, &body, *idempotency_key).await
    }

    /// Publishes an event with any body.
    pub(crate) async fn post_event(
        &mut self,
        app: &AppArgument,
        body: &serde_json::Value,
        idempotency_key: Option<&str>,
    ) -> Result<(StatusCode, String), RequestError> {
        let is_basic = |name: &str| name.parse::<ChannelName>().is_ok();
        let query = match body["channel"].as_str().is_none_or(is_basic) {
            true => String::new(),
            false => format!("{}={}", auth::ALL_NAMES.0, auth::ALL_NAMES.1),
        };
        let body = body.to_string();
        let path = format!("/apps/{}/events", app.id);
        let request = auth::Request {
            method: "POST",
            path: &path,
            query: &query,
        };
        let query = auth::sign_request(&app.key, &app.secret, request, body.as_bytes(), now());
        let mut request = Request::post(format!("{path}?{query}"))
            .header(HOST, &self.server.authority)
            .header(CONTENT_TYPE, "application/json");
        if let Some(key) = idempotency_key {
            request = request.header("idempotency-key", key);
        }
        let request = request
            .body(Full::from(body))
            .map_err(|error| RequestError::NotSent(invalid_path(&error)))?;
        let response = self.send(request).await?;
        let status = response.status();
        let text = read(response).await.map_err(RequestError::Unknown)?;
        Ok((status, text))
    }

    async fn send(
        &mut self,
        request: Request<Full<Bytes>>,
    ) -> Result<Response<Incoming>, RequestError> {
        let server = self.server.clone();
        let answering = async {
            let ready = self.sender.ready().await;
            ready.map_err(|error| RequestError::NotSent(connection_error(&server, error)))?;
            let answer = self.sender.try_send_request(request).await;
            answer.map_err(|mut failed| {
                // hyper returns a request of which it has not written anything.
                let not_sent = failed.take_message().is_some();
                let error = failed.into_error();
                if not_sent || error.is_parse() {
                    RequestError::NotSent(connection_error(&server, error))
                } else {
                    RequestError::Unknown(connection_error(&server, error))
                }
            })
        };
        match tokio::time::timeout(ANSWER_TIMEOUT, answering).await {
            Ok(answer) => answer,
            Err(_) => {
                let secs = ANSWER_TIMEOUT.as_secs();
                Err(RequestError::Unknown(anyhow!(
                    "{} did not answer within {secs} s",
                    self.server
                )))
            }
        }
    }
}

/// The target of a signed GET request.
pub(crate) fn signed_target(app: &AppArgument, path: &str, query: &str) -> String {
    let request = auth::Request {
        method: "GET",
        path,
        query,
    };
    let query = auth::sign_request(&app.key, &app.secret, request, b"", now());
    format!("{path}?{query}")
}

/// Explains a connection error. It is permanent if the server does not speak HTTP.
fn connection_error(server: &Server, error: hyper::Error) -> anyhow::Error {
    if !error.is_parse() {
        return anyhow::Error::from(error).context(format!("lost the connection to {server}"));
    }
    let hint = if server.is_tls {
        "is it the client address?"
    } else {
        "if it uses TLS, write https://"
    };
    PermanentError(format!("{server} does not speak HTTP; {hint}")).into()
}

/// The error for a request whose path is invalid because of the app's id or key.
pub(crate) fn invalid_path(error: &hyper::http::Error) -> anyhow::Error {
    let problem = format!(
        "--app or DUNLIN_APP: the id or the key contains a character that is not allowed in a URL ({error})"
    );
    PermanentError(problem).into()
}

/// An event to publish.
pub(crate) struct Event<'a> {
    pub(crate) channel: &'a str,
    pub(crate) name: &'a str,
    pub(crate) data: &'a str,
    /// With a key, the event can be sent again without being published twice.
    pub(crate) idempotency_key: Option<&'a str>,
}

/// Why a request has no response.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RequestError {
    /// The request was not sent, so it is safe to repeat it.
    #[error("{0:#}")]
    NotSent(anyhow::Error),
    /// The server may have processed the request.
    #[error("{0:#}")]
    Unknown(anyhow::Error),
}

/// Reads the whole body.
pub(crate) async fn read(response: Response<Incoming>) -> anyhow::Result<String> {
    read_up_to(response, ANSWER_BYTES_MAX).await
}

async fn read_up_to(response: Response<Incoming>, bytes_max: usize) -> anyhow::Result<String> {
    Ok(String::from_utf8_lossy(&read_bytes(response, bytes_max).await?).into_owned())
}

async fn read_bytes(response: Response<Incoming>, bytes_max: usize) -> anyhow::Result<Bytes> {
    let reading = Limited::new(response.into_body(), bytes_max).collect();
    let body = tokio::time::timeout(ANSWER_TIMEOUT, reading)
        .await
        .context("the response did not end in time")?;
    let body = body.map_err(|error| anyhow!("the response was cut off: {error}"))?;
    Ok(body.to_bytes())
}

/// The error code in a response of Dunlin.
pub(crate) fn code(text: &str) -> Option<ErrorCode> {
    let body: serde_json::Value = serde_json::from_str(text).ok()?;
    let code = body.get("code")?.as_str()?;
    let known = ErrorCode::ALL.iter();
    known.copied().find(|known| known.as_str() == code)
}

/// The reason in an error response, in one line: the error message, the title of
/// an HTML page, or the beginning of the body.
pub(crate) fn problem(status: StatusCode, text: &str) -> String {
    const SHOWN: usize = 300;
    let message = serde_json::from_str::<serde_json::Value>(text)
        .ok()
        .and_then(|body| Some(body.get("error")?.as_str()?.to_owned()))
        .or_else(|| title(text))
        .unwrap_or_else(|| text.trim().to_owned());
    let number = status.as_u16();
    if status.is_redirection() {
        return format!("the server redirects ({number}); if it uses TLS, write https://");
    }
    if message.is_empty() {
        return format!("status {number} without a reason; is this the client address?");
    }
    let hint = match code(text) {
        Some(ErrorCode::UnknownApp) => "; choose the app with --app ID:KEY:SECRET or DUNLIN_APP",
        Some(ErrorCode::BadSignature) => {
            "; check the key and the secret in --app ID:KEY:SECRET or DUNLIN_APP"
        }
        _ => "",
    };
    let shown: String = one_line(&message).chars().take(SHOWN).collect();
    format!("{shown} ({number}){hint}")
}

/// The title of an HTML page, such as the error page of a proxy.
fn title(page: &str) -> Option<String> {
    let (_, rest) = page.split_once("<title>")?;
    Some(rest.split_once("</title>")?.0.trim().to_owned())
}

#[expect(
    clippy::disallowed_methods,
    reason = "shell: requests are signed with the time"
)]
pub(crate) fn now() -> UnixTime {
    UnixTime::now()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_app_error_explains_how_to_name_an_app() {
        let unknown = r#"{"code":"unknown_app","error":"no app has this key","status":404}"#;
        let said = problem(StatusCode::NOT_FOUND, unknown);
        assert!(said.starts_with("no app has this key (404); choose the app with --app"));
        assert_eq!(problem(StatusCode::NOT_FOUND, "gone"), "gone (404)");
    }

    #[test]
    fn foreign_response_is_reported_in_one_line() {
        let page = "<html>\r\n<head><title>502 Bad Gateway</title></head></html>";
        let said = problem(StatusCode::BAD_GATEWAY, page);
        assert_eq!(said, "502 Bad Gateway (502)");
        let said = problem(StatusCode::BAD_REQUEST, "a\ndunlin: b\u{9b}2J");
        assert_eq!(said, "a\\ndunlin: b\\u{9b}2J (400)");
        assert!(problem(StatusCode::MOVED_PERMANENTLY, "").contains("https://"));
    }
}
