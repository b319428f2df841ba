"""The loss of two of three volumes on kind, with the commands of the disaster recovery page."""

import re
import time

import pytest
from harness.markdown import plugin_commands
from harness.wait import eventually
from kube.table import KvTable
from test_backup import TABLES, WORK_SECONDS, all_set_to, create_secrets, location, s3, values, wait_for_location, write  # noqa: F401
from test_plugin import ringkv, ringkv_output  # noqa: F401

pytestmark = [pytest.mark.kind, pytest.mark.serial, pytest.mark.part("kubernetes-backup")]


def test_the_last_volume_is_salvaged_into_a_new_cluster(kind, operator, cluster, namespace, s3, ringkv_output):  # noqa: F811
    salvage, restore = plugin_commands("docs/operations/disaster-recovery.md", "Most volumes are lost")
    rides = cluster().apply()
    rides.wait_ready()
    for name in TABLES:
        KvTable(rides, name).apply().wait_ready()
    write(rides, "salvaged")
    assert "are intact" in ringkv_output("verify", "--indexes")
    time.sleep(1)

    volumes = [name for name in rides.volumes() if "rides-3" not in name]
    kind.kubectl("delete", "pvc", *volumes, "-n", namespace, "--wait=false")
    kind.kubectl("delete", "pod", "rides-1-0", "rides-2-0", "-n", namespace, "--grace-period=1", seconds=120)
    eventually(lambda: f"a lost majority: {rides!r}", lambda: rides.condition("DataLost")[1] == "MajorityLost", 90, every=1)
    assert "kubectl ringkv salvage" in rides.condition("DataLost")[2]

    create_secrets(kind, namespace, s3)
    salvage = [argument.replace("https://s3.example.com", s3.endpoint) for argument in salvage]
    report = ringkv_output(*salvage, "--to-ca-secret", "s3-ca", seconds=WORK_SECONDS)
    assert report.count("possibly stale (items: 200)") == 2, report
    backup = re.search(r"wrote backup (salvage-\w+)", report)[1]
    eventually("the pods are deleted", lambda: not any(backup in pod["metadata"]["name"] for pod in kind.get("pods", namespace)), 60, every=1)

    new = cluster(name="recovered", backup={"location": location(s3, "rides")}).apply()
    new.wait_ready()
    wait_for_location(new, "LocationReachable")
    ringkv_output(*[argument.replace("SALVAGE_ID", backup) for argument in restore], "-c", new.name, seconds=WORK_SECONDS)
    assert [values(new, table) for table in TABLES] == [all_set_to("salvaged")] * 2
