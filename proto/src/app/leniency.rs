//! What `dunlin dev` has allowed, and a production server would refuse.

use std::fmt::Display;
use std::sync::OnceLock;

use super::App;

/// Most rules that are remembered. There are fewer.
const RULES_MAX: usize = 32;

/// Belongs to an app that allows more than it would in production. It decides nothing.
#[derive(Debug)]
pub struct Leniency {
    /// The same app at `dunlin server --app`: first with client events, so that their absence hides no
    /// other rule, and then as it is.
    pub production: [App; 2],
    /// Each rule that a request has broken, and the first such request.
    broken: [OnceLock<(String, String)>; RULES_MAX],
}

impl Leniency {
    /// Nothing has been allowed yet.
    pub fn beside(production: App) -> Self {
        let with_events = App {
            client_events: true,
            ..production.clone()
        };
        Self {
            production: [with_events, production],
            broken: Default::default(),
        }
    }

    /// Remembers the first request for each rule. `rule` contains the remedy.
    pub fn note(&self, request: impl Display, rule: impl Display) {
        let rule = rule.to_string();
        let mut slots = self.broken.iter();
        slots.any(|slot| slot.get_or_init(|| (rule.clone(), request.to_string())).0 == rule);
    }

    /// The rules that were broken, each with its first request.
    pub fn broken(&self) -> impl Iterator<Item = &(String, String)> {
        self.broken.iter().map_while(OnceLock::get)
    }
}

/// What was allowed is no setting.
impl PartialEq for Leniency {
    fn eq(&self, other: &Self) -> bool {
        self.production == other.production
    }
}

impl Eq for Leniency {}
