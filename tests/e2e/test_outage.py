"""Nodes that restart while the cluster metadata has no quorum."""

import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from botocore.exceptions import BotoCoreError, ClientError

from harness.backups import put_all
from harness.client import create_table
from harness.metrics import scrape
from harness.wait import eventually
from test_copies import DETECTION_SECONDS, WRONG_IDENTITY, items, snapshot_volumes, start_node
from test_leaderless import TABLE as LEADERLESS
from test_leaderless import create as create_leaderless
from test_readiness import probe

pytestmark = pytest.mark.part("recovery")

TABLE = "rides"
ITEMS = items("item", 60)


def readable(client, table, keys):
    """Returns the keys that a strongly consistent read finds."""

    def is_found(key):
        try:
            return "Item" in client.get_item(TableName=table, Key=key, ConsistentRead=True)
        except (BotoCoreError, ClientError):
            return False

    with ThreadPoolExecutor(len(keys)) as pool:
        return [key for key, found in zip(keys, pool.map(is_found, keys), strict=True) if found]


def lose_metadata_quorum(rides, voters):
    """Fills two tables, and kills the first nodes, which a new cluster makes its metadata voters."""
    rides.start()
    create_table(rides.client(), TABLE)
    create_leaderless(rides.client())
    for table in TABLE, LEADERLESS:
        put_all(rides.client(retries=5), table, ITEMS)
    # Every node must have heard of the tables.
    for name in rides.names:
        rides.client(name, retries=5).describe_table(TableName=LEADERLESS)
    rides.kill_operator()
    for name in rides.names[:voters]:
        rides.kill_node(name)
    return rides.names[voters:]


def restart(rides, name):
    rides.kill_node(name)
    node = start_node(rides, name)
    eventually(f"{name} serves without a registration", lambda: "node_unregistered" in node.output(), 60)
    eventually(f"{name} is ready", lambda: probe(rides, name, "/readyz")[0] == 200, 30)
    assert "\nringkv_node_registered 0\n" in scrape(rides, name)
    return node


def test_partitions_serve_after_restarts_without_a_metadata_quorum(cluster):
    rides = cluster(nodes=6)
    running = lose_metadata_quorum(rides, voters=2)
    before = {table: readable(rides.client(running[0]), table, ITEMS) for table in (TABLE, LEADERLESS)}
    assert all(before.values())
    for name in running:
        restart(rides, name)
        client = rides.client(name, retries=5)
        for table, keys in before.items():
            assert readable(client, table, keys) == keys
            put_all(client, table, [key | {"writer": {"S": name}} for key in keys])
    for name in rides.names[:2]:
        start_node(rides, name)
    client = rides.client(running[0], retries=10)
    eventually("the metadata has a quorum", lambda: probe(rides, rides.names[0], "/readyz")[0] == 200, 60)
    create_table(client, "later")
    for table, keys in before.items():
        assert readable(client, table, ITEMS) == ITEMS
        for key in keys:
            assert client.get_item(TableName=table, Key=key, ConsistentRead=True)["Item"]["writer"] == {"S": running[-1]}


def test_old_volume_is_rejected_while_all_metadata_voters_are_down(cluster):
    rides = cluster(nodes=6)
    running = lose_metadata_quorum(rides, voters=3)
    keys = readable(rides.client(running[0]), LEADERLESS, ITEMS)
    restore = snapshot_volumes(rides)
    nodes = [restart(rides, name) for name in running]
    end = time.monotonic() + DETECTION_SECONDS
    while time.monotonic() < end:
        put_all(rides.client(running[0], retries=5), LEADERLESS, keys)
    nodes[0].kill()
    restore(running[:1])
    outdated = start_node(rides, running[0])
    assert outdated.wait(60) == WRONG_IDENTITY, outdated.output()
    assert "is an old copy" in outdated.output()
