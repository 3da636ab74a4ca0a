//! Signed requests to the HTTP API, and the output of the tools that send them.

use std::io::{ErrorKind, Write};

use dunlin_config::exit::{Exit, Failure};
use hyper::Method;
use serde_json::Value;

use super::Target;
use crate::client::{Connection, problem};

/// A connection as the backend of an app.
pub(super) struct Backend {
    target: Target,
    connection: Connection,
}

impl Backend {
    pub(super) async fn connect(target: Target) -> Result<Self, Failure> {
        let connection = target.url.connect().await;
        let connection = connection.map_err(|error| Exit::Unavailable.with(error))?;
        Ok(Self { target, connection })
    }

    /// Requests a path below `/apps/{id}/`.
    pub(super) async fn ask(
        &mut self,
        method: Method,
        path: &str,
        parameters: &[(&str, &str)],
    ) -> Result<Value, Failure> {
        let Target { url, app } = &self.target;
        let query = form_urlencoded::Serializer::new(String::new())
            .extend_pairs(parameters)
            .finish();
        let answer = self.connection.signed(app, method, path, &query).await;
        let (status, text) = answer.map_err(|error| Exit::Unavailable.with(error))?;
        if !status.is_success() {
            let message = format!("{url} refused the request: {}", problem(status, &text));
            return Err(Exit::Unavailable.because(message));
        }
        serde_json::from_str(&without_lone_surrogates(&text)).map_err(|_| {
            let message = format!("{url} did not answer with JSON; is it the client address?");
            Exit::Unavailable.because(message)
        })
    }
}

/// Prints a line. `false`: the reader has closed the pipe, as `head` does.
pub(super) fn print(line: impl std::fmt::Display) -> Result<bool, Failure> {
    match writeln!(std::io::stdout(), "{line}") {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(false),
        Err(error) => Err(Exit::Io.because(format!("could not write to stdout: {error}"))),
    }
}

/// Replaces lone surrogates, which a Rust string cannot contain. The server escapes no other surrogate.
fn without_lone_surrogates(json: &str) -> String {
    let (mut text, mut rest) = (String::with_capacity(json.len()), json);
    while let Some((before, after)) = rest.split_once('\\') {
        let is_half = after.starts_with("ud") && after.get(2..3).is_some_and(|digit| digit >= "8");
        let length = if is_half { 5 } else { 1 };
        let (escape, after) = after.split_at_checked(length).unwrap_or(("", after));
        text.extend([before, "\\", if is_half { "ufffd" } else { escape }]);
        rest = after;
    }
    text + rest
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn half_of_a_character_is_replaced() {
        let json = without_lone_surrogates(r#""a\ud83d \\ud83d \n""#);
        assert_eq!(
            serde_json::from_str::<String>(&json).unwrap(),
            "a\u{fffd} \\ud83d \n"
        );
    }
}
