"use strict";
/** Dynamoose, which creates tables from models, waits for them, and updates them. */
const assert = require("node:assert/strict");
const { before, test } = require("node:test");
const dynamoose = require("dynamoose");
const { eventually, options, range } = require("./harness");

const { Condition, Schema, Table, model, transaction } = dynamoose;
const service = new dynamoose.aws.ddb.DynamoDB(options);
dynamoose.aws.ddb.set(service);

/** Creates the table of a model, or updates it to match the model. */
async function table(name, made, more) {
  const waitForActive = { enabled: true, check: { timeout: 30_000, frequency: 50 } };
  await new Table(name, [made], { create: true, update: true, waitForActive, throughput: "ON_DEMAND", initialize: false, ...more }).initialize();
  return (await service.describeTable({ TableName: name })).Table;
}

const cats = new Schema({
  house: { type: String, hashKey: true },
  n: { type: Number, rangeKey: true },
  name: { type: String, index: { name: "by-name", type: "local", project: ["age"] } },
  kind: { type: String, index: { name: "by-kind", rangeKey: "age", type: "global" } },
  age: Number,
  tags: { type: Set, schema: [String] },
  toys: { type: Array, schema: [{ type: Object, schema: { name: String } }] },
  home: { type: Object, schema: { city: String, zip: Number } },
  born: Date,
});
const Cat = model("Cat", cats, { initialize: false });
const cat = (n, more) => ({
  house: "h",
  n,
  name: `name ${n % 3}`,
  kind: n % 2 ? "tom" : "queen",
  age: n,
  tags: new Set(["all", `t${n}`]),
  toys: [{ name: "ball" }],
  home: { city: "Brno", zip: n },
  born: new Date(1_700_000_000_000),
  ...more,
});
const ns = (found) => found.map((one) => one.n);
const house = () => Cat.query("house").eq("h");

before(async () => {
  await table("cats", Cat, { expires: { ttl: 3_600_000, attribute: "until" }, tags: { team: "a" } });
  await Cat.batchPut(range(25).map((n) => cat(n)));
});

test("a table is made of a model, and changed with it", async () => {
  const made = (name, index) =>
    model(name, new Schema({ id: String, [name]: { type: String, index: { name: index, type: "global" } } }), { initialize: false });
  const first = await table("changing", made("a", "by-a"));
  assert.deepEqual([first.TableStatus, first.GlobalSecondaryIndexes[0].IndexName], ["ACTIVE", "by-a"]);
  const second = await table("changing", made("b", "by-b"), { streamOptions: { enabled: true, type: "NEW_IMAGE" }, tags: { team: "b" } });
  assert.deepEqual(
    second.GlobalSecondaryIndexes.map((index) => index.IndexName),
    ["by-b"],
  );
  assert.deepEqual(second.StreamSpecification, { StreamEnabled: true, StreamViewType: "NEW_IMAGE" });
  assert.deepEqual((await service.listTagsOfResource({ ResourceArn: second.TableArn })).Tags, [{ Key: "team", Value: "b" }]);
  assert.match((await service.describeTimeToLive({ TableName: "cats" })).TimeToLiveDescription.TimeToLiveStatus, /^ENABL/);
});

test("items come back as they went, and are created once", async () => {
  const one = cat(1, { house: "once" });
  await Cat.create(one);
  const { until, ...found } = await Cat.get({ house: "once", n: 1 }, { consistent: true });
  assert.deepEqual(found, one);
  assert.ok(until > Date.now() / 1000);
  await assert.rejects(Cat.create(one), { name: "ConditionalCheckFailedException" });
  await Cat.create({ ...one, age: 9 }, { overwrite: true });
  assert.equal((await Cat.get({ house: "once", n: 1 })).age, 9);
  assert.equal(await Cat.get({ house: "once", n: 2 }), undefined);
});

test("queries by every comparison, with filters, counts and pages", async () => {
  assert.deepEqual(ns(await house().where("n").between(3, 5).exec()), [3, 4, 5]);
  assert.deepEqual(ns(await house().where("n").gt(22).sort("descending").exec()), [24, 23]);
  assert.deepEqual(ns(await house().where("n").le(1).exec()), [0, 1]);
  assert.deepEqual(ns(await house().filter("tags").contains("t7").exec()), [7]);
  assert.deepEqual(ns(await house().filter("age").in([3, 4]).exec()), [3, 4]);
  assert.deepEqual(ns(await house().filter("home.zip").lt(2).exec()), [0, 1]);
  assert.deepEqual(
    ns(await house().parenthesis(new Condition().where("age").eq(1).or().where("name").beginsWith("name 2")).filter("age").lt(6).exec()),
    [1, 2, 5],
  );
  assert.deepEqual((await house().count().exec()).count, 25);
  assert.deepEqual(ns(await house().limit(4).all().exec()), range(25));
  const page = await house().limit(4).exec();
  assert.deepEqual(ns(await house().startAt(page.lastKey).limit(2).exec()), [4, 5]);
  assert.deepEqual(
    ns(await house().where("name").eq("name 2").using("by-name").exec()),
    range(8).map((n) => 3 * n + 2),
  );
  const toms = () => Cat.query("kind").eq("tom").where("age").gt(18).exec();
  assert.deepEqual(ns(await eventually("the global index has all", async () => ((found) => found.length === 3 && found)(await toms()))), [19, 21, 23]);
  assert.equal((await Cat.scan("house").eq("h").parallel(3).all().exec()).length, 25);
});

test("updates and their conditions", async () => {
  const key = { house: "updates", n: 1 };
  await Cat.create({ ...cat(1), ...key });
  await Cat.update(key, { $SET: { name: "new" }, $ADD: { age: 2, toys: [{ name: "mouse" }] }, $DELETE: { tags: new Set(["all"]) }, $REMOVE: ["born"] });
  const found = await Cat.get(key);
  assert.deepEqual([found.name, found.age, found.toys.length, found.tags, found.born], ["new", 3, 2, new Set(["t1"]), undefined]);
  const old = { condition: new Condition().where("age").gt(10) };
  await assert.rejects(Cat.update(key, { age: 0 }, old), { name: "ConditionalCheckFailedException" });
  await assert.rejects(Cat.delete(key, old), { name: "ConditionalCheckFailedException" });
  await Cat.delete(key);
  assert.equal(await Cat.get(key), undefined);
});

test("batches and transactions", async () => {
  const keys = range(30).map((n) => ({ house: "h", n }));
  assert.deepEqual(
    ns(await Cat.batchGet(keys)).sort((a, b) => a - b),
    range(25),
  );
  const write = () =>
    transaction([Cat.transaction.create(cat(1, { house: "both" })), Cat.transaction.condition({ house: "h", n: 1 }, new Condition("age").eq(1))]);
  await write();
  const cancelled = await write().catch((error) => error);
  assert.equal(cancelled.name, "TransactionCanceledException");
  assert.deepEqual(
    cancelled.CancellationReasons.map((reason) => reason.Code),
    ["ConditionalCheckFailed", "None"],
  );
  const read = await transaction([Cat.transaction.get({ house: "both", n: 1 }), Cat.transaction.get({ house: "h", n: 2 })], { type: "get" });
  assert.deepEqual(ns(read), [1, 2]);
});
