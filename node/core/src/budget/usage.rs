//! Bytes of memory, by app and kind.

use std::collections::BTreeMap;

use proto::format::Format;
use proto::id::AppId;

/// What memory is used for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// Publications that no gateway can need for a repair, in channels that are not durable.
    History,
    /// The last positions of channels without state.
    Tombstones,
    /// Publications in the repair log, except those that no gateway follows.
    Repair,
    /// Publications of durable channels, unless they count as [`Self::Repair`].
    Durable,
    /// Idempotency keys, and the revocations of users.
    Keys,
    /// The last events of cache channels.
    Cache,
    /// Members of presence channels.
    Members,
    /// Channels, with the gateways that follow them.
    Channels,
    /// The commands of emulated sessions in the repair log.
    Commands,
}

impl Kind {
    /// All kinds.
    pub const ALL: [Self; 9] = [
        Self::History,
        Self::Tombstones,
        Self::Repair,
        Self::Durable,
        Self::Keys,
        Self::Cache,
        Self::Members,
        Self::Channels,
        Self::Commands,
    ];

    /// Whether a node drops it to stay within its budget.
    pub const fn is_evictable(self) -> bool {
        matches!(self, Self::History | Self::Tombstones)
    }

    /// The name in metrics and JSON.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::History => "history",
            Self::Tombstones => "tombstones",
            Self::Repair => "repair",
            Self::Durable => "durable",
            Self::Keys => "keys",
            Self::Cache => "cache",
            Self::Members => "members",
            Self::Channels => "channels",
            Self::Commands => "commands",
        }
    }
}

/// The memory of one app.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Account {
    bytes: [usize; Kind::ALL.len()],
    /// The number of channels with bytes of [`Kind::History`].
    pub(crate) histories: usize,
    /// The part of [`Kind::Durable`] that is default history.
    pub(crate) default_history: usize,
    /// The number of channels with such bytes.
    pub(crate) default_histories: usize,
    /// The part of [`Kind::Keys`] that is idempotency keys.
    pub(crate) idempotency: usize,
}

impl Account {
    /// An account with bytes of one kind.
    pub fn of(kind: Kind, bytes: usize) -> Self {
        Self::default().with(kind, bytes)
    }

    /// Sets the bytes of a kind.
    #[must_use]
    pub fn with(mut self, kind: Kind, bytes: usize) -> Self {
        self.bytes[kind as usize] = bytes;
        self
    }

    /// The bytes of a kind.
    pub fn get(&self, kind: Kind) -> usize {
        self.bytes[kind as usize]
    }

    /// The bytes of all kinds.
    pub fn total(&self) -> usize {
        self.bytes.iter().sum()
    }

    /// The bytes that the node may drop. Clients that needed them get a gap.
    pub fn evictable(&self) -> usize {
        self.get(Kind::History) + self.get(Kind::Tombstones)
    }

    /// The bytes for which the node may refuse requests.
    pub fn pinned(&self) -> usize {
        self.total() - self.evictable()
    }

    /// The pinned bytes that do not give way to live delivery.
    pub fn firm(&self) -> usize {
        self.pinned() - self.default_history - self.idempotency
    }

    /// The bytes of history that an eviction of this kind may take, and the number of their channels.
    pub(crate) fn histories_of(&self, kind: Kind) -> (usize, usize) {
        match kind {
            Kind::Durable => (self.default_history, self.default_histories),
            _ => (self.get(kind), self.histories),
        }
    }

    fn change(&mut self, before: &Self, after: &Self) {
        for (at, bytes) in self.bytes.iter_mut().enumerate() {
            *bytes = *bytes + after.bytes[at] - before.bytes[at];
        }
        self.histories = self.histories + after.histories - before.histories;
        self.default_history =
            self.default_history + after.default_history - before.default_history;
        self.default_histories =
            self.default_histories + after.default_histories - before.default_histories;
        self.idempotency = self.idempotency + after.idempotency - before.idempotency;
    }
}

/// The accounts of all apps that use memory.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Usage {
    /// The app with the lowest id. Most shards have only one, and a tree would take a KiB for it.
    first: Option<(AppId, Account)>,
    others: BTreeMap<AppId, Account>,
    /// Tombstones, and keys whose app is unknown.
    without_app: Account,
    total: usize,
}

impl Usage {
    /// A part of an app's memory was `before`, and is `after` now.
    pub fn change(&mut self, app: Option<&AppId>, before: &Account, after: &Account) {
        if before == after {
            return;
        }
        self.total = self.total + after.total() - before.total();
        let Some(app) = app else {
            return self.without_app.change(before, after);
        };
        let account = self.account_mut(app);
        account.change(before, after);
        if *after == Account::default()
            && *account == Account::default()
            && self.others.remove(app).is_none()
        {
            self.first = self.others.pop_first();
        }
    }

    fn account_mut(&mut self, app: &AppId) -> &mut Account {
        if let Some((second, account)) = self.first.take_if(|(first, _)| app < first) {
            self.others.insert(second, account);
        }
        let empty = || (app.clone(), Account::default());
        match self.first.get_or_insert_with(empty) {
            (first, account) if first == app => account,
            _ => self.others.entry(app.clone()).or_default(),
        }
    }

    /// Adds to the memory of an app.
    pub fn add(&mut self, app: Option<&AppId>, account: &Account) {
        self.change(app, &Account::default(), account);
    }

    /// Adds all accounts of another usage.
    pub fn merge(&mut self, other: &Self) {
        for (app, account) in other.accounts() {
            self.add(app, account);
        }
    }

    /// Before format 4, a log cannot record an eviction, so all durable history is firm.
    #[must_use]
    pub(crate) fn in_format(mut self, format: Format) -> Self {
        if format < Format::Four {
            let first = self.first.iter_mut().map(|(_, account)| account);
            for account in first.chain(self.others.values_mut()) {
                (account.default_history, account.default_histories) = (0, 0);
            }
        }
        self
    }

    /// The account of an app.
    pub fn of(&self, app: Option<&AppId>) -> Account {
        match (app, &self.first) {
            (None, _) => self.without_app,
            (Some(app), Some((first, account))) if app == first => *account,
            (Some(app), _) => self.others.get(app).copied().unwrap_or_default(),
        }
    }

    /// All accounts, beginning with the one that belongs to no app.
    pub fn accounts(&self) -> impl Iterator<Item = (Option<&AppId>, &Account)> {
        let first = self.first.iter().map(|(app, account)| (app, account));
        let apps = first.chain(&self.others);
        let apps = apps.map(|(app, account)| (Some(app), account));
        [(None, &self.without_app)].into_iter().chain(apps)
    }

    /// The bytes of all accounts.
    pub fn total(&self) -> usize {
        self.total
    }

    /// Whether the total equals the accounts, and no app has two accounts.
    pub(super) fn is_consistent(&self) -> bool {
        let sum: usize = self.accounts().map(|(_, account)| account.total()).sum();
        let apps = self.accounts().map(|(app, _)| app);
        sum == self.total && apps.is_sorted_by(|one, next| one < next)
    }

    /// The bytes of all accounts that cannot be evicted.
    pub fn pinned(&self) -> usize {
        self.accounts().map(|(_, account)| account.pinned()).sum()
    }
}
