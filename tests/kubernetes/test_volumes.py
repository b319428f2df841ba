"""Acceptance test 5: volumes grow online, both manually and automatically.

A full disk rejects writes and serves reads, and a larger size is enough to fix it. The volumes come
from kind/csi-loop, which enforces their size.

A node needs a 256 MiB reserve, 64 MiB of ballast and up to 176 MiB of log, and XFS uses 64 MiB of a
small volume for its journal. 2Gi leaves room for the tests, whereas 512Mi would reject writes as
soon as the log had grown.
"""

import time

import pytest
from harness.client import create_table
from harness.wait import eventually
from kube.volume import Volume
from test_scale import TABLE, finish, loaded

pytestmark = [pytest.mark.kind, pytest.mark.part("kubernetes-operations")]

NODES = ["rides-1", "rides-2", "rides-3"]
ITEMS = 40
#: Less than a node's reserve, but enough for everything except accepting writes.
FREE_BYTES = 100 << 20


def capacities(rides):
    return [volume["status"].get("capacity", {}).get("storage") for _, volume in sorted(rides.volumes().items())]


def put(client, key):
    return client.put_item(TableName=TABLE, Item={"id": {"S": key}, "pad": {"S": "x" * 1000}})


def error_code(call):
    """Returns the error code if a boto3 call fails, and None if it succeeds."""
    try:
        call()
    except Exception as error:  # noqa: BLE001 - boto3 generates its exception classes
        response = getattr(error, "response", None)
        if response is None:
            raise
        return response["Error"]["Code"]
    return None


def test_volumes_grow_online(loop, operator, cluster, log_result):
    rides = cluster(storage={"size": "2Gi", "className": loop})
    load = loaded(rides)
    before = rides.uids()
    begin = time.monotonic()
    rides.apply(storage={"size": "3Gi", "className": loop})
    eventually("three volumes of 3Gi", lambda: capacities(rides) == ["3Gi"] * 3, 180, every=1)
    log_result(f"grown after {time.monotonic() - begin:.0f} s")
    assert rides.uids() == before, "no pod was replaced"
    for name in NODES:
        assert Volume(rides, name).sizes()[0] > 2 << 30, f"the file system of {name} has grown"
    finish(load, log_result)


def test_volume_grows_automatically_up_to_its_limit(loop, operator, cluster, log_result):
    storage = {"size": "2Gi", "className": loop, "growth": {"limit": "4Gi", "step": "50%"}}
    rides = cluster(storage=storage)
    load = loaded(rides)
    before = rides.uids()
    full = Volume(rides, "rides-2")
    begin = time.monotonic()
    full.fill_to(82)
    assert full.sizes()[1] > 300 << 20, "the node still has space for writes"
    eventually("rides-2 to have 3Gi", lambda: full.capacity() == "3Gi", 120, every=0.5)
    log_result(f"grown automatically after {time.monotonic() - begin:.0f} s")
    assert capacities(rides) == ["2Gi", "3Gi", "2Gi"], "the others are not full"
    finish(load, log_result)
    # The volume grows once more, up to the limit. After that, the status reports the limit.
    full.fill_to(82, "filler-2")
    eventually("rides-2 to have 4Gi", lambda: full.capacity() == "4Gi", 120, every=0.5)
    eventually("Degraded to be False", lambda: rides.condition("Degraded")[0] == "False", 60, every=0.5)
    full.fill_to(85, "filler-3")
    eventually(f"the Degraded condition, {rides.condition_summary()}", lambda: rides.condition("Degraded")[1] == "VolumesAtLimit", 60, every=0.5)
    message = rides.condition("Degraded")[2]
    assert "rides-2" in message and "spec.storage.growth.limit (4Gi)" in message, message
    assert rides.condition("Ready")[0] == "True"
    used_percent = {node["name"]: node.get("diskUsedPercent") for node in rides.status()["nodes"]}
    assert 80 <= used_percent["rides-2"] <= 90, used_percent
    # A size below a volume's capacity does not affect it, but a higher limit lets it grow.
    rides.apply(storage=storage | {"size": "2500Mi", "growth": {"limit": "5Gi"}})
    eventually("rides-2 to have 5Gi", lambda: full.capacity() == "5Gi", 120, every=0.5)
    eventually("the others to have 2500Mi", lambda: capacities(rides) == ["2500Mi", "5Gi", "2500Mi"], 120, every=0.5)
    eventually("Degraded to be False", lambda: rides.condition("Degraded")[0] == "False", 60, every=0.5)
    assert rides.uids() == before, "no pod was replaced"


def test_full_disks_reject_writes_until_volumes_grow(loop, operator, cluster, log_result):
    rides = cluster(storage={"size": "2Gi", "className": loop}).apply()
    rides.wait_ready()
    client = rides.client()
    create_table(client, TABLE)
    for n in range(ITEMS):
        put(client, f"k{n}")
    before = rides.uids()
    for name in NODES:
        Volume(rides, name).fill_until_free(FREE_BYTES)
    # Fill one volume completely.
    Volume(rides, NODES[0]).fill()
    code = eventually("writes to be rejected", lambda: error_code(lambda: put(client, "k0")), 60, every=0.2)
    assert code == "ThrottlingException", code
    eventually(f"the Degraded condition, {rides.condition_summary()}", lambda: rides.condition("Degraded")[1] == "WritesRejected", 60, every=0.5)
    for n in range(ITEMS):
        assert "Item" in client.get_item(TableName=TABLE, Key={"id": {"S": f"k{n}"}}, ConsistentRead=True)
        assert error_code(lambda n=n: put(client, f"k{n}")) == "ThrottlingException"
    assert rides.uids() == before and rides.condition("Ready")[0] == "True"
    begin = time.monotonic()
    rides.apply(storage={"size": "3Gi", "className": loop})
    for n in range(ITEMS):
        eventually(f"k{n} to be accepted again", lambda n=n: error_code(lambda: put(client, f"k{n}")) is None, 180, every=0.5)
    log_result(f"writes are accepted again {time.monotonic() - begin:.0f} s after the size was increased")
    eventually("Degraded to be False", lambda: rides.condition("Degraded")[0] == "False", 60, every=0.5)
    assert rides.uids() == before, "no pod was replaced"
    restarts = {pod: status["status"]["containerStatuses"][0]["restartCount"] for pod, status in rides.pods().items()}
    assert set(restarts.values()) == {0}, restarts


def test_reports_storage_class_that_cannot_expand(operator, cluster):
    rides = cluster(storage={"size": "1Gi"}).apply()
    rides.wait_ready()
    rides.apply(storage={"size": "2Gi"})
    eventually(f"Degraded to name the volume, {rides.condition_summary()}", lambda: "data-rides-" in rides.condition("Degraded")[2], 60, every=0.5)
    assert rides.condition("Ready")[0] == "True"
