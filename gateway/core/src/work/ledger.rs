//! The bytes of one resource, by payer, and the requests that wait for them.
//!
//! A payer that fills the limit must not stop the others. So a payer that uses little is admitted
//! beyond the limit, up to twice as much. The requests of one payer are admitted in order.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::task::Waker;

use super::{Payer, Resource};

/// A payer uses little up to the limit divided by this number.
const SMALL_PAYER: usize = 8;

/// The bytes of one resource.
#[derive(Debug)]
pub struct Ledger {
    resource: Resource,
    bytes_max: usize,
    bytes: usize,
    by_payer: HashMap<Payer, usize>,
    /// By the numbers of their entries.
    waiting: HashMap<Payer, BTreeMap<u64, Waker>>,
    /// The numbers of the answers that have bytes, and may need more.
    growing: BTreeSet<u64>,
    /// The one answer of a payer that has grown without room, until it is written.
    overdrawn: HashMap<Payer, u64>,
    last_number: u64,
}

/// The bytes of one request or connection.
#[derive(Debug)]
pub struct Entry {
    payer: Payer,
    /// Zero until it first asks for room.
    number: u64,
    bytes: usize,
}

impl Entry {
    /// An entry without bytes.
    pub fn new(payer: Payer) -> Self {
        Self {
            payer,
            number: 0,
            bytes: 0,
        }
    }

    /// Whether its ledger may know it.
    pub fn has_asked(&self) -> bool {
        self.number > 0
    }

    /// Whose share it uses.
    pub fn payer(&self) -> &Payer {
        &self.payer
    }

    /// The bytes that are counted.
    pub fn bytes(&self) -> usize {
        self.bytes
    }
}

impl Ledger {
    /// Nothing is counted.
    pub fn new(resource: Resource, bytes_max: usize) -> Self {
        Self {
            resource,
            bytes_max,
            bytes: 0,
            by_payer: HashMap::new(),
            waiting: HashMap::new(),
            growing: BTreeSet::new(),
            overdrawn: HashMap::new(),
            last_number: 0,
        }
    }

    /// Whether nothing is counted, and nothing waits.
    pub fn is_empty(&self) -> bool {
        self.bytes == 0
            && self.waiting.is_empty()
            && self.growing.is_empty()
            && self.overdrawn.is_empty()
    }

    /// Whether a payer may have more bytes.
    fn has_room(&self, payer: &Payer, more: usize) -> bool {
        let of_payer = self.by_payer.get(payer).copied().unwrap_or_default() + more;
        let is_small = of_payer <= self.bytes_max / SMALL_PAYER;
        self.bytes + more <= self.bytes_max.saturating_mul(1 + usize::from(is_small))
    }

    /// Admits more bytes. Otherwise the `waker`, if there is one, learns when to ask again.
    ///
    /// An entry counts as half of the limit at most, so that each valid request can pass. Only the
    /// oldest answer grows beyond that, or without room, so answers cannot wait for each other. It has to be
    /// written before the next one of its payer may do so.
    pub fn admit(&mut self, entry: &mut Entry, more: usize, waker: Option<&Waker>) -> bool {
        if entry.number == 0 {
            self.last_number += 1;
            entry.number = self.last_number;
        }
        let counted = more.min((self.bytes_max / 2).saturating_sub(entry.bytes));
        let line = self.waiting.get(&entry.payer);
        let is_first = line
            .and_then(|line| line.keys().next())
            .is_none_or(|first| *first >= entry.number);
        let has_room = counted == 0 || is_first && self.has_room(&entry.payer, counted);
        let is_admitted = match self.growing.contains(&entry.number) {
            true => has_room && counted == more || self.overdraw(entry),
            false => has_room,
        };
        if is_admitted {
            self.growing
                .extend((self.resource == Resource::Answers).then_some(entry.number));
            self.set(entry, entry.bytes + counted);
            self.stop_waiting(entry);
        } else if let Some(waker) = waker {
            let line = self.waiting.entry(entry.payer.clone()).or_default();
            line.insert(entry.number, waker.clone());
        }
        is_admitted
    }

    /// Whether an answer may grow without room.
    fn overdraw(&mut self, entry: &Entry) -> bool {
        if self.growing.first() == Some(&entry.number) {
            self.overdrawn
                .entry(entry.payer.clone())
                .or_insert(entry.number);
        }
        self.overdrawn.get(&entry.payer) == Some(&entry.number)
    }

    /// Counts this many bytes for an entry, with or without room.
    pub fn set(&mut self, entry: &mut Entry, bytes: usize) {
        let before = std::mem::replace(&mut entry.bytes, bytes);
        self.bytes = self.bytes + bytes - before;
        match self.by_payer.get_mut(&entry.payer) {
            Some(of_payer) if *of_payer + bytes == before => _ = self.by_payer.remove(&entry.payer),
            Some(of_payer) => *of_payer = *of_payer + bytes - before,
            None if bytes > 0 => drop(self.by_payer.insert(entry.payer.clone(), bytes)),
            None => {}
        }
        if bytes < before {
            self.wake();
        }
    }

    /// An entry needs no more room, and keeps at most this many bytes.
    pub fn finish(&mut self, entry: &mut Entry, bytes: usize) {
        self.stop_waiting(entry);
        let is_repaid = bytes == 0
            && self.overdrawn.get(&entry.payer) == Some(&entry.number)
            && self.overdrawn.remove(&entry.payer).is_some();
        if self.growing.remove(&entry.number) || is_repaid {
            self.wake();
        }
        self.set(entry, bytes.min(entry.bytes));
    }

    /// An entry leaves the line of its payer, if it has waited.
    pub fn stop_waiting(&mut self, entry: &Entry) {
        if let Some(line) = self.waiting.get_mut(&entry.payer)
            && line.remove(&entry.number).is_some()
        {
            if line.is_empty() {
                self.waiting.remove(&entry.payer);
            }
            self.wake();
        }
    }

    fn wake(&self) {
        let first = self
            .waiting
            .values()
            .filter_map(|line| line.values().next());
        first.for_each(Waker::wake_by_ref);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering};
    use std::task::Wake;

    use proptest::prelude::*;

    use super::*;
    use crate::work::Party;

    fn entry(app: &str, party: Party) -> Entry {
        Entry::new(Payer(app.parse().unwrap(), party))
    }

    struct Flag(AtomicBool);

    impl Wake for Flag {
        fn wake(self: Arc<Self>) {
            self.0.store(true, Ordering::Relaxed);
        }
    }

    #[test]
    fn clients_that_fill_the_limit_leave_room_for_their_backend_and_for_other_apps() {
        let mut ledger = Ledger::new(Resource::Bodies, 800);
        let mut admit = |app, party, bytes| ledger.admit(&mut entry(app, party), bytes, None);
        assert!(admit("a", Party::Clients, 9_000), "it counts as 400");
        assert!(admit("a", Party::Clients, 400));
        assert!(!admit("a", Party::Clients, 1));
        assert!(admit("a", Party::Backend, 100));
        assert!(admit("b", Party::Clients, 100));
        assert!(!admit("b", Party::Clients, 1));
    }

    #[test]
    fn a_small_request_does_not_overtake_one_that_waits() {
        let mut ledger = Ledger::new(Resource::Publishes, 800);
        let [mut first, mut second, mut large, mut small] =
            [(); 4].map(|()| entry("a", Party::Clients));
        assert!(ledger.admit(&mut first, 300, None) && ledger.admit(&mut second, 300, None));
        assert!(!ledger.admit(&mut large, 300, Some(Waker::noop())));
        assert!(!ledger.admit(&mut small, 1, None));
        ledger.finish(&mut first, 0);
        assert!(ledger.admit(&mut large, 300, None) && ledger.admit(&mut small, 1, None));
    }

    #[test]
    fn an_answer_beyond_the_limit_is_written_before_the_next_of_its_payer_grows() {
        let mut ledger = Ledger::new(Resource::Answers, 800);
        let mut all = ["a", "b", "a"].map(|app| entry(app, Party::Clients));
        assert!(all.iter_mut().all(|entry| ledger.admit(entry, 10, None)));
        let [first, other, second] = &mut all;
        for answer in [&mut *first, other] {
            assert!(ledger.admit(answer, 9_000, None));
            ledger.finish(answer, 3_000);
        }
        assert!(!ledger.admit(second, 9_000, None));
        ledger.finish(first, 0);
        assert!(ledger.admit(second, 9_000, None));
    }

    proptest! {
        /// Each answer asks again only when it is woken.
        #[test]
        fn all_answers_get_all_their_pages_within_the_limit(
            answers in prop::collection::vec((0..3_usize, prop::collection::vec(1..300_usize, 1..8)), 1..20),
            turns in prop::collection::vec(any::<prop::sample::Index>(), 16),
        ) {
            let mut ledger = Ledger::new(Resource::Answers, 800);
            let mut open = Vec::from_iter(answers.into_iter().map(|(app, pages)| {
                (entry(["a", "b", "c"][app], Party::Clients), pages, Arc::new(Flag(true.into())))
            }));
            for turn in turns.iter().cycle().take(5_000) {
                let woken = Vec::from_iter((0..open.len()).filter(|at| open[*at].2.0.load(Ordering::Relaxed)));
                if woken.is_empty() {
                    break;
                }
                let at = *turn.get(&woken);
                let (entry, pages, flag) = &mut open[at];
                match pages.last() {
                    Some(page) if ledger.admit(entry, *page, Some(&Arc::clone(flag).into())) => drop(pages.pop()),
                    Some(_) => flag.0.store(false, Ordering::Relaxed),
                    None => ledger.finish(&mut open.remove(at).0, 0),
                }
                prop_assert!(ledger.bytes <= 2 * 800 + 3 * 400);
            }
            prop_assert!(open.is_empty() && ledger.is_empty());
        }
    }
}
