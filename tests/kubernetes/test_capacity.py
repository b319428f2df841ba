"""`spec.capacity`, auto scaling of a `KvTable`, and the recommended number of nodes."""

import pytest
from botocore.exceptions import ClientError
from harness.wait import eventually
from kube.table import KvTable

pytestmark = pytest.mark.part("kubernetes-operations")


def test_limits_and_auto_scaling_follow_the_specs(kind, operator, cluster):
    rides = cluster(nodes=1, zones=kind.zones and kind.zones[:1], capacity={"enforce": "All"}).apply()
    rides.wait_ready()
    assert rides.status()["recommendedNodes"] == 1
    client = rides.client()

    def units():
        found = client.describe_table(TableName="scaled")["Table"]["ProvisionedThroughput"]
        return found["ReadCapacityUnits"], found["WriteCapacityUnits"]

    def scaled(minimum):
        return {"mode": "Provisioned", "readUnits": 7, "autoScaling": {"write": {"min": minimum, "max": 50}}}

    table = KvTable(rides, "scaled", billing=scaled(1)).apply().wait_ready()
    assert units() == (7, 1)

    def is_throttled():
        try:
            client.put_item(TableName="scaled", Item={"id": {"S": "a"}, "pad": {"S": "x" * 100_000}})
        except ClientError as error:
            return error.response["Error"]["Code"] == "ProvisionedThroughputExceededException"
        return False

    eventually("the burst to be used up", is_throttled, 60)
    # The nodes apply the new minimum at the end of a minute, and the operator does not revert it.
    table.apply(billing=scaled(50))
    eventually("the new minimum", lambda: units() == (7, 50), 150, every=1)
    table.wait_event("TableChanged")
    assert table.condition("Drifted")[:2] == ("False", "AsDeclared")
    table.apply(billing={"mode": "Provisioned", "readUnits": 7, "writeUnits": 3})
    eventually("the fixed units", lambda: units() == (7, 3), 60, every=0.5)
