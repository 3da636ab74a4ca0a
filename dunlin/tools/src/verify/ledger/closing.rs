//! Checks the publications that can no longer arrive, because every client has passed them or the run
//! has ended.

use hdrhistogram::Histogram;
use proto::position::{Offset, Position};

use super::{
    Channel, Content, Findings, Ledger, Number, Outcome, Publication, Reader, SECOND_ATTEMPT,
    SLOW_MAX, State,
};

impl Ledger {
    /// Removes publications that every client has passed.
    pub(in crate::verify) fn compact(&mut self) {
        for at in 0..self.channels.len() {
            self.compact_channel(at);
        }
    }

    fn compact_channel(&mut self, at: usize) {
        let channel = &self.channels[at];
        let places: Vec<_> = channel
            .readers
            .iter()
            .map(|reader| channel.place_of(reader))
            .collect();
        let mut over = 0;
        for index in 0..channel.lives.len() {
            // The offset of the slowest reader in this epoch.
            let passed = places.iter().map(|place| match place {
                Some((life, _)) if *life > index => Offset(u64::MAX),
                Some((life, offset)) if *life == index => *offset,
                _ => Offset::ZERO,
            });
            let passed = passed.min().unwrap_or(Offset::ZERO);
            self.close(at, index, passed);
            let life = &self.channels[at].lives[index];
            if passed == Offset(u64::MAX) && life.log.is_empty() && over == index {
                over += 1;
            }
        }
        self.channels[at].lives.drain(..over);
    }

    /// Removes the publications of one epoch up to an offset, or up to the first one
    /// without a response.
    fn close(&mut self, at: usize, index: usize, passed: Offset) {
        let Channel {
            name,
            lives,
            readers,
        } = &mut self.channels[at];
        let life = &mut lives[index];
        while let Some(first) = life.log.first_entry()
            && *first.key() <= passed
        {
            let (offset, content) = (*first.key(), *first.get());
            if let Content::Ours(number) = content
                && let Some(publication) = self.publications.get(&number)
            {
                let Some((outcome, answered)) = publication.answer else {
                    life.closed = Offset(offset.0 - 1).max(life.closed);
                    return;
                };
                // An earlier position belongs to a publication that was sent only after
                // this one had been acknowledged.
                if outcome == Outcome::Accepted && life.sent_max > answered {
                    self.findings.reordered += 1;
                    let epoch = life.epoch;
                    self.findings.example(|| {
                        format!(
                            "{name}: publication {number} at {epoch}-{offset} was acknowledged \
                             before an earlier one was sent"
                        )
                    });
                }
                life.sent_max = life.sent_max.max(publication.sent);
                if self.is_sparse {
                    for reader in readers.as_mut_slice() {
                        reader.pass(number, publication.sent);
                    }
                }
                if answered.saturating_sub(publication.sent) >= SECOND_ATTEMPT {
                    self.slow.insert(
                        number,
                        Position {
                            epoch: life.epoch,
                            offset,
                        },
                    );
                }
                if self.slow.len() > SLOW_MAX {
                    self.slow.pop_first();
                }
                self.publications.remove(&number);
            }
            life.log.pop_first();
            life.closed = offset;
        }
        life.closed = life.closed.max(passed.min(life.head));
    }

    /// Whether every client has subscribed to its channels.
    pub(in crate::verify) fn all_attached(&self) -> bool {
        self.readers().all(|(_, reader)| reader.cursor.is_some())
    }

    pub(super) fn readers(&self) -> impl Iterator<Item = (&Channel, &State)> {
        self.channels
            .iter()
            .flat_map(|channel| channel.readers.iter().map(move |reader| (channel, reader)))
    }

    /// Whether all expected messages have arrived.
    pub(in crate::verify) fn is_complete(&self) -> bool {
        self.publications.iter().all(|(number, known)| {
            known.answer.is_some() && self.missing(*number, known).next().is_none()
        }) && self
            .readers()
            .all(|(channel, reader)| self.is_sparse || channel.behind(reader) == 0)
            && self.clients.iter().all(|client| client.connected)
    }

    /// The readers that miss a publication, unless their offsets show that already.
    pub(super) fn missing(
        &self,
        number: Number,
        publication: &Publication,
    ) -> impl Iterator<Item = &State> {
        let is_accepted = matches!(publication.answer, Some((Outcome::Accepted, _)));
        let readers = self.channels[publication.channel].readers.iter();
        readers.filter(move |reader| {
            let is_missing = match publication.position {
                None => is_accepted,
                Some(_) => self.is_sparse && !reader.receipts.received.contains(&number),
            };
            is_missing
                && !reader.has_gap_since(publication.sent)
                && self.clients[reader.client].connected
        })
    }

    /// Clients without a connection.
    pub(in crate::verify) fn unreachable(&self) -> Vec<&str> {
        let clients = self.clients.iter().filter(|client| !client.connected);
        clients.map(|client| client.name.as_str()).collect()
    }

    /// Counts the messages that are still missing, and returns the results.
    pub(in crate::verify) fn finish(mut self) -> (Findings, Histogram<u64>) {
        self.compact();
        for at in 0..self.channels.len() {
            for index in 0..self.channels[at].readers.len() {
                let reader = Reader { channel: at, index };
                self.finish_reader(reader);
            }
        }
        let mut unseen = Vec::new();
        for (number, publication) in &self.publications {
            let missing = self.missing(*number, publication).count() as u64;
            if missing > 0 {
                unseen.push((*number, publication.channel, missing, publication.position));
            }
        }
        unseen.sort_unstable_by_key(|(number, ..)| *number);
        for (number, channel, clients, position) in unseen {
            self.findings.lost += clients;
            let name = &self.channels[channel].name;
            self.findings.example(|| match position {
                None => format!(
                    "{name}: publication {number} was acknowledged, but no client received it"
                ),
                Some(at) => format!("{name}: {at} is missing at {clients} of the clients"),
            });
        }
        (self.findings, self.delays)
    }

    fn finish_reader(&mut self, reader: Reader) {
        self.judge_skipped(reader);
        let state = &mut self.channels[reader.channel].readers[reader.index];
        let (holes, leaps) = (
            std::mem::take(&mut state.holes),
            std::mem::take(&mut state.leaps),
        );
        for hole in holes {
            self.judge_hole(reader, hole);
        }
        let channel = &self.channels[reader.channel];
        let state = &channel.readers[reader.index];
        let client = &self.clients[state.client];
        let (name, client_name) = (&channel.name, &client.name);
        for leap in leaps {
            self.findings.silent_gaps += 1;
            self.findings.example(|| {
                format!(
                    "{client_name}, {name}: moved to {leap} in a new epoch without a gap notice"
                )
            });
        }
        let behind = channel.behind(state);
        if behind > 0 && client.connected && !self.is_sparse {
            self.findings.lost += behind;
            let cursor = state.cursor;
            self.findings.example(|| {
                format!("{client_name}, {name}: {behind} messages after {cursor:?} are missing")
            });
        }
    }
}
