// Creates, edits and deletes one item. Saving sends only the attributes that were edited.

import { useContext, useEffect, useLayoutEffect, useRef, useState } from "../vendor/hooks.mjs";
import { call, dynamo, useLoad } from "../api.js";
import * as format from "../format.js";
import { TYPES, attribute, changedNames, formatMembers, isInvalidInput, isSame, parseExact, pick, preview, rejectedValues, updateInput, writeMessage } from "../item.js";
import { href } from "../router.js";
import { Card, Choice, Empty, Icon, Input, Loaded, Notice, Page, Select, Session, html } from "../ui.js";
import { lastLists } from "./items.js";

const BLANK = { S: "", N: "", B: "", BOOL: "false", NULL: "true", L: "[]", M: "{}", SS: "[]", NS: "[]", BS: "[]" };
const SCALARS = ["S", "N", "B"];
const EXAMPLES = { L: '[{"S": "a"}, {"N": "1"}]', M: '{"city": {"S": "Rome"}}', SS: '["a", "b"]', NS: '["1", "2"]', BS: '["AQ=="]' };
let rowIds = 0;

/** By item, the `{before, rows, json}` of unsaved edits. They survive a visit to another view. */
const drafts = new Map();
addEventListener("beforeunload", (event) => drafts.size > 0 && event.preventDefault());

function listOf({ account, table }) {
  return lastLists.get(`${account} ${table}`) ?? href("/table", { account, table });
}

/**
 * A row is `{id, name, type, text, isJson}`. A browser changes the carriage returns in a text
 * field, so a string with control characters is edited as JSON.
 */
function rowOf([name, value]) {
  const [type, content] = Object.entries(value)[0];
  const isJson = !SCALARS.includes(type) || /[\0-\x08\x0b-\x1f]/.test(content);
  const json = typeof content === "object" ? formatMembers(content) : JSON.stringify(content);
  return { id: (rowIds += 1), name, type, text: isJson ? json : content, isJson };
}

function rowsOf(item, keyNames) {
  const rank = ([name]) => (keyNames.includes(name) ? keyNames.indexOf(name) : keyNames.length);
  return Object.entries(item).sort((a, b) => rank(a) - rank(b) || a[0].localeCompare(b[0])).map(rowOf);
}

/** A mistake in the form. `fields` maps a row's ID, or `json`, to its message. */
class FormError extends Error {
  constructor(fields) {
    super("Correct the marked fields.");
    this.fields = fields;
  }
}

function itemOfRows(rows) {
  const [fields, values] = [new Map(), new Map()];
  for (const { id, name, type, text, isJson } of rows) {
    try {
      if (name === "") throw new Error("The attribute needs a name.");
      if (values.has(name)) throw new Error("Another attribute has this name.");
      values.set(name, { [type]: isJson ? parseExact(text) : type === "S" ? text : text.trim() });
    } catch (error) {
      fields.set(id, error.message);
    }
  }
  if (fields.size) throw new FormError(fields);
  return Object.fromEntries(values);
}

function itemOfJson(text) {
  try {
    const item = parseExact(text);
    const isObject = (value) => value && typeof value === "object" && !Array.isArray(value);
    if (!isObject(item)) throw new Error("An item is a JSON object.");
    for (const [name, value] of Object.entries(item)) {
      const [[type, content] = [], other] = isObject(value) ? Object.entries(value) : [];
      const isScalarValid = !SCALARS.includes(type) || typeof content === "string";
      if (other || !Object.hasOwn(BLANK, type) || content === null || !isScalarValid) {
        throw new Error(`The attribute ${name} must have one type and its value, such as {"S": "text"}.`);
      }
    }
    return item;
  } catch (error) {
    throw new FormError(new Map([["json", error.message]]));
  }
}

function Row({ row, isKey, isNew, isEdited, isReadOnly, error, onChange, onRemove }) {
  const { name, type, text, isJson } = row;
  const chooseType = (chosen) => {
    const keepsText = !isJson && SCALARS.includes(chosen);
    onChange({ type: chosen, isJson: !SCALARS.includes(chosen), text: keepsText ? text : BLANK[chosen] });
  };
  const [label, isFixed] = [`Value of ${name}`, isReadOnly || (isKey && !isNew)];
  const hint = type === "S" && isJson ? "The string has control characters, so it is shown as JSON." : type === "B" && "Base64";
  const message = error && (isJson && EXAMPLES[type] && /payload|JSON|Serialization/.test(error) ? `${error} (An example is ${EXAMPLES[type]}.)` : error);
  // A line break would be invisible in a field that shows one line.
  const onKeyDown = (event) => event.key === "Enter" && !event.shiftKey && !isJson && !text.includes("\n") && event.preventDefault();
  const lines = Math.min(Math.max(text.split("\n").length, Math.ceil(text.length / 100)), type === "B" ? 4 : 12);
  const value = type === "BOOL" || type === "NULL"
    ? html`<div class="field">
        <${Select} aria-label=${label} disabled=${isFixed || type === "NULL"} value=${text}
          options=${type === "BOOL" ? ["true", "false"] : [["true", "null"]]} onChange=${(text) => onChange({ text })} />
        ${error && html`<p class="error" role="alert">${error}</p>`}
      </div>`
    : html`<${Input} label=${label} rows=${lines} value=${text} readonly=${isFixed} error=${message} hint=${hint}
        onKeyDown=${onKeyDown} onChange=${(text) => onChange({ text })} />`;
  return html`<div class="attribute ${isEdited && "edited"}">
    <${Input} label="Attribute name" value=${name} readonly=${isReadOnly || isKey} onChange=${(name) => onChange({ name })} />
    <${Select} aria-label="Type of ${name}" disabled=${isReadOnly || isKey} value=${type} options=${TYPES} onChange=${chooseType} />
    ${value}
    ${isKey ? html`<span class="muted">key</span>` : !isReadOnly && html`<button type="button" class="quiet" aria-label="Remove ${name}" onClick=${onRemove}><${Icon} name="close" /></button>`}
  </div>`;
}

/** Returns by attribute name the messages that belong beside fields. */
async function explain(error, { account, table }, before, after) {
  const names = changedNames(before ?? {}, after);
  if (error.type === "ConditionalCheckFailedException") {
    const now = error.body.Item;
    const raced = names.filter((name) => now && !isSame(attribute(before, name), attribute(now, name)));
    const message = (value) => (value ? `Someone else has changed this to ${preview(value, true)}.` : "Someone else has removed this attribute.");
    return new Map(raced.map((name) => [name, message(attribute(now, name))]));
  }
  if (!isInvalidInput(error)) return new Map();
  const values = names.map((name) => [name, attribute(after, name)]).filter(([, value]) => value);
  const rejected = await rejectedValues(account, table, values);
  const named = error.message.match(/(?:Key|key|IndexKey):? (\S+?)[.,]?(?: |$)/g) ?? [];
  const isNamed = (name) => named.some((words) => words.trim().replace(/[.,]$/, "").endsWith(` ${name}`));
  return rejected.size ? rejected : new Map(names.filter(isNamed).map((name) => [name, error.message]));
}

function Form({ id, place, summary, stored, onReload }) {
  const { account, table } = place;
  const isReadOnly = !useContext(Session).allowWrites;
  const [keyNames, isConditional] = [summary.keys.map(([name]) => name), !summary.isLeaderless];
  const blank = Object.fromEntries(summary.keys.map(([name, type]) => [name, { [type]: "" }]));
  const [draft] = useState(() => drafts.get(id));
  const [before, setBefore] = useState(draft ? draft.before : stored);
  const [rows, setRows] = useState(() => draft?.rows ?? rowsOf(stored ?? blank, keyNames));
  // The text of the JSON view, or null while the form is shown.
  const [json, setJson] = useState(draft?.json ?? null);
  const [outcome, setOutcome] = useState({ isRestored: Boolean(draft) });
  const [dialog, list, isFinished] = [useRef(), useRef(), useRef(false)];
  const edited = () => (json === null ? itemOfRows(rows) : itemOfJson(json));
  useLayoutEffect(() => {
    let isChanged = true;
    try {
      isChanged = changedNames(before ?? blank, edited()).length > 0;
    } catch {
      // Only an edit makes the form invalid.
    }
    if (isChanged && !isFinished.current) drafts.set(id, { before, rows, json });
    else drafts.delete(id);
    if (isChanged) setOutcome((outcome) => ({ ...outcome, done: undefined }));
  }, [before, rows, json]);
  const [added, setAdded] = useState(0);
  useEffect(() => void (added && [...list.current.querySelectorAll("input")].at(-1).focus()), [added]);
  const leave = (url) => {
    isFinished.current = true;
    drafts.delete(id);
    if (!url) onReload();
    // The user may have opened another view while the request was running.
    else if (list.current?.isConnected) location.replace(url);
  };
  const show = (item, asJson) => {
    const sorted = rowsOf(item, keyNames);
    setRows(sorted);
    setJson(asJson ? formatMembers(pick(item, sorted.map((row) => row.name))) : null);
  };
  const attempt = async (action) => {
    if (outcome.isBusy) return;
    setOutcome({ isBusy: true });
    try {
      setOutcome({ done: await action() });
    } catch (error) {
      setOutcome({ error });
    }
  };
  const write = async (item, expected) => {
    if (before) {
      const input = updateInput(before, item, keyNames, isConditional && expected);
      return (await dynamo(account, "UpdateItem", { TableName: table, ...input })).Attributes;
    }
    const condition = { ConditionExpression: "attribute_not_exists(#k)", ExpressionAttributeNames: { "#k": keyNames[0] } };
    await dynamo(account, "PutItem", { TableName: table, Item: item, ...(isConditional && condition) });
    leave(href("/item", { ...place, key: JSON.stringify(pick(item, keyNames)), created: 1 }));
    return item;
  };
  const save = (expected = before) => attempt(async () => {
    const item = edited();
    if (before && !isSame(pick(before, keyNames), pick(item, keyNames))) {
      throw new FormError(new Map([["json", "The key of an item cannot be changed. Create a new item instead."]]));
    }
    if (before && !changedNames(before, item).length) return "There is nothing to save.";
    try {
      const saved = await write(item, expected);
      drafts.delete(id);
      setBefore(saved);
      show(saved, json !== null);
      return "The item was saved.";
    } catch (error) {
      const messages = await explain(error, place, before, item);
      const listed = [...messages].map(([name, message]) => `${name}: ${message}`).join(" ");
      const beside = rows.filter((row) => messages.has(row.name)).map((row) => [row.id, messages.get(row.name)]);
      error.fields = new Map(json === null ? beside : listed ? [["json", listed]] : []);
      throw error;
    }
  });
  const remove = () => attempt(async () => {
    dialog.current.close();
    await dynamo(account, "DeleteItem", { TableName: table, Key: pick(before, keyNames) });
    leave(`${listOf(place)}&deleted=1`);
  });
  const [isStale, setStale] = useState(false);
  const confirmRemoval = () => attempt(async () => {
    const input = { TableName: table, Key: pick(before, keyNames), ConsistentRead: isConditional };
    const { Item: now = before } = await dynamo(account, "GetItem", input);
    setStale(changedNames(before, now).length > 0);
    dialog.current?.showModal();
  });
  const { error, done, isBusy, isRestored } = outcome;
  const isRace = error?.type === "ConditionalCheckFailedException";
  const discard = html`<button type="button" class="link" onClick=${() => leave()}>Discard your edits</button>`;
  let race = "Nothing was saved, because an item with this key already exists.";
  if (before) race = "Nothing was saved, because the item has been deleted.";
  if (before && error?.body?.Item) {
    race = html`Nothing was saved, because the item has changed since you opened it. ${discard}, or${" "}
      <button type="button" class="link" onClick=${() => save(error.body.Item)}>replace those changes with yours</button>.`;
  }
  const isUnknown = error?.status === 0 || error?.status >= 500;
  const failure = error && html`${writeMessage(error)} ${isUnknown && before && html`${discard} to see the stored item.`}`;
  const isEdited = (row) => {
    const old = attribute(before, row.name);
    return before && !(old && isSame(pick(rowOf([row.name, old]), ["type", "text"]), pick(row, ["type", "text"])));
  };
  const row = (it, at) => html`<${Row} key=${it.id} row=${it} isNew=${!before} isReadOnly=${isReadOnly || isBusy}
    isKey=${at < keyNames.length && keyNames.includes(it.name)} isEdited=${isEdited(it)} error=${error?.fields?.get(it.id)}
    onChange=${(changes) => setRows(rows.with(at, { ...it, ...changes }))} onRemove=${() => setRows(rows.toSpliced(at, 1))} />`;
  const onKeyDown = (event) => event.key === "Enter" && (event.ctrlKey || event.metaKey) && !isReadOnly && !event.repeat && save();
  const view = html`<${Choice} label="View" value=${json !== null} options=${[[false, "Form"], [true, "DynamoDB JSON"]]}
    onChange=${(asJson) => attempt(() => show(edited(), asJson))} />`;
  return html`
    ${isReadOnly && html`<${Notice}>The console is read-only. To edit items, start it with <code>--allow-writes</code>.<//>`}
    ${!isReadOnly && !isConditional && html`<${Notice} tone="warning">
      A leaderless table has no conditions. Saving can overwrite changes that others have made since you opened this item.
    <//>`}
    ${isRestored && html`<${Notice}>These edits from your last visit are not saved yet. ${discard}.<//>`}
    <${Card} title="Attributes" aside=${view}>
      <div ref=${list} class="padded editor" onKeyDown=${onKeyDown}>
        ${json === null ? rows.map(row) : html`<${Input} label="Item" rows=${Math.min(json.split("\n").length + 2, 30)} value=${json}
          readonly=${isReadOnly || isBusy} error=${error?.fields?.get("json")} onChange=${setJson} />`}
        ${error && html`<${Notice} tone="critical">${isRace ? race : error.fields?.size ? "Correct the marked fields. Nothing was saved." : failure}<//>`}
        ${done && html`<${Notice} tone="ok">${done}<//>`}
      </div>
      ${!isReadOnly && html`<footer>
        <div>${json === null && html`<button disabled=${isBusy} onClick=${() => (setRows([...rows, rowOf(["", { S: "" }])]), setAdded(added + 1))}>Add attribute</button>`}</div>
        <div class="row">
          ${before && html`<button class="danger" onClick=${confirmRemoval}>Delete</button>`}
          <button class="primary" aria-busy=${Boolean(isBusy)} onClick=${() => save()}>${before ? "Save" : "Create"}</button>
        </div>
      </footer>`}
    <//>
    <dialog ref=${dialog} aria-label="Delete this item?">
      <h2>Delete this item?</h2>
      <p>This cannot be undone. The item has the key <code>${before && keyNames.map((name) => preview(attribute(before, name))).join(" · ")}</code>.</p>
      ${isStale && html`<${Notice} tone="warning">Someone else has changed the item since you opened it.<//>`}
      <div class="row end">
        <button onClick=${() => dialog.current.close()}>Cancel</button><button class="danger" onClick=${remove}>Delete the item</button>
      </div>
    </dialog>`;
}

function Item({ account = "", table = "", itemKey, created, onReload }) {
  const [place, id] = [{ account, table }, JSON.stringify([account, table, itemKey])];
  const state = useLoad(async () => {
    const summary = await call("Table", place);
    // The item is read again, because a list may be outdated or show only an index's projection.
    const input = itemKey && { TableName: table, Key: parseExact(itemKey), ConsistentRead: !summary.isLeaderless };
    return { summary, stored: input && (await dynamo(account, "GetItem", input)).Item };
  }, "");
  return html`<${Page} title=${itemKey ? "Item" : "New item"} parent=${{ title: table, href: listOf(place) }} lead=${format.owner(account)}>
    ${created && html`<${Notice} tone="ok">The item was created.<//>`}
    <${Loaded} state=${state}>${({ summary, stored }) => (itemKey && !stored && !drafts.has(id)
      ? html`<${Card}><${Empty} title="The item does not exist">It may have been deleted, or it may have expired.<//><//>`
      : html`<${Form} id=${id} place=${place} summary=${summary} stored=${stored} onReload=${onReload} />`)}<//>
  <//>`;
}

export function Editor({ parameters: { account, table, key, created } }) {
  const [loads, setLoads] = useState(0);
  return html`<${Item} key=${JSON.stringify([account, table, key, loads])} account=${account} table=${table}
    itemKey=${key} created=${created} onReload=${() => setLoads(loads + 1)} />`;
}
