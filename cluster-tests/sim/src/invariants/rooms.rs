//! Tracks the members of presence channels: who is present, and what each member was
//! notified of. The presence invariants use it.

use std::collections::{BTreeMap, BTreeSet};

use crate::trace::{Channel, Connection, Fact, Process, User, Users};

/// A connection that wants to be a member of a channel.
#[derive(Debug)]
pub(super) struct Member {
    /// The user of the connection.
    pub(super) user: User,
    /// The users that this member sees; `None` until its join is acknowledged.
    pub(super) view: Option<Users>,
    /// How often this member was notified that a user has left.
    pub(super) went: BTreeMap<User, usize>,
    /// Its gateway was declared gone. The member does not count until the gateway states
    /// it again.
    is_lost: bool,
}

impl Member {
    /// A member without an acknowledgement may not be present yet, nor one whose gateway was declared
    /// gone.
    fn is_surely_in(&self) -> bool {
        self.view.is_some() && !self.is_lost
    }
}

#[derive(Debug, Default)]
pub(super) struct Rooms {
    /// Members whose connections are open.
    pub(super) members: BTreeMap<(Channel, Connection), Member>,
    /// How often the last certain connection of a user left a channel, or was lost with its gateway.
    pub(super) absences: BTreeMap<(Channel, User), usize>,
    /// Connections that left without an acknowledgement while their user was present. Their join
    /// may still be on its way, and arrive when the user has gone.
    late_visits: BTreeMap<(Channel, User), usize>,
    /// How often a gateway was declared gone.
    pub(super) gone: usize,
    at: BTreeMap<Connection, u8>,
    /// Subscriptions of other channels, and whether they are acknowledged.
    subscribers: BTreeMap<(Channel, Connection), bool>,
}

impl Rooms {
    /// Takes the next fact of a trace.
    pub(super) fn see(&mut self, fact: &Fact) {
        match *fact {
            Fact::Connected {
                connection,
                gateway,
                ..
            } => {
                self.at.insert(connection, gateway);
            }
            Fact::Subscribed {
                connection,
                channel,
                ..
            } => {
                self.subscribers.insert((channel, connection), false);
            }
            Fact::Attached {
                connection,
                channel,
                ..
            } => {
                self.subscribers
                    .entry((channel, connection))
                    .and_modify(|is_acknowledged| *is_acknowledged = true);
            }
            Fact::Unsubscribed {
                connection,
                channel,
            } => {
                self.subscribers.remove(&(channel, connection));
            }
            Fact::Closed { connection } => self.close(connection),
            Fact::Ended {
                process: Process::Gateway(gateway),
            } => {
                let ended = self.at.iter().filter(|(_, at)| **at == gateway);
                let ended: Vec<Connection> = ended.map(|(connection, _)| *connection).collect();
                for connection in ended {
                    self.close(connection);
                }
            }
            Fact::Gone { gateway, .. } => {
                self.gone += 1;
                let before = self.surely_present();
                for ((_, connection), member) in &mut self.members {
                    member.is_lost |= self.at.get(connection) == Some(&gateway);
                }
                for lost in &before - &self.surely_present() {
                    *self.absences.entry(lost).or_default() += 1;
                }
            }
            Fact::Enters {
                connection,
                channel,
                user,
            } => {
                let member = Member {
                    user,
                    view: None,
                    went: BTreeMap::new(),
                    is_lost: false,
                };
                self.members.insert((channel, connection), member);
            }
            Fact::Exits {
                connection,
                channel,
            } => self.exit(channel, connection),
            Fact::Entered {
                connection,
                channel,
                users,
            } => {
                if let Some(member) = self.members.get_mut(&(channel, connection)) {
                    member.view = Some(users);
                }
            }
            Fact::MemberAdded {
                connection,
                channel,
                user,
            } => {
                if let Some(view) = self.view(channel, connection) {
                    *view |= 1 << user;
                }
            }
            Fact::MemberRemoved {
                connection,
                channel,
                user,
            } => {
                if let Some(member) = self.members.get_mut(&(channel, connection)) {
                    *member.went.entry(user).or_default() += 1;
                }
                if let Some(view) = self.view(channel, connection) {
                    *view &= !(1 << user);
                }
            }
            _ => {}
        }
    }

    /// Whether a user is a member of a channel at no gateway except these.
    pub(super) fn is_only_at(
        &self,
        channel: Channel,
        user: User,
        gateways: impl Fn(u8) -> bool,
    ) -> bool {
        let members = self
            .members
            .range((channel, 0)..=(channel, Connection::MAX));
        let mut members = members.filter(|(_, member)| member.user == user);
        let at = |connection: &Connection| self.at.get(connection).copied();
        members.all(|((_, connection), _)| at(connection).is_some_and(&gateways))
    }

    /// Whether any client wants a channel.
    pub(super) fn is_occupied(&self, channel: Channel) -> bool {
        self.users(channel) != 0 || self.subscribers.keys().any(|(of, _)| *of == channel)
    }

    /// Whether any client at one of these gateways has an acknowledged subscription.
    pub(super) fn is_surely_occupied(
        &self,
        channel: Channel,
        gateways: impl Fn(u8) -> bool,
    ) -> bool {
        let members = self
            .members
            .iter()
            .map(|(key, member)| (key, member.view.is_some()));
        let mut all = members.chain(
            self.subscribers
                .iter()
                .map(|(key, is_acknowledged)| (key, *is_acknowledged)),
        );
        all.any(|((of, connection), is_acknowledged)| {
            *of == channel
                && is_acknowledged
                && self
                    .at
                    .get(connection)
                    .is_none_or(|gateway| gateways(*gateway))
        })
    }

    /// The users that are really present.
    pub(super) fn users(&self, channel: Channel) -> Users {
        let members = self.of(channel);
        members.fold(0, |users, member| users | 1 << member.user)
    }

    fn surely_present(&self) -> BTreeSet<(Channel, User)> {
        let members = self
            .members
            .iter()
            .filter(|(_, member)| member.is_surely_in());
        members
            .map(|((channel, _), member)| (*channel, member.user))
            .collect()
    }

    fn of(&self, channel: Channel) -> impl Iterator<Item = &Member> {
        let members = self
            .members
            .range((channel, 0)..=(channel, Connection::MAX));
        members.map(|(_, member)| member)
    }

    fn view(&mut self, channel: Channel, connection: Connection) -> Option<&mut Users> {
        self.members.get_mut(&(channel, connection))?.view.as_mut()
    }

    fn close(&mut self, connection: Connection) {
        self.at.remove(&connection);
        self.subscribers.retain(|(_, of), _| *of != connection);
        let of = self.members.keys().filter(|(_, of)| *of == connection);
        let channels: Vec<Channel> = of.map(|(channel, _)| *channel).collect();
        for channel in channels {
            self.exit(channel, connection);
        }
    }

    fn exit(&mut self, channel: Channel, connection: Connection) {
        let Some(member) = self.members.remove(&(channel, connection)) else {
            return;
        };
        let is_other = |other: &Member| other.user == member.user && other.is_surely_in();
        let key = (channel, member.user);
        if !self.of(channel).any(is_other) {
            let late = self.late_visits.remove(&key).unwrap_or_default();
            *self.absences.entry(key).or_default() += 1 + late;
        } else if member.view.is_none() {
            *self.late_visits.entry(key).or_default() += 1;
        }
    }
}
