//! Shell: one task for each key set. Apps that name the same URL share it.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use hyper::header::ACCEPT;
use hyper::{Request, StatusCode};
use proto::app::Apps;
use proto::app::issuer::Keys;
use proto::time::UnixTime;
use proto::webhook::masking;
use runtime::conditions::{
    self,
    of_gateways::{KEYS_MISSING, KEYS_STALE},
};
use runtime::outgoing::http::Client;
use tokio::sync::{Semaphore, watch};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{sleep, sleep_until, timeout};

use super::{Source, Tokens};
use crate::core::token::key_set::{AGE_MAX, BYTES_MAX, KeySet, PAUSE, REFRESH, SetError};
use crate::metrics::Metrics;

const TIMEOUT: Duration = Duration::from_secs(5);
/// Most fetches at once, so that thousands of issuers do not take the files of clients.
const FETCHES_MAX: usize = 64;

/// Fetches a key set once.
///
/// # Errors
/// [`SetError`].
pub async fn fetch(client: &Client, url: &str) -> Result<KeySet, SetError> {
    let requested_at = UnixTime::now();
    let request = Request::get(url).header(ACCEPT, "application/jwk-set+json, application/json");
    let request = request.body(Bytes::new());
    let request = request.map_err(|error| SetError::Unavailable(error.to_string()))?;
    let answer = client.send(request, TIMEOUT, BYTES_MAX).await;
    let answer = answer.map_err(SetError::Unavailable)?;
    let why = match (answer.head.status, answer.cut) {
        (status, _) if status.is_redirection() => {
            format!("status {status}; redirects are not followed, so use the final address")
        }
        (status, _) if !status.is_success() => format!("status {status}"),
        (_, Some(why)) => why,
        (status, None) => match KeySet::parse(&answer.body, requested_at) {
            // Only a 200 is certain to be the issuer's whole set.
            Err(SetError::Unusable(why)) if status != StatusCode::OK => why,
            parsed => return parsed,
        },
    };
    Err(SetError::Unavailable(why))
}

/// A running task, and when it began or last succeeded.
struct Fetcher {
    task: AbortHandle,
    subject: String,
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
                report(&fetcher.subject, None, true);
                self.sources
                    .send_modify(|sources| drop(sources.remove(&url)));
            }
            while tasks.try_join_next().is_some() {}
            for (labels, url) in key_sets(&present) {
                fetchers.entry(url.clone()).or_insert_with(|| {
                    let source = Arc::<Source>::default();
                    let entry = (url.clone(), Arc::clone(&source));
                    self.sources.send_modify(|sources| sources.extend([entry]));
                    let (sender, fetched_at) = watch::channel(Instant::now());
                    let turns = Arc::clone(&turns);
                    let [app, issuer] = labels;
                    let subject = subject(app, issuer, url);
                    let task = tasks.spawn(run(
                        client.clone(),
                        url.clone(),
                        subject.clone(),
                        source,
                        turns,
                        sender,
                    ));
                    Fetcher {
                        task,
                        subject,
                        fetched_at,
                    }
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
    subject: String,
    source: Arc<Source>,
    turns: Arc<Semaphore>,
    fetched_at: watch::Sender<Instant>,
) {
    if url.starts_with("http://") {
        tracing::warn!(
            url = masking::url(&url),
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
                report(&subject, None, true);
                let _ = timeout(REFRESH, source.wanted.notified()).await;
            }
            Err(why) => {
                let is_revoked = matches!(why, SetError::Unusable(_));
                if is_revoked || fetched_at.borrow().elapsed() >= AGE_MAX {
                    source.set.send_replace(None);
                }
                let has_keys = source.set.borrow().is_some();
                report(&subject, Some(&why), has_keys);
            }
        }
        sleep_until(next.into()).await;
    }
}

fn report(subject: &str, failure: Option<&SetError>, has_keys: bool) {
    conditions::set(KEYS_STALE, subject, failure.filter(|_| has_keys));
    conditions::set(KEYS_MISSING, subject, failure.filter(|_| !has_keys));
}

/// The address of a key set for conditions. If that hides a part, an issuer tells it from others.
fn subject(app: &str, issuer: &str, url: &str) -> String {
    match masking::url(url) {
        shown if shown == url => shown,
        shown => format!("{shown} (issuer \"{issuer}\" of app {app})"),
    }
}
