//! The parts of a status by which it is filtered.

use std::sync::LazyLock;

use html5gum::{DefaultEmitter, Token, Tokenizer};
use regex::Regex;
use serde_json::Value;

use super::AccountId;

static LINE_BREAK: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"<br\s*/?>").expect("a valid pattern"));

/// The parts of a status that filters look at.
#[derive(Debug)]
pub struct Status {
    pub author: AccountId,
    /// The author and the mentioned accounts.
    pub involved: Vec<AccountId>,
    /// The domain of a remote author.
    pub domain: Option<String>,
    pub(super) is_local: bool,
    /// glitch-soc does not federate it, and shows it only in some streams.
    pub(super) is_local_only: bool,
    pub(super) language: Option<String>,
    /// All its text, as HTML. `None`: Rails has applied the custom filters.
    pub(super) html: Option<String>,
}

impl Status {
    /// `None`: the payload is not a status.
    pub fn parse(payload: &str) -> Option<Self> {
        let status: Value = serde_json::from_str(payload).ok()?;
        let id = |of: &Value| {
            of["id"]
                .as_i64()
                .or_else(|| of["id"].as_str()?.parse().ok())
        };
        let (account, each) = (&status["account"], |pointer| {
            status
                .pointer(pointer)
                .and_then(Value::as_array)
                .into_iter()
                .flatten()
        });
        let texts = [&status["spoiler_text"], &status["content"]]
            .into_iter()
            .chain(each("/poll/options").map(|option| &option["title"]))
            .chain(each("/media_attachments").map(|media| &media["description"]));
        let texts: Vec<&str> = texts
            .map(|text| text.as_str().unwrap_or_default())
            .collect();
        Some(Self {
            author: id(account)?,
            involved: each("/mentions").chain([account]).filter_map(id).collect(),
            domain: account["acct"]
                .as_str()?
                .split('@')
                .nth(1)
                .map(String::from),
            is_local: account["username"] == account["acct"],
            is_local_only: !matches!(status["local_only"], Value::Null | Value::Bool(false)),
            language: status["language"].as_str().map(String::from),
            html: status.get("filtered").is_none().then(|| texts.join("\n\n")),
        })
    }
}

/// The text of HTML, with line ends for paragraphs and line breaks.
pub(super) fn text(html: &str) -> String {
    let html = LINE_BREAK
        .replace_all(html, "\n")
        .replace("</p><p>", "\n\n");
    let mut emitter = DefaultEmitter::default();
    emitter.naively_switch_states(true);
    let (mut text, mut templates) = (String::new(), 0_usize);
    let mut follows_pre = false;
    for Ok(token) in Tokenizer::new_with_emitter(html.as_str(), emitter) {
        if matches!(token, Token::Error(_)) {
            continue;
        }
        // HTML ignores a line end directly after these tags.
        let is_pre = matches!(&token, Token::StartTag(tag) if matches!(tag.name.as_slice(), b"pre" | b"listing" | b"textarea"));
        let skips_line_end = std::mem::replace(&mut follows_pre, is_pre);
        match token {
            Token::StartTag(tag) if tag.name.as_slice() == b"template" => templates += 1,
            Token::EndTag(tag) if tag.name.as_slice() == b"template" => {
                templates = templates.saturating_sub(1)
            }
            Token::String(part) if templates == 0 => {
                let skipped = usize::from(skips_line_end && part.starts_with(b"\n"));
                text += &String::from_utf8_lossy(&part[skipped..]);
            }
            _ => {}
        }
    }
    text
}
