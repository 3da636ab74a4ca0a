//! The stop of a gateway that has no other gateway beside it.
//!
//! After the close code 4200, pusher-js reconnects at once, and waits 15 s if the port is closed.
//! After 4100 it reconnects a second later, when the next process listens. `dunlin server` sends
//! 4100. Other gateways send 4200, because a gateway that the nodes do not know yet may be
//! ready; they keep their port open for a moment, and send 4100 to clients that return.

use std::time::Duration;

use proto::inspection::{Answer, Question};

use crate::config::{Config, Mode};
use crate::protocol::CloseReason;
use crate::{mesh, worker};

/// How long a node may take to list the gateways.
const QUERY_TIMEOUT: Duration = Duration::from_millis(300);
/// A gateway that has been silent for longer cannot take clients.
const SILENT_MS: u64 = 2_000;
/// How long the port stays open for clients that reconnect at once.
const RECONNECT_WINDOW: Duration = Duration::from_millis(250);

/// Disconnects all clients at once, unless another gateway can take them. Returns whether it has.
pub(crate) async fn announce(
    config: &Config,
    mesh: &mesh::Handle,
    workers: &[worker::Handle],
) -> bool {
    let (code, stays_open) = match config.mode {
        Mode::Server => (CloseReason::Restarting, Duration::ZERO),
        Mode::Gateway if is_only_gateway(config, mesh).await => {
            (CloseReason::GoingAway, RECONNECT_WINDOW)
        }
        Mode::Gateway => return false,
    };
    for worker in workers {
        worker.restart(code);
    }
    tokio::time::sleep(stays_open).await;
    true
}

async fn is_only_gateway(config: &Config, mesh: &mesh::Handle) -> bool {
    let Ok(Answer::Gateways(all)) =
        tokio::time::timeout(QUERY_TIMEOUT, mesh.ask(Question::Gateways)).await
    else {
        return false;
    };
    all.iter()
        .all(|other| other.name == config.gateway.id || other.heard_ms > SILENT_MS)
}
