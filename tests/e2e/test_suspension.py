"""`spec.paused` and `spec.hibernate` with real processes."""

import pytest

from harness.certificates import fingerprints
from harness.client import create_table
from harness.wait import eventually

ITEM = {"id": {"S": "a"}, "km": {"N": "12"}}


@pytest.mark.part("processes")
def test_pause_then_hibernate_and_wake_with_the_data(cluster):
    rides = cluster()
    rides.start()
    create_table(rides.client(), "trips")
    rides.client().put_item(TableName="trips", Item=ITEM)
    pids = rides.pids()

    rides.write("spec:\n  nodes: 3\n  paused: true\n  hibernate: true\n")
    rides.wait_for_condition("Paused", "True")
    assert rides.pids() == pids and rides.condition("Ready")[0] == "True"

    rides.write("spec:\n  nodes: 3\n  hibernate: true\n")
    rides.wait_for_condition("Hibernated", "True")
    assert not any(rides.is_running(name) for name in rides.names)

    rides.write("spec:\n  nodes: 3\n")
    rides.wait_ready()
    assert rides.client().get_item(TableName="trips", Key={"id": ITEM["id"]}, ConsistentRead=True)["Item"] == ITEM
    eventually("the condition to be removed", lambda: rides.condition("Hibernated")[0] is None)


@pytest.mark.part("processes")
def test_a_ca_that_expires_during_a_hibernation_is_replaced(cluster):
    rides, spec = cluster(), "spec:\n  nodes: 3\n  tls: {caDuration: 70s, certificateDuration: 60s}\n"
    rides.write(spec)
    rides.start()
    create_table(rides.client(), "trips")
    rides.write(f"{spec}  hibernate: true\n")
    rides.wait_for_condition("Hibernated", "True")

    def cas():
        return set(fingerprints((rides.dir / "tls/ca.crt").read_text()))

    before = cas()
    eventually("the CA is replaced", lambda: cas().isdisjoint(before), 200, every=1)
    assert not any(rides.is_running(name) for name in rides.names)
    rides.write(spec)
    rides.wait_ready()
    rides.client(retries=5).put_item(TableName="trips", Item=ITEM)
