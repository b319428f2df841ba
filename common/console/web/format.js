// Formats values as text. An unknown value becomes a dash.

const UNKNOWN = "–";
const DEFAULT_ACCOUNT = "000000000000";

export function count(value) {
  return value == null ? UNKNOWN : Math.round(value).toLocaleString("en-US");
}

export function plural(value, noun, nouns = `${noun}s`) {
  return `${count(value)} ${value === 1 ? noun : nouns}`;
}

export function rate(value) {
  if (value == null) return UNKNOWN;
  return value >= 0.05 && value < 9.95 ? value.toFixed(1) : count(value);
}

export function bytes(value) {
  if (value == null) return UNKNOWN;
  const units = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];
  const power = Math.min(Math.floor(Math.log2(Math.max(value, 1)) / 10), units.length - 1);
  const scaled = value / 1024 ** power;
  return `${power > 0 && scaled < 10 ? scaled.toFixed(1) : count(scaled)} ${units[power]}`;
}

export function duration(ms) {
  if (ms == null) return UNKNOWN;
  const units = [[172_800_000, 86_400_000, "days"], [7_200_000, 3_600_000, "h"], [120_000, 60_000, "min"]];
  const [, size, name] = units.find(([from]) => ms >= from) ?? (ms >= 1000 ? [0, 1000, "s"] : [0, 1, "ms"]);
  const scaled = ms / size;
  return `${scaled < 10 ? Number(scaled.toPrecision(2)) : count(scaled)} ${name}`;
}

export function ago(timeMs) {
  const seconds = Math.round((Date.now() - timeMs) / 1000);
  return seconds < 2 ? "just now" : `${duration(seconds * 1000)} ago`;
}

export function clock(timeMs, hasSeconds = true) {
  return new Date(timeMs).toTimeString().slice(0, hasSeconds ? 8 : 5);
}

export function dateTime(timeMs) {
  if (!timeMs) return UNKNOWN;
  const day = new Date(timeMs).toLocaleDateString("en-US", { dateStyle: "medium" });
  return `${day}, ${clock(timeMs)}`;
}

/** Names the owner of a table. A dev node has an account for each access key and region. */
export function owner(account) {
  const [, key, region] = account.split("/");
  if (key != null) return `key ${key}, ${region}`;
  return account === DEFAULT_ACCOUNT ? "" : `account ${account}`;
}

export function keyspace({ table, index }) {
  return index ? `${table} / ${index}` : table;
}

/** Shortens a key in DynamoDB JSON to its values, and a hash to its first digits. */
export function key(text) {
  if (/^[0-9a-f]+$/.test(text)) return `hash ${text.slice(0, 8)}`;
  try {
    return Object.values(JSON.parse(text)).map((value) => Object.values(value)[0]).join(" · ");
  } catch {
    // The server cuts long keys.
    return text;
  }
}
