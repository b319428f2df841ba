"""A cluster whose volumes were rolled back or copied shares its bucket with another history.

A snapshot is a copy of the cluster's directory. It runs at the original's path and with its ports,
so nothing but the bucket can tell the two apart.
"""

import json
import shutil

import pytest
from botocore.exceptions import BotoCoreError, ClientError

from harness import backups
from harness.backups import put_all, scan
from harness.binaries import binary, run
from harness.client import create_table
from harness.cluster import Cluster
from harness.wait import eventually
from test_backups import begin, command, kill_metadata_leader, metric, start, try_command, wait_for

pytestmark = pytest.mark.part("backup")

TABLE = "rides"


@pytest.fixture
def bucket(tmp_path):
    (tmp_path / "backups").mkdir()
    return tmp_path / "backups"


def write(client, prefix, count):
    put_all(client, TABLE, [{"id": {"S": f"{prefix}-{n}"}} for n in range(count)])


def archive(client):
    """Waits until all writes are archived, and returns a time at which the table had them."""
    now = backups.mark()
    backups.wait_until_restorable(client, TABLE, now)
    return now


def protected(rides, bucket):
    """Starts a cluster whose table has 200 items, a backup and a verified scan. Returns a client
    and the backup's ID."""
    client = start(rides, {"url": f"file://{bucket}"})
    create_table(client, TABLE)
    write(client, "common", 200)
    backups.protect(client, TABLE)
    backup = begin(rides, "backup", "create")
    wait_for(rides, "backup", backup, "Available")
    eventually("the first scan is verified", lambda: list(bucket.glob("*/pitr/*/*/scans/*")))
    archive(client)
    return client, backup


def snapshot(rides, name):
    """Cuts the cluster off, and copies its directory."""
    rides.kill_all()
    status, _, err = run("cp", "-a", "--sparse=always", rides.dir, rides.root / name)
    assert status == 0, err


def is_serving(rides, name):
    try:
        return rides.client(name).get_item(TableName=TABLE, Key={"id": {"S": "any"}}, ConsistentRead=True)
    except (BotoCoreError, ClientError):
        return None


def resume(rides, name=None):
    """Starts the cluster again, from a snapshot if one is named."""
    rides.kill_all()
    if name:
        shutil.rmtree(rides.dir)
        (rides.root / name).rename(rides.dir)
    rides.start()
    # The directory still has the status from before the stop.
    eventually("all nodes are ready", lambda: all(is_serving(rides, name) for name in rides.names), 120)
    return rides.client(retries=10)


def resume_after_snapshot(rides, bucket, name):
    """Starts a protected cluster and takes a snapshot. Returns a client, the ID of the backup and
    the items in the snapshot."""
    client, backup = protected(rides, bucket)
    items = scan(client, TABLE)
    snapshot(rides, name)
    return resume(rides), backup, items


def restored(client, target, time=None):
    """Restores the table through the DynamoDB API, and returns the items."""
    when = {"RestoreDateTime": time} if time else {"UseLatestRestorableTime": True}
    client.restore_table_to_point_in_time(SourceTableName=TABLE, TargetTableName=target, **when)
    backups.wait_for_table(client, target)
    return scan(client, target)


def wait_for_fork(rides):
    message = rides.wait_for_condition("RecoveryGap", "True", "TimelineForked")
    eventually("the metric shows the fork", lambda: metric(rides, "fork_timestamp_seconds"))
    logs = "".join(path.read_text() for name in rides.names for path in rides.node_dir(name).glob("log*"))
    assert "timeline_forked" in logs
    return message


def assert_undisturbed(rides):
    assert metric(rides, "fork_timestamp_seconds") == 0
    [window] = json.loads(command(rides, "backup", "list", "-o", "json"))["windows"]
    assert not window["gaps"], window
    rides.wait_for_condition("RecoveryGap", "False")


def verify(bucket):
    status, out, err = run(binary("kv-node"), "backup", "verify", f"file://{bucket}")
    assert status == 0, out + err
    return out


def objects(folder):
    """Returns the contents of the objects in a folder, without unfinished uploads."""
    return {path: path.read_bytes() for path in folder.rglob("*") if path.is_file() and "#" not in path.name}


def change_copy(client):
    for n in range(100):
        client.delete_item(TableName=TABLE, Key={"id": {"S": f"common-{n}"}})
    write(client, "copy", 50)


def test_restores_after_a_rollback_are_exact(cluster, bucket, tmp_path):
    rides = cluster()
    client, backup, common = resume_after_snapshot(rides, bucket, "snapshot")
    write(client, "discarded", 400)
    before_rollback, discarded = archive(client), scan(client, TABLE)
    assert_undisturbed(rides)

    client = resume(rides, "snapshot")
    write(client, "kept", 600)
    message = wait_for_fork(rides)
    archive(client)
    kept = scan(client, TABLE)
    assert (len(discarded), len(kept)) == (600, 800)
    assert restored(client, "latest") == kept
    assert restored(client, "before", before_rollback) == discarded
    command(rides, "restore", "start", "--backup", backup, f"{TABLE}=inherited")
    assert scan(client, "inherited") == common
    cluster_id = rides.status()["clusterId"]
    rides.kill_all()

    [later] = [path.name for path in bucket.glob(f"{cluster_id}-t*")]
    first = f"{cluster_id}-t00000000"
    assert first in message and later in message
    out = verify(bucket)
    assert f"{first}: ok, 600 items" in out and f"{later}: ok, 800 items" in out, out

    # Another cluster cannot know which history is the right one.
    (tmp_path / "new").mkdir()
    new = Cluster(tmp_path / "new", nodes=1)
    client = start(new, {"url": f"file://{bucket}"})
    status, _, err = try_command(new, "restore", "start", "--from-cluster", cluster_id, "--time", "latest")
    assert status != 0 and first in err and later in err, err
    for timeline, target, items in ((first, "first", discarded), (later, "later", kept)):
        command(new, "restore", "start", "--from-cluster", timeline, "--time", "latest", f"{TABLE}={target}")
        assert scan(client, target) == items


def test_copy_cannot_change_the_backups_of_the_original(cluster, bucket):
    rides = cluster()
    client, backup, common = resume_after_snapshot(rides, bucket, "copy")
    write(client, "earlier", 10)
    archive(client)
    snapshot(rides, "original")
    timeline = bucket / rides.status()["clusterId"]
    before = objects(timeline)

    client = resume(rides, "copy")
    change_copy(client)
    wait_for_fork(rides)
    command(rides, "backup", "delete", backup)
    wait_for(rides, "backup", begin(rides, "backup", "create"), "Available")
    archive(client)
    assert restored(client, "of-copy") == scan(client, TABLE)
    rides.kill_all()
    after = objects(timeline)
    assert [path for path, content in before.items() if after.get(path) != content] == []

    client = resume(rides, "original")
    write(client, "later", 30)
    archive(client)
    items = scan(client, TABLE)
    assert len(items) == 240 and restored(client, "latest") == items
    command(rides, "restore", "start", "--backup", backup, f"{TABLE}=backup")
    assert scan(client, "backup") == common
    assert_undisturbed(rides)
    rides.kill_all()
    verify(bucket)


def test_original_is_restored_exactly_after_a_copy_has_taken_its_timeline(cluster, bucket):
    rides = cluster()
    protected(rides, bucket)
    snapshot(rides, "original")
    client = resume(rides)
    change_copy(client)
    archive(client)

    client = resume(rides, "original")
    write(client, "later", 30)
    wait_for_fork(rides)
    archive(client)
    items = scan(client, TABLE)
    assert len(items) == 230 and restored(client, "latest") == items


def test_crashes_and_outages_start_no_timeline(cluster, bucket):
    rides = cluster()
    client, _ = protected(rides, bucket)
    kill_metadata_leader(rides)
    client = resume(rides)
    write(client, "first", 20)
    away = bucket.with_name("away")
    rides.stop()
    bucket.rename(away)
    client = resume(rides)
    write(client, "second", 20)
    rides.wait_for_condition("BackupReady", "False", "LocationUnavailable")
    away.rename(bucket)
    archive(client)
    assert restored(client, "latest") == scan(client, TABLE)
    assert_undisturbed(rides)
    assert [path.name for path in bucket.iterdir()] == [rides.status()["clusterId"]]
