// The components that all pages share. Preact renders every string as text, never as markup.

import { createContext, h } from "preact";
import { useId } from "./vendor/hooks.mjs";
import htm from "./vendor/htm.mjs";
import * as format from "./format.js";
import { href, setParameters } from "./router.js";

export const html = htm.bind(h);
/** Holds `{allowWrites}`. */
export const Session = createContext();

const ICONS = {
  ring: "M12 3a9 9 0 1 0 0 18 9 9 0 0 0 0-18Zm0 5a4 4 0 1 0 0 8 4 4 0 0 0 0-8Z",
  heat: "M4 4h16v16H4ZM4 9.3h16M4 14.7h16M9.3 4v16M14.7 4v16",
  partitions: "M4 5h9v4H4ZM16 5h4v4h-4ZM4 15h4v4H4ZM11 15h9v4h-9ZM4 12h16",
  regions: "M12 3a9 9 0 1 0 0 18 9 9 0 0 0 0-18ZM3 12h18M12 3c-5 5-5 13 0 18 5-5 5-13 0-18Z",
  jobs: "M12 3a9 9 0 1 0 0 18 9 9 0 0 0 0-18Zm0 4v5l3 3",
  tables: "M4 5h16v14H4ZM4 10h16M10 10v9",
  partiql: "M5 7l5 5-5 5M13 18h6",
  ok: "M5 12.5l5 5 9-11",
  info: "M12 11v7M12 6.5v.01",
  warning: "M12 6v7M12 17.5v.01",
  critical: "M7 7l10 10M17 7L7 17",
  neutral: "M7 12h10",
  close: "M7 7l10 10M17 7L7 17",
};

export function Icon({ name }) {
  return html`<svg class="icon" viewBox="0 0 24 24" aria-hidden="true"><path d=${ICONS[name]} /></svg>`;
}

/** A tone is `ok`, `info`, `warning`, `critical` or `neutral`. */
export function Badge({ tone = "neutral", children }) {
  return html`<span class="badge ${tone}">${children}</span>`;
}

export function Notice({ tone = "info", children }) {
  const role = tone === "critical" ? "alert" : "status";
  return html`<div class="notice ${tone}" role=${role}>
    <span class="mark"><${Icon} name=${tone} /></span><div>${children}</div>
  </div>`;
}

export function Page({ title, parent, lead, actions, children }) {
  document.title = `${title} · ringkv`;
  return html`<header class="page">
      <div>
        <h1>${parent && html`<a href=${parent.href}>${parent.title}</a><span> / </span>`}${title}</h1>
        ${lead && html`<p>${lead}</p>`}
      </div>
      <div class="row">${actions}</div>
    </header>
    ${children}`;
}

export function Card({ title, aside, children }) {
  return html`<section class="card" aria-label=${title}>
    ${title && html`<header><h2>${title}</h2><div class="aside">${aside}</div></header>`}
    ${children}
  </section>`;
}

export function Empty({ title, children }) {
  return html`<div class="empty">${title && html`<strong>${title}</strong>`}<p>${children}</p></div>`;
}

export function Loading() {
  return html`<div class="loading" role="status" aria-label="Loading"><i /><i /><i /></div>`;
}

/** Renders the result of `useLoad` with the function `children`. Old data outlives an error. */
export function Loaded({ state: { data, error, at }, children }) {
  const notice = error && html`<${Notice} tone="critical">
    ${error.message} ${data && `The data below was loaded ${format.ago(at)}.`}
  <//>`;
  return html`${notice}${data ? children(data) : !error && html`<${Loading} />`}`;
}

/** Says how old the data is, unless it comes from the metadata leader. */
export function SourceNotice({ source: { hasReports, node, ageMs } }) {
  if (hasReports) return null;
  const age = ageMs == null ? "before the node last started" : format.ago(Date.now() - ageMs);
  return html`<${Notice} tone="warning">
    The metadata leader cannot be reached, so leaders, sizes and load are unknown. This is the copy
    of the metadata on ${node ?? "a node"}, last confirmed ${age}.
  <//>`;
}

/**
 * A table. A column is `{title, cell(row), kind}`, where `kind` is a CSS class such as `number`.
 * `attributes(row)` returns those of a row's element.
 */
export function Table({ columns, rows, empty, attributes }) {
  if (rows.length === 0) return empty;
  return html`<div class="scroll"><table>
    <thead><tr>${columns.map((it) => html`<th scope="col" class=${it.kind}>${it.title}</th>`)}</tr></thead>
    <tbody>
      ${rows.map((row) => html`<tr ...${attributes?.(row)}>
        ${columns.map((it) => html`<td class=${it.kind}>${it.cell(row)}</td>`)}
      </tr>`)}
    </tbody>
  </table></div>`;
}

/** Moves the parameter `offset` through a list. */
export function Pager({ offset, total, pageRows }) {
  if (total <= pageRows && offset === 0) return null;
  const end = Math.min(offset + pageRows, total);
  const go = (to) => () => setParameters({ offset: Math.max(to, 0) || "" });
  return html`<footer>
    <span>${offset < total && `${format.count(offset + 1)}–${format.count(end)} of ${format.count(total)}`}</span>
    <div class="row">
      <button disabled=${offset === 0} onClick=${go(Math.min(offset, total) - pageRows)}>Previous</button>
      <button disabled=${end >= total} onClick=${go(end)}>Next</button>
    </div>
  </footer>`;
}

export function Progress({ percent, tone = "info", label = `${Math.floor(percent)}%` }) {
  return html`<span class="progress ${tone}">
    <span role="progressbar" aria-label=${label} aria-valuenow=${Math.floor(percent)}>
      <i style=${{ width: `${Math.min(percent, 100)}%` }} />
    </span>${label}
  </span>`;
}

/** Buttons of which one is selected. An option is `[value, label]`. */
export function Choice({ label, value, options, onChange }) {
  return html`<div class="choice" role="group" aria-label=${label}>
    ${options.map(([option, text]) => html`<button type="button" aria-pressed=${option === value}
      onClick=${() => onChange(option)}>${text}</button>`)}
  </div>`;
}

/** A list from which one option is selected. An option is a string or `[value, label]`. */
export function Select({ options, onChange, ...attributes }) {
  const pairs = options.map((option) => (Array.isArray(option) ? option : [option, option]));
  return html`<select ...${attributes} onChange=${(event) => onChange(event.target.value)}>
    ${pairs.map(([value, label]) => html`<option value=${value}>${label}</option>`)}
  </select>`;
}

/** A text field with its error below it. With `rows`, it has several lines. */
export function Input({ label, isLabelShown, error, hint, onChange, ...attributes }) {
  const id = useId();
  const Element = attributes.rows ? "textarea" : "input";
  return html`<div class="field">
    ${isLabelShown && html`<label for=${id}>${label}</label>`}
    <${Element} id=${id} aria-label=${label} aria-invalid=${Boolean(error)} aria-describedby="${id}-note"
      spellcheck=${false} autocomplete="off" ...${attributes}
      onInput=${(event) => onChange(event.target.value)} />
    <div id="${id}-note">
      ${error ? html`<p class="error" role="alert">${error}</p>` : hint && html`<p class="hint">${hint}</p>`}
    </div>
  </div>`;
}

/** A list of `[name, value]`. */
export function Facts({ facts }) {
  return html`<dl>${facts.map(([name, value]) => html`<div><dt>${name}</dt><dd>${value}</dd></div>`)}</dl>`;
}

/** Links to the table of `{account, table, index}`. */
export function TableLink({ account, table, index }) {
  if (table == null) return html`<span class="muted">deleted table</span>`;
  const owner = format.owner(account);
  return html`<a href=${href("/table", { account, table })}>${format.keyspace({ table, index })}</a>
    ${owner && html` <span class="muted">${owner}</span>`}`;
}

/** Shows a key or a partition boundary. The full text is its tooltip. */
export function Key({ text, otherwise }) {
  if (!text) return html`<span class="muted">${otherwise}</span>`;
  return html`<code class="clip" title=${text}>${format.key(text)}</code>`;
}
