//! The order in which a worker delivers publications.
//!
//! A delivery to all subscribers of a channel is a job, done in slices. Jobs with few
//! recipients go first, so that a popular channel does not delay all others. Large jobs
//! take turns, one slice each, and receive a share of the time however many small jobs
//! there are. Publications that arrive while the job of their channel waits or runs are
//! delivered together in its next sweep. So the busier a worker is, the fewer writes it
//! makes.

use std::collections::{HashMap, VecDeque};
use std::mem;
use std::ops::Range;
use std::sync::Arc;

use proto::position::Position;

use super::hub::{ChannelIndex, Hub, Unfollowed};
use crate::broadcast::Broadcast;

/// Connections that one slice visits at most.
pub const SLICE: usize = 32;
/// Connections that small jobs may visit before the next slice of a large one. Large jobs
/// therefore receive at least a third of the visits.
const SMALL_RUN: usize = 2 * SLICE;
/// Publications that one sweep delivers together at most.
const TOGETHER: usize = 64;
/// [Places](Broadcast::places) for waiting publications. At this limit the worker takes no more
/// from the edge, the edge waits, and finally the bus drops messages.
pub(crate) const WAITING_MAX: usize = 4_096;
/// Queues that are kept for later jobs at most.
const SPARE_MAX: usize = 256;

/// Jobs of one worker.
#[derive(Debug, Default)]
pub struct Fanout {
    jobs: HashMap<ChannelIndex, Job>,
    small: VecDeque<ChannelIndex>,
    large: VecDeque<ChannelIndex>,
    /// Connections visited by small jobs since the last slice of a large one.
    small_run: usize,
    waiting: usize,
    /// A lower limit than [`WAITING_MAX`], in a gateway with little memory.
    pub(crate) waiting_max: Option<usize>,
    /// Empty queues of jobs that have ended, for the next ones.
    spare: Vec<VecDeque<Arc<Broadcast>>>,
}

#[derive(Debug, Default)]
struct Job {
    waiting: VecDeque<Arc<Broadcast>>,
    sweep: Option<Sweep>,
}

#[derive(Debug)]
struct Sweep {
    /// The position of the channel before its broadcasts.
    before: Option<Position>,
    broadcasts: Arc<[Arc<Broadcast>]>,
    slots: Range<usize>,
}

/// Some publications, and the slots of the subscribers that receive them.
#[derive(Debug, Clone)]
pub struct Slice {
    /// The channel.
    pub channel: ChannelIndex,
    /// The publications, in order.
    pub broadcasts: Arc<[Arc<Broadcast>]>,
    /// The slots: see [`Hub::subscriber`].
    pub slots: Range<usize>,
    /// Whether the sweep ends with this slice.
    pub last: bool,
}

impl Fanout {
    /// Adds a publication of a live channel.
    pub fn push(&mut self, channel: ChannelIndex, broadcast: Arc<Broadcast>, audience: usize) {
        self.waiting += broadcast.places();
        if let Some(job) = self.jobs.get_mut(&channel) {
            job.waiting.push_back(broadcast);
            return;
        }
        let mut waiting = self.spare.pop().unwrap_or_default();
        waiting.push_back(broadcast);
        self.jobs.insert(
            channel,
            Job {
                waiting,
                sweep: None,
            },
        );
        let queue = if audience <= SLICE {
            &mut self.small
        } else {
            &mut self.large
        };
        queue.push_back(channel);
    }

    /// Whether no publication waits.
    pub fn is_idle(&self) -> bool {
        self.jobs.is_empty()
    }

    /// Whether publications of a channel wait for a sweep, or are being delivered.
    pub fn is_busy(&self, channel: ChannelIndex) -> bool {
        self.jobs.contains_key(&channel)
    }

    /// During a sweep: the position that all subscribers have reached.
    pub fn before_sweep(&self, channel: ChannelIndex) -> Option<Position> {
        self.jobs.get(&channel)?.sweep.as_ref()?.before
    }

    /// What waits for the next sweeps of a channel.
    pub fn waiting(&self, channel: ChannelIndex) -> impl Iterator<Item = &Arc<Broadcast>> {
        let job = self.jobs.get(&channel);
        job.into_iter().flat_map(|job| &job.waiting)
    }

    /// Whether the worker should take no more publications.
    pub fn is_full(&self) -> bool {
        self.waiting >= self.waiting_max.unwrap_or(WAITING_MAX)
    }

    /// Whether this slice is the only work and has one publication. There is nothing to
    /// gather then, so each frame should be written at once.
    pub fn is_alone(&self, slice: &Slice) -> bool {
        slice.broadcasts.len() == 1 && self.waiting == 0 && self.jobs.len() == 1
    }

    /// The next slice. It must be reported with [`Fanout::done`] after its delivery.
    pub fn next(&mut self, hub: &mut Hub) -> Option<Slice> {
        let (channel, is_small) = self.pop()?;
        let job = self.jobs.get_mut(&channel)?;
        if job.sweep.is_none() {
            let count = job.waiting.len().min(TOGETHER);
            // From a range, whose length is certain, so that they are not collected twice.
            let next = |_| job.waiting.pop_front().expect("they were counted");
            let broadcasts: Arc<[_]> = (0..count).map(next).collect();
            self.waiting -= places(&*broadcasts);
            let before = hub.observe_sweep(channel, &broadcasts);
            if let Some(last) = broadcasts.last() {
                hub.set_position(channel, last.position());
            }
            for broadcast in &*broadcasts {
                hub.keep(channel, broadcast);
            }
            let slots = hub.begin_sweep(channel);
            let is_unwanted =
                hub.listeners(channel) == 0 && broadcasts.iter().all(|it| it.is_about_members());
            job.sweep = Some(Sweep {
                before,
                broadcasts,
                slots: 0..if is_unwanted { 0 } else { slots },
            });
        }
        let sweep = job.sweep.as_mut()?;
        let end = sweep.slots.end.min(sweep.slots.start + SLICE);
        let slots = mem::replace(&mut sweep.slots.start, end)..end;
        if is_small {
            self.small_run += slots.len().max(1);
        }
        Some(Slice {
            channel,
            broadcasts: Arc::clone(&sweep.broadcasts),
            slots,
            last: sweep.slots.is_empty(),
        })
    }

    /// The channel of the next job, and whether the job is small.
    fn pop(&mut self) -> Option<(ChannelIndex, bool)> {
        if (self.small_run < SMALL_RUN || self.large.is_empty())
            && let Some(small) = self.small.pop_front()
        {
            return Some((small, true));
        }
        self.small_run = 0;
        self.large.pop_front().map(|large| (large, false))
    }

    /// A slice has been delivered. Returns the channel if its last subscriber left
    /// meanwhile.
    pub fn done(&mut self, slice: &Slice, hub: &mut Hub) -> Option<Unfollowed> {
        let channel = slice.channel;
        if !slice.last {
            self.large.push_back(channel);
            return None;
        }
        let unfollowed = hub.end_sweep(channel);
        let job = self.jobs.get_mut(&channel)?;
        job.sweep = None;
        if unfollowed.is_some() || job.waiting.is_empty() {
            self.waiting -= places(&job.waiting);
            let mut queue = self.jobs.remove(&channel)?.waiting;
            if self.spare.len() < SPARE_MAX && queue.capacity() <= TOGETHER {
                queue.clear();
                self.spare.push(queue);
            }
        } else if hub.audience(channel) <= SLICE {
            self.small.push_back(channel);
        } else {
            self.large.push_back(channel);
        }
        unfollowed
    }

    /// The last subscriber of a channel has left outside of a sweep. Drops its waiting
    /// publications, because its index may be reused.
    pub fn forget(&mut self, channel: ChannelIndex) {
        if let Some(job) = self.jobs.remove(&channel) {
            self.waiting -= places(&job.waiting);
            self.small.retain(|waiting| *waiting != channel);
            self.large.retain(|waiting| *waiting != channel);
        }
    }
}

fn places<'a>(broadcasts: impl IntoIterator<Item = &'a Arc<Broadcast>>) -> usize {
    broadcasts
        .into_iter()
        .map(|broadcast| broadcast.places())
        .sum()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::hub::{ConnectionIndex, SubscribeOptions, Subscribed};
    use proto::channel::ChannelKey;
    use proto::content::Content;
    use proto::position::{Epoch, Offset, Position};
    use proto::publication::Body;
    use proto::publication::Publication;
    use proto::time::UnixTime;

    fn key(channel: &str) -> ChannelKey {
        ChannelKey {
            app: "a".parse().unwrap(),
            channel: channel.parse().unwrap(),
        }
    }

    fn broadcast(channel: &str, offset: u64) -> Arc<Broadcast> {
        let publication = Publication {
            offset: Offset(offset),
            body: Body::Message(Content::new("e", "d")),
            accepted_at: UnixTime(0),
        };
        Arc::new(Broadcast::publication(
            key(channel),
            Epoch(1),
            Arc::new(publication),
        ))
    }

    /// A hub with live channels at offset 0, with these numbers of subscribers.
    fn hub(channels: &[(&str, u32)]) -> Hub {
        let mut hub = Hub::default();
        for (channel, subscribers) in channels {
            for connection in 0..*subscribers {
                if let Subscribed::First(follow) = hub.subscribe(
                    ConnectionIndex(connection),
                    &key(channel),
                    SubscribeOptions::default(),
                ) {
                    let position = Position {
                        epoch: Epoch(1),
                        offset: Offset(0),
                    };
                    hub.attached(&key(channel), follow, position);
                }
            }
        }
        hub
    }

    fn push(fanout: &mut Fanout, hub: &Hub, channel: &str, offset: u64) {
        let index = hub.live(&key(channel)).unwrap();
        fanout.push(index, broadcast(channel, offset), hub.audience(index));
    }

    /// One slice: channel, offsets, slots.
    fn step(fanout: &mut Fanout, hub: &mut Hub) -> Option<(String, Vec<u64>, Range<usize>)> {
        let slice = fanout.next(hub)?;
        let channel = hub.key(slice.channel).unwrap().channel.to_string();
        let offsets = slice
            .broadcasts
            .iter()
            .map(|b| b.position().offset.0)
            .collect();
        fanout.done(&slice, hub);
        Some((channel, offsets, slice.slots))
    }

    #[test]
    fn small_jobs_overtake_a_large_one_between_its_slices() {
        let mut hub = hub(&[("large", 75), ("small", 2)]);
        let mut fanout = Fanout::default();
        push(&mut fanout, &hub, "large", 1);
        assert_eq!(
            step(&mut fanout, &mut hub),
            Some(("large".into(), vec![1], 0..32))
        );
        push(&mut fanout, &hub, "small", 1);
        assert_eq!(
            step(&mut fanout, &mut hub),
            Some(("small".into(), vec![1], 0..2))
        );
        assert_eq!(
            step(&mut fanout, &mut hub),
            Some(("large".into(), vec![1], 32..64))
        );
        assert_eq!(
            step(&mut fanout, &mut hub),
            Some(("large".into(), vec![1], 64..75))
        );
        assert!(fanout.is_idle());
    }

    #[test]
    fn a_large_job_gets_its_turn_however_many_small_ones_there_are() {
        let mut hub = hub(&[("large", 40), ("small", 2)]);
        let mut fanout = Fanout::default();
        push(&mut fanout, &hub, "large", 1);
        let visited = |(_, _, slots): &(String, Vec<u64>, Range<usize>)| slots.len();
        let (mut small, mut large) = (0, 0);
        for offset in 1.. {
            push(&mut fanout, &hub, "small", offset);
            let step = step(&mut fanout, &mut hub).unwrap();
            if step.0 == "small" {
                small += visited(&step);
                assert!(small < 1_000, "the large one waits for ever");
            } else {
                large += visited(&step);
                if large == 40 {
                    break;
                }
            }
        }
        // The large job received at least a third of the visits.
        assert_eq!(small, 2 * SMALL_RUN);
    }

    #[test]
    fn a_slice_is_the_only_work_when_nothing_can_be_gathered() {
        let mut hub = hub(&[("a", 40), ("b", 2)]);
        let mut fanout = Fanout::default();
        push(&mut fanout, &hub, "a", 1);
        let first = fanout.next(&mut hub).unwrap();
        assert!(
            fanout.is_alone(&first),
            "every slice of it, not only the last"
        );
        fanout.done(&first, &mut hub);
        push(&mut fanout, &hub, "a", 2);
        let second = fanout.next(&mut hub).unwrap();
        assert!(!fanout.is_alone(&second), "more of the channel waits");
        fanout.done(&second, &mut hub);
        let third = fanout.next(&mut hub).unwrap();
        assert!(fanout.is_alone(&third));
        push(&mut fanout, &hub, "b", 1);
        assert!(!fanout.is_alone(&third), "others wait");
    }

    #[test]
    fn large_jobs_take_turns() {
        let mut hub = hub(&[("a", 40), ("b", 40)]);
        let mut fanout = Fanout::default();
        push(&mut fanout, &hub, "a", 1);
        push(&mut fanout, &hub, "b", 1);
        let turns: Vec<String> = std::iter::from_fn(|| step(&mut fanout, &mut hub))
            .map(|s| s.0)
            .collect();
        assert_eq!(turns, ["a", "b", "a", "b"]);
    }

    #[test]
    fn publications_during_a_sweep_share_the_next_one() {
        let mut hub = hub(&[("a", 40)]);
        let mut fanout = Fanout::default();
        push(&mut fanout, &hub, "a", 1);
        step(&mut fanout, &mut hub);
        push(&mut fanout, &hub, "a", 2);
        push(&mut fanout, &hub, "a", 3);
        assert_eq!(
            step(&mut fanout, &mut hub),
            Some(("a".into(), vec![1], 32..40))
        );
        assert_eq!(
            step(&mut fanout, &mut hub),
            Some(("a".into(), vec![2, 3], 0..32))
        );
    }

    #[test]
    fn a_subscriber_that_joins_during_a_sweep_receives_the_next_one() {
        let mut hub = hub(&[("a", 40)]);
        let mut fanout = Fanout::default();
        push(&mut fanout, &hub, "a", 1);
        step(&mut fanout, &mut hub);
        push(&mut fanout, &hub, "a", 2);
        let position = Position {
            epoch: Epoch(1),
            offset: Offset(1),
        };
        assert_eq!(
            hub.subscribe(ConnectionIndex(40), &key("a"), SubscribeOptions::default()),
            Subscribed::Live(position)
        );
        assert_eq!(step(&mut fanout, &mut hub).unwrap().2, 32..40);
        step(&mut fanout, &mut hub);
        assert_eq!(
            step(&mut fanout, &mut hub),
            Some(("a".into(), vec![2], 32..41))
        );
    }

    #[test]
    fn a_channel_whose_subscribers_all_went_is_forgotten() {
        let mut hub = hub(&[("a", 40)]);
        let mut fanout = Fanout::default();
        push(&mut fanout, &hub, "a", 1);
        let slice = fanout.next(&mut hub).unwrap();
        fanout.done(&slice, &mut hub);
        push(&mut fanout, &hub, "a", 2);
        for connection in 0..40 {
            assert_eq!(hub.remove(ConnectionIndex(connection)), []);
        }
        let slice = fanout.next(&mut hub).unwrap();
        assert_eq!(fanout.done(&slice, &mut hub).unwrap().key, key("a"));
        assert!(fanout.is_idle() && !fanout.is_full());
        assert_eq!(fanout.waiting, 0);
    }
}
