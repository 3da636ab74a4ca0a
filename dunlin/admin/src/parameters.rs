//! The parameters of a request, from its query or its JSON body. An empty one counts as absent, and
//! an unknown one is an error: a mistyped filter must not look like a result.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::str::FromStr;

use admin_core::routes::Parameter;
use admin_core::wire::api::channels::{LIMIT_DEFAULT, LIMIT_MAX};
use apps_core::edit::{Refusal, Settings};
use axum::Extension;
use axum::extract::{FromRequestParts, Path, Query};
use axum::http::Uri;
use axum::http::request::Parts;
use dunlin_config::tokens::{Holder, Scope};
use proto::channel::{Alphabet, ChannelKey, ChannelName};
use serde::de::DeserializeOwned;

use super::Admin;
use super::router::EarlyResponse;

/// Most bytes of a parameter in a query.
const BYTES_MAX: usize = 1_024;

/// A request that the guard has admitted, without its body.
pub(super) struct Call {
    pub(super) admin: Admin,
    pub(super) holder: Holder,
    declared: &'static [Parameter],
    path: BTreeMap<String, String>,
    uri: Uri,
}

impl FromRequestParts<Admin> for Call {
    type Rejection = EarlyResponse;

    async fn from_request_parts(parts: &mut Parts, admin: &Admin) -> Result<Self, EarlyResponse> {
        let admitted = Extension::from_request_parts(parts, admin).await;
        let Extension((holder, declared)) = admitted.map_err(EarlyResponse::of)?;
        let path = Path::from_request_parts(parts, admin).await;
        Ok(Self {
            admin: admin.clone(),
            holder,
            declared,
            path: path.map_err(EarlyResponse::of)?.0,
            uri: parts.uri.clone(),
        })
    }
}

impl Call {
    /// Whether the sender has the scope `content:read`.
    pub(super) fn may_read(&self) -> bool {
        self.holder.may(Scope::ContentRead)
    }

    /// Refuses a sender without that scope.
    pub(super) fn check_content(&self, subject: &str) -> Result<(), Refusal> {
        self.admin.check_content(self.may_read(), subject)
    }

    pub(super) fn in_path(&self, name: &str) -> &str {
        self.path.get(name).map_or("", String::as_str)
    }

    /// The query of a route that was released without the check for unknown parameters.
    pub(super) fn lenient_query<T: DeserializeOwned>(&self) -> Result<T, EarlyResponse> {
        Ok(Query::try_from_uri(&self.uri).map_err(EarlyResponse::of)?.0)
    }

    pub(super) fn query(&self) -> Result<Parameters, Refusal> {
        let mut all = Parameters(BTreeMap::new());
        let query = self.uri.query().unwrap_or_default();
        for (name, value) in form_urlencoded::parse(query.as_bytes()) {
            if value.len() > BYTES_MAX {
                return Err((400, format!("{name}: at most {BYTES_MAX} bytes")));
            }
            all.insert(&name, &value, self.declared)?;
        }
        Ok(all)
    }

    pub(super) fn parameters_in(&self, body: &Settings) -> Result<Parameters, Refusal> {
        let mut all = Parameters(BTreeMap::new());
        for (name, value) in body {
            all.insert(name, value.as_str().unwrap_or_default(), self.declared)?;
            if !value.is_string() {
                return Err((400, format!("{name}: expected a string")));
            }
        }
        Ok(all)
    }
}

pub(super) struct Parameters(BTreeMap<String, String>);

impl Parameters {
    fn insert(&mut self, name: &str, value: &str, declared: &[Parameter]) -> Result<(), Refusal> {
        let known = Vec::from_iter(declared.iter().map(|parameter| parameter.name));
        if !known.contains(&name) {
            return Err((
                400,
                format!("{name:?} is unknown; expected {}", known.join(", ")),
            ));
        }
        match self.0.insert(name.into(), value.into()) {
            Some(_) => Err((400, format!("{name}: given twice"))),
            None => Ok(()),
        }
    }

    pub(super) fn optional<T: FromStr<Err: Display>>(
        &self,
        name: &str,
    ) -> Result<Option<T>, Refusal> {
        let text = self.0.get(name).filter(|text| !text.is_empty());
        let value = text.map(|text| text.parse()).transpose();
        value.map_err(|error| (400, format!("{name}: {error}")))
    }

    pub(super) fn required<T: FromStr<Err: Display>>(&self, name: &str) -> Result<T, Refusal> {
        self.optional(name)?
            .ok_or_else(|| (400, format!("{name}: missing")))
    }

    /// The channel of `app` and `name`.
    pub(super) fn key(&self) -> Result<ChannelKey, Refusal> {
        let channel = ChannelName::new(&self.required::<String>("name")?, Alphabet::Wide);
        Ok(ChannelKey {
            app: self.required("app")?,
            channel: channel.map_err(|error| (400, format!("name: {error}")))?,
        })
    }

    pub(super) fn limit(&self) -> Result<usize, Refusal> {
        match self.optional("limit") {
            Ok(None) => Ok(LIMIT_DEFAULT),
            Ok(Some(limit @ 1..=LIMIT_MAX)) => Ok(limit),
            _ => Err((400, format!("limit: expected 1 to {LIMIT_MAX}"))),
        }
    }
}
