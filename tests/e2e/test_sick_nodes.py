"""Nodes that are sick but not dead: slow or stalled disks, broken links and too little CPU.

While a healthy majority of a partition can be reached, its requests must succeed, and one stuck
party must not use up what others need. The clients do not retry. Requests that are in flight at the
end of a fault finish before it is healed, so that healing cannot rescue them.
"""

import itertools
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

import pytest
from botocore.exceptions import ClientError

from harness import backups, cache
from harness.client import RawClient, create_table
from harness.faults import READS, SYNCS, Faults
from harness.load import FAILURES
from harness.metrics import scrape
from harness.netns import Namespace
from harness.pipelines import Pipeline, Webhook, create_source
from harness.regions import World, add_replica, wait_until_identical
from harness.traffic import Flood, Traffic
from harness.wait import eventually
from test_leaderless import definition as leaderless_definition
from test_log_events import find, wait_for
from test_readiness import probe

pytestmark = pytest.mark.part("faults")

TABLE = "rides"
METADATA = "(metadata)"
KEYS = [f"key-{n}" for n in range(2000)]
#: Longer than a node's request timeout.
FAULT_SECONDS = 12
SLOW_SYNC_MILLISECONDS = 300
#: No request may take longer than this during a fault.
PAUSE_SECONDS = 3
#: After `RECOVERY_SECONDS` with a slow disk, nine of ten requests take at most `FAST_SECONDS`.
RECOVERY_SECONDS, FAST_SECONDS = 5, 0.1


@pytest.fixture
def namespace(root):
    with Namespace().entered() as entered:
        yield entered


def start(rides, namespace=None):
    """Starts a cluster with one table, and returns its `Faults`."""
    faults = Faults(rides, namespace)
    rides.start()
    create_table(rides.client(), TABLE)
    return faults


def leaders(rides, table):
    """Returns the leader of each partition of a table, once none has changed for three seconds."""

    def is_steady():
        before = find(rides, "leader_elected")
        time.sleep(3)
        return before == find(rides, "leader_elected")

    eventually("the leaders are steady", is_steady)
    elections = sorted(find(rides, "leader_elected", table=table), key=lambda line: line["term"])
    return {line["partition"]: line["node"] for line in elections}


def choose_victim(rides, table=TABLE):
    """Returns the node that leads the most partitions of a table, and the other nodes."""
    [(victim, _)] = Counter(leaders(rides, table).values()).most_common(1)
    return victim, [name for name in rides.names if name != victim]


def write(client, rng):
    client.put(TABLE, rng.choice(KEYS), 1)


def read(client, rng):
    client.get(TABLE, rng.choice(KEYS))


def write_or_read(client, rng):
    rng.choice((write, read))(client, rng)


def measure(rides, names, request, inject, **options):
    """Injects a fault during traffic. Returns the traffic and the time of the fault."""
    traffic = Traffic([rides.url(name) for name in names], request, **options)
    time.sleep(1)
    began = time.monotonic()
    inject()
    time.sleep(FAULT_SECONDS)
    traffic.close()
    return traffic, began


def assert_only_paused(traffic, log_result, seconds=PAUSE_SECONDS):
    log_result(traffic.report())
    assert not traffic.errors(), traffic.report()
    assert traffic.longest() < seconds


def assert_fast(traffic, since, log_result):
    log_result(f"p90 {traffic.p90(since) * 1000:.0f} ms; {traffic.report()}")
    assert not traffic.errors(), traffic.report()
    assert traffic.p90(since) < FAST_SECONDS


# Disks


def test_writes_become_fast_again_while_one_disk_is_slow(cluster, log_result):
    rides = cluster()
    faults = start(rides)
    victim, others = choose_victim(rides)
    traffic, began = measure(rides, others, write, lambda: faults.slow_syncs(victim, SLOW_SYNC_MILLISECONDS))
    assert faults.affected_calls(victim, SYNCS) > 0
    assert_fast(traffic, began + RECOVERY_SECONDS, log_result)
    assert f"{victim} has a slow disk: a sync takes" in rides.wait_for_condition("Degraded", "True", "NodesUnhealthy")
    assert probe(rides, victim, "/readyz")[0] == 200, "it can still forward requests"
    faults.heal()
    wait_for(rides, "node_recovered", node=victim, reason="slow_syncs")
    rides.wait_for_condition("Degraded", "False")


@pytest.mark.part("test")
def test_writes_only_pause_when_the_syncs_of_one_node_stall(cluster, log_result):
    rides = cluster()
    faults = start(rides)
    victim, others = choose_victim(rides)
    traffic, _ = measure(rides, others, write, lambda: faults.stall_syncs(victim))
    assert faults.affected_calls(victim, SYNCS) > 0
    assert_only_paused(traffic, log_result)
    assert victim in rides.wait_for_condition("Degraded", "True", "NodesUnhealthy")
    assert {node["name"]: node["state"] for node in rides.status()["nodes"]}[victim] == "Unhealthy"
    assert probe(rides, victim, "/readyz")[0] == 503
    assert 'ringkv_node_unhealthy{reason="slow_syncs"} 1' in scrape(rides, victim)
    assert find(rides, "node_unhealthy", node=victim, reason="slow_syncs")
    assert find(rides, "leader_transferred", previous_node=victim, reason="unhealthy")


def test_a_node_whose_disk_stays_slow_is_replaced(cluster, log_result):
    rides = cluster()
    rides.write("spec: {nodes: 3, drainSeconds: 0, repair: {after: 10s}}\n")
    faults = start(rides)
    victim, others = choose_victim(rides)
    traffic = Traffic([rides.url(name) for name in others], write)
    faults.slow_syncs(victim, SLOW_SYNC_MILLISECONDS)
    eventually("the node is replaced", lambda: [node["name"] for node in rides.status()["nodes"]] == [*others, "rides-4"], 180, every=1)
    traffic.close()
    assert_only_paused(traffic, log_result)
    rides.wait_for_condition("Degraded", "False")


def test_a_node_exits_after_its_disk_has_stalled_for_a_minute(cluster):
    rides = cluster()
    faults = start(rides)
    victim, others = choose_victim(rides)
    rides.kill_operator()
    faults.stall_syncs(victim)
    began = time.monotonic()
    rides.client(others[0]).put_item(TableName=TABLE, Item={"id": {"S": "a"}})
    eventually("the node exits", lambda: not rides.is_running(victim), 80, every=0.5)
    assert time.monotonic() - began > 55
    assert "unlike its peers" in (rides.node_dir(victim) / "log").read_text()


def fill_files(rides):
    """Writes items whose next read needs the disk."""
    # Each item fills a block of its own.
    backups.put_all(rides.client(), TABLE, [{"id": {"S": key}, "v": {"N": "1"}, "pad": {"S": "x" * 8000}} for key in KEYS])
    # An orderly stop moves the items to files, and the restart empties the caches.
    rides.stop()
    rides.start()


@pytest.mark.parametrize("send", [read, write_or_read])
def test_requests_only_pause_when_the_reads_of_one_node_stall(cluster, log_result, send):
    rides = cluster()
    rides.write("spec:\n  nodes: 3\n  drainSeconds: 0\n")
    faults = start(rides)
    fill_files(rides)
    victim, others = choose_victim(rides)
    traffic, _ = measure(rides, others, send, lambda: faults.stall_reads(victim))
    assert faults.affected_calls(victim, READS) > 0
    assert_only_paused(traffic, log_result)


def test_tables_can_be_managed_while_the_metadata_leader_is_stalled(cluster, log_result):
    rides = cluster()
    faults = start(rides)
    victim, others = choose_victim(rides, METADATA)
    numbers, created = itertools.count(), []

    def manage(client, _):
        name = f"table-{next(numbers)}"
        client.call("CreateTable", TableName=name, BillingMode="PAY_PER_REQUEST", **backups.ID_KEY)
        created.append(name)
        client.call("DescribeTable", TableName=name)
        assert name in client.call("ListTables")["TableNames"]

    traffic, _ = measure(rides, others, manage, lambda: faults.stall_syncs(victim), clients_each=1, think=0.9)
    assert faults.affected_calls(victim, SYNCS) > 0
    assert_only_paused(traffic, log_result)
    client = rides.client(others[0])
    eventually("the last table is active", lambda: client.describe_table(TableName=created[-1])["Table"]["TableStatus"] == "ACTIVE", 15)
    client.put_item(TableName=created[-1], Item={"id": {"S": "a"}})


def test_a_leaderless_table_does_not_wait_for_one_slow_disk(cluster, log_result):
    rides = cluster()
    faults = Faults(rides)
    rides.start()
    rides.client().create_table(**leaderless_definition(TABLE))
    backups.wait_for_table(rides.client(), TABLE)
    victim, *others = rides.names
    traffic, began = measure(rides, others, write, lambda: faults.slow_syncs(victim, SLOW_SYNC_MILLISECONDS))
    assert faults.affected_calls(victim, SYNCS) > 0
    assert_fast(traffic, began + RECOVERY_SECONDS, log_result)


def test_no_leader_moves_and_no_node_exits_when_all_disks_are_equally_slow(cluster, log_result):
    rides = cluster()
    faults = start(rides)
    leaders(rides, TABLE)
    elections, pids = find(rides, "leader_elected"), rides.pids()

    def slow_down():
        for name in rides.names:
            faults.slow_syncs(name, SLOW_SYNC_MILLISECONDS)

    traffic, _ = measure(rides, rides.names, write, slow_down)
    assert all(faults.affected_calls(name, SYNCS) > 0 for name in rides.names)
    assert_only_paused(traffic, log_result)
    assert [line for line in find(rides, "leader_elected") if line not in elections] == []
    assert rides.pids() == pids and all(map(rides.is_running, rides.names))


# Links and CPU


@pytest.mark.parametrize("fault", [pytest.param(Faults.cut, marks=pytest.mark.part("test")), Faults.cut_one_way, Faults.block_connections])
def test_no_request_fails_while_the_link_between_two_nodes_is_broken(cluster, namespace, log_result, fault):
    """Both nodes still reach the third, and clients use all three."""
    rides = cluster()
    faults = start(rides, namespace)
    leader, (other, _) = choose_victim(rides)
    traffic, _ = measure(rides, rides.names, write_or_read, lambda: fault(faults, other, leader))
    log_result(f"{namespace.dropped()} packets dropped; {traffic.report()}")
    assert namespace.dropped() > 0
    assert not traffic.errors(), traffic.report()
    assert " and ".join(sorted([leader, other])) in rides.wait_for_condition("Degraded", "True", "LinksBroken")
    assert "ringkv_broken_links 1" in scrape(rides, leader)
    faults.heal()
    wait_for(rides, "link_restored", node=other, logged_by=leader)


def test_a_restart_waits_before_it_stops_the_only_relay(cluster, namespace):
    rides = cluster()
    faults = start(rides, namespace)
    pid = rides.pid("rides-1")
    faults.cut("rides-2", "rides-3")
    rides.wait_for_condition("Degraded", "True", "LinksBroken")
    time.sleep(2)
    rides.run("restart")
    eventually("the restart waits", lambda: "the only relay between nodes 2 and 3" in str(rides.status()), 60, every=0.5)
    assert rides.pid("rides-1") == pid
    faults.heal()
    eventually("the relay restarts", lambda: not rides.is_running("rides-1") or rides.pid("rides-1") != pid, 90, every=0.5)


def test_an_isolated_node_is_not_ready(cluster, namespace):
    rides = cluster()
    faults = start(rides, namespace)
    victim, *others = rides.names
    for other in others:
        faults.cut(victim, other)
    eventually("the node is not ready", lambda: probe(rides, victim, "/readyz")[0] == 503, 15, every=0.2)
    assert [probe(rides, other, "/readyz")[0] for other in others] == [200, 200]
    faults.heal()
    eventually("the node is ready", lambda: probe(rides, victim, "/readyz")[0] == 200, 15, every=0.2)


def test_no_request_fails_while_one_node_loses_packets(cluster, namespace, log_result):
    rides = cluster()
    faults = start(rides, namespace)
    victim, others = choose_victim(rides)
    traffic, _ = measure(rides, others, write_or_read, lambda: faults.lose_packets(victim, 20))
    log_result(f"{namespace.dropped()} packets dropped; {traffic.report()}")
    assert namespace.dropped() > 0
    assert not traffic.errors(), traffic.report()


def test_requests_only_pause_while_one_node_is_starved_of_cpu(cluster, log_result):
    rides = cluster()
    faults = start(rides)
    victim, others = choose_victim(rides)
    traffic, began = measure(rides, others, write_or_read, lambda: faults.starve(victim))
    assert_fast(traffic, began + RECOVERY_SECONDS, log_result)
    assert traffic.longest() < PAUSE_SECONDS
    assert find(rides, "node_unhealthy", node=victim, reason="slow_reactor")


# Proxies, pipelines and regions


def test_requests_through_a_proxy_only_pause_when_the_syncs_of_one_node_stall(cluster, log_result):
    rides = cluster()
    faults = Faults(rides)
    proxies = cache.start(rides)
    create_table(rides.client(), TABLE)
    victim, _ = choose_victim(rides)
    traffic, _ = measure(rides, proxies, write_or_read, lambda: faults.stall_syncs(victim), clients_each=4)
    assert faults.affected_calls(victim, SYNCS) > 0
    assert_only_paused(traffic, log_result)


def test_requests_through_a_proxy_only_pause_when_the_reads_of_one_node_stall(cluster, log_result):
    """One reactor is stuck with the proxy's calls, while another thread responds to heartbeats."""
    rides = cluster(threads=4)
    faults = Faults(rides)
    proxies = cache.start(rides)
    create_table(rides.client(), TABLE)
    fill_files(rides)
    cache.wait_for_proxy(rides, 1)
    victim, _ = choose_victim(rides)
    traffic, _ = measure(rides, proxies, write_or_read, lambda: faults.stall_reads(victim), clients_each=4)
    assert faults.affected_calls(victim, READS) > 0
    assert_only_paused(traffic, log_result)


def test_reads_through_a_proxy_only_pause_when_a_node_freezes(cluster, log_result):
    rides = cluster()
    faults = Faults(rides)
    proxies = cache.start(rides)
    create_table(rides.client(), TABLE)
    victim, _ = choose_victim(rides)
    traffic, _ = measure(rides, proxies, read, lambda: faults.freeze(victim), clients_each=4)
    assert_only_paused(traffic, log_result)


@pytest.mark.parametrize("fault", ["freeze", "kill"])
def test_a_proxy_applies_each_write_once_when_it_loses_a_node(cluster, log_result, fault):
    rides = cluster()
    faults = Faults(rides)
    proxies = cache.start(rides)
    create_table(rides.client(), TABLE)
    victim, others = choose_victim(rides)
    acknowledged = []

    def add(client, rng):
        update = {"UpdateExpression": "ADD n :one", "ExpressionAttributeValues": {":one": {"N": "1"}}}
        client.call("UpdateItem", TableName=TABLE, Key={"id": {"S": rng.choice(KEYS)}}, **update)
        acknowledged.append(1)

    inject = {"freeze": faults.freeze, "kill": rides.kill_node}[fault]
    traffic, _ = measure(rides, proxies, add, lambda: inject(victim), clients_each=8)
    assert_only_paused(traffic, log_result, 2 * PAUSE_SECONDS)
    # The frozen node now sends the writes that it had received.
    faults.heal()
    time.sleep(2)
    items = rides.client(others[0]).scan(TableName=TABLE, ConsistentRead=True)["Items"]
    assert sum(int(item["n"]["N"]) for item in items) == len(acknowledged)


def test_a_pipeline_leaves_a_frozen_node(cluster, tmp_path, log_result):
    rides = cluster()
    faults = Faults(rides)
    rides.start()
    create_source(rides.client(), TABLE)
    hook, delivered = Webhook(), []

    def respond(records, *_):
        delivered.extend(records)
        return 200, {}

    hook.respond = respond
    worker = Pipeline(tmp_path, rides.urls(), source={"table": TABLE}, sink={"webhook": {"url": hook.url}}).start()
    worker.wait_for_state("Running")
    victim, other, _ = rides.names
    faults.freeze(victim)
    began = time.monotonic()
    rides.client(other).put_item(TableName=TABLE, Item={"id": {"S": "a"}})
    eventually("the record is delivered", lambda: delivered, 10, every=0.1)
    log_result(f"delivered after {time.monotonic() - began:.1f} s")


def writable_keys(url, tables, keys):
    """Returns the keys that can be written, for each table."""

    def is_writable(table, key):
        client = RawClient(url, 2)
        try:
            client.put(table, key, 1)
        except FAILURES:
            return False
        client.close()
        return True

    with ThreadPoolExecutor(len(tables) * len(keys)) as pool:
        results = {table: {key: pool.submit(is_writable, table, key) for key in keys} for table in tables}
    return {table: [key for key in keys if results[table][key].result()] for table in tables}


def test_a_table_without_a_quorum_does_not_affect_other_tables_behind_a_proxy(cluster, log_result):
    rides = cluster(nodes=6)
    faults = Faults(rides)
    [proxy] = cache.start(rides)
    tables, keys = [f"table-{n}" for n in range(10)], KEYS[:12]
    with ThreadPoolExecutor(len(tables)) as pool:
        client = rides.client()
        list(pool.map(lambda table: create_table(client, table), tables))
    # These nodes are in different zones, so some partitions have replicas on both.
    for name in rides.names[:2]:
        faults.freeze(name)
    time.sleep(6)
    writable = writable_keys(rides.url(rides.names[-1]), tables, keys)
    broken, *_, healthy = sorted(tables, key=lambda table: len(writable[table]))
    lost = [key for key in keys if key not in writable[broken]]
    assert lost and writable[healthy], writable

    def write_healthy(client, rng):
        client.put(healthy, rng.choice(writable[healthy]), 1)

    # A proxy has at most 768 requests in flight to each of the four remaining nodes.
    puts = [{"TableName": broken, "Item": {"id": {"S": lost[n % len(lost)]}}} for n in range(4000)]
    flood = Flood(rides.url(proxy), "PutItem", puts)
    traffic, _ = measure(rides, [proxy], write_healthy, flood.start, clients_each=4, think=0.2)
    assert flood.sent >= len(puts)
    assert_only_paused(traffic, log_result, seconds=1)


def test_a_proxy_looks_up_a_table_quickly_while_the_metadata_has_no_quorum(cluster):
    rides = cluster(nodes=3)
    faults = Faults(rides)
    [proxy] = cache.start(rides)
    *frozen, survivor = rides.names
    create_table(rides.client(survivor), TABLE)
    for name in frozen:
        faults.freeze(name)
    time.sleep(6)

    client, began = rides.client(proxy), time.monotonic()
    # Only the table's definition shows that this key is invalid, and no partition is needed.
    with pytest.raises(ClientError, match="does not match the schema"):
        client.get_item(TableName=TABLE, Key={"other": {"S": "1"}})
    assert time.monotonic() - began < 1
    # Only the metadata leader can say that a table does not exist.
    with pytest.raises(FAILURES, match="ServiceUnavailableException"):
        RawClient(rides.url(proxy)).get("missing", "1")


def test_clients_of_a_lost_region_work_at_another_endpoint(tmp_path, log_result):
    """The clients follow docs/operations/region-failure.md, and still sign for the lost region."""
    world = World(tmp_path, nodes=1)
    survivor, lost = world
    create_table(survivor.client(), TABLE)
    add_replica(TABLE, survivor, lost)
    lost.client().put_item(TableName=TABLE, Item={"id": {"S": "before"}})
    wait_until_identical(world, TABLE)
    lost.kill_all()
    world.cut(survivor, lost)
    survivor.wait_for_peer(lost.name, "Down")

    moved, began = survivor.client(region=lost.name), time.monotonic()
    moved.put_item(TableName=TABLE, Item={"id": {"S": "after"}})
    assert "Item" in moved.get_item(TableName=TABLE, Key={"id": {"S": "before"}})
    assert moved.list_tables()["TableNames"] == [TABLE]
    assert moved.describe_table(TableName=TABLE)["Table"]["TableStatus"] == "ACTIVE"
    moved.describe_time_to_live(TableName=TABLE)
    seconds = time.monotonic() - began
    log_result(f"five calls took {seconds:.2f} s")
    assert seconds < PAUSE_SECONDS
