"""Disk failures: full disks, corruption, restored copies and power cuts."""

import random
import shutil
import signal
import time

import pytest

from harness.client import ApiError, RawClient, create_table
from harness.dev import Dev
from harness.disk import Disk
from harness.load import Load
from harness.process import is_alive
from harness.shim import node_without_sync
from harness.wait import eventually

pytestmark = pytest.mark.part("processes")

TABLE = "rides"
MEBIBYTE = 1 << 20
#: Enough for the 256 MiB reserve, the 64 MiB ballast and the data that these tests write.
DISK_MEBIBYTES = 800


def put(client, key, size=100):
    return client.put_item(TableName=TABLE, Item={"id": {"S": key}, "pad": {"S": "x" * size}})


def error_of(call):
    """Returns (error code, message) if a boto3 call fails, and None if it succeeds."""
    try:
        call()
    except Exception as error:  # noqa: BLE001 - boto3 generates its exception classes
        response = getattr(error, "response", None)
        if response is None:
            raise
        return response["Error"]["Code"], response["Error"]["Message"]
    return None


# Full disks


def test_full_disk_rejects_writes_serves_reads_and_recovers(tmp_path, root, log_result):
    disk = Disk(tmp_path / "disk", tmp_path / "image", DISK_MEBIBYTES)
    try:
        node = Dev(tmp_path, data_dir=disk.mount_point / "data")
        client = node.client()
        create_table(client, TABLE)
        for n in range(20):
            put(client, f"k{n}")
        for leave in (200 * MEBIBYTE, 0):
            filler = disk.fill(leave)
            code, message = eventually("writes are rejected", lambda: error_of(lambda: put(client, "more")), 30, every=0.2)
            assert code == "ThrottlingException", (code, message)
            for n in range(20):
                assert "Item" in client.get_item(TableName=TABLE, Key={"id": {"S": f"k{n}"}}, ConsistentRead=True)
            assert client.scan(TableName=TABLE, ConsistentRead=True)["Count"] >= 20
            assert is_alive(node.process.pid)
            filler.unlink()
            eventually("writes are accepted again", lambda: error_of(lambda: put(client, "after")) is None, 30, every=0.2)
        assert node.stop() == 0
        client = Dev(tmp_path, data_dir=disk.mount_point / "data").client()
        assert client.scan(TableName=TABLE, ConsistentRead=True)["Count"] >= 21
    finally:
        stop_all(disk)


@pytest.mark.part("recovery")
@pytest.mark.parametrize("deleted", ["table", "items"])
def test_deleting_data_frees_a_full_volume(tmp_path, root, deleted):
    disk = Disk(tmp_path / "disk", tmp_path / "image", 660)
    try:
        node = Dev(tmp_path, data_dir=disk.mount_point / "data")
        client, rng = node.client(), random.Random(0)

        def write(table, key):
            return error_of(lambda: client.put_item(TableName=table, Item={"id": {"S": key}, "v": {"B": rng.randbytes(300_000)}}))

        def fill():
            return next(n for n in range(3000) if write(TABLE, f"{time.monotonic_ns()}"))

        for table in ("old", TABLE):
            create_table(client, table)
        for n in range(200):
            eventually("the item is written", lambda: not write("old", f"k{n}"))  # noqa: B023
        # Purges and compactions free some space at first.
        eventually("the volume stays full", lambda: fill() == 0 and not time.sleep(5) and fill() == 0, 300)
        assert write(TABLE, "more") and disk.free_bytes() < 256 * MEBIBYTE
        if deleted == "table":
            client.delete_table(TableName="old")
        else:
            for n in range(200):
                client.delete_item(TableName="old", Key={"id": {"S": f"k{n}"}})
        eventually(lambda: f"writes are accepted again, with {disk.free_bytes()} bytes free", lambda: not write(TABLE, "more"), 60, every=0.5)
    finally:
        stop_all(disk)


def stop_all(disk):
    from harness.process import STARTED

    for resource in list(STARTED):
        resource.close()
    disk.close()


@pytest.mark.part("test")
def test_cluster_keeps_serving_when_one_disk_is_full(cluster, root, log_result):
    rides = cluster()
    rides.mount_disks(DISK_MEBIBYTES)
    rides.start()
    create_table(rides.client(), TABLE)
    load = Load(rides.urls(), TABLE, payload_bytes=4000, think=0.005).start()
    load.wait_for_acks(200)
    victim = rides.node_with_most_leaders()
    disk, pids = rides.disks[victim], rides.pids()
    filler = disk.fill(0)
    load.run_for(5)
    # The node transfers its leaderships, and accepts no log entries as a follower.
    load.wait_for_acks(300, 90)
    lost = load.find_violations(rides.url(victim))
    assert not lost, lost[:5]
    free = disk.free_bytes()
    load.wait_for_acks(100, 90)
    assert rides.pids() == pids and rides.is_running(victim), "a node exited"
    filler.unlink()
    load.wait_for_acks(100, 90)
    eventually("all writes are accepted again", lambda: accepts_writes(rides.url(victim), load), 90, every=0.5)
    rides.wait_ready(90)
    load.stop()
    load.verify()
    assert rides.pids() == pids, "no node was restarted"
    log_result(f"full disk of a leader ({free // MEBIBYTE} MiB free at its end): {load.report()}")


def accepts_writes(url, load):
    """Returns whether a node accepts writes to all partitions."""
    client = RawClient(url)
    try:
        for key in load.registers:
            client.put(TABLE, f"probe-{key.name}", 1)
    except ApiError:
        return False
    finally:
        client.close()
    return True


# Corruption


def flip_bit(path, offset):
    with open(path, "r+b") as file:
        file.seek(offset)
        byte = file.read(1)[0]
        file.seek(offset)
        file.write(bytes([byte ^ 0x10]))


def cluster_with_stopped_node(cluster):
    """Returns a cluster with data, in which rides-2 has stopped cleanly and no operator runs."""
    rides = cluster()
    rides.start()
    create_table(rides.client(), TABLE)
    for n in range(300):
        put(rides.client(rides.names[n % 3]), f"k{n}", size=2000)
    stop_node(rides, "rides-2")
    return rides


def stop_node(rides, name):
    """Kills the operator, so that the node is not restarted, and stops the node cleanly."""
    rides.kill_operator()
    pid = rides.send_signal(name, signal.SIGTERM)
    eventually("the node exits", lambda: not is_alive(pid), 60)


def assert_serves_without(rides, victim):
    """Asserts that each of the other nodes returns every item and accepts a write."""
    for name in rides.names:
        if name == victim:
            continue
        client = rides.client(name, retries=5)
        for n in range(300):
            item = client.get_item(TableName=TABLE, Key={"id": {"S": f"k{n}"}}, ConsistentRead=True)["Item"]
            assert item["pad"]["S"] == "x" * 2000
        put(client, f"later-{name}")


def test_an_engine_that_cannot_open_retires_the_node(cluster):
    """tests/e2e/test_corruption.py has the bad blocks with which a node keeps running."""
    rides = cluster_with_stopped_node(cluster)
    max((rides.node_dir("rides-2") / "data" / "engine").glob("*.sst"), key=lambda path: path.stat().st_size).unlink()
    rides.start(wait=False)
    rides.operator.wait_for_line("rides-2 terminated: exit status: 65", 60)
    output = rides.operator.output()
    assert "corrupt data in engine" in output and "Replace the node" in output, output
    # The node's identity is retired, so it does not rejoin after a restart.
    assert (rides.node_dir("rides-2") / "data" / "retired").exists()
    rides.operator.wait_for_line("is retired", 60)
    reasons = []
    for _ in range(15):
        # The condition stays true while the node is restarted and exits again.
        status, reason, message = rides.condition("Degraded")
        assert status == "True" and reason in ("NodesDown", "NodesLost"), (status, reason, message)
        reasons.append(reason)
        time.sleep(0.1)
    # The reason is NodesDown until the node is marked failed, and NodesLost from then on.
    assert reasons == sorted(reasons), reasons
    assert_serves_without(rides, "rides-2")


def test_log_corruption_retires_the_node(cluster):
    rides = cluster_with_stopped_node(cluster)
    log = rides.node_dir("rides-2") / "data" / "log"
    # A crash leaves no checkpoint, and the lost records may hold votes.
    shutil.rmtree(log / "checkpoint")
    files = sorted(log.glob("*.raftlog"))
    content = files[-1].read_bytes().rstrip(b"\0")
    assert len(content) > 100_000, "the log holds what was written"
    files[-1].write_bytes(content[:50_000] + bytes(20_000) + content[70_000:])
    rides.start(wait=False)
    rides.operator.wait_for_line("rides-2 terminated: exit status: 65", 60)
    output = rides.operator.output()
    assert "corrupt data in" in output and ".raftlog" in output and "Replace the node" in output, output
    # The node is retired just as if the corruption had been found at run time.
    assert (rides.node_dir("rides-2") / "data" / "retired").exists()
    rides.operator.wait_for_line("is retired", 60)
    assert_serves_without(rides, "rides-2")
    assert_replaced(rides, "rides-2")


def assert_replaced(rides, victim):
    """Asserts that a node is replaced and that its data is moved aside.

    The operator must not wait for the ten minutes of `spec.repair.after`.
    """

    def check():
        status = rides.status()
        up = {node["name"] for node in status.get("nodes", []) if node["state"] == "Up"}
        is_done = len(up) == 3 and victim not in up and rides.condition("Progressing")[0] == "False"
        return is_done and status["clusterId"]

    cluster_id = eventually(f"a replacement for {victim}", check, 120, every=0.5)
    assert (rides.dir / "retired" / cluster_id / victim / "data" / "retired").exists()


# Restored copies


def test_rejects_disk_restored_from_old_copy(cluster):
    """The copy lacks the votes and acknowledged writes that the node has recorded since."""
    rides = cluster_with_stopped_node(cluster)
    data, copy = rides.node_dir("rides-2") / "data", rides.root / "copy"
    shutil.copytree(data, copy)
    rides.start()
    put(rides.client("rides-2", retries=5), "since")
    stop_node(rides, "rides-2")
    shutil.rmtree(data)
    copy.rename(data)
    rides.start(wait=False)
    rides.operator.wait_for_line("rides-2 terminated: exit status: 76", 60)
    assert "is an old copy" in rides.operator.output(), rides.operator.output()
    # Each restart increments the start count on the copy. The cluster must still not mistake it for
    # the original disk.
    rides.operator.wait_for_line("is retired", 60)
    assert_serves_without(rides, "rides-2")


# Power cuts


@pytest.mark.parametrize("rounds", [3])
@pytest.mark.part("test")
def test_power_cut_of_all_nodes_loses_nothing(cluster, root, log_result, rounds):
    rides = cluster()
    rides.mount_disks(DISK_MEBIBYTES)
    rides.start()
    create_table(rides.client(), TABLE)
    load = Load(rides.urls(), TABLE)
    for _ in range(rounds):
        load.start()
        load.wait_for_acks(300)
        rides.cut_power()
        load.stop()
        rides.start()
        load.verify()
    load.start()
    load.wait_for_acks(100)
    load.stop()
    load.verify()
    log_result(f"{rounds} power cuts: {load.report()}")


def test_power_cut_without_fsync_loses_acknowledged_writes(cluster, root, log_result, tmp_path):
    """Shows that the previous test can fail: it detects nodes whose syncs do nothing."""
    rides = cluster(node_binary=node_without_sync(tmp_path))
    rides.mount_disks(DISK_MEBIBYTES)
    rides.start()
    create_table(rides.client(), TABLE)
    load = Load(rides.urls(), TABLE).start()
    load.wait_for_acks(50)
    # Sync everything so far, so that the nodes can restart. Later writes stay in the page cache.
    for disk in rides.disks.values():
        disk.sync()
    before = load.counts["acked"]
    load.wait_for_acks(300)
    rides.cut_power()
    load.stop()
    acked = load.counts["acked"] - before
    started = time.monotonic()
    rides.start(wait=False)
    try:
        rides.wait_ready(20)
    except AssertionError:
        output = rides.operator.output()
        assert "exit status: 65" in output, output
        log_result(f"without fsync nodes don't come back after a power cut ({acked} writes acknowledged)")
        return
    # A node with an incomplete log is replaced and no longer responds, so pick one that is up.
    up = next(node["endpoint"] for node in rides.status()["nodes"] if node["state"] == "Up")
    lost = load.find_violations(up)
    log_result(
        f"without fsync {len(lost)} of {len(load.keys)} keys lost acknowledged writes ({acked} acknowledged, Ready after {time.monotonic() - started:.1f} s)"
    )
    assert lost, "nothing was lost although nothing was synced: the power cut had no effect"
