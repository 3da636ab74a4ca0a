//! The one place where the owner adds a publication to a channel and delivers it.

use std::sync::Arc;

use proto::channel::ChannelKey;
use proto::id::GatewayRef;
use proto::message::{Entry, Refusal};
use proto::position::{Offset, Position};
use proto::publication::{Body, Publication};
use proto::time::Timestamp;

use super::census::Census;
use super::channels::Channels;
use super::effect::Decision;
use super::record::Record;
use super::replication::Replication;
use super::work::Work;
use super::{Shard, Tenure};

/// Appends publications. The caller records each one for the standbys.
pub(super) struct Appender<'a> {
    pub(super) now: Timestamp,
    pub(super) tenure: &'a Tenure,
    pub(super) census: &'a Census,
    pub(super) channels: &'a mut Channels,
    pub(super) replication: &'a mut Replication,
    pub(super) work: &'a mut Work,
    pub(super) decisions: &'a mut Vec<Decision>,
}

/// A publication that is in its channel, and that the standbys still lack.
#[derive(Debug)]
#[must_use]
pub(super) struct Appended {
    pub(super) key: ChannelKey,
    pub(super) position: Position,
    pub(super) publication: Arc<Publication>,
    pub(super) is_unreplicated: bool,
    /// Whether no gateway can ask for its repair.
    pub(super) is_unfollowed: bool,
    /// Whether its channel has a timer already.
    has_timer: bool,
}

impl<'a> Appender<'a> {
    pub(super) fn new(
        shard: &'a mut Shard,
        now: Timestamp,
        decisions: &'a mut Vec<Decision>,
    ) -> Self {
        Self {
            now,
            tenure: &shard.tenure,
            census: &shard.gateways.census,
            channels: &mut shard.channels,
            replication: &mut shard.replication,
            work: &mut shard.work,
            decisions,
        }
    }

    /// Adds a publication to a channel and delivers it. `make` receives its offset.
    pub(super) fn append(
        &mut self,
        key: ChannelKey,
        make: impl FnOnce(Offset) -> Publication,
    ) -> Result<Appended, Refusal> {
        if self.channels.epochs.closed_count() > 0 {
            self.branch_if_closed(&key)?;
        }
        let appended = self.append_in_epoch(key, make)?;
        if !appended.has_timer {
            self.channels.schedule(self.now, &appended.key);
        }
        Ok(appended)
    }

    /// Appends in the present epoch of the channel, even if it is closed.
    pub(super) fn append_in_epoch(
        &mut self,
        key: ChannelKey,
        make: impl FnOnce(Offset) -> Publication,
    ) -> Result<Appended, Refusal> {
        let now = self.now;
        let mut open = self.channels.open(&key, self.tenure, self.replication)?;
        let knows_followers = open.channel.is_unfollowed || self.census.knows_interest(now);
        // What waits for the gate takes memory, whoever follows it.
        let is_unfollowed = knows_followers
            && open.channel.interest.is_empty()
            && !self.replication.is_stalled(now);
        let publication = open.append(now, self.replication.clock(now), is_unfollowed, make);

        let (position, to) = (open.channel.position(), open.channel.interest.recipients());
        let (is_unreplicated, has_timer) = (open.channel.is_unreplicated, open.channel.has_timer);
        let is_wide = to.are_many(self.census.sharing);
        if is_wide {
            self.work.shared_copy(publication.data().len());
        } else {
            self.work.direct_copies(to.len(), publication.data().len());
        }
        let entry = Entry {
            shard: self.tenure.shard,
            fence: self.tenure.fence,
            key: key.clone(),
            epoch: position.epoch,
            publication: Arc::clone(&publication),
        };
        self.decisions
            .push(Decision::Deliver { to, is_wide, entry });
        self.channels.release_repaired(now, self.replication);
        Ok(Appended {
            key,
            position,
            publication,
            is_unreplicated,
            is_unfollowed,
            has_timer,
        })
    }

    /// Begins a new epoch before a gateway begins to follow a channel whose epoch is closed. Some
    /// clients learn the epoch only when they subscribe. Without a history they do not resume.
    pub(super) fn branch_before_join(
        &mut self,
        key: &ChannelKey,
        gateway: &GatewayRef,
    ) -> Result<(), Refusal> {
        if self.channels.epochs.closed_count() == 0 {
            return Ok(());
        }
        let rules = self.channels.namespaces.rules(key);
        let is_resumable = rules.history.publications > 0 && !rules.is_of_user();
        if is_resumable && self.channels.followers(key).all(|(of, _)| of != gateway) {
            self.branch_if_closed(key)?;
            self.channels.schedule(self.now, key);
        }
        Ok(())
    }

    /// Begins a new epoch if the channel's epoch is [closed](super::branching).
    fn branch_if_closed(&mut self, key: &ChannelKey) -> Result<(), Refusal> {
        let open = self.channels.open(key, self.tenure, self.replication)?;
        let before = open.channel.position().epoch;
        if self.channels.epochs.is_closed(before) {
            self.channels.replace_epoch(key, self.tenure, Some(before));
            let branch = |offset| Publication::of_owner(offset, Body::Branch(before));
            let appended = self.append_in_epoch(key.clone(), branch)?;
            appended.log_if_replicated(self.replication);
        }
        Ok(())
    }
}

impl Appended {
    /// The record of a publication that belongs to no request.
    pub(super) fn into_record(self) -> Record {
        Record::Append {
            key: self.key,
            epoch: self.position.epoch,
            publication: self.publication,
        }
    }

    pub(super) fn log_if_replicated(self, replication: &mut Replication) {
        if !self.is_unreplicated {
            replication.log(|| self.into_record());
        }
    }
}
