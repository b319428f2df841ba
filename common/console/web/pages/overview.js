// The overview: health, traffic, the ring, the nodes and the conditions.

import { useState } from "../vendor/hooks.mjs";
import { call, useLoad, usePoll } from "../api.js";
import { Chart, STEPS, clusterTraffic, requestRate } from "../chart.js";
import * as format from "../format.js";
import { Ring, colorOf } from "../ring.js";
import { href } from "../router.js";
import { Badge, Card, Empty, Icon, Loaded, Notice, Page, Progress, SourceNotice, Table, html } from "../ui.js";
import { MoveTable } from "./jobs.js";
import { HEALTH } from "./partitions.js";

const HEALTHY_IF_TRUE = ["Ready", "FaultTolerant", "BackupReady", "AccessReady", "RegionsReady"];
const INFORMATIVE = ["Progressing", "RestartPending", "Paused", "Hibernated"];
const CRITICAL = ["Ready", "DataLost", "DataInconsistent"];
/** These repeat another condition for deployment tools. */
const REPEATED = ["Reconciling", "Stalled"];
const TONES = ["critical", "warning", "info", "ok"];

function toneOf({ type, status }) {
  if (status === (HEALTHY_IF_TRUE.includes(type) ? "True" : "False")) return "ok";
  if (INFORMATIVE.includes(type)) return "info";
  return CRITICAL.includes(type) ? "critical" : "warning";
}

/** Fetches the state of each node. After the first time, only the latest steps are transferred. */
async function loadNodes(before) {
  const isRecent = before && Date.now() - before.at < 20_000;
  const nodes = await call("Nodes", { steps: isRecent ? 6 : STEPS });
  const join = (node) => {
    const old = before?.nodes.get(node.id);
    const first = node.traffic?.[0]?.timeMs ?? Infinity;
    const earlier = old?.traffic.filter((step) => step.timeMs < first) ?? [];
    const traffic = [...earlier, ...(node.traffic ?? [])].slice(-STEPS);
    return [node.id, { latencyBounds: old?.latencyBounds, ...node, traffic }];
  };
  return { at: Date.now(), nodes: new Map(nodes.map(join)) };
}

/** Adds what a node reports about itself to its record in the metadata. */
function withState(node, live) {
  const isStarting = node.incarnation === 0;
  const isDown = !isStarting && (node.state === "Down" || node.downSinceMs > 0 || Boolean(live?.error));
  const problem = node.damage || live?.symptom || (live?.writesRejected && "The disk is nearly full.");
  let state = [node.state, node.state === "Up" ? "ok" : "info"];
  if (problem) state = [node.damage ? "Damaged" : "Unhealthy", "warning"];
  if (isDown) state = [node.downSinceMs ? "Down" : "Not responding", "critical"];
  return { ...node, live, isDown, badge: state, detail: live?.error || problem || live?.notReadyReason };
}

/** Returns the tone and the sentence that sum up the cluster's health. */
function verdict({ cluster, health, source }, nodes, conditions) {
  const down = nodes.filter((node) => node.isDown);
  const are = (count) => (count === 1 ? "is" : "are");
  const downText = `${down.length} of ${format.plural(nodes.length, "node")} ${are(down.length)} not responding`;
  const share = (count) => `${format.count(count)} of ${format.plural(cluster.partitions, "partition")} ${are(count)}`;
  const worst = conditions.find((condition) => condition.type !== "Ready" && condition.tone === "critical");
  const warning = conditions.find((condition) => ["critical", "warning"].includes(condition.tone));
  const unhealthy = nodes.find((node) => node.badge[1] === "warning");
  if (down.filter((node) => cluster.metaVoters.includes(node.id)).length * 2 > cluster.metaVoters.length) {
    return ["critical", `The cluster has lost its quorum: ${downText}.`];
  }
  if (health.unavailable) return ["critical", `${share(health.unavailable)} unavailable.`];
  if (worst) return ["critical", `The cluster needs attention: the condition ${worst.type} is ${worst.status}.`];
  if (!source.hasReports) return ["warning", down.length ? `The cluster has no metadata leader, and ${downText}.` : "The metadata leader cannot be reached."];
  if (down.length) return ["warning", `The cluster is serving, but ${downText}.`];
  if (health.underReplicated) return ["warning", `The cluster is serving, but ${share(health.underReplicated)} under-replicated.`];
  if (unhealthy) return ["warning", `The cluster is serving, but ${unhealthy.name} is unhealthy.`];
  if (warning) return ["warning", `All nodes are up, but the condition ${warning.type} is ${warning.status}.`];
  if (cluster.movesLeft) return ["info", `The cluster is healthy, and is rebalancing ${format.plural(cluster.movesLeft, "partition")}.`];
  if (health.unknown) return ["info", `All nodes are up, and ${share(health.unknown)} about to report.`];
  const all = nodes.length === 1 ? "its node is up" : `all ${nodes.length} nodes are up`;
  return ["ok", `The cluster is healthy: ${all}, and no partition lacks a replica.`];
}

function Summary({ tone, sentence, cluster, health }) {
  const unhealthy = ["unavailable", "underReplicated", "unknown"].filter((state) => health[state]);
  return html`<section class="summary ${tone}" aria-label="Health">
    <span class="mark"><${Icon} name=${tone} /></span>
    <p role="status">${sentence}</p>
    <div class="row">
      ${unhealthy.map((state) => html`<a href=${href("/partitions", { health: state })}>
        ${format.count(health[state])} ${HEALTH[state][0].toLowerCase()}
      </a>`)}
      <a href="#/partitions">${format.plural(cluster.partitions, "partition")}</a>
      <a href="#/tables">${format.plural(cluster.tables, "table")}</a>
    </div>
  </section>`;
}

function Traffic({ nodes }) {
  const points = clusterTraffic(nodes);
  const lines = (...all) => all.map(([field, label, color]) => ({ field, label, color }));
  const other = points.some((point) => point.other >= 1) ? [["other", "other", "c3"]] : [];
  return html`<div class="charts">
    <${Chart} title="Requests per second" points=${points} show=${format.rate}
      lines=${lines(["reads", "reads", "c0"], ["writes", "writes", "c1"], ...other)} />
    <${Chart} title="Read latency" points=${points} show=${format.duration}
      lines=${lines(["readP50", "p50", "c0"], ["readP99", "p99", "c3"])} />
    <${Chart} title="Write latency" points=${points} show=${format.duration}
      lines=${lines(["writeP50", "p50", "c1"], ["writeP99", "p99", "c3"])} />
    <${Chart} title="Errors per second" points=${points} show=${format.rate}
      lines=${lines(["throttled", "throttled", "c2"], ["failed", "server errors", "c4"])} />
  </div>`;
}

function Disk({ live }) {
  if (!live?.diskTotalBytes) return "–";
  const percent = 100 * (1 - live.diskFreeBytes / live.diskTotalBytes);
  return html`<span title="${format.bytes(live.diskFreeBytes)} free">
    <${Progress} percent=${percent} tone=${percent >= 85 ? "warning" : "neutral"} />
  </span>`;
}

function NodeTable({ nodes, metaLeader, selected, onSelect }) {
  const name = (node) => html`<span class="swatch ${colorOf(node.id)}" />
    <a href=${href("/partitions", { node: node.id })} title=${node.live?.version && `Version ${node.live.version}`}>${node.name}</a>
    ${node.id === metaLeader && html` <span class="muted" title="This node leads the metadata.">★</span>`}`;
  const state = (node) => html`<${Badge} tone=${node.badge[1]}>${node.badge[0]}<//>
    ${node.detail && html`<p class="muted detail">${node.detail}</p>`}`;
  const requests = (node) => format.rate(node.isDown ? null : requestRate(node.live?.traffic.at(-1)));
  const columns = [
    { title: "Node", cell: name },
    { title: "Zone", cell: (node) => node.zone },
    { title: "State", cell: state },
    { title: "Tokens", kind: "number", cell: (node) => format.count(node.tokens.length) },
    { title: "Replicas", kind: "number", cell: (node) => format.count(node.replicas) },
    { title: "Leaders", kind: "number", cell: (node) => format.count(node.live?.leaders) },
    { title: "Requests/s", kind: "number", cell: requests },
    { title: "Disk", kind: "narrow", cell: (node) => html`<${Disk} live=${node.live} />` },
  ];
  const attributes = (node) => ({
    class: node.id === selected && "selected",
    onPointerEnter: () => onSelect(node.id),
    onPointerLeave: () => onSelect(null),
  });
  return html`<${Table} columns=${columns} rows=${nodes} attributes=${attributes} />`;
}

function Conditions({ conditions, resource }) {
  const link = (it) => html`<a href=${href("/runbook", { condition: it.type, reason: it.reason })}>${it.reason}</a>`;
  const columns = [
    { title: "Condition", cell: (it) => html`<strong>${it.type}</strong>` },
    { title: "Status", cell: (it) => html`<${Badge} tone=${it.tone}>${it.status}<//>` },
    { title: "Reason and runbook", cell: link },
    { title: "Message", kind: "wide", cell: (it) => it.message },
    { title: "Changed", cell: (it) => html`<span class="muted">${format.ago(Date.parse(it.lastTransitionTime))}</span>` },
  ];
  const empty = html`<${Empty}>No operator reports conditions for this cluster.<//>`;
  return html`<${Card} title="Conditions">
    <${Loaded} state=${resource}>${({ warnings = [] }) => html`
      ${warnings.map((warning) => html`<${Notice} tone="warning">${warning}<//>`)}
      <${Table} columns=${columns} rows=${conditions} empty=${empty} />
    `}<//>
  <//>`;
}

function Cluster({ data, live, conditions, isOutdated }) {
  const [selected, setSelected] = useState(null);
  const { cluster, health, source, arcs, moves } = data;
  const nodes = cluster.nodes.map((node) => withState(node, live?.get(node.id)));
  const [tone, sentence] = isOutdated
    ? ["critical", "The console cannot reach the cluster, so its health is unknown."]
    : verdict(data, nodes, conditions);
  const selection = { selected, onSelect: setSelected };
  const left = cluster.movesLeft > 0 && html`<a href="#/jobs">${format.count(cluster.movesLeft)} left</a>`;
  return html`<${Summary} tone=${tone} sentence=${sentence} cluster=${cluster} health=${health} />
    <${SourceNotice} source=${source} />
    <${Traffic} nodes=${[...(live?.values() ?? [])]} />
    <div class="columns ring-columns">
      <${Card} title="Ring" aside=${format.plural(cluster.replicationFactor, "replica")}>
        <${Ring} nodes=${nodes} arcs=${arcs} moves=${moves} ...${selection} />
      <//>
      <div class="stack">
        <${Card} title="Nodes" aside=${source.hasReports && `${format.bytes(nodes.reduce((sum, it) => sum + it.bytes, 0))} in all replicas`}>
          <${NodeTable} nodes=${nodes} metaLeader=${source.hasReports && cluster.metaLeader} ...${selection} />
        <//>
        <${Card} title="Moves in progress" aside=${left}>
          <${MoveTable} moves=${moves.slice(0, 4)} names=${Object.fromEntries(nodes.map((it) => [it.id, it.name]))} />
        <//>
      </div>
    </div>`;
}

export function Overview() {
  const cluster = usePoll("Cluster");
  const resource = usePoll("Resource");
  const nodes = useLoad(loadNodes, "", 3000);
  const conditions = (resource.data?.status?.conditions ?? [])
    .filter((condition) => !REPEATED.includes(condition.type))
    .map((condition) => ({ ...condition, tone: toneOf(condition) }))
    .sort((a, b) => TONES.indexOf(a.tone) - TONES.indexOf(b.tone));
  return html`<${Page} title="Overview">
    <${Loaded} state=${cluster}>${(data) => html`
      <${Cluster} data=${data} live=${nodes.data?.nodes} conditions=${conditions} isOutdated=${cluster.error} />
    `}<//>
    <${Conditions} conditions=${conditions} resource=${resource} />
  <//>`;
}
