"""Maintenance windows: a spec change waits for the next one, but a requested restart does not."""

import json
import time
from datetime import UTC, datetime, timedelta

import pytest
from harness.wait import eventually
from test_restart import is_ready
from test_scale import finish, loaded

pytestmark = [pytest.mark.kind, pytest.mark.part("kubernetes-operations")]

#: How long the test checks that no pod restarts.
WATCHED_SECONDS = 25


def window(opens_in, duration):
    """Returns a daily window that opens after `opens_in`, and that time as the status shows it."""
    opens = (datetime.now(UTC) + opens_in).replace(second=0, microsecond=0)
    return {"windows": [{"start": opens.strftime("%H:%M"), "duration": duration}]}, opens.strftime("%Y-%m-%dT%H:%M:%SZ")


def test_spec_change_waits_for_maintenance_window(operator, cluster, log_result):
    closed, opens = window(timedelta(hours=6), "1h")
    rides = cluster(maintenance=closed, resources={"requests": {"cpu": "20m", "memory": "64Mi"}})
    load = loaded(rides)
    rides.settle(3)
    before = rides.uids()

    rides.apply(resources={"requests": {"cpu": "25m", "memory": "64Mi"}})
    eventually("the OutsideWindow reason", lambda: rides.condition("Progressing")[1] == "OutsideWindow", 30, every=0.5)
    progressing = rides.condition("Progressing")
    assert progressing[0] == "True" and opens in progressing[2] and "rides-1, rides-2, rides-3" in progressing[2], progressing
    log_result(f"message: {progressing[2]}")
    load.run_for(WATCHED_SECONDS)
    assert rides.uids() == before, "a pod was replaced outside of the window"
    assert rides.condition("Progressing") == progressing, "the condition is stable until the window opens"

    # A requested restart does not wait, and it applies the current spec to that node.
    requests = json.dumps({"restart": {"2": 1}})
    rides.kind.kubectl("annotate", "kvcluster", rides.name, "-n", rides.namespace, f"ringkv.dev/operations={requests}")

    def is_restarted():
        pod = rides.pods().get("rides-2-0")
        return pod is not None and pod["metadata"]["uid"] != before["rides-2-0"] and is_ready(pod)

    eventually("the requested restart", is_restarted, 90, every=0.5)
    eventually("the restart to finish", lambda: rides.condition("Progressing")[1] == "OutsideWindow", 60, every=0.5)
    eventually("two nodes to be waiting", lambda: "restart of rides-1, rides-3 is waiting" in rides.condition("Progressing")[2], 60, every=0.5)

    # Scaling does not wait either.
    rides.apply(nodes=4)
    eventually("the fourth node", lambda: len([n for n in rides.status()["nodes"] if n["state"] == "Up"]) == 4, 120, every=0.5)
    assert all(rides.uids()[name] == before[name] for name in ("rides-1-0", "rides-3-0"))

    begin = time.monotonic()
    rides.apply(maintenance=window(timedelta(minutes=-5), "2h")[0])
    eventually("the rest to roll", lambda: all(rides.uids().get(name) not in (None, before[name]) for name in before), 180, every=0.5)
    rides.settle(4)
    log_result(f"rolled in {time.monotonic() - begin:.0f} s of an open window")
    requested = {pod["spec"]["containers"][0]["resources"]["requests"]["cpu"] for pod in rides.pods().values()}
    assert requested == {"25m"}
    finish(load, log_result)
