"""Nodes that restart while the cluster metadata has no quorum."""

import re
import signal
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
    # The snapshot pauses all nodes. With half of them down, none could then vouch for another.
    restore = snapshot_volumes(rides)
    time.sleep(2)
    kill(rides, voters)
    keys = readable(rides.client(running[0]), LEADERLESS, ITEMS)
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


@pytest.mark.parametrize("absence", ["killed", "frozen"])
def test_old_volume_does_not_serve_with_a_peer_that_was_absent(cluster, absence):
    rides = cluster(nodes=6)
    _, (outdated, absent, witness) = start_with_tables(rides)
    restore = snapshot_volumes(rides)
    if absence == "killed":
        rides.kill_node(absent)
    else:
        rides.send_signal(absent, signal.SIGSTOP)
    end = time.monotonic() + DETECTION_SECONDS
    while time.monotonic() < end:
        put_all(rides.client(witness, retries=5), TABLE, [key | {"new": {"BOOL": True}} for key in ITEMS])
    kill(rides, [name for name in rides.names if name != absent])
    restore([outdated])
    if absence == "killed":
        start_node(rides, absent)
    else:
        rides.send_signal(absent, signal.SIGCONT)
    node = start_node(rides, outdated)
    eventually("the node has decided", lambda: re.search("node_unconfirmed|node_unregistered|is an old copy", node.output()), 60)
    assert readable(rides.client(absent), TABLE, ITEMS) == []
    start_node(rides, witness)
    assert node.wait(60) == WRONG_IDENTITY, node.output()


def test_partitions_serve_after_all_remaining_nodes_restart_at_once(cluster):
    rides = cluster(nodes=6)
    voters, others = start_with_tables(rides)
    running = [voters[2], *others]
    kill(rides, voters[:2])
    time.sleep(1)
    before = readable(rides.client(running[0]), TABLE, ITEMS)
    kill(rides, running)
    for name in running:
        start_node(rides, name)
    eventually("the items are readable", lambda: readable(rides.client(running[0]), TABLE, before) == before, 60)


def test_partitions_serve_after_overlapping_restarts_while_half_of_the_nodes_are_down(cluster):
    rides = cluster(nodes=6)
    voters, (first, *others) = start_with_tables(rides)
    kill(rides, voters)
    time.sleep(1)
    before = readable(rides.client(first), TABLE, ITEMS)
    rides.kill_node(first)
    for name in 2 * others:
        rides.kill_node(name)
        start_node(rides, name)
        # The node has its peers' marks by then, but does not serve yet.
        time.sleep(2)
    start_node(rides, first)
    eventually("the items are readable", lambda: readable(rides.client(first), TABLE, before) == before, 60)


@pytest.mark.parametrize("table", [TABLE, LEADERLESS])
def test_table_keeps_its_name_while_a_majority_cannot_hear_of_its_deletion(cluster, table):
    rides = cluster(nodes=6)
    voters, others = start_with_tables(rides)
    # Four of six nodes include two replicas of most partitions.
    down = [voters[2], *others]
    kill(rides, down)
    client = rides.client(voters[0], retries=10)
    client.delete_table(TableName=table)
    eventually("the nodes count as down", lambda: len(find(rides, "node_down")) >= len(down), 60)
    assert client.describe_table(TableName=table)["Table"]["TableStatus"] == "DELETING"
    with pytest.raises(client.exceptions.ResourceInUseException):
        client.create_table(TableName=table, BillingMode="PAY_PER_REQUEST", **ID_KEY)
    for name in down:
        start_node(rides, name)
    client.get_waiter("table_not_exists").wait(TableName=table, WaiterConfig={"Delay": 1, "MaxAttempts": 60})
