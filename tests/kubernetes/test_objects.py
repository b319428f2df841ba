"""The objects that the operator writes: their field managers, labels and owner references."""

import json

import pytest
from harness.wait import eventually

pytestmark = pytest.mark.part("kubernetes-operations")


def operator_managers(kind, resource, name, namespace):
    """Returns the operator's (field manager, subresource) pairs in an object, and the object."""
    found = json.loads(kind.kubectl("get", resource, name, "-n", namespace, "-o", "json", "--show-managed-fields"))
    fields = found["metadata"]["managedFields"]
    return {(one["manager"], one.get("subresource", "")) for one in fields if one["manager"].startswith("ringkv-operator")}, found


def test_field_managers_are_separate_and_spec_is_never_written(kind, operator, cluster):
    rides = cluster().apply()
    rides.wait_ready()
    rides.settle(3)
    managers, found = operator_managers(kind, "kvcluster", rides.name, rides.namespace)
    assert managers == {("ringkv-operator-status", "status")}
    assert found["spec"] == rides.spec and found["metadata"]["generation"] == 1, "the spec is unchanged"
    assert "finalizers" not in found["metadata"], "nothing blocks the KvCluster's deletion"
    for resource, name in (("statefulset", "rides-1"), ("service", "rides"), ("pdb", "rides"), ("secret", "rides-1"), ("pvc", "data-rides-1")):
        assert {manager for manager, _ in operator_managers(kind, resource, name, rides.namespace)[0]} == {"ringkv-operator"}, resource
    eventually("a Serving event", lambda: any(event["reason"] == "Serving" for event in rides.events()), 30, every=0.5)


def test_volumes_name_their_cluster_and_retained_objects_have_no_owner(kind, operator, cluster):
    rides = cluster().apply()
    rides.wait_ready()
    assert set(rides.volumes()) == {"data-rides-1", "data-rides-2", "data-rides-3"}
    for name, volume in rides.volumes().items():
        meta = volume["metadata"]
        assert meta["annotations"]["ringkv.dev/cluster-id"] == rides.status()["clusterId"]
        assert f"data-rides-{meta['labels']['ringkv.dev/node-id']}" == name
    retained = [*rides.volumes().values(), kind.find("secret", "rides-identity", rides.namespace)]
    assert not [one["metadata"]["name"] for one in retained if one["metadata"].get("ownerReferences")], "storage.policy is Retain"
    node = kind.find("statefulset", "rides-1", rides.namespace)
    assert [owner["kind"] for owner in node["metadata"]["ownerReferences"]] == ["KvCluster"]
