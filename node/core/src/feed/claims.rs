//! The hand-over of channels between owners: claims and their answers.

use std::mem::take;

use super::{Feed, FeedItem, Message, Notice};

impl Feed {
    pub(super) fn notice(&mut self, notice: Notice, fed: &mut Vec<FeedItem>) {
        match notice {
            Notice::Claim {
                from,
                number,
                channels,
            } if from == self.me => {
                self.claims
                    .entry(number)
                    .and_modify(|claim| claim.answers += 1);
                for name in channels {
                    self.channels.entry(name).and_modify(|channel| {
                        channel.before_claim = channel.before_claim.map(|_| channel.held.len())
                    });
                }
            }
            Notice::Claim {
                from,
                number,
                mut channels,
            } => {
                for name in channels.extract_if(.., |name| !self.leaving.contains_key(name)) {
                    self.channels
                        .entry(name)
                        .and_modify(|channel| channel.coverage.is_taken = true);
                }
                let mut held = Vec::new();
                for name in channels {
                    // The next owner announces a gap in channels that no answer contains.
                    let is_whole = self.holds_continuation(&name) && !self.gaps.is_owed(&name);
                    let messages = self.remove(&name);
                    held.extend(is_whole.then_some((name, messages)));
                }
                self.work.notices.push(Notice::Answer {
                    to: from,
                    number,
                    held,
                });
            }
            Notice::Answer { number, held, .. } => {
                let Some(claim) = self.claims.get_mut(&number) else {
                    return;
                };
                claim.answers += 1;
                for (name, earlier) in held {
                    self.take_over(&name);
                    self.release(&name, Some(earlier), fed);
                }
            }
        }
    }

    /// Ends the claim of a channel. `earlier` replaces what has arrived before the claim.
    pub(super) fn release(
        &mut self,
        name: &str,
        earlier: Option<Vec<Message>>,
        fed: &mut Vec<FeedItem>,
    ) {
        let Some(channel) = self.channels.get_mut(name) else {
            return;
        };
        let mut held = take(&mut channel.held);
        self.held_bytes -= held.iter().map(Message::bytes).sum::<usize>();
        if let Some((count, earlier)) = channel.before_claim.take().zip(earlier) {
            held.splice(..count, earlier);
        }
        self.mark_start(name, fed);
        held.into_iter()
            .for_each(|message| self.receive(name, message, fed));
        self.announce(name, fed);
    }
}
