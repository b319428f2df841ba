"""Acceptance tests 6 to 11: recovery from failures.

They cover specs that cannot start, Kubernetes nodes that fail, drain or restart, an accidentally
deleted cluster, and operators that crash or lose the API server.
"""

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


def wait_for_kubernetes_nodes(kind):
    kind.kubectl("wait", "--for=condition=Ready", "nodes", "--all", "--timeout=180s", seconds=190)


def test_missing_image_breaks_one_pod_until_corrected(operator, cluster, log_result):
    rides = cluster(repair={"after": "1h"})
    load = loaded(rides)
    before = rides.uids()
    rides.apply(image="ringkv/kv-node:nowhere")
    eventually("a pod that can't start", lambda: rides.condition("Degraded")[1] == "CannotStart", 120, every=0.5)
    assert "rides-" in rides.condition("Degraded")[2]
    load.run_for(10)
    untouched = [name for name, pod in rides.pods().items() if is_ready(pod) and pod["metadata"]["uid"] == before[name]]
    assert len(untouched) == 2, f"only {untouched} are left"
    begin = time.monotonic()
    rides.apply(image=None)
    eventually("all pods to be ready", lambda: sum(map(is_ready, rides.pods().values())) == 3, 60, every=0.5)
    log_result(f"recovered in {time.monotonic() - begin:.0f} s")
    rides.settle(3)
    finish(load, log_result)


@pytest.mark.serial
def test_corrected_spec_is_applied_without_quorum(kind, operator, cluster, log_result):
    rides = cluster(repair={"after": "1h"})
    load = loaded(rides)
    load.stop()
    kube_nodes = [node["metadata"]["name"] for node in kind.get("nodes") if "control-plane" not in node["metadata"]["name"]]
    before = rides.uids()
    try:
        # Unscheduled pods are recreated from the current spec, here with a nonexistent image.
        for kube_node in kube_nodes:
            kind.kubectl("cordon", kube_node)
        kind.kubectl("delete", "pods", "-n", rides.namespace, "-l", "ringkv.dev/cluster=rides", "--wait=false")
        eventually("the pods to be deleted", lambda: not set(before.values()) & set(rides.uids().values()), 120, every=0.5)
        rides.apply(image="ringkv/kv-node:nowhere")

        def images():
            return [pod["spec"]["containers"][0]["image"] for pod in rides.pods().values()]

        eventually("three pods of that image", lambda: images() == ["ringkv/kv-node:nowhere"] * 3, 120, every=0.5)
    finally:
        for kube_node in kube_nodes:
            kind.kubectl("uncordon", kube_node)
    eventually("the Degraded condition", lambda: rides.condition("Degraded")[1] == "CannotStart" and rides.condition("Ready")[0] == "False", 120, every=0.5)
    begin = time.monotonic()
    rides.apply(image=None)
    eventually("all pods to be ready", lambda: sum(map(is_ready, rides.pods().values())) == 3, 180, every=0.5)
    log_result(f"recovered in {time.monotonic() - begin:.0f} s without a running node")
    rides.settle(3)
    load.urls = [rides.url()]
    load.verify()


def test_deleted_cluster_is_adopted_with_its_data(operator, cluster, log_result):
    rides = cluster().apply()
    rides.wait_ready()
    create_table(rides.client(), TABLE)
    load = Load([rides.url()], TABLE, workers=2).start()
    load.wait_for_acks(200)
    load.stop()
    cluster_id = rides.status()["clusterId"]
    rides.delete()
    rides.apply()
    eventually("the volumes to be noticed", lambda: rides.condition("Degraded")[1] == "OrphanedVolumes", 60, every=0.5)
    assert cluster_id in rides.condition("Degraded")[2] and not rides.pods()
    rides.apply(storage={"size": "1Gi", "adopt": cluster_id})
    begin = time.monotonic()
    rides.wait_ready(120)
    log_result(f"Ready {time.monotonic() - begin:.0f} s after adopt")
    assert rides.status()["clusterId"] == cluster_id
    load.urls = [rides.url()]
    load.verify()


@pytest.mark.serial
def test_restart_of_all_kubernetes_nodes(kind, operator, cluster, log_result):
    rides = cluster().apply()
    rides.wait_ready()
    create_table(rides.client(), TABLE)
    load = Load([rides.url()], TABLE, workers=2, think=0.01).start()
    load.wait_for_acks(200)
    kube_nodes = [node["metadata"]["name"] for node in kind.get("nodes") if "control-plane" not in node["metadata"]["name"]]
    kind.kill(*kube_nodes)
    load.run_for(5)
    begin = time.monotonic()
    docker("start", *kube_nodes)
    kind.attach()
    wait_for_kubernetes_nodes(kind)
    load.wait_for_acks(50, 300)
    log_result(f"served again {time.monotonic() - begin:.0f} s after the Kubernetes nodes started")
    load.stop()
    load.verify()
    operator.wait_up()
    rides.settle(3)


def kill_kubernetes_node(kind, rides, load, log_result):
    """Kills a Kubernetes node, waits until its ringkv node is replaced, and starts it again."""
    pod_by_host = {pod["spec"]["nodeName"]: name for name, pod in rides.pods().items()}
    zones = zones_of(kind)
    # Choose a zone that has a second Kubernetes node.
    dead = next(kube_node for kube_node in pod_by_host if list(zones.values()).count(zones[kube_node]) == 2)
    pod, name = pod_by_host[dead], pod_by_host[dead].removesuffix("-0")
    begin = time.monotonic()
    kind.kill(dead)
    try:

        def replaced():
            up = [node["name"] for node in rides.status().get("nodes", []) if node["state"] == "Up"]
            return len(up) == 3 and name not in up

        eventually(lambda: f"a replacement for {name}, {rides.condition_summary()}", replaced, 300, every=0.5)
        log_result(f"replaced after {time.monotonic() - begin:.0f} s; {load.report()}")
        load.wait_for_acks(100)
    finally:
        docker("start", dead)
        kind.attach()
        wait_for_kubernetes_nodes(kind)
    eventually(f"the pod of {name} to be deleted", lambda: pod not in rides.pods(), 180, every=0.5)
    assert f"data-{name}" in rides.volumes(), "the volume is kept for inspection"
    rides.settle(3)


def zones_of(kind):
    """Returns the zone of each Kubernetes node."""
    labels = {node["metadata"]["name"]: node["metadata"]["labels"] for node in kind.get("nodes")}
    return {name: found["topology.kubernetes.io/zone"] for name, found in labels.items() if "topology.kubernetes.io/zone" in found}


@pytest.mark.serial
def test_kubernetes_node_failure_replaces_the_node(kind, operator, cluster, log_result):
    rides = cluster(repair={"after": "20s"})
    load = loaded(rides)
    kill_kubernetes_node(kind, rides, load, log_result)
    load.stop()
    load.verify()


@pytest.mark.serial
@pytest.mark.part("kubernetes-operator")
def test_node_replacement_survives_operator_crashes(kind, operator, cluster, log_result):
    rides = cluster(repair={"after": "20s"})
    load = loaded(rides)
    with operator.killed_repeatedly() as killed:
        kill_kubernetes_node(kind, rides, load, log_result)
    log_result(f"{len(killed)} leading operators killed")
    assert killed
    load.stop()
    load.verify()
    operator.wait_up()


@pytest.mark.serial
def test_zone_outage_keeps_serving(kind, operator, cluster, log_result):
    rides = cluster(repair={"after": "20s"})
    load = loaded(rides)
    lost = [kube_node for kube_node, zone in zones_of(kind).items() if zone == "zone-b"]
    begin = time.monotonic()
    kind.kill(*lost)
    try:
        load.wait_for_acks(200)
        log_result(f"writes continued after {time.monotonic() - begin:.0f} s")
        eventually("the Degraded condition", lambda: rides.condition("Degraded")[0] == "True", 180, every=0.5)
        # Exceed `repair.after`. The replacement must wait for a Kubernetes node in the same zone.
        load.run_for(60)
        load.wait_for_acks(100)
        eventually(rides.condition_summary, lambda: rides.condition("Ready")[:2] == ("True", "QuorumAvailable"), 30, every=0.5)
        placed = [pod for pod in rides.pods().values() if pod["spec"].get("nodeName") not in (None, *lost)]
        assert len(placed) == 2, "a node has left its zone"
    finally:
        docker("start", *lost)
        kind.attach()
        wait_for_kubernetes_nodes(kind)
    rides.settle(3, 400)
    load.stop()
    load.verify()
    log_result(load.report())
    operator.wait_up()


@pytest.mark.serial
@pytest.mark.part("kubernetes-operator")
def test_operator_isolated_from_api_server_does_no_harm(operator, cluster, log_result):
    rides = cluster()
    load = loaded(rides)
    first = operator.leader()
    rides.scale(5)
    eventually("a fourth pod", lambda: len(rides.pods()) > 3, 60, every=0.2)
    begin = time.monotonic()
    with operator.isolated_from_api_server(first):
        eventually("another operator to lead", lambda: operator.leader() not in (None, first), 120, every=0.5)
        log_result(f"another operator led after {time.monotonic() - begin:.0f} s")
        rides.settle(5)
        rides.scale(3)
        eventually("a node to leave", lambda: len(rides.status()["nodes"]) < 5, 120, every=0.5)
    rides.settle(3)
    finish(load, log_result)
    operator.wait_up()


@pytest.mark.serial
def test_concurrent_drains_evict_one_pod_at_a_time(kind, operator, cluster, log_result):
    rides = cluster()
    load = loaded(rides)
    kube_nodes = sorted(pod["spec"]["nodeName"] for pod in rides.pods().values())[:2]
    before, drains, unavailable = rides.uids(), [], 0
    try:
        for kube_node in kube_nodes:
            command = [kind.kubectl_bin, "drain", kube_node, "--ignore-daemonsets", "--delete-emptydir-data", "--timeout=180s"]
            drains.append(subprocess.Popen(command, env=kind.env, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True))
        end = time.monotonic() + 40
        while time.monotonic() < end:
            pods = rides.pods()
            ready = sum(is_ready(pod) and "deletionTimestamp" not in pod["metadata"] for pod in pods.values())
            unavailable = max(unavailable, 3 - ready)
            load.run_for(0.5)
        assert unavailable == 1, f"{unavailable} pods were unavailable at once"
    finally:
        for kube_node in kube_nodes:
            kind.kubectl("uncordon", kube_node)
        for drain in drains:
            drain.communicate(timeout=240)
    eventually("all pods to be ready", lambda: sum(map(is_ready, rides.pods().values())) == 3, 240, every=0.5)
    rides.settle(3)
    log_result(f"{len(set(before.values()) - set(rides.uids().values()))} pods moved, failed: {failed_requests(load) or 'none'}")
    load.wait_for_acks(100)
    load.stop()
    load.verify()
    operator.wait_up()
