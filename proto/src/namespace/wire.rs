//! Namespaces on the bus. Formats 1 and 2 have only the limits of histories and `standby`.

use serde::{Deserialize, Serialize};

use super::{ClientHistory, HistoryLimits, Namespace, Namespaces, Presence, Slow};
use crate::format::Format;
use crate::payload::PayloadLimit;

#[derive(Serialize, Deserialize)]
pub(super) struct Table {
    rules: Vec<Namespace>,
    rest: HistoryLimits,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    further: Option<FurtherKeys>,
}

/// What format 3 adds.
#[derive(Serialize, Deserialize)]
struct FurtherKeys {
    is_durable_by_default: bool,
    /// The bits of each entry. The table must fit into one message, so they take one byte.
    entries: Vec<u8>,
}

const AGES_FROM_LATEST: u8 = 1;
const IS_DURABLE: u8 = 2;
const SLOW_GAP: u8 = 4;
const PRESENCE_COUNT: u8 = 8;
const HISTORY_HIDDEN: u8 = 16;

/// The hashes by which processes compare their namespaces.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Digests {
    /// Of the keys that formats 1 and 2 send.
    pub partial: u64,
    /// Of all keys.
    pub whole: u64,
}

impl Digests {
    /// The one in the beats of this format.
    pub fn of(self, format: Format) -> u64 {
        match format {
            Format::One | Format::Two => self.partial,
            Format::Three | Format::Four => self.whole,
        }
    }
}

impl Namespaces {
    /// Sends the keys that processes of this format can read.
    pub fn set_format(&mut self, format: Format) {
        self.is_whole = format >= Format::Three;
    }

    /// Whether all keys are sent, or were received.
    pub fn is_whole(&self) -> bool {
        self.is_whole
    }

    /// A hash of the keys that formats 1 and 2 send. Stored logs depend on its value.
    pub fn digest(&self) -> u64 {
        self.hash(false)
    }

    /// The hashes for all formats.
    pub fn digests(&self) -> Digests {
        let [partial, whole] = [false, true].map(|is_whole| self.hash(is_whole));
        Digests { partial, whole }
    }

    /// The digest in the beats of the node that has sent these namespaces.
    pub fn digest_as_sent(&self) -> u64 {
        self.hash(self.is_whole)
    }

    /// Why a node cannot send all keys to gateways, if the bus does not take them.
    pub fn excess(&self, limit: PayloadLimit) -> Option<String> {
        // The rest is for the map, which is in the same reply.
        let (bytes, most) = (self.encode(true).len(), limit.message() / 16 * 15);
        (bytes > most).then(|| {
            format!(
                "its [[namespaces]] take {bytes} bytes on the bus, where {most} are safe, so \
                 gateways may not get them; use fewer or shorter patterns"
            )
        })
    }

    fn hash(&self, is_whole: bool) -> u64 {
        xxhash_rust::xxh3::xxh3_64(&self.encode(is_whole))
    }

    fn encode(&self, is_whole: bool) -> Vec<u8> {
        let table = Table::from(Self {
            is_whole,
            ..self.clone()
        });
        rmp_serde::to_vec(&table).expect("our types always encode into memory")
    }
}

impl From<Namespaces> for Table {
    fn from(all: Namespaces) -> Self {
        let entry = |rule: &Namespace| {
            let bits = [
                (AGES_FROM_LATEST, rule.history.ages_from_latest),
                (IS_DURABLE, rule.is_durable),
                (SLOW_GAP, rule.slow == Slow::Gap),
                (PRESENCE_COUNT, rule.presence == Presence::Count),
                (HISTORY_HIDDEN, rule.client_history == ClientHistory::None),
            ];
            bits.map(|(bit, is_set)| bit * u8::from(is_set))
                .iter()
                .sum()
        };
        Self {
            further: all.is_whole.then(|| FurtherKeys {
                is_durable_by_default: all.is_durable_by_default,
                entries: all.rules.iter().map(entry).collect(),
            }),
            rules: all.rules,
            rest: all.rest,
        }
    }
}

impl From<Table> for Namespaces {
    fn from(table: Table) -> Self {
        let mut all = Self {
            rest: table.rest,
            ..Self::new(table.rules)
        };
        if let Some(further) = table.further {
            (all.is_whole, all.is_durable_by_default) = (true, further.is_durable_by_default);
            for (rule, entry) in all.rules.iter_mut().zip(further.entries) {
                let has = |bit| entry & bit != 0;
                rule.history.ages_from_latest = has(AGES_FROM_LATEST);
                rule.is_durable = has(IS_DURABLE);
                if has(SLOW_GAP) {
                    rule.slow = Slow::Gap;
                }
                if has(PRESENCE_COUNT) {
                    rule.presence = Presence::Count;
                }
                if has(HISTORY_HIDDEN) {
                    rule.client_history = ClientHistory::None;
                }
            }
        }
        all
    }
}
