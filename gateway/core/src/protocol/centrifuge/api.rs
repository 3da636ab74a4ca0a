//! The requests of the server API, checked against the settings of an app.

use std::borrow::Cow;
use std::collections::BTreeMap;

use proto::app::App;
use proto::channel::ChannelName;
use proto::content::Content;
use proto::revocation::{self, RevokeRequest};
use proto::time::UnixTime;
use serde::Deserialize;
use serde_json::value::RawValue;

use super::backend_json::{FLAT, Name, REQUEST, normalize};
use super::codes::error;
use super::messages::{ChannelRequest, HistoryRequest, nullable};
use super::orders::Target;
use super::{ControlMessage, Refusal, Terms, convert, refusal};
use crate::access::{self, Bound, check_lowered};
use crate::access::{Authorization, Caller, CountMembers, Manage, ReadHistory, ReadMembers};

/// Most bytes of a request that goes to the connections of a user.
const ORDER_BYTES_MAX: usize = 64 * 1_024;

/// Most bytes of a command, without its data and without the channels of a broadcast.
const COMMAND_BYTES_MAX: usize = 1_024 * 1_024;
/// JSON can escape one byte as six.
const ESCAPED: usize = 6;

/// What a method asks for.
#[derive(Debug)]
pub enum Call {
    Publish(Message),
    Broadcast(Broadcast),
    /// A message for the connections of a user.
    Order(Message),
    /// Such a message that subscribes them to this channel, from its present position on.
    Subscribe(Message, Authorization<access::Publish>),
    /// One that unsubscribes them from it, at that position.
    Unsubscribe(Message, Authorization<access::Publish>),
    /// Changes the revocation state of the user with this channel.
    Revoke(Authorization<Manage>, RevocationRequest),
    Presence(Authorization<ReadMembers>),
    PresenceStats(Authorization<CountMembers>),
    History(Authorization<ReadHistory>, HistoryRequest),
    RemoveHistory(Authorization<Manage>),
    /// The occupied channels that match a pattern.
    Channels(String),
    Info,
}

/// What a method asks for about the revocation state of a user. Times are seconds since 1970.
#[derive(Debug, Clone, Copy)]
pub enum RevocationRequest {
    /// Revokes the tokens that were issued before this time. `None`: all that exist.
    Invalidate(Option<u64>),
    /// Blocks the user until this time.
    Block(u64),
    Unblock,
}

impl RevocationRequest {
    /// The change that it means now.
    ///
    /// # Errors
    /// The app or the limits do not allow it.
    pub fn check(self, app: &App, now: UnixTime) -> Result<revocation::Revocation, Refusal> {
        let (issued_before, block_s) = match self {
            Self::Invalidate(issued_before) => (issued_before, None),
            Self::Block(end) if end > now.secs() => (Some(0), Some(end - now.secs())),
            Self::Block(_) => {
                let most = revocation::SECS_MAX;
                let why = format_args!(
                    "expire_at: a block needs an end in the next {most} s (30 days), in seconds since 1970"
                );
                return Err(error::BAD_REQUEST.because(why).into());
            }
            Self::Unblock => (Some(0), Some(0)),
        };
        let request = RevokeRequest {
            issued_before,
            block_s,
        };
        request.check(app, now).map_err(|why| match why {
            revocation::Error::NotRevocable => error::NOT_AVAILABLE.because(why).into(),
            _ => error::BAD_REQUEST.because(why).into(),
        })
    }
}

/// A message for one channel.
#[derive(Debug)]
pub struct Message {
    pub authorization: Authorization<access::Publish>,
    pub content: Content,
    /// Empty: there is none.
    pub idempotency_key: String,
}

/// A message for many channels.
#[derive(Debug)]
pub struct Broadcast {
    /// The JSON of their names. A list of texts would need ten times the memory.
    channels: String,
    pub content: Content,
    idempotency_key: String,
}

impl Broadcast {
    /// The message for each channel.
    pub fn messages<'a>(
        &'a self,
        caller: Caller<'a>,
    ) -> impl Iterator<Item = Result<Message, Refusal>> + Send + 'a {
        elements(&self.channels).map(move |json| {
            let Name(name) = serde_json::from_str(json).unwrap_or_default();
            let authorization = caller.require(&refusal::channel(&name)?)?;
            Ok(Message {
                authorization,
                content: self.content.clone(),
                idempotency_key: self.idempotency_key.clone(),
            })
        })
    }
}

/// Why a request is not performed.
#[derive(Debug)]
pub enum Invalid {
    /// No method has the name.
    Method,
    /// The body is not the JSON of this method.
    Json(String),
    Refused(Refusal),
}

impl<E: Into<Refusal>> From<E> for Invalid {
    fn from(error: E) -> Self {
        Self::Refused(error.into())
    }
}

/// The commands of a batch.
#[derive(Debug, Default)]
pub struct Batch {
    /// The JSON of their list.
    list: String,
    /// Whether the backend needs no order between channels.
    pub is_parallel: bool,
}

impl Batch {
    /// Reads a batch, but not yet its commands.
    ///
    /// # Errors
    /// The body is no batch, or has too many publications for the app.
    pub fn parse(body: &str, app: &App) -> Result<Self, String> {
        #[derive(Deserialize)]
        struct Fields<'a> {
            #[serde(default, borrow)]
            commands: Option<&'a RawValue>,
            #[serde(default, borrow)]
            parallel: Option<&'a RawValue>,
        }
        let body = normalize(body, FLAT);
        let fields: Fields<'_> = serde_json::from_str(&body).map_err(|error| error.to_string())?;
        let list = fields.commands.map_or("[]", RawValue::get);
        if !list.starts_with('[') || elements(list).any(|command| !command.starts_with('{')) {
            return Err("commands: expected a list of objects".into());
        }
        let is_parallel = fields
            .parallel
            .is_some_and(|parallel| parallel.get() == "true");
        let batch = Self {
            list: list.into(),
            is_parallel,
        };
        let publishes = |(method, _): &(String, _)| method == "publish" || method == "broadcast";
        let events = || batch.commands().filter(publishes).count();
        check_lowered(app, Bound::BatchEvents, events).map_err(|rule| rule.to_string())?;
        Ok(batch)
    }

    /// The method and the parameters of each command.
    pub fn commands(&self) -> impl Iterator<Item = (String, &str)> + Send {
        elements(&self.list).map(|command| {
            let members: BTreeMap<String, &RawValue> =
                serde_json::from_str(command).unwrap_or_default();
            let (mut method, request) = members
                .into_iter()
                .find(|(_, json)| json.get().starts_with('{'))
                .map(|(name, json)| (name, json.get()))
                .unwrap_or_default();
            method.make_ascii_lowercase();
            (method, request)
        })
    }
}

/// The elements of a valid list in JSON, one after the other.
fn elements(list: &str) -> impl Iterator<Item = &str> + Send {
    let mut rest = list;
    std::iter::from_fn(move || {
        rest = rest.trim_ascii_start().strip_prefix(['[', ','])?;
        let mut values = serde_json::Deserializer::from_str(rest).into_iter::<&RawValue>();
        let element = values.next()?.ok()?;
        rest = &rest[values.byte_offset()..];
        Some(element.get())
    })
}

/// A command of the older route `/api`.
#[derive(Debug)]
pub struct Line {
    pub id: Option<u32>,
    /// In lower case.
    pub method: String,
    pub params: Option<Box<RawValue>>,
}

/// The methods by their numbers. Clients that are made from Protobuf leave out the zero.
const NUMBERED: &str = "publish broadcast unsubscribe disconnect presence presence_stats history \
                        history_remove channels info rpc subscribe refresh";

/// The commands of older clients, one in each line.
pub fn lines(body: &str) -> impl Iterator<Item = Result<Line, serde_json::Error>> + Send {
    #[derive(Deserialize)]
    #[serde(untagged, expecting = "method: expected a name or a number")]
    enum Method {
        Name(String),
        Number(usize),
    }
    fn first() -> Method {
        Method::Number(0)
    }
    #[derive(Deserialize)]
    struct Fields {
        id: Option<u32>,
        #[serde(default = "first")]
        method: Method,
        params: Option<Box<RawValue>>,
    }
    let line = |json: Result<&RawValue, _>| {
        let Fields { id, method, params } = serde_json::from_str(&normalize(json?.get(), FLAT))?;
        let method = match method {
            Method::Name(name) => name.to_ascii_lowercase(),
            Method::Number(at) => NUMBERED.split(' ').nth(at).unwrap_or_default().into(),
        };
        let id = id.filter(|id| *id > 0);
        Ok(Line { id, method, params })
    };
    serde_json::Deserializer::from_str(body)
        .into_iter()
        .map(line)
}

/// Reads the request of a method.
///
/// # Errors
/// It is not valid, or not available.
pub fn call(method: &str, body: &str, caller: Caller<'_>) -> Result<Call, Invalid> {
    if method == "broadcast" {
        return broadcast(&normalize(body, FLAT), caller.app).map(Call::Broadcast);
    }
    let body = &*normalized(body, caller.app)?;
    let channel = || Ok::<_, Invalid>(refusal::channel(&parse::<ChannelRequest>(body)?.channel)?);
    Ok(match method {
        "publish" => {
            let terms: Terms = parse(body)?;
            let content = convert::content(caller.app, terms.data(), &terms, None)?;
            let authorization = caller.require(&refusal::channel(&terms.channel)?)?;
            Call::Publish(Message {
                authorization,
                content,
                idempotency_key: terms.idempotency_key,
            })
        }
        "subscribe" | "unsubscribe" | "disconnect" | "refresh" => order(method, body, caller)?,
        "invalidate_user_tokens" | "block_user" | "unblock_user" => revoke(method, body, caller)?,
        "presence" => Call::Presence(caller.require(&channel()?)?),
        "presence_stats" => Call::PresenceStats(caller.require(&channel()?)?),
        "history" => Call::History(caller.require(&channel()?)?, parse(body)?),
        "history_remove" => {
            let channel = channel()?;
            caller.require::<ReadHistory>(&channel)?;
            Call::RemoveHistory(caller.require(&channel)?)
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
        // PHP writes its empty parameters as a list.
        "info" => Call::Info,
        _ => return Err(Invalid::Method),
    })
}

/// A command with its fields in lower case.
fn normalized<'a>(body: &'a str, app: &App) -> Result<Cow<'a, str>, Invalid> {
    let most = app.payload_bytes_max;
    if body.len() > most * ESCAPED + COMMAND_BYTES_MAX {
        let why = format!(
            "the command has {} bytes; this app allows {most} for its data (payload_bytes_max), and 1 MiB for the rest",
            body.len()
        );
        return Err(Refusal::too_large(why).into());
    }
    Ok(normalize(body, REQUEST))
}

fn broadcast(body: &str, app: &App) -> Result<Broadcast, Invalid> {
    #[derive(Deserialize)]
    struct Channels<'a> {
        #[serde(default, borrow)]
        channels: Option<&'a RawValue>,
    }
    let channels = parse::<Channels<'_>>(body)?
        .channels
        .map_or(&body[..0], RawValue::get);
    if !channels.is_empty()
        && (!channels.starts_with('[')
            || elements(channels).any(|name| !name.starts_with('"') && name != "null"))
    {
        return Err(Invalid::Json("channels: expected a list of names".into()));
    }
    let at = channels.as_ptr().addr() - body.as_ptr().addr();
    let with_list = |list: &str| [&body[..at], list, &body[at + channels.len()..]].concat();
    let rest = with_list(if channels.is_empty() { "" } else { "[]" });
    let terms: Terms = parse(&normalized(&rest, app)?).map_err(|invalid| {
        // The error has a line and a column, which the names have to be counted in.
        let blank = |(at, byte)| match byte {
            b'\n' => '\n',
            _ if at == 0 || at + 1 == channels.len() => char::from(byte),
            _ => ' ',
        };
        let blanks = String::from_iter(channels.bytes().enumerate().map(blank));
        parse::<Terms>(&with_list(&blanks)).err().unwrap_or(invalid)
    })?;
    let content = convert::content(app, terms.data(), &terms, None)?;
    if elements(channels).next().is_none() {
        return Err(error::BAD_REQUEST
            .because("channels: name at least one")
            .into());
    }
    check_lowered(app, Bound::EventChannels, || elements(channels).count())?;
    Ok(Broadcast {
        channels: channels.into(),
        content,
        idempotency_key: terms.idempotency_key,
    })
}

fn order(method: &str, body: &str, caller: Caller<'_>) -> Result<Call, Invalid> {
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
            let has_channel =
                method == "subscribe" || method == "unsubscribe" && !terms.channel.is_empty();
            let channel = has_channel
                .then(|| refusal::channel(&terms.channel))
                .transpose()?;
            let channel = channel
                .map(|channel| caller.require(&channel))
                .transpose()?;
            let (authorization, content) = (
                caller.require::<Manage>(&user)?.into(),
                ControlMessage::Api(method, body).content(),
            );
            let order = Message {
                authorization,
                content,
                idempotency_key: String::new(),
            };
            return Ok(match channel {
                Some(channel) if method == "subscribe" => Call::Subscribe(order, channel),
                Some(channel) => Call::Unsubscribe(order, channel),
                None => Call::Order(order),
            });
        }
    };
    Err(error::BAD_REQUEST.because(why).into())
}

fn revoke(method: &str, body: &str, caller: Caller<'_>) -> Result<Call, Invalid> {
    #[derive(Default, Deserialize)]
    #[serde(default)]
    struct Fields {
        #[serde(deserialize_with = "nullable")]
        user: String,
        #[serde(deserialize_with = "nullable")]
        channel: String,
        #[serde(deserialize_with = "revocation::seconds")]
        issued_before: Option<u64>,
        #[serde(deserialize_with = "revocation::seconds")]
        expire_at: Option<u64>,
    }
    let fields: Fields = parse(body)?;
    let user = ChannelName::of_user(&fields.user)
        .map_err(|why| error::BAD_REQUEST.because(format_args!("user: {why}")))?;
    let request = match method {
        _ if !fields.channel.is_empty() => {
            let why = "channel: tokens are revoked for all channels of a user; omit it, and issue new tokens without this channel";
            return Err(error::BAD_REQUEST.because(why).into());
        }
        "block_user" => RevocationRequest::Block(fields.expire_at.unwrap_or_default()),
        "unblock_user" => RevocationRequest::Unblock,
        // Clients that are made from Protobuf write a zero for a field that is not set.
        _ => RevocationRequest::Invalidate(fields.issued_before.filter(|at| *at > 0)),
    };
    Ok(Call::Revoke(caller.require(&user)?, request))
}

fn parse<'a, T: Deserialize<'a>>(body: &'a str) -> Result<T, Invalid> {
    if !body.trim_ascii_start().starts_with('{') {
        return Err(Invalid::Json("expected an object".into()));
    }
    serde_json::from_str(body).map_err(|error| Invalid::Json(error.to_string()))
}
