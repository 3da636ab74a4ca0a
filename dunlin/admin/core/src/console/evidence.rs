//! What one process replies about clients, and which parts of its record belong into that.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;

use proto::channel::{Alphabet, ChannelKey, ChannelKind, ChannelName};
use proto::console::Subject;
use proto::console::record::{Horizon, Record};
use serde::{Deserialize, Serialize};

use super::ROWS_MAX;
use crate::wire::api::console::{Connection, Event, Group, Operation};
use crate::wire::api::revoking::Restrictions;

/// Most present subscribers without a user in a reply, and most past ones.
pub const UNIDENTIFIED_MAX: usize = 32;
/// Most events of a channel that belong to no user.
const ANONYMOUS_MAX: usize = 16;
/// Refused tokens and origins among these events. They concern no particular channel.
const ACCESS_MAX: usize = 3;
/// Most refused publishes to the channel, and most whose channel is not known.
const PUBLISHES_MAX: usize = 8;
const SIMILAR_MAX: usize = 3;
/// What programs write for an id that they lack.
const MISSING_IDS: [&str; 4] = ["", "undefined", "null", "None"];
const PREFIXED: [ChannelKind; 2] = [ChannelKind::Private, ChannelKind::Presence];

/// The reply of one process. Version 0.2.0 has the members up to `is_first`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Evidence {
    pub connections: Vec<Connection>,
    pub events: Vec<Event>,
    /// Events of the channel that could concern any user.
    pub anonymous: Vec<Event>,
    pub groups: Vec<Group>,
    pub left_out: u64,
    /// Since when the gateway has recorded, in milliseconds since 1970.
    pub started_at: u64,
    pub horizon: Horizon,
    /// Whether a trace has begun in the process with this poll.
    pub is_first: bool,
    /// The time of the reply by the gateway's clock, in milliseconds since 1970.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub at: Option<u64>,
    /// Subscribers of the channel without a known user. Each could be the user in question.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unidentified: Vec<Connection>,
    /// The ends of such subscriptions, the newest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unidentified_ends: Vec<Event>,
    /// Whether there are more of either.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_more_unidentified: bool,
    /// To the channel, or to one that is not known. The newest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub refused_publishes: Vec<Event>,
    /// Channels with subscribers that the operator may have meant.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub similar: Vec<Arc<str>>,
    /// Channels with a similar name to which this gateway has sent a message, with the last time.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub misspelt: Vec<(Arc<str>, u64)>,
    /// Of the user in question, if its app is revocable.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restrictions: Option<Restrictions>,
}

impl Evidence {
    /// Whether the gateway may have subscribers without a user that it has not listed. Version 0.2.0
    /// lists none, and sends no time.
    pub fn may_lack_unidentified(&self) -> bool {
        self.has_more_unidentified || self.at.is_none()
    }

    /// Adds what is recorded about a subject, in all channels or in one. Its open connections must
    /// be there already, so that the record has each one that has closed during their search.
    pub fn add_record(&mut self, record: &Record, subject: &Subject, only: Option<&ChannelKey>) {
        let open = self
            .connections
            .iter()
            .filter_map(|open| open.id.parse().ok());
        let own = record.find(subject, open.collect());
        let narrow = |event: &&Event| {
            only.map_or_else(|| Some(Event::clone(event)), |key| in_channel(event, key))
        };
        let mut rest = own.iter();
        self.events = rest.by_ref().filter_map(narrow).take(ROWS_MAX).collect();
        self.left_out += rest.len() as u64;
        let Some(key) = only else {
            return;
        };
        self.connections.retain(|open| open.app == key.app.as_str());
        self.horizon = record.horizon(&key.app);
        let own_ids = BTreeSet::from_iter(own.iter().filter_map(|event| event.connection));
        // A token that was refused has still named the user of its connection.
        let is_own = |open: &mut Connection| open.id.parse().is_ok_and(|id| own_ids.contains(&id));
        let named = Vec::from_iter(self.unidentified.extract_if(.., is_own));
        self.connections.extend(named);
        let is_foreign = |event: &&Event| event.connection.is_none_or(|id| !own_ids.contains(&id));
        let access = record.refused_access(&key.app).into_iter().take(ACCESS_MAX);
        let anonymous = record
            .anonymous(key)
            .into_iter()
            .chain(access)
            .filter(is_foreign);
        self.anonymous = anonymous.take(ANONYMOUS_MAX).cloned().collect();
        let (named, unnamed): (Vec<_>, Vec<_>) =
            (record.refused_publishes(key).into_iter()).partition(|event| event.channel.is_some());
        let latest = [named, unnamed].map(|events| events.into_iter().take(PUBLISHES_MAX));
        self.refused_publishes = latest.into_iter().flatten().cloned().collect();
        if matches!(subject, Subject::User(..)) {
            let mut ends = record.unidentified(key).into_iter().filter(is_foreign);
            let listed = ends.by_ref().take(UNIDENTIFIED_MAX);
            self.unidentified_ends = listed.filter_map(|end| in_channel(end, key)).collect();
            self.has_more_unidentified |= ends.next().is_some();
        }
        let ended = own.iter().flat_map(|event| &event.channels);
        self.add_similar(key, ended.map(|ended| &ended.name));
    }

    /// Keeps the names that the operator may have meant instead of `key`.
    pub fn add_similar<'a>(&mut self, key: &ChannelKey, names: impl Iterator<Item = &'a Arc<str>>) {
        for name in names.filter(|name| is_similar(key, name)) {
            if self.similar.len() < SIMILAR_MAX && !self.similar.contains(name) {
                self.similar.push(Arc::clone(name));
            }
        }
    }

    /// Keeps the latest publishes that a backend may have meant for `key`.
    pub fn add_publishes(
        &mut self,
        subject: &Subject,
        key: &ChannelKey,
        mut all: Vec<(ChannelName, u64)>,
    ) {
        all.sort_by_key(|(_, at)| Reverse(*at));
        let asked = key.channel.as_str();
        let personal = match subject {
            Subject::User(_, user) => (without_prefix(asked).strip_suffix(&**user))
                .filter(|stem| !stem.ends_with(char::is_alphanumeric))
                .map(|stem| (stem, user)),
            _ => None,
        };
        let misspelt = all.into_iter().filter(|(name, _)| {
            let name = name.as_str();
            let Some((stem, user)) = personal else {
                return is_similar(key, name);
            };
            // Any other id is that of another user.
            match without_prefix(without_prefix(name)).strip_prefix(stem) {
                Some(id) => {
                    name != asked && (MISSING_IDS.contains(&id) || plain(id) == plain(user))
                }
                None => plain(name).ends_with(&plain(user)) && is_similar(key, name),
            }
        });
        let latest = misspelt.take(SIMILAR_MAX);
        self.misspelt = latest.map(|(name, at)| (name.into(), at)).collect();
    }
}

/// Whether a name differs from that of `key` only by typing errors.
fn is_similar(key: &ChannelKey, name: &str) -> bool {
    let asked = key.channel.as_str();
    // Another number is another user or order. All timelines of Mastodon are named after accounts.
    if name == asked || !digits(name).eq(digits(asked)) || key.app == proto::mastodon::app() {
        return false;
    }
    let (name, asked) = (plain(name), plain(asked));
    let typos_max = (asked.len() / 4).min(2);
    name.chars().count().abs_diff(asked.chars().count()) <= typos_max
        && strsim::damerau_levenshtein(&name, &asked) <= typos_max
}

/// The channels whose names differ from this one only in the prefix of their kind.
pub fn prefixed_names(key: &ChannelKey) -> Vec<ChannelKey> {
    let base = without_prefix(key.channel.as_str());
    let prefixes = PREFIXED.map(ChannelKind::prefix).into_iter().chain([""]);
    let names = prefixes
        .filter_map(|prefix| ChannelName::new(&format!("{prefix}{base}"), Alphabet::Wide).ok());
    let others = names.filter(|channel| *channel != key.channel);
    let app = &key.app;
    others
        .map(|channel| ChannelKey {
            app: app.clone(),
            channel,
        })
        .collect()
}

fn without_prefix(name: &str) -> &str {
    let mut prefixes = PREFIXED.map(ChannelKind::prefix).into_iter();
    prefixes
        .find_map(|prefix| name.strip_prefix(prefix))
        .unwrap_or(name)
}

/// A name without its prefix, its case and its punctuation.
fn plain(name: &str) -> String {
    // Laravel adds a prefix also to a name that has one.
    let letters = without_prefix(without_prefix(name))
        .chars()
        .filter(|c| c.is_alphanumeric());
    letters.flat_map(char::to_lowercase).collect()
}

fn digits(name: &str) -> impl Iterator<Item = char> {
    name.chars().filter(char::is_ascii_digit)
}

/// An event as far as it concerns one channel.
fn in_channel(event: &Event, key: &ChannelKey) -> Option<Event> {
    let is_of_stream = event.connection.is_none() && event.operation == Some(Operation::Subscribe);
    let is_relevant = event.app.as_ref() == Some(&key.app)
        && (event.channel.is_none() || event.is_in(key) || is_of_stream);
    let mut event = is_relevant.then(|| event.clone())?;
    event
        .channels
        .retain(|ended| *ended.name == *key.channel.as_str());
    if !event.channels.is_empty() {
        event.channels_left_out = 0;
    }
    Some(event)
}
