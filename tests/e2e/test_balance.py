"""New nodes get their share of replicas, bytes and leaders before the status reports the end."""

import json
import os
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor

import pytest

from harness.client import create_table
from harness.load import Load
from harness.wait import eventually

pytestmark = pytest.mark.part("processes")

TABLE = "rides"
SECONDS = 300
MIB = 1 << 20
ITEM_BYTES = 256 << 10


def top(rides, kind):
    status, out, err = rides.run("top", kind, "-o", "json")
    assert status == 0, err
    return json.loads(out)


def fill(rides, table, mebibytes):
    """Writes incompressible items, and waits until the size estimates include most of them."""
    client = rides.client(retries=10)

    def put(number):
        item = {"id": {"S": f"filler-{number}"}, "data": {"B": os.urandom(ITEM_BYTES)}}
        client.put_item(TableName=table, Item=item)

    with ThreadPoolExecutor(4) as pool:
        list(pool.map(put, range(mebibytes * MIB // ITEM_BYTES)))

    def is_measured():
        return sum(node["bytes"] for node in top(rides, "nodes")) > 0.95 * 3 * mebibytes * MIB

    eventually("the sizes", is_measured, SECONDS, every=1)


def scale_out(rides, count):
    """Returns the nodes of the first status that reports the scale-out as complete."""
    rides.write(f"spec:\n  nodes: {count}\n")

    def look():
        status = rides.status()
        up = [node for node in status.get("nodes", []) if node["state"] == "Up"]
        conditions = {each["type"]: each["status"] for each in status.get("conditions", [])}
        return len(up) == count and conditions["Progressing"] == "False" and up

    return eventually(f"{count} nodes", look, SECONDS, every=0.2)


def assert_balanced(rides, nodes, log_result):
    sizes = [node["bytes"] for node in top(rides, "nodes")]
    leaders = [node["leaders"] for node in nodes]
    zones = defaultdict(list)
    for node in nodes:
        zones[node["zone"]].append(node["partitions"])
    report = f"replicas {dict(zones)}, leaders {leaders}, MiB {[size // MIB for size in sizes]}"
    log_result(report)
    assert all(max(counts) - min(counts) <= 1 for counts in zones.values()), report
    assert max(leaders) - min(leaders) <= 1, report
    assert max(sizes) <= 1.25 * sum(sizes) / len(sizes) + MIB, report


@pytest.mark.parametrize("mebibytes", [0, 100])
def test_three_nodes_become_six_under_writes(cluster, log_result, mebibytes):
    rides = cluster()
    rides.start()
    for table in (TABLE, "second", "third"):
        create_table(rides.client(), table)
    # Three splits make 15 partitions, which two nodes per zone cannot share equally.
    for key in "abc":
        at = json.dumps({"id": {"S": key}})
        eventually("a split", lambda at=at: rides.run("split", "third", "--at", at)[0] == 0, every=0.2)
    if mebibytes:
        fill(rides, TABLE, mebibytes)
    load = Load(rides.urls(), TABLE, workers=2, think=0.02).start()
    load.wait_for_acks(50)
    assert_balanced(rides, scale_out(rides, 6), log_result)
    load.stop()
    load.verify()


def test_a_table_far_below_the_maximum_partition_size_splits_and_spreads(cluster, log_result):
    rides = cluster()
    rides.start()
    create_table(rides.client(), TABLE)
    fill(rides, TABLE, 600)
    assert_balanced(rides, scale_out(rides, 6), log_result)
    partitions = [row for row in top(rides, "partitions") if row["table"] == TABLE]
    assert len(partitions) > 4, partitions
