"""The cost of requests, of catching up and of idleness does not grow with the stored data.

`make bench ONLY=cloud` measures the same work with more data.
"""

import base64
import contextlib
import os
import re
import signal
import time
import timeit
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from harness import shim
from harness.backups import scan, wait_for_table
from harness.cache import metric
from harness.cgroup import memory_limit, start_with_memory_limit
from harness.client import ApiError, RawClient, create_table
from harness.faults import CLOUD, FAST, READ_BYTES, VOLUME_READS, WRITTEN_BYTES, Faults
from harness.load import Load
from harness.wait import eventually
from test_capacity import total
from test_leaderless import tags
from test_log_events import find
from test_overload import timeout_elections
from test_scale import settle

pytestmark = pytest.mark.part("large-data")

TABLE = "jobs"
MB = 1_000_000
#: Such a node has a block cache of 32 MiB, and keeps 64 MiB of Raft logs in memory.
MEMORY = 512 << 20
BEYOND_LOGS_MB = 100
RECEIVED = "ringkv_peer_received_bytes_total"
KEYS_ONLY = {"StreamSpecification": {"StreamEnabled": True, "StreamViewType": "KEYS_ONLY"}}
NEXT_MONTH = {"N": str(int(time.time()) + 30 * 86400)}
QUEUE = {"S": "queue"}


def key_schema(partition_key, sort_key):
    return [{"AttributeName": partition_key, "KeyType": "HASH"}, {"AttributeName": sort_key, "KeyType": "RANGE"}]


LOCAL = {"LocalSecondaryIndexes": [{"IndexName": "local", "KeySchema": key_schema("id", "q"), "Projection": {"ProjectionType": "KEYS_ONLY"}}]}
GLOBAL = {"GlobalSecondaryIndexes": [{"IndexName": "global", "KeySchema": key_schema("q", "n"), "Projection": {"ProjectionType": "ALL"}}]}


@pytest.fixture
def start(cluster, root):
    """Returns a function that starts a cluster with a table, and returns it and its `Faults`.

    While a node's directory has the file `hold`, the node creates `held` instead of starting.
    """
    with contextlib.ExitStack() as cleanup:

        def start(nodes=3, spec="", **table):
            rides = cluster(nodes=nodes)
            rides.write(f"spec:\n  nodes: {nodes}\n  drainSeconds: 0\n{spec}")
            faults = Faults(rides)
            faults.set_volumes(FAST)
            rides.node_binary = shim.wrapper(rides.root, "kv-node-held", "while [ -e hold ]; do : > held; sleep 0.1; done", rides.node_binary)
            start_with_memory_limit(rides, MEMORY, cleanup)
            create(rides.client(), **table)
            return rides, faults

        yield start


def create(client, table=TABLE, **options):
    types = {"id": "S", "n": "N"} | ({"q": "S"} if options.keys() & (LOCAL | GLOBAL) else {})
    attributes = [{"AttributeName": name, "AttributeType": kind} for name, kind in types.items()]
    client.create_table(TableName=table, AttributeDefinitions=attributes, KeySchema=key_schema("id", "n"), BillingMode="PAY_PER_REQUEST", **options)
    wait_for_table(client, table)


def enable_ttl(client, table=TABLE):
    client.update_time_to_live(TableName=table, TimeToLiveSpecification={"Enabled": True, "AttributeName": "expires"})


def key(n, **attributes):
    return {"id": {"S": str(n)}, "n": {"N": str(n)}, **attributes}


def call(url, operation, **request):
    """Returns the response, or None if an SDK would retry the request."""
    with contextlib.closing(RawClient(url)) as client:
        try:
            return client.call(operation, **request)
        except ApiError as error:
            if error.status < 500 and error.name != "ThrottlingException":
                raise


def in_parallel(work, inputs, threads):
    with ThreadPoolExecutor(threads) as pool:
        return list(pool.map(work, inputs))


def write(url, numbers, request, table=TABLE):
    def write_batch(first):
        left = {table: [request(n) for n in numbers[first : first + 25]]}

        def attempt():
            nonlocal left
            left = (call(url, "BatchWriteItem", RequestItems=left) or {}).get("UnprocessedItems", left)
            return not left

        eventually("the batch is written", attempt)

    in_parallel(write_batch, range(0, len(numbers), 25), 4)


def put(url, numbers, size=1, table=TABLE, **attributes):
    """Writes items with `size` random bytes."""
    write(url, numbers, lambda n: {"PutRequest": {"Item": key(n, v={"B": base64.b64encode(os.urandom(size)).decode()}, **attributes)}}, table)


def put_mb(url, mb, **options):
    put(url, range(mb * 25), MB // 25, **options)


def delete(url, numbers, **attributes):
    write(url, numbers, lambda n: {"DeleteRequest": {"Key": key(n, **attributes)}})


def add(url, n, table=TABLE):
    assert call(url, "UpdateItem", TableName=table, Key=key(n), UpdateExpression="ADD c :one", ExpressionAttributeValues={":one": {"N": "1"}}) == {}


def head(url, attribute, **options):
    """Returns the numbers in a page with the first item of the queue, or None after a failure."""
    page = call(url, "Query", TableName=TABLE, Limit=1, KeyConditionExpression=f"{attribute} = :q", ExpressionAttributeValues={":q": QUEUE}, **options)
    return page and [int(item["n"]["N"]) for item in page["Items"]]


def copies(rides):
    """Returns the number of snapshots that existing replicas have installed."""
    return len(find(rides, "snapshot_installed", reason="fell_behind"))


def restart(rides):
    """Flushes the memtables and empties the caches."""
    rides.stop()
    rides.start()


def wait_until_quiet(count_bytes, at_least=0, at_most=float("inf"), seconds=2):
    """Returns a count once it has almost stopped growing, or has exceeded `at_most`."""
    counts = [-MB]

    def is_quiet():
        counts.append(count_bytes())
        return counts[-1] > at_most or at_least <= counts[-1] < counts[-2] + MB / 10

    eventually(lambda: f"a steady count of at least {at_least} in {counts[1:]}", is_quiet, 120, every=seconds)
    return counts[-1]


# The longest test comes first, so that the others run beside it.
def test_an_idle_cluster_reads_and_writes_almost_nothing(start, log_result):
    rides, faults = start(**LOCAL, **GLOBAL, **KEYS_ONLY)
    create(rides.client(), "leaderless", Tags=tags(replication="leaderless"))
    for table in (TABLE, "leaderless"):
        enable_ttl(rides.client(), table)
        put_mb(rides.urls()[0], 40, table=table, q=QUEUE, expires=NEXT_MONTH)
    restart(rides)
    # Each background job may process the data once. The frequent ones run within a minute.
    time.sleep(65)
    read, written = wait_until_quiet(lambda: faults.volume_total(READ_BYTES)), faults.volume_total(WRITTEN_BYTES)
    time.sleep(65)
    read, written = faults.volume_total(READ_BYTES) - read, faults.volume_total(WRITTEN_BYTES) - written
    log_result(f"three nodes read {read / MB:.2f} MB and wrote {written / MB:.2f} MB in 65 s")
    assert read < 2 * MB and written < 2 * MB


@pytest.mark.part("test")
def test_requests_for_uncached_items_overlap_their_disk_reads(start, log_result):
    rides, faults = start(nodes=1)
    put(rides.urls()[0], range(600), 8000)
    restart(rides)
    # With such a long delay, the results hardly depend on the CPU.
    (url,), delay_ms = rides.urls(), 40
    faults.slow_reads("rides-1", delay_ms)

    def get(n):
        assert call(url, "GetItem", TableName=TABLE, Key=key(n))["Item"]["n"] == key(n)["n"]

    def get_batch(first):
        assert len(call(url, "BatchGetItem", RequestItems={TABLE: {"Keys": [key(first + n) for n in range(100)]}})["Responses"][TABLE]) == 100

    def reads_in_flight(work, inputs):
        before = faults.volume_total(VOLUME_READS)
        seconds = timeit.timeit(lambda: in_parallel(work, inputs, 32), number=1)
        return round((faults.volume_total(VOLUME_READS) - before) * delay_ms / 1000 / seconds, 1)

    # The node first has to notice that its disk is slow.
    in_parallel(get, range(50), 32)
    found = {
        "gets": reads_in_flight(get, range(100, 300)),
        "batch": reads_in_flight(get_batch, [300]),
        "updates": reads_in_flight(lambda n: add(url, n), range(400, 600)),
    }
    log_result(f"reads in flight: {found}")
    assert min(found.values()) >= 6


@pytest.mark.parametrize("direction", ["forward", "reverse"])
def test_polling_a_drained_collection_becomes_cheap_and_causes_no_election(start, direction, log_result):
    rides, faults = start()
    url, last = rides.urls()[0], 2000 if direction == "forward" else -1
    put(url, [*range(2000), last], 40_000, id=QUEUE)
    delete(url, range(2000), id=QUEUE)
    elections, read = timeout_elections(rides), []
    faults.set_volumes(CLOUD)

    def poll():
        return head(url, "id", ScanIndexForward=direction == "forward", ConsistentRead=True)

    # Only one of the clients may cross the deleted items. A compaction may read them again.
    before = faults.volume_total(READ_BYTES)
    assert in_parallel(lambda _: eventually("the first poll succeeds", poll), range(64), 64) == [[last]] * 64
    log_result(f"the first 64 polls read {(first_mb := (faults.volume_total(READ_BYTES) - before) // MB)} MB")
    # The first poll may have started a compaction.
    wait_until_quiet(lambda: faults.volume_total(READ_BYTES))
    for _ in range(5):
        before = faults.volume_total(READ_BYTES)
        assert poll() == [last]
        read.append(faults.volume_total(READ_BYTES) - before)
    elections, unhealthy = len(timeout_elections(rides)) - len(elections), find(rides, "node_unhealthy")
    log_result(f"later polls read {read} bytes; {elections} elections after timeouts; {len(unhealthy)} reports of an unhealthy node")
    put(url, [1000], id=QUEUE)
    assert poll() == [1000]
    assert first_mb < 700 and max(read) < MB and not elections and not unhealthy


def test_the_head_of_a_queue_in_a_global_index_stays_cheap_and_correct(start, log_result):
    rides, _ = start(nodes=1, **GLOBAL)
    (url,), jobs = rides.urls(), 30_000

    def poll_ms(first):
        eventually(f"job {first} is the head", lambda: head(url, "q", IndexName="global") == [first], 20)
        # No counter shows the skipped rows. The fastest poll is the least disturbed one.
        return 1000 * min(timeit.repeat(lambda: head(url, "q", IndexName="global"), number=1, repeat=20))

    put(url, range(jobs + 1), q=QUEUE)
    before = poll_ms(0)
    delete(url, range(jobs))
    after = poll_ms(jobs)
    log_result(f"a poll took {before:.1f} ms, and {after:.1f} ms after {jobs} jobs had left")
    for job in (jobs // 2, -1):
        put(url, [job], q=QUEUE)
        poll_ms(job)
    for job, following in ((-1, jobs // 2), (jobs // 2, jobs)):
        delete(url, [job])
        poll_ms(following)
    assert after < 3 * before


def test_a_page_of_a_sparse_local_index_reads_a_bounded_amount(start, log_result):
    rides, faults = start(nodes=1, **LOCAL)
    put(rides.urls()[0], range(20_000), 4000)
    restart(rides)
    before = wait_until_quiet(lambda: faults.volume_total(READ_BYTES))
    assert rides.client().scan(TableName=TABLE, IndexName="local")["Items"] == []
    read = faults.volume_total(READ_BYTES) - before
    log_result(f"a page read {read / MB:.1f} MB of 80 MB")
    indexed = range(0, 20_000, 999)
    put(rides.urls()[0], indexed, q=QUEUE)
    for scans in ([{}], [{"Limit": 1}], [{"Segment": segment, "TotalSegments": 3} for segment in range(3)]):
        items = [item for options in scans for item in scan(rides.client(), TABLE, IndexName="local", **options)]
        assert sorted(int(item["n"]["N"]) for item in items) == list(indexed)
    assert read < 16 * MB


@pytest.mark.parametrize("meanwhile", ["nothing", "SIGTERM", "SIGKILL"])
@pytest.mark.parametrize("missed_mb", [24, BEYOND_LOGS_MB])
def test_a_node_that_returns_receives_only_what_it_has_missed(start, missed_mb, meanwhile, log_result):
    """Meanwhile another node may restart. After SIGTERM, it first transfers its leaders."""
    rides, _ = start()
    away, *others = rides.names
    put(rides.url(away), range(-500, 0), 40_000)
    (hold := rides.node_dir(away) / "hold").touch()
    rides.kill_node(away)
    put_mb(rides.url(others[0]), missed_mb)
    if meanwhile != "nothing":
        witness, leader = sorted(others, key=lambda name: metric(rides, name, "ringkv_partition_leaders"))
        pid = rides.send_signal(leader, signal.Signals[meanwhile])
        eventually("the other node has restarted", lambda: rides.pid(leader) not in (None, pid))
        put(rides.url(witness), range(-50, 0))
    hold.unlink()

    def received():
        with contextlib.suppress(OSError):
            return metric(rides, away, RECEIVED)
        return 0

    received_mb, snapshots = wait_until_quiet(received, at_least=missed_mb * MB) / MB, copies(rides)
    log_result(f"received {received_mb:.0f} MB and {snapshots:.0f} snapshots")
    assert received_mb <= 1.5 * missed_mb and snapshots == 0


def test_a_rolling_restart_under_load_copies_no_partition(start, log_result):
    rides, _ = start()
    create_table(rides.client(), "checked")
    load, left = Load(rides.urls(), "checked", workers=2, think=0.02).start(), set(rides.names)
    for name in left:
        (rides.node_dir(name) / "hold").touch()
    assert rides.run("restart")[0] == 0
    while left:
        (away,) = eventually("the next node has stopped", lambda: [name for name in left if (rides.node_dir(name) / "held").exists()], 120)
        put_mb(rides.url(min({*rides.names} - {away})), BEYOND_LOGS_MB)
        (rides.node_dir(away) / "hold").unlink()
        left.remove(away)
    settle(rides, 3)
    load.stop()
    load.verify()
    wait_until_quiet(lambda: metric(rides, away, RECEIVED), at_least=BEYOND_LOGS_MB * MB)
    log_result(f"{copies(rides):.0f} snapshots")
    assert copies(rides) == 0


def test_a_keys_only_stream_neither_stores_nor_sends_items(start, log_result):
    rides, _ = start()
    create(rides.client(), "streamed", **KEYS_ONLY)
    items, updates = 4, 2000

    def table_file_bytes():
        return sum(path.stat().st_size for path in rides.node_dir("rides-1").rglob("*.sst"))

    def cost_per_update(table):
        url = rides.urls()[0]
        put(url, range(items), 8000, table)
        traffic, stored = total(rides, RECEIVED), table_file_bytes()
        in_parallel(lambda n: [add(url, n, table) for _ in range(updates // items)], range(items), items)
        traffic = total(rides, RECEIVED) - traffic
        restart(rides)
        return traffic // updates, (table_file_bytes() - stored) // updates

    (plain_traffic, plain_stored), (traffic, stored) = map(cost_per_update, (TABLE, "streamed"))
    log_result(f"an update sends {traffic:.0f} bytes and stores {stored}, against {plain_traffic:.0f} and {plain_stored} without a stream")
    assert traffic <= 1.1 * plain_traffic and stored - plain_stored <= 300


def test_a_busy_stream_splits_only_where_that_helps_and_can_be_moved_under_load(start):
    stream = {"StreamSpecification": {"StreamEnabled": True, "StreamViewType": "NEW_AND_OLD_IMAGES"}}
    rides, faults = start(spec="  partitions: {maxBytes: 4Mi}\n", **stream)
    create(rides.client(), "hot", **stream)
    faults.set_volumes(CLOUD)
    url, is_done = rides.url("rides-1"), False

    def overwrite():
        while not is_done:
            put(url, range(8), 4000, id=QUEUE)
            put(url, [0], 40_000, "hot")
            time.sleep(0.03)

    with ThreadPoolExecutor(1) as pool:
        load = pool.submit(overwrite)
        try:
            eventually("eight busy items are divided", lambda: len(find(rides, "partition_split", table=TABLE)) >= 2)
            assert rides.run("replace", "rides-2")[0] == 0
            eventually("the node is replaced", lambda: "rides-2" not in [node["name"] for node in rides.status()["nodes"]], 120)
        finally:
            is_done = True
        load.result()
    assert not find(rides, "partition_split", table="hot") and not find(rides, "catch_up_log_dropped")


def test_an_idle_table_with_ttl_is_read_once_and_a_later_item_expires(dev, tmp_path, root, log_result):
    with memory_limit(MEMORY) as prefix, contextlib.ExitStack() as cleanup:
        # Only this kind of node has an option for the interval.
        node = dev("--ttl-interval", "1", data_dir=tmp_path / "data", prefix=prefix)
        cleanup.callback(node.kill)
        client, table_mb = node.client(), 60

        def read_bytes():
            return int(re.search(r"rchar: (\d+)", Path(f"/proc/{node.process.child.pid}/io").read_text())[1])

        create(client)
        put_mb(node.url, table_mb, expires=NEXT_MONTH)
        before = wait_until_quiet(read_bytes)
        enable_ttl(client)
        read_mb = wait_until_quiet(lambda: read_bytes() - before, at_most=2 * table_mb * MB, seconds=5) / MB
        log_result(f"read {read_mb:.0f} MB of a table of {table_mb} MB")
        put(node.url, [-1], expires={"N": str(int(time.time()) + 2)})
        eventually("the item has expired", lambda: "Item" not in client.get_item(TableName=TABLE, Key=key(-1), ConsistentRead=True), every=0.5)
        # One pass reads some blocks twice. Repeated passes never become quiet.
        assert read_mb <= 2 * table_mb
