"use strict";
/** Clients of the node at RINGKV_URL, and helpers that create tables and wait for them. */
const { CreateTableCommand, DeleteTableCommand, DynamoDBClient, waitUntilTableExists, waitUntilTableNotExists } = require("@aws-sdk/client-dynamodb");
const { DynamoDBDocument } = require("@aws-sdk/lib-dynamodb");

/** Retries are disabled, so that a test sees every response. */
const options = {
  endpoint: process.env.RINGKV_URL,
  region: "us-east-1",
  credentials: { accessKeyId: process.env.AWS_ACCESS_KEY_ID, secretAccessKey: process.env.AWS_SECRET_ACCESS_KEY },
  maxAttempts: 1,
};
const client = new DynamoDBClient(options);
const documents = DynamoDBDocument.from(client, { marshallOptions: { removeUndefinedValues: true } });

/** The delays and the timeout of waiters, in seconds. */
const waiterOptions = { client, maxWaitTime: 30, minDelay: 0.05, maxDelay: 0.2 };

function keySchema(hash, range) {
  const hashKey = { AttributeName: hash, KeyType: "HASH" };
  return range ? [hashKey, { AttributeName: range, KeyType: "RANGE" }] : [hashKey];
}

/**
 * `types` maps each key attribute to its type, such as { id: "S", n: "N" }. The first `keys`
 * attributes form the table's key.
 */
async function createTable(TableName, types, { keys = 1, ...more } = {}) {
  await client.send(
    new CreateTableCommand({
      TableName,
      AttributeDefinitions: Object.entries(types).map(([AttributeName, AttributeType]) => ({ AttributeName, AttributeType })),
      KeySchema: keySchema(...Object.keys(types).slice(0, keys)),
      BillingMode: "PAY_PER_REQUEST",
      ...more,
    }),
  );
  await waitUntilTableExists(waiterOptions, { TableName });
}

async function dropTable(TableName) {
  await client.send(new DeleteTableCommand({ TableName }));
  await waitUntilTableNotExists(waiterOptions, { TableName });
}

function index(IndexName, hash, range, ProjectionType = "ALL") {
  return { IndexName, KeySchema: keySchema(hash, range), Projection: { ProjectionType } };
}

/** Polls until the result is truthy, and returns it. Use it for eventually consistent results. */
async function eventually(what, poll, seconds = 20) {
  for (const deadline = Date.now() + seconds * 1000; Date.now() < deadline;) {
    const found = await poll();
    if (found) return found;
    await new Promise((go) => setTimeout(go, 20));
  }
  throw new Error(`waited ${seconds} s in vain: ${what}`);
}

/** Collects the values of an asynchronous iterator. */
async function all(pages) {
  const found = [];
  for await (const page of pages) found.push(page);
  return found;
}

const range = (n, from = 0) => Array.from({ length: n }, (_, i) => from + i);

module.exports = { all, client, createTable, documents, dropTable, eventually, index, options, waiterOptions, range };
