"use strict";
/** ElectroDB: several entities in one table, over a table's keys, a local and a global index. */
const assert = require("node:assert/strict");
const { before, test } = require("node:test");
const { Entity, Service } = require("electrodb");
const { client, createTable, eventually, index, range } = require("./harness");

const table = "shop";
const order = new Entity(
  {
    model: { entity: "order", version: "1", service: "shop" },
    attributes: {
      customer: { type: "string", required: true },
      id: { type: "string", required: true },
      status: { type: ["open", "paid"], default: "open" },
      at: { type: "string" },
      total: { type: "number" },
      hits: { type: "number" },
      tags: { type: "set", items: "string" },
      lines: { type: "list", items: { type: "map", properties: { sku: { type: "string" }, count: { type: "number" } } } },
      address: { type: "map", properties: { city: { type: "string" }, zip: { type: "string" } } },
      note: { type: "any" },
    },
    indexes: {
      byCustomer: { collection: "all", pk: { field: "pk", composite: ["customer"] }, sk: { field: "sk", composite: ["id"] } },
      byStatus: { index: "global", pk: { field: "gpk", composite: ["status"] }, sk: { field: "gsk", composite: ["at", "id"] } },
      byTime: { index: "local", pk: { field: "pk", composite: ["customer"] }, sk: { field: "lsk", composite: ["at"] } },
    },
  },
  { client, table },
);
const task = new Entity(
  {
    model: { entity: "task", version: "1", service: "shop" },
    attributes: { customer: { type: "string", required: true }, name: { type: "string", required: true }, done: { type: "boolean" } },
    indexes: { byCustomer: { collection: "all", pk: { field: "pk", composite: ["customer"] }, sk: { field: "sk", composite: ["name"] } } },
  },
  { client, table },
);
const shop = new Service({ order, task }, { client, table });

const id = (n) => `o${String(n).padStart(2, "0")}`;
const made = (n, more) => ({
  customer: "many",
  id: id(n),
  status: n % 2 ? "paid" : "open",
  at: `2024-0${1 + (n % 9)}`,
  total: 10 * n,
  tags: ["all", `t${n}`],
  lines: [{ sku: "x", count: n }],
  address: { city: "Brno", zip: "602" },
  ...more,
});
const ids = ({ data }) => data.map((item) => item.id);
const N = 40;

before(async () => {
  const types = { pk: "S", sk: "S", gpk: "S", gsk: "S", lsk: "S" };
  await createTable(table, types, { keys: 2, GlobalSecondaryIndexes: [index("global", "gpk", "gsk")], LocalSecondaryIndexes: [index("local", "pk", "lsk")] });
  const { unprocessed } = await order.put(range(N).map((n) => made(n))).go({ concurrency: 2 });
  assert.deepEqual(unprocessed, []);
  await task.put(range(3).map((n) => ({ customer: "many", name: `n${n}`, done: n === 1 }))).go();
});

test("an item is created once", async () => {
  const item = made(1, { customer: "once" });
  await order.create(item).go();
  await assert.rejects(order.create(item).go(), { code: 4001, message: /The conditional request failed/ });
  assert.deepEqual((await order.get(item).go({ consistent: true })).data, item);
  assert.deepEqual((await order.get(item).go({ attributes: ["total", "address"] })).data, { total: 10, address: item.address });
  assert.equal((await order.get({ customer: "once", id: "none" }).go()).data, null);
  assert.deepEqual((await order.put({ ...item, total: 5 }).go({ response: "all_old" })).data, item);
});

test("every comparison of a sort key, both ways", async () => {
  const query = async (operation, ...keys) => {
    const asked = () => order.query.byCustomer({ customer: "many" })[operation](...keys.map((n) => ({ id: typeof n === "number" ? id(n) : n })));
    const found = ids(await asked().go({ pages: "all" }));
    assert.deepEqual(ids(await asked().go({ pages: "all", order: "desc" })), [...found].reverse());
    return found;
  };
  const named = (n, from) => range(n, from).map(id);
  assert.deepEqual(await query("begins", "o1"), named(10, 10));
  assert.deepEqual(await query("gt", 35), named(4, 36));
  assert.deepEqual(await query("gte", 35), named(5, 35));
  assert.deepEqual(await query("lt", 2), named(2, 0));
  assert.deepEqual(await query("between", 5, 8), named(4, 5));
});

test("cursors page through a table, its indexes and a collection", async () => {
  const pages = async (asked, options) => {
    const found = [];
    let cursor = null;
    do {
      const page = await asked().go({ ...options, cursor });
      found.push(page.data);
      cursor = page.cursor;
    } while (cursor);
    return found;
  };
  const keyed = await pages(() => order.query.byCustomer({ customer: "many" }), { limit: 7 });
  assert.deepEqual(
    keyed.flat().map((item) => item.id),
    range(N).map(id),
  );
  assert.ok(keyed.every((page) => page.length <= 7));
  const counted = await pages(() => order.query.byCustomer({ customer: "many" }).where(({ total }, { gt }) => gt(total, 100)), { count: 10 });
  assert.deepEqual(counted.flat().length, N - 11);
  const timed = (await pages(() => order.query.byTime({ customer: "many" }).gte({ at: "2024-05" }), { limit: 6, consistent: true })).flat();
  assert.deepEqual(
    timed.map((item) => item.at),
    timed.map((item) => item.at).sort(),
  );
  assert.deepEqual(timed.length, range(N).filter((n) => n % 9 >= 4).length);
  const paid = range(N).filter((n) => n % 2).length;
  await eventually("the global index has all", async () => (await pages(() => order.query.byStatus({ status: "paid" }), { limit: 6 })).flat().length >= paid);
  const both = await pages(() => shop.collections.all({ customer: "many" }), { limit: 15 });
  assert.deepEqual([both.flatMap((page) => page.order).length, both.flatMap((page) => page.task).length], [N, 3]);
});

test("filters", async () => {
  const filters = {
    between: [({ total }, { between }) => between(total, 30, 50), [3, 4, 5]],
    begins: [({ at, total }, { begins, lt }) => `${begins(at, "2024-02")} AND ${lt(total, 200)}`, [1, 10, 19]],
    contains: [({ tags }, { contains }) => contains(tags, "t7"), [7]],
    nested: [({ lines, address }, { gte, eq }) => `${gte(lines[0].count, 38)} AND ${eq(address.city, "Brno")}`, [38, 39]],
    either: [({ total, note }, { eq, exists }) => `(${eq(total, 10)} OR ${exists(note)}) AND NOT ${eq(total, 20)}`, [1]],
    size: [({ tags, total }, { size, lte, escape }) => `${size(tags)} > ${escape(1)} AND ${lte(total, 10)}`, [0, 1]],
    type: [({ note, total }, { notExists, eq }) => `${notExists(note)} AND ${eq(total, 0)}`, [0]],
  };
  for (const [name, [filter, expected]] of Object.entries(filters))
    assert.deepEqual(ids(await order.query.byCustomer({ customer: "many" }).where(filter).go({ pages: "all" })), expected.map(id), name);
});

test("updates of numbers, sets, lists and nested attributes", async () => {
  const key = { customer: "updates", id: "1" };
  await order.put({ ...made(1), ...key }).go();
  // A set cannot be added to and deleted from at once.
  await assert.rejects(
    order
      .patch(key)
      .add({ tags: ["more"] })
      .delete({ tags: ["all"] })
      .go(),
    /Two document paths overlap/,
  );
  await order
    .patch(key)
    .add({ total: 5, hits: 1, tags: ["more"] })
    .append({ lines: [{ sku: "y", count: 2 }] })
    .go();
  const after = await order
    .update(key)
    .data(({ address, lines, tags, total, note }, { set, remove, add, ifNotExists, del }) => {
      set(address.city, "Praha");
      remove(address.zip);
      set(lines[0].count, 9);
      add(total, 1);
      ifNotExists(note, { first: true });
      del(tags, ["all"]);
    })
    .go({ response: "all_new" });
  assert.deepEqual(
    { total: after.data.total, hits: after.data.hits, tags: after.data.tags, lines: after.data.lines, address: after.data.address, note: after.data.note },
    {
      total: 16,
      hits: 1,
      tags: ["more", "t1"],
      lines: [
        { sku: "x", count: 9 },
        { sku: "y", count: 2 },
      ],
      address: { city: "Praha" },
      note: { first: true },
    },
  );
  await assert.rejects(order.patch({ customer: "updates", id: "none" }).set({ total: 1 }).go(), /The conditional request failed/);
  await assert.rejects(
    order
      .update(key)
      .set({ total: 1 })
      .where(({ total }, { gt }) => gt(total, 100))
      .go(),
    /The conditional request failed/,
  );
  assert.equal((await order.upsert({ ...key, at: "2025-01", total: 3 }).go({ response: "all_new" })).data.total, 3);
});

test("batches of more keys than one request takes", async () => {
  const keys = range(130).map((n) => ({ customer: "many", id: id(n) }));
  const { data, unprocessed } = await order.get(keys).go({ preserveBatchOrder: true, concurrency: 2 });
  assert.deepEqual([data.map((item) => item?.id).slice(0, N), data.filter(Boolean).length, unprocessed], [range(N).map(id), N, []]);
  await order.put(range(30).map((n) => made(n, { customer: "brief" }))).go();
  await order.delete(range(30).map((n) => ({ customer: "brief", id: id(n) }))).go();
  assert.deepEqual((await order.query.byCustomer({ customer: "brief" }).go({ consistent: true })).data, []);
});

test("transactions tell of each item", async () => {
  const item = made(1, { customer: "transacted" });
  const write = () =>
    shop.transaction
      .write(({ order, task }) => [
        order.create(item).commit({ response: "all_old" }),
        task.put({ customer: "transacted", name: "a" }).commit(),
        task
          .check({ customer: "many", name: "n1" })
          .where(({ done }, { eq }) => eq(done, true))
          .commit(),
      ])
      .go();
  assert.equal((await write()).canceled, false);
  const again = await write();
  assert.equal(again.canceled, true);
  assert.deepEqual(
    again.data.map(({ rejected, code, item }) => [rejected, code, item?.id]),
    [
      [true, "ConditionalCheckFailed", item.id],
      [false, "None", undefined],
      [false, "None", undefined],
    ],
  );
  const read = await shop.transaction.get(({ order, task }) => [order.get(item).commit(), task.get({ customer: "transacted", name: "none" }).commit()]).go();
  assert.deepEqual(
    read.data.map(({ item }) => item?.total ?? null),
    [10, null],
  );
});

test("answers of the service are the causes of errors", async () => {
  const refused = await order
    .get({ customer: "a", id: "b" })
    .go({ table: "nowhere" })
    .catch((error) => error);
  assert.deepEqual([refused.name, refused.code, refused.cause.name], ["ElectroError", 4001, "ResourceNotFoundException"]);
});
