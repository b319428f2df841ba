"""Commands for a running cluster: the examples that the operator prints, and `restart`."""

import signal
import subprocess

import pytest

from harness.binaries import clean_environment
from harness.client import create_table
from harness.wait import eventually

TABLE = "rides"


def test_printed_example_commands_work(cluster):
    rides = cluster()
    rides.start()
    rides.operator.wait_for_line("Ctrl-C stops all nodes", 20)
    _, curl = rides.operator.output().split("With curl:\n", 1)
    curl, rest = curl.split("\nStatus: ", 1)
    result = subprocess.run(["bash", "-ec", curl], capture_output=True, text=True, timeout=60, env=clean_environment())
    assert result.returncode == 0 and '"Oslo"' in result.stdout, (result.stdout, result.stderr)
    status = rest.splitlines()[0]
    result = subprocess.run(["bash", "-ec", status], capture_output=True, text=True, timeout=60, env=clean_environment())
    assert result.returncode == 0 and "Ready True" in result.stdout, (result.stdout, result.stderr)


@pytest.mark.part("processes")
def test_restart_command_replaces_a_hung_node(cluster):
    rides = cluster()
    rides.write("spec:\n  nodes: 3\n  drainSeconds: 0\n")
    rides.start()
    create_table(rides.client(), TABLE)
    pid = rides.send_signal("rides-1", signal.SIGSTOP)
    status, _, err = rides.run("restart", "rides-1")
    assert status == 0, err

    def is_restarted():
        nodes = rides.status().get("nodes", [])
        return rides.pid("rides-1") not in (None, pid) and all(node["state"] == "Up" for node in nodes)

    # The operator waits 30 s for the unresponsive node, and 30 s more before it kills it.
    eventually("rides-1 is restarted", is_restarted, 150, every=0.5)
