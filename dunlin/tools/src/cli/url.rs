//! The path and the query of a request to a [route](admin_core::routes) of the admin address.

use admin_core::routes::Route;
use dunlin_config::exit::{Exit, Failure};
use hyper::StatusCode;
use serde::de::DeserializeOwned;

use super::inspect::AdminTarget;
use crate::client::problem;

/// A URL whose response is the JSON of `R`.
pub(super) struct Url<R: 'static> {
    route: &'static Route<R>,
    text: String,
}

impl<R> Url<R> {
    pub(super) fn of(route: &'static Route<R>) -> Self {
        let text = route.path().into();
        Self { route, text }
    }

    /// Sets a parameter, in the path if that names it.
    pub(super) fn with(&self, name: &str, value: &(impl ToString + ?Sized)) -> Self {
        let Self { route, text } = self;
        let declared = route.operation.parameters;
        debug_assert!(
            declared.iter().any(|parameter| parameter.name == name),
            "{text} has no parameter {name}"
        );
        let value: String = form_urlencoded::byte_serialize(value.to_string().as_bytes()).collect();
        let text = match text.split_once(&format!("{{{name}}}")) {
            Some((before, after)) => format!("{before}{value}{after}"),
            None if text.contains('?') => format!("{text}&{name}={value}"),
            None => format!("{text}?{name}={value}"),
        };
        Self { route, text }
    }

    pub(super) fn with_optional(self, name: &str, value: Option<&impl ToString>) -> Self {
        value.map(|value| self.with(name, value)).unwrap_or(self)
    }

    pub(super) fn as_str(&self) -> &str {
        &self.text
    }
}

impl<R: DeserializeOwned> Url<R> {
    pub(super) fn get(&self, at: &AdminTarget) -> Result<R, Failure> {
        let response = super::runtime()?.block_on(at.get(&self.text));
        match response.map_err(|error| Exit::Unavailable.with(error))? {
            (StatusCode::OK, text) => at.parse_answer(&text),
            (status @ StatusCode::BAD_REQUEST, text) => {
                Err(Exit::Usage.because(problem(status, &text)))
            }
            (status, text) => Err(Exit::Unavailable.because(at.refused(status, &text))),
        }
    }
}
