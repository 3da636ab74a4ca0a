//! Losses in *sparse* channels, where a skipped offset proves nothing. Joins and leaves of
//! Centrifuge clients take offsets, and these clients do not learn at which offset a new epoch has
//! continued theirs. So each reader keeps the numbers that it has received, and a publication that
//! all readers have passed must be among them.

use std::collections::HashSet;

use super::{Ledger, Nanos, Number, Reader, State};

#[derive(Debug, Default)]
pub(super) struct Receipts {
    /// The open publications that the reader has received.
    pub(super) received: HashSet<Number>,
    /// Publications that it has passed without receiving them. A gap notice may still follow.
    pub(super) skipped: Vec<Number>,
}

impl State {
    /// A publication can be in any gap that was announced after it was sent.
    pub(super) fn has_gap_since(&self, sent: Nanos) -> bool {
        self.gap.is_some_and(|gap| gap >= sent)
    }

    /// All readers have passed a publication.
    pub(super) fn pass(&mut self, number: Number, sent: Nanos) {
        if !self.receipts.received.remove(&number) && !self.has_gap_since(sent) {
            self.receipts.skipped.push(number);
        }
    }
}

impl Ledger {
    /// Sets whether the channels are sparse.
    pub(in crate::verify) fn sparse(self, is_sparse: bool) -> Self {
        Self { is_sparse, ..self }
    }

    pub(super) fn record_receipt(&mut self, reader: Reader, number: Option<Number>) {
        self.judge_skipped(reader);
        let open = number.filter(|number| self.publications.contains_key(number));
        let state = &mut self.channels[reader.channel].readers[reader.index];
        state.receipts.received.extend(open);
    }

    /// Counts what a reader has skipped, when no gap notice can follow any more.
    pub(super) fn judge_skipped(&mut self, reader: Reader) {
        let channel = &mut self.channels[reader.channel];
        let state = &mut channel.readers[reader.index];
        let skipped = std::mem::take(&mut state.receipts.skipped);
        let Some(first) = skipped.first() else { return };
        self.findings.silent_gaps += 1;
        self.findings.lost += skipped.len() as u64;
        let (name, client, more) = (
            &channel.name,
            &self.clients[state.client].name,
            skipped.len() - 1,
        );
        self.findings.example(|| {
            format!(
                "{client}, {name}: publication {first} and {more} more are missing without a gap \
                 notice"
            )
        });
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::at;
    use super::super::{Findings, Outcome};
    use super::*;

    /// Three publications at the offsets 2, 4 and 6, of which the last is in a continuing epoch. One
    /// reader receives all, and `act` plays the other.
    fn findings(act: impl FnOnce(&mut Ledger, Reader)) -> Findings {
        let mut ledger = Ledger::new(["c".to_owned()]).sparse(true);
        let [complete, other] = ["complete", "other"].map(|name| {
            let (client, readers) = ledger.add_client(name.into(), &[0]);
            ledger.connected(client, true);
            ledger.attached(readers[0], at(1, 1), 0);
            readers[0]
        });
        for (epoch, offset) in [(1, 2), (1, 4), (2, 6)] {
            let number = ledger.sent(0, offset);
            ledger.answered(number, Outcome::Accepted, offset);
            ledger.moved(complete, at(epoch, offset - 1));
            ledger.record_delivery(complete, at(epoch, offset), Some(number), offset);
        }
        ledger.moved(complete, at(2, 7));
        act(&mut ledger, other);
        ledger.finish().0
    }

    /// A reader that recovers these publications, all under the later epoch.
    fn recovering(numbers: &[Number]) -> Findings {
        findings(|ledger, reader| {
            ledger.attached(reader, at(2, 1), 10);
            for number in numbers {
                ledger.record_delivery(reader, at(2, number * 2), Some(*number), 10);
            }
        })
    }

    #[test]
    fn offsets_without_a_publication_are_no_loss() {
        let findings = recovering(&[1, 2, 3]);
        assert_eq!(findings.breaches(), 0, "{findings:?}");
    }

    #[test]
    fn a_missing_publication_is_lost() {
        for numbers in [[2, 3], [1, 3], [1, 2]] {
            assert_eq!(recovering(&numbers).lost, 1, "{numbers:?}");
        }
    }

    #[test]
    fn repetitions_and_a_wrong_order_are_found() {
        assert_eq!(recovering(&[1, 2, 2, 3]).duplicated, 1);
        assert_eq!(recovering(&[2, 1, 3]).reordered, 1);
    }

    #[test]
    fn only_a_gap_notice_excuses_skipped_publications() {
        for (is_announced, lost) in [(true, 0), (false, 3)] {
            let findings = findings(|ledger, reader| {
                ledger.attached(reader, at(2, 7), 10);
                ledger.compact();
                if is_announced {
                    ledger.gap(reader, "expired", at(2, 7), 10);
                }
            });
            assert_eq!(findings.lost, lost);
        }
    }
}
