//! The memory of a node in a few figures, for operators. Its size does not depend on the number of
//! apps.

use proto::id::AppId;

use super::{Account, Kind, Usage};

/// The sums of all apps, and the largest users.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Summary {
    /// The bytes of all apps.
    pub sum: Account,
    /// The app with the most bytes that can be evicted. `None`: tombstones have the most.
    pub most_evictable: Option<AppId>,
    /// The app with the most pinned bytes, and its largest pinned kind.
    pub most_pinned: Option<(AppId, Kind)>,
}

impl Summary {
    /// Visits all accounts.
    pub fn of(usage: &Usage) -> Self {
        let mut sum = Account::default();
        for kind in Kind::ALL {
            let bytes = usage.accounts().map(|(_, account)| account.get(kind));
            sum = sum.with(kind, bytes.sum());
        }
        let most_evictable = usage
            .accounts()
            .filter(|(_, account)| account.evictable() > 0)
            .max_by_key(|(_, account)| account.evictable())
            .and_then(|(app, _)| app.cloned());
        let most_pinned = usage
            .accounts()
            .filter(|(app, account)| app.is_some() && account.pinned() > 0)
            .max_by_key(|(_, account)| account.pinned())
            .and_then(|(app, account)| {
                let pinned = Kind::ALL.into_iter().filter(|kind| !kind.is_evictable());
                Some((app?.clone(), pinned.max_by_key(|kind| account.get(*kind))?))
            });
        Self {
            sum,
            most_evictable,
            most_pinned,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn evictable_and_pinned_bytes_have_their_own_largest_app() {
        let (chat, shop): (AppId, AppId) = ("chat".parse().unwrap(), "shop".parse().unwrap());
        let mut usage = Usage::default();
        assert_eq!(Summary::of(&usage), Summary::default());
        let of_chat = Account::of(Kind::History, 900).with(Kind::Repair, 20);
        let of_shop = Account::of(Kind::History, 500).with(Kind::Keys, 70);
        usage.add(Some(&chat), &of_chat);
        usage.add(Some(&shop), &of_shop.with(Kind::Repair, 30));
        let summary = Summary::of(&usage);
        assert_eq!(
            (summary.sum.evictable(), summary.sum.pinned()),
            (1_400, 120)
        );
        assert_eq!(summary.most_evictable, Some(chat));
        assert_eq!(summary.most_pinned, Some((shop, Kind::Keys)));
        usage.add(None, &Account::of(Kind::Tombstones, 1_000));
        assert_eq!(Summary::of(&usage).most_evictable, None);
    }
}
