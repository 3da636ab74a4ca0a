//! The Centrifuge protocol through whole sessions: commands, tag filters, and the server API.

use std::sync::Arc;
use std::time::Duration;

use gateway_core::access::{Caller, Principal};
use gateway_core::protocol::centrifuge::api::{self, Call};
use gateway_core::protocol::centrifuge::messages::EmulationRequest;
use gateway_core::protocol::centrifuge::questions::{self, Answer, Ask, Failure, Found, Question};
use gateway_core::protocol::centrifuge::{Form, Opening, session};
use gateway_core::protocol::{Frame, Opaque, Transport};
use gateway_core::token;
use proto::app::App;
use proto::app::centrifuge::{Anonymous, Options, Right, Settings, TokenKeys};
use proto::app::issuer::Key;
use proto::content::Content;
use serde_json::value::RawValue;
use serde_json::{Value, json};

use super::NOW;
use super::driver::{Driver, POSITION};

/// A token is written as its claims; the shell signs them.
pub(super) const JSON: &[&str] = &[
    r#"{"id":1,"connect":{}} {"id":2,"subscribe":{"channel":"a","join_leave":true}} {"id":3,"publish":{"channel":"a","data":["\ud83d"]}} {"id":4,"presence":{"channel":"a"}}"#,
    r#"{"id":1,"connect":{"token":"{\"sub\":\"u\",\"exp\":9,\"channels\":[\"a\"],\"b64info\":\"/w==\"}","subs":{"a":{"recover":true,"offset":1,"epoch":"0000000000000001"}}}} {"id":2,"refresh":{"token":"{\"sub\":\"u\",\"exp\":1e30,\"channels\":[\"a\"]}"}}"#,
    r#"{"id":1,"connect":{}} {"id":2,"subscribe":{"channel":"a","token":"{\"channel\":\"a\",\"exp\":3}"}} {"id":3,"sub_refresh":{"channel":"a","token":"{\"channel\":\"a\",\"exp\":4}"}}"#,
    r#"{"id":1,"connect":{}} {"id":2,"subscribe":{"channel":"a","recover":true,"offset":18446744073709551615}} {"id":3,"history":{"channel":"a","limit":-1,"since":{"offset":1}}} {"id":4,"subscribe":{"channel":"c:é","recover":true}} {"id":5,"unsubscribe":{"channel":"c:é"}} {"id":6,"rpc":{"method":"m"}}"#,
];

/// Each line is a command: connect, subscribe with a filter or a position, publish, history.
pub(super) const PROTOBUF: &[&[u8]] = &[
    b"\x04\x08\x01\x22\x00\
      \x10\x08\x02\x2a\x0c\x0a\x01a\x6a\x07\x12\x01n\x1a\x02ex\
      \x0b\x08\x03\x3a\x07\x0a\x01a\x12\x02\xff\x00",
    b"\x11\x08\x01\x22\x0d\x0a\x0b{\"sub\":\"u\"}\
      \x0b\x08\x02\x2a\x07\x0a\x01a\x18\x01\x38\x01\
      \x09\x08\x03\x52\x05\x0a\x01a\x38\x05",
];

/// Commands that follow a connect. In the first, a length ends inside a character.
pub(super) const FRAMES: &[&str] = &[
    "\x0a\x08\x02\x3a\x06\x0a\x01a\x12\x01é\x07\x08\x03\x42\x03\x0a\x01a",
    "\x0b\x08\x02\x2a\x07\x0a\x01a\x12\x02{}\x0b\x08\x03\x3a\x07\x0a\x01a\x12\x02é",
    r#"{"id":2,"subscribe":{"channel":"a","token":"é"}} {"id":3,"publish":{"channel":"a","data":"é"}}é"#,
];

pub(super) const FILTERS: &[&str] = &[
    r#"{"key":"n","cmp":"gte","val":"-1.5e3"}"#,
    r#"{"op":"or","nodes":[{"key":"s","cmp":"sw","val":"é"},{"key":"x","cmp":"ex"}]}"#,
    r#"{"op":"and","nodes":[{"op":"not","nodes":[{"key":"n","cmp":"in","vals":["7",""]}]}]}"#,
];

pub(super) const BODIES: &[&str] = &[
    r#"{"channel":"a","channels":["a",""],"data":{"a":"\ud83d"},"tags":{"n":"1"},"version":2}"#,
    r#"{"user":"u","channel":"b","b64data":"/wo=","expire_at":9,"override":{"presence":{"value":false}},"recover_since":{"offset":1}}"#,
    r#"{"user":"u","disconnect":{"code":4000,"reason":"é\n"},"whitelist":["1.2"],"expired":true}"#,
    r#"{"commands":[{"history":{"channel":"a","limit":-1}},{"channels":{"pattern":"a*"}}]}"#,
    r#"{"result":{"user":"u","subs":{"a":{"info":1}}},"error":null}"#,
    r#"{"User":"u","Channel":"a","Data":{"A":1},"Subs":{"B":{"Override":{"Presence":{"Value":true}}}}}"#,
    r#"{"node":"g","session":"s","data":"{\"id\":1}"}"#,
];

/// The data of the one message in the channel `a`.
const MESSAGE: &str = r#""delivered""#;

fn app() -> App {
    let app = super::app();
    let right = Right {
        for_client: true,
        for_subscriber: true,
        for_anonymous: true,
    };
    let options = |is_cache| Options {
        presence: true,
        join_leave: true,
        force_recovery: true,
        allow_positioning: true,
        allow_subscribe_for_client: true,
        allow_subscribe_for_anonymous: true,
        allow_user_limited_channels: true,
        allow_tags_filter: true,
        is_cache,
        publish: right,
        history: right,
        read_presence: right,
        ..Options::default()
    };
    let tokens = TokenKeys {
        keys: vec![Key::Secret(app.secret.clone())],
        user_claim: "sub".into(),
        ..TokenKeys::default()
    };
    let settings = Settings {
        api: proto::app::centrifuge::Api::Off,
        paths: Vec::new(),
        backend_checks_origin: false,
        api_errors_as_status: false,
        policy: proto::app::centrifuge::Policy::Centrifugo { app_tokens: false },
        anonymous: Anonymous::Always,
        ping_interval: Duration::from_secs(25),
        pong_timeout: Duration::from_secs(8),
        connect_timeout: Duration::from_secs(10),
        expiry_grace: Duration::from_secs(1),
        channels_max: Some(4),
        client_concurrency: None,
        refresh_outage: Duration::from_secs(3_600),
        history_limit: 10,
        namespace_boundary: ':',
        personal_prefix: Some(String::new()),
        subscription_tokens: tokens.clone(),
        tokens,
        connect_proxy: None,
        refresh_proxy: None,
        rpc_proxies: Default::default(),
        kept_headers: Vec::new(),
        emulated_headers: Vec::new(),
        namespaces: [(String::new(), options(false)), ("c".into(), options(true))].into(),
    };
    App {
        centrifuge: Some(Arc::new(settings)),
        ..app
    }
}

fn shell(question: &Opaque) -> Option<Opaque> {
    let Question { app, ask, .. } = question.get()?;
    let result = match ask {
        Ask::Token(purpose, claims) => {
            let claims = serde_json::from_str::<&RawValue>(claims).ok();
            let token = token::sign(&app.secret, &json!({"alg": "HS256"}), &claims);
            let grant = token::verify_for(*purpose, app, &|_| None, &token, NOW);
            grant
                .map(Arc::new)
                .map(Found::Grant)
                .map_err(Failure::Token)
        }
        Ask::Position(_) => Ok(Found::Position(POSITION)),
        _ => Ok(Found::Reply(Default::default())),
    };
    Some(Opaque::new(Answer { now: NOW, result }))
}

fn connect(form: Form, commands: &[u8]) -> Driver {
    let is_stream = form.transport() == Transport::Stream;
    let opening = Opening {
        connect: is_stream.then(|| commands.to_vec().into()),
        session: if is_stream { "s" } else { "" }.into(),
        ..Opening::default()
    };
    let mut driver = Driver::open(app(), session(form, opening), shell);
    if !is_stream {
        driver.send(commands);
    }
    driver
}

/// What a client receives for these commands, and of a later message.
fn received(form: Form, commands: &[u8]) -> Vec<u8> {
    let mut driver = connect(form, commands);
    let tags = [("n", "7"), ("s", "été")].map(|(name, value)| (name.into(), value.into()));
    let key = super::app().channel("a".parse().unwrap());
    driver.publish(key, Content::new("e", MESSAGE).with_tags(tags.into()));
    driver.end()
}

fn contains(received: &[u8], text: &str) -> bool {
    String::from_utf8_lossy(received).contains(text)
}

/// SDKs split a stream at line ends.
fn assert_json_lines(received: &[u8]) {
    for line in str::from_utf8(received)
        .unwrap()
        .split_terminator(['\r', '\n'])
    {
        assert!(serde_json::from_str::<&RawValue>(line).is_ok(), "{line:?}");
    }
}

pub(super) fn json(bytes: &[u8]) {
    let is_sample = JSON.iter().any(|sample| sample.as_bytes() == bytes);
    let frames = received(Form::WebSocket, bytes);
    assert!(
        contains(&frames, MESSAGE) || !is_sample,
        "{}",
        frames.escape_ascii()
    );
    for form in [Form::Stream, Form::UniStream] {
        assert_json_lines(&received(form, bytes));
    }
}

pub(super) fn protobuf(bytes: &[u8]) {
    let _ = EmulationRequest::parse(bytes, true);
    for form in [Form::WebSocketProtobuf, Form::StreamProtobuf] {
        assert!(contains(&received(form, bytes), MESSAGE) || !PROTOBUF.contains(&bytes));
    }
}

/// Both encodings in both types of frame, while the connect waits for its token, and after it.
pub(super) fn frames(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    let connects = [
        (
            Form::WebSocket,
            &br#"{"id":1,"connect":{"token":"{\"sub\":\"u\"}"}}"#[..],
        ),
        (
            Form::WebSocketProtobuf,
            b"\x11\x08\x01\x22\x0d\x0a\x0b{\"sub\":\"u\"}",
        ),
    ];
    for (form, command) in connects {
        for frame in [Frame::Text(&text), Frame::Binary(bytes)] {
            let mut waiting = Driver::open(app(), session(form, Opening::default()), shell);
            waiting.send_together(&[Frame::Binary(command), frame, frame]);
            let mut connected = connect(form, command);
            connected.send_together(&[frame, frame]);
            for driver in [waiting, connected] {
                assert!(
                    contains(&driver.end(), "dunlin "),
                    "the connect is answered"
                );
            }
        }
    }
}

/// A message passes either a filter or its negation.
pub(super) fn filters(bytes: &[u8]) {
    let Ok(filter @ Value::Object(_)) = serde_json::from_slice(bytes) else {
        return;
    };
    let passes = [json!({"op": "not", "nodes": [&filter]}), filter].map(|filter| {
        let subscribe = json!({"id": 2, "subscribe": {"channel": "a", "tf": filter}});
        let commands = format!(r#"{{"id":1,"connect":{{}}}}{subscribe}"#);
        let received = received(Form::WebSocket, commands.as_bytes());
        contains(&received, r#""subscribe":"#).then(|| contains(&received, MESSAGE))
    });
    match passes {
        [Some(negated), plain] => assert_eq!(plain, Some(!negated)),
        _ => assert!(FILTERS.iter().all(|sample| sample.as_bytes() != bytes)),
    }
}

/// Gives the body to each method. A connected client receives what they publish or order.
pub(super) fn bodies(bytes: &[u8]) {
    const METHODS: &str = "publish broadcast subscribe unsubscribe disconnect refresh presence \
        presence_stats history history_remove channels info";
    let _ = questions::parse_proxy_answer(bytes);
    let _ = EmulationRequest::parse(bytes, false);
    api::lines(&String::from_utf8_lossy(bytes))
        .take_while(Result::is_ok)
        .for_each(drop);
    let (body, app) = (String::from_utf8_lossy(bytes), app());
    let (namespace_rules, batch) = (
        Default::default(),
        api::Batch::parse(&body, &app).unwrap_or_default(),
    );
    let caller = Caller::new(&app, &namespace_rules, Principal::ApiKey);
    let calls = METHODS.split(' ').map(|method| (method.to_owned(), &*body));
    for (method, body) in calls.chain(batch.commands()) {
        let message = match api::call(&method, body, caller) {
            Ok(Call::Publish(message) | Call::Order(message)) => Some(message),
            Ok(Call::Broadcast(broadcast)) => broadcast.messages(caller).flatten().last(),
            _ => None,
        };
        let Some(api::Message {
            authorization,
            content,
            ..
        }) = message
        else {
            continue;
        };
        let request = br#"{"token":"{\"sub\":\"u\",\"channels\":[\"a\"]}"}"#;
        let mut driver = connect(Form::UniStream, request);
        driver.publish(authorization.key().clone(), content);
        let received = driver.end();
        assert!(contains(&received, r#""connect":"#));
        assert_json_lines(&received);
    }
}
