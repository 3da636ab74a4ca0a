//! Webhooks: where an app wants them, and what operators can ask about their deliveries.

use std::collections::BTreeMap;
use std::sync::Arc;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::app::{Secret, plain_text};
use crate::id::AppId;

pub mod masking;

/// The kinds of events, with Pusher's names.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[expect(missing_docs, reason = "docs/protocol/webhooks.md has the events")]
#[schemars(rename = "WebhookKind")]
pub enum Kind {
    ChannelOccupied,
    ChannelVacated,
    MemberAdded,
    MemberRemoved,
    ClientEvent,
    CacheMiss,
    SubscriptionCount,
}

impl Kind {
    /// All kinds.
    pub const ALL: [Self; 7] = [
        Self::ChannelOccupied,
        Self::ChannelVacated,
        Self::MemberAdded,
        Self::MemberRemoved,
        Self::ClientEvent,
        Self::CacheMiss,
        Self::SubscriptionCount,
    ];

    /// The `name` of such an event.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::ChannelOccupied => "channel_occupied",
            Self::ChannelVacated => "channel_vacated",
            Self::MemberAdded => "member_added",
            Self::MemberRemoved => "member_removed",
            Self::ClientEvent => "client_event",
            Self::CacheMiss => "cache_miss",
            Self::SubscriptionCount => "subscription_count",
        }
    }
}

impl std::str::FromStr for Kind {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let found = Self::ALL
            .into_iter()
            .find(|kind| kind.as_str().eq_ignore_ascii_case(text));
        found.ok_or_else(|| {
            format!(
                "unknown event {text:?}; expected one of {}",
                Self::ALL.map(Self::as_str).join(", ")
            )
        })
    }
}

/// A text that is stored and sent to other processes, but never printed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HiddenText(#[serde(with = "plain_text")] pub Secret);

impl From<&str> for HiddenText {
    fn from(text: &str) -> Self {
        Self(Secret::new(text))
    }
}

/// What nodes need to send the webhooks of an app.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Webhooks {
    /// The key of the app.
    pub key: Arc<str>,
    /// Its valid secrets, the oldest first.
    pub secrets: Vec<HiddenText>,
    /// The receivers.
    pub endpoints: Vec<Endpoint>,
}

/// A receiver of webhooks. `docs/reference/config.md` describes the fields.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the fields are keys of the configuration")]
pub struct Endpoint {
    /// Unique in its app.
    pub name: String,
    pub url: HiddenText,
    pub headers: BTreeMap<String, HiddenText>,
    pub events: Vec<Kind>,
    pub channel_prefix: String,
    pub channel_suffix: String,
    pub channel_pattern: String,
    pub batch_events_max: u32,
    pub batch_ms: u32,
    pub timeout_s: u32,
    pub retry_for_s: u32,
}

/// The state of a job: the delivery of one event to one endpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum JobState {
    /// Not tried yet, or behind another job.
    Waiting,
    /// An attempt has failed, and another one follows.
    Retrying,
    /// Given up. Only an operator can retry it.
    Failed,
}

/// Selects jobs. All fields that are set must match.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[expect(missing_docs, reason = "the names say it")]
pub struct JobFilter {
    pub id: Option<String>,
    pub state: Option<JobState>,
    pub app: Option<AppId>,
    pub endpoint: Option<String>,
    pub channel: Option<String>,
}

/// What an operator does with jobs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[expect(missing_docs, reason = "the names say it")]
pub enum JobAction {
    List,
    Retry,
    Delete,
}

/// How an attempt has ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "WebhookResponse")]
pub struct Response {
    /// `None`: the endpoint has not answered.
    pub status: Option<u16>,
    /// The first KiB of the body, where a redirect leads, or why there is no answer.
    pub text: String,
}

impl Response {
    const REDIRECT: &str = "a redirect, which is not followed, to ";

    /// A redirect to a location whose secrets are masked.
    pub fn redirect(status: u16, location: &str) -> Self {
        Self {
            status: Some(status),
            text: format!("{}{location}", Self::REDIRECT),
        }
    }

    /// Whether the text comes from the endpoint, and so may repeat the request.
    pub fn has_body(&self) -> bool {
        let is_explained =
            |status| (300..400).contains(&status) && self.text.starts_with(Self::REDIRECT);
        self.status.is_some_and(|status| !is_explained(status))
    }

    /// One line without the body.
    pub fn brief(&self) -> String {
        match self.status {
            Some(status) if self.has_body() => format!("status {status}"),
            Some(status) => format!("status {status}: {}", self.text),
            None => self.text.clone(),
        }
    }
}

/// The jobs of a node, or of all nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Jobs {
    /// How many jobs the filter finds.
    pub found: u64,
    /// The oldest of them.
    pub jobs: Vec<JobInfo>,
    /// All endpoints, whatever the filter is.
    pub endpoints: Vec<EndpointInfo>,
}

/// A job, for operators.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[expect(missing_docs, reason = "the names say it")]
pub struct JobInfo {
    pub id: String,
    pub state: JobState,
    pub app: AppId,
    pub endpoint: String,
    pub event: Kind,
    pub channel: String,
    pub age_ms: u64,
    pub attempts: u32,
    pub next_attempt_ms: Option<u64>,
    pub response: Option<Response>,
    /// The event as JSON. Only for a filter with an id.
    pub body: Option<String>,
}

/// An endpoint, for operators.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[expect(missing_docs, reason = "the names say it")]
pub struct EndpointInfo {
    pub app: AppId,
    pub name: String,
    /// Jobs that are waiting or retrying.
    pub waiting: u64,
    pub failed: u64,
    /// Whether it has answered no request for a minute.
    pub unreachable: bool,
    /// The result of the last attempt, if it has failed.
    pub response: Option<Response>,
}

impl Jobs {
    /// Most jobs in a list.
    pub const LISTED_MAX: usize = 100;

    /// Adds the jobs of another node.
    pub fn merge(&mut self, other: Self) {
        self.found += other.found;
        self.jobs.extend(other.jobs);
        self.jobs.sort_by_key(|job| std::cmp::Reverse(job.age_ms));
        self.jobs.truncate(Self::LISTED_MAX);
        for more in other.endpoints {
            let place = self
                .endpoints
                .binary_search_by_key(&(&more.app, &more.name), |endpoint| {
                    (&endpoint.app, &endpoint.name)
                });
            match place {
                Err(place) => self.endpoints.insert(place, more),
                Ok(place) => {
                    let known = &mut self.endpoints[place];
                    known.waiting += more.waiting;
                    known.failed += more.failed;
                    known.unreachable |= more.unreachable;
                    known.response = known.response.take().or(more.response);
                }
            }
        }
    }
}
