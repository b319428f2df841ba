"""A thousand KvClusters whose pods find no worker: the operator makes what they ask for, says so, and then takes next to nothing."""

import os
import re
import threading
import time
from collections import Counter
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace

import pytest
from harness.process import Process
from harness.wait import eventually
from kube.control_plane import OPERATOR, ControlPlane
from kube.kind import BIN
from test_idle import CPU_SHARE_MAX

pytestmark = pytest.mark.part("thousand-clusters")

CLUSTERS = 1000
MEMORY_MIB_MAX = 256
#: For so long nothing is written before the operator counts as calm.
CALM_SECONDS = 15
WATCHED_SECONDS = 60
NAMESPACE = "default"


@pytest.fixture
def server(tmp_path):
    with closing(ControlPlane(tmp_path)) as server:
        server.start()
        server.install_definitions()
        yield server


def operator_of(server, name):
    command = (BIN / "kv-operator", "run", "--listen", "127.0.0.1:0")
    return closing(Process(command, server.folder / f"{name}.log", env={"KUBECONFIG": str(server.kubeconfig_of(OPERATOR))}))


def manifest(number):
    return {"apiVersion": "ringkv.dev/v1alpha1", "kind": "KvCluster", "metadata": {"name": f"c{number:04}"}, "spec": {"nodes": 3}}


def told(server):
    """How many KvClusters have a status that says why no node runs."""
    conditions = (one for cluster in server.get("kvclusters", NAMESPACE) for one in cluster.get("status", {}).get("conditions", []))
    return sum((one["type"], one["reason"]) == ("Degraded", "CannotStart") for one in conditions)


def but_leases(writes):
    return Counter((verb, resource) for verb, resource in writes if resource != "leases")


def cpu_seconds(process):
    ticks = Path(f"/proc/{process.pid}/stat").read_text().rpartition(") ")[2].split()[11:13]
    return sum(map(int, ticks)) / os.sysconf("SC_CLK_TCK")


def memory_mib(process, name):
    return int(re.search(rf"{name}:\s+(\d+)", Path(f"/proc/{process.pid}/status").read_text())[1]) // 1024


def watch(server, operator, seconds):
    """What it writes and takes for so long."""
    before, used = len(server.writes_of_operator()), cpu_seconds(operator)
    threading.Event().wait(seconds)
    writes = server.writes_of_operator()[before:]
    assert ("update", "leases") in writes, f"it has not even renewed its lease: {operator.logs()}"
    return SimpleNamespace(written=but_leases(writes), cpu_share=(cpu_seconds(operator) - used) / seconds)


def test_a_thousand_clusters_that_can_not_start_cost_next_to_nothing(server, say):
    with operator_of(server, "first") as operator:
        begun = time.monotonic()
        server.apply(*map(manifest, range(CLUSTERS)), namespace=NAMESPACE, seconds=900)
        eventually("every KvCluster to tell that its pods have no worker", lambda: told(server) == CLUSTERS, 1800, every=10)
        say(f"all told after {time.monotonic() - begun:.0f} s and {cpu_seconds(operator):.0f} s of the operator's CPU")
        assert len(server.get("statefulsets", NAMESPACE)) == 3 * CLUSTERS
        eventually("nothing more to write", lambda: not watch(server, operator, CALM_SECONDS).written, 900)
        calm = watch(server, operator, WATCHED_SECONDS)
        most = memory_mib(operator, "VmHWM")
        say(f"in calm {calm.cpu_share:.2%} of a core and {memory_mib(operator, 'VmRSS')} MiB; never more than {most} MiB")
        assert not calm.written and calm.cpu_share < CPU_SHARE_MAX and most < MEMORY_MIB_MAX
        assert operator.terminate() == 0

    # One that starts gets all of it at once, and finds nothing to change.
    before = len(server.writes_of_operator())
    with operator_of(server, "second") as operator:
        operator.hears("leading")
        eventually("it to have looked at all", lambda: watch(server, operator, CALM_SECONDS).cpu_share < CPU_SHARE_MAX, 600)
        most = memory_mib(operator, "VmHWM")
        say(f"the next operator: calm after {cpu_seconds(operator):.0f} s of CPU, never more than {most} MiB")
        assert not but_leases(server.writes_of_operator()[before:])
        assert most < MEMORY_MIB_MAX
