//! The messages of the protocol. Each has one definition for JSON and for Protobuf.

use std::collections::BTreeMap;

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::value::RawValue;

/// Defines messages whose fields are `NUMBER name: kind,`. JSON leaves out empty values, unless
/// their kind begins with `always`, and reads `null` as one.
macro_rules! messages {
    ($($(#[$doc:meta])* $name:ident { $($fields:tt)* })*) => {
        $(messages!(@ [$(#[$doc])* $name] [] $($fields)*);)*
    };
    (@ [$(#[$doc:meta])* $name:ident] [$($done:tt)*]) => {
        $(#[$doc])*
        #[derive(Clone, PartialEq, prost::Message, Serialize, Deserialize)]
        #[serde(default)]
        pub struct $name { $($done)* }
    };
    (@ $head:tt [$($done:tt)*] $tag:tt $field:ident: raw, $($rest:tt)*) => {
        messages!(@ $head [$($done)*
            #[prost(bytes = "bytes", tag = $tag)]
            #[serde(with = "raw", skip_serializing_if = "is_empty")]
            pub $field: Bytes,
        ] $($rest)*);
    };
    (@ $head:tt [$($done:tt)*] $tag:tt $field:ident: always ($($prost:tt)*) $type:ty, $($rest:tt)*) => {
        messages!(@ $head [$($done)*
            #[prost($($prost)*, tag = $tag)]
            #[serde(deserialize_with = "nullable")]
            pub $field: $type,
        ] $($rest)*);
    };
    (@ $head:tt [$($done:tt)*] $tag:tt $field:ident: always entries $type:ident, $($rest:tt)*) => {
        messages!(@ $head [$($done)*
            #[prost(message, repeated, tag = $tag)]
            #[serde(with = "entries")]
            pub $field: Vec<$type>,
        ] $($rest)*);
    };
    (@ $head:tt [$($done:tt)*] $tag:tt $field:ident: entries $type:ident, $($rest:tt)*) => {
        messages!(@ $head [$($done)*
            #[prost(message, repeated, tag = $tag)]
            #[serde(with = "entries", skip_serializing_if = "is_empty")]
            pub $field: Vec<$type>,
        ] $($rest)*);
    };
    (@ $head:tt [$($done:tt)*] $tag:tt $field:ident: ($($prost:tt)*) $type:ty, $($rest:tt)*) => {
        messages!(@ $head [$($done)*
            #[prost($($prost)*, tag = $tag)]
            #[serde(deserialize_with = "nullable", skip_serializing_if = "is_empty")]
            pub $field: $type,
        ] $($rest)*);
    };
    (@ $head:tt $done:tt $tag:tt $field:ident: string, $($rest:tt)*) => {
        messages!(@ $head $done $tag $field: (string) String, $($rest)*);
    };
    (@ $head:tt $done:tt $tag:tt $field:ident: bool, $($rest:tt)*) => {
        messages!(@ $head $done $tag $field: (bool) bool, $($rest)*);
    };
    (@ $head:tt $done:tt $tag:tt $field:ident: u32, $($rest:tt)*) => {
        messages!(@ $head $done $tag $field: (uint32) u32, $($rest)*);
    };
    (@ $head:tt $done:tt $tag:tt $field:ident: u64, $($rest:tt)*) => {
        messages!(@ $head $done $tag $field: (uint64) u64, $($rest)*);
    };
    (@ $head:tt $done:tt $tag:tt $field:ident: [$type:ident], $($rest:tt)*) => {
        messages!(@ $head $done $tag $field: (message, repeated) Vec<$type>, $($rest)*);
    };
    (@ $head:tt $done:tt $tag:tt $field:ident: {string}, $($rest:tt)*) => {
        messages!(@ $head $done $tag $field: (btree_map = "string, \
            string") BTreeMap<String, String>, $($rest)*);
    };
    (@ $head:tt $done:tt $tag:tt $field:ident: {$type:ident}, $($rest:tt)*) => {
        messages!(@ $head $done $tag $field: (btree_map = "string, \
            message") BTreeMap<String, $type>, $($rest)*);
    };
    (@ $head:tt $done:tt $tag:tt $field:ident: $type:ident, $($rest:tt)*) => {
        messages!(@ $head $done $tag $field: (message, optional) Option<$type>, $($rest)*);
    };
}

messages! {
    /// What a client sends: an id and one request. Without both, it is a pong.
    Command {
        1 id: u32,
        4 connect: ConnectRequest,
        5 subscribe: SubscribeRequest,
        6 unsubscribe: ChannelRequest,
        7 publish: PublishRequest,
        8 presence: ChannelRequest,
        9 presence_stats: ChannelRequest,
        10 history: HistoryRequest,
        11 ping: Empty,
        12 send: Empty,
        13 rpc: RpcRequest,
        14 refresh: RefreshRequest,
        15 sub_refresh: SubRefreshRequest,
    }
    /// What the server sends: the answer to a command, or a push. Without both, it is a ping.
    Reply {
        1 id: u32,
        2 error: Error,
        4 push: Push,
        5 connect: ConnectResult,
        6 subscribe: SubscribeResult,
        7 unsubscribe: Empty,
        8 publish: Empty,
        9 presence: PresenceResult,
        10 presence_stats: PresenceStatsResult,
        11 history: HistoryResult,
        13 rpc: RpcResult,
        14 refresh: RefreshResult,
        15 sub_refresh: Lifetime,
    }
    Push {
        2 channel: string,
        4 r#pub: Publication,
        5 join: Membership,
        6 leave: Membership,
        7 unsubscribe: UnsubscribePush,
        9 subscribe: SubscribePush,
        10 connect: ConnectResult,
        11 disconnect: Disconnect,
        12 refresh: Lifetime,
    }
    Empty {}
    Error { 1 code: u32, 2 message: string, 3 temporary: bool, }
    Disconnect { 1 code: u32, 2 reason: string, }
    ConnectRequest {
        1 token: string,
        2 data: raw,
        3 subs: {SubscribeRequest},
        4 name: string,
        5 version: string,
        6 headers: {string},
    }
    ConnectResult {
        1 client: string,
        2 version: string,
        3 expires: bool,
        4 ttl: u32,
        5 data: raw,
        6 subs: entries SubscriptionEntry,
        7 ping: u32,
        8 pong: bool,
        9 session: string,
        10 node: string,
        11 time: u64,
    }
    SubscribeRequest {
        1 channel: string,
        2 token: string,
        3 recover: bool,
        6 epoch: string,
        7 offset: u64,
        8 data: raw,
        9 positioned: bool,
        10 recoverable: bool,
        11 join_leave: bool,
        13 tf: FilterNode,
        14 flag: (int64) i64,
        15 r#type: (int32) i32,
    }
    SubscribeResult {
        1 expires: bool,
        2 ttl: u32,
        3 recoverable: bool,
        6 epoch: string,
        7 publications: [Publication],
        8 recovered: bool,
        9 offset: u64,
        10 positioned: bool,
        11 data: raw,
        12 was_recovering: bool,
    }
    SubscribePush { 1 recoverable: bool, 4 epoch: string, 5 offset: u64, 6 positioned: bool, 7 data: raw, }
    UnsubscribePush { 2 code: u32, 3 reason: string, }
    ChannelRequest { 1 channel: string, }
    PublishRequest { 1 channel: string, 2 data: raw, 3 r#type: (int32) i32, }
    PresenceResult { 1 presence: always entries PresenceEntry, }
    PresenceStatsResult { 1 num_clients: always (uint32) u32, 2 num_users: always (uint32) u32, }
    HistoryRequest { 1 channel: string, 7 limit: (int32) i32, 8 since: StreamPosition, 9 reverse: bool, }
    HistoryResult {
        1 publications: always (message, repeated) Vec<Publication>,
        2 epoch: always (string) String,
        3 offset: always (uint64) u64,
    }
    RpcRequest { 1 data: raw, 2 method: string, }
    RpcResult { 1 data: raw, }
    RefreshRequest { 1 token: string, }
    RefreshResult { 3 expires: bool, 4 ttl: u32, }
    SubRefreshRequest { 1 channel: string, 2 token: string, }
    Lifetime { 1 expires: bool, 2 ttl: u32, }
    Publication { 4 data: raw, 5 info: ClientInfo, 6 offset: u64, 7 tags: entries Tag, 16 version: u64, }
    Membership { 1 info: ClientInfo, }
    ClientInfo { 1 user: always (string) String, 2 client: always (string) String, 3 conn_info: raw, 4 chan_info: raw, }
    StreamPosition { 1 offset: u64, 2 epoch: string, }
    FilterNode {
        1 op: string,
        2 key: string,
        3 cmp: string,
        4 val: string,
        5 vals: (string, repeated) Vec<String>,
        6 nodes: [FilterNode],
    }
    /// Commands of a client whose transport only receives. In JSON, `data` is a string.
    EmulationRequest { 1 node: string, 2 session: string, 3 data: raw, }
}

/// Defines the entries of the maps that clients receive. A map of prost leaves out empty values, and
/// centrifuge-js reads such an entry as `null`.
macro_rules! entries {
    ($($name:ident: $prost:ident $type:ty;)*) => {$(
        #[derive(Clone, PartialEq, prost::Message)]
        pub struct $name {
            #[prost(string, required, tag = 1)]
            pub key: String,
            #[prost($prost, required, tag = 2)]
            pub value: $type,
        }

        impl entries::Entry for $name {
            type Value = $type;

            fn new(key: String, value: $type) -> Self {
                Self { key, value }
            }

            fn parts(&self) -> (&str, &$type) {
                (&self.key, &self.value)
            }
        }
    )*};
}

entries! {
    SubscriptionEntry: message SubscribeResult;
    PresenceEntry: message ClientInfo;
    Tag: string String;
}

impl From<ClientInfo> for PresenceEntry {
    fn from(value: ClientInfo) -> Self {
        let key = value.client.clone();
        Self { key, value }
    }
}

impl From<Push> for Reply {
    fn from(push: Push) -> Self {
        Self {
            push: Some(push),
            ..Self::default()
        }
    }
}

fn is_empty<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Reads `null` as the empty value.
pub(super) fn nullable<'de, D, T>(deserializer: D) -> Result<T, D::Error>
where
    D: Deserializer<'de>,
    T: Default + Deserialize<'de>,
{
    Option::deserialize(deserializer).map(Option::unwrap_or_default)
}

/// Entries that are an object in JSON.
mod entries {
    use serde::de::DeserializeOwned;

    use super::{BTreeMap, Deserializer, Serialize, Serializer, nullable};

    pub(super) trait Entry {
        type Value: Serialize + DeserializeOwned;

        fn new(key: String, value: Self::Value) -> Self;

        fn parts(&self) -> (&str, &Self::Value);
    }

    pub(super) fn serialize<E: Entry, S: Serializer>(all: &[E], to: S) -> Result<S::Ok, S::Error> {
        to.collect_map(all.iter().map(E::parts))
    }

    pub(super) fn deserialize<'de, E: Entry, D: Deserializer<'de>>(
        from: D,
    ) -> Result<Vec<E>, D::Error> {
        let map: BTreeMap<String, E::Value> = nullable(from)?;
        let entries = map.into_iter().map(|(key, value)| E::new(key, value));
        Ok(entries.collect())
    }
}

/// Bytes that are a JSON value within JSON. Other bytes become a string in base64.
pub(super) mod raw {
    use super::{
        BASE64_STANDARD, Bytes, Deserialize, Deserializer, Engine, RawValue, Serialize, Serializer,
    };

    pub(crate) fn serialize<S: Serializer>(bytes: &Bytes, to: S) -> Result<S::Ok, S::Error> {
        match serde_json::from_slice::<&RawValue>(bytes) {
            Ok(json) => json.serialize(to),
            Err(_) => to.serialize_str(&BASE64_STANDARD.encode(bytes)),
        }
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Bytes, D::Error> {
        let json: Box<str> = Box::<RawValue>::deserialize(from)?.into();
        Ok(String::from(json).into())
    }
}
