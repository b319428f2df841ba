// The progress of background work.

import { usePoll } from "../api.js";
import * as format from "../format.js";
import { Badge, Card, Empty, Facts, Loaded, Notice, Page, Progress, Table, TableLink, html } from "../ui.js";

/** The label and the tone of each value of the enums in `backup.proto`. */
const BACKUP_STATES = [null, ["Creating", "info"], ["Verifying", "info"], ["Available", "ok"], ["Failed", "critical"]];
const WORK_STATES = [null, ["Running", "info"], ["Completed", "ok"], ["Failed", "critical"], ["Cancelled", "neutral"]];
const TRANSFER_KINDS = ["", "Export", "Import"];

function Work({ percentDone, secondsLeft }) {
  const left = secondsLeft == null ? "" : `, ${format.duration(secondsLeft * 1000)} left`;
  return html`<${Progress} percent=${percentDone} label="${percentDone}%${left}" />`;
}

/** The total is an estimate, and is left out if it is evidently too low. */
function Copied({ done, total }) {
  if (total <= done) return format.bytes(done);
  return html`<${Progress} percent=${(100 * done) / total} label="${format.bytes(done)} of ${format.bytes(total)}" />`;
}

function stateColumn(states) {
  const cell = ({ state, progress, error }) => {
    const [label, tone] = states[state] ?? ["Unknown", "neutral"];
    return html`<div class="row"><${Badge} tone=${tone}>${label}<//>${tone === "info" && progress && html`<${Work} ...${progress} />`}</div>
      ${error && html`<p class="error">${error}</p>`}`;
  };
  return { title: "State", kind: "wide", cell };
}

function list(names) {
  return names.slice(0, 3).join(", ") + (names.length > 3 ? ` and ${names.length - 3} more` : "");
}

/** `names` has the name of each node by its ID. */
export function MoveTable({ moves, names }) {
  const name = (id) => (id ? (names[id] ?? `node ${id}`) : "–");
  const columns = [
    { title: "Partition", cell: (move) => html`${move.group} <span class="muted">${move.table}</span>` },
    { title: "Move", cell: (move) => `${name(move.from)} → ${name(move.to)}` },
    { title: "Step", cell: (move) => html`<${Badge} tone="info">${move.step}<//>` },
    { title: "Copied", cell: (move) => html`<${Copied} done=${move.bytesDone} total=${move.bytes} />` },
  ];
  return html`<${Table} columns=${columns} rows=${moves} empty=${html`<${Empty}>No replica is moving.<//>`} />`;
}

function Rebalancing({ progress: { moves, movesLeft, bytesDone, bytesLeft, bytesPerSecond }, splits, names }) {
  const facts = [
    ["Partitions left", format.count(movesLeft)],
    ["Copied", html`<${Copied} done=${bytesDone} total=${bytesDone + bytesLeft} />`],
    ["Rate", `${format.bytes(bytesPerSecond)}/s`],
    ["Time left", format.duration(bytesPerSecond > 0 ? (1000 * bytesLeft) / bytesPerSecond : null)],
  ];
  const splitColumns = [
    { title: "Splitting partition", cell: (it) => it.id },
    { title: "Table", cell: (it) => html`<${TableLink} ...${it.keyspace} />` },
    { title: "New partition", cell: (it) => it.child },
  ];
  return html`<${Card} title="Rebalancing">
    ${movesLeft > 0 && html`<${Facts} facts=${facts} />`}
    <${MoveTable} moves=${moves} names=${names} />
    <${Table} columns=${splitColumns} rows=${splits} />
  <//>`;
}

function Scrub({ scrub }) {
  if (!scrub) return html`<${Empty}>No scrub has compared the replicas yet. The command <code>verify</code> starts one.<//>`;
  const { table, startedMs, endedMs, unverified, percentDone, findings } = scrub;
  let result = html`<${Work} percentDone=${percentDone ?? 0} />`;
  if (endedMs) {
    const [tone, label] = findings.length ? ["critical", format.plural(findings.length, "finding")]
      : unverified ? ["warning", `${format.plural(unverified, "partition")} not verified`] : ["ok", "No differences"];
    result = html`<${Badge} tone=${tone}>${label}<//>`;
  }
  const facts = [["Scope", table ?? "All tables"], ["Started", format.dateTime(startedMs)], [endedMs ? "Result" : "Progress", result]];
  return html`<${Facts} facts=${facts} />${findings.map((it) => html`<${Notice} tone="critical">${it}<//>`)}`;
}

const BUILDS = [
  { title: "Index", cell: (it) => html`<${TableLink} ...${it} />` },
  { title: "Progress", kind: "wide", cell: (it) => html`<${Work} ...${it} />` },
];
const BACKUPS = [
  { title: "Name", cell: (it) => it.name || it.id },
  { title: "Tables", cell: (it) => list(it.tables.map((table) => table.name)) },
  stateColumn(BACKUP_STATES),
  { title: "As of", cell: (it) => format.dateTime(it.timeMs) },
  { title: "Size", kind: "number", cell: (it) => format.bytes(it.bytes) },
];
const LOADED = [
  stateColumn(WORK_STATES),
  { title: "Started", cell: (it) => format.dateTime(it.startedMs) },
  { title: "Items", kind: "number", cell: (it) => format.count(it.items) },
];
const RESTORES = [
  { title: "Tables", cell: (it) => list(it.tables.map(({ source, target }) => `${source?.name} → ${target}`)) },
  ...LOADED,
];
const TRANSFERS = [
  { title: "Kind", cell: (it) => TRANSFER_KINDS[it.kind] },
  { title: "Table", cell: (it) => it.table?.name },
  ...LOADED,
];

function List({ title, aside, columns, rows, empty }) {
  return html`<${Card} title=${title} aside=${aside}>
    <${Table} columns=${columns} rows=${rows} empty=${html`<${Empty}>${empty}<//>`} />
  <//>`;
}

export function Jobs() {
  const state = usePoll("Jobs");
  return html`<${Page} title="Jobs" lead="Work that the cluster does in the background.">
    <${Loaded} state=${state}>${(jobs) => {
      const { archive, indexBuilds } = jobs.progress;
      const recovery = archive && `Point-in-time recovery of ${format.plural(archive.tables, "table")} lags by ${format.duration(archive.lagMs)}`;
      return html`
        ${!jobs.hasReports && html`<${Notice} tone="warning">The metadata leader cannot be reached, so progress is missing or outdated.<//>`}
        <${Rebalancing} ...${jobs} />
        <div class="columns">
          <${List} title="Index builds" columns=${BUILDS} rows=${indexBuilds} empty="No index is being built." />
          <${Card} title="Latest scrub"><${Scrub} scrub=${jobs.scrub} /><//>
        </div>
        ${archive?.damage.map((it) => html`<${Notice} tone="critical">${it}<//>`)}
        <${List} title="Backups" aside=${recovery} columns=${BACKUPS} rows=${jobs.backups} empty="The cluster has no backups." />
        <${List} title="Restores" columns=${RESTORES} rows=${jobs.restores} empty="No restore has run recently." />
        <${List} title="Exports and imports" columns=${TRANSFERS} rows=${jobs.transfers} empty="No export or import has run recently." />`;
    }}<//>
  <//>`;
}
