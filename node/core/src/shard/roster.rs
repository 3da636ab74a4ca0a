//! The members of one channel, at its owner and its standbys.
//!
//! The roster is the sum of the changes in the channel. Each member has a user and the
//! gateway that last stated it: when this gateway dies, the member is removed. A new
//! owner has the roster of the previous one. Until a gateway has stated its members to
//! the new owner, they are **unconfirmed**, because some may have left meanwhile.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use proto::format::Format;
use proto::id::{ConnectionId, GatewayRef};
use proto::payload::PayloadLimit;
use proto::presence::{Change, Infos, Member, USERS_MAX, User};

use super::record::{RosterPiece, UserPiece};

/// Most bytes of users in one answer. A gateway requests the rest.
const PAGE_BYTES_MAX: usize = 256 * 1_024;
/// Bytes of a user in an answer, in addition to its texts.
const USER_BYTES: usize = 16;
/// Bytes of a member in an answer, in addition to its texts.
const MEMBER_BYTES: usize = USER_BYTES + 24;

/// The memory of a connection, and of a user without its texts.
const MEMBER_MEMORY: usize = 192;
const USER_MEMORY: usize = 160;

/// The members by connection, and an index of their users.
#[derive(Debug, Default)]
pub struct Roster {
    members: BTreeMap<ConnectionId, MemberEntry>,
    users: BTreeMap<Arc<str>, UserEntry>,
    /// The bytes of the ids of all users, and of the infos of all members.
    texts: usize,
    /// Whether each member counts against the limit. The list of users then has no infos.
    pub(super) lists_connections: bool,
}

#[derive(Debug)]
struct MemberEntry {
    user: Arc<str>,
    info: Option<Arc<str>>,
    /// The gateway that last stated the member.
    gateway: GatewayRef,
    /// Whether the gateway has stated the member to this owner.
    is_confirmed: bool,
}

impl MemberEntry {
    fn as_user(&self) -> User {
        User {
            id: Arc::clone(&self.user),
            info: self.info.clone(),
        }
    }

    fn info_bytes(&self) -> usize {
        self.info.as_ref().map_or(0, |info| info.len())
    }
}

#[derive(Debug, Default)]
struct UserEntry {
    /// In the order of their joins. The list has the info of the last one.
    connections: Vec<ConnectionId>,
}

/// The result for a member that a gateway states.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Admission {
    /// The member joins.
    New,
    /// The member is present already, from the same gateway.
    Present,
    /// The member is present already, from another incarnation of the gateway.
    Moved,
    /// The channel has as many users as it may have.
    Full,
}

impl Roster {
    /// The roster of a channel without members.
    pub(super) fn empty() -> &'static Self {
        static EMPTY: Roster = Roster {
            members: BTreeMap::new(),
            users: BTreeMap::new(),
            texts: 0,
            lists_connections: false,
        };
        &EMPTY
    }

    /// The ids of the users, in order. Anonymous members have none.
    pub fn user_ids(&self) -> impl Iterator<Item = &Arc<str>> {
        self.users.keys().filter(|id| !id.is_empty())
    }

    /// Decides on a member that a gateway states. The limit of users is `users_max`, but at
    /// most [`USERS_MAX`].
    pub fn admit(
        &self,
        gateway: &GatewayRef,
        member: &Member,
        users_max: Option<u32>,
    ) -> Admission {
        if let Some(entry) = self.members.get(&member.connection) {
            return if entry.gateway == *gateway {
                Admission::Present
            } else {
                Admission::Moved
            };
        }
        let most = users_max.map_or(USERS_MAX, |most| USERS_MAX.min(most as usize));
        let has_place = !self.lists_connections && self.users.contains_key(&member.user.id);
        if self.listed() >= most && !has_place {
            return Admission::Full;
        }
        Admission::New
    }

    /// Whether a connection is a member as this user, with this information.
    pub(super) fn has(&self, member: &Member) -> bool {
        let entry = self.members.get(&member.connection);
        entry.is_some_and(|entry| entry.as_user() == member.user)
    }

    /// A gateway has stated a member that is present.
    pub fn confirm(&mut self, gateway: &GatewayRef, connection: ConnectionId) {
        if let Some(entry) = self.members.get_mut(&connection) {
            entry.is_confirmed = true;
            if entry.gateway != *gateway {
                entry.gateway = gateway.clone();
            }
        }
    }

    /// The change when a [new](Admission::New) member joins.
    pub fn with(&self, member: Member) -> Change {
        let is_first = !self.users.contains_key(&member.user.id);
        Change::Came { member, is_first }
    }

    /// The change when a member leaves. `None`: there is no such member.
    pub fn without(&self, connection: ConnectionId, format: Format) -> Option<Change> {
        let entry = self.members.get(&connection)?;
        let (user, info) = (Arc::clone(&entry.user), entry.info.clone());
        let connections = &self.users.get(&user)?.connections;
        let remaining = match connections[..] {
            [.., earlier, last] if last == connection && !self.lists_connections => {
                Some(self.members[&earlier].as_user()).filter(|it| it.info != info)
            }
            _ => None,
        };
        Some(Change::Went {
            connection,
            user,
            is_last: connections.len() == 1,
            infos: Infos {
                own: info.filter(|_| !format.is_one()),
                remaining: remaining.filter(|_| format >= Format::Four),
            }
            .boxed(),
        })
    }

    /// Adds a member that a gateway has stated to this owner.
    pub fn enter(&mut self, member: &Member, gateway: &GatewayRef) {
        self.insert(member, gateway, true);
    }

    /// Removes a member.
    pub fn exit(&mut self, connection: ConnectionId) {
        self.remove(connection);
    }

    fn insert(&mut self, member: &Member, gateway: &GatewayRef, is_confirmed: bool) {
        let Member { connection, user } = member;
        self.remove(*connection);
        // All connections of a user share one allocation for its id.
        let id = match self.users.get_key_value(&user.id) {
            Some((id, _)) => Arc::clone(id),
            None => Arc::clone(&user.id),
        };
        let connections = &mut self.users.entry(Arc::clone(&id)).or_default().connections;
        if connections.is_empty() {
            self.texts += id.len();
            // Most users have one.
            connections.reserve_exact(1);
        }
        connections.push(*connection);
        let entry = MemberEntry {
            user: id,
            info: user.info.clone(),
            gateway: gateway.clone(),
            is_confirmed,
        };
        self.texts += entry.info_bytes();
        self.members.insert(*connection, entry);
    }

    fn remove(&mut self, connection: ConnectionId) {
        let Some(entry) = self.members.remove(&connection) else {
            return;
        };
        let user = self
            .users
            .get_mut(&entry.user)
            .expect("each member has a user in the index");
        self.texts -= entry.info_bytes();
        user.connections.retain(|other| *other != connection);
        if user.connections.len() * 4 < user.connections.capacity() {
            user.connections.shrink_to_fit();
        }
        if user.connections.is_empty() {
            self.texts -= entry.user.len();
            self.users.remove(&entry.user);
        }
        assert!(
            self.users.len() <= self.members.len(),
            "each user has a member"
        );
        assert!(
            !self.users.is_empty() || self.texts == 0,
            "only the texts of users are counted"
        );
    }

    /// The shard has a new owner, to which no gateway has stated members yet.
    pub fn unconfirm(&mut self) {
        for entry in self.members.values_mut() {
            entry.is_confirmed = false;
        }
    }

    /// Whether gateways have stated all members to this owner.
    pub fn is_confirmed(&self) -> bool {
        self.members.values().all(|entry| entry.is_confirmed)
    }

    /// The members for which `is_selected` accepts the gateway and whether they are confirmed.
    pub fn select(&self, is_selected: impl Fn(&GatewayRef, bool) -> bool) -> Vec<ConnectionId> {
        let members = self.members.iter();
        let going = members.filter(|(_, entry)| is_selected(&entry.gateway, entry.is_confirmed));
        going.map(|(connection, _)| *connection).collect()
    }

    /// The gateway of each member.
    pub fn gateways(&self) -> impl Iterator<Item = &GatewayRef> {
        self.members.values().map(|entry| &entry.gateway)
    }

    /// The gateway of one member or of all members, and whether it has stated the member to this owner.
    pub(super) fn sources(
        &self,
        member: Option<ConnectionId>,
    ) -> impl Iterator<Item = (&GatewayRef, bool)> {
        let bound = member.map_or(Bound::Unbounded, Bound::Included);
        let entries = self.members.range((bound, bound));
        entries.map(|(_, entry)| (&entry.gateway, entry.is_confirmed))
    }

    /// The memory of the roster, in bytes.
    pub fn memory(&self) -> usize {
        // The first nodes of both trees have room for eleven entries.
        let trees = if self.is_empty() { 0 } else { 1_536 };
        trees
            + self.members.len() * MEMBER_MEMORY
            + self.users.len() * USER_MEMORY
            + self.texts
            + self.texts / 8
    }

    /// Whether there are no members.
    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// The number of users.
    pub fn users(&self) -> usize {
        self.users.len()
    }

    /// The number of places that are taken.
    pub fn listed(&self) -> usize {
        match self.lists_connections {
            true => self.members.len(),
            false => self.users.len(),
        }
    }

    /// The number of connections of all users.
    pub fn members(&self) -> usize {
        self.members.len()
    }

    /// The first users after one, as many as fit into an answer, and whether there are
    /// more.
    pub fn page(&self, after: Option<&str>, limit: PayloadLimit) -> (Vec<User>, bool) {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let mut page = Vec::new();
        let mut bytes = 0;
        for (id, here) in self.users.range::<str, _>((from, Bound::Unbounded)) {
            let latest = here.connections.last().filter(|_| !self.lists_connections);
            let info = latest.and_then(|latest| self.members[latest].info.clone());
            bytes += USER_BYTES + id.len() + info.as_ref().map_or(0, |info| info.len());
            if bytes > limit.share(PAGE_BYTES_MAX) && !page.is_empty() {
                return (page, true);
            }
            let id = Arc::clone(id);
            page.push(User { id, info });
        }
        (page, false)
    }

    /// The first members after a connection, as many as fit into an answer, and whether there are
    /// more.
    pub fn members_page(
        &self,
        after: Option<ConnectionId>,
        limit: PayloadLimit,
    ) -> (Vec<Member>, bool) {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let (mut page, mut bytes) = (Vec::new(), 0);
        for (&connection, entry) in self.members.range((from, Bound::Unbounded)) {
            bytes += MEMBER_BYTES + entry.user.len() + entry.info_bytes();
            if bytes > limit.share(PAGE_BYTES_MAX) && !page.is_empty() {
                return (page, true);
            }
            let user = entry.as_user();
            page.push(Member { connection, user });
        }
        (page, false)
    }

    /// The roster for a standby. `None`: there are no members.
    pub fn piece(&self) -> Option<RosterPiece> {
        if self.members.is_empty() {
            return None;
        }
        debug_assert_eq!(
            self.users
                .values()
                .map(|user| user.connections.len())
                .sum::<usize>(),
            self.members.len(),
            "the index of users counts each member once"
        );
        let mut gateways: Vec<GatewayRef> = self.gateways().cloned().collect();
        gateways.sort_unstable();
        gateways.dedup();
        let mut users: Vec<UserPiece> = Vec::new();
        for connection in self.users.values().flat_map(|user| &user.connections) {
            let entry = &self.members[connection];
            let gateway = gateways.binary_search(&entry.gateway).unwrap_or_default();
            let (user, at) = (entry.as_user(), (*connection, gateway as u32));
            match users.last_mut().filter(|last| last.user == user) {
                Some(last) => last.connections.push(at),
                None => users.push(UserPiece {
                    user,
                    connections: vec![at],
                }),
            }
        }
        Some(RosterPiece { gateways, users })
    }

    /// A roster from another process. Inconsistent members are left out.
    pub fn of_piece(piece: &RosterPiece, lists_connections: bool) -> Self {
        let mut roster = Self {
            lists_connections,
            ..Self::default()
        };
        for UserPiece { user, connections } in &piece.users {
            for (connection, gateway) in connections {
                if let Some(gateway) = piece.gateways.get(*gateway as usize) {
                    let member = Member {
                        connection: *connection,
                        user: user.clone(),
                    };
                    roster.insert(&member, gateway, false);
                }
            }
        }
        roster
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use proto::id::Incarnation;
    use proto::presence::Users;

    fn gateway(incarnation: u64) -> GatewayRef {
        GatewayRef {
            id: "g".parse().unwrap(),
            incarnation: Incarnation(incarnation),
        }
    }

    fn connection(number: u64) -> ConnectionId {
        ConnectionId { gateway: 1, number }
    }

    fn member(number: u64, user: &str) -> Member {
        Member {
            connection: connection(number),
            user: User {
                id: user.into(),
                info: Some(format!("{number}").into()),
            },
        }
    }

    fn here(roster: &mut Roster, number: u64, user: &str) {
        roster.enter(&member(number, user), &gateway(1));
    }

    #[test]
    fn the_last_connection_of_a_user_takes_it_along() {
        let mut roster = Roster::default();
        here(&mut roster, 1, "a");
        here(&mut roster, 2, "a");
        let went =
            |roster: &Roster, number| roster.without(connection(number), Format::LATEST).unwrap();
        let first = went(&roster, 1);
        assert!(matches!(first, Change::Went { is_last: false, .. }));
        roster.exit(connection(1));
        assert_eq!((roster.users(), roster.members()), (1, 1));
        let last = went(&roster, 2);
        assert!(matches!(last, Change::Went { is_last: true, .. }));
        roster.exit(connection(2));
        assert!(roster.is_empty());
        assert_eq!(roster.without(connection(2), Format::LATEST), None);
    }

    #[test]
    fn a_member_that_is_stated_twice_is_present_once() {
        let mut roster = Roster::default();
        here(&mut roster, 1, "a");
        let one = member(1, "a");
        assert_eq!(roster.admit(&gateway(1), &one, None), Admission::Present);
        assert_eq!(roster.admit(&gateway(2), &one, None), Admission::Moved);
        assert_eq!(
            roster.admit(&gateway(1), &member(2, "a"), None),
            Admission::New
        );
        roster.unconfirm();
        assert!(!roster.is_confirmed());
        roster.confirm(&gateway(2), connection(1));
        assert!(roster.is_confirmed());
        assert_eq!(roster.select(|of, _| *of == gateway(2)), [connection(1)]);
    }

    #[test]
    fn a_full_roster_takes_further_connections_of_its_users_only() {
        let mut roster = Roster::default();
        for number in 0..USERS_MAX as u64 {
            here(&mut roster, number, &format!("u{number}"));
        }
        let more = USERS_MAX as u64;
        let admit = |user| roster.admit(&gateway(1), &member(more, user), None);
        assert_eq!([admit("u0"), admit("v")], [Admission::New, Admission::Full]);
    }

    #[test]
    fn members_are_listed_by_connection_in_pages() {
        let mut roster = Roster::default();
        for number in 0..10_000 {
            here(&mut roster, number, &format!("user-{}", number % 7));
        }
        let (first, has_more) = roster.members_page(None, PayloadLimit::default());
        assert!(has_more);
        let (second, has_more) = roster.members_page(
            first.last().map(|last| last.connection),
            PayloadLimit::default(),
        );
        assert!(!has_more);
        for (number, listed) in (0..).zip(first.iter().chain(&second)) {
            assert_eq!(listed.connection, connection(number));
            assert_eq!(*listed.user.id, format!("user-{}", number % 7));
        }
        assert_eq!(first.len() + second.len(), 10_000);
    }

    #[test]
    fn pages_fit_an_answer_and_lead_to_the_end() {
        let mut roster = Roster::default();
        let info: Arc<str> = "i".repeat(2_000).into();
        for number in 0..300 {
            let mut one = member(number, &format!("u{number:03}"));
            one.user.info = Some(Arc::clone(&info));
            roster.enter(&one, &gateway(1));
        }
        let (mut all, mut pages) = (Vec::new(), 0);
        loop {
            let after = all.last().map(|user: &User| Arc::clone(&user.id));
            let (page, more) = roster.page(after.as_deref(), PayloadLimit::default());
            let bytes: usize = page.iter().map(|_| 2_000 + 4 + USER_BYTES).sum();
            assert!(bytes <= PAGE_BYTES_MAX);
            all.extend(page);
            pages += 1;
            if !more {
                break;
            }
        }
        assert_eq!((all.len(), pages), (300, 3));
        assert_eq!(
            roster.page(Some("u299"), PayloadLimit::default()),
            (Vec::new(), false)
        );
    }

    proptest! {
        /// The sum of all changes, and the copy of a standby, are equal to the roster.
        #[test]
        fn a_roster_is_the_fold_over_its_changes(moves in prop::collection::vec((0_u64..8, 0_u8..4, any::<bool>()), 0..80)) {
            let mut roster = Roster::default();
            let mut users = Users::default();
            for (number, user, comes) in moves {
                let change = if comes {
                    let one = member(number, &format!("u{user}"));
                    (roster.admit(&gateway(1), &one, None) == Admission::New).then(|| roster.with(one))
                } else {
                    roster.without(connection(number), Format::LATEST)
                };
                if let Some(change) = change {
                    match &change {
                        Change::Came { member, .. } => roster.enter(member, &gateway(1)),
                        Change::Went { connection, .. } => roster.exit(*connection),
                    }
                    prop_assert_eq!(users.apply(&change), change.is_of_users());
                }
            }
            let (page, more) = roster.page(None, PayloadLimit::default());
            prop_assert!(!more);
            prop_assert_eq!(page, users.iter().cloned().collect::<Vec<_>>());
            let piece = roster.piece();
            let copy = piece.as_ref().map(|piece| Roster::of_piece(piece, false)).unwrap_or_default();
            prop_assert_eq!(copy.page(None, PayloadLimit::default()), roster.page(None, PayloadLimit::default()));
            for user in users.iter() {
                let mut living = roster.members.values();
                prop_assert!(living.any(|member| member.as_user() == *user));
            }
            prop_assert_eq!(copy.members(), roster.members());
            prop_assert_eq!(copy.piece(), piece);
        }
    }
}
