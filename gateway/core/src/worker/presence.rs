//! Members of presence channels, and clients that have signed in as a user.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use proto::channel::{ChannelKey, ChannelName};
use proto::error::ErrorCode;
use proto::id::ConnectionId;
use proto::message::MissedPublications;
use proto::namespace;
use proto::position::Position;
use proto::presence::{Member, MemberKind, Places, Promotion, User, Users};
use proto::time::Timestamp;

use super::beginnings::{Beginning, Past};
use super::channels::Channels;
use super::clients::{Clients, Departure, SHUTDOWN};
use super::delivery::{Cause, Delivery};
use super::memberships::{Memberships, Way};
use super::resuming::Replay;
use super::rewinding;
use crate::access::admits_streams;
use crate::broadcast::Broadcast;
use crate::edge;
use crate::hub::{Hub, NewMember, ResumedSubscriber, Role, Subscribed};
use crate::protocol::{Acknowledgement, Close, CloseReason, Notice, Recover, Subscription};
use crate::retained::Retained;
use crate::step::Place;
use crate::workers::ConnectionIndex;

/// How long a client whose connection has ended may take to reconnect, before others see that it has
/// left. pusher-js pauses for a second, and a page needs time to load.
const GRACE: Duration = Duration::from_secs(3);
/// The grace of a client that the server has asked to return. It may also need new signatures.
const GRACE_OF_ASKED: Duration = Duration::from_secs(10);
/// The grace of a client whose access has ended.
const GRACE_OF_BANNED: Duration = Duration::from_secs(1);

/// The grace for the end of a connection with this label.
fn grace_after(label: &str) -> Option<Duration> {
    use CloseReason as R;
    match R::ALL.into_iter().find(|reason| reason.label() == label) {
        // Its memory is needed now.
        Some(R::Full) => None,
        Some(
            R::Terminated
            | R::TokenRevoked
            | R::Blocked
            | R::Unauthorized
            | R::UnknownApp
            | R::AppDisabled,
        ) => Some(GRACE_OF_BANNED),
        Some(
            R::GoingAway
            | R::Restarting
            | R::Rebalanced
            | R::TokenExpired
            | R::RevocationUnknown
            | R::KeysUnavailable
            | R::Unacknowledged
            | R::OverCapacity,
        ) => Some(GRACE_OF_ASKED),
        None if label == SHUTDOWN => Some(GRACE_OF_ASKED),
        _ => Some(GRACE),
    }
}

/// The memberships of a worker's clients.
#[derive(Debug, Default)]
pub(super) struct Presence {
    /// Joins and exits that the edge does not know yet, in order.
    changes: VecDeque<edge::Input>,
    memberships: Memberships,
}

/// What a client receives when it has become a member, or may watch the members.
pub(super) struct Welcome {
    pub(super) position: Position,
    pub(super) users: Arc<Users>,
    pub(super) count: Option<u32>,
    pub(super) kept: Option<Retained>,
    pub(super) missed: Option<MissedPublications>,
}

impl Presence {
    /// A client wants to become a member of a channel.
    pub(super) fn join<S: io::Write>(
        &mut self,
        clients: &mut Clients<S>,
        channels: &mut Channels,
        index: ConnectionIndex,
        subscription: &Subscription,
        user: User,
    ) {
        let key = match channels.add(clients, index, subscription, Some(&user)) {
            None | Some((_, Subscribed::Already(_))) => return,
            Some((key, _)) => key,
        };
        clients.set_pending(index);
        self.memberships.insert(index, &key, &user, Way::Subscribed);
        if !matches!(subscription.recover, Recover::Rewind(_))
            || subscription.authorization.rights().past.is_err()
        {
            self.enter(clients, channels, index, &key, user, subscription.cursor());
        }
    }

    /// Asks the edge for the membership of a client that has subscribed.
    pub(super) fn enter<S: io::Write>(
        &mut self,
        clients: &Clients<S>,
        channels: &Channels,
        index: ConnectionIndex,
        key: &ChannelKey,
        user: User,
        cursor: Option<Position>,
    ) {
        let Some(connection) = clients.connection(index) else {
            return;
        };
        let member = Member {
            connection: connection.id(),
            user,
        };
        let (worker, key) = (clients.worker, key.clone());
        let place = Place { worker, index };
        let rules = channels.rules(&key);
        debug_assert!(
            rules.has_roster(),
            "a session joins only channels with members"
        );
        self.changes.push_back(match rules.presence {
            Some(namespace::Presence::Count) => edge::Input::Attend {
                place,
                key,
                member,
                cursor,
            },
            Some(namespace::Presence::List) | None => edge::Input::Enter {
                place,
                key,
                member,
                places: connection.app().places(&rules),
                cursor,
            },
        });
    }

    /// A client wants to become a member of a channel, and needs no list of its users. Without a user it
    /// is only counted.
    pub(super) fn register<S: io::Write>(
        &mut self,
        clients: &Clients<S>,
        channels: &Channels,
        index: ConnectionIndex,
        channel: ChannelName,
        user: Option<(User, Promotion)>,
    ) {
        let Some(connection) = clients.connection(index) else {
            return;
        };
        let (key, worker) = (connection.key(channel), clients.worker);
        let rules = channels.rules(&key);
        let (way, places, (user, promotion)) = match user {
            Some(user) => (Way::Registered, connection.app().places(&rules), user),
            // Such a channel counts its subscribers.
            None if rules.presence == Some(namespace::Presence::Count) => return,
            None => (
                Way::Attending,
                Places::NONE,
                (User::default(), Promotion::Never),
            ),
        };
        self.memberships.insert(index, &key, &user, way);
        self.changes.push_back(edge::Input::Register {
            place: Place { worker, index },
            key,
            places,
            promotion,
            member: Member {
                connection: connection.id(),
                user,
            },
        });
    }

    /// The owner has answered that wish, perhaps again after a failover.
    pub(super) fn registered<S: io::Write>(
        &mut self,
        clients: &mut Clients<S>,
        hub: &Hub,
        index: ConnectionIndex,
        key: &ChannelKey,
        result: Result<MemberKind, ErrorCode>,
    ) {
        let (channel, request) = (&key.channel, None);
        let notice = result.map_or_else(
            |code| Notice::NotJoined {
                channel,
                code,
                request,
            },
            |kind| Notice::Entered(channel, kind),
        );
        if self.memberships.is_registered(index, key) {
            clients.notify(hub, index, notice);
        }
    }

    /// The app of a client has another `listed_max`, or none.
    pub(super) fn relist<S: io::Write>(
        &mut self,
        clients: &mut Clients<S>,
        channels: &Channels,
        index: ConnectionIndex,
    ) {
        let Some(app) = clients.connection(index).map(|it| it.app()) else {
            return;
        };
        let mut is_admitted = true;
        for (key, way) in self.memberships.ways(index) {
            let rules = channels.rules(key);
            match way {
                Way::Subscribed | Way::Interrupted(_) => {}
                Way::Registered => self.changes.push_back(edge::Input::Places {
                    key: key.clone(),
                    places: app.places(&rules),
                }),
                Way::Attending => is_admitted &= admits_streams(app, &rules),
            }
        }
        if !is_admitted {
            let message = "the app no longer has listed_max, so presence channels need a WebSocket";
            clients.close_in_turn(index, Close::new(CloseReason::GoingAway, message));
        }
    }

    /// A subscription has become a member.
    pub(super) fn welcomed(&mut self, index: ConnectionIndex, key: &ChannelKey) {
        self.memberships.welcomed(index, key);
    }

    /// A subscription does not become a member.
    pub(super) fn refused(&mut self, index: ConnectionIndex, key: &ChannelKey) {
        if !self.memberships.is_registered(index, key) {
            self.memberships.remove(index, key);
        }
    }

    /// A client wants to learn whether the user of a channel is online.
    pub(super) fn watch(&mut self, place: Place, connection: ConnectionId, key: ChannelKey) {
        self.changes.push_back(edge::Input::Watch {
            place,
            key,
            connection,
        });
    }

    /// A client is about to unsubscribe. Ends its membership, if it has one. `is_repeated`: it is going to
    /// subscribe again, which then causes neither a leave nor a join.
    pub(super) fn exit(
        &mut self,
        now: Timestamp,
        channels: &Channels,
        index: ConnectionIndex,
        connection: ConnectionId,
        key: &ChannelKey,
        is_repeated: bool,
    ) {
        if self.memberships.remove(index, key)
            || channels.hub.has(index, key) && channels.rules(key).has_roster()
        {
            if is_repeated {
                self.memberships.interrupt(now, index, key, GRACE_OF_ASKED);
            }
            self.changes.push_back(edge::Input::Exit {
                key: key.clone(),
                connection,
                grace: is_repeated.then_some(GRACE_OF_ASKED),
            });
        }
    }

    /// A client has lost its connection, and may come back.
    pub(super) fn exit_all(
        &mut self,
        channels: &Channels,
        index: ConnectionIndex,
        departure: &Departure,
    ) {
        let grace = grace_after(departure.reason);
        for key in self.memberships.remove_all(index) {
            // A client that returns has another connection, so only users are worth waiting for.
            let grace = grace.filter(|_| !key.channel.kind().lists_connections());
            let connection = departure.connection;
            self.changes.push_back(edge::Input::Exit {
                key,
                connection,
                grace,
            });
        }
        for (key, is_watcher) in channels.hub.channels_of(index) {
            if channels.rules(key).has_roster() && !is_watcher {
                let (key, connection) = (key.clone(), departure.connection);
                self.changes.push_back(edge::Input::Exit {
                    key,
                    connection,
                    grace,
                });
            }
        }
    }

    /// The memory of the memberships, here and at the edge.
    pub(super) fn bytes(&self) -> usize {
        self.memberships.bytes() + self.changes.capacity() * size_of::<edge::Input>()
    }

    pub(super) fn bytes_of(&self, index: ConnectionIndex) -> usize {
        self.memberships.bytes_of(index)
    }

    /// Frees what a crowd has left.
    pub(super) fn shrink(&mut self) {
        self.changes.shrink_to(2 * self.changes.len());
    }

    pub(super) fn has_news(&self) -> bool {
        !self.changes.is_empty()
    }

    pub(super) fn next_for_edge(&mut self) -> Option<edge::Input> {
        self.changes.pop_front()
    }
}

impl Welcome {
    /// Lets the subscription of a client begin, if it still waits for this.
    pub(super) fn send<S: io::Write>(
        self,
        delivery: &mut Delivery<'_, S>,
        index: ConnectionIndex,
        key: &ChannelKey,
    ) {
        let Channels { hub, fanout, .. } = &mut *delivery.channels;
        hub.set_roster_bytes(key, self.users.bytes());
        let sweeps = |channel| fanout.is_busy(channel);
        let Some(NewMember {
            channel,
            mut recipient,
            cursor,
            is_live,
        }) = hub.welcome(index, key, self.position, sweeps)
        else {
            return;
        };
        // Encoding thousands of lists that are dropped at once would delay all other clients.
        let bytes = self.users.bytes();
        if recipient.role == Role::Member && delivery.clients.has_no_room_for(bytes) {
            return delivery.clients.close_for_memory(index, bytes);
        }
        if self.count.is_some() && recipient.role == Role::Member {
            recipient.role = Role::Subscriber;
            hub.set_role(index, key, recipient.role);
        }
        if !is_live && !fanout.is_busy(channel) {
            delivery.channels.ask_to_resume(key.clone());
        }
        if recipient.role == Role::Watcher {
            let user = key.channel.user().unwrap_or_default();
            let Delivery {
                clients,
                channels,
                watchlists,
            } = delivery;
            watchlists.set(
                clients,
                &channels.hub,
                index,
                user,
                self.users.contains(user),
            );
        } else {
            let member = ResumedSubscriber {
                recipient,
                cursor,
                told: true,
                changes_after: self.position.offset,
            };
            self.send_to_member(delivery, key, member);
        }
        delivery.clients.set_pending(index);
    }

    /// Sends the list of members, then what the member has missed, then the retained publication.
    fn send_to_member<S: io::Write>(
        self,
        delivery: &mut Delivery<'_, S>,
        key: &ChannelKey,
        member: ResumedSubscriber,
    ) {
        let Self {
            position,
            users,
            count,
            kept,
            missed,
        } = self;
        let ResumedSubscriber {
            recipient, cursor, ..
        } = member;
        let (index, channel) = (recipient.connection, &key.channel);
        let Beginning { request, past } = delivery.channels.beginnings.take(index, channel);
        let missed = match past {
            Past::Forbidden => Some(MissedPublications::Gap(rewinding::forbidden(position))),
            _ => missed,
        };
        let recovered = missed
            .as_ref()
            .map(|missed| matches!(missed, MissedPublications::Publications(_)));
        // Missed publications follow the list, so the client goes on from its old cursor.
        let start = match (recovered, &past) {
            (Some(true), Past::Rewound(page)) => page.start,
            (Some(true), _) => cursor,
            _ => position,
        };
        delivery
            .channels
            .observe_start(delivery.clients, index, key, Some(start));
        let acknowledgement = Acknowledgement {
            channel,
            position: recipient.positions.then_some(start),
            recovered,
            is_truncated: past.is_truncated(),
            request,
        };
        delivery.notify(
            index,
            Notice::Joined {
                acknowledgement,
                users,
                count,
            },
        );
        let rules = delivery.channels.rules(key);
        let is_cache = rules.is_cache && recovered != Some(true);
        if let Some(client) = delivery
            .clients
            .get_mut(index)
            .filter(|_| rules.presence.is_some())
        {
            // The list can be long, and does not count as slow reading.
            client.output.outbox.owe();
        }
        match missed {
            Some(MissedPublications::Publications(publications)) => {
                if let Past::Rewound(page) = &past {
                    delivery.send_page(key, recipient, &page.broadcasts);
                }
                let replay = Replay {
                    key,
                    first: cursor.epoch,
                    latest: position.epoch,
                    publications: &publications,
                };
                delivery.replay(&replay, &[member], Cause::Acknowledged);
                if recipient.positions && start != position {
                    delivery.notify(index, Notice::Advanced { channel, position });
                }
            }
            Some(MissedPublications::Gap(gap)) => delivery.announce_gap(key, &[member], gap),
            None => {}
        }
        if is_cache {
            let kept = kept.map(|kept| Broadcast::kept(key.clone(), kept));
            delivery
                .channels
                .send_cached(delivery.clients, index, key, position, kept.as_deref());
        }
    }
}
