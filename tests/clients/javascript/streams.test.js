"use strict";
/** The DynamoDB Streams client. */
const assert = require("node:assert/strict");
const { test } = require("node:test");
const sdk = require("@aws-sdk/client-dynamodb-streams");
const { client, createTable, documents, eventually, options } = require("./harness");
const { UpdateTimeToLiveCommand } = require("@aws-sdk/client-dynamodb");

const streams = new sdk.DynamoDBStreams(options);

/** Reads the wanted number of records from a shard, starting at an iterator. */
async function records(shard, wanted) {
  const found = [];
  let { ShardIterator } = await streams.getShardIterator(shard);
  await eventually(`${wanted} records`, async () => {
    const answer = await streams.getRecords({ ShardIterator });
    found.push(...answer.Records);
    ShardIterator = answer.NextShardIterator;
    return found.length >= wanted;
  });
  return found;
}

test("a stream tells of every change, in order, from where it is asked for", async () => {
  const TableName = "streamed";
  await createTable(TableName, { id: "S" }, { StreamSpecification: { StreamEnabled: true, StreamViewType: "NEW_AND_OLD_IMAGES" } });
  const listed = (await streams.listStreams({ TableName })).Streams;
  assert.equal(listed.length, 1);
  const { StreamArn } = listed[0];
  const { StreamDescription } = await streams.describeStream({ StreamArn });
  assert.deepEqual([StreamDescription.StreamStatus, StreamDescription.StreamViewType], ["ENABLED", "NEW_AND_OLD_IMAGES"]);
  const shard = { StreamArn, ShardId: StreamDescription.Shards[0].ShardId };
  const { ShardIterator: latest } = await streams.getShardIterator({ ...shard, ShardIteratorType: "LATEST" });

  await documents.put({ TableName, Item: { id: "1", v: 1 } });
  await documents.put({ TableName, Item: { id: "1", v: 2 } });
  // A write without a change has no record.
  await documents.put({ TableName, Item: { id: "1", v: 2 } });
  await documents.delete({ TableName, Key: { id: "1" } });

  const found = await records({ ...shard, ShardIteratorType: "TRIM_HORIZON" }, 3);
  assert.deepEqual(
    found.map(({ eventName, dynamodb }) => [eventName, dynamodb.OldImage?.v.N, dynamodb.NewImage?.v.N]),
    [
      ["INSERT", undefined, "1"],
      ["MODIFY", "1", "2"],
      ["REMOVE", "2", undefined],
    ],
  );
  assert.ok(found[0].dynamodb.ApproximateCreationDateTime instanceof Date);
  const { SequenceNumber } = found[0].dynamodb;
  const after = await records({ ...shard, ShardIteratorType: "AFTER_SEQUENCE_NUMBER", SequenceNumber }, 2);
  assert.deepEqual(
    after.map((record) => record.eventName),
    ["MODIFY", "REMOVE"],
  );
  assert.equal((await streams.getRecords({ ShardIterator: latest, Limit: 1 })).Records.length, 1);
  await assert.rejects(streams.getRecords({ ShardIterator: "nonsense" }), { name: "ValidationException" });
  await assert.rejects(streams.describeStream({ StreamArn: StreamArn.replace(/\d\d\d$/, "999") }), sdk.ResourceNotFoundException);
});

test("what expired is deleted by the service", async () => {
  const TableName = "expiring";
  await createTable(TableName, { id: "S" }, { StreamSpecification: { StreamEnabled: true, StreamViewType: "KEYS_ONLY" } });
  await client.send(new UpdateTimeToLiveCommand({ TableName, TimeToLiveSpecification: { AttributeName: "until", Enabled: true } }));
  await documents.put({ TableName, Item: { id: "1", until: Math.floor(Date.now() / 1000) - 10 } });
  const { StreamArn } = (await streams.listStreams({ TableName })).Streams[0];
  const { ShardId } = (await streams.describeStream({ StreamArn })).StreamDescription.Shards[0];
  const [put, gone] = await records({ StreamArn, ShardId, ShardIteratorType: "TRIM_HORIZON" }, 2);
  assert.deepEqual([put.eventName, put.userIdentity], ["INSERT", undefined]);
  assert.deepEqual([gone.eventName, gone.userIdentity], ["REMOVE", { PrincipalId: "dynamodb.amazonaws.com", Type: "Service" }]);
});
