"""What the operator leaves in the API server: whose fields are whose, what says which cluster it belongs to, and what of a KvCluster it never touches."""

import json

import pytest
from harness.wait import eventually

pytestmark = pytest.mark.part("kubernetes-operations")


def ours(kind, what, name, namespace):
    """(manager, subresource) of every set of fields that the operator has in an object, and the object."""
    found = json.loads(kind.kubectl("get", what, name, "-n", namespace, "-o", "json", "--show-managed-fields"))
    fields = found["metadata"]["managedFields"]
    return {(one["manager"], one.get("subresource", "")) for one in fields if one["manager"].startswith("ringkv-operator")}, found


def test_fields_have_managers_of_their_own_and_a_spec_is_never_written(kind, operator, cluster):
    rides = cluster().apply()
    rides.wait_ready()
    rides.settle(3)
    managers, found = ours(kind, "kvcluster", rides.name, rides.namespace)
    assert managers == {("ringkv-operator-status", "status")}
    assert found["spec"] == rides.spec and found["metadata"]["generation"] == 1, "as it was applied"
    assert "finalizers" not in found["metadata"], "nothing holds up its end"
    for what, name in (("statefulset", "rides-1"), ("service", "rides"), ("pdb", "rides"), ("secret", "rides-1"), ("pvc", "data-rides-1")):
        assert {manager for manager, _ in ours(kind, what, name, rides.namespace)[0]} == {"ringkv-operator"}, what
    eventually("an event of it", lambda: any(event["reason"] == "Serving" for event in rides.events()), 30, every=0.5)


def test_volumes_say_whose_they_are_and_nobody_owns_what_is_to_stay(kind, operator, cluster):
    rides = cluster().apply()
    rides.wait_ready()
    assert set(rides.volumes()) == {"data-rides-1", "data-rides-2", "data-rides-3"}
    for name, volume in rides.volumes().items():
        meta = volume["metadata"]
        assert meta["annotations"]["ringkv.dev/cluster-id"] == rides.status()["clusterId"]
        assert f"data-rides-{meta['labels']['ringkv.dev/node-id']}" == name
    kept = [*rides.volumes().values(), kind.find("secret", "rides-identity", rides.namespace)]
    assert not [one["metadata"]["name"] for one in kept if one["metadata"].get("ownerReferences")], "storage.policy is Retain"
    node = kind.find("statefulset", "rides-1", rides.namespace)
    assert [owner["kind"] for owner in node["metadata"]["ownerReferences"]] == ["KvCluster"]
