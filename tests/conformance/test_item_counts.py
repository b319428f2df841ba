"""`ItemCount` and the sizes in DescribeTable are exact, also for indexes."""

import random

from support.responses import create_tables
from harness.client import RawClient
from harness.wait import eventually

TABLE = {
    "TableName": "counted",
    "BillingMode": "PAY_PER_REQUEST",
    "AttributeDefinitions": [{"AttributeName": name, "AttributeType": "S"} for name in "prgl"],
    "KeySchema": [{"AttributeName": "p", "KeyType": "HASH"}, {"AttributeName": "r", "KeyType": "RANGE"}],
    "GlobalSecondaryIndexes": [
        {"IndexName": "global", "KeySchema": [{"AttributeName": "g", "KeyType": "HASH"}], "Projection": {"ProjectionType": "ALL"}},
        {"IndexName": "keys", "KeySchema": [{"AttributeName": "g", "KeyType": "HASH"}], "Projection": {"ProjectionType": "KEYS_ONLY"}},
    ],
    "LocalSecondaryIndexes": [
        {
            "IndexName": "local",
            "KeySchema": [{"AttributeName": "p", "KeyType": "HASH"}, {"AttributeName": "l", "KeyType": "RANGE"}],
            "Projection": {"ProjectionType": "INCLUDE", "NonKeyAttributes": ["x"]},
        }
    ],
}


def counts(server):
    """Returns (item count, bytes) by index name. The name of the table itself is ""."""
    table = server.call("DescribeTable", TableName="counted")["Table"]
    found = {"": (table["ItemCount"], table["TableSizeBytes"])}
    for index in table["GlobalSecondaryIndexes"] + table["LocalSecondaryIndexes"]:
        found[index["IndexName"]] = (index["ItemCount"], index["IndexSizeBytes"])
    return found


def size(item):
    """Returns the size, by DynamoDB's rules, of an item of strings and five-digit numbers."""
    return sum(len(name) + (len(value["S"]) if "S" in value else 4) for name, value in item.items())


def scanned(server, index):
    """Scans an index, or the table if `index` is "", and returns (item count, bytes)."""
    items = server.call("Scan", TableName="counted", **({"IndexName": index} if index else {}))["Items"]
    return len(items), sum(size(item) for item in items)


def requests(seed):
    rng = random.Random(seed)
    for _ in range(120):
        key = {"p": {"S": rng.choice("ab")}, "r": {"S": str(rng.randrange(6))}}
        item = {name: {"S": rng.choice("uvw") * rng.randrange(1, 9)} for name in "glx" if rng.random() < 0.6}
        kind = rng.randrange(4)
        if kind == 0:
            yield "DeleteItem", {"Key": key}
        elif kind == 1:
            yield "UpdateItem", {"Key": key, "UpdateExpression": "SET n = :n REMOVE g, x", "ExpressionAttributeValues": {":n": {"N": "12345"}}}
        else:
            yield "PutItem", {"Item": key | item}


def test_counts_match_scans(dev):
    server = RawClient(dev().address)
    create_tables(server, [TABLE])
    names = ("", "global", "keys", "local")
    assert counts(server) == dict.fromkeys(names, (0, 0))
    for seed in (1, 2):
        for operation, parameters in requests(seed):
            server.call(operation, TableName="counted", **parameters)
        # Global indexes are updated asynchronously.
        eventually(
            lambda: f"counts that match scans, not {counts(server)}", lambda: counts(server) == {name: scanned(server, name) for name in names}, seconds=20
        )
    server.close()


def test_counts_survive_a_restart(dev, tmp_path):
    options = {"data_dir": str(tmp_path / "data")}
    node = dev(**options)
    server = RawClient(node.address)
    create_tables(server, [TABLE])
    for number in range(10):
        server.call("PutItem", TableName="counted", Item={"p": {"S": "a"}, "r": {"S": str(number)}})
    before = counts(server)
    assert before[""] == (10, 40)
    server.close()
    node.kill()
    server = RawClient(dev(**options).address)
    # The counts omit partitions that have no leader yet.
    eventually(f"the counts are {before}", lambda: counts(server) == before, seconds=20)
    server.close()
