//! Conditions of nodes: disks, memory, membership, webhooks and Redis.

use proto::condition::{Depth, Impact, Kind};

kinds!(
    /// The log of durable channels cannot be written. The subject is its folder.
    pub const LOG_UNWRITABLE: &Kind = &Kind::plain(
        "log_unwritable",
        Impact::Outage,
        Depth::Cause,
        "A disk is full or fails",
        "Free space on the disk, or replace it.",
    )
    .alert("DunlinLogFull");
    /// The writer of the log of durable channels does not return. The subject is its folder.
    pub const LOG_HANGS: &Kind = &Kind::plain(
        "log_hangs",
        Impact::Outage,
        Depth::Cause,
        "The disk of durable channels hangs",
        "Check the disk. In a cluster, stop the node if the disk does not recover.",
    );
    /// A log for which nothing waits is not written. The subject is its folder.
    pub const LOG_INCOMPLETE: &Kind = &Kind::plain(
        "log_incomplete",
        Impact::Risk,
        Depth::Cause,
        "A crash would lose or repeat webhook jobs",
        "Free space on the disk, or find out why it is slow.",
    )
    .grace_s(10);
    /// The log had lost synced data when the process started, in the last hour. The subject is its folder.
    pub const LOG_TRUNCATED: &Kind = &Kind::plain(
        "log_truncated",
        Impact::PossibleLoss,
        Depth::Cause,
        "A log has lost acknowledged data",
        "Check the disk, unless the log was removed on purpose. What no standby had is gone.",
    );
    /// A compaction has failed. The subject is the folder of the log.
    pub const LOG_NOT_COMPACTED: &Kind = &Kind::plain(
        "log_not_compacted",
        Impact::Risk,
        Depth::Cause,
        "The log cannot be compacted, so it keeps growing",
        "Check the free space and the permissions of the folder.",
    );
    /// The subject is the file.
    pub const DATA_FILE_UNWRITABLE: &Kind = &Kind::plain(
        "data_file_unwritable",
        Impact::Risk,
        Depth::Cause,
        "A file in the data directory cannot be written",
        "Check the free space and the permissions of the directory.",
    );
    /// Files are not where the next start looks for them. The subject is the data directory.
    pub const DATA_MISSING: &Kind = &Kind::plain(
        "data_missing",
        Impact::PossibleLoss,
        Depth::Cause,
        "The data directory was deleted or replaced, so what is stored is lost with the process",
        "If the files were moved, move them back. Otherwise empty the directory and restart: a node gets its shards from the other nodes, and a single server begins without history.",
    );
    /// A write of Raft does not return. The subject is the data directory.
    pub const DISK_HANGS: &Kind = &Kind::plain(
        "disk_hangs",
        Impact::Risk,
        Depth::Cause,
        "The disk of a node hangs",
        "Check the disk, and stop the node if it does not recover.",
    );
    /// The cluster has agreed that the disk is stalled. The subject is the data directory.
    pub const DISK_STALLED: &Kind = &Kind::plain(
        "disk_stalled",
        Impact::Risk,
        Depth::Cause,
        "A node gets no shards, because its disk is slow or full",
        "Free space on the disk, or find out what else writes to it.",
    );
    /// The cluster has agreed that a node is stalled, and its disk is not the cause. The subject is the node.
    pub const NODE_STALLED: &Kind = &Kind::plain(
        "node_stalled",
        Impact::Risk,
        Depth::Cause,
        "A node is too slow, so it gets no shards",
        "Check its CPU, and the network between it and the other nodes.",
    );
    /// The subject is the node.
    pub const NODE_KEEPS_FAILING: &Kind = &Kind::plain(
        "node_keeps_failing",
        Impact::Risk,
        Depth::Cause,
        "A node fails again and again",
        "Find the cause in its log or that of its supervisor; if it keeps running, check its network.",
    );
    /// A single server has started without a checkpoint, in the last ten minutes.
    pub const SERVER_CRASHED: &Kind = &Kind::plain(
        "server_crashed",
        Impact::Risk,
        Depth::Cause,
        "The server runs again after an unplanned stop",
        "Find the cause in its log, or that of its supervisor.",
    );
    /// Acks arrive, but too late. The subject is the standby.
    pub const STANDBY_SLOW: &Kind = &Kind::plain(
        "standby_slow",
        Impact::Risk,
        Depth::Symptom,
        "A node answers too late to be a standby",
        "Check the network between the nodes, and their CPU.",
    )
    .grace_s(3);
    /// Records wait for so long that owners refuse publishes. The subject is the standby.
    pub const STANDBY_OVERLOADED: &Kind = &Kind::plain(
        "standby_overloaded",
        Impact::Outage,
        Depth::Cause,
        "Publishes are refused, because a standby does not keep up",
        "Publish less, add nodes or CPU, or check the bandwidth between the nodes.",
    );
    /// A process without a data directory has durable namespaces.
    pub const DURABILITY_IGNORED: &Kind = &Kind::plain(
        "durability_ignored",
        Impact::Risk,
        Depth::Cause,
        "Channels are not durable",
        "Use `dunlin server`, or remove the setting.",
    );

    /// State that cannot be evicted fills the memory budget.
    pub const MEMORY_FULL: &Kind = &Kind::plain(
        "memory_full",
        Impact::Outage,
        Depth::Cause,
        "A node refuses requests for lack of memory",
        "Raise --memory-budget or add nodes.",
    )
    .alert("DunlinMemoryFull");
    /// What clients create has used up its share of the budget.
    pub const MEMORY_FULL_FOR_CLIENTS: &Kind = &Kind::plain(
        "memory_full_for_clients",
        Impact::Outage,
        Depth::Cause,
        "A node refuses new channels, members and messages of clients, for lack of memory",
        "`dunlin inspect largest` lists the connections with the most channels. End them, or raise --memory-budget. Channels to which clients have published stay for history_age_s. Backends still publish.",
    );
    /// Idempotency keys have used up what the budget has left for them.
    pub const MEMORY_FULL_FOR_KEYS: &Kind = &Kind::plain(
        "memory_full_for_keys",
        Impact::Outage,
        Depth::Cause,
        "A node refuses publishes with new idempotency keys, for lack of memory",
        "Raise --memory-budget or add nodes. A broadcast has a key for each of its channels. Publishes without a key still work.",
    );
    /// History that is durable by default was evicted lately.
    pub const DURABLE_EVICTING: &Kind = &Kind::plain(
        "durable_history_evicting",
        Impact::PossibleLoss,
        Depth::Cause,
        "Durable history is shorter than configured",
        "Raise --memory-budget or add nodes, or keep less history. Namespaces with ack = \"disk\" keep theirs, and refuse publishes instead.",
    );
    /// History was evicted lately.
    pub const MEMORY_EVICTING: &Kind = &Kind::plain(
        "memory_evicting",
        Impact::PossibleLoss,
        Depth::Cause,
        "History is shorter than configured",
        "Raise --memory-budget or add nodes, or keep less history.",
    )
    .alert("DunlinMemoryEvicting");

    /// Most nodes cannot use the bus. Every node raises it.
    pub const BUS_DOWN: &Kind = &Kind::plain(
        "nats_down",
        Impact::Outage,
        Depth::Root,
        "NATS is down",
        "Check the NATS servers, and the network between them and the nodes.",
    )
    .alert("DunlinBusDown")
    .grace_s(2);
    /// The subject is the node. Every node raises it.
    pub const NODE_OFF_BUS: &Kind = &Kind::plain(
        "node_off_bus",
        Impact::Risk,
        Depth::Cause,
        "A node is off the bus",
        "Check its connection to NATS, and the routes between the NATS servers.",
    )
    .grace_s(3);
    /// The subject is the zone or the machine. Every node raises it.
    pub const VOTERS_CONCENTRATED: &Kind = &Kind::plain(
        "voters_concentrated",
        Impact::Risk,
        Depth::Cause,
        "The loss of one zone or machine stops the cluster",
        "Add a node or a witness in a third place, and give each node its --zone.",
    )
    .grace_s(5);
    /// Every node raises it. A cluster that grows has two nodes for a while.
    pub const TWO_NODES: &Kind = &Kind::plain(
        "two_nodes",
        Impact::Risk,
        Depth::Cause,
        "The cluster has two nodes and no witness",
        "Add a third node, for example with --witness.",
    )
    .grace_s(600);
    /// This node has lost its leader. The other nodes may have one. An election fits into the grace.
    pub const LEADER_UNKNOWN: &Kind = &Kind::plain(
        "leader_unknown",
        Impact::Risk,
        Depth::Symptom,
        "A node knows no leader",
        "A majority of the voters must run and reach each other.",
    )
    .grace_s(5)
    .alert("DunlinNotReady");
    /// The start of this node does not end.
    pub const NODE_NOT_REGISTERED: &Kind = &Kind::plain(
        "node_not_registered",
        Impact::Risk,
        Depth::Cause,
        "A node has not joined its cluster",
        "Check --join, --bootstrap-expect, and that the nodes reach each other over UDP.",
    )
    .alert("DunlinNotReady")
    .grace_s(120);
    /// It lasts for an hour, and needs a revocable app or an earlier revocation.
    pub const REVOCATIONS_AT_RISK: &Kind = &Kind::plain(
        "standings_may_be_lost",
        Impact::Risk,
        Depth::Cause,
        "Revocations and blocks may be lost",
        "Repeat the revocations and blocks that are still needed.",
    );
    /// Connections between nodes are rejected again and again. The subject is the other address.
    pub const PEER_REJECTED: &Kind = &Kind::plain(
        "peer_rejected",
        Impact::Risk,
        Depth::Cause,
        "Nodes reject each other",
        "Compare the certificates and the cluster names of both nodes.",
    )
    .grace_s(30);
    /// Beats of another cluster arrive.
    pub const STRANGERS: &Kind = &Kind::plain(
        "strangers_at_node",
        Impact::Risk,
        Depth::Cause,
        "Two clusters have the same name on one NATS",
        "If the nodes were founded again, this ends within a minute. Otherwise set another \
         `cluster` name for one of them.",
    )
    .alert("DunlinClusterNameTaken");
    /// They also differ while a new configuration is rolled out.
    pub const NAMESPACES_DIFFER: &Kind = &Kind::plain(
        "namespaces_differ",
        Impact::Risk,
        Depth::Cause,
        "Nodes have different namespaces",
        "Compare the output of `dunlin config node` on all nodes.",
    )
    .alert("DunlinNamespacesDiffer")
    .grace_s(900);
    /// A node that could be a standby does not become one.
    pub const STANDBY_LATE: &Kind = &Kind::plain(
        "standby_late",
        Impact::Risk,
        Depth::Symptom,
        "Shards do not get their standby",
        "Check the disk and the memory of the standby, and the network between the nodes.",
    )
    .alert("DunlinNoStandby")
    .grace_s(20);
    /// The subject is what they wait for. It is no outage by itself, because a node that is cut off
    /// does not learn that others serve its shards.
    pub const REQUESTS_BLOCKED: &Kind = &Kind::plain(
        "requests_blocked",
        Impact::Risk,
        Depth::Symptom,
        "Requests wait at a node",
        "`dunlin inspect nodes` shows which nodes are down or stalled.",
    );
    /// The subject is the directory of the certificates.
    pub const NODE_CERTIFICATE_EXPIRES: &Kind = &Kind::plain(
        "node_certificate_expires",
        Impact::Risk,
        Depth::Cause,
        "The certificate of a node expires",
        "Renew it, because new connections between nodes fail without it.",
    )
    .alert("DunlinCertificateExpires");
    /// The subject is the directory of the certificates.
    pub const NODE_CERTIFICATE_REJECTED: &Kind = &Kind::plain(
        "node_certificate_rejected",
        Impact::Risk,
        Depth::Cause,
        "The new certificates of a node cannot be used",
        "Correct the files before the node restarts.",
    )
    .alert("DunlinCertificateRejected");
    /// The grace leaves a day for the upgrade and for the way back.
    pub const UPGRADE_PENDING: &Kind = &Kind::plain(
        "upgrade_pending",
        Impact::Risk,
        Depth::Cause,
        "An upgrade is not finished",
        "When all processes run this version, run `dunlin upgrade --finish`.",
    )
    .grace_s(86_400);

    /// Jobs wait for an endpoint that fails or is slow. The subject is the endpoint with its app.
    pub const WEBHOOK_FAILS: &Kind = &Kind::plain(
        "webhook_fails",
        Impact::Risk,
        Depth::Cause,
        "A webhook endpoint fails",
        "Repair the endpoint; its jobs are retried, and `dunlin jobs list` shows them.",
    )
    .alert("DunlinWebhooksLate");
    /// Jobs were given up, and wait for an operator. The subject is the endpoint with its app.
    pub const JOBS_FAILED: &Kind = &Kind::plain(
        "webhook_jobs_failed",
        Impact::Loss,
        Depth::Cause,
        "Webhook jobs have failed for good",
        "Retry or delete them; `dunlin jobs --state failed` shows them.",
    )
    .alert("DunlinWebhooksGivenUp");
    /// A queue has overflowed lately. The subject is the endpoint with its app.
    pub const JOBS_DROPPED: &Kind = &Kind::plain(
        "webhook_jobs_dropped",
        Impact::Loss,
        Depth::Cause,
        "Webhook jobs were dropped and are lost",
        "Repair the endpoint or make it faster; dropped jobs cannot be retried.",
    )
    .alert("DunlinWebhooksGivenUp");

    /// Gateways follow channels of Mastodon at a node without Redis.
    pub const REDIS_NOT_CONFIGURED: &Kind = &Kind::plain(
        "redis_not_configured",
        Impact::Outage,
        Depth::Cause,
        "Clients of Mastodon get no events from a node",
        "Start the node with --mastodon.",
    );
    /// The subject is the address of Redis.
    pub const REDIS_DOWN: &Kind = &Kind::plain(
        "redis_down",
        Impact::Outage,
        Depth::Cause,
        "A node has no connection to Redis",
        "Check Redis and the variables REDIS_*; what Mastodon publishes is lost until then.",
    )
    .alert("DunlinRedisDown");
    /// Like [`REDIS_DOWN`], at a node that no client needs now.
    pub const REDIS_DOWN_WITHOUT_SHARDS: &Kind = &Kind::plain(
        "redis_down_without_shards",
        Impact::Risk,
        Depth::Cause,
        "A node without shards has no connection to Redis",
        "Check Redis and the variables REDIS_* before the node gets shards.",
    )
    .alert("DunlinRedisDown");
    /// The connection is open, and Redis does not answer.
    pub const REDIS_STALLED: &Kind = &Kind::plain(
        "redis_stalled",
        Impact::Outage,
        Depth::Cause,
        "Redis is stalled",
        "Check the CPU and the slow log of Redis.",
    )
    .alert("DunlinRedisDown");
    /// The subject is the sentinel.
    pub const SENTINEL_FAILS: &Kind = &Kind::plain(
        "redis_sentinel_fails",
        Impact::Risk,
        Depth::Cause,
        "A sentinel does not name the master of Redis",
        "Start the sentinel, or correct the variables REDIS_SENTINEL*.",
    )
    .grace_s(3);
    /// The subject is the server, or empty for what the variables alone show.
    pub const REDIS_SETTINGS: &Kind = &Kind::plain(
        "redis_settings",
        Impact::Risk,
        Depth::Cause,
        "Settings for Redis have no effect or are unsafe",
        "Correct the variables REDIS_*, and restart.",
    );
    /// Messages of Redis were not published lately. The subject is the reason.
    pub const EVENTS_DROPPED: &Kind = &Kind::quoting(
        "mastodon_events_dropped",
        Impact::Loss,
        Depth::Cause,
        "Events of Mastodon were dropped",
        "For `overflow`, raise --memory-budget or add nodes; otherwise the log names the channel.",
    );
    /// Nothing shows whether Mastodon has published meanwhile. The subject is the reason.
    pub const EVENTS_MISSED: &Kind = &Kind::plain(
        "mastodon_events_missed",
        Impact::PossibleLoss,
        Depth::Cause,
        "Events of Mastodon may be lost",
        "If this repeats, read the log of Redis and the events of the cluster.",
    );
);
