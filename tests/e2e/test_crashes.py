"""Three nodes under a checked load, while processes are killed, paused or partitioned.

No acknowledged write may be lost, no read may be stale, and a majority must keep serving.
"""

import contextlib
import os
import random
import signal
import threading
import time

import pytest

from harness import backups
from harness.binaries import binary
from harness.cgroup import start_with_memory_limit
from harness.client import RawClient, create_table
from harness.load import FAILURES, Load
from harness.netns import Namespace
from harness.shim import node_with_source_address
from harness.wait import eventually

pytestmark = pytest.mark.part("processes")

TABLE = "rides"
KILL_SECONDS = float(os.environ.get("E2E_KILL_SECONDS", "120"))
#: A worker's pause between requests, in seconds. It leaves CPU for tests that run in parallel.
THINK = 0.01


@pytest.mark.parametrize("seconds", [pytest.param(20, marks=pytest.mark.part("test")), KILL_SECONDS])
def test_kill_9_of_random_nodes(cluster, seed, log_result, seconds):
    rides = cluster()
    rides.start()
    create_table(rides.client(), TABLE)
    load = Load(rides.urls(), TABLE, think=THINK, seed=seed).start()
    load.wait_for_acks(100)
    rng, kills = random.Random(seed), 0
    until = time.monotonic() + seconds
    while time.monotonic() < until:
        for name in rng.sample(rides.names, rng.choice((1, 1, 1, 2))):
            kills += rides.kill_node(name) is not None
        load.run_for(rng.uniform(0.1, 3))
        if rng.random() < 0.5:
            # The restart backoff grows, so without this wait most nodes would usually be down.
            eventually("two nodes run", lambda: sum(map(rides.is_running, rides.names)) >= 2, 90)
            load.wait_for_acks(10, 90)
    rides.wait_ready(120)
    load.wait_for_acks(100, 90)
    load.stop()
    load.verify()
    log_result(f"seed {seed}, {kills} kills: {load.report()}")
    assert kills >= seconds / 15, "too few nodes were killed"


def test_kill_9_of_all_nodes_at_once(cluster, seed, log_result):
    rides = cluster()
    rides.start()
    create_table(rides.client(), TABLE)
    load = Load(rides.urls(), TABLE, seed=seed).start()
    gaps = []
    for _ in range(4):
        load.wait_for_acks(200)
        for name in rides.names:
            rides.send_signal(name, signal.SIGKILL)
        gaps.append(load.wait_for_acks(1, 90))
    rides.wait_ready(90)
    load.wait_for_acks(100)
    load.stop()
    load.verify()
    log_result(f"seed {seed}: all killed {len(gaps)} times, next write after {', '.join(f'{gap:.1f}' for gap in gaps)} s; {load.report()}")


@pytest.fixture
def small_nodes(cluster, root):
    """A running cluster whose nodes reopen their logs after at most 4,096 removed replicas."""
    rides = cluster(node_binary=binary("kv-node"))
    with contextlib.ExitStack() as cleanup:
        start_with_memory_limit(rides, 1 << 30, cleanup)
        yield rides


def test_writes_survive_the_reopening_of_the_log(small_nodes, seed, log_result):
    rides = small_nodes
    client = rides.client(retries=5)
    create_table(client, TABLE)
    load = Load(rides.urls(), TABLE, workers=3, think=THINK, seed=seed).start()
    index = {"KeySchema": backups.ID_KEY["KeySchema"], "Projection": {"ProjectionType": "KEYS_ONLY"}}
    indexes = [{"IndexName": f"index-{n}", **index} for n in range(20)]

    def have_all_reopened():
        return all("reopened the log" in (rides.node_dir(name) / "log").read_text() for name in rides.names)

    for n in range(220):
        client.create_table(TableName=f"table-{n}", BillingMode="PAY_PER_REQUEST", GlobalSecondaryIndexes=indexes, **backups.ID_KEY)
        backups.wait_for_table(client, f"table-{n}")
        client.delete_table(TableName=f"table-{n}")
        if have_all_reopened():
            break
    eventually("all nodes have reopened their logs", have_all_reopened, 60)
    load.wait_for_acks(100)
    log_result(f"seed {seed}, {n + 1} deleted tables: {load.report()}")
    for name in rides.names:
        rides.send_signal(name, signal.SIGKILL)
    load.wait_for_acks(100, 90)
    load.stop()
    load.verify()


def test_nodes_recover_with_another_number_of_reactors(cluster, seed, log_result):
    """A change of the CPU limit assigns the replicas, and their logs, to other reactors."""
    rides = cluster(threads=3)
    rides.start()
    create_table(rides.client(), TABLE)
    load = Load(rides.urls(), TABLE, think=THINK, seed=seed).start()
    for threads in (1, 4, 2):
        load.wait_for_acks(200, 90)
        rides.kill_all()
        rides.set_threads(threads)
        rides.start()
    load.wait_for_acks(200, 90)
    load.stop()
    load.verify()
    log_result(f"seed {seed}: {load.report()}")


def test_leader_paused_for_ten_seconds(cluster, seed, log_result):
    """The node resumes believing that it is the leader, and must not serve stale reads."""
    rides = cluster()
    rides.start()
    create_table(rides.client(), TABLE)
    load = Load(rides.urls(), TABLE, seed=seed).start()
    load.wait_for_acks(200)
    leader = rides.node_with_most_leaders()
    rides.send_signal(leader, signal.SIGSTOP)
    try:
        load.run_for(5)
        others = load.wait_for_acks(100, 60)
        load.run_for(max(0, 5 - others))
    finally:
        rides.send_signal(leader, signal.SIGCONT)
    # The resumed node's own clients are the ones that it could serve under an expired lease.
    load.wait_for_acks(300)
    rides.wait_ready(60)
    load.stop()
    load.verify()
    log_result(f"seed {seed}: {load.report()}")


def test_network_partition_between_nodes(cluster, seed, log_result, root, tmp_path):
    """Both nodes still reach the third. Clients send requests for all partitions to every node."""
    namespace = Namespace()
    rides = cluster(prefix=namespace.prefix, node_binary=node_with_source_address(tmp_path))
    rides.start()
    run_in_namespace(namespace, lambda: create_table(rides.client(), TABLE))
    load = Load(rides.urls(), TABLE, enter=namespace.enter, seed=seed).start()
    load.wait_for_acks(200)
    leader = rides.node_with_most_leaders()
    other = next(name for name in rides.names if name != leader)
    namespace.cut(rides, (leader, other))
    load.run_for(10)
    assert namespace.dropped() > 0, "no packets were dropped"
    load.wait_for_acks(200)
    namespace.heal()
    # Isolate one node. The majority keeps serving, and the isolated node returns correct results or
    # errors.
    namespace.cut(rides, *((leader, name) for name in rides.names if name != leader))
    load.run_for(5)
    load.wait_for_acks(100)
    namespace.heal()
    rides.wait_ready(60)
    load.wait_for_acks(200)
    load.stop()
    run_in_namespace(namespace, load.verify)
    log_result(f"seed {seed}: {load.report()}")


def run_in_namespace(namespace, action):
    """Calls `action` in a network namespace, on a new thread so that the caller stays outside."""
    responses = []

    def run():
        try:
            namespace.enter()
            responses.append((action(), None))
        except BaseException as error:  # noqa: BLE001 - re-raised below
            responses.append((None, error))

    thread = threading.Thread(target=run)
    thread.start()
    thread.join()
    response, error = responses[0]
    if error:
        raise error
    return response


def test_leader_failover_does_not_interrupt_other_partitions(cluster, seed, log_result):
    """The bounds are generous because test machines are busy."""
    rides = cluster()
    rides.start()
    create_table(rides.client(), TABLE)
    victim = rides.node_with_most_leaders()
    led = {node["name"]: node["leaders"] for node in rides.status()["nodes"]}
    survivors = [rides.url(name) for name in rides.names if name != victim]
    keys = [f"probe-{n}" for n in range(24)]
    writes, reads = Prober(survivors, keys, write), Prober(survivors, keys, read)
    for prober in (writes, reads):
        prober.wait_for_every_key(time.monotonic())
    killed = time.monotonic()
    rides.kill_node(victim)
    seconds = writes.wait_for_every_key(killed)
    reads.wait_for_every_key(killed)
    for prober in (writes, reads):
        prober.stop()
    uninterrupted = sum(gap < 1 for gap in reads.longest.values())
    share = 1 - led[victim] / sum(led.values())
    log_result(
        f"{victim} led {led[victim]} of {sum(led.values())} groups; first write to every key {seconds:.2f} s after its end; "
        f"{uninterrupted} of {len(keys)} keys were read without a gap of 1 s, longest gap {max(reads.longest.values()):.2f} s"
    )
    assert seconds < 20
    assert uninterrupted >= 0.4 * share * len(keys), "reads of partitions with other leaders continued"


def write(client, key):
    client.put(TABLE, key, 1)


def read(client, key):
    client.get(TABLE, key)


class Prober:
    """Repeats `action` with one thread per key. `longest` has each key's longest outage."""

    def __init__(self, urls, keys, action):
        self.action, self.stopping = action, threading.Event()
        self.longest, self.begun = dict.fromkeys(keys, 0.0), dict.fromkeys(keys)
        self.threads = [threading.Thread(target=self._probe, args=(urls[n % len(urls)], key), daemon=True) for n, key in enumerate(keys)]
        for thread in self.threads:
            thread.start()

    def _probe(self, url, key):
        client, last = RawClient(url, 1), time.monotonic()
        while not self.stopping.is_set():
            begin = time.monotonic()
            try:
                self.action(client, key)
            except FAILURES:
                client.close()
            else:
                now = time.monotonic()
                self.longest[key] = max(self.longest[key], now - last)
                last, self.begun[key] = now, begin
            self.stopping.wait(0.1)
        client.close()

    def wait_for_every_key(self, since, seconds=60):
        """Returns the seconds until every key has a success that began after `since`."""
        eventually(f"{self.action.__name__} of every key", lambda: all(begun and begun >= since for begun in self.begun.values()), seconds, every=0.01)
        return time.monotonic() - since

    def stop(self):
        self.stopping.set()
        for thread in self.threads:
            thread.join(5)
