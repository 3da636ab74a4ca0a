use std::sync::Arc;

use serde_json::json;

use super::keywords::Filter;
use super::message::{Event, Format};
use super::request::Parameters;
use super::session::Opening;
use super::stream::{Answer, Hidden, Question};
use super::*;
use crate::protocol::harness::{Harness, Response};
use crate::protocol::{Action, Notice, Opaque};

fn connect(query: &str) -> (Harness, Response) {
    let viewer = Viewer {
        id: 1,
        account: 2,
        scopes: "read".into(),
        languages: None,
        views_feeds: false,
    };
    let opening = Opening::websocket(Arc::new(viewer), &Parameters::of_query(query));
    Harness::open(
        session(opening),
        proto::app::App::new(proto::mastodon::app(), "", ""),
    )
}

fn allow(client: &mut Harness, question: Question) -> Response {
    let (question, answer) = (
        &Opaque::new(question),
        &Opaque::new::<Answer>(Ok(Hidden::default())),
    );
    client.call(|session, context| {
        session.notify(
            Notice::Answer {
                question,
                answer,
                request: None,
            },
            context,
        )
    })
}

#[test]
fn tags_have_the_form_of_rails_and_that_of_the_streaming_server() {
    for (given, both) in [
        ("#Ça-Vä", "cava"),
        ("Ｒｕｓｔ", "rust"),
        ("Straße", "straße"),
        ("İstanbul", "istanbul"),
        ("ﬁŁØæ", "filoæ"),
        ("Việt", "việt"),
        ("🦀", ""),
        // New in Unicode 18, and in Unicode 17.
        ("a\u{558}\u{58b}\u{58c}\u{209d}\u{209e}\u{209f}b", "ab"),
        ("\u{a7f1}\u{88f}", "s\u{88f}"),
    ] {
        assert_eq!(tag::forms(given), [both; 2]);
    }
    assert_eq!(tag::forms("हिन्दी"), ["हिनदी", "हनद"]);
    assert_eq!(tag::forms("เบอร์"), ["เบอร์", "เบอร"]);
    assert_eq!(tag::forms("தமிழ்"), ["தமிழ", "தமழ"]);
    assert_eq!(tag::forms("عَرَبِيّ"), ["عَرَبِيّ", "عربي"]);
}

#[test]
fn keywords_match_as_in_javascript() {
    for (keyword, html, expected) in [
        ("cat", "<p>concat, C<b>a</b>t</p>", Some("Cat")),
        (
            "cat",
            "cats ca&shy;t ca<br>t <!-- cat --><a title=cat><template>cat</template>",
            None,
        ),
        ("cat", "<p>a</p><p>cat</p>", Some("cat")),
        ("cat", "<script><cat></script>", Some("cat")),
        ("a a", "ba a a", Some("a a")),
        ("c++ &", "ɐß C++ &amp;x", Some("C++ &")),
        ("été", "RÉPÉTÉES", Some("ÉTÉ")),
        ("s", "ſ", None),
        ("ab", "a<pre>\nb</pre>", Some("ab")),
        ("ab", "a<pre>\r\nb</pre>", Some("ab")),
        ("a\nb", "a<pre>\n\nb</pre>", Some("a\nb")),
        ("a\nb", "a<pre><code>\nb</code></pre>", Some("a\nb")),
    ] {
        let filter = json!({ "id": "1", "title": "", "context": [], "account": 1, "keywords": [[keyword, true]] });
        let result = serde_json::from_value::<Filter>(filter)
            .unwrap()
            .result(&status::text(html).into());
        let result: serde_json::Value =
            result.map(|json| json.parse().unwrap()).unwrap_or_default();
        assert_eq!(result["keyword_matches"][0].as_str(), expected, "{html}");
    }
}

#[test]
fn a_stream_that_is_left_before_the_database_answers_never_begins() {
    let (mut client, _) = connect("stream=list&list=7");
    let response = client.receive(r#"{"type":"unsubscribe","stream":"list","list":7}"#);
    assert!(matches!(response.actions[..], [Action::Count(_)]));
    assert_eq!(
        allow(&mut client, Question::List(2, 7)),
        Response::default()
    );
}

#[test]
fn streams_that_wait_for_the_same_answer_share_one_lookup() {
    let (mut client, _) = connect("stream=hashtag&tag=a");
    let is_lookup = |action: &Action| matches!(action, Action::Lookup { .. });
    let subscribe =
        |tag| json!({ "type": "subscribe", "stream": "hashtag", "tag": tag }).to_string();
    let second = client.receive(&subscribe("b"));
    assert!(!second.actions.iter().any(is_lookup));
    let begun = allow(&mut client, Question::Feeds("topic")).actions;
    let channels = begun.iter().filter(|it| matches!(it, Action::Subscribe(_)));
    assert_eq!(channels.count(), 2);
    let third = client.receive(&subscribe("c"));
    assert!(third.actions.iter().any(is_lookup));
}

#[test]
fn each_of_many_spellings_gets_its_own_frame() {
    let event = Event::new(&"e".into(), "1".into());
    for label in (0..20).chain(0..20) {
        let text = format!(r#"{{"stream":{label},"event":"e","payload":1}}"#);
        assert!(
            event
                .frame(Format::WebSocket, &label.to_string())
                .plain()
                .ends_with(text.as_bytes())
        );
    }
}

proptest::proptest! {
    #[test]
    fn every_stream_that_begins_ends(query: String, commands in proptest::collection::vec(("(un)?subscribe", 0..12_usize, "[1a\\PC]?"), 0..40)) {
        let (mut client, Response { mut actions, .. }) = connect(&query);
        for (command, name, value) in commands {
            let text = json!({ "type": command, "stream": stream::NAMES[name], "tag": value, "list": value });
            actions.extend(client.receive(&text.to_string()).actions);
            actions.extend(allow(&mut client, Question::Feeds("topic")).actions);
        }
        actions.extend(client.session.end().into_iter().map(Action::Report));
        let changes = actions.iter().filter_map(|action| match action {
            Action::Report(report) => report.get::<Report>(),
            _ => None,
        });
        let count = |begins| changes.clone().filter(|report| matches!(report, Report::Stream(_, change) if change.begins == begins)).count();
        assert_eq!(count(true), count(false));
    }
}
