# Made by `make generate` in charts/monitoring. Do not edit.
groups:
  - name: dunlin-service-levels
    rules:
      - record: dunlin:slo_errors:rate5m
        expr: |-
          sum by (cluster, namespace) (rate(dunlin_connects_total{result="overload"}[5m]))
        labels:
          slo: connect
      - record: dunlin:slo_events:rate5m
        expr: |-
          sum by (cluster, namespace) (rate(dunlin_connects_total{result=~"ok|overload"}[5m]))
        labels:
          slo: connect
      - record: dunlin:slo_errors:rate5m
        expr: |-
          sum by (cluster, namespace) (rate(dunlin_e2e_latency_seconds_count[5m]))
          - sum by (cluster, namespace) (rate(dunlin_e2e_latency_seconds_bucket{le="0.25"}[5m]))
        labels:
          slo: latency
      - record: dunlin:slo_events:rate5m
        expr: |-
          sum by (cluster, namespace) (rate(dunlin_e2e_latency_seconds_count[5m]))
        labels:
          slo: latency
      - record: dunlin:slo_errors:rate5m
        expr: |-
          sum by (cluster, namespace) (rate(dunlin_publishes_total{source=~"http|client", result="failed"}[5m]))
        labels:
          slo: publish
      - record: dunlin:slo_events:rate5m
        expr: |-
          sum by (cluster, namespace) (rate(dunlin_publishes_total{source=~"http|client", result=~"ok|failed"}[5m]))
        labels:
          slo: publish
      - record: dunlin:slo_budget
        expr: |-
          vector(0.001)
        labels:
          slo: connect
      - record: dunlin:slo_budget
        expr: |-
          vector(0.01)
        labels:
          slo: latency
      - record: dunlin:slo_budget
        expr: |-
          vector(0.001)
        labels:
          slo: publish
      - record: dunlin:slo_error_ratio:5m
        expr: |-
          avg_over_time(dunlin:slo_errors:rate5m[5m])
          / (avg_over_time(dunlin:slo_events:rate5m[5m]) > 0)
      - record: dunlin:slo_error_ratio:30m
        expr: |-
          avg_over_time(dunlin:slo_errors:rate5m[30m])
          / (avg_over_time(dunlin:slo_events:rate5m[30m]) > 0)
      - record: dunlin:slo_error_ratio:1h
        expr: |-
          avg_over_time(dunlin:slo_errors:rate5m[1h])
          / (avg_over_time(dunlin:slo_events:rate5m[1h]) > 0)
      - record: dunlin:slo_error_ratio:2h
        expr: |-
          avg_over_time(dunlin:slo_errors:rate5m[2h])
          / (avg_over_time(dunlin:slo_events:rate5m[2h]) > 0)
      - record: dunlin:slo_error_ratio:6h
        expr: |-
          avg_over_time(dunlin:slo_errors:rate5m[6h])
          / (avg_over_time(dunlin:slo_events:rate5m[6h]) > 0)
      - record: dunlin:slo_error_ratio:1d
        expr: |-
          avg_over_time(dunlin:slo_errors:rate5m[1d])
          / (avg_over_time(dunlin:slo_events:rate5m[1d]) > 0)
      - record: dunlin:slo_error_ratio:3d
        expr: |-
          avg_over_time(dunlin:slo_errors:rate5m[3d])
          / (avg_over_time(dunlin:slo_events:rate5m[3d]) > 0)
      - record: dunlin:slo_error_ratio:30d
        expr: |-
          avg_over_time(dunlin:slo_errors:rate5m[30d])
          / (avg_over_time(dunlin:slo_events:rate5m[30d]) > 0)
  - name: dunlin-totals
    rules:
      - record: dunlin:up:sum
        expr: |-
          sum by (cluster, namespace, job) (up{job=~"dunlin-gateway|dunlin-node"})
      - record: dunlin:connected_clients:sum
        expr: |-
          sum by (cluster, namespace) (dunlin_connected_clients)
      - record: dunlin:connected_clients:median2h
        expr: |-
          quantile_over_time(0.5, dunlin:connected_clients:sum[2h])
      - record: dunlin:connected_clients:median1d
        expr: |-
          quantile_over_time(0.5, dunlin:connected_clients:sum[1d])
      - record: dunlin:gateway_fill:ratio
        expr: |-
          (
            sum by (cluster, namespace, pod, instance) (dunlin_connected_clients) / (sum by (cluster, namespace, pod, instance) (dunlin_connections_max) > 0)
            or 0 * sum by (cluster, namespace, pod, instance) (dunlin_connections_max)
          )
          unless on (cluster, namespace, pod, instance) dunlin_ready == 0
      - record: dunlin:messages_sent:rate5m
        expr: |-
          sum by (cluster, namespace) (rate(dunlin_messages_sent_total[5m]))
      - record: dunlin:messages_sent:median2h
        expr: |-
          quantile_over_time(0.5, dunlin:messages_sent:rate5m[2h])
      - record: dunlin:runtime_lag_seconds:p99
        expr: |-
          histogram_quantile(0.99, sum by (cluster, namespace, pod, instance, runtime, le) (rate(dunlin_runtime_lag_seconds_bucket[5m])))
  - name: dunlin-symptoms
    rules:
      - alert: DunlinDown
        expr: |-
          (
            dunlin:up:sum
            or 0 * max_over_time(dunlin:up:sum[1d])
            or label_replace(0 * dunlin:up:sum{job="dunlin-node"} unless on (cluster, namespace) dunlin_connections_max, "job", "dunlin-gateway", "", "")
          ) == 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: |-
            All gateways or all nodes are down
          description: |-
            Prometheus reaches no process of the job {{ $labels.job }}. First step: Check that the processes run: `kubectl get pods` or `systemctl status`.
          runbook: docs/operating/alerts.md#dunlindown
          dashboard: dunlin-overview
      - alert: DunlinNotReady
        expr: |-
          max by (cluster, namespace) (dunlin_ready{job="dunlin-gateway"}) == 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: |-
            No gateway is ready
          description: |-
            Load balancers send new clients to no gateway. First step: `curl http://ADMIN/readyz` at a gateway reports what is missing.
          runbook: docs/operating/alerts.md#dunlinnotready
          dashboard: dunlin-overview
      - alert: DunlinNotReady
        expr: |-
          max by (cluster, namespace, pod, instance, job) (dunlin_ready) == 0
          unless on (cluster, namespace, pod, instance) max by (cluster, namespace, pod, instance) (dunlin_draining) == 1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: |-
            A process is not ready
          description: |-
            {{ $labels.pod }} {{ $labels.instance }} runs, but cannot do its work. First step: `curl http://ADMIN/readyz` at this process reports what is missing.
          runbook: docs/operating/alerts.md#dunlinnotready
          dashboard: dunlin-overview
      - alert: DunlinNoLeader
        expr: |-
          max by (cluster, namespace) (dunlin_raft_is_leader) == 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: |-
            The nodes have no leader
          description: |-
            A majority of the voters is missing. Clients stay connected, but publishes and subscriptions wait, then fail. First step: Start the nodes that are down. `curl http://ADMIN/readyz` at the others reports what is missing.
          runbook: docs/operating/alerts.md#dunlinnoleader
          dashboard: dunlin-nodes
      - alert: DunlinShardsUnassigned
        expr: |-
          max by (cluster, namespace) (dunlin_shards_unassigned) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: |-
            Shards have no owner
          description: |-
            Publishes to their channels fail. Normally, another node takes such shards within seconds. First step: `dunlin nodes list` shows which nodes are down or drain. Start them again.
          runbook: docs/operating/alerts.md#dunlinshardsunassigned
          dashboard: dunlin-nodes
      - alert: DunlinBusDown
        expr: |-
          avg by (cluster, namespace) (dunlin_bus_connected) < 0.5
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: |-
            Most processes have lost NATS
          description: |-
            Clients stay connected, but nothing is published or delivered. First step: Check the NATS servers. The log of each gateway and node has the reason.
          runbook: docs/operating/alerts.md#dunlinbusdown
          dashboard: dunlin-nodes
      - alert: DunlinNodeOffBus
        expr: |-
          max by (cluster, namespace) (dunlin_nodes_silent and on (cluster, namespace, pod, instance) dunlin_bus_connected == 1) > 0
          and on (cluster, namespace) dunlin_raft_is_leader == 1
          unless on (cluster, namespace) (
            changes(dunlin_gossip_members{state="alive"}[2m]) > 0
            or changes(process_start_time_seconds{job="dunlin-node"}[2m]) > 0
          )
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: |-
            Gateways receive nothing from a node
          description: |-
            The node still owns shards, so their channels fail at these gateways. NATS is probably split. First step: `dunlin status` names the node. Check the routes between the NATS servers.
          runbook: docs/operating/alerts.md#dunlinnodeoffbus
          dashboard: dunlin-nodes
      - alert: DunlinDeliveryStalled
        expr: |-
          sum by (cluster, namespace, pod, instance) (rate(dunlin_bus_messages_received_total{kind="batch"}[5m]))
          + sum by (cluster, namespace, pod, instance) (rate(dunlin_shared_entries_total{followed="yes"}[5m])) > 1
          and sum by (cluster, namespace, pod, instance) (rate(dunlin_messages_sent_total[5m])) == 0
          and sum by (cluster, namespace, pod, instance) (dunlin_connected_clients) >= 10
          unless (
            sum by (cluster, namespace, pod, instance) (rate(dunlin_fanout_batches_total[5m])) > 0
            and sum by (cluster, namespace, pod, instance) (rate(dunlin_fanout_recipients_count[5m])) == 0
          )
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: |-
            A gateway receives publications and delivers none
          description: |-
            {{ $labels.pod }} {{ $labels.instance }} has clients, but writes nothing to them. First step: Save its log and `/metrics`, then restart the gateway. This is a bug: please report it.
          runbook: docs/operating/alerts.md#dunlindeliverystalled
          dashboard: dunlin-gateways
      - alert: DunlinNoClients
        expr: |-
          (dunlin:connected_clients:sum or 0 * dunlin:connected_clients:median1d) == 0
          and dunlin:connected_clients:median1d >= 10
        for: 10m
        labels:
          severity: critical
        annotations:
          summary: |-
            No client is connected
          description: |-
            There were clients for most of the last day. First step: Run `curl -i https://HOST/up` from outside. It tests DNS, the load balancer, its certificate and a gateway.
          runbook: docs/operating/alerts.md#dunlinnoclients
          dashboard: dunlin-gateways
      - alert: DunlinClientDrop
        expr: |-
          (dunlin:connected_clients:sum or 0 * dunlin:connected_clients:median2h) < 0.2 * dunlin:connected_clients:median2h
          and (dunlin:messages_sent:rate5m or 0 * dunlin:messages_sent:median2h) < 0.2 * dunlin:messages_sent:median2h
          and dunlin:connected_clients:median2h >= 10
        for: 10m
        labels:
          severity: critical
        annotations:
          summary: |-
            Most clients and deliveries are gone
          description: |-
            Both are more than 80 % below their median of the last two hours. First step: The panel "Disconnects" shows why connections have ended.
          runbook: docs/operating/alerts.md#dunlinclientdrop
          dashboard: dunlin-gateways
      - alert: DunlinClientDrop
        expr: |-
          (dunlin:connected_clients:sum or 0 * dunlin:connected_clients:median2h) < 0.5 * dunlin:connected_clients:median2h
          and dunlin:connected_clients:median2h >= 10
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: |-
            Many clients are gone
          description: |-
            There are more than 50 % fewer than the median of the last two hours. First step: The panel "Disconnects" shows why connections have ended.
          runbook: docs/operating/alerts.md#dunlinclientdrop
          dashboard: dunlin-gateways
  - name: dunlin-risks
    rules:
      - alert: DunlinLogFull
        expr: |-
          max by (cluster, namespace, pod, instance) (dunlin_disk_full) == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: |-
            The log of durable channels cannot grow
          description: |-
            The node refuses publications to its durable channels. First step: Free space on the disk of {{ $labels.pod }} {{ $labels.instance }}.
          runbook: docs/operating/alerts.md#dunlinlogfull
          dashboard: dunlin-nodes
      - alert: DunlinMemoryFull
        expr: |-
          sum by (cluster, namespace, pod, instance, app) (dunlin_memory_refusals_total) > (
            sum by (cluster, namespace, pod, instance, app) (dunlin_memory_refusals_total offset 1m)
            or 0 * sum by (cluster, namespace, pod, instance, app) (dunlin_memory_refusals_total)
          )
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: |-
            A node refuses requests for lack of memory
          description: |-
            {{ $labels.pod }} {{ $labels.instance }} refuses publishes, new channels and new members of the app {{ $labels.app }}, because it or its standby is full. First step: `dunlin status` names the full node, its largest app and the kind of memory.
          runbook: docs/operating/alerts.md#dunlinmemoryfull
          dashboard: dunlin-nodes
      - alert: DunlinMemoryEvicting
        expr: |-
          sum by (cluster, namespace, pod, instance) (increase(dunlin_memory_evicted_bytes_total[10m])) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: |-
            History is shorter than configured
          description: |-
            {{ $labels.pod }} {{ $labels.instance }} evicts history to stay within its memory budget. Clients that resume may get a gap. First step: `dunlin status` names the app with the most history.
          runbook: docs/operating/alerts.md#dunlinmemoryevicting
          dashboard: dunlin-nodes
      - alert: DunlinQuorumAtRisk
        expr: |-
          (
            max by (cluster, namespace) (dunlin_raft_voters_alive)
            or max by (cluster, namespace) (dunlin_gossip_members{state="alive"})
          ) <= floor(max by (cluster, namespace) (dunlin_raft_voters) / 2) + 1
          and max by (cluster, namespace) (dunlin_raft_voters) >= 3
        for: 30m
        labels:
          severity: critical
        annotations:
          summary: |-
            The next node that fails stops the cluster
          description: |-
            Only a bare majority of the voters is left. First step: `dunlin nodes list` shows which node is missing. Start it.
          runbook: docs/operating/alerts.md#dunlinquorumatrisk
          dashboard: dunlin-nodes
      - alert: DunlinNodeMissing
        expr: |-
          max by (cluster, namespace) (sum by (cluster, namespace, pod, instance) (dunlin_gossip_members{state!="alive"})) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: |-
            A member of the cluster does not respond
          description: |-
            A node has stopped, or cannot be reached. It still counts as a voter. First step: `dunlin nodes list` shows which node. Start it, or remove it if it will not come back.
          runbook: docs/operating/alerts.md#dunlinnodemissing
          dashboard: dunlin-nodes
      - alert: DunlinNoStandby
        expr: |-
          max by (cluster, namespace) (dunlin_shards_without_standby) > 0
          and max by (cluster, namespace) (sum by (cluster, namespace, pod, instance) (dunlin_gossip_members)) > 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: |-
            Some shards are in one process only
          description: |-
            Their channels lose their history if this process dies. Do not restart a node now. First step: `dunlin nodes list` shows whether a node is down or drains.
          runbook: docs/operating/alerts.md#dunlinnostandby
          dashboard: dunlin-nodes
      - alert: DunlinHistoryLost
        expr: |-
          sum by (cluster, namespace) (increase(dunlin_gaps_announced_total{reason="epoch"}[10m])) > 0
        labels:
          severity: warning
        annotations:
          summary: |-
            Channels have lost their history
          description: |-
            The only node that had them has died. Subscribers were informed of the gap. First step: `dunlin inspect events` shows which nodes died.
          runbook: docs/operating/alerts.md#dunlinhistorylost
          dashboard: dunlin-nodes
      - alert: DunlinProcessDown
        expr: |-
          up{job=~"dunlin-gateway|dunlin-node"} == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: |-
            A process is down, or refuses Prometheus
          description: |-
            Prometheus cannot scrape {{ $labels.pod }} {{ $labels.instance }}. First step: Check that the process runs. If it does, the targets page of Prometheus has the error.
          runbook: docs/operating/alerts.md#dunlinprocessdown
          dashboard: dunlin-overview
      - alert: DunlinProcessRestarts
        expr: |-
          max by (cluster, namespace, pod, instance) (changes(process_start_time_seconds{job=~"dunlin-gateway|dunlin-node"}[1h])) > 4
        labels:
          severity: warning
        annotations:
          summary: |-
            A process restarts again and again
          description: |-
            {{ $labels.pod }} {{ $labels.instance }} has restarted {{ $value }} times in an hour. Each time, its clients reconnect or its shards move. First step: Read the end of its log before a restart. If there is no error, check the memory limit.
          runbook: docs/operating/alerts.md#dunlinprocessrestarts
          dashboard: dunlin-overview
      - alert: DunlinBusDisconnected
        expr: |-
          min by (cluster, namespace, pod, instance) (dunlin_bus_connected) == 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: |-
            A process has lost NATS
          description: |-
            Clients of a gateway without NATS receive nothing. A node without NATS gives its shards to others. First step: The log of {{ $labels.pod }} {{ $labels.instance }} has the reason.
          runbook: docs/operating/alerts.md#dunlinbusdisconnected
          dashboard: dunlin-nodes
      - alert: DunlinBusPermission
        expr: |-
          max by (cluster, namespace, pod, instance) (dunlin_bus_refused_subjects) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: |-
            NATS refuses a permission
          description: |-
            The NATS user of {{ $labels.pod }} {{ $labels.instance }} may not use a subject that Dunlin needs. First step: The log names the subject. Compare the permissions with docs/operating/bus.md.
          runbook: docs/operating/alerts.md#dunlinbuspermission
          dashboard: dunlin-nodes
      - alert: DunlinBusOverrun
        expr: |-
          sum by (cluster, namespace, pod, instance) (rate(dunlin_bus_dropped_total[5m]) + rate(dunlin_bus_unsent_total[5m])) > 0
          and min by (cluster, namespace, pod, instance) (dunlin_bus_connected) == 1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: |-
            A process is too slow for its messages
          description: |-
            {{ $labels.pod }} {{ $labels.instance }} drops messages from or to NATS. They are sent again, which costs time. First step: Check the CPU of this process.
          runbook: docs/operating/alerts.md#dunlinbusoverrun
          dashboard: dunlin-nodes
      - alert: DunlinBusLossy
        expr: |-
          sum by (cluster, namespace, pod, instance) (rate(dunlin_link_fallbacks_total[5m])) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: |-
            NATS loses more messages than nodes can repair
          description: |-
            {{ $labels.pod }} {{ $labels.instance }} has to ask for whole channels, which delays deliveries. First step: Check the logs of the NATS servers for restarts and slow consumers.
          runbook: docs/operating/alerts.md#dunlinbuslossy
          dashboard: dunlin-nodes
      - alert: DunlinRuntimeLag
        expr: |-
          dunlin:runtime_lag_seconds:p99 > 0.1
          and on (cluster, namespace) dunlin:connected_clients:sum > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: |-
            A process is short of CPU
          description: |-
            Tasks of {{ $labels.pod }} {{ $labels.instance }} wait for a thread, so everything in this process is late. First step: Check whether the CPU is throttled, or used by something else.
          runbook: docs/operating/alerts.md#dunlinruntimelag
          dashboard: dunlin-gateways
      - alert: DunlinReplicationSlow
        expr: |-
          histogram_quantile(0.99, sum by (cluster, namespace, pod, instance, le) (rate(dunlin_replication_lag_seconds_bucket[5m]))) > 0.1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: |-
            Standbys confirm slowly
          description: |-
            Publishes at {{ $labels.pod }} {{ $labels.instance }} wait for it. At 300 ms the node stops serving. First step: `dunlin inspect shard N` shows which standby is behind.
          runbook: docs/operating/alerts.md#dunlinreplicationslow
          dashboard: dunlin-nodes
      - alert: DunlinNodePauses
        expr: |-
          sum by (cluster, namespace, pod, instance, lease) (rate(dunlin_owner_paused_seconds_total[5m]))
          / on (cluster, namespace, pod, instance) group_left () max by (cluster, namespace, pod, instance) (dunlin_workers{role="node"}) > 0.02
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: |-
            A node pauses again and again
          description: |-
            The leases of {{ $labels.pod }} {{ $labels.instance }} run out (lease: {{ $labels.lease }}). Requests to its channels wait meanwhile. First step: Its log names what it waits for. `node`: the leader. `pair`: a standby.
          runbook: docs/operating/alerts.md#dunlinnodepauses
          dashboard: dunlin-nodes
      - alert: DunlinDiskSlow
        expr: |-
          histogram_quantile(0.99, sum by (cluster, namespace, pod, instance, le) (rate(dunlin_raft_fsync_duration_seconds_bucket[15m]))) > 0.1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: |-
            The disk of a node is slow
          description: |-
            Decisions of the cluster wait for it, so another node takes over later when one fails. First step: Find out what else writes to the disk of {{ $labels.pod }} {{ $labels.instance }}.
          runbook: docs/operating/alerts.md#dunlindiskslow
          dashboard: dunlin-nodes
      - alert: DunlinLeaderChanges
        expr: |-
          max by (cluster, namespace) (increase(dunlin_raft_leader_changes_total[15m])) > 3
          unless max by (cluster, namespace) (process_start_time_seconds{job="dunlin-node"}) > time() - 900
        labels:
          severity: warning
        annotations:
          summary: |-
            The leader changes again and again
          description: |-
            During each change, no node can take over from a failed one. First step: Look for a node with a high "Runtime lag" or a slow disk.
          runbook: docs/operating/alerts.md#dunlinleaderchanges
          dashboard: dunlin-nodes
      - alert: DunlinGatewayDeclaredDead
        expr: |-
          sum by (cluster, namespace, pod, instance) (increase(dunlin_declared_gone_total[1h])) > 3
        labels:
          severity: warning
        annotations:
          summary: |-
            A gateway stalls again and again
          description: |-
            Nodes received nothing from {{ $labels.pod }} {{ $labels.instance }} for 2 s, several times in an hour. Publishes under way ended with `unknown_outcome`. First step: Check the CPU of this gateway, then its connection to NATS.
          runbook: docs/operating/alerts.md#dunlingatewaydeclareddead
          dashboard: dunlin-gateways
      - alert: DunlinErrors
        expr: |-
          sum by (cluster, namespace, pod, instance, kind, source) (increase(dunlin_errors_total[10m])) > 0
        labels:
          severity: warning
        annotations:
          summary: |-
            A process reports errors
          description: |-
            {{ $labels.pod }} {{ $labels.instance }} reports {{ $labels.kind }} ({{ $labels.source }}). First step: Read the log of this process at that time.
          runbook: docs/operating/alerts.md#dunlinerrors
          dashboard: dunlin-gateways
      - alert: DunlinNamespacesDiffer
        expr: |-
          max by (cluster, namespace) (dunlin_namespaces_differ) > 0
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: |-
            Nodes have different namespaces
          description: |-
            Each channel follows the configuration of the node that owns it at the moment. First step: Compare the output of `dunlin config node` on all nodes.
          runbook: docs/operating/alerts.md#dunlinnamespacesdiffer
          dashboard: dunlin-nodes
      - alert: DunlinClusterNameTaken
        expr: |-
          sum by (cluster, namespace, kind) (increase(dunlin_strangers_total[10m])) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: |-
            Two clusters have the same name on one NATS
          description: |-
            Processes receive messages of the other cluster, and ignore them. First step: The log names the other cluster. Set another `cluster` name for one of them.
          runbook: docs/operating/alerts.md#dunlinclusternametaken
          dashboard: dunlin-nodes
      - alert: DunlinCertificateExpires
        expr: |-
          min by (cluster, namespace, pod, instance, use) (dunlin_certificate_expiry_timestamp_seconds > 0) - time() < 3 * 86400
          unless min by (cluster, namespace, pod, instance, use) (dunlin_certificate_expiry_timestamp_seconds) - time()
            >= min by (cluster, namespace, pod, instance, use) (dunlin_certificate_lifetime_seconds) / 12
        for: 15m
        labels:
          severity: critical
        annotations:
          summary: |-
            A certificate is about to expire
          description: |-
            The certificate of {{ $labels.pod }} {{ $labels.instance }} for connections of type {{ $labels.use }} is about to expire. These connections then fail. First step: Renew the certificate now.
          runbook: docs/operating/alerts.md#dunlincertificateexpires
          dashboard: dunlin-overview
      - alert: DunlinCertificateExpires
        expr: |-
          min by (cluster, namespace, pod, instance, use) (dunlin_certificate_expiry_timestamp_seconds > 0) - time() < 14 * 86400
          unless min by (cluster, namespace, pod, instance, use) (dunlin_certificate_expiry_timestamp_seconds) - time()
            >= min by (cluster, namespace, pod, instance, use) (dunlin_certificate_lifetime_seconds) / 6
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: |-
            A certificate should have been renewed
          description: |-
            The certificate of {{ $labels.pod }} {{ $labels.instance }} for connections of type {{ $labels.use }} was not renewed in time. First step: Renew the certificate, and find out why that did not happen by itself.
          runbook: docs/operating/alerts.md#dunlincertificateexpires
          dashboard: dunlin-overview
      - alert: DunlinCertificateRejected
        expr: |-
          sum by (cluster, namespace, pod, instance) (increase(dunlin_certificate_reloads_total{result="failed"}[1h])) > 0
          unless sum by (cluster, namespace, pod, instance) (increase(dunlin_certificate_reloads_total{result="ok"}[1h])) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: |-
            A renewed certificate cannot be used
          description: |-
            {{ $labels.pod }} {{ $labels.instance }} still uses the previous certificate, which will expire. First step: The log names the file and what is wrong with it.
          runbook: docs/operating/alerts.md#dunlincertificaterejected
          dashboard: dunlin-overview
      - alert: DunlinKeysStale
        expr: |-
          max by (cluster, namespace, app, issuer) (dunlin_jwks_age_seconds) > 3600
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: |-
            The keys of an issuer were not fetched for an hour
          description: |-
            App {{ $labels.app }} accepts no token with a new key of {{ $labels.issuer }}. After 24 hours it accepts none of its tokens. First step: `dunlin status` names the gateways, the address and the error.
          runbook: docs/operating/alerts.md#dunlinkeysstale
          dashboard: dunlin-gateways
      - alert: DunlinConfigRejected
        expr: |-
          sum by (cluster, namespace, pod, instance) (increase(dunlin_config_reloads_total{result="failed"}[1h])) > 0
          unless sum by (cluster, namespace, pod, instance) (increase(dunlin_config_reloads_total{result="ok"}[1h])) > 0
          or sum by (cluster, namespace, pod, instance) (dunlin_conditions{condition="config_rejected"}) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: |-
            A changed configuration file is not valid
          description: |-
            {{ $labels.pod }} {{ $labels.instance }} keeps its earlier configuration, and will not start with this file. First step: The log names the line and what is wrong with it.
          runbook: docs/operating/alerts.md#dunlinconfigrejected
          dashboard: dunlin-overview
      - alert: DunlinVersionsDiffer
        expr: |-
          count by (cluster, namespace) (count by (cluster, namespace, version, commit) (dunlin_build_info)) > 1
        for: 6h
        labels:
          severity: warning
        annotations:
          summary: |-
            Processes have had different versions for hours
          description: |-
            An upgrade has probably stopped halfway. First step: The panel "Versions" shows which processes are behind. Complete the upgrade, or go back.
          runbook: docs/operating/alerts.md#dunlinversionsdiffer
          dashboard: dunlin-overview
  - name: dunlin-clients
    rules:
      - alert: DunlinGatewaysFull
        expr: |-
          min by (cluster, namespace) (dunlin:gateway_fill:ratio) >= 0.95
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: |-
            All gateways are full
          description: |-
            Each has at least 95 % of the clients that it accepts. New clients have no other gateway to go to. First step: Add gateways.
          runbook: docs/operating/alerts.md#dunlingatewaysfull
          dashboard: dunlin-gateways
      - alert: DunlinGatewayFull
        expr: |-
          dunlin:gateway_fill:ratio >= 0.95
          or sum by (cluster, namespace, pod, instance) (rate(dunlin_connects_total{result="overload"}[2m])) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: |-
            A gateway has no room for new clients
          description: |-
            {{ $labels.pod }} {{ $labels.instance }} refuses new clients, or sends them on to other gateways. First step: The panel "Share of the clients that a gateway accepts" shows whether the others have room.
          runbook: docs/operating/alerts.md#dunlingatewayfull
          dashboard: dunlin-gateways
      - alert: DunlinGatewaysFull
        expr: |-
          sum by (cluster, namespace) (dunlin_connected_clients) / (sum by (cluster, namespace) (dunlin_connections_max) > 0) > 0.8
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: |-
            The gateways are almost full
          description: |-
            They have more than 80 % of the clients that they accept. Full gateways refuse clients. First step: Add a gateway.
          runbook: docs/operating/alerts.md#dunlingatewaysfull
          dashboard: dunlin-gateways
      - alert: DunlinClientChurn
        expr: |-
          sum by (cluster, namespace) (rate(dunlin_disconnects_total{reason!="shutdown"}[10m])) > dunlin:connected_clients:sum / 90
          and dunlin:connected_clients:sum >= 10
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: |-
            Connections last less than 90 s on average
          description: |-
            Something ends them early, and clients connect again and again. First step: The panel "Disconnects" shows the reasons, and "Connection lifetime" whether a proxy has a time limit.
          runbook: docs/operating/alerts.md#dunlinclientchurn
          dashboard: dunlin-gateways
      - alert: DunlinRateLimited
        expr: |-
          sum by (cluster, namespace, limiter) (rate(dunlin_rate_limit_triggered_total[5m])) > 1
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: |-
            Clients or backends exceed a limit
          description: |-
            The limiter {{ $labels.limiter }} refuses {{ $value | humanize }} operations per second. First step: docs/operating/limits.md has the setting and the likely cause for each limiter.
          runbook: docs/operating/alerts.md#dunlinratelimited
          dashboard: dunlin-gateways
      - alert: DunlinSignaturesRefused
        expr: |-
          sum by (cluster, namespace, reason) (rate(dunlin_auth_failures_total{reason!="mastodon_token"}[5m])) > 1
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: |-
            Many signatures are refused
          description: |-
            Clients cannot subscribe, or backends cannot publish ({{ $labels.reason }}). First step: Find out whether the secret of an app was changed on one side only.
          runbook: docs/operating/alerts.md#dunlinsignaturesrefused
          dashboard: dunlin-gateways
  - name: dunlin-webhooks
    rules:
      - alert: DunlinWebhooksLate
        expr: |-
          max by (cluster, namespace, app, endpoint) (dunlin_jobs_oldest_age_seconds) > 180
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: |-
            Webhooks wait for an endpoint
          description: |-
            The endpoint {{ $labels.endpoint }} of app {{ $labels.app }} fails or is too slow. First step: Run `dunlin jobs` to see its last answer.
          runbook: docs/operating/alerts.md#dunlinwebhookslate
          dashboard: dunlin-nodes
      - alert: DunlinWebhooksGivenUp
        expr: |-
          sum by (cluster, namespace, app, endpoint, reason) (increase(dunlin_jobs_final_failures_total[15m])) > 0
        labels:
          severity: warning
        annotations:
          summary: |-
            Webhooks were given up
          description: |-
            Events for {{ $labels.endpoint }} of app {{ $labels.app }} were not delivered: {{ $labels.reason }}. First step: Run `dunlin jobs --state failed`.
          runbook: docs/operating/alerts.md#dunlinwebhooksgivenup
          dashboard: dunlin-nodes
  - name: dunlin-mastodon
    rules:
      - alert: DunlinRedisDown
        expr: |-
          min by (cluster, namespace, pod, instance) (dunlin_redis_connected) == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: |-
            A node has no connection to Redis
          description: |-
            Clients of Mastodon stay connected, but miss the events of its channels. First step: Read the reason in the log of {{ $labels.pod }} {{ $labels.instance }}.
          runbook: docs/operating/alerts.md#dunlinredisdown
          dashboard: dunlin-mastodon
      - alert: DunlinPostgresFails
        expr: |-
          sum by (cluster, namespace, pod, instance) (rate(dunlin_mastodon_queries_total{result="failed"}[5m]))
            > 0.1 * sum by (cluster, namespace, pod, instance) (rate(dunlin_mastodon_queries_total[5m]))
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: |-
            Queries to PostgreSQL fail
          description: |-
            New clients of Mastodon are refused, and public statuses are withheld. First step: Read the reason in the log of {{ $labels.pod }} {{ $labels.instance }}.
          runbook: docs/operating/alerts.md#dunlinpostgresfails
          dashboard: dunlin-mastodon
  - name: dunlin-conditions
    rules:
      - alert: DunlinCondition
        expr: |-
          count by (cluster, namespace, condition) (
            dunlin_conditions{impact="outage"} > 0
            unless on (cluster, namespace, alert) label_replace(ALERTS{alertstate="firing", severity="critical", alertname!="DunlinCondition"}, "alert", "$1", "alertname", "(.+)")
            unless on (cluster, namespace) ALERTS{alertstate="firing", severity="critical", alertname=~"Dunlin(BusDown|NoLeader|Down|NotReady)"}
            unless (
              dunlin_conditions{condition=~"requests_fail|probes_fail"}
              and on (cluster, namespace) ALERTS{alertstate="firing", severity="critical", alertname=~"Dunlin(ShardsUnassigned|NodeOffBus|LogFull|MemoryFull|GatewaysFull|PostgresFails)"}
            )
          )
        for: 3m
        labels:
          impact: outage
          severity: critical
        annotations:
          summary: |-
            Clients or backends are not served
          description: |-
            The condition {{ $labels.condition }} is raised. Processes that report it: {{ $value }}. First step: `dunlin status` names the processes, the cause and what to do.
          runbook: docs/operating/alerts.md#dunlincondition
          dashboard: dunlin-overview
      - alert: DunlinCondition
        expr: |-
          count by (cluster, namespace, condition) (dunlin_conditions{impact="loss", alert=""} > 0)
        labels:
          impact: loss
          severity: warning
        annotations:
          summary: |-
            Messages or webhooks are lost
          description: |-
            The condition {{ $labels.condition }} is raised. Processes that report it: {{ $value }}. First step: `dunlin status` names the processes, the cause and what to do.
          runbook: docs/operating/alerts.md#dunlincondition
          dashboard: dunlin-overview
      - alert: DunlinCondition
        expr: |-
          count by (cluster, namespace, condition) (dunlin_conditions{impact="possible_loss", alert=""} > 0)
        for: 1m
        labels:
          impact: possible_loss
          severity: warning
        annotations:
          summary: |-
            Messages or webhooks may be lost
          description: |-
            The condition {{ $labels.condition }} is raised. Processes that report it: {{ $value }}. First step: `dunlin status` names the processes, the cause and what to do.
          runbook: docs/operating/alerts.md#dunlincondition
          dashboard: dunlin-overview
      - alert: DunlinCondition
        expr: |-
          count by (cluster, namespace, condition) (dunlin_conditions{impact="risk", alert=""} > 0)
        for: 10m
        labels:
          impact: risk
          severity: warning
        annotations:
          summary: |-
            Everything is served, but a person has to act
          description: |-
            The condition {{ $labels.condition }} is raised. Processes that report it: {{ $value }}. First step: `dunlin status` names the processes, the cause and what to do.
          runbook: docs/operating/alerts.md#dunlincondition
          dashboard: dunlin-overview
  - name: dunlin-budgets
    rules:
      - alert: DunlinErrorBudgetBurn
        expr: |-
          dunlin:slo_error_ratio:1h{slo="connect"} > 14.4 * 0.001
          and dunlin:slo_error_ratio:5m{slo="connect"} > 14.4 * 0.001
          and avg_over_time(dunlin:slo_errors:rate5m{slo="connect"}[1h]) * 3600 >= 10
        for: 2m
        labels:
          severity: critical
          slo: connect
          window: 1h
        annotations:
          summary: |-
            Too many clients are refused because gateways are full
          description: |-
            At this rate, the errors allowed for 30 days are used up within 3 days. First step: Add gateways, or raise `connections_max`.
          runbook: docs/operating/alerts.md#dunlinerrorbudgetburn
          dashboard: dunlin-overview
      - alert: DunlinErrorBudgetBurn
        expr: |-
          dunlin:slo_error_ratio:6h{slo="connect"} > 6 * 0.001
          and dunlin:slo_error_ratio:30m{slo="connect"} > 6 * 0.001
          and avg_over_time(dunlin:slo_errors:rate5m{slo="connect"}[6h]) * 21600 >= 10
        for: 15m
        labels:
          severity: critical
          slo: connect
          window: 6h
        annotations:
          summary: |-
            Too many clients are refused because gateways are full
          description: |-
            At this rate, the errors allowed for 30 days are used up within 5 days. First step: Add gateways, or raise `connections_max`.
          runbook: docs/operating/alerts.md#dunlinerrorbudgetburn
          dashboard: dunlin-overview
      - alert: DunlinErrorBudgetBurn
        expr: |-
          dunlin:slo_error_ratio:1d{slo="connect"} > 3 * 0.001
          and dunlin:slo_error_ratio:2h{slo="connect"} > 3 * 0.001
          and avg_over_time(dunlin:slo_errors:rate5m{slo="connect"}[1d]) * 86400 >= 10
        for: 1h
        labels:
          severity: warning
          slo: connect
          window: 1d
        annotations:
          summary: |-
            Too many clients are refused because gateways are full
          description: |-
            At this rate, the errors allowed for 30 days are used up within 10 days. First step: Add gateways, or raise `connections_max`.
          runbook: docs/operating/alerts.md#dunlinerrorbudgetburn
          dashboard: dunlin-overview
      - alert: DunlinErrorBudgetBurn
        expr: |-
          dunlin:slo_error_ratio:3d{slo="connect"} > 1 * 0.001
          and dunlin:slo_error_ratio:6h{slo="connect"} > 1 * 0.001
          and avg_over_time(dunlin:slo_errors:rate5m{slo="connect"}[3d]) * 259200 >= 10
        for: 3h
        labels:
          severity: warning
          slo: connect
          window: 3d
        annotations:
          summary: |-
            Too many clients are refused because gateways are full
          description: |-
            At this rate, the errors allowed for 30 days are used up within 30 days. First step: Add gateways, or raise `connections_max`.
          runbook: docs/operating/alerts.md#dunlinerrorbudgetburn
          dashboard: dunlin-overview
      - alert: DunlinErrorBudgetBurn
        expr: |-
          dunlin:slo_error_ratio:1h{slo="latency"} > 14.4 * 0.01
          and dunlin:slo_error_ratio:5m{slo="latency"} > 14.4 * 0.01
          and avg_over_time(dunlin:slo_errors:rate5m{slo="latency"}[1h]) * 3600 >= 10
        for: 2m
        labels:
          severity: critical
          slo: latency
          window: 1h
        annotations:
          summary: |-
            Too many deliveries take longer than 250 ms
          description: |-
            At this rate, the errors allowed for 30 days are used up within 3 days. First step: The panel "Runtime lag" shows whether one gateway is slow, or all.
          runbook: docs/operating/alerts.md#dunlinerrorbudgetburn
          dashboard: dunlin-overview
      - alert: DunlinErrorBudgetBurn
        expr: |-
          dunlin:slo_error_ratio:6h{slo="latency"} > 6 * 0.01
          and dunlin:slo_error_ratio:30m{slo="latency"} > 6 * 0.01
          and avg_over_time(dunlin:slo_errors:rate5m{slo="latency"}[6h]) * 21600 >= 10
        for: 15m
        labels:
          severity: critical
          slo: latency
          window: 6h
        annotations:
          summary: |-
            Too many deliveries take longer than 250 ms
          description: |-
            At this rate, the errors allowed for 30 days are used up within 5 days. First step: The panel "Runtime lag" shows whether one gateway is slow, or all.
          runbook: docs/operating/alerts.md#dunlinerrorbudgetburn
          dashboard: dunlin-overview
      - alert: DunlinErrorBudgetBurn
        expr: |-
          dunlin:slo_error_ratio:1d{slo="latency"} > 3 * 0.01
          and dunlin:slo_error_ratio:2h{slo="latency"} > 3 * 0.01
          and avg_over_time(dunlin:slo_errors:rate5m{slo="latency"}[1d]) * 86400 >= 10
        for: 1h
        labels:
          severity: warning
          slo: latency
          window: 1d
        annotations:
          summary: |-
            Too many deliveries take longer than 250 ms
          description: |-
            At this rate, the errors allowed for 30 days are used up within 10 days. First step: The panel "Runtime lag" shows whether one gateway is slow, or all.
          runbook: docs/operating/alerts.md#dunlinerrorbudgetburn
          dashboard: dunlin-overview
      - alert: DunlinErrorBudgetBurn
        expr: |-
          dunlin:slo_error_ratio:3d{slo="latency"} > 1 * 0.01
          and dunlin:slo_error_ratio:6h{slo="latency"} > 1 * 0.01
          and avg_over_time(dunlin:slo_errors:rate5m{slo="latency"}[3d]) * 259200 >= 10
        for: 3h
        labels:
          severity: warning
          slo: latency
          window: 3d
        annotations:
          summary: |-
            Too many deliveries take longer than 250 ms
          description: |-
            At this rate, the errors allowed for 30 days are used up within 30 days. First step: The panel "Runtime lag" shows whether one gateway is slow, or all.
          runbook: docs/operating/alerts.md#dunlinerrorbudgetburn
          dashboard: dunlin-overview
      - alert: DunlinErrorBudgetBurn
        expr: |-
          dunlin:slo_error_ratio:1h{slo="publish"} > 14.4 * 0.001
          and dunlin:slo_error_ratio:5m{slo="publish"} > 14.4 * 0.001
          and avg_over_time(dunlin:slo_errors:rate5m{slo="publish"}[1h]) * 3600 >= 10
        for: 2m
        labels:
          severity: critical
          slo: publish
          window: 1h
        annotations:
          summary: |-
            Too many publishes fail
          description: |-
            At this rate, the errors allowed for 30 days are used up within 3 days. First step: The gateway logs have the error codes. `dunlin inspect shards` shows shards that are not served.
          runbook: docs/operating/alerts.md#dunlinerrorbudgetburn
          dashboard: dunlin-overview
      - alert: DunlinErrorBudgetBurn
        expr: |-
          dunlin:slo_error_ratio:6h{slo="publish"} > 6 * 0.001
          and dunlin:slo_error_ratio:30m{slo="publish"} > 6 * 0.001
          and avg_over_time(dunlin:slo_errors:rate5m{slo="publish"}[6h]) * 21600 >= 10
        for: 15m
        labels:
          severity: critical
          slo: publish
          window: 6h
        annotations:
          summary: |-
            Too many publishes fail
          description: |-
            At this rate, the errors allowed for 30 days are used up within 5 days. First step: The gateway logs have the error codes. `dunlin inspect shards` shows shards that are not served.
          runbook: docs/operating/alerts.md#dunlinerrorbudgetburn
          dashboard: dunlin-overview
      - alert: DunlinErrorBudgetBurn
        expr: |-
          dunlin:slo_error_ratio:1d{slo="publish"} > 3 * 0.001
          and dunlin:slo_error_ratio:2h{slo="publish"} > 3 * 0.001
          and avg_over_time(dunlin:slo_errors:rate5m{slo="publish"}[1d]) * 86400 >= 10
        for: 1h
        labels:
          severity: warning
          slo: publish
          window: 1d
        annotations:
          summary: |-
            Too many publishes fail
          description: |-
            At this rate, the errors allowed for 30 days are used up within 10 days. First step: The gateway logs have the error codes. `dunlin inspect shards` shows shards that are not served.
          runbook: docs/operating/alerts.md#dunlinerrorbudgetburn
          dashboard: dunlin-overview
      - alert: DunlinErrorBudgetBurn
        expr: |-
          dunlin:slo_error_ratio:3d{slo="publish"} > 1 * 0.001
          and dunlin:slo_error_ratio:6h{slo="publish"} > 1 * 0.001
          and avg_over_time(dunlin:slo_errors:rate5m{slo="publish"}[3d]) * 259200 >= 10
        for: 3h
        labels:
          severity: warning
          slo: publish
          window: 3d
        annotations:
          summary: |-
            Too many publishes fail
          description: |-
            At this rate, the errors allowed for 30 days are used up within 30 days. First step: The gateway logs have the error codes. `dunlin inspect shards` shows shards that are not served.
          runbook: docs/operating/alerts.md#dunlinerrorbudgetburn
          dashboard: dunlin-overview
  - name: dunlin-kubernetes
    rules:
      - alert: DunlinGatewaysAtMaximum
        expr: |-
          kube_horizontalpodautoscaler_status_current_replicas{horizontalpodautoscaler=~".*dunlin.*"}
          >= on (namespace, horizontalpodautoscaler) kube_horizontalpodautoscaler_spec_max_replicas
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: |-
            The autoscaler has no gateways left to add
          description: |-
            More clients will fill the gateways that there are. First step: Raise the maximum of the autoscaler if the machines have room.
          runbook: docs/operating/alerts.md#dunlingatewaysatmaximum
          dashboard: dunlin-gateways
      - alert: DunlinVolumeFull
        expr: |-
          kubelet_volume_stats_available_bytes{persistentvolumeclaim=~"data-.*dunlin.*"}
          / kubelet_volume_stats_capacity_bytes{persistentvolumeclaim=~"data-.*dunlin.*"} < 0.15
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: |-
            The volume of a node is almost full
          description: |-
            A node that cannot write to {{ $labels.persistentvolumeclaim }} exits. First step: Find out what else is on the volume, or enlarge it.
          runbook: docs/operating/alerts.md#dunlinvolumefull
          dashboard: dunlin-nodes
      - alert: DunlinMemoryNearLimit
        expr: |-
          max by (namespace, pod) (container_memory_working_set_bytes{container=~"gateway|node", pod=~".*dunlin.*"})
          / max by (namespace, pod) (kube_pod_container_resource_limits{resource="memory", container=~"gateway|node"}) > 0.9
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: |-
            A pod is close to its memory limit
          description: |-
            Kubernetes kills {{ $labels.pod }} at the limit. A gateway then loses all its clients at once. First step: Raise the limit, or lower `connections_max` of a gateway or `memory_budget` of a node.
          runbook: docs/operating/alerts.md#dunlinmemorynearlimit
          dashboard: dunlin-gateways
