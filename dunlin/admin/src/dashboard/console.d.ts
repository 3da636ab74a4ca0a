// What the admin address sends about clients, channels and apps.

type Query = Record<string, string>;
/** The reply to a request, once it has arrived. */
type Asked<T> = { value?: T; error?: string };

interface Unanswered {
  name: string;
  why: string;
}
interface Subscription {
  name: string;
  state: string;
  can_resume: boolean;
  is_filtered: boolean;
  from: string | null;
  queued: string | null;
  written: string | null;
}
interface Connection {
  id: string;
  gateway: string;
  app: string;
  protocol: string;
  transport: string;
  library: string | null;
  address: string | null;
  users: string[];
  opened_at: number;
  age_ms: number;
  queued_bytes: number;
  queue_bytes_max: number;
  is_lagging: boolean;
  can_resume: boolean;
  channels: Subscription[];
  channels_left_out: number;
}
interface RecordedEvent {
  at: number;
  process: string;
  kind: string;
  app: string | null;
  connection: string | null;
  users: string[];
  address: string | null;
  channel: string | null;
  position: string | null;
  operation: string | null;
  reason: string | null;
  message: string | null;
  event: string | null;
  data: string | null;
  count: number | null;
  channels: Subscription[];
  channels_left_out: number;
}

/** `/admin/inspect/user`, `…/connection`, `…/clients` and `…/lagging`. */
interface ClientList {
  connections: Connection[];
  events: RecordedEvent[];
  left_out: number;
  unanswered: Unanswered[];
  restrictions?: Restrictions;
}

/** What is in force for a user of a revocable app, in seconds since 1970. */
interface Restrictions {
  members_can_return?: boolean;
  issued_before: number | null;
  blocked_until: number | null;
}

/** `/admin/inspect/errors`. */
interface ErrorList {
  groups: ErrorGroup[];
  left_out: number;
}
interface ErrorGroup {
  app: string | null;
  kind: string;
  operation: string | null;
  reason: string;
  count: number;
  first_at: number;
  last_at: number;
  examples: RecordedEvent[];
}

/** `/admin/trace`. */
interface TracePage {
  events: RecordedEvent[];
  cursor: string;
  left_out: number;
  notes: string[];
  ends_in_s: number;
  ended: boolean;
  unanswered: Unanswered[];
}

/** `/admin/explain`. */
interface Explanation {
  verdict: string;
  sentence: string;
  publication: { position: string; at: number | null; event: string | null } | null;
  connections: Connection[];
  events: RecordedEvent[];
  next?: string;
  unidentified?: string | null;
  notes?: string[];
  similar?: string[];
  others?: RecordedEvent[];
}

/** `/admin/inspect/subscribers`. */
interface Subscribers {
  subscribers: number;
  gateways: Record<string, number | undefined>;
  split: string;
  connections: Connection[];
  rules: { name: string; text: string; source: string }[];
  unanswered: Unanswered[];
}

/** `/admin/channels`. */
interface ChannelPage {
  channels: { name: string; users: number; subscribers: number | null }[];
  next: string | null;
  complete: boolean;
}

/** `/admin/channel/members`. */
interface MemberPage {
  members: { user: string; connection: string | null; info: string | null }[];
  count: number;
  next: string | null;
  complete: boolean;
}

/** `/admin/channel/history`. */
interface HistoryPage {
  messages: StoredMessage[];
  searched: number;
  next: string | null;
  gap: string | null;
}
interface StoredMessage {
  position: string;
  at: number;
  event: string;
  bytes: number;
  data: string | null;
  is_base64: boolean;
  user: string | null;
  tags: Record<string, string> | null;
}

/** `/admin/apps/usage`. */
interface AppPage {
  apps: AppUsage[];
  next: string | null;
}
interface AppUsage {
  id: string;
  key: string;
  source: string;
  enabled: boolean;
  two_secrets: boolean;
  webhooks: number;
  limits: Record<string, number | string>;
  gateways: number;
  differs: boolean;
  connections: number;
  connections_at_fullest: number;
  last_minute: { connects: number; subscribes: number; publishes: number };
  errors: Requests[];
  access?: AppAccess;
}
interface AppAccess {
  port: number;
  tls: boolean;
  protocols: string[];
  origins: string[];
  issuers: string[];
  namespaces: string[];
  centrifuge_namespaces: string[];
}
