"""`KvTable`: creation, adoption, drift and deletion.

The operator leaves undeclared tables alone, and deletes a table only if its policy says so.
"""

import pytest
from harness.client import create_table
from harness.wait import eventually
from kube.table import KvTable

pytestmark = pytest.mark.part("kubernetes-operations")


@pytest.fixture
def rides(kind, operator, cluster):
    """A cluster with one node, which is enough for these tests."""
    rides = cluster(nodes=1, zones=kind.zones and kind.zones[:1]).apply()
    rides.wait_ready()
    return rides


def describe_table(client, name):
    """Returns a table's description without the fields that change on their own."""
    table = client.describe_table(TableName=name)["Table"]
    return {key: value for key, value in table.items() if key not in ("ItemCount", "TableSizeBytes")}


def table_names(client):
    return client.list_tables()["TableNames"]


def wait_deleted(client, name):
    eventually(f"table {name} to be deleted", lambda: name not in table_names(client), 60, every=0.5)


def test_table_is_created_once_its_cluster_is_ready(operator, cluster, kind, namespace):
    rides = cluster()
    keys = {"partition": {"name": "rider", "type": "String"}, "sort": {"name": "booked", "type": "Number"}}
    table = KvTable(rides, "bookings", tableName="Rides.bookings", keys=keys, timeToLive="until", deletionProtection=True).apply()
    table.wait("Ready", "ClusterMissing")
    # Enable access keys. The operator does not need them, and uses the tables of their account.
    rides.apply(auth=None)
    table.wait("Ready", "ClusterNotReady")
    rides.wait_ready()
    table.wait_ready()
    access_key, secret_key = rides.credentials()
    client = rides.client(access_key=access_key, secret_key=secret_key)
    found = client.describe_table(TableName="Rides.bookings")["Table"]
    assert [(key["AttributeName"], key["KeyType"]) for key in found["KeySchema"]] == [("rider", "HASH"), ("booked", "RANGE")]
    assert found["BillingModeSummary"]["BillingMode"] == "PAY_PER_REQUEST" and found["DeletionProtectionEnabled"]
    assert client.describe_time_to_live(TableName="Rides.bookings")["TimeToLiveDescription"]["AttributeName"] == "until"
    item = {"rider": {"S": "a"}, "booked": {"N": "1"}}
    client.put_item(TableName="Rides.bookings", Item=item)
    assert client.get_item(TableName="Rides.bookings", Key=item, ConsistentRead=True)["Item"] == item
    status = table.status()
    assert (status["tableId"], status["tableArn"], status["tableStatus"]) == (found["TableId"], found["TableArn"], "ACTIVE")
    assert status["origin"] == "Created" and table.condition("Drifted")[:2] == ("False", "AsDeclared")
    table.wait_event("TableCreated")
    assert not table.finalizers(), "a retained table needs no finalizer"
    output = kind.kubectl("get", "kvt", "-n", namespace).splitlines()
    assert output[0].split() == ["NAME", "CLUSTER", "TABLE", "READY", "REASON", "AGE"]
    assert output[1].split()[:5] == ["bookings", "rides", "Rides.bookings", "True", "TableActive"]
    output = kind.kubectl("get", "kvcluster,kvtable,pods", "-n", namespace)
    assert all(name in output for name in ("kvcluster.ringkv.dev/rides", "kvtable.ringkv.dev/bookings", "pod/rides-1-0")), output
    assert "<no description>" not in kind.kubectl("explain", "kvtable.spec", "--recursive=false").replace("\n", " ")


def test_adopts_matching_tables_reports_drift_and_ignores_others(rides):
    client = rides.client()
    for name in ("equal", "other", "unnamed"):
        create_table(client, name, sort_key="at" if name == "other" else None)
    client.update_table(TableName="equal", BillingMode="PROVISIONED", ProvisionedThroughput={"ReadCapacityUnits": 5, "WriteCapacityUnits": 6})
    client.put_item(TableName="equal", Item={"id": {"S": "kept"}})
    eventually("equal to be ACTIVE", lambda: describe_table(client, "equal")["TableStatus"] == "ACTIVE", 30)
    before = {name: describe_table(client, name) for name in ("equal", "other", "unnamed")}

    equal, other = KvTable(rides, "equal").apply(), KvTable(rides, "other", deletionPolicy="Delete").apply()
    equal.wait_ready()
    message = other.wait("Drifted", "KeySchemaMismatch")
    assert "partition key id (S) and sort key at (N)" in message and "partition key id (S) and no sort key" in message, message
    assert other.condition("Drifted")[0] == "True" and other.condition("Ready")[:2] == ("False", "KeySchemaMismatch")
    assert equal.status()["origin"] == "Adopted"
    equal.wait_event("TableAdopted")
    other.wait_event("KeySchemaMismatch")
    assert {name: describe_table(client, name) for name in before} == before, "nothing was changed"
    assert client.get_item(TableName="equal", Key={"id": {"S": "kept"}}, ConsistentRead=True)["Item"]
    assert not client.list_tags_of_resource(ResourceArn=before["equal"]["TableArn"])["Tags"]

    # The operator applies the declared settings, and reverts changes made through the DynamoDB API.
    equal.apply(billing={"mode": "PayPerRequest"})
    eventually("billing on demand", lambda: "BillingModeSummary" in describe_table(client, "equal"), 60, every=0.5)
    equal.wait_event("TableChanged")
    client.update_table(TableName="equal", BillingMode="PROVISIONED", ProvisionedThroughput={"ReadCapacityUnits": 1, "WriteCapacityUnits": 1})
    eventually("billing on demand again", lambda: "BillingModeSummary" in describe_table(client, "equal"), 60, every=0.5)

    # If two KvTables declare the same table, the older one wins.
    duplicate = KvTable(rides, "equal-too", tableName="equal", billing={"mode": "Provisioned", "readUnits": 9, "writeUnits": 9}).apply()
    assert "KvTable equal also declares table equal" in duplicate.wait("Ready", "DuplicateTable")

    # Both tables remain: one was adopted rather than created, and the other has different keys.
    for table in (duplicate, equal.apply(deletionPolicy="Delete").wait_ready(), other):
        table.delete()
    assert set(table_names(client)) == {"equal", "other", "unnamed"}
    for name in ("other", "unnamed"):
        assert describe_table(client, name) == before[name]


def test_deletion_follows_deletion_policy(rides):
    client = rides.client()
    kept = KvTable(rides, "kept").apply().wait_ready()
    deleted = KvTable(rides, "goes", deletionPolicy="Delete").apply().wait_ready()
    switched = KvTable(rides, "turned", deletionPolicy="Delete").apply().wait_ready()
    assert deleted.finalizers() == switched.finalizers() == ["ringkv.dev/table"] and not kept.finalizers()
    switched.apply(deletionPolicy="Retain")
    eventually("the finalizer to be removed", lambda: not switched.finalizers(), 30, every=0.2)
    for table in (kept, deleted, switched):
        table.delete()
    wait_deleted(client, "goes")
    assert set(table_names(client)) == {"kept", "turned"}
    # A new KvTable with the same name adopts the retained table, and so does not delete it.
    again = KvTable(rides, "kept", deletionPolicy="Delete").apply().wait_ready()
    assert again.status()["origin"] == "Adopted"
    again.delete()
    assert "kept" in table_names(client)
    # Deletion protection blocks the KvTable's deletion until a user turns it off.
    protected = KvTable(rides, "safe", deletionPolicy="Delete", deletionProtection=True).apply().wait_ready()
    rides.kind.kubectl("delete", "kvtable", "safe", "-n", rides.namespace, "--wait=false")
    assert "DeleteTable was rejected" in protected.wait("Ready", "RequestRejected")
    assert "safe" in table_names(client)
    protected.apply(deletionProtection=False)
    eventually("the KvTable safe to be deleted", lambda: protected.get() is None, 90, every=0.5)
    wait_deleted(client, "safe")


def test_table_deleted_through_dynamodb_api_is_recreated(rides):
    client = rides.client()
    table = KvTable(rides, "orders").apply().wait_ready()
    before = table.status()["tableId"]
    client.delete_table(TableName="orders")
    eventually("another table", lambda: table.status().get("tableId", before) != before, 90, every=0.5)
    table.wait_ready()
    assert table.status()["origin"] == "Created"


def test_kvtable_without_cluster_is_deleted_immediately(rides):
    table = KvTable(rides, "orders", deletionPolicy="Delete").apply().wait_ready()
    rides.delete()
    table.wait("Ready", "ClusterMissing")
    table.delete(seconds=30)


def test_leaderless_table_gets_its_settings_as_tags_and_follows_changes(rides):
    client = rides.client()
    table = KvTable(rides, "carts", replication={"mode": "Leaderless", "factor": 1}).apply()
    table.wait_ready()

    def tags():
        return {tag["Key"]: tag["Value"] for tag in client.list_tags_of_resource(ResourceArn=table.status()["tableArn"])["Tags"]}

    assert tags().items() >= {"ringkv:replication": "leaderless", "ringkv:n": "1", "ringkv:sloppy-quorum": "false"}.items()
    KvTable(rides, "carts", replication={"mode": "Leaderless", "factor": 1, "sloppyQuorum": True}).apply()
    eventually("the sloppy quorum", lambda: tags()["ringkv:sloppy-quorum"] == "true", 60, every=0.5)
    client.put_item(TableName="carts", Item={"id": {"S": "a"}})
    assert client.get_item(TableName="carts", Key={"id": {"S": "a"}})["Item"] == {"id": {"S": "a"}}
