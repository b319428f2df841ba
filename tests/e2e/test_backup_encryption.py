"""Encrypted backups: what the bucket reveals, rotation, wrong and missing keys, and recovery."""

import json
import secrets
import shutil

import pytest

from harness import backups
from harness.backups import put_all, scan
from harness.binaries import binary, run
from harness.client import create_table
from harness.cluster import Cluster
from harness.wait import eventually
from test_backups import begin, command, configure, listed, metric, start, try_command, wait_for, write_secret

pytestmark = pytest.mark.part("backup")

TABLE = "bookings"
ENCRYPTION = {"secretName": "keys"}
ZSTD_FRAME = b"\x28\xb5\x2f\xfd"
KEYS = {number: secrets.token_hex(32) for number in (1, 2)}
WRONG = {number: secrets.token_hex(32) for number in KEYS}
#: Random text does not compress, so an object that is not encrypted has it as it is.
TEXT = secrets.token_urlsafe(24)


@pytest.fixture
def bucket(tmp_path):
    (tmp_path / "backups").mkdir()
    return tmp_path / "backups"


def only(*numbers):
    return {number: KEYS[number] for number in numbers}


def store_keys(rides, keys, name="keys"):
    write_secret(rides, name, {f"key-{number}": key for number, key in keys.items()})


def write(client, prefix):
    """Adds items to the table, and returns all of them."""
    put_all(client, TABLE, [{"id": {"S": f"{prefix}-{n}"}, "text": {"S": TEXT}} for n in range(100)])
    return scan(client, TABLE)


def back_up(rides):
    backup = begin(rides, "backup", "create", TABLE)
    wait_for(rides, "backup", backup, "Available")
    return backup


def archive(client):
    backups.wait_until_restorable(client, TABLE, backups.mark())


def protected(rides, bucket):
    """Starts a cluster with key 1, whose table has a recovery window and a backup. Returns a
    client, the ID of the backup and the items in it."""
    store_keys(rides, only(1))
    client = start(rides, {"url": f"file://{bucket}"}, encryption=ENCRYPTION)
    create_table(client, TABLE)
    items = write(client, "first")
    backups.protect(client, TABLE)
    eventually("the first scan is verified", lambda: list(bucket.glob("*/pitr/*/*/scans/*")))
    return client, back_up(rides), items


def wait_for_key(rides, number):
    eventually(f"all nodes encrypt with key {number}", lambda: rides.condition("BackupReady")[2] == f"new objects are encrypted with key {number}")


def restored(rides, client, target, *source):
    command(rides, "restore", "start", *source, f"{TABLE}={target}")
    return scan(client, target)


def contents(folder):
    """Returns the contents of the files in a folder, without unfinished uploads."""
    found = {}
    for path in folder.rglob("*"):
        try:
            if "#" not in path.name and path.is_file():
                found[path] = path.read_bytes()
        except FileNotFoundError:
            pass
    return found


def data(bucket):
    """Returns the objects that are not empty and are no probes of nodes."""
    return {path: content for path, content in contents(bucket).items() if content and path.parent.name != "probes"}


def verify(bucket, keys, *options):
    """Runs `kv-node backup verify`. Returns its exit status and its output."""
    folder = bucket.parent / "key-dir"
    shutil.rmtree(folder, ignore_errors=True)
    folder.mkdir()
    for number, key in keys.items():
        (folder / f"key-{number}").write_text(key + "\n")
    status, out, err = run(binary("kv-node"), "backup", "verify", f"file://{bucket}", *(("--key-dir", folder) if keys else ()), *options)
    return status, out + err


def assert_undamaged(rides):
    found = json.loads(command(rides, "backup", "list", "-o", "json"))
    assert [window["gaps"] for window in found["windows"]] == [[]], found
    assert all(backup["state"] != "Failed" for backup in found["backups"]), found
    assert (metric(rides, "damaged"), metric(rides, "gaps_total")) == (0, 0)


def assert_no_keys(rides):
    """Searches the nodes' volumes and logs, and the operator's status and log."""
    files = contents(rides.dir / "nodes") | {path: path.read_bytes() for path in (rides.log, rides.dir / "status.json")}
    for key in KEYS.values():
        assert [path for path, content in files.items() if key.encode() in content or bytes.fromhex(key) in content] == []


def test_the_bucket_reveals_nothing_and_restores_span_a_rotation(cluster, bucket):
    rides = cluster()
    client, old, first = protected(rides, bucket)
    write(client, "second")
    archive(client)
    store_keys(rides, only(1, 2))
    wait_for_key(rides, 2)
    eventually("all nodes to use the new key", lambda: metric(rides, "encryption_key") == 2 * len(rides.names))
    items = write(client, "third")
    new = back_up(rides)
    archive(client)
    assert restored(rides, client, "from-old", "--backup", old) == first
    assert restored(rides, client, "from-window", "--time", "latest") == items

    objects = data(bucket)
    assert {content[:9] for content in objects.values()} == {b"RKVE\1\0\0\0\1", b"RKVE\1\0\0\0\2"}
    for secret in (ZSTD_FRAME, TEXT.encode(), TABLE.encode()):
        assert [path for path, content in objects.items() if secret in content] == []
    for backup, number in ((old, 1), (new, 2)):
        status, output = verify(bucket, KEYS, "--backup-id", backup)
        assert status == 0 and f"still needed is key {number}" in output, output


def test_a_rotation_does_not_wait_for_a_node_that_is_down(cluster, bucket):
    rides = cluster()
    protected(rides, bucket)
    # Without the operator, nothing starts the node again.
    rides.kill_operator()
    *live, down = rides.names
    config = json.loads((rides.dir / "backup.json").read_text())
    config["location"]["encryptionKeys"].append({"number": 2, "secret": KEYS[2]})
    rides.kill_node(down)
    (rides.dir / "backup.next").write_text(json.dumps(config))
    (rides.dir / "backup.next").replace(rides.dir / "backup.json")
    eventually("the live nodes use key 2", lambda: metric(rides, "encryption_key", live) == 2 * len(live), 120)
    store_keys(rides, only(1, 2))
    rides.start()
    wait_for_key(rides, 2)
    client = rides.client(retries=10)
    items = write(client, "second")
    assert restored(rides, client, "copy", "--backup", back_up(rides)) == items


def test_wrong_and_missing_keys_damage_nothing(cluster, bucket):
    rides = cluster()
    client, backup, first = protected(rides, bucket)
    before = {path for path in data(bucket) if "/data/" in str(path)}

    # The nodes reject a replaced key, and go on with the one that they have.
    store_keys(rides, WRONG)
    assert "key 1 is not the key" in rides.wait_for_condition("BackupReady", "False", "LocationUnavailable")
    write(client, "second")
    archive(client)
    write_secret(rides, "keys", {"key-1": "too short"})
    message = rides.wait_for_condition("BackupReady", "False", "LocationMisconfigured")
    assert "key-1" in message and "too short" not in message

    # A removed key stops only the work that needs it.
    store_keys(rides, only(2))
    assert "key 1, which is missing" in rides.wait_for_condition("Degraded", "True", "EncryptionKeyMissing", seconds=120)
    eventually("the metric shows the missing key", lambda: metric(rides, "key_missing"))
    wait_for_key(rides, 2)
    restore = begin(rides, "restore", "start", "--backup", backup, f"{TABLE}=waiting")
    eventually("the restore shows the error", lambda: "key 1" in str((listed(rides, "restore", restore) or {}).get("error")))
    items = write(client, "third")
    back_up(rides)
    assert_undamaged(rides)

    store_keys(rides, only(1, 2))
    wait_for(rides, "restore", restore, "Completed")
    assert scan(client, "waiting") == first
    rides.wait_for_condition("Degraded", "False")
    archive(client)
    assert restored(rides, client, "latest", "--time", "latest") == items
    assert_undamaged(rides)
    assert before <= set(data(bucket))
    assert_no_keys(rides)


def test_a_key_that_is_removed_while_the_nodes_are_down_is_reported(cluster, bucket):
    rides = cluster()
    protected(rides, bucket)
    rides.stop()
    store_keys(rides, only(2))
    rides.start(wait=False)
    assert "key 1, which is missing" in rides.wait_for_condition("Degraded", "True", "EncryptionKeyMissing", seconds=120)


def test_swapped_and_truncated_objects_fail_a_restore(cluster, bucket):
    rides = cluster()
    client, backup, items = protected(rides, bucket)
    other = back_up(rides)
    [chunk, foreign] = [max(bucket.glob(f"*/backups/{id}-*/*/*/data/*/*-00000000-*"), key=lambda path: path.stat().st_size) for id in (backup, other)]
    original = chunk.read_bytes()
    for number, content in enumerate((foreign.read_bytes(), original[:-1], original[:20])):
        chunk.write_bytes(content)
        status, out, err = try_command(rides, "restore", "start", "--backup", backup, f"{TABLE}=copy-{number}")
        assert status != 0 and f"{chunk.name} is corrupt" in err, out + err
        status, output = verify(bucket, only(1), "--backup-id", backup)
        assert status == 65 and chunk.name in output, output
    assert restored(rides, client, "intact", "--backup", other) == items


def test_encryption_cannot_be_switched_off_in_its_location(cluster, bucket):
    rides = cluster()
    protected(rides, bucket)
    # Removing spec.backup first gets around the validation of the spec.
    rides.write(f"spec:\n  nodes: {len(rides.names)}\n")
    eventually("the configuration is deleted", lambda: not (rides.dir / "backup.json").exists())
    rides.kill_all()
    configure(rides, {"url": f"file://{bucket}"})
    rides.start()
    assert "are encrypted" in rides.wait_for_condition("BackupReady", "False", "LocationUnavailable")
    client = rides.client(retries=10)
    items = write(client, "second")
    backup = begin(rides, "backup", "create", TABLE)
    eventually("the backup shows the error", lambda: "are encrypted" in str((listed(rides, "backup", backup) or {}).get("error")))
    assert all(content.startswith(b"RKVE") for content in data(bucket).values())

    rides.write(f"spec:\n  nodes: {len(rides.names)}\n")
    eventually("the configuration is deleted", lambda: not (rides.dir / "backup.json").exists())
    configure(rides, {"url": f"file://{bucket}"}, encryption=ENCRYPTION)
    wait_for(rides, "backup", backup, "Available")
    assert restored(rides, client, "copy", "--backup", backup) == items
    assert_undamaged(rides)


def test_another_cluster_restores_with_the_keys(cluster, bucket, tmp_path):
    old = cluster()
    client, backup, first = protected(old, bucket)
    store_keys(old, only(1, 2))
    wait_for_key(old, 2)
    items = write(client, "second")
    later = back_up(old)
    archive(client)
    old.close()
    shutil.rmtree(old.dir)
    assert verify(bucket, KEYS)[0] == 0
    for keys in ({}, WRONG, only(2)):
        status, output = verify(bucket, keys)
        assert status == 78 and "encrypted with key 1" in output and "FAILED" not in output, output

    for name in ("new", "plain"):
        (tmp_path / name).mkdir()
    new = Cluster(tmp_path / "new")
    client = start(new, {"url": f"file://{tmp_path / 'plain'}"})
    origin = ("--from", f"file://{bucket}")
    with_keys = (*origin, "--from-encryption-secret", "source")
    store_keys(new, WRONG, "source")
    for options, expected in ((origin, "no keys are given"), (with_keys, "is another one")):
        for action in (("backup", "list"), ("restore", "start", "--backup", backup)):
            status, out, err = try_command(new, *action, *options)
            assert status != 0 and expected in err, out + err
    assert client.list_tables()["TableNames"] == []

    store_keys(new, only(2), "source")
    found = json.loads(command(new, "backup", "list", *with_keys, "-o", "json"))
    assert [entry["id"] for entry in found["backups"]] == [later] and backup in found["unreadable"][0], found
    store_keys(new, KEYS, "source")
    assert restored(new, client, "from-backup", "--backup", backup, *with_keys) == first
    assert restored(new, client, "from-window", "--time", "latest", *with_keys) == items
    assert_no_keys(new)
