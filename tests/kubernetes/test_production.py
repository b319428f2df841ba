"""Deployment tools, pod extensions, pausing, hibernation and the complete `KvTable`, on kind."""

import json
import subprocess
import time

import pytest
from harness.client import create_table
from harness.wait import eventually
from kube.kind import BIN, ROOT, run
from kube.table import KvTable
from test_scale import TABLE, finish, loaded

pytestmark = [pytest.mark.kind, pytest.mark.part("kubernetes-production")]


def wait_for(rides, condition, reason, seconds=120):
    eventually(lambda: f"{condition} to be {reason}: {rides}", lambda: rides.condition(condition)[1] == reason, seconds, every=0.5)
    return rides.condition(condition)[2]


def test_helm_4_waits_for_a_cluster(kind, operator, cluster, tmp_path):
    helm = run(ROOT / "scripts/setup", "release").strip() + "/bin/helm"
    (tmp_path / "templates").mkdir()
    (tmp_path / "Chart.yaml").write_text("apiVersion: v2\nname: shop\nversion: 1.0.0\n")

    def install(rides, timeout):
        (tmp_path / "templates/cluster.yaml").write_text(json.dumps(rides.object()))
        command = [helm, "upgrade", "--install", "shop", tmp_path, "-n", rides.namespace, "--wait", "--timeout", timeout]
        return subprocess.run(command, capture_output=True, text=True, env=kind.env, timeout=300)

    failed = install(cluster(image="ringkv/kv-node:nowhere"), "30s")
    assert failed.returncode != 0 and "rides" in failed.stderr, failed
    rides = cluster()
    fixed = install(rides, "240s")
    assert fixed.returncode == 0, fixed
    assert rides.condition("Ready")[1] == "Serving", rides


def test_pods_services_and_volumes_get_their_extensions(kind, operator, cluster):
    more = {"labels": {"team": "rides"}, "annotations": {"example.com/note": "any text"}}
    pod = {
        "securityContext": {"runAsUser": 1000740000, "fsGroup": 1000740000},
        "env": [{"name": "EXTRA", "value": "1"}],
        "volumes": [{"name": "scratch", "emptyDir": {}}],
        "volumeMounts": [{"name": "scratch", "mountPath": "/scratch"}],
        # The sandbox image is on every Kubernetes node, and it runs until it is stopped.
        "sidecars": [{"name": "agent", "image": run("bash", "-c", f". '{ROOT}/tests/kubernetes/kind/versions'; echo $pause").strip()}],
        "topologySpreadConstraints": [{"maxSkew": 1, "topologyKey": "kubernetes.io/hostname", "whenUnsatisfiable": "ScheduleAnyway"}],
    }
    rides = cluster(pod=pod, service=more, nodesService=more, storage={"size": "1Gi"} | more).apply()
    rides.wait_ready()
    create_table(rides.client(), TABLE)
    for found in rides.pods().values():
        assert found["spec"]["securityContext"]["runAsUser"] == 1000740000
        assert pod["env"][0] in found["spec"]["containers"][0]["env"]
        assert "running" in found["status"]["initContainerStatuses"][0]["state"]
    services = [kind.find("service", name, rides.namespace) for name in ("rides", "rides-nodes")]
    for one in (*services, *rides.volumes().values()):
        assert one["metadata"]["labels"]["team"] == "rides" and one["metadata"]["annotations"]["example.com/note"] == "any text"
    for one in (kind.find("secret", "rides-identity", rides.namespace), *rides.volumes().values()):
        assert "app.kubernetes.io/instance" not in one["metadata"]["labels"], "Argo CD would prune it"

    before = rides.uids()
    rides.apply(pod=pod | {"envFrom": [{"secretRef": {"name": "absent", "optional": True}}]})
    eventually(lambda: f"the Secret to be reported: {rides}", lambda: "absent" in rides.condition("Degraded")[2], 60, every=0.5)
    assert rides.uids() == before


def test_a_pod_that_never_started_is_replaced_at_once(kind, operator, cluster, log_result):
    rides = cluster()
    load = loaded(rides)
    rides.apply(pod={"volumes": [{"name": "v", "configMap": {"name": "absent"}}], "volumeMounts": [{"name": "v", "mountPath": "/v"}]})

    def stuck():
        pods = rides.pods().values()
        return [pod["metadata"]["uid"] for pod in pods if any("configMap" in volume for volume in pod["spec"]["volumes"])]

    (uid,) = eventually("a pod that waits for its volume", stuck, 120, every=0.5)
    begin = time.monotonic()
    rides.apply(pod=None)
    # The operator would give up on the pod by itself only after three minutes.
    eventually("the pod to be replaced", lambda: uid not in rides.uids().values(), 90, every=0.5)
    rides.settle(3)
    log_result(f"recovered {time.monotonic() - begin:.0f} s after the correction")
    finish(load, log_result)


def test_a_paused_cluster_keeps_serving_and_is_not_changed(kind, operator, cluster, log_result):
    rides = cluster(nodes=4)
    load = loaded(rides)
    rides.settle(4)
    before = rides.uids()
    rides.apply(paused=True, nodes=3)
    wait_for(rides, "Paused", "Paused")
    table = KvTable(rides, "later").apply()
    table.wait("Ready", "Paused")
    load.run_for(15)
    assert rides.uids() == before and all(node["state"] == "Up" for node in rides.status()["nodes"])
    rides.apply(paused=None)
    rides.settle(3)
    table.wait_ready()
    finish(load, log_result)

    top = run(BIN / "kv-operator", "kubectl", "top", "nodes", "-n", rides.namespace, env=kind.env)
    listed = {line.split()[0] for line in top.splitlines() if line.startswith("rides-")}
    assert listed == {node["name"] for node in rides.status()["nodes"]}, top


def test_a_hibernated_cluster_wakes_with_its_data(kind, operator, cluster, log_result):
    rides = cluster(storage={"size": "1Gi", "policy": "Delete"})
    load = loaded(rides)
    table = KvTable(rides, "declared").apply().wait_ready()
    volumes = {volume["metadata"]["uid"] for volume in rides.volumes().values()}
    rides.apply(hibernate=True)
    wait_for(rides, "Hibernated", "Hibernated")
    load.stop()
    assert not rides.pods()
    table.wait("Hibernated", "Hibernated")
    rides.apply(hibernate=None)
    log_result(f"woke in {rides.wait_ready(180):.0f} s")
    load.verify()
    table.wait_ready()
    assert {volume["metadata"]["uid"] for volume in rides.volumes().values()} == volumes


def test_indexes_and_settings_change_on_a_live_table(kind, operator, cluster):
    rides = cluster().apply()
    rides.wait_ready()
    client = rides.client(retries=5)
    city, km = {"name": "city", "type": "String"}, {"name": "km", "type": "Number"}
    keys = {"partition": {"name": "id", "type": "String"}, "sort": {"name": "at", "type": "Number"}}
    table = KvTable(rides, "trips", keys=keys, localIndexes=[{"name": "by-km", "sort": km}], tags={"team": "a"}).apply().wait_ready()
    arn = table.status()["tableArn"]
    client.put_item(TableName="trips", Item={"id": {"S": "a"}, "at": {"N": "1"}, "city": {"S": "Oslo"}})
    client.tag_resource(ResourceArn=arn, Tags=[{"Key": "own", "Value": "client"}])

    def settle(*indexes):
        def is_settled():
            shown = {(index["name"], index["status"]) for index in table.status().get("indexes", [])}
            is_done = table.condition("Drifted")[1] == "AsDeclared" and not table.condition("Reconciling")[0]
            return is_done and shown == {(name, "ACTIVE") for name in indexes}

        eventually(lambda: f"the table to settle: {table.status()}", is_settled, 120, every=0.5)
        tags = {tag["Key"] for tag in client.list_tags_of_resource(ResourceArn=arn)["Tags"]}
        return client.describe_table(TableName="trips")["Table"], tags - {"ringkv.dev/kvtable"}

    deny = {"Effect": "Deny", "Principal": "*", "Action": "dynamodb:DeleteItem", "Resource": arn}
    policy = json.dumps({"Version": "2012-10-17", "Statement": [deny]})
    table.apply(globalIndexes=[{"name": "by-city", "keys": {"partition": city}}], stream="NewImage", resourcePolicy=policy, maxThroughput={"readUnits": 500})
    found, tags = settle("by-km", "by-city")
    assert tags == {"team", "own"} and found["LatestStreamArn"] == table.status()["streamArn"]
    assert found["OnDemandThroughput"]["MaxReadRequestUnits"] == 500
    assert "DeleteItem" in client.get_resource_policy(ResourceArn=arn)["Policy"]
    assert client.scan(TableName="trips", IndexName="by-city")["Count"] == 1

    table.apply(globalIndexes=None, stream=None, resourcePolicy=None, maxThroughput=None, tags=None)
    found, tags = settle("by-km")
    assert tags == {"own"} and not found.get("GlobalSecondaryIndexes") and "streamArn" not in table.status()
    with pytest.raises(client.exceptions.PolicyNotFoundException):
        client.get_resource_policy(ResourceArn=arn)
