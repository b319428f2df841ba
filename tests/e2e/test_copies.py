"""Copies of volumes: started beside the original, adopted, or put in the original's place."""

import json
import shutil
import signal
import subprocess
import time

import pytest

from harness import cache
from harness.backups import error_of, put_all, scan
from harness.binaries import binary
from harness.client import create_table, dynamodb_streams
from harness.cluster import Cluster
from harness.load import Load
from harness.ports import free_ports
from harness.process import Process, is_alive
from harness.regions import Region, World, add_replica, wait_until_identical
from harness.wait import eventually

pytestmark = pytest.mark.part("processes")

TABLE = "rides"
WRONG_IDENTITY = 76
#: The age from which an old copy is certain to be detected (see docs/architecture/copies.md).
DETECTION_SECONDS = 7


def items(prefix, count):
    return [{"id": {"S": f"{prefix} {number}"}} for number in range(count)]


def ids(client):
    return {item["id"]["S"] for item in scan(client, TABLE)}


def snapshot(rides, source, target):
    """Copies a directory while the nodes are paused, as a volume snapshot would."""
    for name in rides.names:
        rides.send_signal(name, signal.SIGSTOP)
    try:
        subprocess.run(["cp", "--archive", "--sparse=always", source, target], check=True)
    finally:
        for name in rides.names:
            rides.send_signal(name, signal.SIGCONT)


def snapshot_volumes(rides, names=None):
    """Copies the data of some nodes, and returns a function that puts the copies back."""
    folder = rides.root / "snapshot"
    snapshot(rides, rides.dir / "nodes", folder)

    def restore(names=names):
        for name in names or rides.names:
            assert not rides.is_running(name)
            shutil.rmtree(rides.node_dir(name) / "data")
            (folder / name / "data").rename(rides.node_dir(name) / "data")

    return restore


def copy_of(rides):
    """Returns a copy of a cluster's whole directory, which is not started."""
    (rides.root / "copy").mkdir()
    copy = Cluster(rides.root / "copy", nodes=len(rides.names))
    snapshot(rides, rides.dir, copy.dir)
    return copy


def start_node(rides, name, **options):
    """Starts a node without an operator."""
    command = (binary("kv-node"), "run", "--config", rides.node_dir(name) / "node.json")
    return Process(command, rides.root / f"{name}-{time.monotonic_ns()}.log", **options)


def move_to_free_ports(copy, original, name):
    """Rewrites the configuration of a copied node. It still has the addresses of the original."""
    config = json.loads(json.dumps(copy.config(name)).replace(str(original.dir), str(copy.dir)))
    ports = free_ports(len(config["listen"]))
    config["listen"] = {network: f"127.0.0.1:{port}" for network, port in zip(config["listen"], ports, strict=True)}
    config["advertise"] = {network: config["listen"][network] for network in config["advertise"]}
    (copy.node_dir(name) / "node.json").write_text(json.dumps(config))


def loaded(rides):
    rides.start()
    create_table(rides.client(), TABLE)
    load = Load(rides.urls(), TABLE, workers=2, think=0.02).start()
    load.wait_for_acks()
    return load


def assert_unaffected(rides, load, pids):
    load.wait_for_acks()
    load.stop()
    load.verify()
    assert rides.pids() == pids
    assert [node["name"] for node in rides.status()["nodes"] if node["state"] == "Up"] == rides.names


# Copies beside the original


@pytest.mark.part("test")
def test_copied_nodes_exit_and_the_original_notices_nothing(cluster):
    rides = cluster()
    load = loaded(rides)
    copy = copy_of(rides)
    load.wait_for_acks()
    pids, failed = rides.pids(), load.counts["unknown"] + load.counts["refused"]
    # Each start increments the incarnation of the copy, so that it looks newer than the original.
    for _ in range(2):
        for name in copy.names:
            move_to_free_ports(copy, rides, name)
        for node in [start_node(copy, name) for name in copy.names]:
            assert node.wait(60) == WRONG_IDENTITY, node.output()
            assert "runs on a copy of its disk" in node.output(), node.output()
    assert_unaffected(rides, load, pids)
    assert load.counts["unknown"] + load.counts["refused"] == failed, load.report()


def test_copy_cannot_take_the_place_of_a_node_that_is_down(cluster):
    rides = cluster()
    load = loaded(rides)
    copy = copy_of(rides)
    rides.kill_operator()
    rides.kill_node("rides-2")
    move_to_free_ports(copy, rides, "rides-2")
    start_node(copy, "rides-2")
    load.run_for(DETECTION_SECONDS)
    rides.start()
    assert_unaffected(rides, load, rides.pids())


def test_operator_of_a_copied_directory_leaves_the_original_alone(cluster):
    rides = cluster()
    load = loaded(rides)
    copy, pids = copy_of(rides), rides.pids()
    copy.write("spec: {nodes: 5}\n")
    copy.start(wait=False)
    load.run_for(15)
    assert len(rides.status()["nodes"]) == 3
    copy.kill_all()
    assert_unaffected(rides, load, pids)


def test_copied_directory_does_not_start_while_its_stopped_original_exists(cluster):
    rides = cluster(nodes=1)
    rides.start()
    create_table(rides.client(), TABLE)
    put_all(rides.client(), TABLE, items("shared", 5))
    rides.stop()
    copy = copy_of(rides)
    copy.start(wait=False)
    assert f"a copy of {rides.dir}" in copy.wait_for_condition("Degraded", "True", "CopiedVolumes")
    assert not copy.is_running("rides-1")
    shutil.rmtree(rides.dir)
    copy.wait_ready()
    assert len(ids(copy.client(retries=5))) == 5


def test_node_refuses_to_start_in_another_namespace(cluster):
    rides = cluster(nodes=1)
    rides.start()
    rides.kill_all()
    node = start_node(rides, "rides-1", env={"RINGKV_INTENDED_NAMESPACE": "production", "RINGKV_POD_NAMESPACE": "staging"})
    assert node.wait() == WRONG_IDENTITY
    assert "copied from the namespace production to staging" in node.output()


def test_adopted_copy_is_a_cluster_of_its_own(cluster):
    rides = cluster()
    (proxy,) = cache.start(rides)
    create_table(rides.client(), TABLE)
    put_all(rides.client(), TABLE, items("shared", 50))
    shared, original_id = ids(rides.client()), rides.status()["clusterId"]
    copy, pids = copy_of(rides), rides.pids()
    cache.declare(copy, {"storage": {"adopt": original_id, "adoptAsCopy": True}})
    copy.start(wait=False)
    eventually("a new ID", lambda: copy.status().get("clusterId") not in (None, original_id), 60, every=0.3)
    copy.wait_ready()
    assert not set(copy.urls()) & set(rides.urls())
    assert copy.url(cache.wait_for_proxy(copy)) != rides.url(proxy)
    put_all(copy.client(proxy, retries=5), TABLE, items("copy", 1))
    put_all(rides.client(retries=5), TABLE, items("original", 1))
    # The adoption is not repeated.
    copy_id = copy.status()["clusterId"]
    copy.stop()
    copy.start()
    assert copy.status()["clusterId"] == copy_id
    assert ids(copy.client(retries=5)) == shared | {"copy 0"}
    assert ids(rides.client()) == shared | {"original 0"}
    assert rides.pids() == pids


def test_adopted_copy_has_no_bucket_until_it_is_connected(cluster):
    rides = cluster(nodes=1)
    spec = {"nodes": 1, "backup": {"location": {"url": f"file://{rides.root}/bucket"}}}
    (rides.root / "bucket").mkdir()
    rides.write(f"spec: {json.dumps(spec)}\n")
    rides.start()
    create_table(rides.client(), TABLE)
    rides.client(retries=5).create_backup(TableName=TABLE, BackupName="original")
    copy, storage = copy_of(rides), {"adopt": rides.status()["clusterId"], "adoptAsCopy": True}
    copy.write(f"spec: {json.dumps(spec | {'storage': storage})}\n")
    copy.start(wait=False)
    message = copy.wait_for_condition("BackupReady", "False", "LocationMisconfigured")
    copy.wait_ready()
    copy_id = copy.status()["clusterId"]
    assert f"spec.storage.connectCopy: {copy_id}" in message
    assert not copy.client().list_backups()["BackupSummaries"]
    error_of(copy.client().create_backup, TableName=TABLE, BackupName="copy")
    copy.write(f"spec: {json.dumps(spec | {'storage': storage | {'connectCopy': copy_id}})}\n")
    copy.wait_for_condition("BackupReady", "True")
    copy.client(retries=5).create_backup(TableName=TABLE, BackupName="copy")
    assert [backup["BackupName"] for backup in rides.client().list_backups()["BackupSummaries"]] == ["original"]


# Rollbacks


@pytest.mark.part("test")
def test_old_snapshot_of_a_running_node_cannot_erase_writes(cluster):
    rides = cluster()
    load = loaded(rides)
    restore = snapshot_volumes(rides, ["rides-2"])
    load.run_for(DETECTION_SECONDS)
    load.stop()
    rides.kill_operator()
    rides.kill_node("rides-3")
    put_all(rides.client("rides-1", retries=10), TABLE, items("late", 100))
    rides.kill_all()
    restore()
    outdated = start_node(rides, "rides-2")
    start_node(rides, "rides-3")
    assert outdated.wait(60) == WRONG_IDENTITY, outdated.output()
    assert "is an old copy" in outdated.output()
    assert (rides.node_dir("rides-2") / "data" / "retired").exists()
    start_node(rides, "rides-1")
    assert ids(rides.client("rides-3", retries=10)) >= {f"late {number}" for number in range(100)}


def test_newest_of_several_snapshots_rejects_the_older_ones(cluster):
    """Two volumes are much older than the third. They must not form a quorum without its writes."""
    rides = cluster()
    load = loaded(rides)
    restore_older = snapshot_volumes(rides, ["rides-2", "rides-3"])
    load.run_for(8)
    load.stop()
    rides.kill_all()
    restore_older()
    newest = start_node(rides, "rides-1")
    for name in ("rides-2", "rides-3"):
        older = start_node(rides, name)
        assert older.wait() == WRONG_IDENTITY
        assert "the disk is an old copy" in older.output()
    assert is_alive(newest.pid)


def test_rollback_of_all_volumes_is_served_by_nodes_and_proxies(cluster):
    rides = cluster()
    (proxy,) = cache.start(rides)
    create_table(rides.client(), TABLE)
    key = {"id": {"S": "ride"}}

    def put(value):
        rides.client(proxy, retries=10).put_item(TableName=TABLE, Item=key | {"value": {"S": value}})

    def read():
        return rides.client(proxy, retries=10).get_item(TableName=TABLE, Key=key)

    put("kept")
    restore = snapshot_volumes(rides)
    put("lost")
    create_table(rides.client(), "lost")
    rides.client(proxy).scan(TableName="lost")
    cache.until_hit(read)
    rides.kill_operator()
    for name in rides.names:
        rides.kill_node(name)
    restore()
    rides.start()
    # The new table gets the ID that the lost one had.
    create_table(rides.client(retries=10), "new")
    rides.client().put_item(TableName="new", Item=key)
    eventually("the restored item", lambda: read()["Item"]["value"] == {"S": "kept"}, 20)
    assert error_of(rides.client(proxy).scan, TableName="lost")[0] == "ResourceNotFoundException"
    assert rides.client(proxy).scan(TableName="new")["Items"] == [key]
    assert rides.condition("Degraded")[0] == "False"


@pytest.mark.parametrize("later_writes", [0, 40])
def test_stream_positions_from_before_a_rollback_are_rejected(cluster, later_writes):
    rides = cluster(nodes=1)
    rides.start()
    client, streams = rides.client(retries=10), dynamodb_streams(rides.url("rides-1"), retries=10)
    create_table(client, TABLE)
    stream = {"StreamEnabled": True, "StreamViewType": "KEYS_ONLY"}
    arn = client.update_table(TableName=TABLE, StreamSpecification=stream)["TableDescription"]["LatestStreamArn"]
    eventually("the stream", lambda: streams.describe_stream(StreamArn=arn)["StreamDescription"]["StreamStatus"] == "ENABLED")

    def write(values):
        for value in values:
            client.put_item(TableName=TABLE, Item={"id": {"S": "ride"}, "value": {"N": str(value)}})

    def read(shard, **start):
        iterator = streams.get_shard_iterator(StreamArn=arn, ShardId=shard, **start)["ShardIterator"]
        return streams.get_records(ShardIterator=iterator)

    write(range(3))
    restore = snapshot_volumes(rides)
    write(range(3, 10))
    shards = [shard["ShardId"] for shard in streams.describe_stream(StreamArn=arn)["StreamDescription"]["Shards"]]
    ((shard, page),) = [(shard, page) for shard in shards if (page := read(shard, ShardIteratorType="TRIM_HORIZON"))["Records"]]
    numbers = [record["dynamodb"]["SequenceNumber"] for record in page["Records"]]
    at_last = streams.get_shard_iterator(StreamArn=arn, ShardId=shard, ShardIteratorType="AT_SEQUENCE_NUMBER", SequenceNumber=numbers[-1])
    rides.kill_all()
    restore()
    rides.start()
    write(range(100, 100 + later_writes))
    after = {"shard": shard, "ShardIteratorType": "AFTER_SEQUENCE_NUMBER"}
    errors = [error_of(streams.get_records, ShardIterator=iterator) for iterator in (page["NextShardIterator"], at_last["ShardIterator"])]
    for name, message in [*errors, error_of(read, **after, SequenceNumber=numbers[-1])]:
        assert name == "TrimmedDataAccessException" and "restored to an earlier state" in message
    for step, count in (-1, later_writes + 1), (0, later_writes), (1, later_writes):
        assert len(read(**after, SequenceNumber=str(int(numbers[2]) + step))["Records"]) == count


@pytest.mark.part("regions")
def test_region_that_starts_from_older_volumes_is_isolated_and_seeded_again(tmp_path):
    east, west = World(tmp_path, nodes=1)
    create_table(east.client(), TABLE)
    add_replica(TABLE, east, west)
    put_all(east.client(), TABLE, items("deleted", 100))
    wait_until_identical((east, west), TABLE)
    restore = snapshot_volumes(west)
    for item in items("deleted", 100):
        east.client().delete_item(TableName=TABLE, Key=item)
    put_all(east.client(), TABLE, items("added", 100))
    expected = wait_until_identical((east, west), TABLE)
    time.sleep(DETECTION_SECONDS)
    west.kill_all()
    restore()
    west.start()
    put_all(west.client(retries=10), TABLE, items("diverged", 10))
    for near, far in (east, west), (west, east):
        near.wait_for_peer(far.name, "Diverged")
        assert f"the region {west.name} has started from older volumes" in near.wait_for_condition("Degraded", "True", "RegionRolledBack")
        eventually("the metric", lambda near=near, far=far: near.metric("ringkv_region_rolled_back", far.name) == [1], 20, every=0.5)
    # The restored region counts on, past the state that its peer has seen.
    time.sleep(2 * DETECTION_SECONDS)
    assert east.peer(west.name)["state"] == "Diverged"
    assert east.items(TABLE) == expected

    east.regions("remove", west.name, "--force")
    eventually("both tables are regional", lambda: not east.replicas(TABLE) and not west.replicas(TABLE), 120, every=0.3)
    west.client().delete_table(TableName=TABLE)
    eventually("the table is deleted", lambda: TABLE not in west.client().list_tables()["TableNames"])
    east.wait_for_peer(west.name)
    add_replica(TABLE, east, west)
    assert wait_until_identical((east, west), TABLE) == expected
    for region in east, west:
        region.wait_for_condition("Degraded", "False")


@pytest.mark.part("regions")
def test_rollback_of_a_region_is_noticed_after_a_one_way_outage(tmp_path):
    world = World(tmp_path, nodes=1)
    east, west = world
    create_table(east.client(), TABLE)
    add_replica(TABLE, east, west)
    put_all(west.client(), TABLE, items("kept", 10))
    wait_until_identical(world, TABLE)
    world.links[east.name, west.name].cut()
    restore = snapshot_volumes(west)
    put_all(west.client(), TABLE, items("lost", 10))
    wait_until_identical(world, TABLE)
    time.sleep(DETECTION_SECONDS)
    west.kill_all()
    restore()
    world.heal()
    west.start()
    east.wait_for_peer(west.name, "Diverged")


@pytest.mark.part("regions")
def test_copy_of_a_region_cannot_fill_the_first_replica_in_a_peer(tmp_path):
    east, west = World(tmp_path, nodes=1)
    create_table(west.client(), TABLE)
    (tmp_path / "copy").mkdir()
    copy = Region(tmp_path / "copy", west.name, nodes=1)
    snapshot(west, west.dir, copy.dir)
    move_to_free_ports(copy, west, "rides-1")
    node = start_node(copy, "rides-1")
    put_all(copy.client(retries=10), TABLE, items("copy", 10))
    copy.change_replica(TABLE, "Create", east.name)
    time.sleep(DETECTION_SECONDS)
    node.kill()
    put_all(west.client(), TABLE, items("original", 10))
    add_replica(TABLE, west, east)
    assert set(wait_until_identical((east, west), TABLE)) == {f"original {number}" for number in range(10)}
