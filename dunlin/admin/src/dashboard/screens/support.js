// The support bundle. A plain link could not carry the token, so the page fetches the archive.

import { facts, foreign, h, title } from "../dom.js";
import { amount, size } from "../format.js";
import { redraw, request, session } from "../server.js";

const FILE = "dunlin-support.tar.gz";
/** Maximum time to fetch the archive, and to save it. */
const TIMEOUT_MS = 60_000;

/** @type {{ isWaiting?: boolean, bytes?: number, missing?: number, error?: string }} */
let latest = {};

async function save() {
  const response = await request("/admin/support-bundle", { signal: AbortSignal.timeout(TIMEOUT_MS) });
  const archive = await response.blob();
  const href = URL.createObjectURL(archive);
  /** @type {HTMLElement} */ (h("a", { href, download: FILE })).click();
  setTimeout(() => URL.revokeObjectURL(href), TIMEOUT_MS);
  return { bytes: archive.size, missing: Number(response.headers.get("x-dunlin-unanswered")) };
}

async function download() {
  if (latest.isWaiting) return;
  latest = { isWaiting: true };
  redraw();
  latest = await save().catch((error) => ({ error: error.message }));
  redraw();
}

/** @type {View} */
export const support = () => [
  title("Support bundle"),
  h("p", {}, "One archive to attach to a bug report."),
  facts([
    [
      "Covers",
      session.mode === "gateway" ? "Only this gateway. The dashboard of a node covers all processes." : "All processes",
    ],
    [
      "Contains",
      "Status, events, conditions, versions, metrics and configuration, with the names and addresses of your processes",
    ],
    ["Leaves out", "Secrets, and the content of publications"],
    ["In a terminal", "dunlin support-bundle"],
  ]),
  h("p", {}, h("button.main", { onclick: download }, "Download")),
  h(
    "p",
    { role: "status" },
    latest.isWaiting && "Asking the processes…",
    latest.error && h("span.bad", {}, foreign(latest.error)),
    latest.bytes && `Downloaded ${FILE}, ${size(latest.bytes)}. `,
    latest.missing
      ? h(
          "span.wait",
          {},
          `${amount(latest.missing, "process", "processes")} did not answer; manifest.json has the names.`,
        )
      : null,
  ),
];
