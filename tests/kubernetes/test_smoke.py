"""The smoke path: the life of one cluster on kind, under a load that checks every response."""

import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest
from harness.load import Load
from harness.wait import eventually
from kube.operator import next_image
from kube.table import KvTable
from test_failures import kill_kubernetes_node
from test_scale import TABLE, failed_requests
from test_upgrade import ROLL_SECONDS, roll

pytestmark = [pytest.mark.kind, pytest.mark.serial]


def upgrade_and_kill_the_operator(operator, rides):
    """Rolls to the next version, and kills the leading operator once the first pod is replaced."""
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
            roll(rides, image=next_image(), upgrade={"soak": "2s"})
        finally:
            rolled.set()
        killed.result()
    eventually("version 2", lambda: rides.status().get("clusterVersion") == 2, 60, every=0.5)
    rides.settle(3)
    operator.wait_up()


def delete_and_adopt(rides):
    cluster_id = rides.status()["clusterId"]
    rides.delete()
    rides.apply()
    eventually("the orphaned volumes", lambda: rides.condition("Degraded")[1] == "OrphanedVolumes", 60, every=0.5)
    assert not rides.pods()
    rides.apply(storage=rides.spec["storage"] | {"adopt": cluster_id})
    rides.wait_ready(120)
    assert rides.status()["clusterId"] == cluster_id


def test_a_cluster_keeps_every_write_through_its_whole_life(kind, operator, cluster, log_result):
    """The `operator` fixture has installed the Helm chart."""

    @contextmanager
    def stage(name):
        started = time.monotonic()
        yield
        log_result(f"{name}: {time.monotonic() - started:.0f} s")

    with stage("create the cluster and a KvTable"):
        rides = cluster(repair={"after": "1h"}).apply()
        rides.wait_ready()
        table = KvTable(rides, TABLE).apply().wait_ready()
        table_id = table.status()["tableId"]
        load = Load([rides.url()], TABLE, workers=4, think=0.02).start()

    try:
        load.wait_for_acks(100)
        for nodes in (5, 3):
            with stage(f"scale to {nodes} nodes"):
                rides.scale(nodes)
                rides.settle(nodes)
                load.wait_for_acks(100)

        with stage("upgrade while the operator is killed"):
            upgrade_and_kill_the_operator(operator, rides)
            load.wait_for_acks(100)
        assert not failed_requests(load), f"a planned change failed requests: {load.report()}"

        with stage("lose a Kubernetes node"):
            rides.apply(repair={"after": "20s"})
            rides.settle(3)
            kill_kubernetes_node(kind, rides, load, log_result)
            operator.wait_up()
    finally:
        load.stop()

    with stage("delete and adopt"):
        delete_and_adopt(rides)
    assert table.wait_ready().status()["tableId"] == table_id
    load.verify([rides.url()])
    log_result(load.report())
