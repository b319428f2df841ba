// Scans and queries. The URL holds the form as it was last run, and the start of the page.

import { useEffect, useRef, useState } from "../vendor/hooks.mjs";
import { dynamo, useLoad } from "../api.js";
import * as format from "../format.js";
import { Placeholders, attribute, isInvalidInput, parseExact, pick, preview, rejectedValues, typeName, typeOf } from "../item.js";
import { href } from "../router.js";
import { Card, Choice, Empty, Icon, Input, Loading, Notice, Select, Table, html } from "../ui.js";

export const PAGE_ITEMS = 50;
/** A filter can match nothing in a large table, so a search pauses after this many requests. */
export const REQUESTS_MAX = 10;
const COLUMNS_MAX = 30;
const COMPARISONS = ["=", "<", "<=", ">", ">=", "between", "begins with"];
const FILTERS = [...COMPARISONS, "<>", "contains", "exists", "does not exist"];
const FILTER_TYPES = ["S", "N", "B", "BOOL"].map((type) => [type, typeName(type)]);

/** By account and table, the URL of the list that was last shown. The editor leads back to it. */
export const lastLists = new Map();
/** By search and start key, the `{previous, number}` of each page that this tab has moved to. */
const pages = new Map();

/** Shows items with a column for each attribute. `link(item)` returns the URL of its editor. */
export function ItemTable({ items, keyNames, link, empty }) {
  const others = [...new Set(items.flatMap(Object.keys))].filter((name) => !keyNames.includes(name)).sort();
  const names = [...keyNames, ...others];
  const column = (name, at) => ({
    title: html`<span class="clip ${at < keyNames.length && "key"}">${name}</span>`,
    cell: (item) => {
      const value = attribute(item, name);
      if (!value) return null;
      const text = html`<span class="clip value ${typeOf(value)}" title=${typeName(typeOf(value))}>${preview(value)}</span>`;
      return at === 0 && link ? html`<a href=${link(item)}>${text}</a>` : text;
    },
  });
  return html`<div class="items"><${Table} columns=${names.slice(0, COLUMNS_MAX).map(column)} rows=${items} empty=${empty} /></div>
    ${names.length > COLUMNS_MAX && html`<footer>${format.plural(names.length - COLUMNS_MAX, "more attribute")} not shown.</footer>`}`;
}

/** A condition is `{name, type, operator, value, upper}`. */
function operands({ type, operator, value, upper }) {
  if (operator === "exists" || operator === "does not exist") return [];
  const typed = (text) => ({ [type]: type === "BOOL" ? text === "true" : type === "S" ? text : text.trim() });
  return (operator === "between" ? [value, upper] : [value]).map(typed);
}

/** Splits a path such as `a.b[0]."c.d"` into names and list indexes. Other text is one name. */
function steps(path) {
  const found = [...path.matchAll(/(?:^|\.)(?:"([^"]+)"|([^."[]+))|\[(\d{1,9})\]/gy)];
  const isPath = found.length > 0 && found.map(([text]) => text).join("") === path && !/^[.[]/.test(path);
  return isPath ? found.map(([, quoted, name, index]) => quoted ?? name ?? Number(index)) : [path];
}

/** Returns the type that an attribute has in the schema or in some items, if a filter offers it. */
function knownType(path, sources, items) {
  const declared = sources.flatMap((it) => [...it.hash, ...it.range]).find(([name]) => name === path);
  const descend = (value, step) => (typeof step === "number" ? value?.L?.[step] : attribute(value?.M, step));
  const value = items.map((item) => steps(path).reduce(descend, { M: item })).find(Boolean);
  const type = declared?.[1] ?? (value && typeOf(value).replace(/^(.)S$/, "$1"));
  return FILTER_TYPES.find(([code]) => code === type)?.[0];
}

function expression(conditions, placeholders, split = (name) => [name]) {
  const text = (condition) => {
    const step = (it, at) => (typeof it === "number" ? `[${it}]` : (at ? "." : "") + placeholders.name(it));
    const name = split(condition.name).map(step).join("");
    const [first, second] = operands(condition).map((value) => placeholders.value(value));
    return {
      between: `${name} BETWEEN ${first} AND ${second}`,
      "begins with": `begins_with(${name}, ${first})`,
      contains: `contains(${name}, ${first})`,
      exists: `attribute_exists(${name})`,
      "does not exist": `attribute_not_exists(${name})`,
    }[condition.operator] ?? `${name} ${condition.operator} ${first}`;
  };
  return conditions.map(text).join(" AND ") || undefined;
}

/** Returns the form that a URL describes. */
function formOf(parameters, sources) {
  const source = sources.find((it) => it.name === (parameters.index ?? "")) ?? sources[0];
  const blank = { name: "", type: "S", operator: "=", value: "", upper: "" };
  const list = (text) => {
    try {
      return parseExact(text).map((it) => ({ ...blank, ...it }));
    } catch {
      return [];
    }
  };
  const stored = list(parameters.keys);
  const keys = [...source.hash, ...source.range].map(([name, type], at) => ({ ...blank, ...stored[at], name, type }));
  return { source, keys, filters: list(parameters.filters), isQuery: parameters.mode === "query", isDescending: parameters.order === "descending" };
}

function parametersOf({ source, keys, filters, isQuery, isDescending }) {
  return {
    index: source.name,
    mode: isQuery ? "query" : "",
    keys: isQuery ? JSON.stringify(keys.map(({ operator, value, upper }) => ({ operator, value, upper }))) : "",
    filters: filters.length ? JSON.stringify(filters) : "",
    order: isQuery && isDescending ? "descending" : "",
  };
}

/** Returns the key conditions of a query. A sort key without a value is left out. */
function usedKeys({ source, keys, isQuery }) {
  return keys.filter((it, at) => isQuery && (at < source.hash.length || it.value !== "" || (it.operator === "between" && it.upper !== "")));
}

function inputOf(table, form) {
  const placeholders = new Placeholders();
  return {
    TableName: table,
    IndexName: form.source.name || undefined,
    KeyConditionExpression: expression(usedKeys(form), placeholders),
    FilterExpression: expression(form.filters, placeholders, steps),
    ScanIndexForward: form.isQuery ? !form.isDescending : undefined,
    Limit: form.filters.length ? 1000 : PAGE_ITEMS,
    ...placeholders.members(),
  };
}

/** Reads one page. `next` is the key after which the following page starts, if there may be one. */
async function readPage(account, table, form, start, keyNames) {
  const page = { items: [], scanned: 0, next: start };
  for (let requests = 0; requests < REQUESTS_MAX; requests += 1) {
    const response = await dynamo(account, form.isQuery ? "Query" : "Scan", { ...inputOf(table, form), ExclusiveStartKey: page.next });
    page.items.push(...response.Items);
    page.scanned += response.ScannedCount;
    page.next = response.LastEvaluatedKey;
    if (!page.next || page.items.length >= PAGE_ITEMS) break;
  }
  if (page.items.length > PAGE_ITEMS) {
    page.items.length = PAGE_ITEMS;
    page.next = pick(page.items.at(-1), [...keyNames, ...form.keys.map((it) => it.name)]);
  }
  return page;
}

/** Finds the conditions that an error is about. Returns a map from `keys 0` or `filters 0`. */
async function locate(error, account, table, form) {
  const withId = (group) => form[group].map((condition, at) => [`${group} ${at}`, condition]);
  const keys = withId("keys").filter(([, condition]) => usedKeys(form).includes(condition));
  const filters = withId("filters");
  const values = [...keys, ...filters].flatMap(([id, it]) => operands(it).map((value) => [id, value]));
  const found = await rejectedValues(account, table, values);
  if (found.size) return found;
  // Each condition is added in turn, until the API rejects the request.
  const hashes = form.source.hash.length;
  const trials = [
    ...keys.slice(hashes - 1).map(([id], at) => [id, { keys: usedKeys(form).slice(0, hashes + at), filters: [] }]),
    ...filters.map(([id, filter]) => [id, { filters: [filter] }]),
  ];
  for (const [id, changes] of trials) {
    const input = { ...inputOf(table, { ...form, ...changes }), Limit: 1 };
    const rejection = await dynamo(account, form.isQuery ? "Query" : "Scan", input).then(() => null, (it) => it);
    if (rejection && isInvalidInput(rejection)) return new Map([[id, rejection.message]]);
  }
  return found;
}

function Operands({ condition, label, error, onChange }) {
  const count = operands(condition).length;
  const placeholder = condition.type === "B" ? "Base64" : typeName(condition.type);
  if (count === 0) return error && html`<p class="error" role="alert">${error}</p>`;
  if (condition.type === "BOOL") {
    return html`<${Select} aria-label=${label} value=${String(condition.value === "true")} options=${["true", "false"]} onChange=${(value) => onChange({ value })} />
      ${error && html`<p class="error" role="alert">${error}</p>`}`;
  }
  return html`<${Input} label=${label} placeholder=${placeholder} value=${condition.value} error=${error} onChange=${(value) => onChange({ value })} />
    ${count === 2 && html`<${Input} label="${label}, upper bound" placeholder="and" value=${condition.upper} onChange=${(upper) => onChange({ upper })} />`}`;
}

function Form({ form, setForm, sources, items, errors, onRun }) {
  const change = (group, at) => (changes) => setForm({ ...form, [group]: form[group].with(at, { ...form[group][at], ...changes }) });
  const chooseSource = (index) => setForm({ ...form, ...pick(formOf({ index }, sources), ["source", "keys"]) });
  const key = (condition, at) => {
    const [isHash, onChange] = [at < form.source.hash.length, change("keys", at)];
    return html`<div class="condition">
      <span class="name"><code class="clip">${condition.name}</code> <span class="muted">${isHash ? "partition key" : "sort key, optional"}</span></span>
      <${Select} aria-label="Operator of ${condition.name}" disabled=${isHash} value=${condition.operator} options=${COMPARISONS.filter((it) => it !== "begins with" || condition.type !== "N")}
        onChange=${(operator) => onChange({ operator })} />
      <${Operands} condition=${condition} label=${condition.name} error=${errors.get(`keys ${at}`)} onChange=${onChange} />
    </div>`;
  };
  const filter = (condition, at) => {
    const onChange = change("filters", at);
    return html`<div class="condition">
      <span class="name">
        <${Input} label="Filter attribute" placeholder="Attribute or path" value=${condition.name}
          onChange=${(name) => onChange({ name, type: knownType(name, sources, items) ?? condition.type })} />
        <${Select} aria-label="Filter type" value=${condition.type} options=${FILTER_TYPES} onChange=${(type) => onChange({ type })} />
      </span>
      <${Select} aria-label="Filter operator" value=${condition.operator} options=${FILTERS} onChange=${(operator) => onChange({ operator })} />
      <${Operands} condition=${condition} label="Filter value" error=${errors.get(`filters ${at}`)} onChange=${onChange} />
      <button type="button" class="quiet" aria-label="Remove the filter" onClick=${() => setForm({ ...form, filters: form.filters.toSpliced(at, 1) })}><${Icon} name="close" /></button>
    </div>`;
  };
  const addFilter = () => setForm({ ...form, filters: [...form.filters, ...formOf({ filters: "[{}]" }, sources).filters] });
  return html`<form class="card padded" onSubmit=${(event) => (event.preventDefault(), onRun())}>
    <div class="toolbar">
      <${Choice} label="Operation" value=${form.isQuery} options=${[[false, "Scan"], [true, "Query"]]} onChange=${(isQuery) => setForm({ ...form, isQuery })} />
      <${Select} aria-label="Table or index" value=${form.source.name} onChange=${chooseSource}
        options=${sources.map((it) => [it.name, it.name ? `${it.kind} index ${it.name}` : "The table"])} />
      ${form.isQuery && html`<${Choice} label="Order" value=${form.isDescending} options=${[[false, "Ascending"], [true, "Descending"]]}
        onChange=${(isDescending) => setForm({ ...form, isDescending })} />`}
      <button type="button" onClick=${addFilter}>Add filter</button>
      <span class="spacer" />
      <button class="primary">Run</button>
    </div>
    ${form.isQuery && form.keys.map(key)}${form.filters.map(filter)}
  </form>`;
}

export function Items({ account, table, sources, summary, parameters }) {
  const ran = formOf(parameters, sources);
  const search = JSON.stringify(parametersOf(ran));
  const [form, setForm] = useState(ran);
  const [runs, setRuns] = useState(0);
  useEffect(() => setForm(ran), [search]);
  const top = useRef();
  const pageId = (start) => JSON.stringify([account, table, search, start]);
  const page = parameters.start ? (pages.get(pageId(parameters.start)) ?? {}) : { number: 1 };
  lastLists.set(`${account} ${table}`, href("/table", { ...parameters, deleted: "" }));
  const keyNames = summary.keys.map(([name]) => name);
  const state = useLoad(async () => {
    try {
      if (ran.source.name !== (parameters.index ?? "")) throw new Error(`The table has no index ${parameters.index}.`);
      return await readPage(account, table, ran, parameters.start && parseExact(parameters.start), keyNames);
    } catch (error) {
      throw Object.assign(error, { fields: isInvalidInput(error) && (await locate(error, account, table, ran)) });
    }
  }, `${search} ${parameters.index} ${parameters.start} ${runs}`);
  const go = (form, start) => (location.hash = href("/table", { account, table, ...parametersOf(form), start }));
  const run = () => {
    const before = location.hash;
    go(form);
    if (location.hash === before) setRuns(runs + 1);
  };
  const turnTo = (start) => {
    if (state.isLoading) return;
    go(ran, start);
    if (top.current.getBoundingClientRect().top < 0) top.current.scrollIntoView();
  };
  const errors = state.error?.fields || new Map();
  const results = ({ items, scanned, next }) => {
    const isPaused = next && items.length < PAGE_ITEMS;
    const empty = html`<${Empty} title=${isPaused ? "No match so far" : parameters.start ? "No more items" : "No items"}>
      ${isPaused ? "Continue to read more of the table." : scanned > 0 && "No item matches the filters."}
    <//>`;
    const forward = () => {
      if (!state.isLoading) pages.set(pageId(JSON.stringify(next)), { previous: parameters.start, number: page.number && page.number + 1 });
      turnTo(JSON.stringify(next));
    };
    const link = (item) => href("/item", { account, table, key: JSON.stringify(pick(item, keyNames)) });
    return html`<${ItemTable} items=${items} keyNames=${keyNames} link=${link} empty=${empty} />
      <footer>
        <span>
          ${page.number && `Page ${page.number}: `}${format.plural(items.length, "item")}
          ${scanned > items.length && `, after reading ${format.count(scanned)}`}
        </span>
        <div class="row">
          <button disabled=${!parameters.start} onClick=${() => turnTo(page.previous)}>
            ${page.number || page.previous ? "Previous" : "First page"}
          </button>
          <button disabled=${!next} onClick=${forward}>
            ${isPaused ? "Continue" : "Next"}
          </button>
        </div>
      </footer>`;
  };
  return html`${parameters.deleted && html`<${Notice} tone="ok">The item was deleted.<//>`}
    <${Form} form=${form} setForm=${setForm} sources=${sources} items=${state.data?.items ?? []} errors=${errors} onRun=${run} />
    ${state.error && !errors.size && html`<${Notice} tone="critical">${state.error.message}<//>`}
    ${!state.error && html`<div ref=${top} aria-busy=${Boolean(state.isLoading)}><${Card}>${state.data ? results(state.data) : html`<${Loading} />`}<//></div>`}`;
}
