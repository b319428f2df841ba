// The heat map: key ranges from top to bottom, and time from left to right.

import { useEffect, useLayoutEffect, useMemo, useRef, useState } from "../vendor/hooks.mjs";
import { usePoll } from "../api.js";
import * as format from "../format.js";
import { href, setParameters } from "../router.js";
import { Card, Choice, Empty, Icon, Key, Loaded, Notice, Page, Table, TableLink, html } from "../ui.js";

const PERIODS = { "5m": 300_000, "15m": 900_000, "1h": 3_600_000, "24h": 86_400_000 };
/** A cell is `[firstRow, endRow, reads, writes, bytes]`. */
const METRICS = {
  requests: { label: "Requests", of: (cell) => cell[2] + cell[3], show: format.rate },
  reads: { label: "Reads", of: (cell) => cell[2], show: format.rate },
  writes: { label: "Writes", of: (cell) => cell[3], show: format.rate },
  bytes: { label: "Bytes", of: (cell) => cell[4], show: format.bytes },
};
/** The colors from no load to the highest. `style.css` has the same for the legend. */
const PALETTES = {
  light: [[244, 246, 251], [254, 227, 145], [251, 146, 60], [220, 38, 78], [88, 20, 110]],
  dark: [[21, 25, 38], [66, 32, 120], [182, 54, 121], [249, 130, 70], [252, 244, 170]],
};
const HEIGHT = 420;
/** The map starts with this many columns, and gets more as the history grows. */
const COLUMNS_MIN = 12;
const LABEL_HEIGHT = 18;

function color(palette, level) {
  const position = Math.min(level, 0.9999) * (palette.length - 1);
  const [low, high] = palette.slice(Math.floor(position));
  return `rgb(${low.map((value, at) => value + (high[at] - value) * (position % 1))})`;
}

/** Arranges a response in a grid. */
function gridOf(data, periodMs, metric) {
  const { stepMs, rows } = data;
  const end = (Math.floor(data.nowMs / stepMs) + 1) * stepMs;
  const known = Math.ceil((end - data.sinceMs) / stepMs);
  const width = Math.max(Math.min(known, periodMs / stepMs), COLUMNS_MIN);
  const start = end - width * stepMs;
  const columns = new Map(data.columns.map((column) => [(column.timeMs - start) / stepMs, column]));
  const before = [0];
  rows.forEach(([, , partitions]) => before.push(before.at(-1) + partitions));
  const partitionsOf = (cell) => before[cell[1]] - before[cell[0]];
  const valueOf = metric.of;
  let top = 0;
  for (const column of data.columns) top = Math.max(top, ...column.cells.map(valueOf));
  return { ...data, start, width, columns, partitionsOf, valueOf, top };
}

function draw(canvas, grid) {
  const scale = devicePixelRatio;
  [canvas.width, canvas.height] = [canvas.clientWidth * scale, HEIGHT * scale];
  const style = getComputedStyle(canvas);
  const isDark = style.colorScheme === "dark" || (style.colorScheme !== "light" && matchMedia("(prefers-color-scheme: dark)").matches);
  const palette = PALETTES[isDark ? "dark" : "light"];
  const pen = canvas.getContext("2d");
  const x = (column) => Math.round((column / grid.width) * canvas.width);
  const y = (row) => Math.round((row / grid.rows.length) * canvas.height);
  for (const [at, column] of grid.columns) {
    pen.fillStyle = color(palette, 0);
    pen.fillRect(x(at), 0, x(at + 1) - x(at), canvas.height);
    // The hottest cell is drawn last and has a minimum height, so that it shows among thousands.
    for (const cell of column.cells.toSorted((a, b) => grid.valueOf(a) - grid.valueOf(b))) {
      pen.fillStyle = color(palette, Math.sqrt(grid.valueOf(cell) / (grid.top || 1)));
      pen.fillRect(x(at), y(cell[0]), x(at + 1) - x(at), Math.max(y(cell[1]) - y(cell[0]), 2 * scale));
    }
  }
  pen.fillStyle = style.borderColor;
  grid.rows.forEach(([keyspace], row) => {
    const isFirst = row > 0 && grid.rows[row - 1][0] !== keyspace;
    if (isFirst && grid.keyspaces.length < 60) pen.fillRect(0, y(row) - scale, canvas.width, 2 * scale);
  });
  const splits = [...grid.columns].flatMap(([at, column]) => column.splits.map(([row]) => [x(at), y(row)]));
  Object.assign(pen, { strokeStyle: style.color, fillStyle: style.backgroundColor, lineWidth: 1.5 * scale });
  for (const [left, top] of splits) {
    if (splits.length <= 20) {
      pen.setLineDash([5 * scale, 4 * scale]);
      pen.stroke(new Path2D(`M${left},${top}H${canvas.width}`));
      pen.setLineDash([]);
    }
    const size = (splits.length <= 20 ? 6 : 3) * scale;
    const diamond = new Path2D(`M${left - size},${top}l${size},${-size} ${size},${size} ${-size},${size}Z`);
    pen.fill(diamond);
    pen.stroke(diamond);
  }
}

/** Labels the tables and the first keys of the rows, as far as there is space. */
function RowLabels({ grid: { rows, keyspaces } }) {
  const labels = [];
  let free = 0;
  const top = (row) => (row / rows.length) * HEIGHT;
  rows.forEach(([keyspace, key], row) => {
    if (top(row) < free) return;
    const style = { top: `${top(row)}px` };
    const next = Math.min(row + Math.ceil(LABEL_HEIGHT / top(1)), rows.length - 1);
    if (rows[row - 1]?.[0] !== keyspace) {
      const { account, table } = keyspaces[keyspace];
      const name = format.keyspace(keyspaces[keyspace]);
      const title = `Show only ${table} ${format.owner(account)}`;
      labels.push(html`<button class="link" style=${style} title=${title} onClick=${() => setParameters({ account, table })}>${name}</button>`);
    } else if (top(1) >= LABEL_HEIGHT || rows[next][0] === keyspace) {
      labels.push(html`<code style=${style} title=${key}>${format.key(key)}</code>`);
    } else {
      return;
    }
    free = top(row) + LABEL_HEIGHT;
  });
  return html`<div class="row-labels">${labels}</div>`;
}

function TimeLabels({ grid: { start, width, stepMs } }) {
  const every = [3, 6, 12, 18, 30, 36, 60].find((columns) => width / columns <= 8);
  const times = Array.from({ length: width }, (_, at) => [at, start + at * stepMs]);
  return html`<div class="time-labels">
    ${times.filter(([, time]) => time % (every * stepMs) === 0).map(([at, time]) => html`
      <span style=${{ left: `${(at / width) * 100}%` }}>${format.clock(time, every * stepMs < 60_000)}</span>
    `)}
  </div>`;
}

function Details({ grid, at, row }) {
  const column = grid.columns.get(at);
  const cell = column?.cells.find(([first, end]) => first <= row && row < end) ?? [row, row + 1, 0, 0, 0];
  const [keyspace, start] = grid.rows[cell[0]];
  const end = grid.rows[cell[1]]?.[0] === keyspace ? grid.rows[cell[1]][1] : "";
  const percent = (value, total) => `${(value / total) * 100}%`;
  const outline = {
    left: percent(at, grid.width), width: percent(1, grid.width),
    top: percent(cell[0], grid.rows.length), height: percent(cell[1] - cell[0], grid.rows.length),
  };
  const place = {
    ...(at < grid.width / 2 ? { left: percent(at + 1, grid.width) } : { right: percent(grid.width - at, grid.width) }),
    top: `min(${percent(row, grid.rows.length)}, 100% - 130px)`,
  };
  const load = `${format.rate(cell[2])} reads, ${format.rate(cell[3])} writes and ${format.bytes(cell[4])} per second`;
  return html`<div class="outline" style=${outline} />
    <div class="tooltip" style=${place} role="status">
      <strong>${format.keyspace(grid.keyspaces[keyspace])}</strong>
      <span><${Key} text=${start} otherwise="start" /> → <${Key} text=${end} otherwise="end" /></span>
      <span>${column ? load : "Nothing was recorded."}</span>
      <span class="muted">
        ${format.clock(grid.start + at * grid.stepMs)}, now ${format.plural(grid.partitionsOf(cell), "partition")}
      </span>
    </div>`;
}

function Canvas({ grid, pointed, onPoint }) {
  const canvas = useRef();
  useLayoutEffect(() => {
    const redraw = () => draw(canvas.current, grid);
    const events = [[window, "resize"], [window, "theme"], [matchMedia("(prefers-color-scheme: dark)"), "change"]];
    redraw();
    events.forEach(([target, name]) => target.addEventListener(name, redraw));
    return () => events.forEach(([target, name]) => target.removeEventListener(name, redraw));
  }, [grid]);
  const point = (at, row) => {
    const clamp = (value, size) => Math.max(Math.min(Math.floor(value), size - 1), 0);
    onPoint({ at: clamp(at, grid.width), row: clamp(row, grid.rows.length) });
  };
  const onPointerMove = ({ offsetX, offsetY, target }) =>
    point((offsetX / target.clientWidth) * grid.width, (offsetY / HEIGHT) * grid.rows.length);
  const onKeyDown = (event) => {
    const move = { ArrowLeft: [-1, 0], ArrowRight: [1, 0], ArrowUp: [0, -1], ArrowDown: [0, 1] }[event.key];
    if (!move) return;
    event.preventDefault();
    if (pointed) point(pointed.at + move[0], pointed.row + move[1]);
    else point(grid.width, 0);
  };
  return html`<div class="plot">
    <canvas ref=${canvas} tabindex="0" role="img" aria-label="The load of key ranges over time. The arrow keys select a cell."
      onPointerMove=${onPointerMove} onKeyDown=${onKeyDown}
      onPointerLeave=${() => onPoint(null)} onBlur=${() => onPoint(null)} />
    ${pointed && pointed.row < grid.rows.length && html`<${Details} grid=${grid} ...${pointed} />`}
  </div>`;
}

function HotKeys({ grid, column }) {
  const keys = new Map();
  for (const { timeMs, keys: sampled } of column ? [column] : grid.columns.values()) {
    for (const [keyspace, key, rate] of sampled) {
      const id = `${keyspace} ${key}`;
      if (!(keys.get(id)?.rate > rate)) keys.set(id, { keyspace: grid.keyspaces[keyspace], key, rate, timeMs });
    }
  }
  const key = ({ keyspace: { account, table, index }, key }) => {
    const text = html`<${Key} text=${key} />`;
    return index || !key.endsWith("}") ? text : html`<a href=${href("/item", { account, table, key })}>${text}</a>`;
  };
  const columns = [
    { title: "Key", cell: key },
    { title: "Table", cell: (it) => html`<${TableLink} ...${it.keyspace} />` },
    { title: "Requests/s", kind: "number", cell: (it) => format.rate(it.rate) },
    { title: "At", kind: "number", cell: (it) => format.clock(it.timeMs) },
  ];
  const rows = [...keys.values()].sort((a, b) => b.rate - a.rate).slice(0, 10);
  const empty = html`<${Empty}>Keys are sampled in partitions with at least 100 requests per second.<//>`;
  return html`<${Card} title="Hottest keys" aside=${column ? "At the selected time" : "At their peak"}>
    <${Table} columns=${columns} rows=${rows} empty=${empty} />
  <//>`;
}

function Splits({ grid }) {
  const all = [...grid.columns.values()].flatMap(({ timeMs, splits }) => splits.map(([row, id]) => ({ timeMs, id, row: grid.rows[row] })));
  const columns = [
    { title: "Time", cell: (it) => format.clock(it.timeMs) },
    { title: "Table", cell: (it) => html`<${TableLink} ...${grid.keyspaces[it.row[0]]} />` },
    { title: "Split at", cell: (it) => html`<${Key} text=${it.row[1]} />` },
    { title: "New partition", kind: "number", cell: (it) => it.id },
  ];
  const empty = html`<${Empty}>No partition has split in this period.<//>`;
  return html`<${Card} title="Splits" aside=${all.length > 10 && `The latest 10 of ${format.count(all.length)}`}>
    <${Table} columns=${columns} rows=${all.reverse().slice(0, 10)} empty=${empty} />
  <//>`;
}

function HeatMap({ data, periodMs, metric }) {
  const grid = useMemo(() => gridOf(data, periodMs, metric), [data, periodMs, metric]);
  const [pointed, setPointed] = useState(null);
  useEffect(() => setPointed(null), [periodMs]);
  const isYoung = data.nowMs - data.sinceMs < periodMs;
  const leaderless = data.leaderless.length > 0 && html`<${Notice}>
    Leaderless tables report no load, so the map leaves out ${data.leaderless.join(", ")}.
  <//>`;
  const map = html`<div class="heat">
    <${RowLabels} grid=${grid} /><${Canvas} grid=${grid} pointed=${pointed} onPoint=${setPointed} />
    <${TimeLabels} grid=${grid} />
  </div>`;
  const empty = html`<${Empty} title="No load in this period">The map appears a few seconds after a table gets requests.<//>`;
  return html`${leaderless}
    <${Card}>
      ${grid.rows.length ? map : empty}
      <footer>
        <span>${isYoung && `The history begins at ${format.clock(data.sinceMs)}, when this metadata leader took over.`}</span>
        ${grid.rows.length > 0 && html`<span class="legend">
          ◇ Split <span class="spacer" /> 0 <i /> ${metric.show(grid.top)} per second
        </span>`}
      </footer>
    <//>
    <div class="columns">
      <${HotKeys} grid=${grid} column=${pointed && grid.columns.get(pointed.at)} /><${Splits} grid=${grid} />
    </div>`;
}

export function Heat({ parameters: { account, table, ...parameters } }) {
  const period = Object.keys(PERIODS).find((it) => it === parameters.period) ?? "15m";
  const metric = Object.keys(METRICS).find((it) => it === parameters.metric) ?? "requests";
  const periodMs = PERIODS[period];
  const state = usePoll("Heat", { periodMs, account, table }, periodMs > PERIODS["15m"] ? 15_000 : 5000);
  const actions = html`
    ${table && html`<button onClick=${() => setParameters({ account: "", table: "" })}>${table} <${Icon} name="close" /></button>`}
    <${Choice} label="Metric" value=${metric} options=${Object.entries(METRICS).map(([it, { label }]) => [it, label])}
      onChange=${(metric) => setParameters({ metric })} />
    <${Choice} label="Period" value=${period} options=${Object.keys(PERIODS).map((it) => [it, it])}
      onChange=${(period) => setParameters({ period })} />`;
  return html`<${Page} title="Heat map" lead="The load of each key range over time." actions=${actions}>
    <${Loaded} state=${state}>${(data) => html`<${HeatMap} data=${data} periodMs=${periodMs} metric=${METRICS[metric]} />`}<//>
  <//>`;
}
