//! The gateways that this node knows, with the incarnation and the time of the last message
//! of each.
//!
//! A gateway that is silent for 2 s is [reported](Gateways::report) to the leader. This
//! node does nothing by itself: only gateways that the cluster has [declared
//! dead](Gateways::lose) are dropped.
//!
//! A gateway that is silent for a minute is forgotten together with its interest; without
//! Raft, nothing else would remove it. This is harmless if the gateway is alive: the owner
//! sees in its next beats that it follows more channels than known, and asks it to restate
//! them.
//!
//! Silence counts only while this node receives its own beats from the bus, and is on the
//! main side of a [split](proto::split). Otherwise gateways that work appear silent.

pub mod connections;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use proto::id::{ClusterUuid, GatewayId, GatewayRef, Incarnation};
use proto::inspection::GatewayInfo;
use proto::message::GatewayBeat;
use proto::pace::Pace;
use proto::split::{Side, Split};
use proto::time::Timestamp;
use serde::{Deserialize, Serialize};

use super::gone::Gone;

/// The gateways that are alive, as seen by this node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LiveGateways {
    /// Gateways that have sent a beat.
    pub gateways: BTreeSet<GatewayRef>,
    /// Since when this node has received everything that is sent on the bus; `None`: it
    /// does not at the moment.
    pub hears_since: Option<Timestamp>,
}

impl LiveGateways {
    /// Whether a later incarnation of this gateway is alive.
    pub fn has_replaced(&self, gateway: &GatewayRef) -> bool {
        let mut later = self
            .gateways
            .range(gateway..)
            .filter(|live| *live != gateway);
        later.next().is_some_and(|live| live.id == gateway.id)
    }
}

/// Most gateways that are known. Beyond it, the one that has been silent longest is
/// forgotten.
pub const GATEWAYS_MAX: usize = 4_096;
/// A gateway counts as present for this time after its last message. It sends a beat every
/// 500 ms.
const PRESENT: Duration = Duration::from_secs(2);
/// Silence after which a gateway is forgotten. It is longer than a reconnect. Until then
/// all publications of its channels are sent to it in vain.
const FORGET: Duration = Duration::from_secs(60);
/// How often this node sends a beat, and so receives an echo.
pub const BEAT: Duration = Duration::from_millis(500);
/// Time without an echo after which the bus counts as away.
const ECHO: Duration = Duration::from_secs(2);
/// Time without an echo after which this node stops reporting silent gateways. A shorter
/// outage of the bus makes no gateway silent for [`SILENT`].
const DEAF: Duration = Duration::from_secs(1);
/// Silence of a gateway after which it is reported to the leader.
const SILENT: Duration = Duration::from_secs(2);
/// Gateways may need this much longer than this node to reconnect to the bus.
const SETTLE: Duration = Duration::from_secs(2);
/// How often strangers are logged.
const COMPLAIN: Duration = Duration::from_secs(10);

/// The gateways from which a node has received beats or requests.
#[derive(Debug)]
pub struct Gateways {
    known: BTreeMap<GatewayId, Gateway>,
    /// Gateways that were declared dead in the last minute.
    lost: BTreeMap<GatewayId, Gateway>,
    echo: Option<Echo>,
    /// Whether the bus is split, and this node cannot reach its main side.
    is_cut_off: bool,
    gone: Arc<Gone>,
    /// Whether the last report had any contents.
    reported: bool,
    complaint: Pace,
}

#[derive(Debug)]
struct Gateway {
    incarnation: Incarnation,
    heard_at: Timestamp,
    map_version: u64,
    connections: u32,
    /// Time of the last beat of this incarnation. `None`: there was none, so silence means
    /// nothing.
    beat_at: Option<Timestamp>,
}

/// A node's report of silent gateways.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Silence {
    /// Whether it has the bus: its own beats come back, and no split cuts it off. If not,
    /// gateways that work appear silent.
    pub hears_echo: bool,
    /// Gateways that have been silent for too long.
    pub gateways: BTreeSet<GatewayRef>,
}

#[derive(Debug, Clone, Copy)]
struct Echo {
    last: Timestamp,
    /// Begin of the time without an interruption of [`ECHO`].
    since: Timestamp,
    /// Begin of the time without an interruption of [`DEAF`], in which silence can be
    /// reported.
    keen_since: Timestamp,
}

/// What to do with a message from a gateway.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SenderState {
    /// The incarnation is known.
    Known,
    /// The incarnation is new and replaces earlier ones.
    New,
    /// A later incarnation has replaced this one. The gateway is informed, and its message
    /// is ignored.
    Gone {
        /// The later incarnation.
        newer: Incarnation,
    },
    /// The incarnation was declared dead. The gateway is informed, and its message is
    /// ignored.
    DeclaredGone {
        /// The last incarnation that was declared dead.
        through: Incarnation,
    },
    /// A gateway of another cluster that uses the same cluster name. Its message is
    /// ignored.
    Stranger {
        /// Whether to log it now.
        log: bool,
    },
}

impl Default for Gateways {
    fn default() -> Self {
        Self {
            known: BTreeMap::new(),
            lost: BTreeMap::new(),
            echo: None,
            is_cut_off: false,
            gone: Arc::default(),
            reported: false,
            complaint: Pace::new(COMPLAIN),
        }
    }
}

impl Gateways {
    /// Records a request of a gateway.
    pub fn asked(&mut self, now: Timestamp, from: &GatewayRef, map_version: u64) -> SenderState {
        let heard = self.observe(now, from);
        if let Some(known) = self.incarnation_mut(from) {
            known.map_version = map_version;
        }
        heard
    }

    /// Records a beat of a gateway.
    pub fn beat(&mut self, now: Timestamp, ours: ClusterUuid, beat: &GatewayBeat) -> SenderState {
        if beat.cluster != ours {
            let log = self.complaint.allows(now);
            return SenderState::Stranger { log };
        }
        let heard = self.observe(now, &beat.from);
        if let Some(known) = self.incarnation_mut(&beat.from) {
            known.map_version = beat.map_version;
            known.connections = beat.connections;
            known.beat_at = Some(now);
        }
        heard
    }

    /// Whether this incarnation of a gateway is known.
    pub fn knows(&self, gateway: &GatewayRef) -> bool {
        let known = self.known.get(&gateway.id);
        known.is_some_and(|known| known.incarnation == gateway.incarnation)
    }

    /// Records that this node's own beat has come back.
    pub fn echo(&mut self, now: Timestamp) {
        let since = match self.echo {
            Some(echo) if now.since(echo.last) < ECHO => echo.since,
            _ => now,
        };
        let keen_since = match self.echo {
            Some(echo) if now.since(echo.last) < DEAF => echo.keen_since,
            _ => now,
        };
        self.echo = Some(Echo {
            last: now,
            since,
            keen_since,
        });
    }

    /// Takes this node's side of a split bus. Has to be called before each report.
    pub fn set_side(&mut self, now: Timestamp, split: &Split) {
        let side = split.side(self.present(now) > 0);
        self.is_cut_off = side == Side::CutOff;
        if side != Side::Main
            && let Some(echo) = &mut self.echo
        {
            (echo.since, echo.keen_since) = (now, now);
        }
    }

    /// The gateways that are alive, and since when this node would receive others.
    pub fn around(&self, now: Timestamp) -> LiveGateways {
        let there = self
            .known
            .iter()
            .filter(|(_, known)| known.beat_at.is_some());
        let life = |(id, known): (&GatewayId, &Gateway)| GatewayRef {
            id: id.clone(),
            incarnation: known.incarnation,
        };
        let echo = self.echo.filter(|echo| now.since(echo.last) < ECHO);
        LiveGateways {
            gateways: there.map(life).collect(),
            hears_since: echo.map(|echo| echo.since),
        }
    }

    /// Removes and returns the next gateway that is forgotten now. The caller treats it as
    /// dead.
    pub fn forget(&mut self, now: Timestamp) -> Option<GatewayRef> {
        let heard_at = |(_, gateway): &(&GatewayId, &Gateway)| gateway.heard_at;
        let one = if self.known.len() > GATEWAYS_MAX {
            self.known.iter().min_by_key(heard_at)
        } else {
            let from = self.echo.filter(|echo| now.since(echo.last) < ECHO)?.since;
            let silent = |gateway: &Gateway| now.since(gateway.heard_at.max(from)) >= FORGET;
            let mut known = self.known.iter();
            known.find(|(_, gateway)| gateway.beat_at.is_some() && silent(gateway))
        };
        let id = one?.0.clone();
        let incarnation = self.known.remove(&id)?.incarnation;
        Some(GatewayRef { id, incarnation })
    }

    /// Takes the list of gateways that were declared dead. Returns those that are new in
    /// it.
    pub fn lose(&mut self, gone: &Arc<Gone>) -> Vec<GatewayRef> {
        if Arc::ptr_eq(gone, &self.gone) {
            return Vec::new();
        }
        let before = std::mem::replace(&mut self.gone, Arc::clone(gone));
        let lost: Vec<GatewayRef> = gone.since(&before).collect();
        for gateway in &lost {
            let known = self.known.get(&gateway.id);
            if known.is_some_and(|known| known.incarnation <= gateway.incarnation) {
                self.move_to_lost(&gateway.id);
            }
        }
        lost
    }

    /// The report for the leader: that this node does not have the bus, or the
    /// silent gateways. It is repeated while there is something to report, and once more
    /// afterwards.
    pub fn report(&mut self, now: Timestamp) -> Option<Silence> {
        let silence = Silence {
            hears_echo: self.receives_echo(now) && !self.is_cut_off,
            gateways: self.silent(now).into_iter().collect(),
        };
        let is_any = !silence.gateways.is_empty() || !silence.hears_echo;
        let before = std::mem::replace(&mut self.reported, is_any);
        (is_any || before).then_some(silence)
    }

    /// Whether this node's own beats come back, so that silence means something.
    fn receives_echo(&self, now: Timestamp) -> bool {
        self.echo.is_some_and(|echo| now.since(echo.last) < DEAF)
    }

    /// Gateways that have sent a beat and are silent: for two seconds since their last
    /// beat, or since two seconds after the echo came back. Because all of them have sent a
    /// beat since this node started, the time of the start does not matter.
    fn silent(&self, now: Timestamp) -> Vec<GatewayRef> {
        let Some(echo) = self.echo.filter(|_| self.receives_echo(now)) else {
            return Vec::new();
        };
        let from = echo.keen_since + SETTLE;
        // While an echo is overdue, the bus may be away.
        let until = now.min(echo.last + BEAT);
        let silent = self.known.iter().filter(|(_, gateway)| {
            let beat_at = gateway.beat_at;
            beat_at.is_some_and(|beat_at| until.since(beat_at.max(from)) >= SILENT)
        });
        let life = |(id, gateway): (&GatewayId, &Gateway)| GatewayRef {
            id: id.clone(),
            incarnation: gateway.incarnation,
        };
        silent.map(life).collect()
    }

    /// Number of gateways that are present.
    pub fn present(&self, now: Timestamp) -> usize {
        let known = self.known.values();
        known
            .filter(|gateway| now.since(gateway.heard_at) < PRESENT)
            .count()
    }

    /// All known gateways, for operators. They fit into one message, because there are at
    /// most [`GATEWAYS_MAX`].
    pub fn describe(&self, now: Timestamp) -> Vec<GatewayInfo> {
        let info = |(id, gateway): (&GatewayId, &Gateway)| GatewayInfo {
            name: id.clone(),
            incarnation: gateway.incarnation,
            heard_ms: now.since(gateway.heard_at).as_millis() as u64,
            map_version: gateway.map_version,
            connections: gateway.connections,
        };
        self.known.iter().map(info).collect()
    }

    fn observe(&mut self, now: Timestamp, from: &GatewayRef) -> SenderState {
        let through = self.gone.through(from);
        let known = self.known.get_mut(&from.id);
        match known {
            Some(known) if from.incarnation < known.incarnation => SenderState::Gone {
                newer: known.incarnation,
            },
            Some(known) if from.incarnation == known.incarnation => {
                known.heard_at = now;
                SenderState::Known
            }
            _ if let Some(through) = through => SenderState::DeclaredGone { through },
            _ => {
                let gateway = Gateway {
                    incarnation: from.incarnation,
                    heard_at: now,
                    map_version: 0,
                    connections: 0,
                    beat_at: None,
                };
                self.known.insert(from.id.clone(), gateway);
                SenderState::New
            }
        }
    }

    fn incarnation_mut(&mut self, of: &GatewayRef) -> Option<&mut Gateway> {
        let known = self.known.get_mut(&of.id);
        known.filter(|known| known.incarnation == of.incarnation)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proto::codec::{self, PAYLOAD_BYTES_MAX};
    use proto::id::{ID_BYTES_MAX, NodeRef};
    use proto::inspection::Answer;
    use proto::message::{Message, Replies, Reply};

    const OURS: ClusterUuid = ClusterUuid(1);

    fn gateway(id: &str, incarnation: u64) -> GatewayRef {
        GatewayRef {
            id: id.parse().unwrap(),
            incarnation: Incarnation(incarnation),
        }
    }

    fn beat(from: GatewayRef, connections: u32) -> GatewayBeat {
        GatewayBeat {
            from,
            cluster: OURS,
            map_version: 3,
            namespaces: 0,
            connections,
            interest: Vec::new(),
        }
    }

    /// Echoes every 500 ms, from one time to another.
    fn echo(gateways: &mut Gateways, from: u64, to: u64) {
        for at in (from..=to).step_by(500) {
            gateways.echo(Timestamp(at));
        }
    }

    #[test]
    fn a_higher_incarnation_is_new_and_a_lower_one_is_gone() {
        let mut gateways = Gateways::default();
        let now = Timestamp(0);
        assert_eq!(gateways.asked(now, &gateway("g", 2), 1), SenderState::New);
        assert_eq!(gateways.asked(now, &gateway("g", 2), 1), SenderState::Known);
        let newer = gateway("g", 3);
        assert_eq!(gateways.beat(now, OURS, &beat(newer, 7)), SenderState::New);
        let gone = SenderState::Gone {
            newer: Incarnation(3),
        };
        assert_eq!(gateways.asked(now, &gateway("g", 2), 99), gone);
        assert_eq!(gateways.beat(now, OURS, &beat(gateway("g", 2), 99)), gone);
        assert!(gateways.knows(&gateway("g", 3)) && !gateways.knows(&gateway("g", 2)));
        let info = &gateways.describe(Timestamp(40))[0];
        let seen = (info.incarnation.0, info.map_version, info.connections);
        assert_eq!(
            seen,
            (3, 3, 7),
            "messages of a replaced incarnation change nothing"
        );
        assert_eq!(info.heard_ms, 40);
    }

    #[test]
    fn beats_of_another_cluster_are_ignored_and_rarely_logged() {
        let mut gateways = Gateways::default();
        let stranger = GatewayBeat {
            cluster: ClusterUuid(2),
            ..beat(gateway("g", 1), 1)
        };
        let mut hear = |at| gateways.beat(Timestamp(at), OURS, &stranger);
        assert_eq!(hear(0), SenderState::Stranger { log: true });
        assert_eq!(hear(9_999), SenderState::Stranger { log: false });
        assert_eq!(hear(10_000), SenderState::Stranger { log: true });
        assert_eq!(gateways.describe(Timestamp(0)), []);
    }

    #[test]
    fn gateways_with_recent_beats_are_present() {
        let mut gateways = Gateways::default();
        gateways.asked(Timestamp(0), &gateway("a", 1), 1);
        gateways.asked(Timestamp(1_000), &gateway("b", 1), 1);
        assert_eq!(gateways.present(Timestamp(1_999)), 2);
        assert_eq!(gateways.present(Timestamp(2_000)), 1);
        assert_eq!(gateways.present(Timestamp(3_000)), 0);
    }

    #[test]
    fn long_silent_gateway_is_forgotten() {
        let mut gateways = Gateways::default();
        gateways.beat(Timestamp(0), OURS, &beat(gateway("a", 1), 0));
        gateways.asked(Timestamp(0), &gateway("b", 1), 1);
        echo(&mut gateways, 0, 60_000);
        assert_eq!(gateways.forget(Timestamp(59_999)), None);
        assert_eq!(gateways.forget(Timestamp(60_000)), Some(gateway("a", 1)));
        assert_eq!(gateways.forget(Timestamp(60_000)), None, "b never beats");
    }

    #[test]
    fn silence_while_the_bus_is_away_does_not_count() {
        let mut gateways = Gateways::default();
        gateways.beat(Timestamp(0), OURS, &beat(gateway("a", 1), 0));
        assert_eq!(gateways.forget(Timestamp(900_000)), None, "no echo at all");
        echo(&mut gateways, 900_000, 950_000);
        assert_eq!(gateways.forget(Timestamp(953_000)), None, "no echo now");
        echo(&mut gateways, 953_000, 1_013_000);
        assert_eq!(
            gateways.forget(Timestamp(1_012_999)),
            None,
            "a break between"
        );
        assert_eq!(gateways.forget(Timestamp(1_013_000)), Some(gateway("a", 1)));
    }

    #[test]
    fn gateway_without_beats_is_silent_despite_requests() {
        let mut gateways = Gateways::default();
        echo(&mut gateways, 0, 9_500);
        gateways.beat(Timestamp(6_000), OURS, &beat(gateway("a", 1), 0));
        gateways.asked(Timestamp(7_000), &gateway("a", 1), 1);
        gateways.asked(Timestamp(7_000), &gateway("b", 1), 1);
        assert_eq!(gateways.silent(Timestamp(7_999)), []);
        assert_eq!(gateways.silent(Timestamp(8_000)), [gateway("a", 1)]);
        gateways.beat(Timestamp(8_000), OURS, &beat(gateway("a", 2), 0));
        assert_eq!(gateways.silent(Timestamp(9_999)), []);
        assert_eq!(gateways.silent(Timestamp(10_000)), [gateway("a", 2)]);
    }

    #[test]
    fn bus_outage_resets_the_silence_of_gateways() {
        let mut gateways = Gateways::default();
        assert!(!gateways.receives_echo(Timestamp(0)));
        echo(&mut gateways, 0, 5_000);
        gateways.beat(Timestamp(5_000), OURS, &beat(gateway("a", 1), 0));
        assert!(gateways.receives_echo(Timestamp(5_999)));
        assert!(!gateways.receives_echo(Timestamp(6_000)));
        assert_eq!(gateways.silent(Timestamp(9_000)), [], "we are deaf");
        echo(&mut gateways, 9_000, 13_000);
        assert_eq!(gateways.silent(Timestamp(12_999)), []);
        assert_eq!(gateways.silent(Timestamp(13_000)), [gateway("a", 1)]);
    }

    #[test]
    fn two_short_outages_of_the_bus_make_no_gateway_silent() {
        let mut gateways = Gateways::default();
        echo(&mut gateways, 0, 6_000);
        gateways.beat(Timestamp(5_800), OURS, &beat(gateway("a", 1), 0));
        gateways.echo(Timestamp(6_999));
        assert_eq!(gateways.silent(Timestamp(7_900)), []);
        gateways.echo(Timestamp(7_950));
        assert_eq!(gateways.silent(Timestamp(7_950)), [gateway("a", 1)]);
    }

    #[test]
    fn silence_is_reported_while_it_lasts_and_once_after() {
        let mut gateways = Gateways::default();
        echo(&mut gateways, 0, 8_000);
        gateways.beat(Timestamp(6_000), OURS, &beat(gateway("a", 1), 0));
        assert_eq!(gateways.report(Timestamp(7_999)), None);
        let silence = |of: &[GatewayRef]| {
            Some(Silence {
                hears_echo: true,
                gateways: of.iter().cloned().collect(),
            })
        };
        for at in [8_000, 8_250] {
            assert_eq!(gateways.report(Timestamp(at)), silence(&[gateway("a", 1)]));
        }
        gateways.beat(Timestamp(8_300), OURS, &beat(gateway("a", 1), 0));
        assert_eq!(gateways.report(Timestamp(8_500)), silence(&[]));
        assert_eq!(gateways.report(Timestamp(8_750)), None);
    }

    #[test]
    fn dead_gateway_is_refused_until_its_next_incarnation() {
        let mut gateways = Gateways::default();
        let now = Timestamp(0);
        gateways.beat(now, OURS, &beat(gateway("a", 1), 0));
        gateways.beat(now, OURS, &beat(gateway("b", 2), 0));
        let mut gone = Gone::default();
        gone.declare(5, gateway("a", 1));
        gone.declare(5, gateway("b", 1));
        let gone = Arc::new(gone);
        let lost = gateways.lose(&gone);
        assert_eq!(lost, [gateway("a", 1), gateway("b", 1)]);
        assert_eq!(gateways.lose(&gone), [], "once");
        let through = Incarnation(1);
        let told = SenderState::DeclaredGone { through };
        assert_eq!(gateways.asked(now, &gateway("a", 1), 1), told);
        assert_eq!(gateways.beat(now, OURS, &beat(gateway("a", 1), 0)), told);
        let known: Vec<_> = gateways.describe(now);
        assert_eq!(known.len(), 1, "b has another incarnation");
        assert_eq!(gateways.asked(now, &gateway("a", 2), 1), SenderState::New);
        let newer = Incarnation(2);
        let superseded = SenderState::Gone { newer };
        assert_eq!(gateways.asked(now, &gateway("a", 1), 1), superseded);
    }

    #[test]
    fn full_registry_evicts_the_longest_silent_gateway_and_fits_a_message() {
        let mut gateways = Gateways::default();
        let name = |n: usize| format!("{n:0ID_BYTES_MAX$}");
        for n in 0..GATEWAYS_MAX {
            let at = if n == 9 { 0 } else { 1 + n as u64 };
            let mut beat = beat(gateway(&name(n), u64::MAX), u32::MAX);
            beat.map_version = u64::MAX;
            gateways.beat(Timestamp(at), OURS, &beat);
        }
        let now = Timestamp(10_000);
        assert_eq!(gateways.forget(now), None);
        let reply = Reply::Inspected {
            id: u64::MAX,
            answer: Answer::Gateways(gateways.describe(Timestamp(u64::MAX))),
        };
        let message = Message::Replies(Replies {
            from: NodeRef {
                id: name(0).parse().unwrap(),
                incarnation: Incarnation(u64::MAX),
            },
            to: Incarnation(u64::MAX),
            map_version: u64::MAX,
            replies: vec![reply],
        });
        assert!(
            codec::encode(proto::format::Format::LATEST, OURS, &message).len() <= PAYLOAD_BYTES_MAX
        );
        gateways.asked(now, &gateway("one-more", 1), 1);
        let forgotten = gateways.forget(now).expect("one makes room");
        assert_eq!(forgotten.id.as_str(), name(9));
        assert_eq!(gateways.forget(now), None);
    }

    #[test]
    fn a_node_in_the_minority_of_a_split_reports_no_gateway_but_the_loss_of_the_bus() {
        let nodes = ["a", "b", "c"].map(|id| id.parse::<proto::id::NodeId>().unwrap());
        let mut split = Split::of_node(nodes[0].clone());
        let mut gateways = Gateways::default();
        let silent = Gateway {
            incarnation: Incarnation(1),
            heard_at: Timestamp(0),
            map_version: 1,
            connections: 0,
            beat_at: Some(Timestamp(0)),
        };
        gateways.known.insert("g".parse().unwrap(), silent);
        for now in (0..=9_000).step_by(250).map(Timestamp) {
            gateways.echo(now);
            split.beat(now, &nodes[0]);
            split.check(now, nodes.clone().into());
            gateways.set_side(now, &split);
            assert_eq!(gateways.report(now), None, "it still searches");
        }
        let now = Timestamp(9_000);
        split.choose(now, &[]);
        gateways.set_side(now, &split);
        let lost = Silence {
            hears_echo: false,
            gateways: BTreeSet::new(),
        };
        assert_eq!(gateways.report(now), Some(lost));
    }
}
