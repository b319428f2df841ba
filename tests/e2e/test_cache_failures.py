"""Proxies while they or the nodes restart, crash or stall."""

import signal
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from harness import backups
from harness.cache import declare, metric, served, start, until_hit, wait_for_proxy
from harness.client import RawClient, create_table
from harness.load import FAILURES, Load
from harness.wait import eventually
from test_cache import item, key, reader, wait_for_value
from test_certificates import ROTATION_SECONDS, is_rotated, trusted_cas
from test_splits import failed_requests

pytestmark = pytest.mark.part("cache")

TABLE = "bookings"
#: The default of `maxStaleness`, in seconds.
STALENESS = 5


def loaded(rides, **spec):
    """Starts a cluster with a cache, and returns the proxies' names and a load through them."""
    names = start(rides, **spec)
    create_table(rides.client(), TABLE)
    load = Load([rides.url(name) for name in names], TABLE, workers=4, think=0.01).start()
    load.wait_for_acks(100)
    return names, load


def finish(load, log_result):
    load.wait_for_acks(100)
    load.stop()
    load.verify()
    log_result(load.report())


class Watcher:
    """Counts up in one item through the nodes, and checks the age of each hit at a proxy."""

    def __init__(self, rides, name):
        self.acked, self.hits, self.stale = [], 0, []
        self.stopping = threading.Event()
        self.threads = [threading.Thread(target=self._write, args=(rides.urls(),)), threading.Thread(target=self._read, args=(rides.client(name),))]

    def _write(self, urls):
        for value in range(1, 1_000_000):
            try:
                # The condition keeps a delayed write from lowering the value.
                condition = {"ConditionExpression": "attribute_not_exists(v) OR v < :v", "ExpressionAttributeValues": {":v": {"N": str(value)}}}
                RawClient(urls[value % len(urls)], 2).call("PutItem", TableName=TABLE, Item=item("watched", value), **condition)
                self.acked.append((time.monotonic(), value))
            except FAILURES:
                pass
            if self.stopping.wait(0.3):
                return

    def _read(self, client):
        while not self.stopping.wait(0.02):
            floor = max((value for at, value in self.acked if at < time.monotonic() - STALENESS), default=0)
            try:
                response = client.get_item(TableName=TABLE, Key=key("watched"))
            except client.exceptions.ClientError:
                continue
            value = int(response.get("Item", item("", 0))["v"]["N"])
            self.hits += served(response) == "hit"
            if served(response) == "hit" and value < floor:
                self.stale.append((value, floor))

    def wait_for_hits(self):
        hits, writes = self.hits, len(self.acked)
        eventually("hits and writes", lambda: self.hits > hits + 50 and len(self.acked) > writes + 25, 120)

    def __enter__(self):
        for thread in self.threads:
            thread.start()
        return self

    def __exit__(self, *_):
        self.stopping.set()
        for thread in self.threads:
            thread.join()
        assert not self.stale, f"hits returned (value, required value) {self.stale[:5]}"


def test_a_proxy_hides_a_rolling_restart_of_the_nodes(cluster, log_result):
    rides = cluster()
    (name,), load = loaded(rides)
    before, proxy = rides.pids(), rides.pid(name)
    with Watcher(rides, name) as watcher:
        status, _, err = rides.run("restart")
        assert status == 0, err
        eventually("new nodes", lambda: not set(before.values()) & set(rides.pids().values()) and rides.condition("Progressing")[0] == "False", 180, every=0.2)
        watcher.wait_for_hits()
    finish(load, log_result)
    assert not failed_requests(load) and rides.pid(name) == proxy, load.report()


def test_a_crash_of_the_leader_fails_no_read_and_repeats_no_write(cluster, log_result):
    rides = cluster()
    (name,), load = loaded(rides)
    with Watcher(rides, name) as watcher:
        for _ in range(3):
            rides.kill_node(rides.node_with_most_leaders())
            watcher.wait_for_hits()
            rides.wait_ready()
    # The counters of the load reveal a write that was applied twice.
    finish(load, log_result)
    assert not load.counts["failed reads"], load.report()


@pytest.mark.parametrize("policy", ["WriteThrough", "WriteAround", "WriteBack"])
def test_killing_a_proxy_loses_no_acknowledged_write(cluster, log_result, policy):
    rides = cluster(nodes=1)
    names, load = loaded(rides, replicas=2, tables=[{"name": TABLE, "writePolicy": policy}])
    for number, name in enumerate(names, 1):
        wait_for_proxy(rides, number, other_than=rides.kill_node(name))
        load.wait_for_acks(100)
    finish(load, log_result)


def test_a_proxy_without_confirmations_stops_serving_hits(cluster):
    rides = cluster(nodes=1)
    (name,) = start(rides, maxStaleness="1s")
    create_table(rides.client(), TABLE)
    read = reader(rides.client(name), TABLE, "a")
    wait_for_value(read, None)

    rides.send_signal(name, signal.SIGSTOP)
    rides.client().put_item(TableName=TABLE, Item=item("a", 1))
    written = time.monotonic()
    eventually("the bound to pass", lambda: time.monotonic() > written + 1)
    rides.send_signal(name, signal.SIGCONT)
    assert read()["Item"] == item("a", 1)

    until_hit(read)
    rides.send_signal(rides.names[0], signal.SIGSTOP)
    eventually("the staleness", lambda: metric(rides, name, "ringkv_cache_staleness_seconds") > 1)
    with pytest.raises(FAILURES):
        RawClient(rides.url(name), 2).call("GetItem", TableName=TABLE, Key=key("a"))
    rides.send_signal(rides.names[0], signal.SIGCONT)
    wait_for_value(reader(rides.client(name, retries=5), TABLE, "a"), 1, 30)


def test_a_new_proxy_is_ready_only_with_the_hot_keys_of_its_sibling(cluster):
    rides = cluster(nodes=1)
    (first,) = start(rides)
    create_table(rides.client(), TABLE)
    backups.put_all(rides.client(), TABLE, [item(str(number), number) for number in range(100)])
    for number in range(50):
        wait_for_value(reader(rides.client(first), TABLE, str(number)), number)
    pid = rides.pid(first)
    declare(rides, replicas=2)
    second = rides.client(wait_for_proxy(rides, 2))
    assert [served(reader(second, TABLE, str(number))()) for number in range(100)] == ["hit"] * 50 + ["miss"] * 50
    assert rides.pid(first) == pid


def test_a_stopping_proxy_commits_what_it_has_acknowledged(cluster):
    rides = cluster(nodes=1)
    tables = [{"name": TABLE, "writePolicy": "WriteBack", "writeBack": {"delay": "5s", "acknowledge": "Immediately"}}]
    (name,) = start(rides, tables=tables)
    create_table(rides.client(name), TABLE)
    rides.client(name).put_item(TableName=TABLE, Item=item("a", 1))
    declare(rides, replicas=0)
    eventually("the proxy to stop", lambda: not rides.is_running(name))
    assert RawClient(rides.urls()[0]).get(TABLE, "a") == 1


def test_proxies_wait_for_a_paused_cluster_and_stop_with_a_hibernated_one(cluster):
    rides = cluster(nodes=1)
    (name,) = start(rides)
    create_table(rides.client(name), TABLE)
    declare(rides, {"paused": True}, itemTtl="1m")
    rides.wait_for_condition("Paused", "True")
    wait_for_proxy(rides, other_than=rides.kill_node(name))
    assert rides.config(name)["itemTtlMs"] == 300_000
    declare(rides, {"hibernate": True})
    rides.wait_for_condition("Hibernated", "True", "Hibernated")
    eventually("the proxy to stop", lambda: not rides.proxies())
    declare(rides)
    rides.wait_ready()
    wait_for_value(reader(rides.client(wait_for_proxy(rides), retries=5), TABLE, "a"), None, 30)


def test_proxies_follow_a_rotation_of_the_ca_without_a_restart(cluster, log_result):
    rides = cluster()
    (name,), load = loaded(rides)
    before, pid = trusted_cas(rides), rides.pid(name)
    declare(rides, {"tls": {"rotatedAt": "now"}})
    eventually("the rotation", lambda: is_rotated(rides, before), ROTATION_SECONDS, every=0.3)
    # A new connection must be accepted as well.
    rides.kill_node(rides.names[0])
    finish(load, log_result)
    eventually("all nodes", lambda: metric(rides, name, "ringkv_cache_reachable_nodes") == 3)
    assert rides.pid(name) == pid


def test_thousands_of_short_connections_share_a_few(cluster):
    rides = cluster(nodes=1)
    (name,) = start(rides, tables=[])
    create_table(rides.client(name), TABLE)
    port = int(rides.config(rides.names[0])["listen"]["peer"].rpartition(":")[2])

    def connections():
        """Returns the local addresses of all connections to the node, including closed ones."""
        rows = [line.split() for line in Path("/proc/net/tcp").read_text().splitlines()[1:]]
        return {row[1] for row in rows if row[2].endswith(f":{port:04X}")}

    def put(number):
        client = RawClient(rides.url(name))
        client.put(TABLE, str(number), number)
        client.close()

    before = connections()
    with ThreadPoolExecutor(32) as pool:
        list(pool.map(put, range(3000)))
    assert before and len(connections() - before) <= 8
    assert rides.client().scan(TableName=TABLE, Select="COUNT", ConsistentRead=True)["Count"] == 3000
