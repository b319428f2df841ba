"""Secondary indexes, streams and TTL of `kv-node dev`, through boto3."""

import time

import pytest
from botocore.exceptions import ClientError

from harness.client import RawClient, dynamodb, dynamodb_streams
from harness.wait import eventually

ACTIVE_SECONDS = 20


def wait_until(check, seconds):
    eventually("the test's condition", check, seconds)


def keys(hash_key, range_key=None):
    schema = [{"AttributeName": hash_key, "KeyType": "HASH"}]
    return schema + ([{"AttributeName": range_key, "KeyType": "RANGE"}] if range_key else [])


def index(name, hash_key, range_key=None, projection="ALL", included=()):
    definition = {"ProjectionType": projection} | ({"NonKeyAttributes": list(included)} if included else {})
    return {"IndexName": name, "KeySchema": keys(hash_key, range_key), "Projection": definition}


def create_table(client, name, attributes, hash_key, range_key=None, **options):
    client.create_table(
        TableName=name,
        AttributeDefinitions=[{"AttributeName": a, "AttributeType": "S"} for a in attributes],
        KeySchema=keys(hash_key, range_key),
        BillingMode="PAY_PER_REQUEST",
        **options,
    )
    client.get_waiter("table_exists").wait(TableName=name, WaiterConfig={"Delay": 1, "MaxAttempts": ACTIVE_SECONDS})


def describe_table(client, name):
    return client.describe_table(TableName=name)["Table"]


def strings(**values):
    return {name: {"S": value} for name, value in values.items()}


def query(client, table, name, key, value, **options):
    return client.query(
        TableName=table,
        IndexName=name,
        KeyConditionExpression=f"{key} = :v",
        ExpressionAttributeValues={":v": {"S": value}},
        **options,
    )


def query_values(client, table, name, key, value, column="a"):
    return sorted(item[column]["S"] for item in query(client, table, name, key, value)["Items"])


@pytest.fixture
def client(dev):
    return dynamodb(dev().url)


def test_a_global_index_has_every_write_at_once(dev):
    node = dev("--shared-db")
    create_table(node.client(), "fresh", "ab", "a", GlobalSecondaryIndexes=[index("by_b", "b")])
    raw = RawClient(node.address)
    for number in map(str, range(500)):
        raw.call("PutItem", TableName="fresh", Item=strings(a=number, b=number))
        read = raw.call("Query", TableName="fresh", IndexName="by_b", KeyConditionExpression="b = :b", ExpressionAttributeValues={":b": {"S": number}})
        assert read["Count"] == 1, f"the index lacks write {number}"


def test_a_global_index_has_the_last_write_right_after_a_crash(dev, tmp_path):
    node = dev("--shared-db", data_dir=tmp_path / "data")
    create_table(node.client(), "fresh", "ab", "a", GlobalSecondaryIndexes=[index("by_b", "b")])
    for count in range(1, 7):
        RawClient(node.address).call("PutItem", TableName="fresh", Item=strings(a=str(count), b="b"))
        node.kill()
        node = dev("--shared-db", data_dir=tmp_path / "data")
        assert RawClient(node.address).call("Scan", TableName="fresh", IndexName="by_b")["Count"] == count


def test_local_index_supports_consistent_reads(client):
    create_table(client, "locals", "abc", "a", "b", LocalSecondaryIndexes=[index("by_c", "a", "c", "KEYS_ONLY")])
    for b, c in [("1", "z"), ("2", "y"), ("3", "x")]:
        client.put_item(TableName="locals", Item=strings(a="k", b=b, c=c, d="more"))
    read = query(client, "locals", "by_c", "a", "k", ConsistentRead=True)
    assert [item["b"]["S"] for item in read["Items"]] == ["3", "2", "1"]
    assert "d" not in read["Items"][0]
    client.update_item(
        TableName="locals",
        Key=strings(a="k", b="1"),
        UpdateExpression="SET c = :c",
        ExpressionAttributeValues={":c": {"S": "a"}},
    )
    client.delete_item(TableName="locals", Key=strings(a="k", b="2"))
    read = query(client, "locals", "by_c", "a", "k", ConsistentRead=True, Select="ALL_ATTRIBUTES")
    assert [(item["b"]["S"], item["d"]["S"]) for item in read["Items"]] == [("1", "more"), ("3", "more")]
    # The error names the index only if it can be detected without reading the item.
    for change, match in [
        ("SET c = :n", "Type mismatch for Index Key c Expected: S Actual: N IndexName: by_c"),
        ("SET c = if_not_exists(e, :n)", "secondary index key to unsupported type"),
        ("SET d = c[0]", "list random access .* IndexKey: c"),
    ]:
        values = {"ExpressionAttributeValues": {":n": {"N": "1"}}} if ":n" in change else {}
        with pytest.raises(ClientError, match=match):
            client.update_item(TableName="locals", Key=strings(a="k", b="1"), UpdateExpression=change, **values)


def test_backfill_skips_oversized_index_keys(client):
    """The items predate the index. One value exceeds even the storage engine's key size limit."""
    create_table(client, "long", "a", "a")
    for a, b in [("short", "x"), ("long", "x" * 3000), ("longest", "x" * 40_000)]:
        client.put_item(TableName="long", Item=strings(a=a, b=b))
    client.update_table(
        TableName="long",
        AttributeDefinitions=[{"AttributeName": "b", "AttributeType": "S"}],
        GlobalSecondaryIndexUpdates=[{"Create": index("by_b", "b", None, "KEYS_ONLY")}],
    )
    wait_until(lambda: [i["IndexStatus"] for i in describe_table(client, "long")["GlobalSecondaryIndexes"]] == ["ACTIVE"], ACTIVE_SECONDS)
    assert [item["a"]["S"] for item in client.scan(TableName="long", IndexName="by_b")["Items"]] == ["short"]


def test_stores_keys_of_maximum_length(client):
    """A zero byte takes two bytes in an encoded key."""
    hashes, zeros = ["h1", "h2", "h3", "h4"], bytes(2048)
    client.create_table(
        TableName="zeros",
        AttributeDefinitions=[{"AttributeName": name, "AttributeType": "B"} for name in ["p", "c", "r", *hashes]],
        KeySchema=[{"AttributeName": "p", "KeyType": "HASH"}, {"AttributeName": "c", "KeyType": "RANGE"}],
        BillingMode="PAY_PER_REQUEST",
        GlobalSecondaryIndexes=[
            {
                "IndexName": "of_zeros",
                "KeySchema": [
                    *({"AttributeName": name, "KeyType": "HASH"} for name in hashes),
                    {"AttributeName": "r", "KeyType": "RANGE"},
                ],
                "Projection": {"ProjectionType": "KEYS_ONLY"},
            }
        ],
    )
    wait_until(lambda: describe_table(client, "zeros")["TableStatus"] == "ACTIVE", ACTIVE_SECONDS)
    item = {name: {"B": zeros} for name in ["p", *hashes]} | {name: {"B": zeros[:1024]} for name in "cr"}
    client.put_item(TableName="zeros", Item=item)
    wait_until(lambda: client.scan(TableName="zeros", IndexName="of_zeros")["Items"] == [item], ACTIVE_SECONDS)


def test_global_index_tracks_table_changes(client):
    create_table(client, "globals", "ac", "a", GlobalSecondaryIndexes=[index("of_c", "c", None, "INCLUDE", ["d"])])
    for a in "123":
        client.put_item(TableName="globals", Item=strings(a=a, c="x", d="kept", e="left"))
    wait_until(lambda: query_values(client, "globals", "of_c", "c", "x") == ["1", "2", "3"], ACTIVE_SECONDS)
    assert set(query(client, "globals", "of_c", "c", "x")["Items"][0]) == {"a", "c", "d"}
    client.put_item(TableName="globals", Item=strings(a="1", c="y"))
    client.put_item(TableName="globals", Item=strings(a="2"))
    client.delete_item(TableName="globals", Key=strings(a="3"))
    wait_until(lambda: query_values(client, "globals", "of_c", "c", "x") == [], ACTIVE_SECONDS)
    wait_until(lambda: query_values(client, "globals", "of_c", "c", "y") == ["1"], ACTIVE_SECONDS)
    used = client.put_item(TableName="globals", Item=strings(a="1", c="z"), ReturnConsumedCapacity="INDEXES")
    used = used["ConsumedCapacity"]
    assert used["CapacityUnits"] == 3 and used["GlobalSecondaryIndexes"] == {"of_c": {"CapacityUnits": 2.0}}


def test_transaction_retry_may_change_return_consumed_capacity(client):
    create_table(client, "rides", "ag", "a", GlobalSecondaryIndexes=[index("of_g", "g")])
    put = {"TransactItems": [{"Put": {"TableName": "rides", "Item": {"a": {"S": "1"}, "g": {"S": "x"}}}}], "ClientRequestToken": "once"}
    client.transact_write_items(**put)
    again = client.transact_write_items(**put, ReturnConsumedCapacity="TOTAL")
    assert again["ConsumedCapacity"][0]["TableName"] == "rides"


def test_create_and_delete_index_on_live_table(client):
    create_table(client, "live", "a", "a")
    for i in range(300):
        client.put_item(TableName="live", Item=strings(a=f"{i:03}", c=f"c{i % 3}"))
    client.update_table(
        TableName="live",
        AttributeDefinitions=[{"AttributeName": a, "AttributeType": "S"} for a in "ac"],
        GlobalSecondaryIndexUpdates=[{"Create": index("of_c", "c", "a")}],
    )

    def status():
        return client.describe_table(TableName="live")["Table"]

    description = status()["GlobalSecondaryIndexes"][0]
    assert description["IndexStatus"] in ("CREATING", "ACTIVE")
    client.put_item(TableName="live", Item=strings(a="new", c="c0"))
    wait_until(lambda: status()["GlobalSecondaryIndexes"][0]["IndexStatus"] == "ACTIVE", ACTIVE_SECONDS)
    wait_until(lambda: status()["TableStatus"] == "ACTIVE", ACTIVE_SECONDS)
    expected = sorted([f"{i:03}" for i in range(0, 300, 3)] + ["new"])
    wait_until(lambda: query_values(client, "live", "of_c", "c", "c0") == expected, ACTIVE_SECONDS)
    client.update_table(TableName="live", GlobalSecondaryIndexUpdates=[{"Delete": {"IndexName": "of_c"}}])
    wait_until(lambda: "GlobalSecondaryIndexes" not in status(), ACTIVE_SECONDS)
    with pytest.raises(ClientError, match="does not have the specified index"):
        query(client, "live", "of_c", "c", "c0")


def test_ttl_deletes_expired_items(dev):
    client = dynamodb(dev("--ttl-interval", "1").url)
    create_table(client, "mortal", "a", "a")
    client.update_time_to_live(TableName="mortal", TimeToLiveSpecification={"AttributeName": "at", "Enabled": True})
    description = client.describe_time_to_live(TableName="mortal")["TimeToLiveDescription"]
    assert description == {"TimeToLiveStatus": "ENABLED", "AttributeName": "at"}
    now = int(time.time())
    for a, at in [("past", now - 60), ("future", now + 3600), ("ancient", now - 6 * 365 * 86400)]:
        client.put_item(TableName="mortal", Item={"a": {"S": a}, "at": {"N": str(at)}})

    def remaining():
        return sorted(item["a"]["S"] for item in client.scan(TableName="mortal")["Items"])

    wait_until(lambda: remaining() == ["ancient", "future"], ACTIVE_SECONDS)


def streams_client(client):
    return dynamodb_streams(client.meta.endpoint_url)


def read_records(streams, iterator, count):
    """Reads at least `count` records. Returns them and the next iterator, or None at shard end."""
    records = []

    def check():
        nonlocal iterator
        if iterator:
            page = streams.get_records(ShardIterator=iterator)
            records.extend(page["Records"])
            iterator = page.get("NextShardIterator")
        return len(records) >= count

    wait_until(check, ACTIVE_SECONDS)
    return records, iterator


def shard_iterator(streams, arn, shard, kind="TRIM_HORIZON", **options):
    response = streams.get_shard_iterator(StreamArn=arn, ShardId=shard, ShardIteratorType=kind, **options)
    return response["ShardIterator"]


def test_stream_has_each_change_once_in_order(client):
    spec = {"StreamEnabled": True, "StreamViewType": "NEW_AND_OLD_IMAGES"}
    create_table(client, "streamed", "a", "a", StreamSpecification=spec)
    table = client.describe_table(TableName="streamed")["Table"]
    assert table["StreamSpecification"] == spec
    arn = table["LatestStreamArn"]
    streams = streams_client(client)
    listed = streams.list_streams(TableName="streamed")["Streams"]
    assert [(s["StreamArn"], s["StreamLabel"]) for s in listed] == [(arn, table["LatestStreamLabel"])]
    description = streams.describe_stream(StreamArn=arn)["StreamDescription"]
    assert description["StreamStatus"] == "ENABLED" and description["KeySchema"] == keys("a")
    (shard,) = description["Shards"]
    latest = shard_iterator(streams, arn, shard["ShardId"], "LATEST")
    client.put_item(TableName="streamed", Item=strings(a="k", b="1"))
    client.put_item(TableName="streamed", Item=strings(a="k", b="1"))
    client.put_item(TableName="streamed", Item=strings(a="k", b="2"))
    client.delete_item(TableName="streamed", Key=strings(a="none"))
    client.delete_item(TableName="streamed", Key=strings(a="k"))
    records, next_iterator = read_records(streams, shard_iterator(streams, arn, shard["ShardId"]), 3)
    assert [r["eventName"] for r in records] == ["INSERT", "MODIFY", "REMOVE"]
    changes = [r["dynamodb"] for r in records]
    assert [c.get("OldImage", {}).get("b", {}).get("S") for c in changes] == [None, "1", "2"]
    assert [c.get("NewImage", {}).get("b", {}).get("S") for c in changes] == ["1", "2", None]
    assert all(c["Keys"] == strings(a="k") for c in changes)
    numbers = [int(c["SequenceNumber"]) for c in changes]
    assert numbers == sorted(set(numbers))
    assert [r["eventID"] for r in read_records(streams, latest, 3)[0]] == [r["eventID"] for r in records]
    for kind, expected in [("AT_SEQUENCE_NUMBER", 2), ("AFTER_SEQUENCE_NUMBER", 1)]:
        at = changes[1]["SequenceNumber"]
        again, _ = read_records(streams, shard_iterator(streams, arn, shard["ShardId"], kind, SequenceNumber=at), expected)
        assert len(again) == expected
    client.update_table(TableName="streamed", StreamSpecification={"StreamEnabled": False})
    wait_until(lambda: "NextShardIterator" not in streams.get_records(ShardIterator=next_iterator), ACTIVE_SECONDS)
    (shard,) = streams.describe_stream(StreamArn=arn)["StreamDescription"]["Shards"]
    assert "EndingSequenceNumber" in shard["SequenceNumberRange"]
    client.put_item(TableName="streamed", Item=strings(a="later", b="1"))
    assert streams.describe_stream(StreamArn=arn)["StreamDescription"]["Shards"] == [shard]


def test_stream_iterator_at_timestamp(client):
    create_table(client, "timed", "a", "a", StreamSpecification={"StreamEnabled": True, "StreamViewType": "KEYS_ONLY"})
    arn = client.describe_table(TableName="timed")["Table"]["LatestStreamArn"]
    streams = streams_client(client)
    (shard,) = streams.describe_stream(StreamArn=arn)["StreamDescription"]["Shards"]
    names = [str(number) for number in range(20)]
    begin = int(time.time())
    for name in names[:15]:
        client.put_item(TableName="timed", Item=strings(a=name))
    # Timestamps are sent in whole seconds.
    between = int(time.time()) + 1
    wait_until(lambda: time.time() > between, ACTIVE_SECONDS)
    for name in names[15:]:
        client.put_item(TableName="timed", Item=strings(a=name))
    for timestamp, expected in [(begin - 3600, names), (begin, names), (between, names[15:])]:
        iterator = shard_iterator(streams, arn, shard["ShardId"], "AT_TIMESTAMP", Timestamp=timestamp)
        records, _ = read_records(streams, iterator, len(expected))
        assert [r["dynamodb"]["Keys"]["a"]["S"] for r in records] == expected, timestamp
    for invalid in [{"Timestamp": time.time() + 3600}, {}]:
        with pytest.raises(ClientError, match="Timestamp"):
            shard_iterator(streams, arn, shard["ShardId"], "AT_TIMESTAMP", **invalid)


def test_new_stream_starts_at_its_own_first_record(client):
    images = {"StreamEnabled": True, "StreamViewType": "NEW_IMAGE"}
    create_table(client, "again", "a", "a", StreamSpecification=images)
    for first in range(0, 5000, 25):
        puts = [{"PutRequest": {"Item": strings(a=str(number))}} for number in range(first, first + 25)]
        assert not client.batch_write_item(RequestItems={"again": puts})["UnprocessedItems"]
    client.update_table(TableName="again", StreamSpecification={"StreamEnabled": False})
    client.update_table(TableName="again", StreamSpecification={**images, "StreamViewType": "KEYS_ONLY"})
    wait_until(lambda: describe_table(client, "again")["TableStatus"] == "ACTIVE", ACTIVE_SECONDS)
    client.put_item(TableName="again", Item=strings(a="new"))
    streams, arn = streams_client(client), describe_table(client, "again")["LatestStreamArn"]
    (shard,) = streams.describe_stream(StreamArn=arn)["StreamDescription"]["Shards"]
    page = streams.get_records(ShardIterator=shard_iterator(streams, arn, shard["ShardId"]))
    assert [record["dynamodb"]["Keys"] for record in page["Records"]] == [strings(a="new")]


def test_stream_view_types_and_errors(client):
    streams = streams_client(client)
    for view, images in [("KEYS_ONLY", set()), ("NEW_IMAGE", {"NewImage"}), ("OLD_IMAGE", {"OldImage"})]:
        name = "view_" + view
        create_table(client, name, "a", "a", StreamSpecification={"StreamEnabled": True, "StreamViewType": view})
        for b in "12":
            client.put_item(TableName=name, Item=strings(a="k", b=b))
        arn = client.describe_table(TableName=name)["Table"]["LatestStreamArn"]
        (shard,) = streams.describe_stream(StreamArn=arn)["StreamDescription"]["Shards"]
        records, _ = read_records(streams, shard_iterator(streams, arn, shard["ShardId"]), 2)
        assert set(records[1]["dynamodb"]) & {"NewImage", "OldImage"} == images
    with pytest.raises(streams.exceptions.ResourceNotFoundException):
        streams.describe_stream(StreamArn=arn + "x")
    with pytest.raises(ClientError, match="Invalid ShardIterator"):
        streams.get_records(ShardIterator="nonsense")


def test_ttl_deletions_have_service_identity_in_stream(dev):
    client = dynamodb(dev("--ttl-interval", "1").url)
    create_table(client, "both", "a", "a")
    client.update_table(TableName="both", StreamSpecification={"StreamEnabled": True, "StreamViewType": "OLD_IMAGE"})
    wait_until(lambda: client.describe_table(TableName="both")["Table"]["TableStatus"] == "ACTIVE", ACTIVE_SECONDS)
    client.update_time_to_live(TableName="both", TimeToLiveSpecification={"AttributeName": "at", "Enabled": True})
    client.put_item(TableName="both", Item={"a": {"S": "k"}, "at": {"N": str(int(time.time()) - 5)}})
    streams = streams_client(client)
    arn = client.describe_table(TableName="both")["Table"]["LatestStreamArn"]
    (shard,) = streams.describe_stream(StreamArn=arn)["StreamDescription"]["Shards"]
    records, _ = read_records(streams, shard_iterator(streams, arn, shard["ShardId"]), 2)
    assert [r["eventName"] for r in records] == ["INSERT", "REMOVE"]
    assert records[1]["userIdentity"] == {"PrincipalId": "dynamodb.amazonaws.com", "Type": "Service"}
