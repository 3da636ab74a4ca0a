// How the listed differences show in a comparison. Each excuse has the name that the list gives its difference.

import { NAMESPACES } from "./sequence.mjs";

const has = (value, pattern) => pattern.test(JSON.stringify(value).toLowerCase());
/** The channels that a text names, and the options of one. */
const channelsIn = (text) => text.match(/[$\w]*:?s\d+x/g) ?? [];
const NONE = {};
const options = (channel) => NAMESPACES[channel.replace("$", "").split(":")[0]] ?? NONE;
const channelOf = ({ step, place }) => channelsIn(place?.path ?? "")[0] ?? channelsIn(JSON.stringify(step.command ?? step.body))[0] ?? "";

/** Whether a server has not performed the step. */
function refuses({ outcome, clients }, step) {
  const first = outcome?.replies?.[0] ?? outcome;
  return Boolean(first?.error || first?.status || (step.command && clients[step.client].closed));
}

const hasHoles = ({ step, earlier }) => has([...earlier, step], /skip_history|history_remove|"method":7/);

const errorOf = ({ outcome }) => (outcome?.replies?.[0] ?? outcome)?.error?.code;
const isRefresh = (step) => has(step?.command ?? {}, /^\{"(sub_)?refresh"/);
const isFlaw = ({ flaw }, path) => path.test(flaw?.path ?? "");

/** Differences in one place, after which both servers have the same state. */
export const HARMLESS = {
  messages: ({ place: { path, ours, theirs } }) => path.endsWith(".error.message") && ours?.startsWith(`${theirs}: `),
  fields: ({ place: { path, ours, theirs } }) =>
    (/\.(pub|publications\.\d+)\.epoch$/.test(path) && !ours) || (/\.(uptime|publications\.\d+\.version)$/.test(path) && !theirs) || (/\.(meta|conn_info|chan_info)$/.test(path) && ours === undefined && [null, "null"].includes(theirs)) || (path === ".outcome.replies" && ours?.length === 0 && !theirs),
  info: ({ place: { path, ours } }) => /\.nodes\.0\.(metrics|process)$/.test(path) && !ours,
  offsets: (facts) =>
    (hasHoles(facts) && /\.offset$|\.(result|publish)\.epoch$/.test(facts.place.path)) || (options(channelOf(facts)).force_recovery_mode && /^\.outcome\.(subscribe|connect\.subs\.[^.]*)\.offset$/.test(facts.place.path)),
  // Centrifugo replaces a subscription that exists, which changes the joins. A join that is only late has no excuse.
  orders: ({ place, step, earlier, isOverdue }) =>
    (place.path.endsWith(".chan_info") && [...earlier, step].some(({ method }) => method === "subscribe")) ||
    (isOverdue && step.method === "subscribe" && !(place.ours && place.theirs) && [place.ours ?? place.theirs].flat().every((push) => push?.join?.info)),
  refresh: ({ place, earlier }) => /\.(chan|conn)_info$/.test(place.path) && !place.theirs && earlier.some(isRefresh),
  no_history: (facts) => !options(channelOf(facts)).history_size && /\.(recoverable|positioned|epoch|recovered)$/.test(facts.place.path) && !facts.place.ours,
};

/** Differences that end a sequence, because its later steps would differ too. */
export const FINAL = {
  anonymous_orders: ({ ours }) => has(ours.outcome ?? {}, /name a user/),
  malformed: ({ step, ours, theirs, places }) =>
    (refuses(ours, step) && refuses(theirs, step) && (step.flaw || errorOf(theirs) === 100 || (step.command?.connect && has(step, /:1000000\b/)))) ||
    (isFlaw(step, /expire_at$/) && (step.flaw.value === -1 || errorOf(theirs) === 100)) ||
    (step.flaw && refuses(theirs, step) && (Array.isArray(step.flaw.value) || isFlaw(step, /^params$/))) ||
    (step.flaw && step.method === "broadcast" && errorOf(ours) === 107 && !has(theirs.outcome, /"responses":.*"result"/) && places.length === 2),
  protected: (facts) => (channelOf(facts).startsWith("$") || has(facts.step, /x#/)) && errorOf(facts.ours) === 103,
  offsets: (facts) => hasHoles(facts) && has(facts.step, /"offset"|"recover"/),
  versions: (facts) => has(facts.step.body ?? {}, /"version"/) && facts.earlier.some((step) => has(step.body ?? {}, /"version"/)),
  readers: (facts) => options(channelOf(facts)).allow_history_for_subscriber && has(facts.step.command ?? {}, /"(recoverable|positioned)":true/) && facts.ours.outcome?.subscribe?.positioned,
  wishes: ({ step, theirs }) => Object.keys(step.command?.connect?.subs ?? {}).some((name) => name.includes(":") && options(name) === NONE) && refuses(theirs, step),
  refresh: ({ step, earlier, ours, theirs }) =>
    (isRefresh(step) && (!theirs.outcome || errorOf(ours) === 109 || (step.flaw && refuses(ours, step) && has(step, /:1000000\b/)))) || [step, earlier.at(-1)].some((one) => isRefresh(one) && ours.clients[one.client].closed === 3010),
  orders: (facts) =>
    has(facts.ours.outcome ?? {}, /3000 to 4999/) || (facts.step.method === "unsubscribe" && isFlaw(facts.step, /channel$/)) || (facts.step.method === "subscribe" && has(facts.step, /recover_since/)),
};
