//! An endpoint for webhooks that can be made to fail.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use anyhow::{Result, bail};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use serde_json::Value;
use tokio::net::TcpListener;
use tokio::time::{Instant, sleep};

use crate::SETTLES;

/// What a receiver does with requests.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Behaviour {
    #[default]
    Accepts,
    Answers500,
    Closes,
    Hangs,
}

/// What a receiver has seen.
#[derive(Debug, Default)]
pub struct RequestLog {
    pub behaviour: Behaviour,
    pub requests: usize,
    /// The accepted events by channel, such as `occupied` or `added a`, with their arrival.
    pub events: BTreeMap<String, Vec<(String, Instant)>>,
}

/// Listens until the runtime of the test ends.
#[derive(Debug, Clone)]
pub struct Receiver {
    pub url: String,
    seen: Arc<Mutex<RequestLog>>,
}

impl Receiver {
    pub async fn start(behaviour: Behaviour) -> Result<Self> {
        Self::start_at("127.0.0.1:0", behaviour).await
    }

    pub async fn start_at(address: &str, behaviour: Behaviour) -> Result<Self> {
        let listener = TcpListener::bind(address).await?;
        let receiver = Self {
            url: format!("http://{}/", listener.local_addr()?),
            seen: Arc::default(),
        };
        receiver.seen().behaviour = behaviour;
        let shared = receiver.clone();
        let service = service_fn(move |request| shared.clone().answer(request));
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(
                    http1::Builder::new().serve_connection(TokioIo::new(stream), service.clone()),
                );
            }
        });
        Ok(receiver)
    }

    pub fn seen(&self) -> MutexGuard<'_, RequestLog> {
        self.seen.lock().expect("no holder panics")
    }

    /// The events of a channel in the order of their first arrival.
    pub fn told(&self, channel: &str) -> Vec<String> {
        let mut told = Vec::new();
        for (event, _) in self.seen().events.get(channel).into_iter().flatten() {
            if !told.contains(event) {
                told.push(event.clone());
            }
        }
        told
    }

    /// Waits until each of the channels has had exactly these events.
    pub async fn expect(&self, channels: &[String], events: &[&str]) {
        let deadline = Instant::now() + SETTLES;
        for channel in channels {
            while self.told(channel).len() < events.len() && Instant::now() < deadline {
                sleep(Duration::from_millis(20)).await;
            }
            assert_eq!(self.told(channel), events, "{channel}");
        }
    }

    async fn answer(self, request: Request<Incoming>) -> Result<Response<String>> {
        let body = request.into_body().collect().await?.to_bytes();
        self.seen().requests += 1;
        let behaviour = self.seen().behaviour;
        match behaviour {
            Behaviour::Accepts => {}
            Behaviour::Answers500 => {
                return Ok(Response::builder()
                    .status(500)
                    .body("out of order".into())?);
            }
            Behaviour::Closes => bail!("closes the connection"),
            Behaviour::Hangs => std::future::pending().await,
        }
        let (body, mut seen): (Value, _) = (serde_json::from_slice(&body)?, self.seen());
        for event in body["events"].as_array().into_iter().flatten() {
            let text = |key: &str| event[key].as_str().unwrap_or_default();
            let what = format!(
                "{} {}",
                text("name").rsplit('_').next().unwrap_or_default(),
                text("user_id")
            );
            seen.events
                .entry(text("channel").into())
                .or_default()
                .push((what.trim().into(), Instant::now()));
        }
        Ok(Response::default())
    }
}
