"""Scaling, replacement and rebalancing of a local cluster under a checked load."""

import random
import time

import pytest

from harness import shim
from harness.client import create_table
from harness.load import Load
from harness.wait import eventually

pytestmark = pytest.mark.part("processes")

TABLE = "rides"
MOVE_SECONDS = 120


def settle(rides, nodes):
    """Waits until exactly `nodes` nodes are up and no change is in progress."""

    def check():
        status = rides.condition("Progressing")[0]
        up = [node for node in rides.status().get("nodes", []) if node["state"] == "Up"]
        return len(up) == nodes and status == "False" and rides.condition("Ready")[0] == "True"

    eventually(f"{nodes} nodes", check, MOVE_SECONDS, every=0.5)


def failed_requests(load):
    """Returns the counts of failed requests. A planned change must not cause any."""
    return {outcome: load.counts[outcome] for outcome in ("unknown", "refused", "failed reads") if load.counts[outcome]}


@pytest.mark.part("test")
def test_scale_out_and_in_without_failed_requests(cluster, log_result):
    rides = cluster()
    rides.start()
    create_table(rides.client(), TABLE)
    # Clients use the first three nodes, which stay because scale-in removes the newest ones.
    load = Load(rides.urls(), TABLE, workers=4, think=0.01).start()
    load.wait_for_acks(100)
    for nodes in (5, 3):
        rides.write(f"spec:\n  nodes: {nodes}\n")
        settle(rides, nodes)
        load.wait_for_acks(100)
    load.stop()
    load.verify()
    log_result(load.report())
    assert not failed_requests(load), load.report()


def test_cancelled_scale_out_without_failed_requests(cluster, log_result):
    rides = cluster()
    rides.start()
    create_table(rides.client(), TABLE)
    load = Load(rides.urls(), TABLE, workers=4, think=0.01).start()
    load.wait_for_acks(100)
    rides.write("spec:\n  nodes: 6\n")
    eventually("a fourth node", lambda: len(rides.status().get("nodes", [])) > 3, MOVE_SECONDS, every=0.1)
    load.wait_for_acks(50)
    rides.write("spec:\n  nodes: 3\n")
    settle(rides, 3)
    load.wait_for_acks(100)
    load.stop()
    load.verify()
    log_result(load.report())
    assert not failed_requests(load), load.report()


def test_replaced_node_gets_new_id_and_keeps_data(cluster, log_result):
    rides = cluster()
    rides.start()
    create_table(rides.client(), TABLE)
    load = Load(rides.urls(), TABLE, workers=4, think=0.01).start()
    load.wait_for_acks(200)
    status, _, err = rides.run("replace", "rides-2")
    assert status == 0, err

    def replaced():
        up = {node["id"] for node in rides.status().get("nodes", []) if node["state"] == "Up"}
        return len(up) == 3 and 2 not in up and rides.condition("Progressing")[0] == "False"

    eventually("a replacement for rides-2", replaced, MOVE_SECONDS, every=0.5)
    load.urls = [node["endpoint"] for node in rides.status()["nodes"] if node["state"] == "Up"]
    load.wait_for_acks(200)
    load.stop()
    load.verify()
    log_result(load.report())


def test_rolling_restart_keeps_partitions_available(cluster, log_result):
    rides = cluster()
    rides.start()
    create_table(rides.client(), TABLE)
    load = Load(rides.urls(), TABLE, workers=4, think=0.01).start()
    load.wait_for_acks(100)
    before = rides.pids()
    status, _, err = rides.run("restart")
    assert status == 0, err

    def rolled():
        now = rides.pids()
        return all(now.get(name) not in (None, pid) for name, pid in before.items()) and rides.condition("Progressing")[0] == "False"

    eventually("three new processes", rolled, MOVE_SECONDS, every=0.2)
    load.wait_for_acks(100)
    load.stop()
    load.verify()
    log_result(load.report())
    assert not failed_requests(load), load.report()
    assert load.longest_gap < 3, load.report()


def test_nodes_of_a_zone_restart_together(cluster, log_result):
    rides = cluster(nodes=6)
    rides.write("spec:\n  nodes: 6\n  drainSeconds: 3\n  disruption: {maxConcurrentRestarts: 2}\n")
    # While a node's directory has the file `hold`, the node creates `held` instead of starting.
    rides.node_binary = shim.wrapper(rides.root, "kv-node-held", "while [ -e hold ]; do : > held; sleep 0.1; done", rides.node_binary)
    rides.start()
    create_table(rides.client(), TABLE)
    settle(rides, 6)
    zones = {node["name"]: node["zone"] for node in rides.status()["nodes"]}
    load = Load(rides.urls(), TABLE, workers=4, think=0.01).start()
    load.wait_for_acks(100)
    left = set(rides.names)
    for name in left:
        (rides.node_dir(name) / "hold").touch()
    status, _, err = rides.run("restart")
    assert status == 0, err

    def down():
        return {name for name in left if (rides.node_dir(name) / "held").exists()}

    # The first node restarts alone, which leaves a single node in its zone.
    for count in (1, 2, 2, 1):
        eventually(f"{count} stopped nodes", lambda: len(down()) >= count, MOVE_SECONDS)
        load.wait_for_acks(300)
        stopped = down()
        assert len(stopped) == count and len({zones[name] for name in stopped}) == 1, stopped
        assert rides.condition("Ready")[0] == "True"
        for name in stopped:
            (rides.node_dir(name) / "hold").unlink()
        left -= stopped
    settle(rides, 6)
    load.wait_for_acks(100)
    load.stop()
    load.verify()
    log_result(load.report())
    assert not failed_requests(load), load.report()


def groups(*rows):
    """Renders `spec.nodeGroups` from (name, count, weight) rows."""
    listed = "".join(f"  - {{name: {name}, count: {count}, weight: {weight}}}\n" for name, count, weight in rows)
    return "  nodeGroups:\n" + listed


def test_weight_change_moves_data_without_failed_requests(cluster, log_result):
    rides = cluster()
    nodes = "spec:\n  nodes: 4\n  replicationFactor: 1\n"
    rides.write(nodes + groups(("small", 2, 1), ("large", 2, 1)))
    rides.start()
    create_table(rides.client(), TABLE)
    load = Load(rides.urls(), TABLE, workers=4, think=0.01).start()
    load.wait_for_acks(100)

    def shares(weight):
        small = sum(sorted(node["share"] for node in rides.status()["nodes"])[:2])
        return rides.condition("Progressing")[0] == "False" and abs(small - 2 / (2 + 2 * weight)) < 0.06

    settle(rides, 4)
    for weight in (3, 1):
        rides.write(nodes + groups(("small", 2, 1), ("large", 2, weight)))
        eventually(f"shares of weight {weight}", lambda weight=weight: shares(weight), MOVE_SECONDS, every=0.5)
        load.wait_for_acks(50)
    load.stop()
    load.verify()
    log_result(load.report())
    assert not failed_requests(load), load.report()


def test_replication_factor_change_without_failed_requests(cluster, log_result):
    rides = cluster(nodes=1)
    rides.start()
    create_table(rides.client(), TABLE)
    load = Load(rides.urls(), TABLE, workers=4, think=0.01).start()
    load.wait_for_acks(100)
    for nodes, replicas in ((3, 3), (5, 5), (5, 3)):
        rides.write(f"spec:\n  nodes: {nodes}\n  replicationFactor: {replicas}\n")
        eventually(
            f"{replicas} replicas per partition",
            lambda replicas=replicas: sum(node["partitions"] for node in rides.status()["nodes"]) == 4 * replicas,
            MOVE_SECONDS,
            every=0.5,
        )
        settle(rides, nodes)
        load.wait_for_acks(50)
    load.stop()
    load.verify()
    log_result(load.report())
    assert not failed_requests(load), load.report()


def test_each_node_is_killed_during_rebalancing(cluster, log_result):
    rides = cluster()
    # Slow enough that replicas are still moving when each node is killed.
    limit = "  rebalance:\n    bytesPerSecond: 300000\n"
    rides.write(f"spec:\n  nodes: 3\n{limit}")
    rides.start()
    create_table(rides.client(), TABLE)
    client = rides.client()
    for n in range(40):
        client.put_item(TableName=TABLE, Item={"id": {"S": f"k{n}"}, "v": {"B": random.Random(n).randbytes(100_000)}})
    load = Load(rides.urls(), TABLE, workers=4, think=0.01).start()
    load.wait_for_acks(100)
    rides.write(f"spec:\n  nodes: 5\n{limit}")
    eventually("rebalancing has started", lambda: (rides.status().get("plan") or {}).get("bytesDone", 0) > 0, MOVE_SECONDS, every=0.1)
    moving = 0
    for name in (f"rides-{id}" for id in range(1, 6)):
        moving += rides.condition("Progressing")[0] == "True"
        assert rides.kill_node(name), f"{name} was not running"
        load.wait_for_acks(30)
        eventually(f"{name} is back", lambda name=name: rides.is_running(name), 60)
        # Let the node catch up. Otherwise the test itself would leave two of three replicas behind.
        rides.wait_ready()
    settle(rides, 5)
    load.wait_for_acks(100)
    load.stop()
    load.verify()
    assert len(client.scan(TableName=TABLE, ProjectionExpression="id", ConsistentRead=True)["Items"]) > 0
    for n in range(40):
        assert client.get_item(TableName=TABLE, Key={"id": {"S": f"k{n}"}}, ConsistentRead=True)["Item"]["v"]["B"] == random.Random(n).randbytes(100_000)
    log_result(f"{moving} of 5 nodes killed during rebalancing; {load.report()}")
    assert moving >= 2, "rebalancing finished too soon"


def test_rebalancing_respects_bandwidth_limit_and_reports_progress(cluster, log_result):
    rides = cluster()
    limit = 200_000
    rides.write(f"spec:\n  nodes: 3\n  rebalance:\n    bytesPerSecond: {limit}\n")
    rides.start()
    client = rides.client()
    create_table(client, TABLE)
    for n in range(40):
        client.put_item(TableName=TABLE, Item={"id": {"S": f"k{n}"}, "v": {"B": random.Random(n).randbytes(100_000)}})
    rides.write(f"spec:\n  nodes: 4\n  rebalance:\n    bytesPerSecond: {limit}\n")
    seen, begin = [], time.monotonic()

    def grown():
        done = (rides.status().get("plan") or {}).get("bytesDone", 0)
        seen.append((time.monotonic() - begin, done))
        up = [node for node in rides.status().get("nodes", []) if node["state"] == "Up"]
        return len(up) == 4 and rides.condition("Progressing")[0] == "False" and rides.condition("Ready")[0] == "True"

    eventually("four nodes", grown, MOVE_SECONDS, every=0.2)
    most = max(done for _, done in seen)
    first = next(at for at, done in seen if done)
    last = next(at for at, done in seen if done == most)
    log_result(f"{most} bytes in {last - first:.1f} s with a limit of {limit} per node per second")
    # Three nodes send, each with a burst of one second. The status is rounded and a second late.
    assert most > 1_000_000, seen
    assert most <= 3 * limit * (last - first + 3) * 1.2, seen
    assert len(client.scan(TableName=TABLE, ProjectionExpression="id", ConsistentRead=True)["Items"]) > 0
