//! What arrives from one incarnation of a node: its direct link, its shared link, and the
//! channels that wait for a publication that one of them may still bring.

use std::collections::BTreeMap;
use std::time::Duration;

use proto::link::Receiver;
use proto::message::LinkKind;
use proto::position::Position;
use proto::time::Timestamp;

use super::context::ChannelAddress;
use super::shared::SharedLink;

/// Channels that may wait at a time. Others ask by position.
const WAITING_MAX: usize = 65_536;
/// How long a channel waits for repairs.
const WAIT: Duration = Duration::from_secs(5);
/// How long a channel waits for the other link, if nothing is known to be missing.
const OTHER_LINK_TIMEOUT: Duration = Duration::from_millis(20);

/// The place of an entry on a link.
#[derive(Debug, Clone, Copy)]
pub(super) struct EntryNumber {
    pub(super) link: LinkKind,
    pub(super) number: u64,
}

/// Both links of one incarnation of a node.
#[derive(Debug, Default)]
pub(super) struct Incoming {
    pub(super) direct: Receiver,
    pub(super) shared: SharedLink,
    /// Channels in which a publication arrived too early.
    waiting: BTreeMap<ChannelAddress, Waiting>,
}

/// What a channel waits for.
#[derive(Debug)]
struct Waiting {
    since: Timestamp,
    /// Holes below these numbers may contain the missing publication.
    direct: u64,
    shared: u64,
    position: Position,
}

impl Incoming {
    /// The receiver of a link; `None`: this gateway does not read it.
    pub(super) fn receiver(&mut self, link: LinkKind) -> Option<&mut Receiver> {
        match link {
            LinkKind::Direct => Some(&mut self.direct),
            LinkKind::Shared => self.shared.receiver(),
        }
    }

    /// Whether the publications before this entry may still arrive without being asked for.
    pub(super) fn may_bring_earlier(&self, link: LinkKind, number: u64) -> bool {
        let lowest = match link {
            LinkKind::Direct => self.direct.lowest_missing(),
            LinkKind::Shared => self.shared.lowest_missing(),
        };
        // The two links of a node are not in order with each other.
        self.shared.is_on() || lowest.is_some_and(|lowest| lowest < number)
    }

    /// An entry has arrived too early. Its channel waits for what is missing. `false`: too
    /// many channels wait already.
    pub(super) fn wait(
        &mut self,
        now: Timestamp,
        EntryNumber { link, number }: EntryNumber,
        channel: ChannelAddress,
        position: Position,
    ) -> bool {
        let room = self.waiting.len() < WAITING_MAX;
        if !room && !self.waiting.contains_key(&channel) {
            return false;
        }
        let (mut direct, mut shared) = (self.direct.next(), self.shared.next());
        match link {
            LinkKind::Direct => direct = number,
            LinkKind::Shared => shared = number,
        }
        let since = self
            .waiting
            .get(&channel)
            .map_or(now, |waiting| waiting.since);
        let waiting = Waiting {
            since,
            direct,
            shared,
            position,
        };
        self.waiting.insert(channel, waiting);
        true
    }

    /// Channels whose wait is over, with the position that they should have reached.
    pub(super) fn done_waiting(&mut self, now: Timestamp) -> Vec<(ChannelAddress, Position)> {
        if self.waiting.is_empty() {
            return Vec::new();
        }
        let direct = self.direct.lowest_missing().unwrap_or(u64::MAX);
        let shared = self.shared.lowest_missing().unwrap_or(u64::MAX);
        let timeout = if self.shared.is_on() {
            OTHER_LINK_TIMEOUT
        } else {
            Duration::ZERO
        };
        let is_over = |waiting: &mut Waiting| {
            let waited = now.since(waiting.since);
            let is_repaired = waiting.direct <= direct && waiting.shared <= shared;
            (is_repaired && waited >= timeout) || waited >= WAIT
        };
        self.waiting
            .extract_if(.., |_, waiting| is_over(waiting))
            .map(|(channel, waiting)| (channel, waiting.position))
            .collect()
    }

    /// This gateway has a new incarnation, so the node numbers the direct link from the
    /// start. Waiting channels are asked for together with all others.
    pub(super) fn begin(&mut self) {
        self.direct = Receiver::default();
        self.shared.forget_request();
        self.waiting.clear();
    }

    /// The channels that waited, when the node is gone.
    pub(super) fn into_waiting(self) -> impl Iterator<Item = ChannelAddress> {
        self.waiting.into_keys()
    }
}
