//! Three kinds of Pusher clients that reconnect without resuming: members of rooms, readers of
//! a public inbox, and readers of a private inbox, which renew their tokens.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use anyhow::{Result, ensure};
use cluster_tests::client::{KEY, Pusher, SECRET};
use cluster_tests::cluster::Cluster;
use cluster_tests::member::Member;
use cluster_tests::receiver::{Behaviour, Receiver};
use cluster_tests::traffic::Publisher;
use gateway_core::token::{self, Claims};
use proto::app::Secret;
use proto::time::UnixTime;
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};

use crate::soon;

const ROOM_MEMBERS: usize = 10;
const TOKEN_LIFE_S: i64 = 60;
const PING: Duration = Duration::from_secs(15);
const RECONNECTS_MAX: usize = 1_000;
/// The ends of the errors that a lost connection does not explain.
const FAULTS: [&str; 3] = ["joined twice", "was not present", "refuses a valid token"];

/// The users that a member sees, or the last message of a reader. `None`: it is not subscribed.
type View = Option<BTreeSet<String>>;

#[derive(Clone)]
pub(crate) struct Clients {
    pub(crate) receiver: Receiver,
    gateways: Arc<[String]>,
    /// The number of clients of each kind. Members have the lowest numbers, and readers with
    /// tokens the highest.
    each: usize,
    /// How many renewed tokens the gateways have accepted.
    renewals: Arc<AtomicUsize>,
    views: Arc<Mutex<Vec<View>>>,
    /// Notifications that contradict earlier ones, and refusals of valid tokens.
    faults: Arc<Mutex<Vec<String>>>,
}

/// A token for one channel. With a negative life, it has expired.
fn token(channel: &str, life_s: i64) -> String {
    let claims = Claims {
        exp: UnixTime::now().secs().saturating_add_signed(life_s),
        subscribe: vec![channel.into()],
        ..Claims::default()
    };
    token::issue(KEY, &Secret::new(SECRET), &claims)
}

/// Returns the answer of the gateway.
async fn subscribe_with_token(client: &mut Pusher, channel: &str, life_s: i64) -> Result<Value> {
    let data = json!({ "channel": channel, "auth": token(channel, life_s) });
    client
        .send(&json!({ "event": "pusher:subscribe", "data": data }))
        .await?;
    client.frame().await
}

fn lock<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.lock().expect("no holder panics")
}

impl Clients {
    /// Starts the members and the readers of public inboxes.
    pub(crate) async fn start(cluster: &Cluster, each: usize) -> Result<Self> {
        let clients = Self {
            receiver: Receiver::start(Behaviour::Accepts).await?,
            gateways: cluster
                .gateways
                .values()
                .map(|gateway| gateway.clients.clone())
                .collect(),
            each,
            renewals: Arc::default(),
            views: Arc::default(),
            faults: Arc::default(),
        };
        clients.add(2 * each);
        Ok(clients)
    }

    fn add(&self, count: usize) {
        let mut views = lock(&self.views);
        for _ in 0..count {
            tokio::spawn(self.clone().stay(views.len()));
            views.push(None);
        }
    }

    /// Starts the readers of private inboxes, and waits until they have renewed their tokens.
    pub(crate) async fn add_readers_with_tokens(&self) -> Result<()> {
        self.add(self.each);
        soon(async || {
            let renewals = self.renewals.load(Ordering::Relaxed);
            ensure!(renewals >= self.each, "only {renewals} tokens were renewed");
            Ok(())
        })
        .await
    }

    /// Checks that a gateway refuses some subscriptions with expired tokens.
    pub(crate) async fn send_expired_tokens(&self) -> Result<()> {
        let mut client = self.connect(0).await?;
        for _ in 0..20 {
            let answer = subscribe_with_token(&mut client, "private-late", -1).await?;
            ensure!(
                answer.to_string().contains("AuthError"),
                "an expired token got {answer}"
            );
        }
        Ok(())
    }

    fn rooms(&self) -> usize {
        self.each.div_ceil(ROOM_MEMBERS)
    }

    fn readers(&self) -> std::ops::Range<usize> {
        self.each..lock(&self.views).len()
    }

    fn channel(&self, client: usize) -> String {
        match client / self.each {
            0 => format!("presence-room-{}", client % self.rooms()),
            1 => format!("inbox-{client}"),
            _ => format!("private-inbox-{client}"),
        }
    }

    /// Tries the gateways in turn, because one with more than its share sends new clients on.
    async fn connect(&self, mut turn: usize) -> Result<Pusher> {
        soon(async || {
            turn += 1;
            Pusher::connect_to(self.gateway(turn)).await
        })
        .await
    }

    fn gateway(&self, turn: usize) -> &str {
        &self.gateways[turn % self.gateways.len()]
    }

    async fn stay(self, number: usize) {
        // The clients of a gateway that stops spread over both others.
        for turn in (number..).step_by(1 + number % 2).take(RECONNECTS_MAX) {
            let Err(error) = self.follow(number, self.gateway(turn)).await;
            let error = error.to_string();
            if FAULTS.iter().any(|fault| error.ends_with(fault)) {
                lock(&self.faults).push(error);
            }
            lock(&self.views)[number] = None;
            sleep(Duration::from_millis(200)).await;
        }
    }

    async fn follow(&self, number: usize, gateway: &str) -> Result<std::convert::Infallible> {
        let (mut client, ping) = (
            Pusher::connect_to(gateway).await?,
            json!({ "event": "pusher:ping" }),
        );
        let show = |view| lock(&self.views)[number] = Some(view);
        if number < self.each {
            let mut member =
                Member::enter(client, &self.channel(number), &format!("member-{number}")).await?;
            loop {
                show(member.users.clone());
                match timeout(PING, member.notification()).await {
                    Ok(change) => drop(change?),
                    Err(_) => member.client.send(&ping).await?,
                }
            }
        }
        let inbox = self.channel(number);
        if inbox.starts_with("private-") {
            let answer = subscribe_with_token(&mut client, &inbox, TOKEN_LIFE_S)
                .await?
                .to_string();
            ensure!(
                !answer.contains("AuthError"),
                "{answer} refuses a valid token"
            );
            ensure!(answer.contains("subscription_succeeded"), "{answer}");
        } else {
            client.subscribe(&inbox).await?;
        }
        show(BTreeSet::new());
        loop {
            match timeout(PING, client.frame()).await.ok().transpose()? {
                Some(frame) if frame["channel"].is_string() => show(
                    frame["data"]
                        .as_str()
                        .map(String::from)
                        .into_iter()
                        .collect(),
                ),
                Some(frame) if frame["event"] == "dunlin:token_expiring" => {
                    let data = json!({ "token": token(&inbox, TOKEN_LIFE_S) });
                    client
                        .send(&json!({ "event": "dunlin:token", "data": data }))
                        .await?;
                }
                Some(frame) if frame["event"] == "dunlin:token_accepted" => {
                    self.renewals.fetch_add(1, Ordering::Relaxed);
                }
                Some(frame) => ensure!(
                    frame["data"]["code"] != 4_009,
                    "{frame} refuses a valid token"
                ),
                None => client.send(&ping).await?,
            }
        }
    }

    /// Visitors enter each room and a channel of their own, and vanish. Returns those channels.
    pub(crate) async fn visit(&self, step: usize) -> Result<Vec<String>> {
        let names: Vec<_> = (0..self.rooms())
            .map(|room| format!("visitor-{step}-{room}"))
            .collect();
        let mut visitors = Vec::new();
        for (room, name) in names.iter().enumerate() {
            let mut client = self.connect(room).await?;
            client.subscribe(name).await?;
            visitors.push(Member::enter(client, &self.channel(room), name).await?);
        }
        Ok(names)
    }

    /// Each member sees exactly the members of its room, and each reader receives a message.
    pub(crate) async fn check(&self, step: usize) -> Result<()> {
        soon(async || {
            ensure!(
                !lock(&self.views).contains(&None),
                "clients have not reconnected"
            );
            Ok(())
        })
        .await?;
        let mut publisher = Publisher::connect(self.gateway(step)).await?;
        for reader in self.readers() {
            publisher
                .publish(&self.channel(reader), &step.to_string())
                .await?;
        }
        let expected = |client: usize| match client / self.each {
            0 => (client % self.rooms()..self.each)
                .step_by(self.rooms())
                .map(|number| format!("member-{number}"))
                .collect(),
            _ => BTreeSet::from([step.to_string()]),
        };
        soon(async || {
            for (client, view) in lock(&self.views).iter().enumerate() {
                ensure!(
                    *view == Some(expected(client)),
                    "client {client} sees {view:?}"
                );
            }
            Ok(())
        })
        .await?;
        let faults = std::mem::take(&mut *lock(&self.faults));
        ensure!(faults.is_empty(), "{faults:?}");
        Ok(())
    }

    /// The backend knows that the visitors have left, and that the other clients are there.
    pub(crate) async fn check_webhooks(&self, visitors: &[String]) -> Result<()> {
        soon(async || {
            for (room, name) in visitors.iter().enumerate() {
                let told = self.receiver.told(name);
                ensure!(told == ["occupied", "vacated"], "{name}: {told:?}");
                ensure!(
                    self.receiver
                        .told(&self.channel(room))
                        .contains(&format!("removed {name}")),
                    "{name} was not removed"
                );
            }
            for client in (0..self.rooms()).chain(self.readers()) {
                let channel = self.channel(client);
                let told = self.receiver.told(&channel);
                ensure!(!told.is_empty(), "{channel} has had no webhook");
            }
            Ok(())
        })
        .await
    }

    /// Reports the webhooks since the last call that deny a client which has stayed.
    pub(crate) fn take_false_webhooks(&self) -> Result<()> {
        let mut wrong = Vec::new();
        for (channel, events) in &mut self.receiver.seen().events {
            let is_false = |(event, _): &mut (String, _)| {
                event == "vacated" || event.starts_with("removed member")
            };
            if channel.starts_with("presence-room-") || channel.contains("inbox-") {
                wrong.extend(
                    events
                        .extract_if(.., is_false)
                        .map(|(event, _)| format!("{channel}: {event}")),
                );
            }
        }
        ensure!(
            wrong.is_empty(),
            "{} false webhooks, such as {}",
            wrong.len(),
            wrong[0]
        );
        Ok(())
    }
}
