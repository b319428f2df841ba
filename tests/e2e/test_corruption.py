"""Bad blocks, replicas that differ, and backups with damaged objects."""

import json
import random
import re
import signal
import time

import pytest

from harness import backups
from harness.backups import in_order, put_all, scan
from harness.binaries import binary, run
from harness.client import RawClient, create_table
from harness.faults import Faults
from harness.metrics import scrape
from harness.process import is_alive
from harness.traffic import Traffic
from harness.wait import eventually
from test_backups import command, directory, listed, start, try_command  # noqa: F401 - a fixture
from test_disks import flip_bit
from test_log_events import find, wait_for

pytestmark = pytest.mark.part("recovery")

TABLE = "rides"


def items(count=2000, seed=0):
    """Returns items that do not compress, so that each value appears as it is in an SST file."""
    rng = random.Random(seed)
    return [{"id": {"S": f"k{n}"}, "v": {"B": rng.randbytes(500)}, "color": {"S": f"c{n % 7}"}} for n in range(count)]


def stop_cleanly(rides):
    """Stops the operator and all nodes, which flush their engines."""
    if rides.operator:
        rides.kill_operator()
    pids = [rides.send_signal(name, signal.SIGTERM) for name in rides.names]
    eventually("the nodes exit", lambda: not any(map(is_alive, pids)), 60)


def locate(rides, name, item):
    """Returns the table file of a stopped node that holds an item, and the item's offset."""
    for path in (rides.node_dir(name) / "data" / "engine").glob("*.sst"):
        offset = path.read_bytes().find(item["v"]["B"][100:150])
        if offset >= 0:
            return path, offset
    raise AssertionError(f"{name} has not flushed the item")


def cluster_with_bad_blocks(cluster, names, spec="", **options):
    rides, written = cluster(**options), items()
    rides.write(f"spec:\n  nodes: {len(rides.names)}\n{spec}")
    rides.start()
    create_table(rides.client(), TABLE)
    put_all(rides.client(), TABLE, written)
    time.sleep(1)
    stop_cleanly(rides)
    for at, name in enumerate(names):
        flip_bit(*locate(rides, name, written[at * 500]))
    return rides, in_order(written)


def wait_until_replaced(rides, names):
    def check():
        nodes = rides.status().get("nodes", [])
        present = {node["name"] for node in nodes}
        assert len(present) <= len(rides.names) + 1, f"more than one node is being replaced: {present}"
        return not present & set(names) and rides.condition("Progressing")[0] == "False" and sorted(present)

    return eventually(f"{names} are replaced", check, 180, every=0.5)


def test_two_nodes_with_bad_blocks_serve_every_item_and_are_replaced(cluster):
    damaged = ["rides-1", "rides-2"]
    rides, written = cluster_with_bad_blocks(cluster, damaged, "  storage: {policy: Delete}\n")
    rides.start()
    for name in damaged:
        # A node restarts if a compaction finds its bad block first.
        pages = rides.client(name, retries=10).get_paginator("scan").paginate(TableName=TABLE)
        assert in_order(item for page in pages for item in page["Items"]) == written
        assert "corrupt data in engine" in wait_for(rides, "node_damaged", node=name)["detail"]
    assert "is damaged" in rides.wait_for_condition("DataInconsistent", "True", "NodesDamaged")
    names = wait_until_replaced(rides, damaged)
    assert "exit status" not in rides.operator.output().replace("exit status: 0", "")
    assert scan(rides.client(names[-1]), TABLE) == written
    rides.wait_for_condition("DataInconsistent", "False")
    assert len(list(rides.dir.glob("retired/*/rides-[12]/data/engine/DAMAGED"))) == 2, "the volumes are kept"
    assert "are intact" in command(rides, "verify")


@pytest.mark.parametrize("sector", ["item", "footer"])
def test_two_nodes_with_unreadable_sectors_keep_running_and_are_replaced(cluster, sector):
    """The engine reads the footers of its files when it opens."""
    damaged = ["rides-1", "rides-2"]
    rides, written = cluster_with_bad_blocks(cluster, [])
    faults = Faults(rides)
    for name, item in zip(damaged, written[::500], strict=False):
        path, offset = locate(rides, name, item)
        faults.break_sector(name, path, offset if sector == "item" else path.stat().st_size - 1)
    rides.start()
    status, out, err = try_command(rides, "verify", TABLE)
    assert status == 65 and "Input/output error" in err, (out, err)
    assert scan(rides.client("rides-3", retries=10), TABLE) == written
    names = wait_until_replaced(rides, damaged)
    # A node restarts once if a compaction finds its sector first.
    exits = re.findall(r"(\S+) terminated: exit status: [1-9].*", rides.operator.output())
    assert len(exits) == len(set(exits)) == rides.operator.output().count("a compaction has stopped the engine"), exits
    assert scan(rides.client(names[-1]), TABLE) == written
    assert len(list(rides.dir.glob("retired/*/rides-[12]/data/engine/DAMAGED"))) == 2, "the volumes are kept"


def test_every_item_is_readable_while_all_nodes_have_a_bad_block(cluster):
    rides, written = cluster_with_bad_blocks(cluster, ["rides-1", "rides-2", "rides-3"])
    rides.start()
    rides.kill_operator()
    for name in rides.names * 2:
        assert scan(rides.client(name), TABLE) == written
    client = RawClient(rides.url("rides-1"))
    for n in (0, 500, 1000):
        client.call("UpdateItem", TableName=TABLE, Key={"id": {"S": f"k{n}"}}, UpdateExpression="REMOVE color")
    assert all(map(rides.is_running, rides.names))


def test_verify_finds_a_bad_block_that_no_client_reads(cluster):
    rides, written = cluster_with_bad_blocks(cluster, ["rides-2"])
    rides.start()
    status, out, err = try_command(rides, "verify", TABLE)
    assert status == 65 and "rides-2 is damaged: corrupt data in engine" in err, (out, err)
    assert "ringkv_node_damaged 1" in scrape(rides, "rides-2")
    names = wait_until_replaced(rides, ["rides-2"])
    assert "all replicas of 4 partitions are intact" in command(rides, "verify", TABLE)
    assert scan(rides.client(names[-1]), TABLE) == written


def test_the_periodic_scrub_finds_a_bad_block(cluster):
    rides, _ = cluster_with_bad_blocks(cluster, ["rides-3"], "  scrub: {interval: 2s}\n")
    rides.start(wait=False)
    wait_for(rides, "node_damaged", node="rides-3")
    wait_until_replaced(rides, ["rides-3"])
    eventually("a scrub is complete", lambda: "last compared" in rides.condition("DataInconsistent")[2], 60, every=0.5)


@pytest.mark.parametrize("fault", ["flipped", "unreadable"])
def test_a_compaction_that_meets_a_bad_block_costs_only_a_restart(cluster, fault):
    rides, written = cluster_with_bad_blocks(cluster, [], "  replicationFactor: 1\n", nodes=1)
    if fault == "flipped":
        flip_bit(*locate(rides, "rides-1", written[0]))
    else:
        Faults(rides).break_sector("rides-1", *locate(rides, "rides-1", written[0]))
    # Each clean stop flushes one file, and the eighth file starts a compaction.
    for n in range(10):
        rides.start()
        put_all(rides.client(retries=10), TABLE, [{"id": {"S": f"later-{n}-{m}"}} for m in range(25)])
        stop_cleanly(rides)
    rides.start()
    data = rides.node_dir("rides-1") / "data"
    assert (data / "engine" / "DAMAGED").exists() and not (data / "retired").exists()
    assert "Item" in rides.client().get_item(TableName=TABLE, Key={"id": {"S": "later-9-0"}})
    assert "salvage" in rides.wait_for_condition("DataInconsistent", "True", "NodesDamaged")


def test_a_node_that_is_down_is_not_counted_as_verified(cluster):
    rides = cluster()
    rides.start()
    create_table(rides.client(), TABLE)
    rides.kill_operator()
    rides.kill_node("rides-3")
    time.sleep(4)
    status, _, err = try_command(rides, "verify", TABLE)
    assert status == 65 and "4 partitions have a replica that is down" in err, err
    status, _, err = try_command(rides, "verify", "unknown")
    assert status != 0 and "unknown" in err, err


def test_indexes_match_while_clients_write(cluster):
    rides = cluster()
    rides.start()
    key = [{"AttributeName": "id", "KeyType": "HASH"}]
    color = {"AttributeName": "color", "KeyType": "RANGE"}
    rides.client().create_table(
        TableName=TABLE,
        BillingMode="PAY_PER_REQUEST",
        KeySchema=[*key, {"AttributeName": "n", "KeyType": "RANGE"}],
        AttributeDefinitions=[{"AttributeName": name, "AttributeType": "S"} for name in ("id", "n", "color")],
        GlobalSecondaryIndexes=[{"IndexName": "global", "KeySchema": [{**color, "KeyType": "HASH"}], "Projection": {"ProjectionType": "ALL"}}],
        LocalSecondaryIndexes=[{"IndexName": "local", "KeySchema": [*key, color], "Projection": {"ProjectionType": "KEYS_ONLY"}}],
    )
    backups.wait_for_table(rides.client(), TABLE)
    put_all(rides.client(), TABLE, [{**item, "n": {"S": "1"}} for item in items(300)])

    def change(client, rng):
        key = {"id": {"S": f"k{rng.randrange(20)}"}, "n": {"S": "1"}}
        if rng.random() < 0.4:
            client.call("DeleteItem", TableName=TABLE, Key=key)
        else:
            client.call("PutItem", TableName=TABLE, Item={**key, "color": {"S": f"c{rng.randrange(3)}"}})

    traffic = Traffic(rides.urls(), change, think=0.005)
    for _ in range(3):
        assert "2 indexes match their tables" in command(rides, "verify", "--indexes")
    traffic.close()
    assert not traffic.errors() and not find(rides, "data_inconsistent")


# Backups


def window_with_a_lost_segment(cluster, directory, **settings):  # noqa: F811
    """Returns the cluster, its client, a good time, a time that needs the segment, and its path."""
    rides = cluster()
    client = start(rides, {"url": f"file://{directory}"}, **settings)
    create_table(client, TABLE)
    put_all(client, TABLE, items(50))
    backups.protect(client, TABLE)
    eventually("the first scan is verified", lambda: list(directory.glob("*/pitr/*/*/scans/*")))
    good = backups.mark()
    backups.wait_until_restorable(client, TABLE, good + 1)
    before = set(directory.glob("*/pitr/*/*/log/*/*"))
    put_all(client, TABLE, items(50, seed=1))
    bad = backups.mark()
    backups.wait_until_restorable(client, TABLE, bad)
    segment = min(set(directory.glob("*/pitr/*/*/log/*/*")) - before)
    content = segment.read_bytes()
    segment.unlink()
    return rides, client, good, bad, lambda: segment.write_bytes(content)


def restore_to(client, seconds, target):
    client.restore_table_to_point_in_time(SourceTableName=TABLE, TargetTableName=target, RestoreDateTime=seconds)
    backups.wait_for_table(client, target)
    return scan(client, target)


def assert_window_is_true_and_continues(rides, client, good, bad):
    assert "is missing" in rides.wait_for_condition("RecoveryGap", "True", "ObjectsDamaged")
    eventually("the alert's metric is set", lambda: any("ringkv_backup_damaged 1" in scrape(rides, name) for name in rides.names))
    later = backups.mark()
    backups.wait_until_restorable(client, TABLE, later + 3)
    [window] = json.loads(command(rides, "backup", "list", "-o", "json"))["windows"]
    assert len(window["gaps"]) == 1, window
    with pytest.raises(client.exceptions.InvalidRestoreTimeException, match="is missing"):
        restore_to(client, bad, "bad")
    assert restore_to(client, good, "good") == in_order(items(50))
    assert restore_to(client, later + 3, "later") == in_order(items(50, seed=1))


def test_a_failed_restore_makes_the_window_true(cluster, directory):  # noqa: F811
    rides, client, good, bad, put_back = window_with_a_lost_segment(cluster, directory)
    with pytest.raises(client.exceptions.InvalidRestoreTimeException, match="is missing"):
        restore_to(client, bad, "bad")
    assert_window_is_true_and_continues(rides, client, good, bad)
    status, out, _ = run(binary("kv-node"), "backup", "verify", f"file://{directory}")
    assert status == 65 and "cannot be restored" in out, out

    def is_restorable():
        try:
            return restore_to(client, bad, "bad")
        except client.exceptions.InvalidRestoreTimeException:
            return None

    put_back()
    assert eventually("the time is restorable again", is_restorable, every=0.5) == in_order(items(50, seed=1))


def test_periodic_verification_finds_damaged_windows_and_backups(cluster, directory):  # noqa: F811
    rides, client, good, bad, _ = window_with_a_lost_segment(cluster, directory, verifyInterval="2s")
    assert_window_is_true_and_continues(rides, client, good, bad)
    command(rides, "backup", "create")
    [manifest] = directory.glob("*/catalog/backups/*")
    chunk = max(directory.glob("*/backups/*/*/*/data/*/*"), key=lambda path: path.stat().st_size)
    for path in (chunk, manifest):
        flip_bit(path, 20)
        eventually("the backup has failed", lambda: path.name in listed(rides, "backup", manifest.name).get("error", ""), every=0.3)  # noqa: B023
        flip_bit(path, 20)
        eventually("the backup is available", lambda: listed(rides, "backup", manifest.name)["state"] == "Available", every=0.3)


def test_a_lost_catalog_entry_fails_the_verification(cluster, directory):  # noqa: F811
    rides = cluster(nodes=1)
    client = start(rides, {"url": f"file://{directory}"})
    for table in (TABLE, "other"):
        create_table(client, table)
        backups.protect(client, table)
    eventually("both scans are verified", lambda: len(list(directory.glob("*/pitr/*/*/scans/*"))) == 2)
    rides.kill_all()
    entry = min(directory.glob("*/catalog/pitr/*"))
    entry.unlink()
    status, out, _ = run(binary("kv-node"), "backup", "verify", f"file://{directory}")
    assert status == 65 and entry.name in out, out
