// Items in DynamoDB JSON. Numbers stay strings, so that no digit is lost. An attribute may have any
// name, such as `__proto__`, so items are read with `attribute` and built with `fromEntries`.

import { dynamo } from "./api.js";

export const TYPES = [
  ["S", "String"], ["N", "Number"], ["B", "Binary"], ["BOOL", "Boolean"], ["NULL", "Null"],
  ["L", "List"], ["M", "Map"], ["SS", "String set"], ["NS", "Number set"], ["BS", "Binary set"],
];
/** The number of values that are checked one by one after an error. */
const PROBES_MAX = 30;

export function attribute(item, name) {
  return item && Object.hasOwn(item, name) ? item[name] : undefined;
}

export function pick(item, names) {
  return Object.fromEntries(names.map((name) => [name, attribute(item, name)]));
}

export function isSame(one, other) {
  return JSON.stringify(one) === JSON.stringify(other);
}

export function typeOf(value) {
  return Object.keys(value)[0];
}

export function typeName(type) {
  return TYPES.find(([code]) => code === type)?.[1] ?? type;
}

/**
 * Parses DynamoDB JSON. Throws an error where JavaScript would lose data: for a bare number, which
 * it rounds, and for a repeated name, of which it keeps one value.
 */
export function parseExact(text) {
  let members = 0;
  const parsed = JSON.parse(text, (_, value) => {
    if (typeof value === "number") throw new Error('Write numbers as strings, such as {"N": "12.5"}.');
    if (value && typeof value === "object" && !Array.isArray(value)) members += Object.keys(value).length;
    return value;
  });
  const colons = text.replace(/\\./g, "").replace(/"[^"]*"/g, "").split(":").length - 1;
  if (colons > members) throw new Error("A name occurs twice in the same object.");
  return parsed;
}

/** Returns the message for a failed write. It says so if the write may have happened. */
export function writeMessage({ status, message }) {
  const isUnknown = (status === 0 || status >= 500) && !message.includes("may have taken effect");
  return isUnknown ? `${message.replace(/\.$/, "")}. The write may have taken effect.` : message;
}

/** Formats JSON with one line for each member of the outermost value. */
export function formatMembers(value) {
  const isList = Array.isArray(value);
  const member = ([name, it]) => `  ${isList ? "" : `${JSON.stringify(name)}: `}${JSON.stringify(it)}`;
  const lines = Object.entries(value).map(member).join(",\n");
  const [open, close] = isList ? "[]" : "{}";
  return lines ? `${open}\n${lines}\n${close}` : open + close;
}

/** Returns a short text for a value. It is for display only. */
export function preview(value, isNested = false) {
  const [type, content] = Object.entries(value)[0];
  const first = (list, show) => list.slice(0, 20).map(show).join(", ") + (list.length > 20 ? ", …" : "");
  switch (type) {
    case "S":
      return isNested || content === "" ? JSON.stringify(content.slice(0, 200)) : content.slice(0, 200);
    case "NULL":
      return "null";
    case "L":
      return `[${first(content, (it) => preview(it, true))}]`;
    case "M":
      return `{${first(Object.entries(content), ([name, it]) => `${name}: ${preview(it, true)}`)}}`;
    case "SS":
    case "NS":
    case "BS":
      return `<<${first(content, (it) => preview({ [type[0]]: it }, true))}>>`;
    default:
      return String(content).slice(0, 200);
  }
}

/** Collects the names and the values of expressions. */
export class Placeholders {
  names = new Map();
  values = [];

  name(name) {
    if (!this.names.has(name)) this.names.set(name, `#${this.names.size}`);
    return this.names.get(name);
  }

  value(value) {
    return `:${this.values.push(value) - 1}`;
  }

  /** Returns the members of the request. The API rejects empty ones. */
  members() {
    const unlessEmpty = (pairs) => (pairs.length ? Object.fromEntries(pairs) : undefined);
    return {
      ExpressionAttributeNames: unlessEmpty([...this.names].map(([name, short]) => [short, name])),
      ExpressionAttributeValues: unlessEmpty(this.values.map((value, at) => [`:${at}`, value])),
    };
  }
}

/** Returns the names of the attributes that differ between two items. */
export function changedNames(before, after) {
  const names = new Set([...Object.keys(before), ...Object.keys(after)]);
  return [...names].filter((name) => !isSame(attribute(before, name), attribute(after, name)));
}

/**
 * Returns the input of an `UpdateItem` that changes only the edited attributes. With an `expected`
 * item, it requires that the item exists, and that those attributes have the expected values.
 */
export function updateInput(before, after, keyNames, expected) {
  const placeholders = new Placeholders();
  const [sets, removals] = [[], []];
  const conditions = expected ? [`attribute_exists(${placeholders.name(keyNames[0])})`] : [];
  for (const name of changedNames(before, after)) {
    const [short, old, value] = [placeholders.name(name), attribute(expected, name), attribute(after, name)];
    if (value) sets.push(`${short}=${placeholders.value(value)}`);
    else removals.push(short);
    if (!expected) continue;
    conditions.push(old ? `${short}=${placeholders.value(old)}` : `attribute_not_exists(${short})`);
  }
  const clause = (word, parts) => (parts.length ? `${word} ${parts.join(",")} ` : "");
  return {
    Key: pick(before, keyNames),
    UpdateExpression: clause("SET", sets) + clause("REMOVE", removals),
    ConditionExpression: conditions.join(" AND ") || undefined,
    ReturnValuesOnConditionCheckFailure: expected ? "ALL_OLD" : undefined,
    ReturnValues: "ALL_NEW",
    ...placeholders.members(),
  };
}

export function isInvalidInput(error) {
  return ["ValidationException", "SerializationException"].includes(error.type);
}

/**
 * Finds the values that the API rejects. Its errors often name no attribute, so each value is sent
 * alone in a read. `fields` is a list of `[id, value]`. Returns a map from ID to message.
 */
export async function rejectedValues(account, table, fields) {
  const probe = async ([id, value]) => {
    const filter = { FilterExpression: "a = :v", ExpressionAttributeValues: { ":v": value } };
    try {
      await dynamo(account, "Scan", { TableName: table, Limit: 1, Select: "COUNT", ...filter });
      return [];
    } catch (error) {
      const wrapper = /^.*ExpressionAttributeValues contains invalid value: | for key :v$/g;
      return isInvalidInput(error) ? [[id, error.message.replace(wrapper, "")]] : [];
    }
  };
  return new Map((await Promise.all(fields.slice(0, PROBES_MAX).map(probe))).flat());
}
