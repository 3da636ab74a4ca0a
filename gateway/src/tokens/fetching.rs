//! Shell: one task for each key set. Apps that name the same URL share it.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use hyper::Request;
use hyper::header::ACCEPT;
use proto::app::Apps;
use proto::app::issuer::Keys;
use proto::time::UnixTime;
use proto_bus::conditions::{
    self,
    of_gateways::{KEYS_MISSING, KEYS_STALE},
};
use proto_bus::outgoing::http::Client;
use tokio::sync::{Semaphore, watch};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{sleep, sleep_until, timeout};

use super::{Source, Tokens};
use crate::core::token::key_set::{AGE_MAX, BYTES_MAX, KeySet, PAUSE, REFRESH};
use crate::metrics::Metrics;

const TIMEOUT: Duration = Duration::from_secs(5);
/// Most fetches at once, so that thousands of issuers do not take the files of clients.
const FETCHES_MAX: usize = 64;

/// Fetches a key set once.
///
/// # Errors
/// The reason for the operator.
pub async fn fetch(client: &Client, url: &str) -> Result<KeySet, String> {
    let requested_at = UnixTime::now();
    let request = Request::get(url).header(ACCEPT, "application/jwk-set+json, application/json");
    let request = request.body(Bytes::new());
    let answer = client.send(
        request.map_err(|error| error.to_string())?,
        TIMEOUT,
        BYTES_MAX,
    );
    let answer = answer.await?;
    match (answer.head.status, answer.cut) {
        (status, _) if status.is_redirection() => Err(format!(
            "status {status}; redirects are not followed, so use the final address"
        )),
        (status, _) if !status.is_success() => Err(format!("status {status}")),
        (_, Some(why)) => Err(why),
        (_, None) => KeySet::parse(&answer.body, requested_at),
    }
}

/// A running task, and when it began or last succeeded.
struct Fetcher {
    task: AbortHandle,
    fetched_at: watch::Receiver<Instant>,
}

impl Tokens {
    /// Keeps the key sets of the present apps fresh, and their ages in the metrics. Never returns.
    pub(crate) async fn keep_fresh(
        self,
        client: Client,
        mut apps: watch::Receiver<Arc<Apps>>,
        metrics: Arc<Metrics>,
    ) {
        let (mut tasks, mut fetchers) = (JoinSet::new(), HashMap::<Arc<str>, Fetcher>::new());
        let turns = Arc::new(Semaphore::new(FETCHES_MAX));
        loop {
            let present = Arc::clone(&apps.borrow_and_update());
            let urls: HashSet<_> = key_sets(&present).map(|(_, url)| url).collect();
            for (url, fetcher) in fetchers.extract_if(|url, _| !urls.contains(url)) {
                fetcher.task.abort();
                report(&url, None, true);
                self.sources
                    .send_modify(|sources| drop(sources.remove(&url)));
            }
            while tasks.try_join_next().is_some() {}
            for url in urls {
                fetchers.entry(url.clone()).or_insert_with(|| {
                    let source = Arc::<Source>::default();
                    let entry = (url.clone(), Arc::clone(&source));
                    self.sources.send_modify(|sources| sources.extend([entry]));
                    let (sender, fetched_at) = watch::channel(Instant::now());
                    let turns = Arc::clone(&turns);
                    let task = tasks.spawn(run(client.clone(), url.clone(), source, turns, sender));
                    Fetcher { task, fetched_at }
                });
            }
            metrics.key_set_age.reset();
            loop {
                for (labels, url) in key_sets(&present) {
                    let age = fetchers[url].fetched_at.borrow().elapsed().as_secs();
                    metrics
                        .key_set_age
                        .with_label_values(&labels)
                        .set(age as i64);
                }
                tokio::select! {
                    Ok(()) = apps.changed() => break,
                    () = sleep(PAUSE) => {}
                }
            }
        }
    }
}

/// The app and the issuer of each key set, and its URL.
fn key_sets(apps: &Apps) -> impl Iterator<Item = ([&str; 2], &Arc<str>)> {
    apps.iter().filter(|app| app.enabled).flat_map(|app| {
        let of_issuers = app.issuers.iter().filter_map(|issuer| match &issuer.keys {
            Keys::Set(url) => Some(([app.id.as_str(), &issuer.name], url)),
            Keys::One(_) => None,
        });
        let of_centrifuge = app.centrifuge.iter().flat_map(|settings| {
            [
                ("centrifuge", &settings.tokens),
                ("centrifuge subscriptions", &settings.subscription_tokens),
            ]
        });
        of_issuers.chain(
            of_centrifuge.filter_map(|(name, keys)| {
                Some(([app.id.as_str(), name], keys.jwks_url.as_ref()?))
            }),
        )
    })
}

async fn run(
    client: Client,
    url: Arc<str>,
    source: Arc<Source>,
    turns: Arc<Semaphore>,
    fetched_at: watch::Sender<Instant>,
) {
    if url.starts_with("http://") {
        tracing::warn!(
            url = shown(&url),
            "the keys of an issuer are fetched without TLS, so others in the network can forge tokens; use https://"
        );
    }
    loop {
        let turn = turns.acquire().await;
        let next = Instant::now() + PAUSE;
        let fetched = fetch(&client, &url).await;
        drop(turn);
        match fetched {
            Ok(set) => {
                source.set.send_replace(Some(Arc::new(set)));
                fetched_at.send_replace(Instant::now());
                report(&url, None, true);
                let _ = timeout(REFRESH, source.wanted.notified()).await;
            }
            Err(why) => {
                if fetched_at.borrow().elapsed() >= AGE_MAX {
                    source.set.send_replace(None);
                }
                let has_keys = source.set.borrow().is_some();
                report(&url, Some(&why), has_keys);
            }
        }
        sleep_until(next.into()).await;
    }
}

fn report(url: &str, failure: Option<&str>, has_keys: bool) {
    conditions::set(KEYS_STALE, shown(url), failure.filter(|_| has_keys));
    conditions::set(KEYS_MISSING, shown(url), failure.filter(|_| !has_keys));
}

/// A query can have a secret.
fn shown(url: &str) -> &str {
    url.split_once('?').map_or(url, |(address, _)| address)
}
