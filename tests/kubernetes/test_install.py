"""Acceptance test 1: installation with `kubectl apply` and with Helm.

The first cluster is Ready within a minute, and its deletion follows the storage policy.
"""

import pytest
from botocore.exceptions import ClientError
from harness.client import create_table, dynamodb
from harness.wait import eventually
from kube.operator import NAMESPACE

pytestmark = pytest.mark.part("kubernetes-operator")


def assert_serves(rides):
    """Asserts that the generated credentials can write and read an item, and that others fail."""
    access_key, secret_key = rides.credentials()
    client = rides.client(access_key=access_key, secret_key=secret_key)
    create_table(client, "rides")
    client.put_item(TableName="rides", Item={"id": {"S": "a"}, "v": {"N": "1"}})
    assert client.get_item(TableName="rides", Key={"id": {"S": "a"}}, ConsistentRead=True)["Item"]["v"] == {"N": "1"}
    with pytest.raises(ClientError, match="UnrecognizedClientException|InvalidSignatureException"):
        dynamodb(rides.url(), access_key="RKVOTHER", secret_key="other").list_tables()


@pytest.mark.serial
def test_plain_manifests_with_retained_volumes(kind, bare_operator, cluster, log_result):
    bare_operator.uninstall()
    bare_operator.apply()
    try:
        rides = cluster(auth=None).apply()
        seconds = rides.wait_ready()
        log_result(f"Ready after {seconds:.1f} s")
        assert_serves(rides)
        volumes = set(rides.volumes())
        assert len(volumes) == 3
        rides.delete()
        eventually("the StatefulSets to be deleted", lambda: not kind.get("statefulsets", rides.namespace), every=0.5)
        assert set(rides.volumes()) == volumes, "policy Retain keeps volumes"
        assert kind.find("secret", "rides-identity", rides.namespace), "policy Retain keeps the cluster's identity"
        assert not kind.find("service", "rides", rides.namespace)
    finally:
        bare_operator.remove()


@pytest.mark.serial
def test_helm_install_with_deleted_volumes(kind, operator, cluster, log_result):
    rides = cluster(auth=None, storage={"size": "1Gi", "policy": "Delete"}).apply()
    seconds = rides.wait_ready()
    log_result(f"Ready after {seconds:.1f} s")
    assert_serves(rides)
    columns = kind.kubectl("get", "kvcluster", "-n", rides.namespace)
    names, row = (line.split() for line in columns.splitlines())
    assert names == ["NAME", "READY", "NODES", "VERSION", "ZONES", "PLAN", "REASON", "AGE"], columns
    zones = str(len(rides.spec.get("zones", ["one"])))
    assert row[1:5] == ["True", "3/3", "1", zones] and "Serving" in row, columns
    output = kind.kubectl("describe", "kvcluster", "rides", "-n", rides.namespace)
    assert "Serving" in output
    assert "waitingFor" not in kind.kubectl("get", "kvcluster", "rides", "-n", rides.namespace, "-o", "jsonpath={.status}")
    assert "starting rides-1 because" in output, output
    for pod in rides.pods().values():
        spec = pod["spec"]
        assert spec["automountServiceAccountToken"] is False and spec["securityContext"]["runAsNonRoot"] is True
        container = spec["containers"][0]["securityContext"]
        assert container["readOnlyRootFilesystem"] is True and container["capabilities"]["drop"] == ["ALL"]
    eventually("a budget of nodes - 1", lambda: kind.find("pdb", "rides", rides.namespace)["spec"]["minAvailable"] == 2, 30, every=0.5)
    rides.delete()
    eventually("the volumes to be deleted", lambda: not rides.volumes(), kind.ready_seconds, every=0.5)
    secrets = ("rides-identity", "rides-credentials", "rides-1")
    eventually("the Secrets to be deleted", lambda: not any(kind.find("secret", name, rides.namespace) for name in secrets), every=0.5)


def test_helm_test_succeeds(kind, operator):
    output = operator.test()
    assert "Succeeded" in output, output
    # Only the test's pod remains, so that its log can be read.
    name = "ringkv-test-ringkv"
    assert kind.find("pod", name, NAMESPACE)["status"]["phase"] == "Succeeded"
    eventually("the test's KvCluster to be deleted", lambda: not kind.find("kvcluster", name, NAMESPACE), every=0.5)
    for one in ("role", "rolebinding", "serviceaccount"):
        assert not kind.find(one, name, NAMESPACE)
    eventually("the test's volume to be deleted", lambda: not kind.get("pvc", NAMESPACE), kind.ready_seconds, every=0.5)
