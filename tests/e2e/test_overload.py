"""A node that gets more work than it can do throttles its clients, and stays within its memory."""

import contextlib
import re
import resource
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from harness import shim
from harness.cgroup import start_with_memory_limit
from harness.client import RawClient, create_table
from harness.faults import COMPACTIONS, Faults
from harness.metrics import scrape
from harness.traffic import Traffic
from harness.wait import eventually
from test_large_items import LARGE, MIB, key, long_numbers, repeat, returned_items
from test_log_events import find, read_lines, wait_for

TABLE = "rides"
MEMORY_MIB, PEAK_MIB_MAX = 512, 460
#: Several election timeouts.
OVERLOAD_SECONDS = 8


def peak_mib(rides, name):
    status = Path(f"/proc/{rides.pid(name)}/status").read_text()
    return int(re.search(r"VmHWM:\s+(\d+)", status)[1]) // 1024


def gauges(rides, metric):
    """Returns the value of a gauge on each node, in ascending order."""
    return sorted(float(re.search(rf"^{metric} (\S+)", scrape(rides, name), re.M)[1]) for name in rides.names)


def timeout_elections(rides):
    """Returns the elections that no transfer or split has asked for."""
    return [line for line in find(rides, "leader_elected") if line["reason"] in ("leader_unreachable", "reelected")]


@pytest.mark.part("faults")
def test_stalled_compactions_throttle_writes_and_cause_no_election(cluster, root, log_result):
    rides = cluster()
    faults = Faults(rides)
    with contextlib.ExitStack() as cleanup:
        start_with_memory_limit(rides, MEMORY_MIB * MIB, cleanup)
        create_table(rides.client(), TABLE)
        elections = timeout_elections(rides)
        for name in rides.names:
            faults.stall_compactions(name)

        def put(client, rng):
            client.call("PutItem", TableName=TABLE, Item={**key(rng.randrange(1000)), "v": LARGE})

        writes = Traffic(rides.urls(), put, think=0.01)
        reads = Traffic(rides.urls(), lambda client, _: client.get(TABLE, "absent"), clients_each=1)
        # Two of the three nodes are a majority.
        eventually("all writes are throttled", lambda: gauges(rides, "ringkv_engine_pressure_ratio")[1] >= 1, 300, every=0.5)
        time.sleep(OVERLOAD_SECONDS)
        writes.close()
        reads.close()

        depths, peaks = gauges(rides, "ringkv_engine_level0_depth"), [peak_mib(rides, name) for name in rides.names]
        log_result(f"{writes.report()}; depths of level 0 {depths}; peak memory {peaks} MiB")
        assert all(faults.affected_calls(name, COMPACTIONS) > 0 for name in rides.names)
        assert writes.errors()
        assert not [error for error in writes.errors() if "ThrottlingException" not in error]
        assert not reads.errors(), reads.report()
        assert max(depths) <= 37 and max(peaks) < PEAK_MIB_MAX
        wait_for(rides, "throttling_started", reason="engine_backlog")

        faults.heal()
        eventually("the backlog has ended", lambda: not any(gauges(rides, "ringkv_engine_pressure_ratio")), 120, every=0.5)
        wait_for(rides, "throttling_ended", reason="engine_backlog")
        client = RawClient(rides.urls()[0])
        for n in range(200):
            client.put(TABLE, f"key-{n}", n)
        assert timeout_elections(rides) == elections


@pytest.mark.part("processes")
@pytest.mark.parametrize("load", [returned_items, long_numbers], ids=lambda load: load.__name__)
def test_a_small_node_on_a_host_with_64_cores_stays_within_its_memory(load, cluster, tmp_path, root, log_result):
    _, files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files, files))
    rides = cluster(nodes=1, node_binary=shim.node_with_64_cores(tmp_path))
    [name] = rides.names
    with contextlib.ExitStack() as cleanup:
        start_with_memory_limit(rides, MEMORY_MIB * MIB, cleanup)
        pid, stop = rides.pid(name), threading.Event()
        connections, requests = load(RawClient(rides.url(name)))
        with ThreadPoolExecutor(connections) as pool:
            try:
                for first in range(connections):
                    pool.submit(repeat, rides.url(name), requests, first, stop)
                time.sleep(OVERLOAD_SECONDS)
            finally:
                stop.set()
        assert rides.pid(name) == pid, "the node has restarted"
        log_result(f"peak memory {peak_mib(rides, name)} MiB")
        assert peak_mib(rides, name) < PEAK_MIB_MAX
        assert [line for line in read_lines(rides) if (line.get("available"), line.get("cores")) == (64, 2)]
