//! The data of the benchmark's publications. It contains the time of publishing, from which
//! subscribers calculate the latency. JSON data depends only on that time and on its size, so
//! subscribers also compare it with what was published. Pure.

use std::fmt::Write;

use anyhow::ensure;
use clap::ValueEnum;

use crate::random::Random;

/// Digits of the time of publishing, in nanoseconds of the monotonic clock.
const STAMP_DIGITS: usize = 19;
/// The name of the data in a message. Its quotes are escaped in some protocols.
const DATA: &[u8] = b"\"data";
/// The beginning of JSON data. The time follows.
const JSON_START: &str = "{\"id\":\"";
/// What stands between the time and the size in JSON data.
const JSON_SIZE: &str = "\",\"size\":";
const WORDS: &str = "the of and to in is that it for on with as was at by this have from or \
    one had not but what all were when we there can your which their said if will each about how \
    up out them then many some would other into more like time could first been now people made \
    over down only way find water little very after called just where most know through back much \
    before good new write used right look think also around another came work three must because \
    does part even place well such here take why things help years different away again number \
    great small every found still between name should home give line under read last never left \
    along while might next sound below something thought both always together morning garden \
    release server photo weather train coffee library music project city river bird winter";

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Payload {
    /// A repeated letter.
    Filler,
    /// JSON like a status of Mastodon, which has about 2,000 bytes. Subscribers check it.
    Json,
}

impl Payload {
    /// Event data of `size` bytes. It is longer if the time and the size do not fit.
    pub(super) fn data(self, now_ns: u64, size: usize) -> String {
        match self {
            Self::Filler => {
                let filler = "x".repeat(size.saturating_sub(STAMP_DIGITS));
                format!("{now_ns:0STAMP_DIGITS$}{filler}")
            }
            Self::Json => status(now_ns, size),
        }
    }
}

/// As many members of a status as fit, and a text that fills the rest. No character but the
/// quote needs an escape.
fn status(now_ns: u64, size: usize) -> String {
    const CONTENT: &str = ",\"content\":\"";
    const END: &str = "\"}";
    let mut random = Random::new(now_ns, 0);
    let words: Vec<&str> = WORDS.split(' ').collect();
    let mut json = format!("{JSON_START}{now_ns:0STAMP_DIGITS$}{JSON_SIZE}{size}");
    for member in members(&mut random, &words) {
        if json.len() + 1 + member.len() + CONTENT.len() + END.len() <= size {
            let _ = write!(json, ",{member}");
        }
    }
    json.push_str(CONTENT);
    let room = size.saturating_sub(json.len() + END.len());
    json + &text(&mut random, &words, room) + END
}

fn text(random: &mut Random, words: &[&str], bytes: usize) -> String {
    let mut text = String::new();
    while text.len() < bytes {
        text.push_str(words[random.below(words.len())]);
        text.push(' ');
    }
    text.truncate(bytes);
    text
}

fn members(random: &mut Random, words: &[&str]) -> [String; 5] {
    let [first, last, host] = [(); 3].map(|()| words[random.below(words.len())]);
    let (user, host) = (format!("{first}_{last}"), format!("{host}.example"));
    let note = text(random, words, 80);
    let [id, account, avatar, header] =
        [(); 4].map(|()| 100_000_000_000_000_000 + random.below(usize::MAX) as u64 % (1 << 54));
    let [followers, following, statuses] = [(); 3].map(|()| random.below(5_000));
    let [day, hour, minute, second] = [18, 14, 50, 50].map(|bound| 10 + random.below(bound));
    let files = format!("https://files.{host}/accounts");
    let avatar = format!("{files}/avatars/{account}/original/{avatar:x}.png");
    let header = format!("{files}/headers/{account}/original/{header:x}.jpg");
    [
        format!(
            r#""created_at":"2025-03-{day}T{hour}:{minute}:{second}.000Z","in_reply_to_id":null,"in_reply_to_account_id":null,"sensitive":false,"spoiler_text":"","visibility":"public","language":"en""#
        ),
        format!(
            r#""uri":"https://{host}/users/{user}/statuses/{id}","url":"https://{host}/@{user}/{id}""#
        ),
        r#""replies_count":0,"reblogs_count":0,"favourites_count":0,"edited_at":null,"reblog":null"#.to_owned(),
        format!(
            r#""account":{{"id":"{account}","username":"{user}","acct":"{user}@{host}","display_name":"{first} {last}","locked":false,"bot":false,"discoverable":true,"indexable":true,"group":false,"created_at":"2022-11-{day}T00:00:00.000Z","note":"{note}","url":"https://{host}/@{user}","uri":"https://{host}/users/{user}","avatar":"{avatar}","avatar_static":"{avatar}","header":"{header}","header_static":"{header}","followers_count":{followers},"following_count":{following},"statuses_count":{statuses},"last_status_at":"2025-03-{day}","hide_collections":false,"emojis":[],"fields":[]}}"#
        ),
        r#""media_attachments":[],"mentions":[],"tags":[],"emojis":[],"card":null,"poll":null"#.to_owned(),
    ]
}

/// Finds the publications of the benchmark in messages.
#[derive(Debug, Default)]
pub(super) struct Checker {
    /// The last correct JSON data, and its time. Many subscribers receive the
    /// same bytes, and comparing is cheaper than checking.
    last: Option<(Vec<u8>, u64)>,
}

impl Checker {
    /// The time of publishing, or `None` if the message is not a publication of the benchmark.
    pub(super) fn published_ns(&mut self, message: &[u8]) -> anyhow::Result<Option<u64>> {
        data_in(message).map_or(Ok(None), |data| self.published_ns_of_data(data))
    }

    /// The time of publishing in bytes that begin with the data of a publication.
    pub(super) fn published_ns_of_data(&mut self, bytes: &[u8]) -> anyhow::Result<Option<u64>> {
        if let Some((last, published_ns)) = &self.last
            && last == bytes
        {
            return Ok(Some(*published_ns));
        }
        let data = bytes.strip_prefix(b"\"").unwrap_or(bytes);
        if !data.starts_with(b"{") {
            return Ok(stamp(data));
        }
        let data: Vec<u8> = data.iter().copied().filter(|byte| *byte != b'\\').collect();
        let Some(rest) = data.strip_prefix(JSON_START.as_bytes()) else {
            return Ok(None);
        };
        let size = rest.get(STAMP_DIGITS + JSON_SIZE.len()..);
        let size = size.and_then(|size| number(size.split(|byte| *byte == b',').next()?));
        let size = size.filter(|size| *size <= data.len() as u64);
        let published_ns = stamp(rest).zip(size).and_then(|(published_ns, size)| {
            let published = status(published_ns, size as usize);
            data.starts_with(published.as_bytes())
                .then_some(published_ns)
        });
        ensure!(
            published_ns.is_some(),
            "the server delivered other data than was published"
        );
        self.last = published_ns.map(|published_ns| (bytes.to_vec(), published_ns));
        Ok(published_ns)
    }
}

/// The message from the beginning of its data on.
fn data_in(message: &[u8]) -> Option<&[u8]> {
    let name = message.windows(DATA.len()).position(|name| name == DATA)?;
    let rest = &message[name + DATA.len()..];
    Some(&rest[rest.iter().position(|byte| !b"\\\":".contains(byte))?..])
}

fn stamp(data: &[u8]) -> Option<u64> {
    number(data.get(..STAMP_DIGITS)?)
}

fn number(digits: &[u8]) -> Option<u64> {
    std::str::from_utf8(digits).ok()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn message(data: &str) -> Vec<u8> {
        let event = json!({ "event": "b", "channel": "c", "data": data });
        event.to_string().into_bytes()
    }

    #[test]
    fn data_has_its_size_and_its_time() {
        for payload in [Payload::Filler, Payload::Json] {
            for size in [128, 500, 2_000, 400_000] {
                let data = payload.data(7, size);
                assert_eq!(data.len(), size);
                let published_ns = Checker::default().published_ns(&message(&data));
                assert_eq!(published_ns.unwrap(), Some(7));
            }
        }
        assert_eq!(Payload::Filler.data(1, 5).len(), STAMP_DIGITS);
    }

    #[test]
    fn json_is_valid_at_any_size() {
        for size in (19..2_500).step_by(37) {
            serde_json::from_str::<Value>(&Payload::Json.data(7, size)).unwrap();
        }
    }

    #[test]
    fn changed_or_cut_json_is_an_error() {
        let (mut checker, data) = (Checker::default(), Payload::Json.data(7, 2_000));
        assert_eq!(checker.published_ns(&message(&data)).unwrap(), Some(7));
        for wrong in [&data.replace("public", "pablic"), &data[..1_999]] {
            assert!(checker.published_ns(&message(wrong)).is_err());
        }
    }

    #[test]
    fn other_messages_are_not_publications() {
        let pong = br#"{"event":"pusher:pong","data":{}}"#;
        assert_eq!(Checker::default().published_ns(pong).unwrap(), None);
    }
}
