"""The smoke path: the life of one cluster on kind, under a load that checks every response."""

import time
from contextlib import contextmanager

import pytest
from harness.load import Load
from harness.wait import eventually
from kube.operator import node_image
from kube.table import KvTable
from test_failures import kill_kubernetes_node
from test_scale import TABLE, failed_requests
from test_upgrade import upgrade_and_kill_the_operator

pytestmark = [pytest.mark.kind, pytest.mark.serial]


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
            # Another name of the same image saves the build of a second version.
            upgrade_and_kill_the_operator(operator, rides, f"docker.io/{node_image()}")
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
