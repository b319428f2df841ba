"""What a node says of itself at /healthz and /readyz, by which Kubernetes restarts it and sends it requests: it is ready once it has joined and knows where
things are, whatever becomes of the others; told to end it hands its leaders over, is unready, and serves on for a while."""

import contextlib
import http.client
import re
import signal
import socket
import time
import urllib.error
import urllib.request

import pytest

from harness.client import create_table
from harness.process import is_alive
from harness.wait import eventually

pytestmark = pytest.mark.part("processes")

TABLE = "rides"
DRAIN_SECONDS = 4


def asked(rides, name, path):
    """(status, text) of the node's port for metrics and health; (None, why) if nobody listens."""
    url = f"http://{rides.config(name)['listen']['metrics']}{path}"
    try:
        with urllib.request.urlopen(url, timeout=5) as answer:
            return answer.status, answer.read().decode()
    except urllib.error.HTTPError as refused:
        return refused.code, refused.read().decode()
    except OSError as error:
        return None, str(error)


def leaders(rides, name):
    return int(re.search(r"^ringkv_partition_leaders (\d+)$", asked(rides, name, "/metrics")[1], re.M).group(1))


def put(client, key):
    client.put_item(TableName=TABLE, Item={"id": {"S": key}})


def test_a_lost_quorum_makes_no_node_unready(cluster):
    rides = cluster()
    rides.start()
    rides.kill_operator()
    for name in ("rides-2", "rides-3"):
        rides.kill_node(name)
    # Long enough for leases to lapse and for the others to be missed.
    end = time.monotonic() + 15
    while time.monotonic() < end:
        assert asked(rides, "rides-1", "/readyz")[0] == 200, "what is asked of it waits, and is not sent elsewhere in vain"
        assert asked(rides, "rides-1", "/healthz")[0] == 200, "another start would not bring the others back"
        time.sleep(0.5)


def test_a_start_that_the_cluster_does_not_know_yet_is_alive_and_not_ready(cluster):
    rides = cluster()
    rides.start()
    rides.kill_all()
    # Its start is to be registered with the metadata, which have no quorum while the others' ports are taken.
    with contextlib.ExitStack() as taken:
        for name in ("rides-2", "rides-3"):
            host, port = rides.config(name)["listen"]["dynamo"].rsplit(":", 1)
            taken.enter_context(socket.create_server((host, int(port))))
        rides.start(wait=False)
        eventually("it to listen", lambda: asked(rides, "rides-1", "/healthz")[0] == 200, 30, every=0.1)
        for _ in range(10):
            assert asked(rides, "rides-1", "/readyz")[0] == 503
            time.sleep(0.3)
        assert not any(map(rides.is_running, ("rides-2", "rides-3")))
    eventually("it to be ready", lambda: asked(rides, "rides-1", "/readyz")[0] == 200, 60, every=0.1)


def test_a_node_that_is_told_to_end_hands_over_is_unready_and_serves_on(cluster, say):
    rides = cluster()
    rides.write(f"spec:\n  nodes: 3\n  drainSeconds: {DRAIN_SECONDS}\n")
    rides.start()
    create_table(rides.client(), TABLE)
    name = rides.most_leading()
    other = next(one for one in rides.names if one != name)
    clients = {one: rides.client(one) for one in (name, other)}
    for one, client in clients.items():
        put(client, f"before-{one}")
    assert asked(rides, name, "/readyz")[0] == 200
    rides.kill_operator()
    begin = time.monotonic()
    pid = rides.send(name, signal.SIGTERM)

    eventually("it to be unready", lambda: asked(rides, name, "/readyz")[0] == 503, 2, every=0.05)
    eventually("its leaders to be handed over", lambda: leaders(rides, name) == 0, 3, every=0.1)
    assert asked(rides, name, "/healthz")[0] == 200, "it must not be restarted for it"
    connection = http.client.HTTPConnection(rides.config(name)["listen"]["dynamo"], timeout=5)
    connection.request("GET", "/")
    answer = connection.getresponse()
    assert answer.status == 200 and answer.getheader("connection") == "close", answer.getheaders()
    connection.close()
    for one, client in clients.items():
        put(client, f"meanwhile-{one}")
    assert time.monotonic() - begin < DRAIN_SECONDS, "all of that while it serves on"
    eventually("its end", lambda: not is_alive(pid), DRAIN_SECONDS + 20, every=0.05)
    took = time.monotonic() - begin
    say(f"ended after {took:.1f} s")
    assert took >= DRAIN_SECONDS
    put(clients[other], "afterwards")
