"""Acceptance tests 3, 4 and 9: rolling restarts, operator upgrades, and the loss of all pods."""

import time

import pytest
from harness.client import create_table
from harness.load import Load
from harness.wait import eventually
from test_scale import TABLE, finish, loaded

pytestmark = [pytest.mark.kind, pytest.mark.part("kubernetes-operations")]


def is_ready(pod):
    return any(c["type"] == "Ready" and c["status"] == "True" for c in pod["status"].get("conditions", []))


def roll(rides, cpu, seconds=240):
    """Changes the CPU request, checks that pods restart one at a time, and returns the seconds."""
    before, begin = rides.uids(), time.monotonic()
    rides.apply(resources={"requests": {"cpu": cpu, "memory": "64Mi"}})
    unavailable = 0

    def rolled():
        nonlocal unavailable
        pods = rides.pods()
        unavailable = max(unavailable, 3 - sum(is_ready(pod) and "deletionTimestamp" not in pod["metadata"] for pod in pods.values()))
        assert unavailable <= 1, "two pods are unavailable at once"
        assert rides.condition("Ready")[0] != "False", rides.condition_summary()
        return len(pods) == 3 and all(pods[name]["metadata"]["uid"] != uid for name, uid in before.items() if name in pods)

    eventually("three new pods", rolled, seconds, every=0.2)
    rides.settle(3, seconds)
    requested = {pod["spec"]["containers"][0]["resources"]["requests"]["cpu"] for pod in rides.pods().values()}
    assert requested == {cpu}
    return time.monotonic() - begin


def test_resource_change_rolls_one_pod_at_a_time(operator, cluster, log_result):
    rides = cluster(resources={"requests": {"cpu": "20m", "memory": "64Mi"}})
    load = loaded(rides)
    log_result(f"rolled in {roll(rides, '25m'):.0f} s")
    finish(load, log_result)


@pytest.mark.serial
@pytest.mark.part("kubernetes-operator")
def test_rolling_restart_survives_operator_crashes(kind, operator, cluster, log_result):
    rides = cluster(resources={"requests": {"cpu": "20m", "memory": "64Mi"}})
    load = loaded(rides)
    with operator.killed_repeatedly() as killed:
        eventually("an operator to be killed", lambda: killed)
        # Leave the budget as an operator would that crashed while a node was catching up. The next
        # operator has only a few seconds to relax it and evict a pod.
        kind.kubectl("patch", "pdb", rides.name, "-n", rides.namespace, "--type=merge", "-p", '{"spec": {"minAvailable": 3}}')
        log_result(f"rolled in {roll(rides, '25m', 300):.0f} s")
    log_result(f"{len(killed)} leading operators killed")
    finish(load, log_result)
    operator.wait_up()


@pytest.mark.serial
@pytest.mark.part("kubernetes-operator")
def test_operator_upgrade_restarts_no_pods(kind, operator, cluster, log_result):
    rides = cluster()
    load = loaded(rides)
    before = rides.pods()
    assert rides.condition("RestartPending")[:2] == ("False", "AllCurrent"), rides.condition("RestartPending")
    operators = {pod["metadata"]["uid"] for pod in operator.pods()}
    # A newer operator has a newer default node image. Pods keep their image until they restart.
    operator.install("nodeImage.tag=newer", "podAnnotations.release=newer", "logLevel=debug")
    operator.wait_up()
    eventually("new operators", lambda: not operators & {pod["metadata"]["uid"] for pod in operator.pods()}, 60, every=0.5)
    eventually("RestartPending to be True", lambda: rides.condition("RestartPending")[:2] == ("True", "OlderImage"), 60, every=0.5)
    message = rides.condition("RestartPending")[2]
    assert "3 of 3 nodes" in message and ":newer" in message and "kubectl ringkv restart" in message, message
    seen = rides.get()["metadata"]["resourceVersion"]
    load.run_for(20)
    after = rides.pods()
    for name, pod in before.items():
        assert after[name]["metadata"]["uid"] == pod["metadata"]["uid"], f"{name} was replaced"
        assert after[name]["status"]["containerStatuses"][0]["restartCount"] == 0
    assert rides.condition("Ready")[0] == "True"
    finish(load, log_result)
    log_result(f"status written since: {rides.get()['metadata']['resourceVersion'] != seen}")
    operator.install()
    operator.wait_up()
    eventually("RestartPending to be False", lambda: rides.condition("RestartPending")[0] == "False", 60, every=0.5)


def test_deleting_all_pods_loses_no_data(kind, operator, cluster, log_result):
    rides = cluster().apply()
    rides.wait_ready()
    create_table(rides.client(), TABLE)
    load = Load([rides.url()], TABLE, workers=4, think=0.01).start()
    load.wait_for_acks(200)
    before = rides.uids()
    kind.kubectl("delete", "pods", "-n", rides.namespace, "-l", "ringkv.dev/cluster=rides", "--wait=false")
    begin = time.monotonic()
    eventually(
        "three new pods",
        lambda: len(rides.pods()) == 3 and not set(before.values()) & set(rides.uids().values()) and all(map(is_ready, rides.pods().values())),
        180,
        every=0.5,
    )
    load.wait_for_acks(100)
    log_result(f"served again {time.monotonic() - begin:.0f} s after the deletion")
    load.stop()
    load.verify()
    log_result(load.report())
    rides.settle(3)
