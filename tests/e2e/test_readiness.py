"""The /healthz and /readyz probes, by which Kubernetes restarts a node and routes requests to it.

A node is ready once it has joined and knows the routes, regardless of the other nodes. On SIGTERM,
it transfers its leaderships, becomes unready, and keeps serving for the drain period.
"""

import http.client
import re
import shutil
import signal
import time
import urllib.error
import urllib.request

import pytest

from harness.client import create_table
from harness.process import is_alive
from harness.wait import eventually
from test_copies import start_node

pytestmark = pytest.mark.part("processes")

TABLE = "rides"
DRAIN_SECONDS = 4


def probe(rides, name, path):
    """Returns (HTTP status, body) from the node's metrics port, or (None, the connection error)."""
    url = f"http://{rides.config(name)['listen']['metrics']}{path}"
    try:
        with urllib.request.urlopen(url, timeout=5) as response:
            return response.status, response.read().decode()
    except urllib.error.HTTPError as http_error:
        return http_error.code, http_error.read().decode()
    except OSError as error:
        return None, str(error)


def leaders(rides, name):
    return int(re.search(r"^ringkv_partition_leaders (\d+)$", probe(rides, name, "/metrics")[1], re.M).group(1))


def put(client, key):
    client.put_item(TableName=TABLE, Item={"id": {"S": key}})


def test_node_stays_ready_without_quorum(cluster):
    rides = cluster()
    rides.start()
    rides.kill_operator()
    for name in ("rides-2", "rides-3"):
        rides.kill_node(name)
    # Long enough for leases to expire and for the other nodes to be detected as down.
    end = time.monotonic() + 15
    while time.monotonic() < end:
        assert probe(rides, "rides-1", "/readyz")[0] == 200, "other nodes could not serve its requests either"
        assert probe(rides, "rides-1", "/healthz")[0] == 200, "a restart would not restore the quorum"
        time.sleep(0.5)


def test_node_without_metadata_is_live_but_not_ready(cluster):
    rides = cluster()
    rides.start()
    rides.kill_all()
    shutil.rmtree(rides.node_dir("rides-2") / "data")
    node = start_node(rides, "rides-1")
    eventually("rides-1 serves from its stored view", lambda: probe(rides, "rides-1", "/readyz")[0] == 200, 30, every=0.1)
    node.kill()
    start_node(rides, "rides-2")
    eventually("rides-2 is live", lambda: probe(rides, "rides-2", "/healthz")[0] == 200, 30, every=0.1)
    for _ in range(15):
        assert probe(rides, "rides-2", "/readyz")[0] == 503
        time.sleep(0.3)


def test_terminating_node_transfers_leaders_and_drains(cluster, log_result):
    rides = cluster()
    rides.write(f"spec:\n  nodes: 3\n  drainSeconds: {DRAIN_SECONDS}\n")
    rides.start()
    create_table(rides.client(), TABLE)
    name = rides.node_with_most_leaders()
    other = next(one for one in rides.names if one != name)
    clients = {one: rides.client(one) for one in (name, other)}
    for one, client in clients.items():
        put(client, f"before-{one}")
    assert probe(rides, name, "/readyz")[0] == 200
    rides.kill_operator()
    begin = time.monotonic()
    pid = rides.send_signal(name, signal.SIGTERM)

    eventually("the node is unready", lambda: probe(rides, name, "/readyz")[0] == 503, 2, every=0.05)
    eventually("the node has transferred its leaderships", lambda: leaders(rides, name) == 0, 3, every=0.1)
    assert probe(rides, name, "/healthz")[0] == 200, "a draining node must stay live"
    connection = http.client.HTTPConnection(rides.config(name)["listen"]["dynamo"], timeout=5)
    connection.request("GET", "/")
    response = connection.getresponse()
    assert response.status == 200 and response.getheader("connection") == "close", response.getheaders()
    connection.close()
    for one, client in clients.items():
        put(client, f"meanwhile-{one}")
    assert time.monotonic() - begin < DRAIN_SECONDS, "these checks must finish within the drain period"
    eventually("the node exits", lambda: not is_alive(pid), DRAIN_SECONDS + 20, every=0.05)
    elapsed = time.monotonic() - begin
    log_result(f"exited after {elapsed:.1f} s")
    assert elapsed >= DRAIN_SECONDS
    put(clients[other], "afterwards")
