//! `GET /admin/inspect/subscribers`: who is subscribed to a channel, and its rules.

use std::collections::BTreeMap;

use proto::console::Connection;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::console::SAMPLE_MAX;
use crate::console::differences::named;
use crate::console::rules::Rule;
use crate::text::words::{count, counted};
use crate::wire::api::console::Unanswered;

/// What one process knows about a channel.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ChannelPart {
    pub subscribers: u64,
    /// All connections of the gateway.
    pub clients: u64,
    /// Some of the subscribers.
    pub connections: Vec<Connection>,
    pub gateway_rules: Vec<Rule>,
    pub owner_rules: Vec<Rule>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Subscribers {
    /// At the gateways that have answered.
    pub subscribers: u64,
    /// The number at each gateway that has any.
    pub gateways: BTreeMap<String, u64>,
    /// Sentences about which process does what for the channel.
    pub split: String,
    /// Some of the subscribers.
    pub connections: Vec<Connection>,
    pub rules: Vec<Rule>,
    pub unanswered: Vec<Unanswered>,
}

impl Subscribers {
    /// `owner` is `None` at a single server.
    pub fn of(
        owner: Option<&str>,
        parts: Vec<(String, ChannelPart)>,
        unanswered: Vec<Unanswered>,
    ) -> Self {
        let mut all = Self {
            unanswered,
            ..Self::default()
        };
        let (mut clients, mut owner_rules) = (0, Vec::new());
        let mut gateway_rules: Vec<(Rule, Vec<String>)> = Vec::new();
        let with_subscribers = parts
            .iter()
            .filter(|(_, part)| part.subscribers > 0)
            .count();
        let most = SAMPLE_MAX.div_ceil(with_subscribers.max(1));
        for (name, part) in parts {
            clients += part.clients;
            all.subscribers += part.subscribers;
            if part.subscribers > 0 {
                all.gateways.insert(name.clone(), part.subscribers);
            }
            all.connections
                .extend(part.connections.into_iter().take(most));
            owner_rules.extend(part.owner_rules);
            // Gateways with different settings show as two lines for one rule.
            for rule in part.gateway_rules {
                match gateway_rules.iter_mut().find(|(known, _)| *known == rule) {
                    Some((_, names)) => names.push(name.clone()),
                    None => gateway_rules.push((rule, vec![name.clone()])),
                }
            }
        }
        all.connections.truncate(SAMPLE_MAX);
        let located = gateway_rules.iter().map(|(rule, names)| {
            let mut rule = rule.clone();
            if gateway_rules
                .iter()
                .filter(|(other, _)| other.name == rule.name)
                .count()
                > 1
            {
                rule.text += &format!(
                    ", at {}",
                    named(&Vec::from_iter(names.iter().map(String::as_str)))
                );
            }
            rule
        });
        all.rules = located.chain(owner_rules).collect();
        all.split = all.sentences(owner, clients);
        all
    }

    fn sentences(&self, owner: Option<&str>, clients: u64) -> String {
        let percent = 100.0 * self.subscribers as f64 / clients.max(self.subscribers).max(1) as f64;
        let part = match percent {
            _ if !self.unanswered.is_empty() => "others have not answered".into(),
            ..1.0 => "less than 1% of all".into(),
            _ => format!("{percent:.0}% of all"),
        };
        let to = format!("to {} ({part})", counted(self.subscribers, "client"));
        let delivered = match (
            self.gateways.len(),
            self.gateways.iter().max_by_key(|one| one.1),
        ) {
            (_, None) if self.unanswered.is_empty() => "No client is subscribed.".into(),
            (_, None) => "No gateway that has answered has a subscriber.".into(),
            _ if owner.is_none() => format!("This server delivers the channel {to}."),
            (1, Some((name, _))) => format!("{name} delivers it {to}."),
            (gateways, Some((_, fullest))) => {
                format!(
                    "{gateways} gateways deliver it {to}; the fullest has {}.",
                    count(*fullest)
                )
            }
        };
        match owner {
            Some(owner) => format!("{owner} orders this channel. {delivered}"),
            None => delivered,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_split_names_the_owner_and_the_fullest_gateway() {
        let part = |(name, subscribers): (&str, u64)| {
            let part = ChannelPart {
                subscribers,
                clients: 20_000,
                connections: vec![Connection::default(); SAMPLE_MAX.min(subscribers as usize)],
                ..ChannelPart::default()
            };
            (name.to_owned(), part)
        };
        let parts = [("g1", 10_400), ("g2", 9_600), ("g3", 0)].map(part);
        let all = Subscribers::of(Some("n2"), parts.into(), Vec::new());
        assert_eq!(
            all.split,
            "n2 orders this channel. 2 gateways deliver it to 20,000 clients (33% of all); the fullest has 10,400."
        );
        assert_eq!(all.connections.len(), SAMPLE_MAX);
    }
}
