"""Nodes that restart while the cluster metadata has no quorum."""

import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

import pytest
from botocore.exceptions import BotoCoreError, ClientError

from harness.backups import ID_KEY, put_all
from harness.client import create_table
from harness.metrics import scrape
from harness.wait import eventually
from test_copies import DETECTION_SECONDS, WRONG_IDENTITY, items, snapshot_volumes, start_node
from test_leaderless import TABLE as LEADERLESS
from test_leaderless import create as create_leaderless
from test_log_events import find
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


def start_with_tables(rides):
    """Fills two tables and stops the operator. Returns the metadata voters, and the other nodes."""
    rides.start()
    create_table(rides.client(), TABLE)
    create_leaderless(rides.client())
    for table in TABLE, LEADERLESS:
        put_all(rides.client(retries=5), table, ITEMS)
    # Every node must have heard of the tables.
    for name in rides.names:
        rides.client(name, retries=5).describe_table(TableName=LEADERLESS)
    rides.wait_for_condition("Progressing", "False")
    rides.kill_operator()
    added, removed = (Counter(line["node"] for line in find(rides, event, table="(metadata)")) for event in ("replica_added", "replica_removed"))
    voters = sorted(Counter(rides.names[:3]) + added - removed)
    assert len(voters) == 3
    return voters, [name for name in rides.names if name not in voters]


def kill(rides, names):
    for name in names:
        rides.kill_node(name)


def restart(rides, name):
    rides.kill_node(name)
    node = start_node(rides, name)
    eventually(f"{name} serves without a registration", lambda: "node_unregistered" in node.output(), 60)
    eventually(f"{name} is ready", lambda: probe(rides, name, "/readyz")[0] == 200, 30)
    assert "\nringkv_node_registered 0\n" in scrape(rides, name)
    return node


def test_partitions_serve_after_restarts_without_a_metadata_quorum(cluster):
    rides = cluster(nodes=6)
    voters, others = start_with_tables(rides)
    down, running = voters[:2], [voters[2], *others]
    kill(rides, down)
    # A leader that has lost its majority serves reads until its lease ends.
    time.sleep(1)
    before = {table: readable(rides.client(running[0]), table, ITEMS) for table in (TABLE, LEADERLESS)}
    assert all(before.values())
    for name in running:
        restart(rides, name)
        client = rides.client(name, retries=5)
        for table, keys in before.items():
            assert readable(client, table, keys) == keys
            put_all(client, table, [key | {"writer": {"S": name}} for key in keys])
    for name in down:
        start_node(rides, name)
    client = rides.client(running[0], retries=10)
    eventually("the metadata has a quorum", lambda: probe(rides, down[0], "/readyz")[0] == 200, 60)
    create_table(client, "later")
    for table, keys in before.items():
        assert readable(client, table, ITEMS) == ITEMS
        for key in keys:
            assert client.get_item(TableName=table, Key=key, ConsistentRead=True)["Item"]["writer"] == {"S": running[-1]}


def test_old_volume_is_rejected_while_all_metadata_voters_are_down(cluster):
    rides = cluster(nodes=6)
    voters, running = start_with_tables(rides)
    kill(rides, voters)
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


def test_node_that_missed_the_replacement_of_a_table_learns_of_it_from_a_peer(cluster):
    rides = cluster(nodes=6)
    voters, (absent, witness, _) = start_with_tables(rides)
    rides.kill_node(absent)
    client = rides.client(witness, retries=5)
    client.delete_table(TableName=TABLE)
    client.get_waiter("table_not_exists").wait(TableName=TABLE, WaiterConfig={"Delay": 1})
    client.create_table(TableName=TABLE, BillingMode="PAY_PER_REQUEST", **ID_KEY)
    new_id = client.describe_table(TableName=TABLE)["Table"]["TableId"]
    kill(rides, voters)
    restart(rides, absent)
    assert rides.client(absent).describe_table(TableName=TABLE)["Table"]["TableId"] == new_id
