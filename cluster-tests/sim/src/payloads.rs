//! The messages of publishers. Each names its publish request, so a receiver knows what it must
//! contain.

use bytes::Bytes;
use proto::content::{Content, Payload, Tags};

use crate::trace::RequestNumber;

/// The event of a text without tags. Its payload is the number of the request.
const TEXT_EVENT: &str = "e";
/// Precedes the number of the request in the event of any other message.
const EVENT_PREFIX: &str = "order-";

/// A message that format 1 can carry.
pub fn text(order: RequestNumber) -> Content {
    Content::new(TEXT_EVENT, order.to_string())
}

/// Of eight messages, one has bytes, one has tags, and one has both. The others are [`text`].
pub fn mixed(order: RequestNumber) -> Content {
    // These bytes are not UTF-8.
    let bytes = || {
        Payload::from(Bytes::from(
            [[0xff, 0, b'\n', 0xc0], order.to_be_bytes()].concat(),
        ))
    };
    let tags = || {
        Tags::from([
            ("order".into(), order.to_string().into()),
            ("größe".into(), "".into()),
        ])
    };
    let (data, tags) = match order % 8 {
        1 => (bytes(), Tags::new()),
        3 => (order.to_string().into(), tags()),
        5 => (bytes(), tags()),
        _ => return text(order),
    };
    Content::new(format!("{EVENT_PREFIX}{order}"), data).with_tags(tags)
}

/// The request of a message with bytes or tags. `None`: the event is another one.
pub fn order_in_event(event: &str) -> Option<RequestNumber> {
    event.strip_prefix(EVENT_PREFIX)?.parse().ok()
}

/// The request of an event with this data. `None`: no publisher has sent the event.
pub fn order_in(event: &str, data: &str) -> Option<RequestNumber> {
    match event {
        TEXT_EVENT => Some(data.parse().expect("our texts are numbers")),
        _ => order_in_event(event),
    }
}

/// The request of a publisher's message.
pub fn order_of(content: &Content) -> RequestNumber {
    order_in(&content.event, &content.data.to_text()).expect("a publisher has sent it")
}
