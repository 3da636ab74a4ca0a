//! Golden bytes of reading, clearing and keeping, which exist only in format 2.

use super::*;
use crate::content::Keeping;

const KEY: &str = "92a66170702d6964a4726f6f6d";
const POSITION: &str = "92cf112233445566778805";

fn check_end(message: &Message, golden: &str) {
    let bytes = encode(Format::Two, message);
    let text = hex::encode(&bytes);
    assert!(text.ends_with(golden), "{text} does not end with {golden}");
    assert_eq!(&decode(&bytes).unwrap(), message);
}

/// Checks a publication, as links, records and the disk have it.
fn check_body(body: Body, golden: &str) {
    let publication = Publication {
        body,
        ..*publication()
    };
    let bytes = rmp_serde::to_vec(&publication).unwrap();
    assert_eq!(hex::encode(&bytes), golden);
    assert_eq!(rmp_serde::from_slice(&bytes).ok(), Some(publication));
}

#[test]
fn golden_read() {
    for (from, golden) in [
        (ReadFrom::Newest, "a66e6577657374".into()),
        (ReadFrom::Oldest, "a66f6c64657374".into()),
        (ReadFrom::Younger(9), "81a7796f756e67657209".into()),
        (
            ReadFrom::Before(position()),
            format!("81a66265666f7265{POSITION}"),
        ),
        (
            ReadFrom::After(position()),
            format!("81a56166746572{POSITION}"),
        ),
    ] {
        let (key, limit) = (key(), 100);
        let read = QueryKind::Read(Read { key, from, limit });
        assert_eq!(read.format(), Format::Two);
        check_end(&query(read), &format!("81a47265616493{KEY}{golden}64"));
    }
}

#[test]
fn golden_read_of_format_3() {
    let (key, from, limit) = (key(), ReadFrom::Delivered(position()), 100);
    let read = QueryKind::Read(Read { key, from, limit });
    assert_eq!(read.format(), Format::Three);
    let golden = format!("81a47265616493{KEY}81a964656c697665726564{POSITION}64");
    check_end(&query(read), &golden);
}

#[test]
fn golden_page() {
    let page = HistoryPage {
        fence: Fence(4),
        position: position(),
        messages: vec![(Epoch(7), publication())],
        next: Some(position()),
        gap: Some(GapReason::Expired),
    };
    let messages = "9192079505a76d657373616765a568656c6c6f920c22ce000f4240";
    check_end(
        &queried(QueryAnswer::History(page)),
        &format!("81a7686973746f72799504{POSITION}{messages}{POSITION}a765787069726564"),
    );
}

#[test]
fn golden_clear() {
    let command = Command {
        place: place(),
        key: key(),
        kind: CommandKind::ClearHistory,
        accepted_at: UnixTime(1),
    };
    check_end(
        &requests(Request::Command(command)),
        &format!("{KEY}ad636c6561725f686973746f727901"),
    );
    check_body(Body::Clear, "9605a0a0c0ce000f4240a5636c656172");
}

#[test]
fn golden_transient_and_versioned_messages() {
    for (is_transient, version, golden) in [
        (true, None, "94c080c092c3c0"),
        (false, Some(("v".into(), 7)), "94c080c092c292a17607"),
    ] {
        let content = Content::new("e", "d").with_keeping(Keeping {
            is_transient,
            version,
        });
        assert_eq!(content.format(), Format::Two);
        check_body(
            Body::Message(content.clone()),
            &format!("9605a165a164c0ce000f424081a9657874656e73696f6e{golden}"),
        );
        let publish = Publish {
            place: place(),
            key: key(),
            content,
            accepted_at: UnixTime(1),
            idempotency: None,
        };
        check_end(&requests(Request::Publish(publish)), golden);
    }
}

#[test]
fn golden_leave_with_the_information_of_its_member() {
    let change = Change::Went {
        connection: member().connection,
        user: "u".into(),
        is_last: true,
        infos: crate::presence::Infos {
            own: Some("{}".into()),
            remaining: None,
        }
        .boxed(),
    };
    check_body(
        Body::Member(change),
        "9605a0a0c0ce000f424081a66368616e676581a477656e7494920c22a175c3a27b7d",
    );
}
