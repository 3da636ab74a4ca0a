//! Metrics of the bus, and of the links from nodes.

use prometheus::{IntCounter, IntGauge};
use proto::message::{LinkKind, Message};
use proto::probe;

use super::Registrar;

#[derive(Debug)]
pub(crate) struct MeshMetrics {
    pub(crate) requests_sent: IntCounter,
    pub(crate) beats_sent: IntCounter,
    pub(crate) malformed: IntCounter,
    pub(crate) refused: IntCounter,
    pub(crate) nodes_silent: IntGauge,
    pub(crate) revocations: IntGauge,
    pub(crate) foreign_beats: IntCounter,
    pub(crate) interest_restated: IntCounter,
    pub(crate) declared_gone: IntCounter,
    replies_received: IntCounter,
    batches_received: IntCounter,
    shared_received: IntCounter,
    repairs_received: IntCounter,
    beats_received: IntCounter,
    maps_received: IntCounter,
    pub(crate) links: Links,
    /// Publications of shared links in channels with subscribers at this gateway.
    pub(crate) shared_followed: IntCounter,
    pub(crate) shared_other: IntCounter,
}

impl MeshMetrics {
    pub(super) fn register(registrar: &Registrar<'_>, bus: &str) -> prometheus::Result<Self> {
        let received = registrar.counters(
            "dunlin_bus_messages_received_total",
            "Messages received from the bus.",
            &["bus", "kind"],
        )?;
        let published = registrar.counters(
            "dunlin_bus_messages_published_total",
            "Messages published to the bus.",
            &["bus", "kind"],
        )?;
        let errors = registrar.counters(
            "dunlin_bus_errors_total",
            "Messages that were not valid (malformed) or that the bus rejected (refused).",
            &["bus", "kind"],
        )?;
        let shared_entries = registrar.counters(
            "dunlin_shared_entries_total",
            "Publications that arrived by the shared links of nodes, by whether this gateway \
             follows their channel. `no` is the cost of sharing.",
            &["followed"],
        )?;
        Ok(Self {
            requests_sent: published.with_label_values(&[bus, "request"]),
            beats_sent: published.with_label_values(&[bus, "beat"]),
            malformed: errors.with_label_values(&[bus, "malformed"]),
            refused: errors.with_label_values(&[bus, "refused"]),
            nodes_silent: registrar.gauge(
                "dunlin_nodes_silent",
                "Nodes that have been silent for 2 s.",
            )?,
            revocations: registrar.gauge(
                "dunlin_standings",
                "Users that are revoked or blocked, or were until recently, in the whole cluster. \
                 A gateway without a revocable app has 0.",
            )?,
            foreign_beats: registrar
                .counters(
                    "dunlin_strangers_total",
                    "Beats from processes of another cluster that uses this cluster's name on the \
                     bus, by kind of process.",
                    &["kind"],
                )?
                .with_label_values(&["node"]),
            interest_restated: registrar.counter(
                "dunlin_interest_restated_total",
                "Times that the gateway joined all channels of a shard again, because the owner \
                 had requested it or the cluster had declared the gateway dead.",
            )?,
            declared_gone: registrar.counter(
                "dunlin_declared_gone_total",
                "Times that the cluster had declared this gateway dead, because it had been \
                 silent for 2 s, so that it continued with a new incarnation.",
            )?,
            replies_received: received.with_label_values(&[bus, "reply"]),
            batches_received: received.with_label_values(&[bus, "batch"]),
            shared_received: received.with_label_values(&[bus, "shared"]),
            repairs_received: received.with_label_values(&[bus, "repair"]),
            beats_received: received.with_label_values(&[bus, "beat"]),
            maps_received: received.with_label_values(&[bus, "map"]),
            links: Links::register(registrar)?,
            shared_followed: shared_entries.with_label_values(&["yes"]),
            shared_other: shared_entries.with_label_values(&["no"]),
        })
    }

    /// Counts a message from the bus, by kind.
    pub(crate) fn count_received(&self, message: &Message) {
        match message {
            Message::Replies(replies) if probe::are_acknowledgements(&replies.replies) => {
                self.beats_received.inc()
            }
            Message::Replies(_) => self.replies_received.inc(),
            // A batch without publications is a beat of the link, or has echoes of probes.
            Message::Batch(batch) if probe::are_echoes(&batch.entries) => self.beats_received.inc(),
            Message::Batch(_) => self.batches_received.inc(),
            Message::Repair(_) | Message::SharedRepair(_) => self.repairs_received.inc(),
            Message::Shared(shared) if shared.batch.entries.is_empty() => self.beats_received.inc(),
            Message::Shared(_) => self.shared_received.inc(),
            Message::NodeBeat(_) => self.beats_received.inc(),
            Message::Map(_) => self.maps_received.inc(),
            // Only for nodes. The mesh counts them as malformed.
            Message::Requests(_)
            | Message::GatewayBeat(_)
            | Message::GatewayDeliveries(_)
            | Message::GatewayCounts(_) => {}
        }
    }
}

/// The counters of both kinds of links.
#[derive(Debug)]
pub(crate) struct Links {
    direct: LinkMetrics,
    shared: LinkMetrics,
}

/// The counters of one kind of links.
#[derive(Debug)]
pub(crate) struct LinkMetrics {
    pub(crate) gaps: IntCounter,
    pub(crate) repaired: IntCounter,
    pub(crate) fallbacks: IntCounter,
}

impl Links {
    fn register(registrar: &Registrar<'_>) -> Result<Self, prometheus::Error> {
        let gaps = registrar.counters("dunlin_link_gaps_total", "Holes in the links from nodes, by link: `direct` to this gateway, or `shared` by all gateways.", &["link"])?;
        let repaired = registrar.counters(
            "dunlin_link_repaired_total",
            "Lost entries of links that were repaired, by link.",
            &["link"],
        )?;
        let fallbacks = registrar.counters("dunlin_link_fallbacks_total", "Times that lost entries of a link could no longer be repaired, so that the gateway requested the channels by position. By link.", &["link"])?;
        let of = |link: LinkKind| {
            let link = [link.as_str()];
            LinkMetrics {
                gaps: gaps.with_label_values(&link),
                repaired: repaired.with_label_values(&link),
                fallbacks: fallbacks.with_label_values(&link),
            }
        };
        Ok(Self {
            direct: of(LinkKind::Direct),
            shared: of(LinkKind::Shared),
        })
    }

    pub(crate) fn of(&self, link: LinkKind) -> &LinkMetrics {
        match link {
            LinkKind::Direct => &self.direct,
            LinkKind::Shared => &self.shared,
        }
    }
}
