// The small charts of the overview, and the sums of the nodes' traffic that they show.

import { useState } from "./vendor/hooks.mjs";
import * as format from "./format.js";
import { html } from "./ui.js";

/** The number of steps that a node keeps. */
export const STEPS = 60;

const sum = (values) => values.reduce((total, value) => total + value, 0);

/** Returns the requests per second in one step of one node. */
export function requestRate(step) {
  return step && (sum(step.reads) + sum(step.writes) + sum(step.other)) / step.seconds;
}

/** Estimates a quantile in ms from a histogram, as Prometheus does. */
function quantile(buckets, bounds, fraction) {
  let rank = sum(buckets) * fraction;
  if (rank === 0) return null;
  for (const [at, count] of buckets.entries()) {
    if (rank <= count) {
      const [low, high] = [bounds[at - 1] ?? 0, bounds[at] ?? bounds[at - 1]];
      return (low + ((high - low) * rank) / count) * 1000;
    }
    rank -= count;
  }
  return null;
}

/** Adds up the steps of all nodes. The result ends at the latest step that all have finished. */
export function clusterTraffic(nodes) {
  const withSteps = nodes.filter((node) => node.traffic?.length);
  const live = withSteps.filter((node) => !node.error);
  const end = Math.min(...live.map((node) => node.traffic.at(-1).timeMs));
  const all = withSteps.flatMap((node) => node.traffic).filter((step) => step.timeMs <= end);
  const bounds = withSteps[0]?.latencyBounds;
  const times = [...new Set(all.map((step) => step.timeMs))].sort((a, b) => a - b);
  return times.slice(-STEPS).map((timeMs) => {
    const steps = all.filter((step) => step.timeMs === timeMs);
    const total = (pick) => sum(steps.map((step) => pick(step) / step.seconds));
    const histogram = (name) => steps[0][name].map((_, at) => total((step) => step[name][at]));
    const [reads, writes, other] = ["reads", "writes", "other"].map(histogram);
    return {
      timeMs,
      reads: sum(reads),
      writes: sum(writes),
      other: sum(other),
      throttled: total((step) => step.throttled),
      failed: total((step) => step.failed),
      readP50: quantile(reads, bounds, 0.5),
      readP99: quantile(reads, bounds, 0.99),
      writeP50: quantile(writes, bounds, 0.5),
      writeP99: quantile(writes, bounds, 0.99),
    };
  });
}

/** Draws lines over time. A line is `{field, label, color}`. Pointing selects a time. */
export function Chart({ title, points, lines, show }) {
  const [pointed, setPointed] = useState(null);
  const last = Math.max(points.length - 1, 1);
  const selected = points[pointed ?? points.length - 1];
  const top = Math.max(...points.flatMap((point) => lines.map((line) => point[line.field] ?? 0)), 0);
  const y = (value) => 39 - (top ? (value / top) * 36 : 0);
  const runs = ({ field }) => {
    const runs = [[]];
    points.forEach((point, at) => {
      if (point[field] == null) runs.push([]);
      else runs.at(-1).push([(at / last) * 100, y(point[field])]);
    });
    return runs.filter((run) => run.length);
  };
  const point = (event) => {
    const box = event.currentTarget.getBoundingClientRect();
    const at = Math.round(((event.clientX - box.left) / box.width) * last);
    setPointed(Math.max(Math.min(at, points.length - 1), 0));
  };
  const period = points.length > 1 && format.duration(points.at(-1).timeMs - points[0].timeMs);
  const caption = pointed != null && selected ? format.clock(selected.timeMs) : period && `last ${period}`;
  return html`<section class="card chart" aria-label=${title}>
    <header><h2>${title}</h2><div class="aside">${caption}</div></header>
    <div class="figures">
      ${lines.map((line) => html`<div class=${line.color}>
        <strong>${show(selected?.[line.field])}</strong><span>${line.label}</span>
      </div>`)}
    </div>
    <small>${top > 0 && `peak ${show(top)}`}</small>
    <svg viewBox="0 0 100 40" preserveAspectRatio="none" aria-hidden="true"
      onPointerMove=${point} onPointerLeave=${() => setPointed(null)}>
      ${lines.toReversed().map((line) => runs(line).map((run) => html`<g class=${line.color}>
        <path class="area" d="M${run[0][0]},40L${run.join("L")}V40Z" />
        <path class="line" d="M${run.join("L")}h0" />
      </g>`))}
      ${pointed != null && html`<path class="cursor" d="M${(pointed / last) * 100},0V40" />`}
    </svg>
  </section>`;
}
