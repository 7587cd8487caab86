// Numbers, sizes and times as a French reader writes them. What is not a number is unknown.

export const UNKNOWN = "inconnu";

const known = (write) => (value) => (Number.isFinite(value) ? write(value) : UNKNOWN);

const whole = new Intl.NumberFormat("fr", { maximumFractionDigits: 0 });
const hour = new Intl.DateTimeFormat("fr", { timeStyle: "medium" });
const minute = new Intl.DateTimeFormat("fr", { dateStyle: "medium", timeStyle: "short" });
const date = new Intl.DateTimeFormat("fr", { dateStyle: "medium" });
const relative = new Intl.RelativeTimeFormat("fr", { style: "short" });
const list = new Intl.ListFormat("fr");

const SIZES = ["byte", "kilobyte", "megabyte", "gigabyte", "terabyte"];
// Up to how many seconds each unit is used, and how many it is worth.
const SPANS = [[90, 1, "second"], [5400, 60, "minute"], [129600, 3600, "hour"], [Infinity, 86400, "day"]];

export const count = known((value) => whole.format(value));
export const clock = known((seconds) => hour.format(seconds * 1000));
export const moment = known((seconds) => minute.format(seconds * 1000));
export const day = known((seconds) => date.format(seconds * 1000));

export const bytes = known((value) => {
  const power = Math.min(SIZES.length - 1, Math.floor(Math.log10(Math.max(1, value)) / 3));
  const size = new Intl.NumberFormat("fr", { style: "unit", unit: SIZES[power], maximumFractionDigits: 1 });
  return size.format(value / 1000 ** power);
});

// From a number of seconds: « dans 41 j », or « il y a 3 h » when it is negative.
export const span = known((seconds) => {
  const [, size, unit] = SPANS.find(([limit]) => Math.abs(seconds) < limit);
  return relative.format(Math.round(seconds / size), unit);
});

// Uses non-breaking spaces next to French punctuation marks.
export const unbroken = (text = "") => text.replace(/ (?=[:;!?»])|(?<=«) /g, "\u00a0");

export const names = (all) => list.format(all);
export const plural = (number, one, many = `${one}s`) => (number >= 2 ? many : one);
