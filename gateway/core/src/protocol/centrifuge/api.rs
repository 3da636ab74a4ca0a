//! The requests of the server API, checked against the settings of an app.

use std::collections::BTreeMap;

use proto::app::App;
use proto::app::centrifuge::Settings;
use proto::channel::{ChannelKey, ChannelName};
use proto::content::Content;
use proto::namespace::Namespaces;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;

use super::backend_json::{FLAT, REQUEST, normalize};
use super::codes::error;
use super::messages::{ChannelRequest, Error, HistoryRequest, nullable};
use super::orders::Target;
use super::{Order, Terms, access, convert};

/// Most bytes of a request that goes to the connections of a user.
const ORDER_BYTES_MAX: usize = 64 * 1_024;

/// What a method asks for.
#[derive(Debug)]
pub enum Call {
    Publish(Publish),
    /// One result for each channel.
    Broadcast(Vec<Result<Publish, Error>>),
    /// A message for the connections of a user.
    Order(ChannelKey, Content),
    Presence(ChannelKey),
    PresenceStats(ChannelKey),
    History(ChannelKey, HistoryRequest),
    RemoveHistory(ChannelKey),
    /// The occupied channels that match a pattern.
    Channels(String),
    Info,
}

#[derive(Debug)]
pub struct Publish {
    pub key: ChannelKey,
    pub content: Content,
    /// Empty: there is none.
    pub idempotency_key: String,
}

/// Why a request is not performed.
#[derive(Debug)]
pub enum Invalid {
    /// No method has the name.
    Method,
    /// The body is not the JSON of this method.
    Json(String),
    Refused(Error),
}

impl<E: Into<Error>> From<E> for Invalid {
    fn from(error: E) -> Self {
        Self::Refused(error.into())
    }
}

/// The method and the parameters of each command in a batch.
///
/// # Errors
/// The body is no batch.
pub fn batch(body: &str) -> Result<Vec<(String, String)>, Invalid> {
    #[derive(Deserialize)]
    struct Batch<'a> {
        #[serde(default, borrow)]
        commands: Option<Vec<BTreeMap<String, Option<&'a RawValue>>>>,
    }
    let body = normalize(body, FLAT);
    let batch: Batch<'_> =
        serde_json::from_str(&body).map_err(|error| Invalid::Json(error.to_string()))?;
    let command = |members: BTreeMap<String, Option<&RawValue>>| {
        let mut requests = members
            .into_iter()
            .filter_map(|(name, json)| Some((name.to_ascii_lowercase(), json?.get().to_owned())));
        requests
            .find(|(_, json)| json.starts_with('{'))
            .unwrap_or_default()
    };
    Ok(batch.commands.into_iter().flatten().map(command).collect())
}

/// A command of the older route `/api`.
#[derive(Debug, Deserialize)]
pub struct Line {
    pub id: Option<u32>,
    /// In lower case.
    pub method: String,
    pub params: Option<Box<RawValue>>,
}

/// The commands of older clients, one in each line.
///
/// # Errors
/// The body has anything else.
pub fn lines(body: &str) -> Result<Vec<Line>, serde_json::Error> {
    let line = |json: Result<&RawValue, _>| {
        let mut line: Line = serde_json::from_str(&normalize(json?.get(), FLAT))?;
        line.method.make_ascii_lowercase();
        Ok(line)
    };
    let values = serde_json::Deserializer::from_str(body).into_iter();
    values.map(line).collect()
}

/// Reads the request of a method.
///
/// # Errors
/// It is not valid, or not available.
pub fn call(
    method: &str,
    body: &str,
    app: &App,
    settings: &Settings,
    namespaces: &Namespaces,
) -> Result<Call, Invalid> {
    let body = &*normalize(body, REQUEST);
    let publish = |name: &str, terms: &Terms, content: Content| {
        let (channel, _) = access::channel(settings, name)?;
        Ok::<_, Error>(Publish {
            key: app.channel(channel),
            content,
            idempotency_key: terms.idempotency_key.clone(),
        })
    };
    let with = |name: &str, is_available: fn(&proto::rules::ChannelRules<'_>, bool) -> bool| {
        let (channel, options) = access::channel(settings, name)?;
        let key = app.channel(channel);
        is_available(&namespaces.rules(&key), options.presence)
            .then_some(key)
            .ok_or_else(|| Error::from(error::NOT_AVAILABLE))
    };
    let with_members = || {
        Ok::<_, Invalid>(with(
            &parse::<ChannelRequest>(body)?.channel,
            access::has_members,
        )?)
    };
    let with_history = |name: &str| with(name, |rules, _| rules.history.publications > 0);
    Ok(match method {
        "publish" | "broadcast" => {
            let terms: Terms = parse(body)?;
            let content = convert::content(app, terms.data(), &terms, None)?;
            match (method, &*terms.channels) {
                ("publish", _) => Call::Publish(publish(&terms.channel, &terms, content)?),
                (_, []) => {
                    return Err(error::BAD_REQUEST
                        .because("channels: name at least one")
                        .into());
                }
                (_, names) => Call::Broadcast(
                    names
                        .iter()
                        .map(|name| publish(name, &terms, content.clone()))
                        .collect(),
                ),
            }
        }
        "subscribe" | "unsubscribe" | "disconnect" | "refresh" => {
            order(method, body, app, settings)?
        }
        "presence" => Call::Presence(with_members()?),
        "presence_stats" => Call::PresenceStats(with_members()?),
        "history" => {
            let request: HistoryRequest = parse(body)?;
            Call::History(with_history(&request.channel)?, request)
        }
        "history_remove" => {
            Call::RemoveHistory(with_history(&parse::<ChannelRequest>(body)?.channel)?)
        }
        "channels" => {
            #[derive(Deserialize)]
            struct Channels {
                #[serde(default, deserialize_with = "nullable")]
                pattern: String,
            }
            match parse::<Channels>(body)?.pattern {
                pattern if pattern.contains(['?', '[', '{']) => {
                    return Err(error::BAD_REQUEST
                        .because("a pattern can only have *")
                        .into());
                }
                pattern => Call::Channels(pattern),
            }
        }
        "info" => parse::<BTreeMap<String, serde::de::IgnoredAny>>(body).map(|_| Call::Info)?,
        _ => return Err(Invalid::Method),
    })
}

fn order(method: &str, body: &str, app: &App, settings: &Settings) -> Result<Call, Invalid> {
    let (terms, target): (Terms, Target) = (parse(body)?, parse(body)?);
    let why = match ChannelName::of_user(&terms.user) {
        _ if terms.user.is_empty() => {
            "an order for all anonymous connections would go to every gateway; name a user".into()
        }
        _ if body.len() > ORDER_BYTES_MAX => {
            format!("the request has more than {ORDER_BYTES_MAX} bytes")
        }
        _ if target.disconnect.is_some_and(|end| !end.is_valid()) => {
            "the code of a disconnect must be 3000 to 4999".into()
        }
        Err(invalid) => invalid.to_string(),
        Ok(user) => {
            if method == "subscribe" || !terms.channel.is_empty() {
                access::channel(settings, &terms.channel)?;
            }
            return Ok(Call::Order(
                app.channel(user),
                Order::Api(method, body).content(),
            ));
        }
    };
    Err(error::BAD_REQUEST.because(why).into())
}

fn parse<T: DeserializeOwned>(body: &str) -> Result<T, Invalid> {
    if !body.trim_ascii_start().starts_with('{') {
        return Err(Invalid::Json("expected an object".into()));
    }
    serde_json::from_str(body).map_err(|error| Invalid::Json(error.to_string()))
}
