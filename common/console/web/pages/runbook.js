// Shows one entry of `docs/runbooks/conditions.md`. It knows only the Markdown that the entries
// use.

import { useLoad } from "../api.js";
import { href } from "../router.js";
import { Card, Empty, Loaded, Page, html } from "../ui.js";

/** Returns the text below a heading. A reason may occur under several conditions. */
function entry(text, condition, reason) {
  const sections = text.split(/^## /m);
  const own = sections.filter((it) => it.split("\n", 1)[0].split(" ").includes(condition));
  const entries = [...own, ...sections].flatMap((section) => section.split(/^### /m));
  const found = entries.find((it) => it.split("\n", 1)[0].toLowerCase() === reason.toLowerCase());
  return found && { title: found.split("\n", 1)[0], body: found.slice(found.indexOf("\n")).trim() };
}

function inline(text) {
  return text.split(/(`[^`]+`|\*\*[^*]+\*\*|\[[^\]]+\]\([^)]+\))/).map((part, at) => {
    if (at % 2 === 0) return part;
    if (part.startsWith("`")) return html`<code>${part.slice(1, -1)}</code>`;
    if (part.startsWith("**")) return html`<strong>${inline(part.slice(2, -2))}</strong>`;
    const [label, target] = part.slice(1, -1).split("](");
    if (target.startsWith("#")) return html`<a href=${href("/runbook", { reason: target.slice(1) })}>${inline(label)}</a>`;
    // The other pages are not embedded, so the reader gets their paths in the repository.
    const path = new URL(target, "file:///docs/runbooks/").pathname.slice(1);
    return html`${inline(label)} <span class="muted">(${path})</span>`;
  });
}

function block(text) {
  if (text.startsWith("|")) {
    const [head, , ...rows] = text.split("\n").map((line) => line.split("|").slice(1, -1));
    return html`<table>
      <tr>${head.map((cell) => html`<th>${inline(cell)}</th>`)}</tr>
      ${rows.map((row) => html`<tr>${row.map((cell) => html`<td>${inline(cell)}</td>`)}</tr>`)}
    </table>`;
  }
  const [before, ...items] = text.split(/^(?:-|\d+\.) /m);
  const List = /^\d+\. /m.test(text) ? "ol" : "ul";
  const start = Number(text.match(/^(\d+)\. /m)?.[1] ?? 1);
  return html`${before && html`<p>${inline(before)}</p>`}
    ${items.length > 0 && html`<${List} start=${start}>${items.map((item) => html`<li>${inline(item)}</li>`)}<//>`}`;
}

function markdown(text) {
  return text.split(/^ *```.*\n?/m).map((part, at) => {
    if (at % 2) return html`<pre>${part}</pre>`;
    return part.split(/\n\n+/).map((it) => it.trim()).filter(Boolean).map(block);
  });
}

export function Runbook({ parameters: { condition, reason = "" } }) {
  const state = useLoad(() => fetch("/conditions.md").then((response) => response.text()), "");
  const found = state.data && entry(state.data, condition, reason);
  return html`<${Page} title=${found?.title ?? reason} parent=${{ title: "Overview", href: "#/" }}
    lead="From the runbook docs/runbooks/conditions.md. Its examples use the cluster rides.">
    <${Loaded} state=${state}>${() => html`<${Card}>
      ${found ? html`<article>${markdown(found.body)}</article>` : html`<${Empty}>The runbook has no entry for this reason.<//>`}
    <//>`}<//>
  <//>`;
}
