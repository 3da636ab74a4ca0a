//! What an explanation says beside its verdict: what else has happened, and what to do next.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use proto::console::{Subject, TOKEN_NOT_RENEWED};

use super::{Case, Evidence, Finding, RECENT_MS, cause};
use crate::console::search::{Located, Target};
use crate::text::words::{counted, length};
use crate::wire::admin_request::Wanted;
use crate::wire::api::console::{Event, Kind, Verdict};

/// Most events of other clients and of backends.
const OTHERS_MAX: usize = 16;

impl Case {
    /// Sentences that prove nothing about the user, and the events behind them.
    pub(super) fn remarks(
        &self,
        finding: &Finding,
        similar: &[String],
    ) -> (Vec<String>, Vec<Event>) {
        let publishes = self.refused_publishes(finding);
        let strangers = self.refused_strangers(finding);
        let restrictions = self.replies().filter_map(|it| it.restrictions).max();
        let mut notes = restrictions.unwrap_or_default().sentences(self.now / 1_000);
        let named_first = |event: &&&Event| (event.channel.is_none(), Reverse(event.at));
        if let Some(event) = publishes.iter().min_by_key(named_first) {
            let to = match event.channel {
                Some(_) => format!("to {}", self.key.channel),
                None => "to this app, whose channel is not known,".into(),
            };
            let ago = length(self.now.saturating_sub(event.at) / 1_000);
            notes.push(format!(
                "A publish {to} was refused {ago} ago ({}).",
                cause(event)
            ));
        }
        if let Some(event) = strangers.iter().min_by_key(named_first) {
            let place = event.channel.as_ref().map_or("app", |_| "channel");
            notes.push(format!(
                "A client without a known user was refused in this {place} ({}). It need not be \
                 this one.",
                cause(event)
            ));
        }
        notes.extend(self.misdirected(similar).map(|(name, at)| {
            let ago = length(self.now.saturating_sub(at) / 1_000);
            format!("A message was sent to {name}, another channel, {ago} ago.")
        }));
        notes.extend(self.note_on_other_connection(finding));
        notes.extend(self.note_on_unidentified(finding));
        notes.extend(self.caveats(finding));
        let mut others = Vec::from_iter(publishes.into_iter().chain(strangers).cloned());
        others.sort_by_key(|event| Reverse(event.at));
        others.truncate(OTHERS_MAX);
        (notes, others)
    }

    /// The refused publishes that the operator may mean instead of the message that was found.
    fn refused_publishes(&self, finding: &Finding) -> Vec<&Event> {
        let is_meant = |event: &&Event| match (self.wanted, &self.located) {
            (Wanted::Nearest { at, within }, _) => event.at.abs_diff(at) <= within,
            (Wanted::Latest, Located::Possible(target)) => Some(event.at) >= target.at,
            (Wanted::Latest, _) => true,
            (Wanted::Position(..), _) => finding.verdict == Verdict::NeverPublished,
        };
        let all = self
            .replies()
            .flat_map(|evidence| &evidence.refused_publishes);
        all.filter(is_meant).collect()
    }

    /// The refusals of clients without a user, unless the user's own evidence explains the verdict.
    fn refused_strangers(&self, finding: &Finding) -> Vec<&Event> {
        let (Located::Possible(target), Verdict::NotConnected | Verdict::NotSubscribed) =
            (&self.located, finding.verdict)
        else {
            return Vec::new();
        };
        let is_near = |event: &Event| {
            target
                .at
                .is_some_and(|at| event.at.abs_diff(at) < RECENT_MS)
        };
        let is_absent = finding.verdict == Verdict::NotConnected && !self.events().any(is_near);
        let all = self.replies().flat_map(|evidence| &evidence.anonymous);
        all.filter(|event| event.kind == Kind::Refusal && is_near(event))
            .filter(|event| event.channel.is_some() || is_absent)
            .collect()
    }

    /// The channel with a similar name whose message fits the question better, and the time of that
    /// message. `similar`: the channels that clients are known to use.
    fn misdirected(&self, similar: &[String]) -> Option<(&str, u64)> {
        let time = |located: &Located| match located {
            Located::Possible(Target { at, event, .. }) => at.filter(|_| event.is_some()),
            _ => None,
        };
        let distance = |found: u64| match self.wanted {
            Wanted::Nearest { at, .. } => found.abs_diff(at),
            _ => u64::MAX - found,
        };
        let is_meant = |found: u64| match self.wanted {
            Wanted::Latest => true,
            Wanted::Nearest { at, within } => found.abs_diff(at) <= within,
            Wanted::Position(..) => false,
        };
        let own = match (&self.located, self.wanted) {
            (Located::Possible(target), Wanted::Latest) => target.at,
            (located, _) => time(located),
        };
        let prefixed = (self.elsewhere.iter())
            .filter_map(|(name, located)| Some((name.as_str(), time(located)?)));
        let misspelt = self.replies().flat_map(|evidence| &evidence.misspelt);
        prefixed
            .chain(misspelt.map(|(name, at)| (&**name, *at)))
            .filter(|(name, at)| is_meant(*at) && !similar.iter().any(|used| used == name))
            .min_by_key(|(_, at)| distance(*at))
            .filter(|(_, at)| own.is_none_or(|own| distance(*at) < distance(own)))
    }

    /// The message was written to the user, but another connection was not there for it.
    fn note_on_other_connection(&self, finding: &Finding) -> Option<String> {
        let (Located::Possible(target), Verdict::Written, None) =
            (&self.located, finding.verdict, &finding.opening)
        else {
            return None;
        };
        if let Some(connection) = self.latecomer(target) {
            return Some(format!(
                "Connection {connection} of this user subscribed after the message, and does not resume."
            ));
        }
        if let Some(connection) = self.unsubscribed_connection(target) {
            return Some(format!(
                "Connection {connection} of this user was open, but has no recorded subscription to {} at that time.",
                self.key.channel
            ));
        }
        let at = target.at?;
        let was_subscribed =
            |event: &&Event| event.kind == Kind::Close && !event.channels.is_empty();
        let close = (self.events().filter(was_subscribed))
            .filter(|close| at.checked_sub(close.at).is_some_and(|ago| ago < RECENT_MS))
            .max_by_key(|close| close.at)?;
        let open = self.replies().flat_map(|evidence| &evidence.connections);
        let mut starts = (open.map(|open| open.opened_at))
            .chain(self.events().filter_map(|event| event.opened_at));
        starts.all(|start| start < close.at).then_some(format!(
            "Connection {} of this user had ended {} before the message ({}), and none has opened \
             since.",
            close.connection?,
            length((at - close.at) / 1_000),
            cause(close)
        ))
    }

    fn note_on_unidentified(&self, finding: &Finding) -> Option<String> {
        let (
            Located::Possible(target),
            Verdict::NotConnected | Verdict::Refused | Verdict::CutOff,
            Subject::User(..),
        ) = (&self.located, finding.verdict, &self.subject)
        else {
            return None;
        };
        let reached = self.reached_unidentified(target);
        let number = BTreeSet::from_iter(reached.iter().map(|one| &one.connection)).len() as u64;
        let connections = match self.replies().any(Evidence::may_lack_unidentified) {
            true => "other connections".into(),
            false if number == 0 => return None,
            false => counted(number, "connection"),
        };
        Some(format!(
            "The message may also have reached {connections} without a known user, such as another page of this user."
        ))
    }

    /// The channels that the operator or the client may have meant.
    pub(super) fn similar(&self, finding: &Finding) -> Vec<String> {
        let is_in_use = self.replies().any(|evidence| {
            let open = evidence.connections.iter().flat_map(|open| &open.channels);
            let ended = evidence.events.iter().flat_map(|event| &event.channels);
            open.chain(ended).next().is_some()
        });
        let is_in_doubt = finding.verdict == Verdict::Unknown && !self.has_no_message();
        if is_in_use || is_in_doubt || finding.verdict == Verdict::Refused {
            return Vec::new();
        }
        let names = self.replies().flat_map(|evidence| &evidence.similar);
        Vec::from_iter(BTreeSet::from_iter(names.map(ToString::to_string)))
    }

    fn has_no_message(&self) -> bool {
        matches!(self.located, Located::Absent { .. }) || self.has_empty_history()
    }

    pub(super) fn next_step(&self, finding: &Finding, similar: &[String]) -> String {
        if finding.verdict == Verdict::Unknown && self.time_ahead_ms().is_some() {
            return "Check the zone of the time, or give an age such as 5m.".into();
        }
        let channel = &self.key.channel;
        let has_refused_publish =
            || (self.refused_publishes(finding).iter()).any(|it| it.channel.is_some());
        match (finding.verdict, &finding.unidentified, similar.first()) {
            (_, Some(connection), _) => format!(
                "Compare {connection} with the socket id in the user's page. A sign-in, a token or a presence channel gives connections their user."
            ),
            (Verdict::NeverPublished | Verdict::Unknown, _, Some(name)) => {
                format!(
                    "Did you mean {name}? Clients subscribe to that name, and not to {channel}."
                )
            }
            (.., Some(name)) => format!(
                "Clients subscribe to {name}, and the backend publishes to {channel}. Use one name in both."
            ),
            (verdict @ (Verdict::NeverPublished | Verdict::Written | Verdict::Unknown), ..)
                if let Some((name, _)) = self.misdirected(similar) =>
            {
                format!(
                    "If you mean the message to {name}, let the backend publish to {channel}, with exactly this name. Otherwise: {}",
                    usual_step(verdict)
                )
            }
            (Verdict::NeverPublished, ..) if has_refused_publish() => {
                usual_step(Verdict::Refused).into()
            }
            (Verdict::Written | Verdict::Unknown, ..) if has_refused_publish() => format!(
                "If you mean the refused publish, correct its cause. Otherwise: {}",
                self.own_step(finding)
            ),
            (Verdict::Written | Verdict::Unknown, ..)
                if let Some(end) = self.departed_gateway() =>
            {
                let name = end.subject();
                let ago = length(self.now.saturating_sub(end.at.millis()) / 1_000);
                let hangs = match self.may_only_hang(end) {
                    true => {
                        " If it only hangs, ask again when it is back: a restart erases its record."
                    }
                    false => "",
                };
                let open = self.replies().flat_map(|evidence| &evidence.connections);
                let remedy = match (open.flat_map(|open| &open.channels))
                    .any(|it| *it.name == *channel.as_str() && !it.can_resume)
                {
                    true => {
                        "its client may have missed the message while it reconnected: it does not resume"
                    }
                    false => "only a client that resumes gets the message later",
                };
                format!(
                    "Gateway {name} left the cluster {ago} ago.{hangs} If the user was connected there, {remedy}. Otherwise: {}",
                    self.own_step(finding)
                )
            }
            _ => self.own_step(finding),
        }
    }

    /// The step that follows from the verdict and the user's own records.
    fn own_step(&self, finding: &Finding) -> String {
        let usual = usual_step(finding.verdict);
        match (finding.verdict, &self.located) {
            (Verdict::Written, _) => self.step_after_write(finding),
            (Verdict::Unknown, Located::Absent { .. }) => {
                usual_step(Verdict::NeverPublished).into()
            }
            (Verdict::Unknown, Located::Possible(Target { at: None, .. })) => {
                format!("Ask again with the time of the message. Otherwise: {usual}")
            }
            (Verdict::Unknown, Located::Possible(Target { position: None, .. })) => format!(
                "If the backend has logged the position of the message, ask again with it. Otherwise: {usual}"
            ),
            (verdict, _) => self.special_step(verdict).unwrap_or(usual).into(),
        }
    }

    /// The operator may mean another connection, or another message.
    fn step_after_write(&self, finding: &Finding) -> String {
        let usual = usual_step(Verdict::Written);
        if finding.opening.is_some() || self.note_on_other_connection(finding).is_some() {
            format!(
                "If you mean the connection that did not get it, correct the cause, and let that client resume or reload its state. Otherwise: {usual}"
            )
        } else if self.note_on_skipped(finding).is_some() {
            format!(
                "If you mean a message between the subscriptions, ask with its position. Otherwise: {usual}"
            )
        } else if self.wanted == Wanted::Latest {
            format!(
                "{usual} If you mean a later message, it has not reached this channel: check the name in the backend."
            )
        } else {
            usual.into()
        }
    }

    /// The step for a client that could not have received the message by resuming.
    fn special_step(&self, verdict: Verdict) -> Option<&'static str> {
        let (Located::Possible(target), Verdict::NotConnected | Verdict::Refused | Verdict::CutOff) =
            (&self.located, verdict)
        else {
            return None;
        };
        let mut restrictions = self.replies().filter_map(|it| it.restrictions);
        if restrictions.any(|it| it.blocked_until > Some(self.now / 1_000)) {
            return Some("If the user should not be blocked, run `dunlin revoke USER --unblock`.");
        }
        let ends = self.events().filter(|event| event.kind == Kind::Close);
        let last_end = (ends.filter(|end| Some(end.at) <= target.at)).max_by_key(|end| end.at);
        if verdict == Verdict::NotConnected
            && last_end.is_some_and(|end| end.message.as_deref() == Some(TOKEN_NOT_RENEWED))
        {
            return Some(
                "Check why the client got no new token. Its library disconnects if the backend refuses one, as after the end of a login.",
            );
        }
        let causes = self
            .events()
            .filter(|event| event.is_error() && event.kind != Kind::Gap);
        let last =
            (causes.filter(|event| Some(event.at) <= target.at)).max_by_key(|event| event.at);
        let reason = last.and_then(|event| event.reason.as_deref());
        if verdict != Verdict::NotConnected
            && matches!(reason, Some("expired" | "expired_token" | "token_expired"))
        {
            return Some(
                "Let the client fetch a new token before its token expires, and check that the backend issues one. A client that resumes gets what was published meanwhile.",
            );
        }
        let gap = self.events().find(|event| {
            event.kind == Kind::Gap && event.is_in(&self.key) && Some(event.at) >= target.at
        });
        let gap = gap.filter(|_| verdict == Verdict::NotConnected)?;
        Some(match gap.reason.as_deref() {
            Some("expired") => {
                "The client came back later than the history reaches, and got a gap. Let it reload its state after a gap, or raise history_publications and history_age_s."
            }
            _ => "The client came back, and got a gap. Let it reload its state after a gap.",
        })
    }
}

fn usual_step(verdict: Verdict) -> &'static str {
    match verdict {
        Verdict::NeverPublished => {
            "Check the name of the channel in the backend, the response to its publish, and whether it has excluded this connection."
        }
        Verdict::NotConnected => {
            "Check why the client was away: `dunlin inspect errors` lists refused tokens and origins. A client that resumes gets what was published meanwhile."
        }
        Verdict::NotSubscribed => {
            "Check when the client subscribes and unsubscribes, and whether the backend authorizes the channel. Compare the names of the channels."
        }
        Verdict::Refused => {
            "Correct the cause of the refusal; the reference of errors explains each reason."
        }
        Verdict::CutOff => {
            "Correct the cause, and let the client resume or reload its state after a gap."
        }
        Verdict::Written => {
            "Check the client: whether it listens for this event, and whether its handler fails."
        }
        Verdict::Unknown => "Start a trace of this client, and publish again.",
    }
}
