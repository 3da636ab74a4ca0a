// Requests to the process that serves this page.

const TOKEN = "dunlin-token";
/** Maximum time for a request, in milliseconds. */
const PATIENCE_MS = 12_000;

/** The viewer and the process, from `/admin/whoami` and `/admin/status`. */
export const session = { name: "", scopes: [""], tokens: false, mode: "", cluster: "", version: "" };

/** An answer other than success. */
export class Refused extends Error {
  /** @param {number} status @param {{ error?: string, plan?: Plan } | null} body */
  constructor(status, body) {
    super(body?.error ?? `status ${status}`);
    this.needsToken = status === 401 || status === 403;
    this.status = status;
    this.plan = body?.plan;
  }
}

/** Keeps a token until the tab is closed. @param {string} token */
export const keepToken = (token) => sessionStorage.setItem(TOKEN, token);
export const hasToken = () => Boolean(sessionStorage.getItem(TOKEN));

/** @param {string} path @param {RequestInit} options */
export async function request(path, options) {
  const token = sessionStorage.getItem(TOKEN);
  const response = await fetch(path, {
    ...options,
    cache: "no-store",
    headers: token ? { authorization: `Bearer ${token}` } : {},
  });
  if (response.ok) return response;
  throw new Refused(response.status, await response.json().catch(() => null));
}

/** GET, or POST if there is a body. @param {string} path @param {object} [body] */
export async function json(path, body) {
  const signal = AbortSignal.timeout(PATIENCE_MS);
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

/** @type {{ path: string, at?: number, waits?: boolean, value?: any, error?: string }} */
let opened = { path: "" };

/**
 * The details of the thing that is open. They are requested once for each state, and their arrival
 * is the event `details`.
 * @param {State} state @param {string} path
 */
export function details(state, path) {
  if (opened.path !== path) opened = { path };
  const asked = opened;
  if (asked.at !== state.at && !asked.waits) {
    Object.assign(asked, { at: state.at, waits: true });
    void json(path)
      .then(
        (value) => ({ value, error: undefined }),
        (error) => ({ error: error.message }),
      )
      .then((result) => {
        Object.assign(asked, result, { waits: false });
        dispatchEvent(new Event("details"));
      });
  }
  return asked;
}
