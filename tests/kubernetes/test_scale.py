"""Acceptance tests 2 and, in part, 11: three nodes become five and three again under a checked load, also while the operator is killed again and again."""

import pytest
from harness.client import create_table
from harness.load import Load
from harness.wait import eventually

pytestmark = [pytest.mark.kind, pytest.mark.part("kubernetes-operations")]

TABLE = "rides"
ZONES = ["zone-a", "zone-b", "zone-c"]


def failed_requests(load):
    """What a client saw fail, of requests that only meet planned changes."""
    return {what: load.counts[what] for what in ("unknown", "refused", "failed reads") if load.counts[what]}


def loaded(rides):
    rides.apply()
    rides.wait_ready()
    create_table(rides.client(), TABLE)
    load = Load([rides.url()], TABLE, workers=4, think=0.02).start()
    load.waits_for_acks(100)
    return load


def finish(load, say):
    load.waits_for_acks(100)
    load.stop()
    load.verify()
    say(load.report())
    assert not failed_requests(load), load.report()


def test_three_nodes_become_five_and_three_again_without_a_failed_request(operator, cluster, say):
    rides = cluster()
    load = loaded(rides)
    for nodes in (5, 3):
        rides.scale(nodes)
        rides.settle(nodes)
    assert sorted(rides.pods()) == ["rides-1-0", "rides-2-0", "rides-3-0"], "the youngest go"
    finish(load, say)


def test_a_growth_that_is_called_off_leaves_three_nodes_and_no_failed_request(operator, cluster, say):
    rides = cluster()
    load = loaded(rides)
    rides.scale(5)
    eventually("a fourth pod", lambda: len(rides.pods()) > 3, 60, every=0.2)
    rides.scale(3)
    rides.settle(3)
    finish(load, say)


@pytest.mark.alone
@pytest.mark.part("kubernetes-operator")
def test_an_operator_that_is_killed_every_few_seconds_scales_all_the_same(operator, cluster, say):
    rides = cluster()
    load = loaded(rides)
    with operator.dying() as killed:
        for nodes in (5, 3):
            rides.scale(nodes)
            rides.settle(nodes, 400)
    assert len(killed) >= 2, f"only {killed} were killed"
    say(f"{len(killed)} operators killed while they led")
    finish(load, say)
    operator.wait_up()
