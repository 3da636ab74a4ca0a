//! What a gateway does after it was declared dead.
//!
//! Its earlier requests no longer count, and the nodes have dropped its interest. So it
//! takes a higher incarnation, answers unfinished publishes with an unknown outcome, and
//! joins every followed channel from its current position. Clients notice nothing, as long
//! as the history reaches back that far.

use proto::id::Incarnation;
use proto::shard::ShardId;
use proto::time::Timestamp;

use super::{Edge, Effect};
use crate::deliveries::Totals;

impl Edge {
    /// The cluster has declared all incarnations of this gateway up to this one dead.
    pub(super) fn begin_life(
        &mut self,
        now: Timestamp,
        through: Incarnation,
        effects: &mut Vec<Effect>,
    ) {
        if through < self.me.incarnation {
            return;
        }
        let Some(next) = through.0.checked_add(1) else {
            effects.push(Effect::Malformed);
            return;
        };
        self.me.incarnation = Incarnation(next);
        effects.push(Effect::Reborn {
            incarnation: self.me.incarnation,
        });
        self.nodes.begin_links();
        self.nodes.owe_greetings(self.map_version);
        self.map_asked_at = None;
        let mut answers = Vec::new();
        for at in 0..self.shards.len() {
            let shard = &mut self.shards[at];
            shard.uplink.begin_life(&mut answers);
            // Owners add the numbers of all incarnations.
            shard.spread.1 = Totals::default();
            let id = ShardId(at as u16);
            let follows = !shard.channels.is_empty();
            // No owner has received any member of this incarnation.
            shard.has_stated = false;
            shard.stating = None;
            if shard.members.is_empty() {
                shard.send(now, effects);
            } else {
                self.state_all(now, id, effects);
            }
            if follows {
                self.begin_restatement(id, None, effects);
            }
        }
        for answer in answers {
            self.answer_publisher(now, answer, false, effects);
        }
        let asked = self.asked.iter();
        effects.extend(asked.map(|(ticket, asked)| asked.request(*ticket)));
        // The nodes learn of the new incarnation at once.
        self.beat_at = now;
    }
}
