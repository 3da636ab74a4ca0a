//! Who may use the admin address.
//!
//! With tokens, a request needs one with the right scope. Without tokens, the address is a
//! loopback address, and the danger is a web page in the operator's browser: no page may change
//! anything, except the dashboard of `dunlin dev`, and a page that uses DNS rebinding may not read anything.
//!
//! A proxy that controls access itself uses `Authorization` and the status 401. So the dashboard
//! sends its token in [`OWN_HEADER`], and is refused with 403: after a 401, a browser forgets the
//! password for the proxy.

use std::path::Path;
use std::sync::Arc;

use admin_core::routes::Parameter;
use admin_core::wire::api::Error;
use axum::extract::{Request, State};
use axum::http::header::{AUTHORIZATION, HOST, ORIGIN, WWW_AUTHENTICATE};
use axum::http::{HeaderMap, Uri};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use dunlin_config::content_token::ContentToken;
use dunlin_config::host_name::HostName;
use dunlin_config::tokens::{Holder, Refusal, Scope};
use gateway::rebinding::is_rebindable;
use proto::channel::{Alphabet, ChannelKey, ChannelKind, ChannelName};
use proto::console::hidden_name;
use proto::id::AppId;

use super::router::EarlyResponse;
use super::{Admin, Role};

/// Has the form of `Authorization`.
const OWN_HEADER: &str = "x-dunlin-authorization";

/// Why a request is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Cause {
    /// It has no token, or an unknown one.
    Token,
    /// Its token lacks the scope.
    Scope,
    /// There are no tokens, and its host name is not configured.
    Host,
    /// There are no tokens, and a web page asks for a change.
    Origin,
}

impl Admin {
    /// Writes a [`ContentToken`] into the locked data directory, unless there is a token file.
    pub fn offer_content_token(&mut self, data: &Path) {
        if self.tokens.is_none() {
            let created = ContentToken::create(data).inspect_err(|error| {
                tracing::warn!(%error, "could not write content-token into the data directory, so \
                    the console shows no users and no data");
            });
            self.content_token = created.ok().map(Arc::new);
        }
    }

    /// Refuses a request without the scope `content:read`, and says how to get that scope.
    pub(super) fn check_content(
        &self,
        may_read: bool,
        subject: &str,
    ) -> Result<(), apps_core::edit::Refusal> {
        let remedy = match (&self.content_token, &self.tokens) {
            _ if may_read => return Ok(()),
            (Some(token), _) => format!(
                "set DUNLIN_ADMIN_TOKEN to the token in {}, which is new at each start",
                token.file.display()
            ),
            (_, Some(_)) => "`dunlin token admin` adds one to the token file, without a restart; \
                             with the Helm chart, add the scope to admin.extraScopes"
                .into(),
            _ if self.role == Role::Gateway => {
                "ask a node instead, as with --admin 127.0.0.1:9611".into()
            }
            _ => "start this process with --admin-token-file".into(),
        };
        Err((
            403,
            format!("{subject} needs a token with the scope content:read; {remedy}"),
        ))
    }

    /// The sender of a request, if it has this scope.
    pub(super) fn admit(&self, headers: &HeaderMap, scope: Scope) -> Result<Holder, Cause> {
        let text = |name: &str| {
            headers
                .get(name)
                .and_then(|value| str::from_utf8(value.as_bytes()).ok())
        };
        if let Some(tokens) = &self.tokens {
            // A proxy may add a token for the users that it has signed in.
            let checked = match tokens.check(text(OWN_HEADER), scope) {
                Err(Refusal::Unauthorized) => tokens.check(text(AUTHORIZATION.as_str()), scope),
                checked => checked,
            };
            return checked.map_err(|refusal| match refusal {
                Refusal::Unauthorized => Cause::Token,
                Refusal::Forbidden => Cause::Scope,
            });
        }
        let host = text(HOST.as_str()).and_then(|host| host.parse::<HostName>().ok());
        if is_rebindable(headers) && !host.is_some_and(|host| self.hosts.contains(&host)) {
            return Err(Cause::Host);
        }
        let origin = text(ORIGIN.as_str()).and_then(|origin| origin.strip_prefix("http://"));
        let is_own_page =
            self.role == Role::Dev && origin.is_some() && origin == text(HOST.as_str());
        if scope == Scope::ClusterAdmin && headers.contains_key(ORIGIN) && !is_own_page {
            return Err(Cause::Origin);
        }
        let has_token = self.content_token.as_ref().is_some_and(|token| {
            token.is_in(text(OWN_HEADER)) || token.is_in(text(AUTHORIZATION.as_str()))
        });
        let contents = (self.role == Role::Dev || has_token).then_some(Scope::ContentRead);
        Ok(Holder {
            name: "A local operator".into(),
            scopes: [scope].into_iter().chain(contents).collect(),
        })
    }
}

pub(super) async fn guard(
    State((admin, scope, parameters)): State<(Admin, Scope, &'static [Parameter])>,
    mut request: Request,
    next: Next,
) -> Response {
    match admin.admit(request.headers(), scope) {
        Ok(holder) => {
            let may_read = holder.may(Scope::ContentRead) || !asks_for_user(request.uri());
            if let Err(refusal) = admin.check_content(may_read, "a channel that names a user") {
                return EarlyResponse::from(refusal).into_response();
            }
            request.extensions_mut().insert((holder, parameters));
            next.run(request).await
        }
        Err(cause) => refuse(cause, request.headers(), scope),
    }
}

/// The name of a channel without its users. `None`: it contains none.
pub(super) fn hidden_channel(app: &AppId, name: &str) -> Option<Arc<str>> {
    let (app, channel) = (app.clone(), ChannelName::new(name, Alphabet::Wide).ok()?);
    hidden_name(&ChannelKey { app, channel })
}

/// Whether the name of a channel contains a user.
pub(super) fn names_user(app: &AppId, name: &str) -> bool {
    hidden_channel(app, name).is_some()
}

/// Whether a request is about such a channel. Those who know a user's id may see the gateways at which
/// that user is signed in: the dashboard shows them, and offers to disconnect the user.
fn asks_for_user(uri: &Uri) -> bool {
    let pairs = || form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes());
    let is_sign_in = |name: &str| {
        uri.path() == "/admin/inspect/channel" && ChannelKind::of(name) == ChannelKind::User
    };
    let apps = pairs().filter(|(key, _)| key == "app");
    let mut apps = apps.filter_map(|(_, app)| app.parse().ok());
    apps.any(|app| {
        let mut names = pairs().filter(|(key, _)| matches!(&**key, "name" | "channel"));
        names.any(|(_, name)| names_user(&app, &name) && !is_sign_in(&name))
    })
}

fn refuse(cause: Cause, headers: &HeaderMap, scope: Scope) -> Response {
    let (name, error) = match cause {
        Cause::Token => (
            "token",
            format!(
                "send `Authorization: Bearer TOKEN`, or `{OWN_HEADER}: Bearer TOKEN` if a proxy uses that header; \
                 it is the server's DUNLIN_ADMIN_TOKEN, or one that `dunlin token admin` has added to its token file"
            ),
        ),
        Cause::Scope => (
            "scope",
            format!("the token does not have the scope {}", scope.as_str()),
        ),
        Cause::Host => {
            let host = headers.get(HOST).and_then(|host| host.to_str().ok());
            let error = format!(
                "the host name \"{}\" is refused, as a protection against DNS rebinding; \
                 start the process with this name in --admin-hosts, or with --admin-token-file",
                host.unwrap_or_default()
            );
            ("host", error)
        }
        Cause::Origin => (
            "origin",
            "without tokens, a request with an Origin header may change nothing; \
             use the command line, or start the process with --admin-token-file"
                .into(),
        ),
    };
    let is_forbidden = cause == Cause::Scope || headers.contains_key(OWN_HEADER);
    let error = Error {
        cause: Some(name),
        ..(if is_forbidden { 403 } else { 401 }, error).into()
    };
    ([(WWW_AUTHENTICATE, "Bearer")], EarlyResponse::from(error)).into_response()
}
