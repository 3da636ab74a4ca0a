//! The steps of the day, and the arguments that choose among them.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Step {
    Quiet,
    Upgrade,
    Downgrade,
    UpgradeFinished,
    Webhooks,
    Centrifuge,
    Tokens,
    GatewaysAdded,
    TlsRenewed,
    NodeKilled,
    Flood,
    SlowDisk,
    NatsRestarted,
    CertificateRenewed,
    SecretRotated,
    HotChannel,
    ZoneLost,
}

/// The steps with the names that select them, and their minutes. Steps that need each other share
/// a name. Status reports a flood for ten minutes and a lost zone for an hour, so the killed node,
/// which must be the headline, comes before both.
const HOUR: [(Step, &str, u32); 19] = [
    (Step::Quiet, "quiet", 2),
    (Step::Upgrade, "upgrade", 3),
    (Step::Downgrade, "upgrade", 3),
    (Step::Upgrade, "upgrade", 3),
    (Step::UpgradeFinished, "upgrade", 1),
    (Step::Webhooks, "webhooks", 3),
    (Step::Centrifuge, "centrifuge", 2),
    (Step::Tokens, "tokens", 3),
    (Step::GatewaysAdded, "tls-gateways", 4),
    (Step::TlsRenewed, "tls-gateways", 1),
    (Step::NodeKilled, "node-killed", 9),
    (Step::Flood, "flood", 3),
    (Step::SlowDisk, "slow-disk", 4),
    (Step::NatsRestarted, "nats-restarted", 2),
    (Step::CertificateRenewed, "certificate-renewed", 1),
    (Step::SecretRotated, "secret-rotated", 1),
    (Step::HotChannel, "hot-channel", 3),
    (Step::ZoneLost, "zone-lost", 4),
    (Step::Quiet, "quiet", 8),
];

pub(crate) struct Plan {
    /// A step that takes longer than planned shortens the pauses after the next ones.
    pub(crate) steps: Vec<(Step, Duration)>,
    /// The approximate number of clients once all kinds have connected.
    pub(crate) clients: usize,
}

impl Plan {
    pub(crate) fn parse(mut arguments: impl Iterator<Item = String>) -> Result<Self> {
        let (mut minutes, mut clients, mut names) = (60, 10_000, Vec::new());
        let mut known = Vec::from_iter(HOUR[1..].iter().map(|(_, name, _)| *name));
        known.dedup();
        while let Some(argument) = arguments.next() {
            let mut number = || {
                let number = arguments.next().and_then(|text| text.parse::<u16>().ok());
                number.with_context(|| format!("{argument} needs a number up to 65535"))
            };
            match argument.as_str() {
                "--minutes" => minutes = number()?.into(),
                "--clients" => clients = number()?.into(),
                name if known.contains(&name) => names.push(argument),
                _ => bail!(
                    "{argument} is not --minutes, --clients or a step: {}",
                    known.join(" ")
                ),
            }
        }
        // Gateways do not move fewer clients, and two gateways of the chart do not hold more.
        ensure!(
            (500..=19_000).contains(&clients),
            "--clients must be from 500 to 19000"
        );
        let steps = HOUR
            .into_iter()
            .filter(|(_, name, _)| names.is_empty() || names.iter().any(|named| named == name))
            .map(|(step, _, share)| (step, Duration::from_secs(minutes) * share))
            .collect();
        Ok(Self { steps, clients })
    }

    pub(crate) fn has(&self, step: Step) -> bool {
        self.steps.iter().any(|(planned, _)| *planned == step)
    }
}
