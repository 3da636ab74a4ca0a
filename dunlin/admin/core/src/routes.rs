//! Every route of the admin address. The router, the command line and
//! `docs/reference/admin-openapi.json` all take it from here.

mod declaration;

use proto::revocation::SECS_MAX;
use proto::webhook::{JobFilter, JobState};
use schemars::{JsonSchema, SchemaGenerator, json_schema};

pub use self::declaration::{Access, Body, Method, Operation, Parameter, Route};
use self::declaration::{get, optional, post, required};
use crate::console::subscribers::Subscribers;
use crate::status::channel::ChannelDetails;
use crate::status::findings::Findings;
use crate::status::overview::Overview;
use crate::status::upgrade::Upgrade;
use crate::wire::api::apps::{AppChange, Apps};
use crate::wire::api::channels::{
    ChannelList, History, LIMIT_DEFAULT, LIMIT_MAX, MemberList, Receipt,
};
use crate::wire::api::console::{Clients, Disconnected, Errors, Explanation, Trace, WITHIN_S};
use crate::wire::api::inspect::{
    BusiestChannels, Channel, Events, Gateways, Nodes, ShardDetails, Shards,
};
use crate::wire::api::jobs::{JobChange, JobList};
use crate::wire::api::process::{Caller, Connections, Draining, NodeChange, Status};
use crate::wire::api::revoking::Revoked;
use crate::wire::api::shards;
use crate::wire::api::usage::Usage;

const PROCESS: &str = "Process";
const CLUSTER: &str = "Cluster";
const SHARDS: &str = "Shards";
const CHANNELS: &str = "Channels";
const CLIENTS: &str = "Clients";
const APPS: &str = "Apps";
const WEBHOOKS: &str = "Webhooks";

const NAME: Parameter = required("name", "The name of the process.");
const SHARD: Parameter = required("number", "The number of the shard.").of(u16::json_schema);
const NODE: Parameter = required("node", "The name of the node.");
const APP: Parameter = required("app", "The id of the app.");
const AFTER: Parameter = optional("after", "The `next` of the previous page.");
const LIMIT: Parameter = optional("limit", "Most rows of a page.").of(|_| {
    json_schema!({
        "type": "integer",
        "minimum": 1,
        "maximum": LIMIT_MAX,
        "default": LIMIT_DEFAULT,
    })
});
const CHANNEL_NAME: Parameter = required("name", "The name of the channel.");
const ONLY_APP: Parameter = optional("app", "Only this app.");
const OF_CHANNEL: Parameter = required("channel", "The name of the channel.");
const A_USER: Parameter = optional(
    "user",
    "The id of a user. Needs the scope `content:read` too.",
);
const A_CONNECTION: Parameter = optional("connection", "The id of a connection.");
const USER: Parameter = required("user", "The id of the user.");
const FILTER: Parameter =
    required("filter", "Selects the jobs.").of(SchemaGenerator::subschema_for::<JobFilter>);

pub const LIVE: Route<()> = get("live", "/livez")
    .about(PROCESS, "Whether the process runs")
    .note("Never depends on a quorum.")
    .needs(Access::Open)
    .returns(&["text/plain"]);
pub const READY: Route<()> = get("ready", "/readyz")
    .about(PROCESS, "Whether the process serves")
    .note(
        "The first line is `ready`, or says what is missing. A line for each \
         condition follows.",
    )
    .needs(Access::Open)
    .takes(&[optional(
        "protected",
        "If present, with any value, a node also requires that no shard of the \
         cluster waits for a standby, and that the shards have been balanced since it \
         started.",
    )])
    .returns(&["text/plain"]);
pub const METRICS: Route<()> = get("metrics", "/metrics")
    .about(PROCESS, "Metrics for Prometheus")
    .note("docs/reference/metrics.md lists them.")
    .needs(Access::Metrics)
    .returns(&["text/plain"]);
pub const STATUS: Route<Status> =
    get("status", "/admin/status").about(PROCESS, "Name, version and addresses of this process");
pub const WHOAMI: Route<Caller> =
    get("whoami", "/admin/whoami").about(PROCESS, "Name and scopes of the token");
pub const DASHBOARD: Route<()> = get("dashboard", "/")
    .about(PROCESS, "The dashboard")
    .needs(Access::Open)
    .returns(&["text/html"]);
pub const DASHBOARD_FILE: Route<()> = get("dashboardFile", "/dashboard/{file}")
    .about(PROCESS, "A file of the dashboard")
    .needs(Access::Open)
    .takes(&[required("file", "The name of the file.")])
    .returns(&["text/javascript", "text/css", "font/woff2", "image/svg+xml"]);
pub const DASHBOARD_SCREEN: Route<()> = get("dashboardScreen", "/dashboard/screens/{file}")
    .about(PROCESS, "A file of the dashboard")
    .needs(Access::Open)
    .takes(&[required("file", "The name of the file.")])
    .returns(&["text/javascript"]);

pub const CONNECTIONS: Route<Connections> = get("connections", "/admin/connections")
    .about(
        CLUSTER,
        "Connections of the whole cluster, for an autoscaler",
    )
    .note(
        "Only at nodes of a cluster. Answers 503 while the figure could be too low: \
         the node has had the bus for less than 2 s, a gateway is silent, or there is \
         none. A gateway that was declared dead counts for a minute with its last \
         figure, unless it had announced its stop.",
    )
    .needs(Access::Metrics);
pub const FINDINGS: Route<Findings> = get("findings", "/admin/findings").about(
    CLUSTER,
    "The four answers of `dunlin status`, and the conditions of all processes",
);
pub const OVERVIEW: Route<Overview> = get("overview", "/admin/overview")
    .about(CLUSTER, "Everything that the lists of the dashboard show");
pub const WATCH: Route<()> = get("watch", "/admin/watch")
    .about(CLUSTER, "The overview as an event stream")
    .note(
        "The event `whole` has an `Overview`. A `change` with a JSON merge patch \
         follows each second, and sooner after an event. A viewer that has missed a \
         change gets `whole` again. A process serves 16 viewers. The stream ends when \
         its token is removed.",
    )
    .returns(&["text/event-stream"]);
pub const INSPECT_NODES: Route<Nodes> =
    get("inspectNodes", "/admin/inspect/nodes").about(CLUSTER, "The nodes");
pub const INSPECT_GATEWAYS: Route<Gateways> =
    get("inspectGateways", "/admin/inspect/gateways").about(CLUSTER, "The gateways");
pub const INSPECT_SHARDS: Route<Shards> = get("inspectShards", "/admin/inspect/shards")
    .about(CLUSTER, "Owners, fences and standbys of all shards");
pub const INSPECT_EVENTS: Route<Events> =
    get("inspectEvents", "/admin/inspect/events").about(CLUSTER, "Recent decisions of the cluster");
pub const SUPPORT_BUNDLE: Route<()> = get("supportBundle", "/admin/support-bundle")
    .about(CLUSTER, "An archive that describes all processes")
    .note("A process makes one bundle at a time.")
    .returns(&["application/gzip"])
    .sets(&[required(
        "X-Dunlin-Unanswered",
        "The number of processes that have not answered.",
    )
    .of(u64::json_schema)]);
pub const DRAIN_NODE: Route<NodeChange> = post("drainNode", "/admin/nodes/{name}/drain")
    .about(CLUSTER, "Move all shards away from a node")
    .note("Only at nodes of a cluster.")
    .takes(&[NAME])
    .only_begins();
pub const REMOVE_NODE: Route<NodeChange> = post("removeNode", "/admin/nodes/{name}/remove")
    .about(CLUSTER, "Remove a node from the cluster")
    .note("Only at nodes of a cluster.")
    .takes(&[NAME]);
pub const DRAIN_GATEWAY: Route<Draining> = post("drainGateway", "/admin/gateways/{name}/drain")
    .about(CLUSTER, "Drain a gateway, which then exits")
    .note("Only at nodes of a cluster.")
    .takes(&[NAME])
    .only_begins();
pub const DRAIN: Route<Draining> = post("drain", "/admin/drain")
    .about(CLUSTER, "Drain this gateway, which then exits")
    .note("Only at gateways.")
    .only_begins();
pub const UPGRADE: Route<Upgrade> =
    get("upgrade", "/admin/upgrade").about(CLUSTER, "The formats of the cluster and its processes");
pub const FINISH_UPGRADE: Route<Upgrade> = post("finishUpgrade", "/admin/upgrade/finish")
    .about(CLUSTER, "Raise the format of the cluster")
    .note(
        "Not at gateways. This cannot be undone. The request takes no body and has no \
         plan: `GET /admin/upgrade` shows what it would do.",
    )
    .without_body();

pub const INSPECT_SHARD: Route<ShardDetails> = get("inspectShard", "/admin/inspect/shard")
    .about(SHARDS, "The state of a shard at its owner")
    .takes(&[SHARD]);
pub const LIST_SHARDS: Route<shards::Shards> = get("listShards", "/admin/shards")
    .about(SHARDS, "The places and pins of all shards")
    .note("Only at nodes of a cluster.");
pub const MOVE_SHARD: Route<shards::Moves> =
    post("moveShard", "/admin/shards/{number}/move/{node}")
        .about(SHARDS, "Move a shard to a node")
        .note("Only at nodes of a cluster.")
        .takes(&[SHARD, NODE])
        .only_begins();
pub const PIN_SHARD: Route<shards::Moves> = post("pinShard", "/admin/shards/{number}/pin/{node}")
    .about(SHARDS, "Pin a shard to a node")
    .note("Only at nodes of a cluster.")
    .takes(&[SHARD, NODE])
    .only_begins();
pub const UNPIN_SHARD: Route<shards::Moves> = post("unpinShard", "/admin/shards/{number}/unpin")
    .about(SHARDS, "Remove the pin of a shard")
    .note("Only at nodes of a cluster.")
    .takes(&[SHARD])
    .only_begins();

pub const LIST_CHANNELS: Route<ChannelList> = get("listChannels", "/admin/channels")
    .about(CHANNELS, "The channels of an app")
    .note(
        "Without the scope `content:read`, channels whose names contain users are \
         left out. Mastodon's timelines need that scope too.",
    )
    .takes(&[
        APP,
        optional("prefix", "Only names that begin with this text."),
        AFTER,
        LIMIT,
    ]);
pub const INSPECT_CHANNEL: Route<Channel> = get("inspectChannel", "/admin/inspect/channel")
    .about(CHANNELS, "The state of a channel at its owner")
    .takes(&[APP, CHANNEL_NAME]);
pub const INSPECT_BUSIEST: Route<BusiestChannels> = get("inspectBusiest", "/admin/inspect/busiest")
    .about(CHANNELS, "The busiest channels")
    .takes(&[
        optional("node", "Only this node."),
        optional("shard", "Only this shard.").of(u64::json_schema),
        optional(
            "by",
            "`load` has the channels that their owners list. `deliveries` adds those that \
             gateways list, and orders by deliveries plus load.",
        )
        .of(|_| {
            json_schema!({
                "type": "string",
                "enum": ["load", "deliveries"],
                "default": "load",
            })
        }),
    ]);
pub const CHANNEL: Route<ChannelDetails> = get("channel", "/admin/channel")
    .about(
        CHANNELS,
        "State, delays and latest publications of a channel",
    )
    .note(
        "Gateways measure the channel for some seconds after each request. Contents \
         are shown only with the scope `content:read`.",
    )
    .takes(&[APP, CHANNEL_NAME]);
pub const MEMBERS: Route<MemberList> = get("members", "/admin/channel/members")
    .about(CHANNELS, "The members of a channel")
    .note("Needs the scope `content:read` too.")
    .takes(&[APP, CHANNEL_NAME, AFTER, LIMIT]);
pub const HISTORY: Route<History> = get("history", "/admin/channel/history")
    .about(CHANNELS, "The history of a channel, newest first")
    .note("Needs format 2. Contents are shown only with the scope `content:read`.")
    .takes(&[
        APP,
        CHANNEL_NAME,
        optional(
            "search",
            "A part of the event, the data, the user or a tag, in any case. Needs the \
             scope `content:read` too.",
        ),
        optional("event", "Only events with this name."),
        optional(
            "before",
            "A position, such as the `next` of the previous page.",
        ),
        LIMIT,
    ]);
pub const PUBLISH: Route<Receipt> = post("publish", "/admin/channel/publish")
    .about(CHANNELS, "Publish a test event")
    .note(
        "Not at gateways. If the event is not confirmed, check the history before you \
         repeat it.",
    )
    .takes(&[
        APP,
        CHANNEL_NAME,
        required("event", "The name of the event."),
        optional("data", "At most 64 KiB."),
    ]);

pub const INSPECT_USER: Route<Clients> = get("inspectUser", "/admin/inspect/user")
    .about(CLIENTS, "Connections and recorded events of a user")
    .note("Needs the scope `content:read` too.")
    .takes(&[APP, required("id", "The id of the user.")]);
pub const INSPECT_CONNECTION: Route<Clients> =
    get("inspectConnection", "/admin/inspect/connection")
        .about(CLIENTS, "A connection and its recorded events")
        .takes(&[required("id", "The id of the connection.")]);
pub const INSPECT_CLIENTS: Route<Clients> = get("inspectClients", "/admin/inspect/clients")
    .about(CLIENTS, "A sample of 20 connections")
    .takes(&[ONLY_APP]);
pub const INSPECT_SUBSCRIBERS: Route<Subscribers> =
    get("inspectSubscribers", "/admin/inspect/subscribers")
        .about(CLIENTS, "The subscribers and the rules of a channel")
        .takes(&[APP, OF_CHANNEL]);
pub const INSPECT_LAGGING: Route<Clients> = get("inspectLagging", "/admin/inspect/lagging")
    .about(CLIENTS, "Clients with a full socket")
    .takes(&[ONLY_APP]);
pub const INSPECT_LARGEST: Route<Clients> = get("inspectLargest", "/admin/inspect/largest")
    .about(CLIENTS, "Clients with the most channels, from ten on")
    .takes(&[ONLY_APP]);
pub const INSPECT_ERRORS: Route<Errors> = get("inspectErrors", "/admin/inspect/errors")
    .about(CLIENTS, "Refusals and closes by reason")
    .takes(&[ONLY_APP]);
pub const TRACE: Route<Trace> = get("trace", "/admin/trace")
    .about(CLIENTS, "Begin or poll a live trace")
    .note("Give exactly one of `user`, `connection`, `channel` and `all`.")
    .takes(&[
        optional("app", "Required with `user` or `channel`."),
        A_USER,
        A_CONNECTION,
        optional("channel", "The name of a channel."),
        optional("all", "Trace everything. Only `dunlin dev` allows it.")
            .of(|_| json_schema!({ "type": "boolean", "const": true })),
        optional(
            "cursor",
            "The `cursor` of the previous poll. The response has the events since then.",
        ),
    ]);
pub const EXPLAIN: Route<Explanation> = get("explain", "/admin/explain")
    .about(
        CLIENTS,
        "Whether a message was written to a client, or why not",
    )
    .note(
        "Give either `user` or `connection`. Without `position` or `at`, the latest \
         message is explained.",
    )
    .takes(&[
        APP,
        OF_CHANNEL,
        A_USER,
        A_CONNECTION,
        optional("position", "The position or the offset of the message."),
        optional(
            "at",
            "Selects the message nearest to this Unix time, in milliseconds. With \
             `position`, it is the time of that message, which the history may not have \
             any more.",
        )
        .of(u64::json_schema),
        optional("within_s", "How far from `at` the message may be.").of(|_| {
            json_schema!({
                "type": "integer",
                "minimum": 0,
                "default": WITHIN_S,
            })
        }),
    ]);
pub const DISCONNECT_USER: Route<Disconnected> = post("disconnectUser", "/admin/users/disconnect")
    .about(CLIENTS, "Close all connections of a user")
    .note("Not at gateways.")
    .takes(&[APP, USER]);
pub const REVOKE_USER: Route<Revoked> = post("revokeUser", "/admin/users/revoke")
    .about(
        CLIENTS,
        "Revoke the tokens of a user, and block or unblock it",
    )
    .note("Not at gateways. The app needs `revocable_for_s`.")
    .takes(&[
        APP,
        USER,
        optional(
            "issued_before",
            "Revokes the tokens with an earlier `iat`, in seconds since 1970. The default \
             and the maximum is 6 s from now. 0 revokes none.",
        )
        .of(|_| json_schema!({ "type": ["number", "null"], "minimum": 0 })),
        optional(
            "block_s",
            "For this time, the user is refused with any token or sign-in. 0 ends a \
             block. Without it, a block stays as it is.",
        )
        .of(|_| {
            json_schema!({
                "type": ["number", "null"],
                "minimum": 0,
                "maximum": SECS_MAX,
            })
        }),
    ]);

pub const LIST_APPS: Route<Apps> = get("listApps", "/admin/apps")
    .about(APPS, "The apps")
    .note("A gateway lists the apps of all sources, and a node the stored ones.");
pub const ADD_APP: Route<AppChange> = post("addApp", "/admin/apps")
    .about(APPS, "Store a new app")
    .note("Not at gateways. A missing key or secret is generated.")
    .takes(&[
        required("id", "The id of the app.").of(|_| {
            json_schema!({
                "anyOf": [{"type": "string"}, {"type": "integer", "minimum": 0}],
            })
        }),
        optional("key", "The key of the app."),
        optional("secret", "The secret of the app."),
    ])
    .takes_settings();
pub const CHANGE_APP: Route<AppChange> = post("changeApp", "/admin/apps/{id}/{verb}")
    .about(APPS, "Change a stored app")
    .note(
        "Not at gateways. `add` and `set` take keys of an app; `null` resets a key. \
         `rotate` takes an optional `secret`, and both secrets are valid until \
         `finish-rotation`. The other verbs take no keys.",
    )
    .takes(&[
        required("id", "The id of the app."),
        required("verb", "The change.").of(|_| {
            json_schema!({
                "type": "string",
                "enum": ["add", "set", "rotate", "finish-rotation", "enable", "disable", "remove"],
            })
        }),
    ])
    .takes_settings();
pub const USAGE: Route<Usage> = get("usage", "/admin/apps/usage")
    .about(
        APPS,
        "Connections and requests of the apps, 100 apps a page",
    )
    .takes(&[
        optional("prefix", "Only ids that begin with this text."),
        AFTER,
    ]);

pub const LIST_JOBS: Route<JobList> = get("listJobs", "/admin/jobs")
    .about(WEBHOOKS, "The webhook jobs of all nodes")
    .note(
        "Not at gateways. Bodies of requests and responses are shown only with the \
         scope `content:read`.",
    )
    .takes(&[
        optional("id", "Only this job."),
        optional("state", "Only jobs in this state.")
            .of(SchemaGenerator::subschema_for::<JobState>),
        ONLY_APP,
        optional("endpoint", "Only this endpoint."),
        optional("channel", "Only this channel."),
    ]);
pub const RETRY_JOBS: Route<JobChange> = post("retryJobs", "/admin/jobs/retry")
    .about(WEBHOOKS, "Retry webhook jobs")
    .note(
        "Not at gateways. An empty filter selects all jobs. Jobs change all the time, \
         so `expect` is not compared.",
    )
    .takes(&[FILTER]);
pub const DELETE_JOBS: Route<JobChange> = post("deleteJobs", "/admin/jobs/delete")
    .about(WEBHOOKS, "Delete webhook jobs")
    .note(
        "Not at gateways. An empty filter selects all jobs. Jobs change all the time, \
         so `expect` is not compared.",
    )
    .takes(&[FILTER]);
