"""Acceptance test 14: a node upgrade can be rolled back only during its soak time."""

import re
import threading
import time
import urllib.request
from concurrent.futures import ThreadPoolExecutor

import pytest
from harness.client import create_table
from harness.wait import eventually
from kube.operator import next_image
from test_restart import is_ready
from test_scale import finish, loaded

pytestmark = [pytest.mark.kind, pytest.mark.part("kubernetes-operations")]

ROLL_SECONDS = 240


def roll(rides, **spec):
    """Applies `spec` and waits until all pods have been replaced, one at a time."""
    before = rides.uids()
    rides.apply(**spec)

    def rolled():
        pods = rides.pods()
        unavailable = 3 - sum(is_ready(pod) and "deletionTimestamp" not in pod["metadata"] for pod in pods.values())
        assert unavailable <= 1, "two pods are unavailable at once"
        all_replaced = len(pods) == 3 and all(pod["metadata"]["uid"] != before[name] for name, pod in pods.items())
        return all_replaced and unavailable == 0 and rides.condition("Progressing")[1] in ("Upgrading", "UpToDate")

    eventually("three new pods", rolled, ROLL_SECONDS, every=0.2)


def upgrade_and_kill_the_operator(operator, rides, image):
    """Rolls to another image, and kills the leading operator once the first pod is replaced."""
    old_pods = set(rides.uids().values())
    rolled = threading.Event()

    def old_pods_left():
        return len(old_pods & set(rides.uids().values()))

    def kill_leader():
        eventually("the first new pod", lambda: rolled.is_set() or old_pods_left() < 3, ROLL_SECONDS, every=0.2)
        leader = operator.leader()
        assert operator.kill(leader), f"{leader} could not be killed"
        assert old_pods_left() > 0, "the upgrade had ended before the operator was killed"

    with ThreadPoolExecutor(1) as pool:
        killed = pool.submit(kill_leader)
        try:
            roll(rides, image=image, upgrade={"soak": "2s"})
        finally:
            rolled.set()
        killed.result()
    rides.settle(3)
    operator.wait_up()


def next_version_counts(rides):
    """Returns how many [commands, records, reports] of the next version the nodes have read."""
    found = [0, 0, 0]
    for pod in rides.pods().values():
        with urllib.request.urlopen(f"http://{pod['status']['podIP']}:9090/metrics", timeout=5) as response:
            text = response.read().decode()
        for n, kind in enumerate(("commands", "records", "reports")):
            found[n] += int(re.search(rf"next_{kind}_total (\d+)", text).group(1))
    return found


@pytest.mark.serial
def test_an_upgrade_finishes_although_the_operator_is_killed(operator, cluster, log_result):
    rides = cluster(repair={"after": "1h"})
    load = loaded(rides)
    upgrade_and_kill_the_operator(operator, rides, next_image())
    eventually("version 2", lambda: rides.status().get("clusterVersion") == 2, 60, every=0.5)
    finish(load, log_result)


def test_rollback_works_only_during_soak(operator, cluster, log_result):
    rides = cluster(upgrade={"soak": "1h"}, repair={"after": "1h"})
    load = loaded(rides)

    begin = time.monotonic()
    roll(rides, image=next_image())
    log_result(f"rolled to the next version in {time.monotonic() - begin:.0f} s")
    eventually("the soak", lambda: rides.condition("Progressing")[1] == "Upgrading", 60, every=0.5)
    status = rides.status()
    assert (status["clusterVersion"], status["upgrade"]["version"]) == (1, 2), status
    create_table(rides.client(), "while-it-soaks")
    load.run_for(5)
    assert next_version_counts(rides) == [0, 0, 0]

    roll(rides, image=None)
    rides.settle(3)
    assert rides.status()["clusterVersion"] == 1
    load.wait_for_acks(100)

    roll(rides, image=next_image(), upgrade={"soak": "2s"})
    eventually("version 2", lambda: rides.status().get("clusterVersion") == 2, 60, every=0.5)
    create_table(rides.client(), "once-raised")
    counts = eventually("a new command, record and report", lambda: all(found := next_version_counts(rides)) and found, 30, every=0.5)
    log_result(f"read after the version was raised: {counts[0]} commands, {counts[1]} records, {counts[2]} reports of the next version")
    rides.settle(3)

    # A rollback now breaks one pod, which reports the reason. The other pods keep serving.
    before = rides.uids()
    rides.apply(image=None)

    def rejection_message():
        degraded = rides.condition("Degraded")
        return degraded[1] == "NodesDown" and "status 76" in degraded[2] and degraded[2]

    message = eventually("a node that rejects the volume", rejection_message, 120, every=0.5)
    assert "raised to version 2" in message, message
    load.run_for(10)
    untouched = [name for name, pod in rides.pods().items() if is_ready(pod) and pod["metadata"]["uid"] == before[name]]
    assert len(untouched) == 2, f"only {untouched} are left"
    begin = time.monotonic()
    rides.apply(image=next_image())
    eventually("all pods to be ready", lambda: sum(map(is_ready, rides.pods().values())) == 3, 120, every=0.5)
    log_result(f"recovered in {time.monotonic() - begin:.0f} s")
    rides.settle(3)
    finish(load, log_result)
