//! Two kinds of Pusher clients that reconnect without resuming: members of rooms, and readers of
//! an inbox of their own.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use anyhow::{Result, ensure};
use cluster_tests::client::Pusher;
use cluster_tests::cluster::Cluster;
use cluster_tests::member::Member;
use cluster_tests::receiver::{Behaviour, Receiver};
use cluster_tests::traffic::Publisher;
use serde_json::json;
use tokio::time::{sleep, timeout};

use crate::soon;

/// The clients with lower numbers are members, and as many others are readers.
const MEMBERS: usize = 500;
const ROOMS: usize = 50;
const PING: Duration = Duration::from_secs(15);
const RECONNECTS_MAX: usize = 1_000;

/// The users that a member sees, or the last message of a reader. `None`: it is not subscribed.
type View = Option<BTreeSet<String>>;

#[derive(Clone)]
pub(crate) struct Clients {
    pub(crate) receiver: Receiver,
    gateways: Arc<[String]>,
    views: Arc<Mutex<Vec<View>>>,
    /// Notifications that contradict earlier ones.
    faults: Arc<Mutex<Vec<String>>>,
}

fn channel(client: usize) -> String {
    if client < MEMBERS {
        format!("presence-room-{}", client % ROOMS)
    } else {
        format!("inbox-{client}")
    }
}

fn lock<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.lock().expect("no holder panics")
}

impl Clients {
    pub(crate) async fn start(cluster: &Cluster) -> Result<Self> {
        let clients = Self {
            receiver: Receiver::start(Behaviour::Accepts).await?,
            gateways: cluster
                .gateways
                .values()
                .map(|gateway| gateway.clients.clone())
                .collect(),
            views: Arc::new(Mutex::new(vec![None; 2 * MEMBERS])),
            faults: Arc::default(),
        };
        for number in 0..2 * MEMBERS {
            tokio::spawn(clients.clone().stay(number));
        }
        Ok(clients)
    }

    fn gateway(&self, turn: usize) -> &str {
        &self.gateways[turn % self.gateways.len()]
    }

    async fn stay(self, number: usize) {
        for turn in number..number + RECONNECTS_MAX {
            let Err(error) = self.follow(number, self.gateway(turn)).await;
            let error = error.to_string();
            if error.ends_with("joined twice") || error.ends_with("was not present") {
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
        if number < MEMBERS {
            let mut member =
                Member::enter(client, &channel(number), &format!("member-{number}")).await?;
            loop {
                show(member.users.clone());
                match timeout(PING, member.notification()).await {
                    Ok(change) => drop(change?),
                    Err(_) => member.client.send(&ping).await?,
                }
            }
        }
        client.subscribe(&channel(number)).await?;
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
                Some(_) => {}
                None => client.send(&ping).await?,
            }
        }
    }

    /// Visitors enter each room and a channel of their own, and vanish. Returns those channels.
    pub(crate) async fn visit(&self, step: usize) -> Result<Vec<String>> {
        let names: Vec<_> = (0..ROOMS)
            .map(|room| format!("visitor-{step}-{room}"))
            .collect();
        let mut visitors = Vec::new();
        for (room, name) in names.iter().enumerate() {
            let mut client = Pusher::connect_to(self.gateway(room)).await?;
            client.subscribe(name).await?;
            visitors.push(Member::enter(client, &channel(room), name).await?);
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
        for reader in MEMBERS..2 * MEMBERS {
            publisher
                .publish(&channel(reader), &step.to_string())
                .await?;
        }
        let expected = |client: usize| match client {
            ..MEMBERS => (client % ROOMS..MEMBERS)
                .step_by(ROOMS)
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

    /// The backend knows that the visitors have left, and no other client.
    pub(crate) async fn check_webhooks(&self, visitors: &[String]) -> Result<()> {
        soon(async || {
            for (room, name) in visitors.iter().enumerate() {
                let told = self.receiver.told(name);
                ensure!(told == ["occupied", "vacated"], "{name}: {told:?}");
                ensure!(
                    self.receiver
                        .told(&channel(room))
                        .contains(&format!("removed {name}")),
                    "{name} was not removed"
                );
            }
            for channel in (0..ROOMS).chain(MEMBERS..2 * MEMBERS).map(channel) {
                let told = self.receiver.told(&channel);
                let is_false =
                    |event: &String| event == "vacated" || event.starts_with("removed member");
                ensure!(
                    !told.is_empty() && !told.iter().any(is_false),
                    "{channel}: {told:?}"
                );
            }
            Ok(())
        })
        .await
    }
}
