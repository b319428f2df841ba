// The list of tables, and the page of one table.

import { useContext } from "../vendor/hooks.mjs";
import { dynamo, useLoad, usePoll } from "../api.js";
import * as format from "../format.js";
import { typeName } from "../item.js";
import { href, setParameters, wholeNumber } from "../router.js";
import { Badge, Card, Empty, Facts, Input, Loaded, Notice, Page, Pager, Progress, Session, Table, html } from "../ui.js";
import { Items } from "./items.js";

function Badges({ state, isLeaderless, isGlobal }) {
  return html`<span class="row">
    <${Badge} tone=${state === "Active" ? "ok" : "info"}>${state}<//>
    ${isLeaderless && html`<${Badge}>Leaderless<//>`}${isGlobal && html`<${Badge}>Global<//>`}
  </span>`;
}

/** `keys` is a list of `[name, type]`. */
function Keys({ keys }) {
  if (!keys.length) return "–";
  return keys.map(([name, type], at) => html`${at > 0 && ", "}<code class="clip">${name}</code> <span class="muted">${typeName(type)}</span>`);
}

function TableList({ tables, search }) {
  const place = (it) => ({ account: it.account, table: it.name });
  const owners = { title: "Owner", cell: (it) => format.owner(it.account) || "default account" };
  const columns = [
    { title: "Name", cell: (it) => html`<a href=${href("/table", place(it))}><strong>${it.name}</strong></a>` },
    ...(tables.some((it) => format.owner(it.account)) ? [owners] : []),
    { title: "State", cell: (it) => html`<${Badges} ...${it} />` },
    { title: "Key", cell: (it) => html`<${Keys} keys=${it.keys} />` },
    { title: "Indexes", kind: "number", cell: (it) => it.indexes },
    { title: "Partitions", kind: "number", cell: (it) => html`<a href=${href("/partitions", place(it))}>${format.count(it.partitions)}</a>` },
    { title: "Reads/s", kind: "number", cell: (it) => format.rate(it.reads) },
    { title: "Writes/s", kind: "number", cell: (it) => format.rate(it.writes) },
    { title: "Size", kind: "number", cell: (it) => format.bytes(it.bytes) },
  ];
  const empty = search
    ? html`<${Empty} title="No table matches"><a href="#/tables">Clear the search.</a><//>`
    : html`<${Empty} title="No tables yet">Create one with an AWS SDK, the AWS CLI or a <code>KvTable</code>.<//>`;
  return html`<${Table} columns=${columns} rows=${tables} empty=${empty} />`;
}

export function Tables({ parameters: { search = "", ...parameters } }) {
  const offset = wholeNumber(parameters.offset) ?? 0;
  const state = usePoll("Tables", { search, offset });
  const actions = html`<${Input} label="Search" type="search" placeholder="Search tables" value=${search}
    onChange=${(search) => setParameters({ search, offset: "" })} />`;
  return html`<${Page} title="Tables" lead="The tables of all accounts. Sizes are estimates." actions=${actions}>
    <${Loaded} state=${state}>${(data) => html`
      ${data.tables.some((it) => it.bytes == null) && html`<${Notice} tone="warning">
        The metadata leader cannot be reached, so this list may be outdated. <a href="#/">Check the cluster.</a>
      <//>`}
      <${Card}><${TableList} tables=${data.tables} search=${search} /><${Pager} offset=${offset} ...${data} /><//>
    `}<//>
  <//>`;
}

/** Returns the table and its indexes, each with its `hash` and `range` keys as `[name, type]`. */
function sourcesOf(description) {
  const types = new Map(description.AttributeDefinitions.map((it) => [it.AttributeName, it.AttributeType]));
  const source = (kind) => (it) => {
    const keys = (role) => it.KeySchema.filter((key) => key.KeyType === role).map((key) => [key.AttributeName, types.get(key.AttributeName)]);
    return { kind, name: it.IndexName ?? "", hash: keys("HASH"), range: keys("RANGE"), description: it };
  };
  return [
    source("Table")(description),
    ...(description.LocalSecondaryIndexes ?? []).map(source("Local")),
    ...(description.GlobalSecondaryIndexes ?? []).map(source("Global")),
  ];
}

function Schema({ account, table, description, sources: [own, ...indexes], summary }) {
  const settings = useLoad(async () => {
    // A setting that cannot be read is shown as unknown.
    const describe = (operation) => dynamo(account, operation, { TableName: table }).catch(() => ({}));
    const [ttl, backups] = await Promise.all([describe("DescribeTimeToLive"), describe("DescribeContinuousBackups")]);
    return { ttl: ttl.TimeToLiveDescription, recovery: backups.ContinuousBackupsDescription?.PointInTimeRecoveryDescription };
  }, "");
  const word = (status) => (status ? status[0] + status.slice(1).toLowerCase().replaceAll("_", " ") : "–");
  const { ttl, recovery } = settings.data ?? {};
  const stream = description.StreamSpecification;
  const facts = [
    ["Partition key", html`<${Keys} keys=${own.hash} />`],
    ["Sort key", html`<${Keys} keys=${own.range} />`],
    ["Size", format.bytes(summary.bytes)],
    ["Created", format.dateTime(description.CreationDateTime * 1000)],
    ["Time to live", ttl?.AttributeName ? html`<code>${ttl.AttributeName}</code>` : word(ttl?.TimeToLiveStatus)],
    ["Stream", stream?.StreamEnabled ? word(stream.StreamViewType) : "Disabled"],
    ["Point-in-time recovery", word(recovery?.PointInTimeRecoveryStatus)],
    ["Deletion protection", description.DeletionProtectionEnabled ? "Enabled" : "Disabled"],
    ...(description.Replicas?.length ? [["Other regions", description.Replicas.map((it) => it.RegionName).join(", ")]] : []),
  ];
  const status = ({ description: { IndexStatus = "ACTIVE" } }) => html`<${Badge} tone=${IndexStatus === "ACTIVE" ? "ok" : "info"}>${word(IndexStatus)}<//>`;
  const vectors = (description.VectorIndexes ?? []).map((it) => ({ kind: "Vector", name: it.IndexName, hash: [], range: [], description: it }));
  const name = (it) => (it.kind === "Vector" ? it.name : html`<a href=${href("/table", { account, table, index: it.name })}>${it.name}</a>`);
  const columns = [
    { title: "Name", cell: name },
    { title: "Kind", cell: (it) => it.kind },
    { title: "State", cell: status },
    { title: "Partition key", cell: (it) => html`<${Keys} keys=${it.hash} />` },
    { title: "Sort key", cell: (it) => html`<${Keys} keys=${it.range} />` },
    { title: "Projection", cell: ({ description: { Projection } }) => Projection.NonKeyAttributes?.join(", ") ?? word(Projection.ProjectionType) },
  ];
  return html`<${Card} title="Settings"><${Facts} facts=${facts} /><//>
    <${Capacity} description=${description} rows=${summary.capacity} />
    <${Card} title="Secondary indexes">
      <${Table} columns=${columns} rows=${[...indexes, ...vectors]} empty=${html`<${Empty}>The table has no secondary index.<//>`} />
    <//>
    <${Card}><details class="padded"><summary>The response of DescribeTable</summary><pre>${JSON.stringify(description, null, 2)}</pre></details><//>`;
}

function Capacity({ description: { ProvisionedThroughput: units }, rows }) {
  const use = ({ consumed, limit, enforced }) => {
    if (!limit) return format.rate(consumed);
    const label = `${format.rate(consumed)} of ${format.count(limit)}${enforced ? "" : ", not enforced"}`;
    return html`<${Progress} percent=${(100 * consumed) / limit} tone=${consumed > 0.9 * limit ? "warning" : "info"} label=${label} />`;
  };
  const columns = [
    { title: "Table or index", cell: (it) => it.index || it.table },
    { title: "Read units/s", cell: (it) => use(it.read) },
    { title: "Write units/s", cell: (it) => use(it.write) },
    { title: "Throttled reads/s", kind: "number", cell: (it) => format.rate(it.read.throttledRequests) },
    { title: "Throttled writes/s", kind: "number", cell: (it) => format.rate(it.write.throttledRequests) },
  ];
  const mode = units?.ReadCapacityUnits
    ? `Provisioned: ${format.count(units.ReadCapacityUnits)} read and ${format.count(units.WriteCapacityUnits)} write units`
    : "On demand";
  return html`<${Card} title="Capacity" aside=${mode}>
    <${Table} columns=${columns} rows=${rows} empty=${html`<${Empty}>No capacity was consumed in the last ten seconds.<//>`} />
  <//>`;
}

function OneTable({ parameters }) {
  const { account = "", table = "", tab } = parameters;
  const { allowWrites } = useContext(Session);
  const summary = usePoll("Table", { account, table }, 5000);
  const described = useLoad(() => dynamo(account, "DescribeTable", { TableName: table }), "", 15_000);
  const place = { account, table };
  const actions = html`${summary.data && html`<${Badges} ...${summary.data} />`}
    <a class="button" href=${href("/heat", place)}>Heat map</a>
    <a class="button" href=${href("/partitions", place)}>Partitions</a>
    <a class="button" href=${href("/partiql", { account, statement: `SELECT * FROM "${table}"` })}>PartiQL</a>
    ${allowWrites && html`<a class="button primary" href=${href("/item", place)}>Create item</a>`}`;
  const content = ({ Table: description }) => {
    const shared = { ...place, description, sources: sourcesOf(description), summary: summary.data };
    return tab === "schema" ? html`<${Schema} ...${shared} />` : html`<${Items} ...${shared} parameters=${parameters} />`;
  };
  return html`<${Page} title=${table} parent=${{ title: "Tables", href: "#/tables" }} lead=${format.owner(account)} actions=${actions}>
    <nav class="tabs" aria-label="Table">
      <a href=${href("/table", place)} aria-current=${tab !== "schema" && "page"}>Items</a>
      <a href=${href("/table", { ...place, tab: "schema" })} aria-current=${tab === "schema" && "page"}>Schema and capacity</a>
    </nav>
    <${Loaded} state=${summary}>${() => html`<${Loaded} state=${described}>${content}<//>`}<//>
  <//>`;
}

export function TablePage({ parameters }) {
  return html`<${OneTable} key="${parameters.account} ${parameters.table}" parameters=${parameters} />`;
}
