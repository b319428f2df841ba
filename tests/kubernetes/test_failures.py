"""Acceptance tests 6 to 11: specs that can't start, workers that die, are drained or restart, a cluster deleted by mistake, and operators that die or are cut off."""

import subprocess
import time

import pytest
from harness.client import create_table
from harness.load import Load
from harness.wait import eventually
from test_restart import is_ready
from test_scale import TABLE, failed_requests, finish, loaded

pytestmark = [pytest.mark.kind, pytest.mark.part("kubernetes-failures")]


def docker(*arguments):
    subprocess.run(["docker", *arguments], check=True, capture_output=True, timeout=120)


def workers_up(kind):
    kind.kubectl("wait", "--for=condition=Ready", "nodes", "--all", "--timeout=180s", seconds=190)


def test_an_image_that_does_not_exist_breaks_one_pod_and_is_mended_at_once(operator, cluster, say):
    rides = cluster(repair={"after": "1h"})
    load = loaded(rides)
    before = rides.uids()
    rides.apply(image="ringkv/kv-node:nowhere")
    eventually("a pod that can't start", lambda: rides.condition("Degraded")[1] == "CannotStart", 120, every=0.5)
    assert "rides-" in rides.condition("Degraded")[2]
    load.go_on(10)
    whole = [name for name, pod in rides.pods().items() if is_ready(pod) and pod["metadata"]["uid"] == before[name]]
    assert len(whole) == 2, f"only {whole} are left"
    begin = time.monotonic()
    rides.apply(image=None)
    eventually("all pods to be ready", lambda: sum(map(is_ready, rides.pods().values())) == 3, 60, every=0.5)
    say(f"mended in {time.monotonic() - begin:.0f} s")
    rides.settle(3)
    finish(load, say)


@pytest.mark.alone
def test_without_a_quorum_a_corrected_spec_takes_hold(kind, operator, cluster, say):
    rides = cluster(repair={"after": "1h"})
    load = loaded(rides)
    load.stop()
    workers = [node["metadata"]["name"] for node in kind.get("nodes") if "control-plane" not in node["metadata"]["name"]]
    before = rides.uids()
    try:
        # Pods that have no worker are made anew as what is wanted by then: an image that nobody has.
        for worker in workers:
            kind.kubectl("cordon", worker)
        kind.kubectl("delete", "pods", "-n", rides.namespace, "-l", "ringkv.dev/cluster=rides", "--wait=false")
        eventually("the pods to go", lambda: not set(before.values()) & set(rides.uids().values()), 120, every=0.5)
        rides.apply(image="ringkv/kv-node:nowhere")

        def images():
            return [pod["spec"]["containers"][0]["image"] for pod in rides.pods().values()]

        eventually("three pods of that image", lambda: images() == ["ringkv/kv-node:nowhere"] * 3, 120, every=0.5)
    finally:
        for worker in workers:
            kind.kubectl("uncordon", worker)
    eventually("that to be told", lambda: rides.condition("Degraded")[1] == "CannotStart" and rides.condition("Ready")[0] == "False", 120, every=0.5)
    begin = time.monotonic()
    rides.apply(image=None)
    eventually("all pods to be ready", lambda: sum(map(is_ready, rides.pods().values())) == 3, 180, every=0.5)
    say(f"mended in {time.monotonic() - begin:.0f} s, with no node to ask")
    rides.settle(3)
    load.urls = [rides.url()]
    load.verify()


def test_a_cluster_deleted_by_mistake_is_adopted_with_its_data(operator, cluster, say):
    rides = cluster().apply()
    rides.wait_ready()
    create_table(rides.client(), TABLE)
    load = Load([rides.url()], TABLE, workers=2).start()
    load.waits_for_acks(200)
    load.stop()
    cluster_id = rides.status()["clusterId"]
    rides.delete()
    rides.apply()
    eventually("the volumes to be noticed", lambda: rides.condition("Degraded")[1] == "OrphanedVolumes", 60, every=0.5)
    assert cluster_id in rides.condition("Degraded")[2] and not rides.pods()
    rides.apply(storage={"size": "1Gi", "adopt": cluster_id})
    begin = time.monotonic()
    rides.wait_ready(120)
    say(f"Ready {time.monotonic() - begin:.0f} s after adopt")
    assert rides.status()["clusterId"] == cluster_id
    load.urls = [rides.url()]
    load.verify()


@pytest.mark.alone
def test_every_worker_stopped_and_started(kind, operator, cluster, say):
    rides = cluster().apply()
    rides.wait_ready()
    create_table(rides.client(), TABLE)
    load = Load([rides.url()], TABLE, workers=2, think=0.01).start()
    load.waits_for_acks(200)
    workers = [node["metadata"]["name"] for node in kind.get("nodes") if "control-plane" not in node["metadata"]["name"]]
    kind.kill(*workers)
    load.go_on(5)
    begin = time.monotonic()
    docker("start", *workers)
    kind.attach()
    workers_up(kind)
    load.waits_for_acks(50, 300)
    say(f"served again {time.monotonic() - begin:.0f} s after the start of the workers")
    load.stop()
    load.verify()
    operator.wait_up()
    rides.settle(3)


def lose_a_worker(kind, rides, load, say):
    """Kills a worker that has a node, until the node is replaced, and starts it again."""
    at = {pod["spec"]["nodeName"]: name for name, pod in rides.pods().items()}
    zones = zones_of(kind)
    # A zone that has another worker.
    dead = next(worker for worker in at if list(zones.values()).count(zones[worker]) == 2)
    pod, name = at[dead], at[dead].removesuffix("-0")
    begin = time.monotonic()
    kind.kill(dead)
    try:

        def replaced():
            up = [node["name"] for node in rides.status().get("nodes", []) if node["state"] == "Up"]
            return len(up) == 3 and name not in up

        eventually(lambda: f"another node in the place of {name}, {rides.told()}", replaced, 300, every=0.5)
        say(f"replaced after {time.monotonic() - begin:.0f} s; {load.report()}")
        load.waits_for_acks(100)
    finally:
        docker("start", dead)
        kind.attach()
        workers_up(kind)
    eventually(f"what was left of {name} to go", lambda: pod not in rides.pods(), 180, every=0.5)
    assert f"data-{name}" in rides.volumes(), "its volume is kept for a person to judge"
    rides.settle(3)


def zones_of(kind):
    """The zone of each worker."""
    labels = {node["metadata"]["name"]: node["metadata"]["labels"] for node in kind.get("nodes")}
    return {name: found["topology.kubernetes.io/zone"] for name, found in labels.items() if "topology.kubernetes.io/zone" in found}


@pytest.mark.alone
def test_a_worker_that_dies_is_served_without_and_its_node_replaced(kind, operator, cluster, say):
    rides = cluster(repair={"after": "20s"})
    load = loaded(rides)
    lose_a_worker(kind, rides, load, say)
    load.stop()
    load.verify()


@pytest.mark.alone
@pytest.mark.part("kubernetes-operator")
def test_operators_that_die_meanwhile_replace_a_dead_workers_node_too(kind, operator, cluster, say):
    rides = cluster(repair={"after": "20s"})
    load = loaded(rides)
    with operator.dying() as killed:
        lose_a_worker(kind, rides, load, say)
    say(f"{len(killed)} operators killed while they led")
    assert killed
    load.stop()
    load.verify()
    operator.wait_up()


@pytest.mark.alone
def test_a_zone_lost_whole_is_served_without(kind, operator, cluster, say):
    rides = cluster(repair={"after": "20s"})
    load = loaded(rides)
    lost = [worker for worker, zone in zones_of(kind).items() if zone == "zone-b"]
    begin = time.monotonic()
    kind.kill(*lost)
    try:
        load.waits_for_acks(200)
        say(f"served on after {time.monotonic() - begin:.0f} s")
        eventually("that to be told", lambda: rides.condition("Degraded")[0] == "True", 180, every=0.5)
        # Longer than a node may be away: another is wanted in its zone, and waits for a worker there.
        load.go_on(60)
        load.waits_for_acks(100)
        assert rides.condition("Ready")[:2] == ("False", "NodesNotUp"), rides.told()
        placed = [pod for pod in rides.pods().values() if pod["spec"].get("nodeName") not in (None, *lost)]
        assert len(placed) == 2, "a node has left its zone"
    finally:
        docker("start", *lost)
        kind.attach()
        workers_up(kind)
    rides.settle(3, 400)
    load.stop()
    load.verify()
    say(load.report())
    operator.wait_up()


@pytest.mark.alone
@pytest.mark.part("kubernetes-operator")
def test_a_leader_that_is_cut_off_from_the_api_server_does_no_harm(operator, cluster, say):
    rides = cluster()
    load = loaded(rides)
    first = operator.leader()
    rides.scale(5)
    eventually("a fourth pod", lambda: len(rides.pods()) > 3, 60, every=0.2)
    begin = time.monotonic()
    with operator.cut_off(first):
        eventually("another to lead", lambda: operator.leader() not in (None, first), 120, every=0.5)
        say(f"another led after {time.monotonic() - begin:.0f} s")
        rides.settle(5)
        rides.scale(3)
        eventually("a node to leave", lambda: len(rides.status()["nodes"]) < 5, 120, every=0.5)
    rides.settle(3)
    finish(load, say)
    operator.wait_up()


@pytest.mark.alone
def test_two_drains_at_once_take_one_node_after_the_other(kind, operator, cluster, say):
    rides = cluster()
    load = loaded(rides)
    workers = sorted(pod["spec"]["nodeName"] for pod in rides.pods().values())[:2]
    before, drains, away = rides.uids(), [], 0
    try:
        for worker in workers:
            command = [kind.kubectl_bin, "drain", worker, "--ignore-daemonsets", "--delete-emptydir-data", "--timeout=180s"]
            drains.append(subprocess.Popen(command, env=kind.env, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True))
        end = time.monotonic() + 40
        while time.monotonic() < end:
            pods = rides.pods()
            ready = sum(is_ready(pod) and "deletionTimestamp" not in pod["metadata"] for pod in pods.values())
            away = max(away, 3 - ready)
            load.go_on(0.5)
        assert away == 1, f"{away} pods were away at once"
    finally:
        for worker in workers:
            kind.kubectl("uncordon", worker)
        for drain in drains:
            drain.communicate(timeout=240)
    eventually("all to be back", lambda: sum(map(is_ready, rides.pods().values())) == 3, 240, every=0.5)
    rides.settle(3)
    say(f"{len(set(before.values()) - set(rides.uids().values()))} pods moved, failed: {failed_requests(load) or 'none'}")
    load.waits_for_acks(100)
    load.stop()
    load.verify()
    operator.wait_up()
