"use strict";
/** The document client: items as plain values. */
const assert = require("node:assert/strict");
const { before, test } = require("node:test");
const lib = require("@aws-sdk/lib-dynamodb");
const { DynamoDBClient } = require("@aws-sdk/client-dynamodb");
const { all, createTable, documents, options, range } = require("./harness");

const TableName = "documents";

before(() => createTable(TableName, { id: "S", n: "N" }, { keys: 2 }));

test("plain values come back as they went", async () => {
  const Item = {
    id: "types",
    n: -1.5,
    text: "",
    bytes: new Uint8Array([1, 2]),
    yes: false,
    nothing: null,
    list: [1, "two", [3], { four: 4 }],
    map: { a: { b: [] } },
    texts: new Set(["a", "b"]),
    numbers: new Set([1, 2.5]),
  };
  await documents.put({ TableName, Item: { ...Item, left: undefined } });
  assert.deepEqual((await documents.get({ TableName, Key: { id: "types", n: -1.5 }, ConsistentRead: true })).Item, Item);
});

test("numbers beyond a double are kept whole", async () => {
  const whole = lib.DynamoDBDocument.from(new DynamoDBClient(options), { unmarshallOptions: { wrapNumbers: true } });
  const big = "12345678901234567890.123456789";
  await whole.put({ TableName, Item: { id: "big", n: 1, big: lib.NumberValue.from(big), int: 12345678901234567890n } });
  const { Item } = await whole.get({ TableName, Key: { id: "big", n: 1 } });
  assert.deepEqual([Item.big.toString(), Item.int.toBigInt()], [big, 12345678901234567890n]);
});

test("updates of nested paths, sets and lists", async () => {
  const Key = { id: "update", n: 0 };
  await documents.put({ TableName, Item: { ...Key, deep: { a: [1, { b: 2 }] }, tags: new Set(["x", "y"]), gone: 1 } });
  const { Attributes } = await documents.update({
    TableName,
    Key,
    UpdateExpression: "SET deep.a[1].b = deep.a[1].b + :one, #list = list_append(if_not_exists(#list, :none), :more) REMOVE gone ADD hits :one DELETE tags :x",
    ConditionExpression: "contains(tags, :text) AND size(deep.a) = :two AND attribute_type(deep, :m)",
    ExpressionAttributeNames: { "#list": "list" },
    ExpressionAttributeValues: { ":one": 1, ":two": 2, ":none": [], ":more": ["z"], ":x": new Set(["x"]), ":text": "x", ":m": "M" },
    ReturnValues: "ALL_NEW",
  });
  assert.deepEqual(Attributes, { ...Key, deep: { a: [1, { b: 3 }] }, tags: new Set(["y"]), list: ["z"], hits: 1 });
  const stale = documents.delete({
    TableName,
    Key,
    ConditionExpression: "hits > :n",
    ExpressionAttributeValues: { ":n": 5 },
    ReturnValuesOnConditionCheckFailure: "ALL_OLD",
  });
  await assert.rejects(stale, { name: "ConditionalCheckFailedException" });
});

test("paginators of queries and scans", async () => {
  for (const from of [0, 25]) {
    const puts = range(25, from).map((n) => ({ PutRequest: { Item: { id: "page", n, even: n % 2 === 0 } } }));
    await documents.batchWrite({ RequestItems: { [TableName]: puts } });
  }
  const asked = {
    TableName,
    KeyConditionExpression: "id = :id AND n BETWEEN :a AND :b",
    FilterExpression: "even = :yes",
    ExpressionAttributeValues: { ":id": "page", ":a": 10, ":b": 39, ":yes": true },
  };
  const pages = await all(lib.paginateQuery({ client: documents, pageSize: 10 }, asked));
  assert.deepEqual(pages.map((page) => [page.ScannedCount, page.Count]).slice(0, 3), Array(3).fill([10, 5]));
  assert.deepEqual(
    pages.flatMap((page) => page.Items.map((item) => item.n)),
    range(15).map((n) => 10 + 2 * n),
  );
  const scanned = await all(
    lib.paginateScan({ client: documents, pageSize: 20 }, { TableName, FilterExpression: "id = :id", ExpressionAttributeValues: { ":id": "page" } }),
  );
  assert.deepEqual(
    scanned.flatMap((page) => page.Items.map((item) => item.n)).sort((a, b) => a - b),
    range(50),
  );
});

test("batches, transactions and statements", async () => {
  const keys = range(3).map((n) => ({ id: "batch", n }));
  await documents.transactWrite({ TransactItems: keys.map((Item) => ({ Put: { TableName, Item } })), ClientRequestToken: "documents" });
  const { Responses } = await documents.batchGet({ RequestItems: { [TableName]: { Keys: keys, ProjectionExpression: "n" } } });
  assert.deepEqual(Responses[TableName].map((item) => item.n).sort(), [0, 1, 2]);
  const got = await documents.transactGet({ TransactItems: [...keys.slice(0, 1), { id: "nobody", n: 0 }].map((Key) => ({ Get: { TableName, Key } })) });
  assert.deepEqual(got.Responses, [{ Item: keys[0] }, {}]);
  await documents.executeStatement({ Statement: `UPDATE ${TableName} SET v = ? WHERE id = 'batch' AND n = 1`, Parameters: [{ deep: [1] }] });
  const { Items } = await documents.executeStatement({ Statement: `SELECT v FROM ${TableName} WHERE id = ? AND n = ?`, Parameters: ["batch", 1] });
  assert.deepEqual(Items, [{ v: { deep: [1] } }]);
  const cancelled = documents.transactWrite({
    TransactItems: [{ ConditionCheck: { TableName, Key: keys[0], ConditionExpression: "n = :n", ExpressionAttributeValues: { ":n": 7 } } }],
  });
  await assert.rejects(cancelled, { name: "TransactionCanceledException" });
});
