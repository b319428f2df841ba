"use strict";
/**
 * The low-level client: waiters, paginators, error classes, batches, transactions and statements.
 */
const assert = require("node:assert/strict");
const { before, test } = require("node:test");
const sdk = require("@aws-sdk/client-dynamodb");
const { all, client, createTable, dropTable, eventually, index, options, waiterOptions, range } = require("./harness");

const THINGS = "things";
const SERIES = "series";
const service = new sdk.DynamoDB(options);
const thing = (id, more) => ({ id: { S: id }, ...more });

before(async () => {
  await createTable(THINGS, { id: "S" });
  await createTable(SERIES, { id: "S", n: "N" }, { keys: 2 });
  for (const from of [0, 20, 40]) {
    const puts = range(20, from).map((n) => ({ PutRequest: { Item: { id: { S: "s" }, n: { N: `${n}` }, pad: { S: "x".repeat(20_000) } } } }));
    await service.batchWriteItem({ RequestItems: { [SERIES]: puts } });
  }
});

test("waiters see a table come and go", async () => {
  const asked = { TableName: "passing" };
  const made = await service.createTable({
    ...asked,
    AttributeDefinitions: [{ AttributeName: "id", AttributeType: "S" }],
    KeySchema: [{ AttributeName: "id", KeyType: "HASH" }],
    ProvisionedThroughput: { ReadCapacityUnits: 3, WriteCapacityUnits: 4 },
  });
  assert.ok(made.TableDescription.CreationDateTime instanceof Date);
  const there = await sdk.waitUntilTableExists(waiterOptions, asked);
  assert.equal(there.state, "SUCCESS");
  assert.equal(there.reason.Table.ProvisionedThroughput.WriteCapacityUnits, 4);
  await service.deleteTable(asked);
  assert.equal((await sdk.waitUntilTableNotExists(waiterOptions, asked)).state, "SUCCESS");
  await assert.rejects(sdk.waitUntilTableExists({ ...waiterOptions, maxWaitTime: 1 }, asked), { name: "TimeoutError" });
});

test("paginators list tables, items of a key and all items", async () => {
  const names = range(5).map((n) => `listed-${n}`);
  for (const name of names) await createTable(name, { id: "S" });
  const lists = await all(sdk.paginateListTables({ client, pageSize: 2 }, {}));
  assert.ok(lists.every((page) => page.TableNames.length <= 2));
  const listed = lists.flatMap((page) => page.TableNames);
  assert.deepEqual(
    names,
    listed.filter((name) => names.includes(name)),
  );
  await Promise.all(names.map(dropTable));

  const key = { TableName: SERIES, KeyConditionExpression: "id = :s", ExpressionAttributeValues: { ":s": { S: "s" } } };
  const pages = await all(sdk.paginateQuery({ client, pageSize: 7 }, { ...key, ScanIndexForward: false }));
  assert.deepEqual(
    pages.slice(0, 8).map((page) => page.Count),
    Array(8).fill(7),
  );
  assert.deepEqual(
    pages.flatMap((page) => page.Items.map((item) => +item.n.N)),
    range(60).reverse(),
  );
  // The items exceed 1 MiB, so pages end without a limit.
  const big = await all(sdk.paginateQuery({ client }, key));
  assert.equal(big.length, 2);
  const counted = await all(sdk.paginateScan({ client }, { TableName: SERIES, Select: "COUNT" }));
  assert.equal(
    counted.reduce((sum, page) => sum + page.Count, 0),
    60,
  );
});

test("segments of a scan have all items, each once", async () => {
  await service.batchWriteItem({ RequestItems: { [THINGS]: range(25).map((n) => ({ PutRequest: { Item: thing(`segment ${n}`) } })) } });
  const filter = { FilterExpression: "begins_with(id, :p)", ExpressionAttributeValues: { ":p": { S: "segment " } } };
  const segments = await Promise.all(
    range(4).map((Segment) => all(sdk.paginateScan({ client }, { TableName: THINGS, ...filter, Segment, TotalSegments: 4, ConsistentRead: true }))),
  );
  const found = segments.flat().flatMap((page) => page.Items.map((item) => item.id.S));
  assert.deepEqual(
    found.sort(),
    range(25)
      .map((n) => `segment ${n}`)
      .sort(),
  );
});

test("all types come back as they went", async () => {
  const Item = thing("types", {
    text: { S: "žluťoučký kůň \u{1f40e}" },
    number: { N: "-1234567890123456789012345678901234.5678" },
    bytes: { B: new Uint8Array([0, 255]) },
    yes: { BOOL: true },
    nothing: { NULL: true },
    list: { L: [{ N: "1" }, { S: "two" }] },
    map: { M: { a: { M: { b: { L: [] } } } } },
    texts: { SS: ["a", "b"] },
    numbers: { NS: ["1", "2.5"] },
    blobs: { BS: [new Uint8Array([1]), new Uint8Array([2])] },
  });
  await service.putItem({ TableName: THINGS, Item });
  assert.deepEqual((await service.getItem({ TableName: THINGS, Key: thing("types"), ConsistentRead: true })).Item, Item);
});

test("updates, old and new values, capacity", async () => {
  const update = (UpdateExpression, values, ReturnValues) =>
    service.updateItem({ TableName: THINGS, Key: thing("update"), UpdateExpression, ExpressionAttributeValues: values, ReturnValues });
  await update("SET a = :one, deep = :map", { ":one": { N: "1" }, ":map": { M: { b: { N: "2" } } } });
  assert.deepEqual((await update("SET deep.b = deep.b + :n ADD tags :t", { ":n": { N: "3" }, ":t": { SS: ["x"] } }, "UPDATED_NEW")).Attributes, {
    deep: { M: { b: { N: "5" } } },
    tags: { SS: ["x"] },
  });
  assert.deepEqual(
    (await update("SET a = if_not_exists(gone, :n) DELETE tags :t", { ":n": { N: "9" }, ":t": { SS: ["x"] } }, "ALL_NEW")).Attributes,
    thing("update", {
      a: { N: "9" },
      deep: { M: { b: { N: "5" } } },
    }),
  );
  const old = await service.deleteItem({ TableName: THINGS, Key: thing("update"), ReturnValues: "ALL_OLD", ReturnConsumedCapacity: "TOTAL" });
  assert.deepEqual([old.Attributes.a, old.ConsumedCapacity], [{ N: "9" }, { TableName: THINGS, CapacityUnits: 1 }]);
});

test("errors are of their classes and say the service's words", async () => {
  const fails = async (call, expected) => {
    const error = await call.then(
      () => assert.fail("it passed"),
      (error) => error,
    );
    assert.ok(error instanceof expected, `${error}`);
    assert.ok(error.$metadata.requestId);
    assert.equal(error.$metadata.httpStatusCode, 400);
    return error;
  };
  await service.putItem({ TableName: THINGS, Item: thing("there", { v: { N: "1" } }) });
  const put = { TableName: THINGS, Item: thing("there"), ConditionExpression: "attribute_not_exists(id)" };
  const failed = await fails(service.putItem({ ...put, ReturnValuesOnConditionCheckFailure: "ALL_OLD" }), sdk.ConditionalCheckFailedException);
  assert.equal(failed.message, "The conditional request failed");
  assert.deepEqual(failed.Item, thing("there", { v: { N: "1" } }));
  assert.equal(
    (await fails(service.getItem({ TableName: "nowhere", Key: thing("1") }), sdk.ResourceNotFoundException)).message,
    "Requested resource not found",
  );
  await fails(createTable(THINGS, { id: "S" }), sdk.ResourceInUseException);
  const invalid = await fails(service.getItem({ TableName: THINGS, Key: { wrong: { S: "1" } } }), sdk.DynamoDBServiceException);
  assert.deepEqual([invalid.name, invalid.message], ["ValidationException", "The provided key element does not match the schema"]);

  const TransactItems = [{ Put: { TableName: THINGS, Item: thing("new") } }, { Put: { ...put, ReturnValuesOnConditionCheckFailure: "ALL_OLD" } }];
  const cancelled = await fails(service.transactWriteItems({ TransactItems }), sdk.TransactionCanceledException);
  assert.match(cancelled.message, /\[None, ConditionalCheckFailed\]$/);
  assert.deepEqual(cancelled.CancellationReasons, [
    { Code: "None" },
    { Code: "ConditionalCheckFailed", Message: "The conditional request failed", Item: thing("there", { v: { N: "1" } }) },
  ]);
  const write = (id) => service.transactWriteItems({ ClientRequestToken: "one token", TransactItems: [{ Put: { TableName: THINGS, Item: thing(id) } }] });
  await write("a");
  await write("a");
  await fails(write("b"), sdk.IdempotentParameterMismatchException);
});

test("batches are asked for again until nothing is left", async () => {
  const ids = range(60).map((n) => `batch ${n}`);
  const item = (id) => thing(id, { pad: { S: "x".repeat(300_000) } });
  for (const ten of range(6).map((n) => ids.slice(10 * n, 10 * n + 10))) {
    const answer = await service.batchWriteItem({ RequestItems: { [THINGS]: ten.map((id) => ({ PutRequest: { Item: item(id) } })) } });
    assert.deepEqual(answer.UnprocessedItems, {});
  }
  const found = [];
  let rounds = 0;
  for (let RequestItems = { [THINGS]: { Keys: ids.map((id) => thing(id)) } }; Object.keys(RequestItems).length; rounds++) {
    const answer = await service.batchGetItem({ RequestItems });
    found.push(...answer.Responses[THINGS].map((item) => item.id.S));
    RequestItems = answer.UnprocessedKeys;
  }
  // The items have 18 MB, and a response has at most 16 MiB.
  assert.equal(rounds, 2);
  assert.deepEqual(found.sort(), ids.sort());
});

test("transactions read what transactions wrote", async () => {
  const Key = thing("counted");
  await service.transactWriteItems({
    TransactItems: [
      { Update: { TableName: THINGS, Key, UpdateExpression: "ADD v :n", ExpressionAttributeValues: { ":n": { N: "2" } } } },
      { ConditionCheck: { TableName: THINGS, Key: thing("nobody"), ConditionExpression: "attribute_not_exists(id)" } },
    ],
  });
  const got = await service.transactGetItems({ TransactItems: [Key, thing("nobody")].map((Key) => ({ Get: { TableName: THINGS, Key } })) });
  assert.deepEqual(got.Responses, [{ Item: { ...Key, v: { N: "2" } } }, {}]);
});

test("statements in pages, in batches and in a transaction", async () => {
  const Statement = `SELECT n FROM ${SERIES} WHERE id = ? AND n < ?`;
  const found = [];
  let NextToken;
  do {
    const answer = await service.executeStatement({ Statement, Parameters: [{ S: "s" }, { N: "10" }], Limit: 4, NextToken });
    found.push(...answer.Items.map((item) => +item.n.N));
    NextToken = answer.NextToken;
  } while (NextToken);
  assert.deepEqual(found, range(10));
  await service.executeTransaction({
    TransactStatements: ["x", "y"].map((id) => ({ Statement: `INSERT INTO ${THINGS} VALUE {'id': ?}`, Parameters: [{ S: id }] })),
  });
  const batch = (...statements) => service.batchExecuteStatement({ Statements: statements.map((Statement) => ({ Statement })) });
  assert.deepEqual(
    (await batch(`SELECT * FROM ${THINGS} WHERE id = 'x'`, `SELECT * FROM ${THINGS} WHERE id = 'z'`)).Responses.map((one) => one.Item),
    [thing("x"), undefined],
  );
  const [made, there] = (await batch(`INSERT INTO ${THINGS} VALUE {'id': 'z'}`, `INSERT INTO ${THINGS} VALUE {'id': 'y'}`)).Responses;
  assert.deepEqual([made.Error, there.Error.Code], [undefined, "DuplicateItem"]);
});

test("an index that comes later has what was there", async () => {
  const TableName = "indexed";
  await createTable(TableName, { id: "S" });
  for (const n of range(6)) await service.putItem({ TableName, Item: thing(`${n}`, { kind: { S: n % 2 ? "odd" : "even" } }) });
  await service.updateTable({
    TableName,
    AttributeDefinitions: [{ AttributeName: "kind", AttributeType: "S" }],
    GlobalSecondaryIndexUpdates: [{ Create: index("by-kind", "kind", undefined, "KEYS_ONLY") }],
  });
  await eventually("the index is active", async () => (await service.describeTable({ TableName })).Table.GlobalSecondaryIndexes[0].IndexStatus === "ACTIVE");
  const asked = { TableName, IndexName: "by-kind", KeyConditionExpression: "kind = :k", ExpressionAttributeValues: { ":k": { S: "odd" } } };
  const pages = await all(sdk.paginateQuery({ client, pageSize: 2 }, asked));
  assert.deepEqual(pages.flatMap((page) => page.Items.map((item) => item.id.S)).sort(), ["1", "3", "5"]);
  await assert.rejects(service.query({ ...asked, ConsistentRead: true }), { name: "ValidationException" });
});

test("time to live, tags, limits", async () => {
  const TimeToLiveSpecification = { AttributeName: "until", Enabled: true };
  assert.deepEqual((await service.updateTimeToLive({ TableName: SERIES, TimeToLiveSpecification })).TimeToLiveSpecification, TimeToLiveSpecification);
  assert.match((await service.describeTimeToLive({ TableName: SERIES })).TimeToLiveDescription.TimeToLiveStatus, /^ENABL/);
  const ResourceArn = (await service.describeTable({ TableName: SERIES })).Table.TableArn;
  await service.tagResource({ ResourceArn, Tags: [{ Key: "team", Value: "a" }] });
  assert.deepEqual((await service.listTagsOfResource({ ResourceArn })).Tags, [{ Key: "team", Value: "a" }]);
  assert.ok((await service.describeLimits({})).TableMaxReadCapacityUnits > 0);
});
