"""Acceptance test 12: scale-in with a node down, without space, and below the replication factor.

The operator waits with a reason and resumes on its own, or the change is rejected. No data is lost.
"""

import base64
import os
import subprocess
import time

import pytest
from harness.client import create_table
from harness.wait import eventually
from kube.volume import Volume
from test_failures import docker, wait_for_kubernetes_nodes
from test_scale import TABLE, loaded

pytestmark = pytest.mark.part("kubernetes-operations")

NAMES = {f"rides-{n}-0" for n in (1, 2, 3)}
MEBIBYTE = 1 << 20
#: Less than a node's reserve, so the node rejects client writes and has no room for new replicas.
FREE_BYTES = 240 * MEBIBYTE
TABLES = [f"trips-{n}" for n in range(4)]
ITEMS, ITEM_BYTES = 50, 370_000


def states(rides):
    return {node["name"]: node["state"] for node in rides.status().get("nodes", [])}


def is_waiting_for(rides, phrases):
    """Returns whether the cluster is waiting, with a message that contains all `phrases`."""
    _, reason, message = rides.condition("Progressing")
    return reason == "Waiting" and all(phrase in message for phrase in phrases)


@pytest.mark.kind
@pytest.mark.serial
@pytest.mark.part("kubernetes-failures")
def test_scale_in_waits_for_a_down_node(kind, operator, cluster, log_result):
    rides = cluster(nodes=4, repair={"after": "1h"})
    load = loaded(rides)
    zones = {node["name"]: node["zone"] for node in rides.status()["nodes"]}
    assert zones["rides-4"] == "zone-a", "the newest node of the largest zone is removed"
    kube_node = rides.pods()["rides-2-0"]["spec"]["nodeName"]
    assert rides.pods()["rides-4-0"]["spec"]["nodeName"] != kube_node
    kind.kill(kube_node)
    try:
        eventually("rides-2 to be down", lambda: states(rides).get("rides-2") != "Up", 120, every=0.5)
        # Nodes detect the failure after five seconds. An operator on the killed Kubernetes node
        # takes somewhat longer to be replaced.
        load.run_for(20)
        rides.scale(3)
        phrases = ("rides-4 will be drained once rides-2 is up again", "spec.repair.after")
        eventually(f"scale-in to wait for rides-2, {rides.condition_summary()}", lambda: is_waiting_for(rides, phrases), 120, every=0.5)
        load.run_for(20)
        assert is_waiting_for(rides, phrases) and states(rides)["rides-4"] == "Up", rides.condition_summary()
        assert "rides-2" in rides.status()["plan"]["waitingFor"]
        load.wait_for_acks(100)
    finally:
        docker("start", kube_node)
        kind.attach()
        wait_for_kubernetes_nodes(kind)
    begin = time.monotonic()
    rides.settle(3, 400)
    log_result(f"three nodes {time.monotonic() - begin:.0f} s after the Kubernetes node was back; {load.report()}")
    assert set(rides.pods()) == NAMES
    load.wait_for_acks(100)
    load.stop()
    load.verify()
    operator.wait_up()


@pytest.mark.kind
def test_scale_in_waits_for_free_space(loop, operator, cluster, log_result):
    rides = cluster(nodes=4, storage={"size": "2Gi", "className": loop}).apply()
    rides.wait_ready()
    client = rides.client(retries=5)
    pad = base64.b64encode(os.urandom(ITEM_BYTES * 3 // 4)).decode()
    for table in TABLES:
        create_table(client, table)
        # Write more than nodes buffer in memory, because sizes count only data on disk.
        for n in range(ITEMS):
            client.put_item(TableName=table, Item={"id": {"S": f"k{n}"}, "pad": {"S": pad}})
    load = loaded(rides)
    # The replicas of rides-4 must move to the other node in its zone.
    nearly_full = Volume(rides, "rides-1")
    nearly_full.fill_until_free(FREE_BYTES)
    eventually(f"the Degraded condition, {rides.condition_summary()}", lambda: rides.condition("Degraded")[1] == "WritesRejected", 60, every=0.5)
    # Leaders measure the size of their partitions every ten seconds.
    load.run_for(40)
    rides.scale(3)
    phrases = ("rides-4", "rides-1 would receive", "MiB available")
    eventually(f"scale-in to wait for space, {rides.condition_summary()}", lambda: is_waiting_for(rides, phrases), 60, every=0.5)
    load.run_for(20)
    assert is_waiting_for(rides, phrases) and states(rides)["rides-4"] == "Up", rides.condition_summary()
    log_result(rides.condition("Progressing")[2])
    begin = time.monotonic()
    rides.apply(nodes=3, storage={"size": "3Gi", "className": loop})
    # This is less than the five minutes for which a full disk is avoided unless it has grown.
    rides.settle(3, 270)
    log_result(f"three nodes {time.monotonic() - begin:.0f} s after the volumes were enlarged")
    assert set(rides.pods()) == NAMES
    load.wait_for_acks(100)
    load.stop()
    load.verify()
    for table in TABLES:
        for n in range(ITEMS):
            item = client.get_item(TableName=table, Key={"id": {"S": f"k{n}"}}, ConsistentRead=True)["Item"]
            assert item["pad"]["S"] == pad, f"{table} k{n}"


def test_rejects_scale_in_below_replication_factor(kind, operator, cluster):
    rides = cluster().apply()
    rides.wait_ready()
    create_table(rides.client(), TABLE)
    command = [kind.kubectl_bin, "scale", f"kvcluster/{rides.name}", "--replicas=2", "-n", rides.namespace]
    result = subprocess.run(command, capture_output=True, text=True, env=kind.env, timeout=60)
    message = "must not be less than the current replication factor"
    assert result.returncode != 0 and message in result.stderr and "replicationFactor" in result.stderr, result.stderr
    assert rides.get()["spec"]["nodes"] == 3
    rides.settle(3)
    assert set(rides.pods()) == NAMES
