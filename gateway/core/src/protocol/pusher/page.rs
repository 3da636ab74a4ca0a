//! A page of a history, as the HTTP API returns it.

use std::borrow::Cow;

use proto::message::HistoryPage;
use proto::surrogates;
use serde::Serialize;
use serde_json::json;

#[derive(Serialize)]
struct Page<'a> {
    position: String,
    next: Option<String>,
    gap: Option<serde_json::Value>,
    publications: Vec<Message<'a>>,
}

#[derive(Serialize)]
struct Message<'a> {
    position: String,
    event: Cow<'a, str>,
    data: Cow<'a, str>,
    time_ms: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    user_id: Option<Cow<'a, str>>,
}

/// The JSON of a page. Its texts are those that subscribers receive.
pub fn encode(page: &HistoryPage) -> String {
    let messages = page.iter().filter_map(|(position, publication)| {
        let content = publication.content()?;
        Some(Message {
            position: position.to_string(),
            event: surrogates::literal(&content.event),
            data: content.data.to_text(),
            time_ms: publication.accepted_at.0 / 1_000,
            user_id: content.user().map(|user| surrogates::literal(user)),
        })
    });
    let page = Page {
        position: page.position.to_string(),
        next: page.next.map(|next| next.to_string()),
        gap: page.gap.map(|reason| json!({ "reason": reason.as_str() })),
        publications: messages.collect(),
    };
    surrogates::write(serde_json::to_string(&page).expect("texts and numbers always encode"))
}
