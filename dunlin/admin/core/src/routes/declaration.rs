//! What is declared about a route.

use std::marker::PhantomData;

use schemars::{JsonSchema, Schema, SchemaGenerator};

/// A route whose successful response is the JSON of `Response`. That is `()` for other media types.
#[derive(Debug)]
pub struct Route<Response> {
    pub operation: Operation,
    response: PhantomData<fn() -> Response>,
}

/// A route without the type of its response.
#[derive(Debug, Clone, Copy)]
pub struct Operation {
    /// Generated clients name their functions after it, so it does not change.
    pub id: &'static str,
    pub method: Method,
    /// With parameters in braces.
    pub path: &'static str,
    pub access: Access,
    pub tag: &'static str,
    pub summary: &'static str,
    pub note: Option<&'static str>,
    /// Those that the path does not name are in the query of a GET, and in the body of a POST.
    pub parameters: &'static [Parameter],
    pub body: Body,
    /// The status of a success.
    pub status: u16,
    /// Empty for JSON.
    pub media_types: &'static [&'static str],
    /// The headers of a successful response.
    pub headers: &'static [Parameter],
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Method {
    Get,
    Post,
}

/// What the token of a request must allow.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    Open,
    Metrics,
    Read,
    Change,
}

/// What the body of a request contains.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Body {
    Empty,
    /// The parameters, `plan` and `expect`.
    Parameters,
    /// Those, and any keys of an app.
    Settings,
}

#[derive(Debug, Clone, Copy)]
pub struct Parameter {
    pub name: &'static str,
    pub help: &'static str,
    pub is_required: bool,
    pub schema: fn(&mut SchemaGenerator) -> Schema,
}

/// A route that reads.
pub(super) const fn get<R>(id: &'static str, path: &'static str) -> Route<R> {
    let operation = Operation {
        id,
        method: Method::Get,
        path,
        access: Access::Read,
        tag: "",
        summary: "",
        note: None,
        parameters: &[],
        body: Body::Empty,
        status: 200,
        media_types: &[],
        headers: &[],
    };
    Route {
        operation,
        response: PhantomData,
    }
}

/// A route that changes something, and returns the plan of that on request.
pub(super) const fn post<R>(id: &'static str, path: &'static str) -> Route<R> {
    let mut route = get(id, path).needs(Access::Change);
    route.operation.method = Method::Post;
    route.operation.body = Body::Parameters;
    route
}

impl<R> Route<R> {
    pub const fn path(&self) -> &'static str {
        self.operation.path
    }

    pub(super) const fn about(mut self, tag: &'static str, summary: &'static str) -> Self {
        (self.operation.tag, self.operation.summary) = (tag, summary);
        self
    }

    pub(super) const fn note(mut self, note: &'static str) -> Self {
        self.operation.note = Some(note);
        self
    }

    pub(super) const fn needs(mut self, access: Access) -> Self {
        self.operation.access = access;
        self
    }

    pub(super) const fn takes(mut self, parameters: &'static [Parameter]) -> Self {
        self.operation.parameters = parameters;
        self
    }

    pub(super) const fn takes_settings(mut self) -> Self {
        self.operation.body = Body::Settings;
        self
    }

    pub(super) const fn without_body(mut self) -> Self {
        self.operation.body = Body::Empty;
        self
    }

    /// The change goes on after the response.
    pub(super) const fn only_begins(mut self) -> Self {
        self.operation.status = 202;
        self
    }

    pub(super) const fn returns(mut self, media_types: &'static [&'static str]) -> Self {
        self.operation.media_types = media_types;
        self
    }

    pub(super) const fn sets(mut self, headers: &'static [Parameter]) -> Self {
        self.operation.headers = headers;
        self
    }
}

/// A text.
pub(super) const fn optional(name: &'static str, help: &'static str) -> Parameter {
    Parameter {
        name,
        help,
        is_required: false,
        schema: String::json_schema,
    }
}

/// A text.
pub(super) const fn required(name: &'static str, help: &'static str) -> Parameter {
    Parameter {
        is_required: true,
        ..optional(name, help)
    }
}

impl Parameter {
    /// The same parameter with another type.
    pub(super) const fn of(self, schema: fn(&mut SchemaGenerator) -> Schema) -> Self {
        Self { schema, ..self }
    }
}
