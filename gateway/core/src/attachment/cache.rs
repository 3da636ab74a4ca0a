//! The retained publication of a cache channel: the last one of a backend. New subscribers
//! receive it.
//!
//! The owner sends it with the answer to the first join. From then on it is derived from
//! the delivered publications, so it belongs to the current position. It can be ahead only while
//! the gateway catches up after a gap.

use std::sync::Arc;

use proto::message::CachedEvent;
use proto::position::{Epoch, Position};
use proto::publication::Publication;
use proto::time::Timestamp;

use crate::retained::Retained;

#[derive(Debug, Default)]
pub(super) struct Cache {
    /// Whether the channel retains publications.
    is_on: bool,
    kept: Option<Retained>,
}

impl Cache {
    pub(super) fn new(is_on: bool) -> Self {
        Self { is_on, kept: None }
    }

    pub(super) fn get(&self) -> Option<&Retained> {
        self.kept.as_ref()
    }

    pub(super) fn set(&mut self, kept: Option<Retained>) {
        self.kept = kept;
    }

    /// Takes the publication of the owner, for a stream that continues at this position. One that is
    /// after the position is not sent to new subscribers, but shows that they get no miss.
    pub(super) fn set_at(&mut self, position: Position, kept: Option<Retained>) {
        self.kept = kept.map(|kept| match kept.publication.offset <= position.offset {
            true => Retained {
                epoch: position.epoch,
                ..kept
            },
            false => kept,
        });
    }

    /// Retains a delivered publication if it is for new subscribers.
    pub(super) fn offer(&mut self, now: Timestamp, epoch: Epoch, publication: &Arc<Publication>) {
        if self.is_on && publication.is_cached() {
            self.kept = Some(Retained {
                since: now,
                epoch,
                publication: Arc::clone(publication),
            });
        } else if publication.is_clear() {
            self.kept = None;
        }
    }
}

/// Converts the age that the owner has sent to a time of this gateway.
pub(super) fn from_owner(now: Timestamp, epoch: Epoch, cached: CachedEvent) -> Retained {
    Retained {
        since: Timestamp(now.0.saturating_sub(cached.age_ms)),
        epoch,
        publication: cached.publication,
    }
}

#[cfg(test)]
mod tests {
    use proto::content::Content;
    use proto::content::Publisher;
    use proto::message::{Joined, MissedPublications};
    use proto::position::{Gap, GapReason, Offset};
    use proto::publication::Body;
    use proto::shard::Fence;
    use proto::time::UnixTime;

    use super::*;
    use crate::attachment::Attachment;
    use crate::step::{FollowId, Step};
    use crate::workers::WorkerId;

    const EPOCH: Epoch = Epoch(1);
    const NOW: Timestamp = Timestamp(5_000_000);

    fn publication(offset: u64, event: &str) -> Arc<Publication> {
        let content = match event {
            "client-e" => Content::new(event, "d").with_publisher(Publisher::default()),
            _ => Content::new(event, "d"),
        };
        Arc::new(Publication {
            offset: Offset(offset),
            body: Body::Message(content),
            accepted_at: UnixTime(0),
        })
    }

    fn joined(epoch: Epoch, head: u64, missed: MissedPublications, cached: Option<u64>) -> Joined {
        Joined {
            fence: Fence(1),
            position: Position {
                epoch,
                offset: Offset(head),
            },
            missed,
            cached: cached.map(|offset| CachedEvent {
                age_ms: 1_000,
                publication: publication(offset, "e"),
            }),
        }
    }

    /// A channel followed by one worker, and the offset of its retained publication.
    fn attached(cached: Option<u64>) -> (Attachment, Option<u64>) {
        let mut attachment = Attachment::new(true);
        let mut steps = Vec::new();
        let _ = attachment.follow(WorkerId(0), FollowId(1), None, &mut steps);
        attachment.set_asked(1);
        let nothing = MissedPublications::Publications(Vec::new());
        let _ = attachment.joined(NOW, joined(EPOCH, 8, nothing, cached), &mut steps);
        (attachment, told(&steps))
    }

    fn told(steps: &[Step]) -> Option<u64> {
        let kept = steps.iter().find_map(|step| match step {
            Step::Attached { kept, .. } | Step::Gap { kept, .. } => Some(kept.clone()),
            _ => None,
        });
        let kept = kept.expect("a step that says it")?;
        Some(kept.publication.offset.0)
    }

    fn next_worker(attachment: &mut Attachment) -> Option<Retained> {
        let mut steps = Vec::new();
        let _ = attachment.follow(WorkerId(1), FollowId(2), None, &mut steps);
        match &steps[..] {
            [Step::Attached { kept, .. }] => kept.clone(),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_retained_publication_keeps_its_age() {
        assert_eq!(attached(None).1, None);
        let (mut attachment, kept) = attached(Some(5));
        assert_eq!(kept, Some(5));
        let since = next_worker(&mut attachment).unwrap().since;
        assert_eq!(since, Timestamp(NOW.0 - 1_000));
    }

    #[test]
    fn only_publications_of_backends_are_retained() {
        let (mut attachment, _) = attached(Some(5));
        let mut steps = Vec::new();
        for (offset, event) in [(9, "e"), (10, "client-e")] {
            let _ = attachment.receive(NOW, EPOCH, publication(offset, event), &mut steps);
        }
        let kept = next_worker(&mut attachment).unwrap();
        assert_eq!((kept.publication.offset, kept.since), (Offset(9), NOW));
    }

    #[test]
    fn after_a_gap_workers_know_the_retained_publication_even_if_it_is_ahead() {
        for cached in [Some(2), Some(4), None] {
            let (mut attachment, _) = attached(Some(5));
            let _ = attachment.detach();
            attachment.set_asked(2);
            let epoch = Epoch(2);
            let gap = Gap {
                reason: GapReason::NewEpoch,
                earliest: Offset(3),
                latest: Position {
                    epoch,
                    offset: Offset(2),
                },
            };
            let answer = joined(epoch, 4, MissedPublications::Gap(gap), cached);
            let mut steps = Vec::new();
            let _ = attachment.joined(NOW, answer, &mut steps);
            assert_eq!(told(&steps), cached);
        }
    }
}
