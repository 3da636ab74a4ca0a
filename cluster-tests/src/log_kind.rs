//! What the nodes of a test write to their logs. A restart takes another path for each kind.

use std::hash::{DefaultHasher, Hash, Hasher};

/// The app of [`crate::cluster::APP`], with a webhook for events that no test sends.
const APP_WITH_WEBHOOK: &str = r#"
[[apps]]
id = "app-id"
key = "app-key"
secret = "app-secret"
webhooks = [{ url = "http://127.0.0.1:1/", events = ["client_event"] }]
"#;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum LogKind {
    #[default]
    NoLog,
    Webhooks,
    /// Webhooks, and the channels whose names end with 0 or 5.
    SomeDurable,
    AllDurable,
}

impl LogKind {
    /// The kind for the running test. It follows from the name of the test and from `SEED`.
    pub fn draw() -> Self {
        use LogKind::{AllDurable, NoLog, SomeDurable, Webhooks};
        let mut hasher = DefaultHasher::new();
        std::thread::current().name().hash(&mut hasher);
        let kind =
            [NoLog, Webhooks, SomeDurable, AllDurable][(hasher.finish() as usize % 4 + seed()) % 4];
        println!("the log has {kind:?}");
        kind
    }

    /// The configuration file of the nodes.
    pub(crate) fn of_nodes(self) -> Option<&'static str> {
        match self {
            Self::NoLog | Self::Webhooks => None,
            Self::SomeDurable => Some(
                "namespaces = [{ match = '*0', ack = 'disk' }, { match = '*5', ack = 'disk' }]",
            ),
            Self::AllDurable => Some("durable = true"),
        }
    }

    /// The configuration file of the gateways.
    pub(crate) fn of_gateways(self) -> Option<&'static str> {
        matches!(self, Self::Webhooks | Self::SomeDurable).then_some(APP_WITH_WEBHOOK)
    }
}

/// The variable `SEED`. Four consecutive values give each test each kind.
pub fn seed() -> usize {
    let seed = std::env::var("SEED").map(|seed| seed.parse::<u32>().expect("SEED is a number"));
    seed.unwrap_or_default() as usize
}
