//! What each parser must do with any bytes. Property tests and `scripts/fuzz` share these checks.

mod centrifuge;
mod driver;
mod tokens;

use std::collections::BTreeMap;
use std::sync::Arc;

use config_core::import::files::{File, Sources};
use config_core::import::{Server, dotenv};
use config_core::values;
use gateway_core::history::{self, Rewind};
use gateway_core::protocol::mastodon::Viewer;
use gateway_core::protocol::mastodon::request::Parameters;
use gateway_core::protocol::mastodon::session::{Opening, session};
use gateway_core::protocol::mastodon::status::Status;
use gateway_core::protocol::pusher::{self, auth, event, member, surrogates};
use gateway_core::protocol::sse;
use gateway_core::token;
use gateway_core::websocket::{Event, Inflater, MESSAGE_BYTES_MAX, Negotiation, WebSocket};

use proto::app::App;
use proto::codec;
use proto::format::Format;
use proto::mastodon::Envelope;
use proto::message::PAGE_MESSAGES_MAX;
use proto::position::Position;
use proto::time::UnixTime;
use serde_json::Value;

use driver::Driver;

const NOW: UnixTime = UnixTime(1_000_000);

pub(crate) struct Parser {
    pub(crate) check: fn(&[u8]),
    /// Valid inputs, and inputs that have shown a fault.
    pub(crate) samples: Vec<Vec<u8>>,
}

pub(crate) fn all() -> BTreeMap<&'static str, Parser> {
    let parser = |check, samples: &[&str]| Parser {
        check,
        samples: samples
            .iter()
            .map(|sample| sample.as_bytes().into())
            .collect(),
    };
    let binary = |check, samples: &[&[u8]]| Parser {
        check,
        samples: samples.iter().map(|sample| sample.to_vec()).collect(),
    };
    let golden = include_str!("../../../../proto/src/codec/tests.rs").split('"');
    let samples = golden.filter_map(|text| hex::decode(text).ok()).collect();
    BTreeMap::from([
        (
            "codec",
            Parser {
                check: wire,
                samples,
            },
        ),
        ("pusher", parser(frames, FRAMES)),
        ("cursors", parser(cursors, CURSORS)),
        ("signatures", parser(signatures, QUERIES)),
        ("mastodon", parser(envelopes, ENVELOPES)),
        ("values", parser(settings, SETTINGS)),
        ("deflate", binary(compression, COMPRESSED)),
        ("history", parser(pages, PAGES)),
        ("tokens", parser(tokens::tokens, tokens::TOKENS)),
        ("key-sets", parser(tokens::key_sets, tokens::KEY_SETS)),
        ("patterns", parser(tokens::patterns, tokens::PATTERNS)),
        (
            "centrifuge-json",
            parser(centrifuge::json, centrifuge::JSON),
        ),
        (
            "centrifuge-protobuf",
            binary(centrifuge::protobuf, centrifuge::PROTOBUF),
        ),
        (
            "centrifuge-frames",
            parser(centrifuge::frames, centrifuge::FRAMES),
        ),
        (
            "centrifuge-filters",
            parser(centrifuge::filters, centrifuge::FILTERS),
        ),
        (
            "centrifuge-api",
            parser(centrifuge::bodies, centrifuge::BODIES),
        ),
    ])
}

fn app() -> App {
    App::new("1".parse().unwrap(), "key", "secret")
}

fn wire(bytes: &[u8]) {
    if let Ok(message) = codec::decode(bytes) {
        let encoded = codec::encode(Format::LATEST, proto::id::ClusterUuid(1), &message);
        assert_eq!(
            codec::encode(
                Format::LATEST,
                proto::id::ClusterUuid(1),
                &codec::decode(&encoded).unwrap()
            ),
            encoded
        );
    }
    if let Ok(entry) = codec::decode_entry(bytes) {
        assert_eq!(
            codec::decode_entry(&codec::encode_entry(&entry)).unwrap(),
            entry
        );
    }
}

const FRAMES: &[&str] = &[
    r#"{"event":"pusher:subscribe","data":{"channel":"presence-a","auth":"k:00","channel_data":"{}"}}"#,
    r#"{"event":"pusher:signin","data":"{\"auth\":\"k:00\",\"user_data\":\"{}\"}"}"#,
    r#"{"event":"pusher:subscribe","data":{"channel":"a","rewind":"5m","recover":"00000000000000ab-7"}}"#,
    r#"{"event":"dunlin:token","data":{"token":"a.b.c"}}"#,
    r#"{"event":"client-a","channel":"private-a","data":[1,"\ud83d"]}"#,
    r#"{"name":"e","channels":["a","b"],"data":"x","socket_id":"1.2","info":"user_count"}"#,
    r#"{"batch":[{"name":"e","channel":"a","data":"\ud83d\ude00"}]}"#,
    r#"{"user_id":1.5,"user_info":{"a":null}}"#,
    r#""a\ud83d\ude00\udc00é""#,
    "\"\u{fdd0}\u{fdd0}\u{fdd0}\u{fdd0}\"",
];

fn frames(bytes: &[u8]) {
    let (text, app) = (String::from_utf8_lossy(bytes), app());
    let _ = (pusher::decode(&text), member::parse(&text));
    let batch = event::parse_batch(bytes, &app).unwrap_or_default();
    for event in batch
        .into_iter()
        .map(|item| item.event)
        .chain(event::parse(bytes, &app))
    {
        assert!(!event.channels.is_empty() && !event.name.is_empty());
    }
    let read = surrogates::read(&text);
    if let Ok(expected) = serde_json::from_str::<String>(&text) {
        assert_eq!(proto::surrogates::replaced(&read.unwrap()), expected);
    }
}

const CURSORS: &[&str] = &[
    "00000000000000ab-20",
    "-,ffffffffffffffff-0,-",
    "a\r\nid: 1\r\rb\n",
];

fn cursors(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    let channels = text.split(',').count().min(sse::CHANNELS_MAX);
    if let Ok(cursor) = sse::cursor(&text, channels) {
        assert_eq!(
            sse::cursor(&sse::tail(&cursor)["id: ".len()..], channels),
            Ok(cursor)
        );
    }
    // No text can end its block, or set a cursor.
    for line in sse::body(&text, &text).split_terminator(['\r', '\n']) {
        assert!(
            line.starts_with("event") || line.starts_with("data"),
            "{line:?}"
        );
    }
}

const PAGES: &[&str] = &[
    "before=00000000000000ab-20&limit=100",
    "after=start&limit=%31",
    "ffffffffffffffff-18446744073709551615",
    "100",
    "1193046h",
];

fn pages(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    if let Ok(position) = text.parse::<Position>() {
        assert_eq!(position.to_string().parse().ok(), Some(position));
    }
    if let Ok(rewind) = text.parse::<Rewind>() {
        assert_eq!(rewind.to_string().parse(), Ok(rewind));
        let read = rewind.read(app().channel("a".parse().unwrap()));
        assert!((1..=PAGE_MESSAGES_MAX).contains(&read.limit));
    }
    if let Ok((_, limit)) = history::parse_query(&text) {
        assert!(limit <= PAGE_MESSAGES_MAX);
    }
}

const QUERIES: &[&str] = &[
    "auth_key=key&auth_timestamp=1&auth_version=1.0&body_md5=00&auth_signature=00",
    "Info=user_count%2C+x&filter_by_prefix=%ff&&=",
    "eyJhbGciOiJIUzI1NiJ9.eyJleHAiOjl9.AAAA",
    "key:00",
];

fn signatures(bytes: &[u8]) {
    let (text, app) = (String::from_utf8_lossy(bytes), app());
    let request = |path, query| auth::Request {
        method: "POST",
        path,
        query,
    };
    assert!(auth::verify_request(&app, request("/a", &text), NOW).is_err());
    assert!(token::verify(&app, &|_| None, &text, NOW).is_err());
    let (connection, channel) = ("1.2".parse().unwrap(), "private-a".parse().unwrap());
    assert!(auth::verify_channel(&app, connection, &channel, None, Some(&text)).is_err());

    let query = auth::sign_request("key", &app.secret, request("/a", &text), b"body", NOW);
    assert!(auth::verify_request(&app, request("/b", &query), NOW).is_err());
    let is_reserved = |name: String| name.starts_with("auth_") || name == "body_md5";
    if !form_urlencoded::parse(bytes).any(|(name, _)| is_reserved(name.to_lowercase())) {
        let signed = auth::verify_request(&app, request("/a", &query), NOW).unwrap();
        assert!(signed.check_body(b"body").is_ok() && signed.check_body(b"other").is_err());
    }
}

const ENVELOPES: &[&str] = &[
    r#"{"event":"update","payload":{"content":"\u003cp>é","account":{"id":"1","acct":"a@b"},"mentions":[{"id":2}]}}"#,
    r#"{"event":"delete", "payload": [1.50, -0, 1e30, true, "\ud83d"]}"#,
    r#"{"type":"subscribe","stream":"hashtag","tag":"Ça"}"#,
    "stream=list&list=7&list=8",
];

fn envelopes(bytes: &[u8]) {
    if let Ok(message) = Envelope::parse(bytes) {
        let _ = Status::parse(&message.payload);
        assert!(!message.payload.contains(['\r', '\n']));
        let again = format!(r#"{{"event":"e","payload":{}}}"#, message.payload);
        assert_eq!(
            Envelope::parse(again.as_bytes()).unwrap().payload,
            message.payload
        );
    }
    let viewer = Viewer {
        id: 1,
        account: 2,
        scopes: "read".into(),
        languages: None,
        views_feeds: true,
    };
    let text = String::from_utf8_lossy(bytes);
    let opening = Opening::websocket(Arc::new(viewer), &Parameters::of_query(&text));
    let app = App::new(proto::mastodon::app(), "", "");
    Driver::open(app, session(opening), |_| None).send(text.as_bytes());
}

const COMPRESSED: &[&[u8]] = &[
    b"\xc1\x87\0\0\0\0\xf2\x48\xcd\xc9\xc9\x07\0\x81\x81\x01\x02\x03\x04a\x88\x80\0\0\0\0",
    b"\x41\x83\0\0\0\0\xf3\x48\xcd\x89\x80\0\0\0\0\x80\x85\0\0\0\0\xc9\xc9\x07\0\0",
    b"\xc2\xfe\0\x0b\0\0\0\0\0\x05\0\xfa\xffHello\0",
    // A block with its own codes, which inflates to the largest message.
    b"\xc1\xcf\0\0\0\0\xec\xc1\x01\x01\0\0\0\x80\x90\xdb\xcd\xef\x08\x0a\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\x6a\0",
    b"permessage-deflate; server_max_window_bits=\"15\"; client_max_window_bits, x Version/15.4",
];

fn compression(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    if let Negotiation::Accepted(response) = Negotiation::of([&*text], &text) {
        assert!(text.contains("permessage-deflate"));
        assert!(!response.contains("bits") || text.contains("server_max_window_bits"));
    }
    // The result does not depend on how the network divides the bytes.
    let read = |packet: usize| {
        let (mut socket, mut events, mut output) = (WebSocket::new(true), Vec::new(), Vec::new());
        for packet in bytes.chunks(packet) {
            let result = socket.feed(packet, &mut output, |event| events.push(event));
            if result.is_err() || events.contains(&Event::Closed) {
                return (events, output, result);
            }
        }
        (events, output, Ok(()))
    };
    let whole = read(usize::MAX);
    assert_eq!(read(1), whole);
    let mut inflater = Inflater::default();
    for event in whole.0 {
        if let Event::Compressed(message) = event {
            let inflated = inflater.inflate(message.clone());
            // Nor does it depend on the message before.
            assert_eq!(inflater.inflate(message), inflated);
            assert!(inflated.map_or(0, |inflated| inflated.message.bytes()) <= MESSAGE_BYTES_MAX);
        }
    }
}

const SETTINGS: &[&str] = &[
    "1m 30s",
    "\u{feff}'1_000.5 KiB'\r\n",
    "1.5_0m",
    "export SOKETI_PORT=\"${A:-6001}\" # port\n  - REVERB_APP_ID=1\nENV SOKETI_DEFAULT_APP_KEY k",
    r#"{"port":6001,"appManager.array.apps":[{"id":1,"key":"k","secret":"s","webhooks":[{"url":"http://a"}]}]}"#,
];

fn settings(bytes: &[u8]) {
    let _ = proto::text::decode(bytes);
    let text = String::from_utf8_lossy(bytes);
    let value = values::clean(&text);
    for parse in [values::count::<u64>, values::seconds, values::bytes] {
        if let Ok(number) = parse(value) {
            assert_eq!(parse(&value.replace('_', "")), Ok(number));
            assert_eq!(parse(&number.to_string()), Ok(number));
        }
    }
    let variables = dotenv::read(&text);
    let file: Value = serde_json::from_str(&text).unwrap_or_default();
    for server in [Server::Soketi, Server::Sockudo, Server::Reverb] {
        let _ = server.import(&file, &variables);
    }
    let names = [
        ".env",
        "a.yml",
        "a.sh",
        "a.service",
        "Dockerfile",
        "a.toml",
        "a.conf",
    ];
    let files = vec![File {
        path: names[bytes.len() % names.len()].into(),
        text: text.into(),
    }];
    let server = [Server::Soketi, Server::Sockudo, Server::Reverb][bytes.len() % 3];
    let _ = server.import_files(
        &Sources {
            files,
            ..Sources::default()
        },
        &|_| Ok(None),
    );
}
