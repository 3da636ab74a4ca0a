// What the admin address sends; the source is dunlin/admin/core. A missing member is null in Rust.

interface Answer {
  question: string;
  state: "good" | "wait" | "bad" | "unknown";
  ask: string;
  say: string;
  why: string;
}
interface Problem {
  name: string;
  impact: string;
  summary: string;
  step: string;
  lasted_s: number;
  headline: string;
  lines: string[];
}
interface Requests {
  app: string | null;
  operation: string;
  verdict: string;
  reason: string;
  count: number;
}
interface Process {
  version: string;
  admin: string;
  cpu_percent: number;
  memory_mb: number;
}
interface ProcessRow {
  note: string;
  age_s?: number;
  process?: Process;
}
interface NodeRow extends ProcessRow {
  responds: boolean;
  can_own: boolean;
  role: string;
  zone: string;
  address: string;
  version: string;
  shards: number;
  published_per_s?: number;
  standby_us?: number;
  memory?: { budget_bytes: number; used_bytes: Record<string, number | undefined>; pinned_bytes: number };
}
interface GatewayRow extends ProcessRow {
  clients: number;
  clients_max?: number;
  failed?: number;
  refused?: number;
  requests: Requests[];
  delivered_per_s?: number;
  delay_us?: number;
  waiting_bytes?: number;
  last_hour?: { slow_clients: number; limited: number; late_resumes: number; gaps_reset: number; gaps_expired: number };
}
interface ChannelName {
  app: string;
  channel: string;
  is_hidden: boolean;
}
interface Fanout extends ChannelName {
  at: number;
  recipients: number;
  lasted_us: number;
  is_lower_bound: boolean;
}
interface ShardFanout {
  publications_per_s: number;
  deliveries_per_s: number;
  recipients_per_publication: number | null;
}
interface ShardRow extends ShardFanout {
  shard: number;
  node: string;
  busiest: ChannelName | null;
}
interface ChannelRow extends ChannelName {
  rank: number;
  gateways?: number;
  deliveries_per_s?: number;
  reach?: number;
  is_lower_bound: boolean;
  node: string;
  published_per_s: number;
  subscribers?: number;
  delay_us?: number;
  is_slow: boolean;
  why: string;
}
interface Incident {
  id: string;
  at: number;
  kind: string;
  text: string;
  more: string;
  steps: { after_ms: number; text: string }[];
  served_after_ms: number | null;
  protected_after_ms: number | null;
}
interface Figure {
  now?: number;
  trend: number[];
}

/** `/admin/watch`. */
interface State {
  at: number;
  seen_by: string;
  findings: { headline: string; answers: Answer[]; conditions: Problem[] };
  nodes: Record<string, NodeRow>;
  gateways: Record<string, GatewayRow>;
  shards: {
    version: number;
    nodes: string[];
    owners: (number | null)[];
    standbys: (number | null)[];
    loads: string;
    moves: Record<number, string>;
    pins: Record<number, string>;
  };
  hot: Record<string, ChannelRow>;
  hot_notes: string[];
  largest: Fanout[];
  top_shards: ShardRow[];
  delivered_per_s: Figure;
  events: Incident[];
  apps: string[];
  published_per_s: Figure;
  one_copy: Figure;
  clients: Figure;
  missed: Figure;
  delay_us: Figure;
}

/** `/admin/inspect/channel`. */
interface ChannelState {
  shard: number;
  owner: { id: string };
  state: { offset: number; kept: number; ack: string; followers: { gateway: { id: string } }[] } | null;
}

/** `/admin/channel`. */
interface ChannelDetails {
  channel: ChannelState;
  findings: {
    say: string;
    why: string;
    is_slow: boolean;
    is_hot?: boolean;
    path: { name: string; mean_us: number }[];
    gateways: Record<string, { subscribers: number | null; delay_us: number | null } | undefined>;
    slowest_us: number[];
    median_us: number[];
  };
  latest: Publication[] | null;
  members?: { users: number; ids: string[] | null; connections: Record<string, number>; counted: number } | null;
}
interface Publication {
  offset: number;
  at: number | null;
  event: string;
  bytes: number;
  data: string | null;
  change?: "joined" | "left" | "branched" | null;
  user?: string | null;
}

/** `/admin/inspect/shard`. */
interface ShardDetails {
  owner: { id: string };
  state: string;
  waits_for: string | null;
  waits_ms: number;
  channels: number;
  node_lease_ms: number | null;
  moves_to: string | null;
  standbys: { node: { id: string }; state: string; lag_records: number; lease_ms: number }[];
  fanout?: ShardFanout | null;
  busiest?: (ChannelName & {
    publications_per_s: number;
    subscribers: number | null;
    deliveries_per_s: number | null;
    is_lower_bound: boolean;
  })[];
}

interface Plan {
  says: string[];
  blocked: string | null;
  expect: string;
}

/** A screen: what to show for a state and the parts of the address after the screen's name. */
type View = (state: State, path: string[]) => unknown[];
