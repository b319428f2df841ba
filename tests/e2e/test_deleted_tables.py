"""Only the stream of a deleted table remains, and it contains every acknowledged write."""

import itertools
from concurrent.futures import ThreadPoolExecutor

import pytest
from harness.client import create_table, dynamodb_streams
from harness.wait import eventually

pytestmark = pytest.mark.part("processes")

TABLE = "rides"


def create_table_with_stream(client):
    """Creates a table with a stream and returns the stream's ARN."""
    create_table(client, TABLE)
    client.update_table(TableName=TABLE, StreamSpecification={"StreamEnabled": True, "StreamViewType": "NEW_IMAGE"})
    client.get_waiter("table_exists").wait(TableName=TABLE, WaiterConfig={"Delay": 1, "MaxAttempts": 30})
    return client.describe_table(TableName=TABLE)["Table"]["LatestStreamArn"]


def write_until_deleted(client, name, acknowledged):
    """Alternates between single puts and transactions."""
    for n in itertools.count():
        keys = [f"{name}-{n}-{part}" for part in range(1 + n % 2)]
        puts = [{"TableName": TABLE, "Item": {"id": {"S": key}}} for key in keys]
        try:
            if len(puts) == 1:
                client.put_item(**puts[0])
            else:
                client.transact_write_items(TransactItems=[{"Put": put} for put in puts])
        except client.exceptions.ResourceNotFoundException:
            return
        acknowledged.extend(keys)


def stream_keys(streams, arn):
    """Returns the sorted keys of all records in a closed stream."""

    def closed():
        shards = streams.describe_stream(StreamArn=arn)["StreamDescription"]["Shards"]
        return all("EndingSequenceNumber" in shard["SequenceNumberRange"] for shard in shards) and shards

    keys = []
    for shard in eventually("all shards to be closed", closed, 30, every=0.2):
        iterator = streams.get_shard_iterator(StreamArn=arn, ShardId=shard["ShardId"], ShardIteratorType="TRIM_HORIZON")["ShardIterator"]
        while iterator:
            page = streams.get_records(ShardIterator=iterator)
            keys += [record["dynamodb"]["Keys"]["id"]["S"] for record in page["Records"]]
            iterator = page.get("NextShardIterator")
    return sorted(keys)


def test_stream_of_deleted_table_has_every_acknowledged_write(cluster):
    rides = cluster()
    rides.start()
    client = rides.client()
    old, acknowledged = create_table_with_stream(client), []
    with ThreadPoolExecutor() as pool:
        writers = [pool.submit(write_until_deleted, rides.client(name), name, acknowledged) for name in rides.names]
        try:
            eventually("writes", lambda: len(acknowledged) > 200)
        finally:
            client.delete_table(TableName=TABLE)
        for writer in writers:
            writer.result()
    client.get_waiter("table_not_exists").wait(TableName=TABLE, WaiterConfig={"Delay": 1, "MaxAttempts": 30})
    assert client.list_tables()["TableNames"] == []
    streams = dynamodb_streams(rides.urls()[1])
    assert streams.describe_stream(StreamArn=old)["StreamDescription"]["StreamStatus"] == "DISABLED"
    assert stream_keys(streams, old) == sorted(acknowledged)

    # A new table with the same name inherits nothing from the deleted one.
    new = create_table_with_stream(client)
    client.put_item(TableName=TABLE, Item={"id": {"S": "next"}})
    rides.stop()
    rides.start()
    client, streams = rides.client(retries=5), dynamodb_streams(rides.urls()[2], retries=5)
    assert client.scan(TableName=TABLE, ConsistentRead=True)["Items"] == [{"id": {"S": "next"}}]
    assert stream_keys(streams, old) == sorted(acknowledged)
    first = streams.list_streams(TableName=TABLE, Limit=1)
    rest = streams.list_streams(ExclusiveStartStreamArn=first["LastEvaluatedStreamArn"])
    assert [stream["StreamArn"] for stream in first["Streams"] + rest["Streams"]] == [new, old], "the newest first"


def test_other_accounts_cannot_read_stream_of_deleted_table(dev):
    server = dev()
    arn = create_table_with_stream(server.client())
    server.client().delete_table(TableName=TABLE)
    assert stream_keys(dynamodb_streams(server.url), arn) == []
    other = dynamodb_streams(server.url, access_key="other")
    assert other.list_streams()["Streams"] == []
    with pytest.raises(other.exceptions.ClientError, match="AccessDenied|ResourceNotFound"):
        other.describe_stream(StreamArn=arn)
