// Numbers and times as text. A value that is not known is a dash.

const whole = new Intl.NumberFormat("en", { maximumFractionDigits: 0 });
const tenths = new Intl.NumberFormat("en", { maximumFractionDigits: 1 });

/** @param {(value: number) => string} format @returns {(value?: number | null) => string} */
const optional = (format) => (value) => (value === null || value === undefined ? "–" : format(value));

export const count = optional((value) => (value < 10 ? tenths : whole).format(value));
export const percent = optional((value) => `${value}%`);

/** @param {number} number @param {string} noun */
export const amount = (number, noun, plural = `${noun}s`) => `${count(number)} ${number === 1 ? noun : plural}`;

/** @param {string} code such as `bad_signature` */
export const words = (code) => code.replaceAll("_", " ");

export const delay = optional((micros) => {
  if (micros < 10_000) return `${(micros / 1e3).toFixed(1)} ms`;
  return micros < 1e6 ? `${Math.floor(micros / 1e3)} ms` : `${tenths.format(micros / 1e6)} s`;
});

export const size = optional((bytes) => {
  if (bytes < 1_024) return `${bytes} B`;
  return bytes < 1_048_576 ? `${tenths.format(bytes / 1_024)} KiB` : `${tenths.format(bytes / 1_048_576)} MiB`;
});

export const megabytes = optional((value) => size(value * 1_048_576));

/** A time of seconds, in one unit. @param {number} seconds */
export function length(seconds) {
  if (seconds < 120) return `${seconds} s`;
  return seconds < 7_200 ? `${Math.floor(seconds / 60)} min` : `${whole.format(Math.floor(seconds / 3_600))} h`;
}

/** The time of day, with the date of an earlier day. @param {number} at */
export function time(at) {
  const date = new Date(at);
  const clock = date.toLocaleTimeString("en-GB");
  return new Date().toDateString() === date.toDateString()
    ? clock
    : `${date.toLocaleDateString("en-CA")} ${clock.slice(0, 5)}`;
}

/** The time of day with milliseconds. @param {number} at */
export const instant = (at) =>
  time(at).replace(/:\d\d:\d\d$/, (end) => `${end}.${String(at % 1_000).padStart(3, "0")}`);

/** A part of a whole, from 0 to 1. */
export const share = optional((part) => (part > 0 && part < 0.01 ? "<1%" : `${Math.round(100 * part)}%`));

/** A number, marked if there may be more. @param {number | null | undefined} value @param {boolean} isLowerBound */
export const atLeast = (value, isLowerBound) => count(value) + (isLowerBound && typeof value === "number" ? "+" : "");

/** Rows with their names; n2 comes before n10. @template T @param {Record<string, T>} rows */
export const named = (rows) =>
  Object.entries(rows)
    .map(([name, row]) => ({ name, ...row }))
    .sort((a, b) => a.name.localeCompare(b.name, "en", { numeric: true }));
