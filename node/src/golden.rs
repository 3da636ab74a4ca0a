//! The bytes of formats 2 to 4: every kind of message and stored value, with its optional fields set.
//!
//! Each file in the folder `golden` has the values of one type. A line of JSON names the fields of
//! a value, and the next line has its bytes. The values are arbitrary; they differ so that a change
//! in the order of fields shows. The tests of `proto` and `node_core` fix the shorter forms of
//! format 1, and the bytes around these values.
//!
//! Released bytes never change. To add a value, add its JSON and run with `UPDATE_EXPECT=1`.

use std::fmt::{Debug, Write};

use expect_test::{expect, expect_file};
use foca::{Codec, PostcardCodec};
use proto::{inspection, message};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::core::cluster::gossip::{GossipId, NodeReport};
use crate::core::cluster::{Command, destinations::Destinations};
use crate::core::disk::format::end::{End, EndMark};
use crate::core::serving::pairs;
use crate::core::shard::record::Record;
use crate::core::{feed, wire::unpack};
use crate::peers::wire;

/// Checks that the values of a file are encoded to their bytes, and decoded from them.
pub(crate) fn check<T: Serialize + DeserializeOwned + Debug>(name: &str) {
    check_encoder(name, |value: &T| {
        let bytes = rmp_serde::to_vec(value).unwrap();
        let decoded: T = unpack(&bytes).unwrap();
        assert_eq!(format!("{decoded:?}"), format!("{value:?}"));
        bytes
    });
}

fn check_encoder<T: DeserializeOwned>(name: &str, encode: impl Fn(&T) -> Vec<u8>) {
    let file = expect_file![format!("{}/golden/{name}.txt", env!("CARGO_MANIFEST_DIR"))];
    let (text, mut actual, mut missing) = (file.data(), String::new(), variants::<T>());
    for json in text.lines().filter(|line| line.starts_with(['{', '"'])) {
        let value = serde_json::from_str(json).unwrap_or_else(|error| panic!("{json}: {error}"));
        writeln!(actual, "{json}\n{}", hex::encode(encode(&value))).unwrap();
        missing.retain(|variant| json.split('"').nth(1) != Some(variant));
    }
    assert!(!actual.is_empty(), "{name} has no value");
    assert!(missing.is_empty(), "{name} has no value for {missing:?}");
    file.assert_eq(&actual);
}

/// The variants of an enum, which `serde` lists when it meets an unknown one. Empty for a struct.
fn variants<T: DeserializeOwned>() -> Vec<String> {
    let error = serde_json::from_str::<T>("\"?\"")
        .err()
        .unwrap()
        .to_string();
    error
        .split('`')
        .skip(3)
        .step_by(2)
        .map(Into::into)
        .collect()
}

#[test]
fn variants_of_an_enum_are_found() {
    assert_eq!(variants::<message::Since>(), ["now", "delivered", "cursor"]);
}

#[test]
fn messages_between_gateways_and_nodes_keep_their_bytes() {
    check::<message::Message>("message");
    check::<message::Request>("request");
    check::<message::Reply>("reply");
    check::<message::Refusal>("refusal");
    check::<message::QueryKind>("query");
    check::<message::QueryAnswer>("query-answer");
    check::<message::Entry>("link-entry");
    check::<inspection::Question>("question");
    check::<inspection::Answer>("answer");
}

#[test]
fn messages_between_nodes_keep_their_bytes() {
    check::<wire::Greeting>("greeting");
    check::<wire::Call>("call");
    check::<wire::Reply>("call-reply");
    check_encoder("beat", wire::Beat::encode);
    check::<pairs::Batch>("batch");
    check::<pairs::Ack>("echo");
    check::<feed::Notice>("redis-notice");
}

#[test]
fn gossip_keeps_its_bytes() {
    check::<NodeReport>("gossip-report");
    check_encoder("gossip-header", |header: &foca::Header<GossipId>| {
        let mut bytes = Vec::new();
        PostcardCodec.encode_header(header, &mut bytes).unwrap();
        bytes
    });
    check_encoder("gossip-member", |member: &foca::Member<GossipId>| {
        let mut bytes = Vec::new();
        PostcardCodec.encode_member(member, &mut bytes).unwrap();
        bytes
    });
}

#[test]
fn stored_values_keep_their_bytes() {
    check::<proto::publication::Publication>("publication");
    check::<Record>("record");
    check::<Command>("command");
    check::<Destinations>("destinations");
    check::<proto::catalog::Catalog>("catalog");
}

#[test]
fn the_end_of_the_log_keeps_its_bytes() {
    let mark = EndMark {
        end: End {
            segment: 2,
            length: 100,
        },
        has_lost_end: true,
    };
    expect!["020000000000000064000000000000000100000000000000826813021fbd61ab"]
        .assert_eq(&hex::encode(mark.encode()));
}
