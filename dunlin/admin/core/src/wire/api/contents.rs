//! The publications and members in the response of `/admin/channel`. Data and the ids of users
//! need the scope `content:read`.

use std::collections::BTreeMap;

use proto::id::GatewayId;
use proto::inspection::{Excerpt, MembersInfo, OwnerEvent};
use proto::time::UnixTime;
use schemars::JsonSchema;
use serde::Serialize;

/// One of the latest publications.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
pub struct RecentPublication {
    pub offset: u64,
    /// Milliseconds since 1970. `null` for a change of members in format 1.
    pub at: Option<u64>,
    pub event: String,
    pub bytes: u32,
    pub data: Option<String>,
    /// `joined`, `left` or `branched`, if the owner made the publication.
    pub change: Option<&'static str>,
    /// Who joined or left.
    pub user: Option<String>,
}

/// Who is in a presence channel.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
pub struct Members {
    /// 0 if the namespace only counts connections.
    pub users: u32,
    /// The first users, in order.
    pub ids: Option<Vec<String>>,
    pub connections: BTreeMap<GatewayId, u32>,
    /// The connections beyond the list.
    pub counted: u32,
}

impl RecentPublication {
    pub fn of(excerpt: Excerpt, now: UnixTime, may_read: bool) -> Self {
        let (age_ms, made) = excerpt.made.unzip();
        let made_at = age_ms.map(|age_ms| (now.0 / 1_000).saturating_sub(age_ms));
        let accepted_at = Some(excerpt.accepted_at.0 / 1_000).filter(|at| *at > 0);
        let (change, user) = match made {
            Some(OwnerEvent::Joined(user)) => (Some("joined"), Some(user)),
            Some(OwnerEvent::Left(user)) => (Some("left"), Some(user)),
            Some(OwnerEvent::Branched) => (Some("branched"), None),
            None => (None, None),
        };
        Self {
            offset: excerpt.offset.0,
            at: accepted_at.or(made_at),
            event: excerpt.event,
            bytes: excerpt.bytes,
            data: may_read.then_some(excerpt.data),
            change,
            user: user.filter(|_| may_read),
        }
    }
}

impl Members {
    pub fn of(members: MembersInfo, may_read: bool) -> Self {
        Self {
            users: members.users,
            ids: may_read.then_some(members.ids),
            connections: members.connections,
            counted: members.counted,
        }
    }
}

#[cfg(test)]
mod tests {
    use proto::position::Offset;

    use super::*;

    fn change(made: Option<(u64, OwnerEvent)>, may_read: bool) -> RecentPublication {
        let excerpt = Excerpt {
            offset: Offset(1),
            accepted_at: UnixTime(0),
            event: String::new(),
            bytes: 0,
            data: String::new(),
            made,
        };
        RecentPublication::of(excerpt, UnixTime(9_000_000), may_read)
    }

    #[test]
    fn a_change_of_members_has_its_real_time_or_none() {
        assert_eq!(
            change(Some((2_000, OwnerEvent::Branched)), true).at,
            Some(7_000)
        );
        assert_eq!(change(None, true).at, None);
    }

    #[test]
    fn users_are_named_only_with_the_scope_for_content() {
        let left = |may_read| change(Some((0, OwnerEvent::Left("ann".into()))), may_read).user;
        assert_eq!((left(true), left(false)), (Some("ann".into()), None));
        let members = MembersInfo {
            users: 1,
            ids: vec!["ann".into()],
            connections: BTreeMap::new(),
            counted: 0,
        };
        assert_eq!(Members::of(members, false).ids, None);
    }
}
