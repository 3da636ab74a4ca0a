//! Holds `dunlin status` to the truth in every test of real processes:
//!
//! 1. While the test's own publishers have been failing for five seconds, it exits with an error. So it
//!    does while all of its subscribers have been refused or kept waiting for 15 s.
//! 2. At most 30 s after a fault has ended, everything is served again.
//!
//! Servers, publishers and subscribers of this crate report here by themselves. A breach of the first rule fails
//! the test when its next server is dropped. Each test is a process, so the state is global.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::{Result, bail};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::time::Instant;

use crate::client::{Answer, get};
use crate::pace;
use crate::process::run;

const HEALS: Duration = Duration::from_secs(30);

/// A kind of request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Requests {
    Publishes,
    Connects,
    Subscriptions,
}

impl Requests {
    /// How long they may fail before status has to say so.
    fn timeout(self) -> Duration {
        Duration::from_secs(if self == Self::Publishes { 5 } else { 15 })
    }

    /// A request that begins later than this after a failure does not continue it. A few refused clients can be strangers.
    fn pause(self) -> Duration {
        Duration::from_millis(if self == Self::Publishes { 1_500 } else { 400 })
    }
}

static STATE: Mutex<State> = Mutex::new(State {
    nodes: Vec::new(),
    gateways: BTreeMap::new(),
    spells: BTreeMap::new(),
    breach: None,
});

struct State {
    /// Admin addresses, also of processes that have ended.
    nodes: Vec<String>,
    /// The admin address for each address of clients.
    gateways: BTreeMap<String, String>,
    /// By address of clients.
    spells: BTreeMap<(String, Requests), FailureRun>,
    breach: Option<String>,
}

/// Requests that fail one after another.
struct FailureRun {
    first: Instant,
    last: Instant,
    is_asking: bool,
    /// When status last said that everything is served, and in which words.
    yes: Option<(Instant, String)>,
}

fn state() -> MutexGuard<'static, State> {
    STATE.lock().unwrap_or_else(PoisonError::into_inner)
}

pub(crate) fn add_node(admin: &str) {
    state().nodes.push(admin.into());
}

pub(crate) fn add_gateway(clients: &str, admin: &str) {
    state().gateways.insert(clients.into(), admin.into());
}

/// Takes the end of a publish. A status below 500 is no fault of the cluster.
pub(crate) fn published(address: &str, began: Instant, answer: &Result<Answer>) {
    if answer.as_ref().is_ok_and(|answer| answer.status < 500) {
        return;
    }
    failed(address, Requests::Publishes, began, Instant::now());
}

/// Takes the end of an attempt to connect or to subscribe, at a gateway that has accepted the connection.
pub(crate) fn attempted(address: &str, requests: Requests, began: Instant, is_served: bool) {
    if is_served {
        state().spells.remove(&(address.into(), requests));
    } else {
        failed(address, requests, began, began);
    }
}

/// `dunlin verify` reports a publication that has been failing for five seconds.
pub(crate) fn verify_fails() {
    let since = Instant::now() - Requests::Publishes.timeout();
    failed("", Requests::Publishes, since, since);
}

fn failed(address: &str, requests: Requests, began: Instant, first: Instant) {
    let (now, state) = (Instant::now(), &mut *state());
    let new = || FailureRun {
        first,
        last: now,
        is_asking: false,
        yes: None,
    };
    let spell = state
        .spells
        .entry((address.into(), requests))
        .or_insert_with(new);
    if began > spell.last + requests.pause() {
        *spell = new();
    }
    spell.last = now;
    if let Some((at, text)) = spell.yes.take_if(|(at, _)| *at <= began) {
        let lasted = at - spell.first;
        state.breach = Some(format!(
            "{requests:?} had been failing for {lasted:?}, but {text}"
        ));
    }
    if now >= spell.first + requests.timeout() && spell.yes.is_none() && !spell.is_asking {
        spell.is_asking = true;
        tokio::spawn(ask(address.into(), requests));
    }
}

async fn is_running(admin: &str) -> bool {
    get(admin, "/livez").await.is_ok()
}

/// The nodes, or the single server at this address.
fn witnesses(address: &str) -> Vec<String> {
    let state = state();
    match state.gateways.get(address) {
        _ if !state.nodes.is_empty() => state.nodes.clone(),
        Some(admin) => vec![admin.clone()],
        None => state.gateways.values().cloned().collect(),
    }
}

/// Whether a load balancer would lead the clients of an ended gateway to another one.
async fn has_substitute(address: &str) -> bool {
    let gateways = state().gateways.clone();
    match gateways.get(address) {
        Some(admin) if !is_running(admin).await => {}
        _ => return false,
    }
    for admin in gateways.values() {
        if is_running(admin).await {
            return true;
        }
    }
    false
}

/// What status says at one of these admin addresses, preferably that everything is served.
async fn status(admins: &[String]) -> Result<String, String> {
    let asked = admins.iter().map(
        async |admin| match run(["status", "--admin", admin]).await {
            Ok(ended) if ended.status.success() => {
                Ok(format!("status at {admin} says: {}", ended.stdout))
            }
            Ok(ended) => Err(ended.stdout),
            Err(error) => Err(error.to_string()),
        },
    );
    // A frozen process must not delay the answers of the others.
    let (mut asked, mut said) = (FuturesUnordered::from_iter(asked), String::new());
    while let Some(answer) = asked.next().await {
        match answer {
            Ok(text) => return Ok(text),
            Err(text) => said += &text,
        }
    }
    Err(said)
}

async fn ask(address: String, requests: Requests) {
    let yes = if has_substitute(&address).await {
        None
    } else {
        status(&witnesses(&address)).await.ok()
    };
    let yes = yes.map(|text| (Instant::now(), text));
    pace(Duration::from_millis(500)).await;
    if let Some(spell) = state()
        .spells
        .get_mut(&(address, requests))
        .filter(|spell| spell.is_asking)
    {
        (spell.is_asking, spell.yes) = (false, yes);
    }
}

/// The breach of the first rule, if there was one since the last call.
pub fn take_breach() -> Option<String> {
    state().breach.take()
}

/// Checks the second rule. To be called when a fault has ended.
pub async fn is_served_again() -> Result<()> {
    let deadline = Instant::now() + HEALS;
    while let Err(said) = status(&witnesses("")).await {
        if Instant::now() >= deadline {
            bail!("{HEALS:?} after the fault, status says: {said}");
        }
        pace(Duration::from_millis(250)).await;
    }
    Ok(())
}
