//! The accounts that read shared channels at one gateway. A status is filtered for all of them at
//! once, so the number of queries does not depend on theirs.
//!
//! Blocks and mutes are not cached, because Mastodon does not announce their changes. Custom
//! filters are cached only while their user is connected: only then does `filters_changed` arrive.

use std::cell::LazyCell;
use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use proto::channel::ChannelName;
use proto::content::Content;
use proto::content::Payload;
use proto::publication::Publication;
use proto::time::UnixTime;
use serde::Deserialize;

use super::AccountId;
use super::keywords::{Filter, Text};
use super::message::{Event, Message};
use super::session::Change;
use super::status::{self, Status};

/// The readers of shared channels, and their filters.
#[derive(Debug, Default)]
pub struct Audience {
    /// The number of streams of each account.
    readers: HashMap<ChannelName, HashMap<AccountId, u32>>,
    /// Only of accounts that are connected: the gateway does not learn of the changes of others.
    filters: HashMap<AccountId, Vec<Filter>>,
}

/// A reason to keep statuses from a reader, who comes first.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Relation {
    /// The reader blocks or mutes an account.
    Avoids(AccountId, AccountId),
    BlockedBy(AccountId, AccountId),
    BlocksDomain(AccountId, String),
}

impl Relation {
    fn excludes(&self, status: &Status) -> Option<AccountId> {
        match self {
            Self::Avoids(reader, other) => status.involved.contains(other).then_some(*reader),
            Self::BlockedBy(reader, other) => (status.author == *other).then_some(*reader),
            Self::BlocksDomain(reader, domain) => {
                (status.domain.as_ref() == Some(domain)).then_some(*reader)
            }
        }
    }
}

impl Audience {
    pub fn change(
        &mut self,
        Change {
            begins,
            account,
            shared,
            ..
        }: Change,
    ) {
        self.forget_filters(Some(account));
        for channel in shared {
            let readers = self.readers.entry(channel.clone()).or_default();
            let streams = readers
                .remove(&account)
                .unwrap_or_default()
                .saturating_add_signed(if begins { 1 } else { -1 });
            readers.extend((streams > 0).then_some((account, streams)));
            if readers.is_empty() {
                self.readers.remove(&channel);
            }
        }
    }

    /// Drops the filters of one account, or of all.
    pub fn forget_filters(&mut self, account: Option<AccountId>) {
        match account {
            Some(account) => drop(self.filters.remove(&account)),
            None => self.filters.clear(),
        }
    }

    /// The readers of some channels, and those of them whose filters are not known.
    pub fn readers(&self, channels: BTreeSet<&ChannelName>) -> (Vec<AccountId>, Vec<AccountId>) {
        let mut all: Vec<AccountId> = channels
            .into_iter()
            .flat_map(|channel| self.of(channel))
            .collect();
        all.sort_unstable();
        all.dedup();
        let unknown = all
            .iter()
            .copied()
            .filter(|account| !self.filters.contains_key(account))
            .collect();
        (all, unknown)
    }

    /// Takes all filters of these accounts.
    pub fn learn(&mut self, accounts: &[AccountId], filters: Vec<Filter>) {
        self.filters
            .extend(accounts.iter().map(|account| (*account, Vec::new())));
        for filter in filters {
            self.filters.entry(filter.account).or_default().push(filter);
        }
    }

    /// Decides what each reader receives. `relations` must cover all readers of the channel.
    pub fn filter(
        &self,
        now: UnixTime,
        channel: &ChannelName,
        publication: &Publication,
        status: Status,
        relations: &[Relation],
    ) -> Message {
        let excluded: HashSet<AccountId> = relations
            .iter()
            .filter_map(|relation| relation.excludes(&status))
            .collect();
        let Some(Content {
            event,
            data: Payload::Text(data),
            ..
        }) = publication.content()
        else {
            return Message::Nothing;
        };
        let with = |results: &str| match data.strip_suffix('}').filter(|_| status.html.is_some()) {
            Some(open) => Event::new(event, format!(r#"{open},"filtered":[{results}]}}"#).into()),
            None => Event::new(event, Arc::clone(data)),
        };
        let (common, text) = (
            with(""),
            LazyCell::new(|| status.html.as_deref().map(status::text).map(Text::from)),
        );
        let events = self
            .of(channel)
            .filter(|account| !excluded.contains(account))
            .map(|account| {
                let filters = self.filters.get(&account).into_iter().flatten();
                let valid = filters.filter(|filter| filter.expires.is_none_or(|at| at > now.0));
                let results: Vec<String> = valid
                    .filter_map(|filter| filter.result(text.as_ref()?))
                    .collect();
                (
                    account,
                    if results.is_empty() {
                        Arc::clone(&common)
                    } else {
                        with(&results.join(","))
                    },
                )
            });
        Message::Status {
            events: events.collect(),
            is_local: status.is_local,
            is_local_only: status.is_local_only,
            language: status.language.clone(),
        }
    }

    fn of(&self, channel: &ChannelName) -> impl Iterator<Item = AccountId> {
        self.readers
            .get(channel)
            .into_iter()
            .flat_map(HashMap::keys)
            .copied()
    }
}
