// Requests to the process that serves this page. Behind a load balancer, each may reach another one.

/** The address of the page, without the password that a URL can contain. A proxy may add a path. */
export const base = location.origin + location.pathname.replace(/\/$/, "");
/** One proxy can serve several clusters, and each has its own token. */
const TOKEN = `dunlin-token${base.slice(location.origin.length)}`;
/** Maximum time for a request, in milliseconds. */
const TIMEOUT_MS = 12_000;

/** The viewer and the process, from `/admin/whoami` and `/admin/status`. */
export const session = { name: "", scopes: [""], tokens: false, mode: "", cluster: "", version: "" };

/** Whether the process belongs to a cluster, and is no single server. */
export const isCluster = () => ["node", "gateway"].includes(session.mode);

/** Whether the page may act without a token. */
export const isOpen = () => session.mode === "dev" && !session.tokens;

/** An answer of Dunlin other than success. */
export class Refused extends Error {
  /** @param {{ error: string, cause?: string, plan?: Plan }} body */
  constructor(body) {
    super(body.error);
    this.needsToken = ["token", "scope"].includes(body.cause ?? "");
    this.lacksScope = body.cause === "scope";
    this.plan = body.plan;
  }
}

/** A proxy has answered instead of Dunlin, because its own session has ended. */
export class SignedOut extends Error {}

/** Keeps a token until the tab is closed. @param {string} token */
export const keepToken = (token) => sessionStorage.setItem(TOKEN, token);

/** Signs in without loading the page again. An unknown token changes nothing. @param {string} token */
export async function changeToken(token) {
  const earlier = sessionStorage.getItem(TOKEN) ?? "";
  keepToken(token);
  await openSession().catch((error) => {
    keepToken(earlier);
    throw error;
  });
}

export const hasToken = () => Boolean(sessionStorage.getItem(TOKEN));

/**
 * `Authorization` is left to proxies.
 * @param {string} path @param {RequestInit} options
 * @returns {Promise<Response>}
 */
export async function request(path, options) {
  const response = await fetch(base + path, {
    ...options,
    cache: "no-store",
    redirect: "manual",
    headers: { "x-dunlin-authorization": `Bearer ${sessionStorage.getItem(TOKEN) ?? ""}` },
  });
  if (response.ok) return response;
  const { status, type } = response;
  const body = await response.json().catch(() => null);
  if (typeof body?.error !== "string" || body.status !== status) {
    if (type === "opaqueredirect" || status === 401 || status === 403)
      throw new SignedOut("the proxy in front of Dunlin refuses the request. Load this page again to sign in there");
    throw new Error(`the proxy answers with the status ${status}`);
  }
  throw new Refused(body);
}

/** GET, or POST if there is a body. @param {string} path @param {object} [body] */
export async function json(path, body) {
  const signal = AbortSignal.timeout(TIMEOUT_MS);
  return (await request(path, body ? { signal, method: "POST", body: JSON.stringify(body) } : { signal })).json();
}

export async function openSession() {
  const [viewer, status] = await Promise.all([json("/admin/whoami"), json("/admin/status")]);
  Object.assign(session, viewer, {
    mode: status.mode,
    cluster: status.cluster_name ?? "Dunlin",
    version: status.version,
  });
}

/** The pause between requests that reach all gateways. */
export const SELDOM_MS = 3_000;
/** The pause for an answer that must stand still while it is read. */
export const ONCE = Infinity;

/** The requests of the open screen. @type {Map<string, { at?: number, waits?: boolean, value?: any, error?: string }>} */
const opened = new Map();
addEventListener("hashchange", () => opened.clear());

export const redraw = () => dispatchEvent(new Event("details"));

export function renewDetails() {
  opened.clear();
  redraw();
}

/**
 * The details of the thing that is open. They are requested at most once for each state, and their
 * arrival is the event `details`.
 * @param {State} state @param {string} path
 */
export function details(state, path, pauseMs = 1) {
  const asked = opened.get(path) ?? {};
  opened.set(path, asked);
  if (!asked.waits && (asked.at === undefined || Math.abs(state.at - asked.at) >= pauseMs)) {
    Object.assign(asked, { at: state.at, waits: true });
    void json(path)
      .then(
        (value) => ({ value, error: undefined }),
        (error) => ({ error: error.message }),
      )
      .then((result) => {
        Object.assign(asked, result, { waits: false });
        redraw();
      });
  }
  return asked;
}
