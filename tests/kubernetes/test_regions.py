"""Global tables on kind. Each region is a cluster in a namespace of its own.

Regions are paired through exported Secrets, as those of separate Kubernetes clusters would be,
unless a test is about `clusterRef`.
"""

import json

import pytest
import yaml
from harness.load import Load
from harness.wait import eventually
from kube.cluster import KvCluster
from kube.table import KvTable
from test_certificates import ROTATION_SECONDS, secret
from test_plugin import ringkv  # noqa: F401 (a fixture)
from test_scale import TABLE, failed_requests
from test_upgrade import roll

pytestmark = pytest.mark.kind
longer = pytest.mark.part("kubernetes-regions")

EAST, WEST = "us-east-1", "eu-west-1"


@pytest.fixture
def far_namespace(kind, namespace):
    """A second namespace."""
    name = f"{namespace}-far"
    kind.kubectl("create", "namespace", name)
    yield name
    kind.kubectl("delete", "kvcluster", "--all", "-n", name, check=False)
    kind.kubectl("delete", "namespace", name, "--wait=false", check=False)


@pytest.fixture
def plugin(ringkv):  # noqa: F811
    """Returns a function that runs `kubectl ringkv` for a cluster, and returns its output."""

    def run(rides, *arguments):
        status, out, err = ringkv(*arguments, "-n", rides.namespace, seconds=120)
        assert status == 0, f"{arguments}: {status}: {err}"
        return out

    return run


def region(kind, namespace, name, peer, nodes=1):
    """Applies a cluster whose only peer is `peer`."""
    storage = {"size": "1Gi", "policy": "Delete"}
    options = {"nodes": nodes, "zones": list(kind.zones[:nodes]), "storage": storage, "drainSeconds": 1 if nodes == 1 else None}
    return KvCluster(kind, namespace, **options).apply(regions={"name": name, "peers": [peer]})


def exported_peer(name, namespace):
    return {"name": name, "endpoint": f"rides-regions.{namespace}.svc:7002", "secretName": f"{name}-trust"}


def trust(plugin, rides, peer):
    """Applies the exported Secret of `peer` in the namespace of `rides`."""
    eventually("the identity of the peer", lambda: peer.status().get("clusterId"), every=0.2)
    rides.kind.apply(yaml.safe_load(plugin(peer, "regions", "export")), namespace=rides.namespace)


def wait_for(rides, condition, reason, seconds=120):
    """Waits until a condition has `reason`, and returns its message."""
    eventually(lambda: f"{condition} to be {reason}: {rides}", lambda: rides.condition(condition)[1] == reason, seconds, every=0.2)
    return rides.condition(condition)[2]


def connect(*clusters):
    for rides in clusters:
        rides.wait_ready(120)
    for rides in clusters:
        wait_for(rides, "RegionsReady", "AllRegionsUp")


def pair(kind, plugin, namespace, far_namespace, nodes=1):
    east = region(kind, namespace, EAST, exported_peer(WEST, far_namespace), nodes)
    west = region(kind, far_namespace, WEST, exported_peer(EAST, namespace))
    trust(plugin, east, west)
    trust(plugin, west, east)
    connect(east, west)
    return east, west


def replicate(table, regions):
    """Declares the replicas of a table, and waits until it has exactly those."""
    table.apply(replicas=regions)
    active = [{"region": name, "status": "ACTIVE"} for name in regions]

    def is_done():
        return table.condition("Ready")[0] == "True" and table.status().get("replicas", []) == active

    eventually(lambda: f"the replicas {regions}: {table.status()}", is_done, 120, every=0.2)
    return table


def put(rides, key):
    rides.client().put_item(TableName=TABLE, Item={"id": {"S": key}})


def items(rides):
    pages = rides.client().get_paginator("scan").paginate(TableName=TABLE, ConsistentRead=True)
    return {item["id"]["S"]: item for page in pages for item in page["Items"]}


def wait_for_item(rides, key):
    def has_item():
        client = rides.client()
        try:
            return "Item" in client.get_item(TableName=TABLE, Key={"id": {"S": key}})
        except client.exceptions.ResourceNotFoundException:
            # A new replica may become active in its own region a moment later.
            return False

    eventually(f"item {key} in {rides.namespace}", has_item, every=0.2)


def test_regions_paired_by_exported_secrets_replicate_both_ways(kind, operator, namespace, far_namespace, plugin):
    east, west = pair(kind, plugin, namespace, far_namespace)
    replicate(KvTable(east, TABLE), [WEST])
    for writer, reader in ((east, west), (west, east)):
        put(writer, writer.namespace)
        wait_for_item(reader, writer.namespace)
    (peer,) = json.loads(plugin(east, "regions", "-o", "json"))["peers"]
    assert (peer["name"], peer["state"], peer["tables"]) == (WEST, "Up", 1)
    assert json.loads(plugin(east, "conflicts", TABLE, "-o", "json"))["conflicts"] == []


@longer
def test_replication_continues_through_a_ca_rotation_and_a_rolling_restart(kind, operator, namespace, far_namespace, plugin, log_result):
    east, west = pair(kind, plugin, namespace, far_namespace, nodes=3)
    replicate(KvTable(east, TABLE), [WEST])
    first_ca, pods = secret(east, "rides-identity")["ca.crt"], west.uids()
    load = Load([east.url()], TABLE, workers=4, think=0.02).start()

    def is_rotated():
        for rides in (east, west):
            assert rides.condition("RegionsReady")[1] != "RegionUnreachable", rides
        identity = secret(east, "rides-identity")
        return identity["ca.crt"] != first_ca and "next-ca.crt" not in identity and east.condition("Progressing")[0] == "False"

    try:
        load.wait_for_acks(100)
        east.apply(tls={"rotatedAt": "first"})
        eventually("the CA to be rotated", is_rotated, ROTATION_SECONDS, every=1)
        # The restart forces new connections. The exported Secret still holds the old CA.
        roll(east, restartedAt="now")
        load.wait_for_acks(100)
    finally:
        load.stop()
    assert not failed_requests(load), load.report()
    put(west, "back")
    wait_for_item(east, "back")
    eventually("identical items", lambda: items(east) == items(west), every=1)
    assert west.uids() == pods, "the peer's nodes were not restarted"
    log_result(load.report())


@longer
def test_a_lost_region_is_removed_by_force_and_rebuilt(kind, operator, namespace, far_namespace, plugin, ringkv):  # noqa: F811
    east, west = pair(kind, plugin, namespace, far_namespace)
    table = replicate(KvTable(east, TABLE), [WEST])
    west.delete()
    assert WEST in wait_for(east, "Degraded", "RegionUnreachable")
    assert east.condition("Ready")[0] == "True"
    put(east, "during the outage")
    status, _, err = ringkv("regions", "remove", WEST, "-n", namespace)
    assert status != 0 and WEST in err, "an orderly removal needs the region"

    def is_deleted():
        return not west.volumes() and not kind.find("secret", "rides-identity", far_namespace)

    eventually("the volumes and the identity to be deleted", is_deleted, every=0.5)
    west.apply()
    trust(plugin, east, west)
    assert "--force" in wait_for(east, "Degraded", "RegionInUse")
    table.apply(replicas=None).wait_ready()
    assert f"removed region {WEST}" in plugin(east, "regions", "remove", WEST, "--force")
    connect(east, west)
    replicate(table, [WEST])
    wait_for_item(west, "during the outage")
    wait_for(east, "Degraded", "AsExpected")


@longer
def test_cluster_refs_need_consent_and_a_region_leaves_in_order(kind, operator, namespace, far_namespace, plugin):
    def reference(name, namespace):
        return {"name": name, "clusterRef": {"name": "rides", "namespace": namespace}}

    east = region(kind, namespace, EAST, reference(WEST, far_namespace))
    west = region(kind, far_namespace, WEST, reference(EAST, "default"))
    assert "does not name this cluster" in wait_for(east, "Degraded", "RegionMisconfigured")
    west.wait_ready(120)
    pods = east.uids(), west.uids()
    west.apply(regions={"name": WEST, "peers": [reference(EAST, namespace)]})
    connect(east, west)

    table = replicate(KvTable(east, TABLE), [WEST])
    put(east, "first")
    wait_for_item(west, "first")
    east.apply(regions={"name": EAST})
    wait_for(east, "Degraded", "RegionInUse")
    put(west, "last")
    replicate(table, [])
    assert set(items(east)) == set(items(west)) == {"first", "last"}, "both regions keep all items"
    wait_for(east, "Degraded", "AsExpected")
    eventually("the peer to be dropped", lambda: "regions" not in east.status(), every=0.5)
    assert (east.uids(), west.uids()) == pods, "no node was restarted"


@longer
def test_the_same_manifest_in_both_regions_gives_one_global_table(kind, operator, namespace, far_namespace, plugin):
    east, west = pair(kind, plugin, namespace, far_namespace)
    second = KvTable(west, TABLE).apply(replicas=[EAST, WEST])
    assert EAST in second.wait("Ready", "TableCreating")
    assert TABLE not in west.client().list_tables()["TableNames"]
    first = KvTable(east, TABLE).apply(replicas=[EAST, WEST], deletionPolicy="Delete")
    for table in first, second:
        table.wait_ready(120).wait("Drifted", "AsDeclared", 120)
    assert (first.status()["origin"], second.status()["origin"]) == ("Created", "Adopted")
    put(west, "shared")
    wait_for_item(east, "shared")

    # The new list reaches the second region first, which changes nothing.
    second.apply(replicas=[EAST]).wait_ready()
    assert second.status()["replicas"] == [{"region": EAST, "status": "ACTIVE"}]
    first.apply(replicas=[EAST])
    assert "no longer lists" in second.wait("Ready", "TableCreating", 120)
    assert "tableId" not in second.status(), "no regional table replaces the deleted replica"
    assert set(items(east)) == {"shared"}
