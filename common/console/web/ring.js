// Draws the ring. Each zone has a circle, because each zone holds its own replica of a partition.
// An arc ends at a token, and has the color of that token's node.

import * as format from "./format.js";
import { html } from "./ui.js";

const OUTER = 168;
const COLORS = 10;
/** With more nodes, the center shows only those that send or receive a replica. */
const BADGES_MAX = 10;

/** Returns the CSS class that gives a node its color. */
export function colorOf(id) {
  return `c${(id + COLORS - 1) % COLORS}`;
}

/** Returns the point at a fraction of a clockwise turn from the top. */
function polar(radius, turn) {
  const angle = turn * 2 * Math.PI;
  return [radius * Math.sin(angle), -radius * Math.cos(angle)].map((it) => Number(it.toFixed(2)));
}

/** Returns by node ID the path of its arcs, for the nodes of one zone. */
function arcsOf(nodes, radius) {
  const position = (token) => parseInt(token, 16) / 16 ** token.length;
  const tokens = nodes.flatMap((node) => node.tokens.map((token) => [position(token), node.id]));
  tokens.sort((a, b) => a[0] - b[0]);
  const paths = new Map();
  tokens.forEach(([end, id], at) => {
    const previous = at === 0 ? tokens.at(-1)[0] - 1 : tokens[at - 1][0];
    // The gap marks the previous token.
    const start = previous + Math.min(0.0022, (end - previous) / 4);
    const arc = `M${polar(radius, start)}A${radius},${radius} 0 ${Number(end - start > 0.5)} 1 ${polar(radius, end)}`;
    paths.set(id, (paths.get(id) ?? "") + arc);
  });
  return paths;
}

function Center({ nodes, moves, radius }) {
  const isMoving = (node) => moves.some((move) => move.from === node.id || move.to === node.id);
  const shown = nodes.length <= BADGES_MAX ? nodes : nodes.filter(isMoving).slice(0, BADGES_MAX);
  const place = (at) => polar(shown.length > 1 ? radius : 0, at / shown.length);
  const places = new Map(shown.map((node, at) => [node.id, place(at)]));
  const drawn = moves.filter((move) => places.has(move.from) && places.has(move.to));
  const pairs = Map.groupBy(drawn, (move) => `${move.from} ${move.to}`);
  const arrow = ([{ from, to }]) => {
    const [a, b] = [places.get(from), places.get(to)];
    const bend = [(a[0] + b[0]) / 5 + (a[1] - b[1]) / 8, (a[1] + b[1]) / 5 + (b[0] - a[0]) / 8];
    const beside = (point) => {
      const share = 20 / Math.hypot(bend[0] - point[0], bend[1] - point[1]);
      return point.map((value, axis) => value + (bend[axis] - value) * share);
    };
    return html`<path class="move" d="M${beside(a)}Q${bend} ${beside(b)}" marker-end="url(#arrow)" />`;
  };
  return html`${[...pairs.values()].map(arrow)}
    ${shown.map((node) => html`<g class="node ${colorOf(node.id)} ${node.isDown && "down"}"
      transform="translate(${places.get(node.id)})">
      <title>${node.name}</title><circle r="14" /><text>${node.id}</text>
    </g>`)}`;
}

/** `arcs` counts the partitions in equal parts of the ring. `selected` is a node ID or null. */
export function Ring({ nodes, arcs, moves, selected, onSelect }) {
  const zones = [...Map.groupBy(nodes.filter((node) => node.tokens.length), (node) => node.zone)];
  zones.sort((a, b) => a[0].localeCompare(b[0]));
  const pitch = Math.min(22, 66 / zones.length);
  const most = Math.max(...arcs, 1);
  const bar = (count, at) => {
    const turn = (at + 0.5) / arcs.length;
    return count ? `M${polar(OUTER + 15, turn)}L${polar(OUTER + 17 + (11 * count) / most, turn)}` : "";
  };
  const circle = ([zone, members], at) => {
    const radius = OUTER - at * pitch;
    const paths = arcsOf(members, radius);
    const arc = (node) => {
      const state = node.isDown ? "down" : selected != null && selected !== node.id && "faded";
      return html`<path class="arcs ${colorOf(node.id)} ${state}" d=${paths.get(node.id)}
        stroke-width=${pitch - 5} onPointerEnter=${() => onSelect(node.id)} onPointerLeave=${() => onSelect(null)}>
        <title>${node.name} in zone ${zone}: ${format.plural(node.tokens.length, "token")}</title>
      </path>`;
    };
    return members.map(arc);
  };
  const names = zones.map(([zone]) => zone).join(", ");
  return html`<figure class="ring">
    <svg viewBox="-200 -200 400 400" role="img"
      aria-label="The ring, with ${format.plural(nodes.length, "node")} and ${format.plural(moves.length, "move")}">
      <marker id="arrow" viewBox="0 0 6 6" refX="4" refY="3" markerWidth="4" markerHeight="4" orient="auto">
        <path d="M0,0L6,3L0,6Z" />
      </marker>
      <path class="partitions" d=${arcs.map(bar).join("")} />
      ${zones.map(circle)}
      <${Center} nodes=${nodes} moves=${moves} radius=${78} />
    </svg>
    <figcaption>
      ${zones.length > 1 ? `From the outside: zones ${names}.` : `All nodes are in zone ${names}.`}
      ${" "}Each arc ends at a token of its node. The outer marks are partitions, and arrows are moves.
    </figcaption>
  </figure>`;
}
