//! Whether a gateway and the owner of a shard agree on which channels the gateway
//! follows.
//!
//! ```text
//!             a beat differs            the next beat differs, too
//!   Agreed ──────────────────▶ Doubted ────────────────────────────▶ Restating ─┐
//!     ▲                           │          ask for a restatement     │   ▲    │ each beat:
//!     └── the owner knows what the last beat said ─────────────────────┘   └────┘ ask again
//! ```
//!
//! A beat may overtake joins that it counts, because they wait in a window or are
//! repeated. One differing beat therefore proves nothing. When the joins
//! arrive, there is a moment at which the owner knows exactly what the beat reported,
//! and that clears the doubt however busy the shard is. A real difference never
//! passes through such a moment.

use proto::channel::ChannelKey;
use proto::id::GatewayRef;
use proto::message::{InterestDigest, Reply};

use super::Tenure;
use super::effect::{Count, Decision};

/// Compares what the owner knows with what the gateway reports.
#[derive(Debug, Default)]
pub struct InterestCheck {
    known: InterestDigest,
    stage: Stage,
    has_agreed: bool,
}

/// The digests are those of the last beat.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Stage {
    #[default]
    Agreed,
    /// One beat differed.
    Doubted(InterestDigest),
    /// The gateway was asked to restate its interest.
    Restating(InterestDigest),
}

/// What the owner has to do after an input.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[must_use]
pub enum Verdict {
    /// Nothing.
    Nothing,
    /// Ask the gateway to restate its interest.
    Restate,
    /// Count a difference that a restatement has ended.
    Healed,
}

impl Verdict {
    pub(super) fn decision(self, tenure: &Tenure, gateway: &GatewayRef) -> Option<Decision> {
        let Tenure { shard, fence, .. } = *tenure;
        match self {
            Self::Nothing => None,
            Self::Healed => Some(Decision::Count(Count::InterestHealed)),
            Self::Restate => Some(Decision::Reply {
                to: gateway.clone(),
                reply: Reply::Restate { shard, fence },
            }),
        }
    }
}

impl InterestCheck {
    /// The gateway follows another channel.
    pub fn insert(&mut self, key: &ChannelKey) -> Verdict {
        self.known.insert(key);
        self.compare()
    }

    /// The gateway no longer follows a channel.
    pub fn remove(&mut self, key: &ChannelKey) -> Verdict {
        self.known.remove(key);
        self.compare()
    }

    /// A beat reports which channels the gateway follows.
    pub fn beat(&mut self, reported: InterestDigest) -> Verdict {
        self.become_stage(match self.stage {
            _ if reported == self.known => Stage::Agreed,
            Stage::Agreed => Stage::Doubted(reported),
            Stage::Doubted(_) | Stage::Restating(_) => Stage::Restating(reported),
        })
    }

    /// Whether the owner has ever known exactly what a beat has reported.
    pub fn has_agreed(&self) -> bool {
        self.has_agreed
    }

    /// Whether the owner knows that it lacks joins or leaves of the gateway.
    pub fn is_restating(&self) -> bool {
        matches!(self.stage, Stage::Restating(_))
    }

    /// Ends a difference if the owner now knows what the last beat reported.
    fn compare(&mut self) -> Verdict {
        match self.stage {
            Stage::Doubted(reported) | Stage::Restating(reported) if reported == self.known => {
                self.become_stage(Stage::Agreed)
            }
            _ => Verdict::Nothing,
        }
    }

    /// The table of transitions.
    fn become_stage(&mut self, next: Stage) -> Verdict {
        let verdict = match (self.stage, next) {
            (Stage::Agreed, Stage::Agreed | Stage::Doubted(_)) => Verdict::Nothing,
            (Stage::Doubted(_), Stage::Agreed) => Verdict::Nothing,
            (Stage::Doubted(_) | Stage::Restating(_), Stage::Restating(_)) => Verdict::Restate,
            (Stage::Restating(_), Stage::Agreed) => Verdict::Healed,
            (stage, next) => panic!("an interest check may not go from {stage:?} to {next:?}"),
        };
        self.stage = next;
        self.has_agreed |= next == Stage::Agreed;
        verdict
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(channel: &str) -> ChannelKey {
        ChannelKey {
            app: "app".parse().unwrap(),
            channel: channel.parse().unwrap(),
        }
    }

    fn digest(channels: &[&str]) -> InterestDigest {
        let mut digest = InterestDigest::default();
        for channel in channels {
            digest.insert(&key(channel));
        }
        digest
    }

    #[test]
    fn a_difference_in_two_successive_beats_is_asked_about_until_it_ends() {
        let mut check = InterestCheck::default();
        assert_eq!(check.insert(&key("a")), Verdict::Nothing);
        assert_eq!(check.beat(digest(&["a"])), Verdict::Nothing);
        assert_eq!(check.beat(digest(&["a", "b"])), Verdict::Nothing);
        assert_eq!(check.beat(digest(&["a", "b"])), Verdict::Restate);
        assert_eq!(
            check.beat(digest(&["a", "b"])),
            Verdict::Restate,
            "the first request may have been lost"
        );
        assert_eq!(check.insert(&key("b")), Verdict::Healed);
        assert_eq!(check.beat(digest(&["a", "b"])), Verdict::Nothing);
    }

    #[test]
    fn a_difference_that_ends_by_itself_is_not_asked_about() {
        let mut check = InterestCheck::default();
        assert_eq!(check.beat(digest(&["a"])), Verdict::Nothing);
        assert_eq!(check.beat(digest(&[])), Verdict::Nothing);
        assert_eq!(
            check.beat(digest(&["a"])),
            Verdict::Nothing,
            "not successive"
        );
    }

    /// Each beat overtakes the joins that were sent before it, and none of them is
    /// a difference.
    #[test]
    fn beats_that_overtake_joins_are_no_difference() {
        let mut check = InterestCheck::default();
        let mut said = InterestDigest::default();
        for n in 0..10 {
            let (one, two) = (key(&format!("a{n}")), key(&format!("b{n}")));
            said.insert(&one);
            assert_eq!(check.beat(said), Verdict::Nothing, "{n}");
            assert_eq!(check.insert(&one), Verdict::Nothing);
            // By the next beat, more has changed.
            said.insert(&two);
            assert_eq!(check.insert(&two), Verdict::Nothing);
        }
    }

    #[test]
    fn changes_do_not_hide_a_difference() {
        let mut check = InterestCheck::default();
        let mut said = digest(&["lost"]);
        for n in 0..2 {
            let other = key(&format!("c{n}"));
            said.insert(&other);
            assert_eq!(check.insert(&other), Verdict::Nothing);
            let expected = [Verdict::Nothing, Verdict::Restate][n];
            assert_eq!(check.beat(said), expected);
        }
    }

    #[test]
    fn a_beat_can_show_that_a_restatement_has_healed() {
        let mut check = InterestCheck::default();
        for expected in [Verdict::Nothing, Verdict::Restate] {
            assert_eq!(check.beat(digest(&["a"])), expected);
        }
        // The gateway has left the channel meanwhile.
        assert_eq!(check.beat(digest(&[])), Verdict::Healed);
    }
}
