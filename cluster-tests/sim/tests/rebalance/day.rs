//! A day of a large cluster: an autoscaler follows the clients, and there is a rollout at noon.

use std::collections::VecDeque;
use std::f64::consts::PI;

use crate::fleet::{Balancer, Fleet};

/// The autoscaler wants 700 clients at each gateway, which makes 100 gateways at the peak.
const CAPACITY: u32 = 1_000;
const TARGET: f64 = 700.0;
const PEAK: f64 = 70_000.0;
/// The defaults of Kubernetes: how often the autoscaler decides, the deviation that it ignores, and
/// how long it waits before it removes pods.
const DECIDES_S: u64 = 15;
const TOLERANCE: f64 = 0.1;
const STABILISES_S: u64 = 300;

#[derive(Debug)]
pub(crate) struct Day {
    pub(crate) moves_per_client: f64,
    /// The part of the time in which a gateway had over 1.25 times the mean.
    pub(crate) uneven: f64,
    pub(crate) gateways_max: usize,
    /// How often the autoscaler changed its direction.
    pub(crate) turns: u32,
    pub(crate) refused: u64,
}

/// The clients at this part of the day: a fifth of the peak at night.
fn wanted(part: f64) -> usize {
    (PEAK * (0.6 - 0.4 * (2.0 * PI * part).cos())) as usize
}

/// Runs a day that lasts this long. A client stays for a sixth of it on average.
pub(crate) fn run(balancer: Balancer, day_s: u64) -> Day {
    let mut fleet = Fleet::new(balancer, 1);
    fleet.session_s = Some(day_s / 6);
    for _ in 0..20 {
        fleet.start(CAPACITY);
    }
    let mut recommended = VecDeque::new();
    let (mut uneven_s, mut gateways_max, mut turns, mut grows, mut outdated) = (0, 0, 0, true, 0);
    for second in 0..day_s {
        let clients = wanted(second as f64 / day_s as f64);
        fleet.add_clients(clients.saturating_sub(fleet.clients()));
        fleet.step();
        uneven_s += u64::from(fleet.fullest() > 1.25);
        if second % DECIDES_S != 0 {
            continue;
        }
        let running = fleet.spread().len();
        let needed = fleet.clients() as f64 / TARGET;
        let is_near = (needed / running as f64 - 1.0).abs() <= TOLERANCE;
        recommended.push_front(if is_near {
            running
        } else {
            needed.ceil() as usize
        });
        recommended.truncate((STABILISES_S / DECIDES_S) as usize);
        let highest = *recommended.iter().max().unwrap();
        let replicas = recommended[0].max(highest.min(running));
        for _ in running..replicas {
            fleet.start(CAPACITY);
        }
        for newest in (replicas..running).rev() {
            fleet.stop(newest);
        }
        if replicas != running && grows != (replicas > running) {
            (grows, turns) = (!grows, turns + 1);
        }
        gateways_max = gateways_max.max(replicas);

        // A quarter of the gateways at a time, as a Deployment replaces them.
        if second == day_s / 2 / DECIDES_S * DECIDES_S {
            outdated = replicas;
        }
        for _ in 0..outdated.min(replicas / 4) {
            fleet.start(CAPACITY);
            fleet.stop(0);
            outdated -= 1;
        }
    }
    let mean_clients = fleet.totals.client_seconds as f64 / day_s as f64;
    Day {
        moves_per_client: fleet.totals.moved as f64 / mean_clients,
        uneven: uneven_s as f64 / day_s as f64,
        gateways_max,
        turns,
        refused: fleet.totals.refused,
    }
}
