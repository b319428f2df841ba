"""What people get wrong by hand, and what comes of it once they correct it, or leave it."""

import pytest
from harness.client import create_table
from harness.wait import eventually

pytestmark = [pytest.mark.kind, pytest.mark.part("kubernetes-operations")]


def put(rides, key):
    client = rides.client()
    client.put_item(TableName="rides", Item={"id": {"S": key}})
    return client.get_item(TableName="rides", Key={"id": {"S": key}}, ConsistentRead=True)["Item"]["id"]["S"] == key


def test_deleted_secrets_and_a_scaled_statefulset_are_as_before(kind, operator, cluster):
    rides = cluster(auth=None).apply()
    rides.wait_ready()
    rides.settle(3)
    names = ("rides-identity", "rides-credentials")
    before = {name: kind.find("secret", name, rides.namespace)["data"] for name in names}
    kind.kubectl("delete", "secret", *names, "-n", rides.namespace)
    kind.kubectl("scale", "statefulset/rides-2", "--replicas=2", "-n", rides.namespace)

    def changed():
        secrets = {name: (kind.find("secret", name, rides.namespace) or {}).get("data") for name in names}
        replicas = kind.find("statefulset", "rides-2", rides.namespace)["spec"]["replicas"]
        return [name for name in names if secrets[name] != before[name]] + [replicas] * (replicas != 1) + [len(rides.pods())] * (len(rides.pods()) != 3)

    eventually(lambda: f"all to be as before, but for {changed()}", lambda: not changed(), 90, every=0.5)
    assert rides.condition("Ready")[0] == "True"


def test_the_only_node_restarts_once_that_is_allowed(kind, operator, cluster, say):
    rides = cluster(nodes=1, zones=None, disruption={"allowUnavailable": True}).apply()
    rides.wait_ready()
    rides.settle(1)
    create_table(rides.client(), "rides")
    assert put(rides, "before")
    before = rides.uids()
    rides.apply(restartedAt="2026-01-01T00:00:00Z")
    eventually("another pod", lambda: rides.uids() and not before.items() & rides.uids().items(), 90, every=0.5)
    rides.settle(1)
    assert put(rides, "after")
    assert not [event["message"] for event in rides.events() if event["reason"] == "StepFailed"]


def test_pods_that_a_quota_refuses_are_told_of(kind, operator, cluster):
    rides = cluster().apply()
    rides.wait_ready()
    rides.settle(3)
    kind.kubectl("create", "quota", "few", "--hard=pods=3", "-n", rides.namespace)
    rides.scale(4)
    told = lambda: rides.condition("Degraded")  # noqa: E731
    eventually("a word on it", lambda: told()[1] == "CannotStart" and "no pod is made for rides-4" in told()[2], 60, every=0.5)
    assert rides.condition("Ready")[0] == "True", "the others serve"
    rides.scale(3)
    rides.settle(3)


def test_a_cluster_that_could_not_be_made_is_made_under_its_name_once_it_is_corrected(kind, operator, cluster):
    rides = cluster(zones=["zone-a", "zone-b", "zone-typo"]).apply()
    eventually("a word on it", lambda: rides.condition("Degraded")[1] == "CannotStart", 60, every=0.5)
    rides.apply(zones=["zone-a", "zone-b", "zone-c"])
    rides.wait_ready(120)
    rides.delete()
    # Nothing was ever in the next one: whoever deletes it begins anew.
    walks = cluster(name="walks", storage={"size": "1Gi", "className": "typo"}).apply()
    eventually("a word on it", lambda: walks.condition("Degraded")[1] == "CannotStart", 60, every=0.5)
    walks.delete()
    walks.apply(storage={"size": "1Gi"})
    walks.wait_ready(120)
