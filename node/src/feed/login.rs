//! The first commands of a link. As with ioredis, which Mastodon's server uses, a login that
//! the server does not need is no error.

use redis::cmd;
use runtime::conditions::{self, of_nodes};

use super::address::{Login, Server};
use super::link::{Error, Link};

pub(super) async fn log_in(
    link: &mut Link,
    server: &Server,
    is_sentinel: bool,
) -> Result<(), Error> {
    let variable = if is_sentinel {
        "REDIS_SENTINEL_PASSWORD"
    } else {
        "REDIS_PASSWORD, or the password in REDIS_URL"
    };
    let wrong = || {
        Error::Failed(format!(
            "the server refuses the user or the password; check {variable}"
        ))
    };
    let refusal = match authenticate(link, &server.login).await {
        Ok(()) => None,
        // The server accepts no client now, and closes the connection.
        Err(Error::Refused { code, text })
            if code == "DENIED" || text.starts_with("max number of clients") =>
        {
            return Err(Error::Refused { code, text });
        }
        // Other texts stay out of the log: a server that does not know `AUTH` quotes the password.
        Err(Error::Refused { code, .. }) => Some(code),
        Err(error) => return Err(error),
    };
    // A sentinel gets the login of Redis unless it has its own, and may not know that user.
    let is_optional = is_sentinel || server.login.password.is_none();
    if refusal.as_deref() == Some("WRONGPASS") && !is_optional {
        return Err(wrong());
    }
    match link.ping().await {
        Err(error) if error.is_one_of(&["NOAUTH"]) => {
            return Err(match server.login.password {
                Some(_) => wrong(),
                None => Error::Failed(format!("the server needs a password; set {variable}")),
            });
        }
        result => result?,
    }
    if refusal.is_some() {
        server.login.warned.call_once(|| {
            let kind = if is_sentinel { "sentinel" } else { "Redis" };
            let cause = format!(
                "this {kind} needs no login and refuses the configured one, so none is used"
            );
            conditions::raise(of_nodes::REDIS_SETTINGS, &server.place.to_string(), cause);
        });
    }
    if server.database != 0 {
        link.ask::<()>(cmd("SELECT").arg(server.database)).await?;
    }
    Ok(())
}

async fn authenticate(link: &mut Link, login: &Login) -> Result<(), Error> {
    if login.user.is_none() && login.password.is_none() {
        return Ok(());
    }
    let password = login.password.as_deref().unwrap_or_default();
    match link.ask(cmd("AUTH").arg(&login.user).arg(password)).await {
        // Redis 5 has no users.
        Err(Error::Refused { text, .. }) if text.starts_with("wrong number of arguments") => {
            link.ask(cmd("AUTH").arg(password)).await
        }
        result => result,
    }
}
