"""Many small requests on large items neither exhaust a node's memory nor starve other clients."""

import contextlib
import http.client
import re
import resource
import threading
import time
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from harness.cgroup import memory_limit
from harness.client import ApiError, RawClient
from harness.wait import eventually

MIB = 1 << 20
SECONDS = 8
LARGE = {"S": "x" * 390_000}
#: The JSON of this value is 30 times as large as the stored item.
LONG_NUMBERS = {"L": [{"N": "1E125"}] * 95_000}


def key(n):
    return {"id": {"S": str(n)}}


def create_tables(client, prefix, tables, items, value=LARGE, indexes=0):
    """Creates and fills tables. Returns their names."""
    names = [f"{prefix}{n}" for n in range(tables)]
    definition = {
        "BillingMode": "PAY_PER_REQUEST",
        "KeySchema": [{"AttributeName": "id", "KeyType": "HASH"}],
        "AttributeDefinitions": [{"AttributeName": "id", "AttributeType": "S"}],
    }
    if indexes:
        index = {
            "KeySchema": [{"AttributeName": "g", "KeyType": "HASH"}],
            "Projection": {"ProjectionType": "ALL"},
        }
        definition["AttributeDefinitions"].append({"AttributeName": "g", "AttributeType": "S"})
        definition["GlobalSecondaryIndexes"] = [{"IndexName": f"index{n}", **index} for n in range(indexes)]
    for name in names:
        client.call("CreateTable", TableName=name, **definition)
        describe = lambda: client.call("DescribeTable", TableName=name)["Table"]
        eventually(f"{name} is active", lambda: describe()["TableStatus"] == "ACTIVE")
        for n in range(items):
            client.call("PutItem", TableName=name, Item={**key(n), "v": value})
    return names


def update(table, n):
    return {
        "TableName": table,
        "Key": key(n),
        "UpdateExpression": "SET g = :g ADD c :one",
        "ExpressionAttributeValues": {":g": {"S": str(n)}, ":one": {"N": "1"}},
    }


# Each load returns its number of connections and its requests as (operation, parameters).


def returned_items(client):
    tables = create_tables(client, "returns", 10, 4)
    updates = [{**update(table, n), "ReturnValues": "ALL_NEW"} for n in range(4) for table in tables]
    return 400, [("UpdateItem", parameters) for parameters in updates]


def failed_conditions(client):
    [table] = create_tables(client, "conditions", 1, 16)
    condition = {
        "ConditionExpression": "attribute_not_exists(id)",
        "ReturnValuesOnConditionCheckFailure": "ALL_OLD",
    }
    return 400, [("DeleteItem", {"TableName": table, "Key": key(n), **condition}) for n in range(16)]


def transactions(client):
    tables = create_tables(client, "transactions", 8, 30)
    items = [[{"Update": update(table, first + n)} for n in range(10)] for first in (0, 10, 20) for table in tables]
    return 100, [("TransactWriteItems", {"TransactItems": updates}) for updates in items]


def global_indexes(client):
    tables = create_tables(client, "indexes", 6, 4, indexes=20)
    return 48, [("UpdateItem", update(table, n)) for n in range(4) for table in tables]


def long_numbers(client):
    [table] = create_tables(client, "numbers", 1, 1, value=LONG_NUMBERS)
    return 200, [("GetItem", {"TableName": table, "Key": key(0)})]


def repeat(address, requests, first, stop):
    """Sends the requests in turn. Parsing large responses would slow this client down."""
    client = RawClient(address, seconds=30)
    while not stop.is_set():
        first += 1
        operation, parameters = requests[first % len(requests)]
        try:
            client.send(operation, parameters)
        except (ApiError, OSError, http.client.HTTPException):
            stop.wait(0.2)


def in_full_suite(load):
    return pytest.param(load, marks=pytest.mark.part("processes"))


@pytest.mark.parametrize(
    "load",
    [returned_items, *map(in_full_suite, [global_indexes, failed_conditions, transactions, long_numbers])],
    ids=lambda load: load.__name__,
)
def test_a_small_node_survives(load, dev, tmp_path, root, log_result):
    _, files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files, files))
    with memory_limit(512 * MIB) as prefix, contextlib.ExitStack() as cleanup:
        node = dev("--metrics-listen", "127.0.0.1:0", prefix=prefix, data_dir=tmp_path / "data")
        cleanup.callback(node.kill)
        probes = node.process.wait_for_line("metrics on ").split()[-1]
        client = RawClient(node.address)
        [small] = create_tables(client, "small", 1, 0)
        connections, requests = load(client)
        stop, slowest = threading.Event(), 0
        with ThreadPoolExecutor(connections) as pool:
            try:
                for first in range(connections):
                    pool.submit(repeat, node.address, requests, first, stop)
                end = time.monotonic() + SECONDS
                while (began := time.monotonic()) < end:
                    # The client does not retry, so a single throttled request fails the test.
                    client.put(small, "key", 1)
                    slowest = max(slowest, time.monotonic() - began)
                    assert urllib.request.urlopen(f"http://{probes}/healthz", timeout=10).status == 200
            finally:
                stop.set()
        status = Path(f"/proc/{node.process.pid}/status").read_text()
        peak_mib = int(re.search(r"VmHWM:\s+(\d+)", status)[1]) // 1024
        log_result(f"peak memory {peak_mib} MiB; slowest small write {slowest:.1f} s")
        assert peak_mib < 460

        def has_recovered():
            with contextlib.suppress(ApiError):
                return client.send(*requests[0])
            return load is failed_conditions

        eventually("large requests are served again", has_recovered)


def test_a_small_node_serves_the_largest_transaction(dev, tmp_path, root):
    """Each intent holds the new item, the old item and an entry for each of five local indexes."""
    keys = [{"AttributeName": "id", "KeyType": "HASH"}, {"AttributeName": "r", "KeyType": "RANGE"}]
    index = {
        "KeySchema": [keys[0], {"AttributeName": "g", "KeyType": "RANGE"}],
        "Projection": {"ProjectionType": "ALL"},
    }
    with memory_limit(512 * MIB) as prefix, contextlib.ExitStack() as cleanup:
        node = dev(prefix=prefix, data_dir=tmp_path / "data")
        cleanup.callback(node.kill)
        client = RawClient(node.address)
        client.call(
            "CreateTable",
            TableName="table",
            BillingMode="PAY_PER_REQUEST",
            KeySchema=keys,
            AttributeDefinitions=[{"AttributeName": name, "AttributeType": "S"} for name in ("id", "r", "g")],
            LocalSecondaryIndexes=[{"IndexName": f"index{n}", **index} for n in range(5)],
            StreamSpecification={"StreamEnabled": True, "StreamViewType": "NEW_AND_OLD_IMAGES"},
        )
        for letter in "ab":
            values = {"r": {"S": "r"}, "g": {"S": letter}, "v": {"S": letter * 41_000}}
            puts = [{"Put": {"TableName": "table", "Item": {**key(n), **values}}} for n in range(100)]
            client.call("TransactWriteItems", TransactItems=puts)


def test_a_small_node_returns_more_items_than_it_can_keep(dev, tmp_path, root):
    """These writes return four times what the budget holds, within the deadline of the first."""
    with memory_limit(512 * MIB) as prefix, contextlib.ExitStack() as cleanup:
        node = dev(prefix=prefix, data_dir=tmp_path / "data")
        cleanup.callback(node.kill)
        client = RawClient(node.address)
        [table] = create_tables(client, "returns", 1, 4)
        for n in range(330):
            # The client does not retry, so a single throttled request fails the test.
            client.send("UpdateItem", {**update(table, n % 4), "ReturnValues": "ALL_NEW"})


def test_concurrent_additions_to_one_item_share_entries(dev, tmp_path):
    node = dev("--metrics-listen", "127.0.0.1:0", data_dir=tmp_path / "data")
    probes = node.process.wait_for_line("metrics on ").split()[-1]
    [table] = create_tables(RawClient(node.address), "counter", 1, 0)

    def add(_):
        client = RawClient(node.address)
        results = [client.call("UpdateItem", **update(table, 0), ReturnValues="UPDATED_NEW") for _ in range(30)]
        return [int(result["Attributes"]["c"]["N"]) for result in results]

    with ThreadPoolExecutor(32) as pool:
        counts = [count for counts in pool.map(add, range(32)) for count in counts]
    assert sorted(counts) == list(range(1, 32 * 30 + 1))
    metrics = lambda: urllib.request.urlopen(f"http://{probes}/metrics", timeout=10).read().decode()
    eventually("writes were chained", lambda: re.search(r"^ringkv_chained_writes_total [1-9]", metrics(), re.M))
