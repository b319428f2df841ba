"""Acceptance test 2 and part of 11: scaling from three nodes to five and back under load.

One test also kills the operator repeatedly.
"""

import pytest
from harness.client import create_table
from harness.load import Load
from harness.wait import eventually

pytestmark = [pytest.mark.kind, pytest.mark.part("kubernetes-operations")]

TABLE = "rides"
ZONES = ["zone-a", "zone-b", "zone-c"]


def failed_requests(load):
    """Returns the counts of failed requests. A planned change must not cause any."""
    return {outcome: load.counts[outcome] for outcome in ("unknown", "refused", "failed reads") if load.counts[outcome]}


def loaded(rides):
    rides.apply()
    rides.wait_ready()
    create_table(rides.client(), TABLE)
    load = Load([rides.url()], TABLE, workers=4, think=0.02).start()
    load.wait_for_acks(100)
    return load


def finish(load, log_result):
    load.wait_for_acks(100)
    load.stop()
    load.verify()
    log_result(load.report())
    assert not failed_requests(load), load.report()


def test_scale_out_and_in_without_failed_requests(operator, cluster, log_result):
    rides = cluster()
    load = loaded(rides)
    for nodes in (5, 3):
        rides.scale(nodes)
        rides.settle(nodes)
    assert sorted(rides.pods()) == ["rides-1-0", "rides-2-0", "rides-3-0"], "the newest nodes are removed"
    finish(load, log_result)


def test_cancelled_scale_out_without_failed_requests(operator, cluster, log_result):
    rides = cluster()
    load = loaded(rides)
    rides.scale(5)
    eventually("a fourth pod", lambda: len(rides.pods()) > 3, 60, every=0.2)
    rides.scale(3)
    rides.settle(3)
    finish(load, log_result)


@pytest.mark.serial
@pytest.mark.part("kubernetes-operator")
def test_scaling_survives_operator_crashes(operator, cluster, log_result):
    rides = cluster()
    load = loaded(rides)
    with operator.killed_repeatedly() as killed:
        for nodes in (5, 3):
            rides.scale(nodes)
            rides.settle(nodes, 400)
    assert len(killed) >= 2, f"only {killed} were killed"
    log_result(f"{len(killed)} leading operators killed")
    finish(load, log_result)
    operator.wait_up()
