// Runs PartiQL statements. A statement from the URL is never run by itself, and one that may
// write needs a confirmation.

import { useContext, useEffect, useRef, useState } from "../vendor/hooks.mjs";
import { call, dynamo, useLoad } from "../api.js";
import * as format from "../format.js";
import { formatMembers, writeMessage } from "../item.js";
import { setParameters } from "../router.js";
import { Card, Choice, Empty, Input, Loaded, Notice, Page, Select, Session, html } from "../ui.js";
import { ItemTable, PAGE_ITEMS, REQUESTS_MAX } from "./items.js";

/** Anything else, such as a statement after a comment, counts as a write. */
const READ = /^\s*SELECT\b/i;

/** Runs a statement until it has a page of items. Only a `SELECT` returns a token. */
async function execute(account, statement, token) {
  const result = { account, statement, items: [], token };
  const isRead = READ.test(statement.replace(/--.*|\/\*[^]*?\*\//g, ""));
  const started = performance.now();
  for (let requests = 0; requests < REQUESTS_MAX; requests += 1) {
    const input = { Statement: statement, NextToken: result.token, Limit: isRead ? PAGE_ITEMS * (requests ? 10 : 1) : undefined };
    const response = await dynamo(account, "ExecuteStatement", input);
    result.items.push(...(response.Items ?? []));
    result.token = response.NextToken;
    if (!result.token || result.items.length >= PAGE_ITEMS) break;
  }
  return { ...result, isRead, ms: performance.now() - started };
}

function Result({ result: { items, token, isRead, ms }, isBusy, onNext }) {
  const [asJson, setAsJson] = useState(false);
  if (!isRead && !items.length) return html`<${Notice} tone="ok">The statement has run. A DELETE also succeeds if its item does not exist.<//>`;
  const empty = html`<${Empty} title=${token ? "No match so far" : "No items"}>${token && "Continue to read more of the table."}<//>`;
  const view = html`<${Choice} label="View" value=${asJson} options=${[[false, "Table"], [true, "DynamoDB JSON"]]} onChange=${setAsJson} />`;
  return html`<${Card} title="Result" aside=${view}>
    ${asJson ? html`<pre class="padded">${formatMembers(items)}</pre>` : html`<${ItemTable} items=${items} keyNames=${[]} empty=${empty} />`}
    <footer>
      <span>${format.plural(items.length, "item")} in ${format.duration(ms)}</span>
      <button disabled=${!token || isBusy} onClick=${onNext}>${token && items.length < PAGE_ITEMS ? "Continue" : "Next"}</button>
    </footer>
  <//>`;
}

function Console({ accounts, example, parameters }) {
  const { allowWrites } = useContext(Session);
  const account = parameters.account ?? accounts[0];
  const [statement, setStatement] = useState(parameters.statement ?? "");
  const [{ result, error, isBusy }, setState] = useState({});
  const dialog = useRef();
  useEffect(() => {
    if (parameters.statement == null || parameters.statement === statement) return;
    dialog.current.close();
    setStatement(parameters.statement);
  }, [parameters.statement]);
  const load = async (...request) => {
    if (isBusy) return;
    setState({ result, isBusy: true });
    setState(await execute(...request).then((result) => ({ result }), (error) => ({ error })));
  };
  const run = (event) => {
    event.preventDefault();
    setParameters({ statement: statement.length < 8192 ? statement : "" });
    if (READ.test(statement) || !allowWrites) load(account, statement);
    else if (!isBusy) dialog.current.showModal();
  };
  const confirm = () => {
    dialog.current.close();
    load(account, statement);
  };
  const isDenied = error?.type === "AccessDeniedException" && !allowWrites;
  const isMissing = error?.type === "ResourceNotFoundException";
  const advice = isDenied ? ". To write items, start the console with --allow-writes." : isMissing ? ". Check the name of the table, and its owner." : "";
  const message = error && (READ.test(statement) ? error.message : writeMessage(error)) + advice;
  const options = [...new Set([account, ...accounts])].map((it) => [it, format.owner(it) || "default account"]);
  return html`<form class="card padded editor" onSubmit=${run}>
      <${Input} label="Statement" rows="5" placeholder=${example} value=${statement} error=${message} onChange=${setStatement}
        onKeyDown=${(event) => event.key === "Enter" && (event.ctrlKey || event.metaKey) && run(event)} />
      <div class="toolbar">
        ${options.length > 1 && html`<${Select} aria-label="Owner" value=${account} options=${options} onChange=${(account) => setParameters({ account })} />`}
        <span class="muted">${allowWrites ? "INSERT, UPDATE and DELETE ask for a confirmation." : "The console is read-only, so only SELECT is allowed."}</span>
        <span class="spacer" />
        <span class="muted"><kbd>Ctrl</kbd><kbd>Enter</kbd></span>
        <button class="primary" aria-busy=${Boolean(isBusy)}>Run</button>
      </div>
    </form>
    <dialog ref=${dialog} aria-label="Run this statement?">
      <h2>Run this statement?</h2>
      <p>It can change or delete an item${format.owner(account) && ` of ${format.owner(account)}`}. This cannot be undone.</p>
      <pre>${statement.replace(/\s*\n\s*/g, "\n")}</pre>
      <div class="row end">
        <button onClick=${() => dialog.current.close()}>Cancel</button><button class="danger" onClick=${confirm}>Run the statement</button>
      </div>
    </dialog>
    ${result && (result.isRead || result.statement === statement) && html`<${Result} result=${result} isBusy=${isBusy} onNext=${() => load(result.account, result.statement, result.token)} />`}`;
}

export function PartiQL({ parameters }) {
  const state = useLoad(() => call("Tables"), "");
  return html`<${Page} title="PartiQL" lead="Run one statement at a time. A SELECT without a partition key scans the table.">
    <${Loaded} state=${state}>${({ tables, accounts }) => (tables.length
      ? html`<${Console} accounts=${accounts} example=${`SELECT * FROM "${tables[0].name}"`} parameters=${parameters} />`
      : html`<${Card}><${Empty} title="No tables yet">Statements need a table to work on.<//><//>`)}<//>
  <//>`;
}
