"""Salvage after the loss of volumes. The tests run the commands of the disaster recovery page."""

import hashlib
import re
import shutil
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from harness import backups
from harness.backups import in_order, put_all, scan
from harness.binaries import binary, run
from harness.client import ApiError, RawClient, create_table
from harness.cluster import Cluster
from harness.ledger import Ledger
from harness.markdown import plugin_commands
from harness.wait import eventually
from test_backups import command, configure, directory, start, try_command  # noqa: F401 - a fixture
from test_corruption import TABLE, cluster_with_bad_blocks, items, stop_cleanly
from test_disks import flip_bit
from test_leaderless import definition as leaderless_definition
from test_scale import settle
from test_splits import split

pytestmark = pytest.mark.part("recovery")

PAGE = "docs/operations/disaster-recovery.md"


def lose(rides, names):
    for name in names:
        shutil.rmtree(rides.node_dir(name) / "data")


def digest(folder):
    return {path: hashlib.sha256(path.read_bytes()).digest() for path in folder.rglob("*") if path.is_file() and path.name != "ballast"}


def id_in(report):
    return re.search(r"wrote backup (salvage-\w+)", report)[1]


def with_id(arguments, report):
    return [argument.replace("SALVAGE_ID", id_in(report)) for argument in arguments]


def salvage(rides, directory, *options):  # noqa: F811
    return command(rides, "salvage", "--to", f"file://{directory}", *options)


def another_cluster(directory, nodes=1):  # noqa: F811
    new = Cluster(Path(tempfile.mkdtemp(dir=directory.parent)), nodes)
    start(new, {"url": f"file://{directory}"})
    return new


def restored(directory, report, nodes=1):  # noqa: F811
    """Restores a salvaged backup into a new cluster, and returns a client of it."""
    new = another_cluster(directory, nodes)
    command(new, *with_id(plugin_commands(PAGE, "Most volumes are lost")[-1], report))
    return new.client(retries=5)


def grown_cluster(cluster, directory, nodes):  # noqa: F811
    """Starts three nodes, which become the voters of the metadata, and then adds the others."""
    rides, location = cluster(), {"url": f"file://{directory}"}
    start(rides, location)
    settle(rides, 3)
    rides.names = [f"rides-{n}" for n in range(1, nodes + 1)]
    configure(rides, location)
    settle(rides, nodes)
    return rides


def test_the_survivor_of_three_volumes_returns_every_item(cluster, directory):  # noqa: F811
    rides, written = cluster(), items(500)
    rides.start()
    client = rides.client()
    create_table(client, TABLE)
    client.update_time_to_live(TableName=TABLE, TimeToLiveSpecification={"Enabled": True, "AttributeName": "expires"})
    client.create_table(**leaderless_definition("carts", w=3, r=1))
    backups.wait_for_table(client, "carts")
    put_all(client, TABLE, written[:250])
    # The engines now have the first half, and only the logs will have the rest.
    stop_cleanly(rides)
    rides.start()
    client = rides.client(retries=10)
    split(rides, TABLE, {"id": {"S": "k7"}})
    put_all(client, TABLE, written[250:])
    put_all(client, "carts", written[:100])
    for table in (TABLE, "carts"):
        client.delete_item(TableName=table, Key={"id": written[0]["id"]})
    eventually("the survivor has caught up", lambda: scan(rides.client("rides-3"), TABLE) == in_order(written[1:]))
    time.sleep(1)
    rides.kill_all()
    lose(rides, ["rides-1", "rides-2"])

    before = digest(rides.node_dir("rides-3") / "data")
    report = salvage(rides, directory)
    assert digest(rides.node_dir("rides-3") / "data") == before
    assert f"table {TABLE}: possibly stale (items: 499)" in report and "table carts: complete (items: 99)" in report, report
    assert not list(directory.glob("*/volumes/**/*-*")), "the uploads are deleted"
    client = restored(directory, report, nodes=3)
    assert scan(client, TABLE) == in_order(written[1:]) and scan(client, "carts") == in_order(written[1:100])
    assert client.describe_time_to_live(TableName=TABLE)["TimeToLiveDescription"]["AttributeName"] == "expires"

    rides.start(wait=False)
    assert "salvage" in rides.wait_for_condition("DataLost", "True", "MajorityLost")
    assert "replace" not in rides.condition("Degraded")[2]
    rides.operator.wait_for_line("MajorityLost", 60)
    eventually("replace is rejected", lambda: "DataLost" in try_command(rides, "replace", "rides-1")[2], 60, every=0.5)
    assert "(items: 499)" in salvage(rides, directory), "the survivor may be running"


@pytest.mark.parametrize("lost", ["rides-1", "rides-2", "rides-3"])
def test_a_majority_has_every_transaction_whole(cluster, directory, seed, lost):  # noqa: F811
    rides = cluster()
    rides.start()
    with Ledger(rides.client(), rides.urls(), seed, clients=12) as ledger:
        ledger.wait_for_transfers(100)
        split(rides, "receipts")
        # A replica counts towards the majority only when it has a log, which a new child lacks.
        ledger.wait_for_transfers(50)
        rides.kill_all()
    lose(rides, [lost])
    report = salvage(rides, directory)
    assert report.count(": complete") == 3, report
    ledger.check(restored(directory, report), "", after=time.time())


def test_each_row_comes_from_a_volume_that_can_read_it(cluster, directory):  # noqa: F811
    rides, written = cluster_with_bad_blocks(cluster, ["rides-1", "rides-2"])
    lose(rides, ["rides-3"])
    # The logs of so small a table still have all its rows.
    assert "complete (items: 2000)" in salvage(rides, directory)
    for name in ("rides-1", "rides-2"):
        shutil.rmtree(rides.node_dir(name) / "data" / "log")
    report = salvage(rides, directory)
    assert report.count("unreadable ranges: 1") == 2, report
    assert scan(restored(directory, report), TABLE) == written

    lose(rides, ["rides-2"])
    status, out, err = try_command(rides, "salvage", "--to", f"file://{directory}")
    assert status != 0 and "wrote no backup" in out and "--confirm-data-loss" in out, (out, err)
    report = salvage(rides, directory, "--confirm-data-loss")
    found = scan(restored(directory, report), TABLE)
    assert "items are missing" in report and len(written) - 100 < len(found) < len(written)
    assert all(item in written for item in found)


def test_a_volume_with_a_corrupt_log_is_read_but_not_trusted(cluster, directory):  # noqa: F811
    rides, written = cluster_with_bad_blocks(cluster, [])
    lose(rides, ["rides-1"])
    flip_bit(min((rides.node_dir("rides-2") / "data" / "log").glob("*.raftlog")), 75)
    report = salvage(rides, directory)
    assert "its log cannot be read" in report and "possibly stale" in report, report
    assert scan(restored(directory, report), TABLE) == written


@pytest.mark.parametrize("family", [b"state", b"meta"])
def test_nodes_that_cannot_load_their_state_are_salvaged(cluster, directory, family):  # noqa: F811
    rides, written = cluster_with_bad_blocks(cluster, [])
    for name in ("rides-1", "rides-2"):
        for path in (rides.node_dir(name) / "data" / "engine").glob("*.sst"):
            if b"name" + family in path.read_bytes():
                flip_bit(path, 10)
    rides.start(wait=False)
    rides.wait_for_condition("DataLost", "True", "MajorityLost")
    rides.kill_all()
    lose(rides, ["rides-2", "rides-3"])
    assert "(items: 2000)" in salvage(rides, directory)
    shutil.rmtree(rides.node_dir("rides-1") / "data" / "log")
    status, report, _ = try_command(rides, "salvage", "--to", f"file://{directory}")
    assert status == 0 and "may lack writes" in report, report
    client = restored(directory, report)
    [name] = client.list_tables()["TableNames"]
    assert scan(client, name) == written


def test_a_log_without_its_watermark_is_part_of_no_majority(cluster, directory):  # noqa: F811
    rides, _ = cluster_with_bad_blocks(cluster, [])
    lose(rides, ["rides-3"])
    (rides.node_dir("rides-1") / "data" / "log" / "synced").unlink()
    report = salvage(rides, directory)
    assert "cannot be verified" in report and "possibly stale" in report and "metadata comes from a minority" in report, report


def test_the_key_is_derived_if_all_metadata_is_lost(cluster, directory):  # noqa: F811
    rides = grown_cluster(cluster, directory, 4)
    written = [{**item, "n": {"N": str(n % 3)}} for n, item in enumerate(items(300))]
    rides.client().create_table(
        TableName=TABLE,
        AttributeDefinitions=[{"AttributeName": "id", "AttributeType": "S"}, {"AttributeName": "n", "AttributeType": "N"}],
        KeySchema=[{"AttributeName": "id", "KeyType": "HASH"}, {"AttributeName": "n", "KeyType": "RANGE"}],
        # The table gets so many partitions that the fourth node has some.
        ProvisionedThroughput={"ReadCapacityUnits": 1, "WriteCapacityUnits": 16000},
    )
    backups.wait_for_table(rides.client(), TABLE)
    put_all(rides.client(), TABLE, written)
    stop_cleanly(rides)
    lose(rides, rides.names[:3])
    report = salvage(rides, directory, "--confirm-data-loss")
    assert "no volume has the cluster metadata" in report and "its items have the key id (S) and n (N)" in report, report
    client = restored(directory, report)
    [name] = client.list_tables()["TableNames"]
    found = scan(client, name)
    assert found and all(item in written for item in found)


def test_mistakes_are_rejected(cluster, directory, tmp_path):  # noqa: F811
    first, second = cluster(nodes=1), another_cluster(directory)
    first.start()
    for rides in (first, second):
        create_table(rides.client(), TABLE)
    volumes = [rides.node_dir("rides-1") / "data" for rides in (first, second)]
    for arguments, text in [(volumes, "several clusters"), ([tmp_path / "none"], "not the data directory"), ([volumes[0], "--table", "other"], "other")]:
        status, out, err = run(binary("kv-node"), "salvage", "--to", f"file://{directory}", *arguments)
        assert status != 0 and text in err, (out, err)
    assert "must be outside" in run(binary("kv-node"), "salvage", "--to", f"file://{volumes[0]}", volumes[0])[2]
    assert not list(directory.glob("*/catalog"))
    for arguments, text in [
        (["salvage"], "pass --to"),
        (["discard-lost", "--confirm-data-loss", "wrong"], "not the ID of this cluster"),
        (["discard-lost", "--confirm-data-loss", first.status()["clusterId"]], "no partition has a majority"),
    ]:
        status, out, err = try_command(first, *arguments)
        assert status != 0 and text in err, (out, err)


def test_a_cluster_that_has_lost_some_partitions_recovers_in_place(cluster, directory):  # noqa: F811
    rides, written, lost = grown_cluster(cluster, directory, 6), in_order(items(100)), ["rides-4", "rides-5"]
    client = rides.client("rides-3", retries=5)
    # About two of three tables have a partition on both lost nodes.
    tables = [f"table-{n}" for n in range(16)]
    for table in tables:
        create_table(client, table)
        put_all(client, table, written)
    backups.protect(client, tables[0])
    settle(rides, 6)
    rides.kill_operator()
    for name in lost:
        rides.kill_node(name)
    lose(rides, lost)
    rides.start(wait=False)
    assert "Other tables keep serving" in rides.wait_for_condition("DataLost", "True", "MajorityLost")

    def serves(table):
        try:
            return RawClient(rides.url("rides-3"), 30).call("Scan", TableName=table, ConsistentRead=True) and scan(client, table) == written
        except ApiError:
            return False

    with ThreadPoolExecutor(len(tables)) as pool:
        affected = [table for table, is_serving in zip(tables, pool.map(serves, tables), strict=True) if not is_serving]
    assert 0 < len(affected) < len(tables)

    save, replace, discard, restore = plugin_commands(PAGE, "Some tables have lost their majority")
    assert command(rides, *save, f"--table={affected[0]}").count("possibly stale") == 1
    report = command(rides, *save)
    assert report.count("possibly stale") == len(affected), report
    for name in lost:
        command(rides, *[argument.replace("LOST_NODE", name) for argument in replace])
    discard = [argument.replace("CLUSTER_ID", rides.status()["clusterId"]) for argument in discard]
    discarded = eventually("the lost nodes have failed", lambda: try_command(rides, *discard)[1], 60, every=0.5)
    assert sorted(re.findall(r"table (table-\d+)", discarded)) == sorted(affected)
    at = restore.index("TABLES")
    restore[at : at + 1] = affected
    command(rides, *with_id(restore, report))
    settle(rides, 6)
    for kind in ("DataLost", "Degraded"):
        rides.wait_for_condition(kind, "False")
    assert all(scan(client, table) == written for table in tables)
    for n in range(30):
        client.transact_write_items(TransactItems=[{"Put": {"TableName": table, "Item": {"id": {"S": str(n)}}}} for table in tables[:2]])
    create_table(client, "bookings")
    for arguments in plugin_commands(PAGE, "Verify the data") + plugin_commands(PAGE, "A backup is damaged"):
        command(rides, *arguments)
