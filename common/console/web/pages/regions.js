// The peer regions, and the conflicts of global tables.

import { usePoll } from "../api.js";
import * as format from "../format.js";
import { formatMembers } from "../item.js";
import { href, setParameters } from "../router.js";
import { Badge, Card, Empty, Facts, Key, Loaded, Notice, Page, Select, Table, html } from "../ui.js";

const TONES = { Up: "ok", Connecting: "info", Suspended: "warning" };

function Peer({ own, peer }) {
  const facts = [
    ["Replication lag", format.duration(peer.lagMs)],
    ["Backlog", format.bytes(peer.backlogBytes)],
    ["Clock offset", `${peer.clockOffsetMs} ms`],
    ["Shared tables", format.count(peer.tableCount)],
    ...(peer.silentMs ? [["Silent for", format.duration(peer.silentMs)]] : []),
  ];
  return html`<${Card} title="${own} → ${peer.name}" aside=${html`<${Badge} tone=${TONES[peer.state] ?? "critical"}>${peer.state}<//>`}>
    <div class="large"><${Facts} facts=${facts} /></div>
    ${peer.error && html`<${Notice} tone="critical">${peer.error}<//>`}
  <//>`;
}

function Conflicts({ account, table }) {
  const state = usePoll("Conflicts", { account, table }, 15_000);
  const write = (region, timeMs) => html`${region || "unknown region"} <span class="muted">${format.clock(timeMs)}</span>`;
  const lost = ({ loserItemJson }) => loserItemJson
    ? html`<details><summary>Show the item</summary><pre>${formatMembers(JSON.parse(loserItemJson))}</pre></details>`
    : html`<span class="muted">A delete</span>`;
  const columns = [
    { title: "Detected", cell: (it) => format.dateTime(it.detectedMs) },
    { title: "Key", cell: (it) => html`<a href=${href("/item", { account, table, key: it.keyJson })}><${Key} text=${it.keyJson} /></a>` },
    { title: "Winner", cell: (it) => write(it.winnerRegion, it.winnerWrittenMs) },
    { title: "Loser", cell: (it) => write(it.loserRegion, it.loserWrittenMs) },
    { title: "Lost write", kind: "wide", cell: lost },
  ];
  const empty = html`<${Empty} title="No conflicts">No write to ${table} has recently lost a conflict in this region.<//>`;
  return html`<${Loaded} state=${state}>${({ conflicts, truncated }) => html`
    <${Table} columns=${columns} rows=${conflicts} empty=${empty} />
    ${truncated && html`<footer>These are the latest ${conflicts.length} conflicts.</footer>`}
  `}<//>`;
}

function Region({ name, peers, parameters }) {
  if (!peers.length) {
    return html`<${Card}><${Empty} title="This cluster has no peer regions">
      Set <code>spec.regions</code> in two clusters to share tables between them.${" "}
      <code>make run-regions</code> runs an example.
    <//><//>`;
  }
  const shared = peers.flatMap((peer) => peer.tables).map((it) => [it.account, it.name]);
  const isChosen = parameters.account && parameters.table;
  const [account, table] = isChosen ? [parameters.account, parameters.table] : (shared[0] ?? []);
  const options = new Map([...shared, [account, table]].filter((it) => it[0]).map((it) => [JSON.stringify(it), `${it[1]} ${format.owner(it[0])}`]));
  const choose = (value) => setParameters({ account: JSON.parse(value)[0], table: JSON.parse(value)[1] });
  const select = table && html`<${Select} aria-label="Table" value=${JSON.stringify([account, table])} options=${[...options]} onChange=${choose} />`;
  return html`${peers.map((peer) => html`<${Peer} own=${name} peer=${peer} />`)}
    <${Card} title="Conflicts" aside=${select}>
      ${table ? html`<${Conflicts} key=${account + table} account=${account} table=${table} />`
        : html`<${Empty}>No table has a replica in another region.<//>`}
    <//>`;
}

export function Regions({ parameters }) {
  const state = usePoll("Regions");
  const lead = "The lag is the age of the oldest write that a peer has not acknowledged.";
  return html`<${Page} title="Regions" lead=${lead}>
    <${Loaded} state=${state}>${(data) => html`<${Region} ...${data} parameters=${parameters} />`}<//>
  <//>`;
}
