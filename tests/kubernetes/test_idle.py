"""In steady state, the operator writes only its lease and uses almost no CPU."""

import re
import subprocess
import threading
import urllib.request

import pytest
from harness.wait import eventually

pytestmark = [pytest.mark.kind, pytest.mark.part("kubernetes-operator")]

IDLE_SECONDS = 45
CPU_SHARE_MAX = 0.02


def counters(operator):
    """Returns the leader's pod and its counters: status writes, and API requests by verb."""
    leader = operator.leader()
    pod = next(pod for pod in operator.pods() if pod["metadata"]["name"] == leader)
    with urllib.request.urlopen(f"http://{pod['status']['podIP']}:9090/metrics", timeout=5) as response:
        text = response.read().decode()
    found = {"status": int(re.search(r"status_writes_total (\d+)", text).group(1))}
    for verb, number in re.findall(r'api_calls_total\{verb="(\w+)"[^}]*\} (\d+)', text):
        found[verb] = found.get(verb, 0) + int(number)
    return pod, found


def usage(pod):
    """Returns (CPU seconds, resident memory in KiB) of the operator's process."""
    command = ["docker", "exec", pod["spec"]["nodeName"], "ps", "-o", "cputimes=,rss=", "-C", "kv-operator"]
    fields = subprocess.run(command, check=True, capture_output=True, text=True).stdout.split()
    return int(fields[0]), int(fields[1])


@pytest.mark.serial
def test_idle_cluster_causes_no_writes(operator, cluster, log_result):
    rides = cluster().apply()
    rides.wait_ready()
    rides.settle(3)
    timer = threading.Event()

    def is_idle():
        before = counters(operator)[1]
        timer.wait(12)
        return counters(operator)[1]["status"] == before["status"]

    eventually("status writes to stop", is_idle, 120)
    pod, before = counters(operator)
    cpu, _ = usage(pod)
    version = rides.get()["metadata"]["resourceVersion"]
    timer.wait(IDLE_SECONDS)
    pod, after = counters(operator)
    used, rss = usage(pod)
    written = {verb: after[verb] - before.get(verb, 0) for verb in after if verb != "get" and after[verb] != before.get(verb, 0)}
    log_result(f"{after.get('get', 0) - before.get('get', 0)} reads in {IDLE_SECONDS} s; {rss // 1024} MiB, {(used - cpu) / IDLE_SECONDS:.3f} of a core")
    assert not written, written
    assert rides.get()["metadata"]["resourceVersion"] == version
    assert (used - cpu) / IDLE_SECONDS <= CPU_SHARE_MAX + 1 / IDLE_SECONDS
