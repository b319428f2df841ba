// The list of partitions, with their replicas and health.

import { usePoll } from "../api.js";
import * as format from "../format.js";
import { colorOf } from "../ring.js";
import { setParameters, wholeNumber } from "../router.js";
import { Badge, Card, Choice, Empty, Icon, Input, Key, Loaded, Page, Pager, Select, SourceNotice, Table, TableLink, html } from "../ui.js";

/** The label and the tone of each state. */
export const HEALTH = {
  unavailable: ["Unavailable", "critical"],
  underReplicated: ["Under-replicated", "warning"],
  unknown: ["Unknown", "neutral"],
  changing: ["Moving or splitting", "info"],
  healthy: ["Healthy", "ok"],
};
const ORDERS = [["key", "By key"], ["health", "Least healthy first"], ["load", "Busiest first"], ["size", "Largest first"]];
const MARKS = { leader: "★ leader", down: "down", joining: "joining", leaving: "leaving" };

function Replicas({ replicas }) {
  return html`<div class="replicas">
    ${replicas.toSorted((a, b) => a.node - b.node).map(({ node, name, state }) => html`<span class="replica ${state}">
      <span class="swatch ${colorOf(node)}" />${name ?? node}${MARKS[state] && html`<small>${MARKS[state]}</small>`}
    </span>`)}
  </div>`;
}

function Health({ health, isSplitting }) {
  const [label, tone] = HEALTH[health];
  const change = isSplitting ? "Splitting" : "Moving";
  return html`<${Badge} tone=${tone}>${health === "changing" ? change : label}<//>`;
}

const COLUMNS = [
  { title: "ID", kind: "number", cell: (it) => it.id },
  { title: "Table", cell: (it) => html`<${TableLink} ...${it.keyspace} />${it.isLeaderless && html` <${Badge}>Leaderless<//>`}` },
  { title: "Key range", kind: "range", cell: (it) => html`<${Key} text=${it.start} otherwise="start" /> → <${Key} text=${it.end} otherwise="end" />` },
  { title: "Health", cell: (it) => html`<${Health} ...${it} />` },
  { title: "Replicas", cell: (it) => html`<${Replicas} ...${it} />` },
  { title: "Reads/s", kind: "number", cell: (it) => format.rate(it.reads) },
  { title: "Writes/s", kind: "number", cell: (it) => format.rate(it.writes) },
  { title: "Size", kind: "number", cell: (it) => format.bytes(it.bytes) },
];

export function Partitions({ parameters }) {
  const { account, table } = parameters;
  const health = Object.keys(HEALTH).find((it) => it === parameters.health);
  const order = ORDERS.find(([it]) => it === parameters.order)?.[0] ?? "key";
  const [node, offset] = [wholeNumber(parameters.node), wholeNumber(parameters.offset) ?? 0];
  const state = usePoll("Partitions", { account, table, node, health, order, offset });
  const filter = (changes) => setParameters({ ...changes, offset: "" });
  const counts = state.data?.health ?? {};
  const total = Object.values(counts).reduce((sum, count) => sum + count, 0);
  const states = Object.entries(HEALTH).filter(([it]) => counts[it] || it === health);
  const options = [["", `All ${format.count(total)}`], ...states.map(([it, [label]]) => [it, `${label} ${format.count(counts[it] ?? 0)}`])];
  const empty = table || node || health || offset
    ? html`<${Empty} title="No partition matches"><a href="#/partitions">Clear the filters.</a><//>`
    : html`<${Empty} title="No partitions yet">Each table that you create gets its partitions.<//>`;
  return html`<${Page} title="Partitions" lead="Each partition is a range of keys with its own replicas. Sizes are estimates.">
    <div class="toolbar">
      <${Input} label="Table" type="search" placeholder="Filter by table" value=${table ?? ""}
        onChange=${(table) => filter({ table, account: "" })} />
      <${Choice} label="Health" value=${health ?? ""} options=${options} onChange=${(health) => filter({ health })} />
      ${node != null && html`<button onClick=${() => filter({ node: "" })}>On node ${node} <${Icon} name="close" /></button>`}
      <span class="spacer" />
      <${Select} aria-label="Order" value=${order} options=${ORDERS} onChange=${(order) => filter({ order })} />
    </div>
    <${Loaded} state=${state}>${(data) => html`
      <${SourceNotice} source=${data.source} />
      <${Card}>
        <${Table} columns=${COLUMNS} rows=${data.partitions} empty=${empty} />
        <${Pager} offset=${offset} ...${data} />
      <//>
    `}<//>
  <//>`;
}
