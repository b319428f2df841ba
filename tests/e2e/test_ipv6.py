"""Nodes with the listen addresses of a pod, in a network namespace with and without IPv4."""

import json

from botocore.exceptions import BotoCoreError, ClientError

import pytest
from harness import admin
from harness.binaries import binary
from harness.client import create_table, dynamodb
from harness.netns import Namespace
from harness.process import Process
from harness.wait import eventually
from test_crashes import run_in_namespace

TABLE = "trips"


def at(host, address):
    return f"{host}:{address.rpartition(':')[2]}"


def start_nodes(rides, seed_host):
    """Starts the nodes without the operator, which gives local nodes only IPv4 addresses."""
    nodes = []
    for name in rides.names:
        config, file = rides.config(name), rides.node_dir(name) / "ipv6.json"
        config["listen"] = {key: address and at("[::]", address) for key, address in config["listen"].items()}
        config["seeds"] = [seed | {"address": at(seed_host, seed["address"])} for seed in config["seeds"]]
        file.write_text(json.dumps(config))
        nodes.append(Process((binary("kv-node"), "run", "--config", file), rides.node_dir(name) / "log", prefix=rides.prefix))
    return nodes


def assert_serves(rides, host):
    """Writes through each node. A write needs a quorum, and so a connection between two nodes."""
    for name in rides.names:
        client = dynamodb("http://" + at(host, rides.url(name)))

        def writes(client=client, name=name):
            try:
                return client.put_item(TableName=TABLE, Item={"id": {"S": f"{name} at {host}"}})
            except (BotoCoreError, ClientError):
                return None

        eventually(f"a write through {name} at {host}", writes, every=0.2)


@pytest.mark.part("processes")
def test_nodes_serve_with_both_families_and_with_only_ipv6(cluster, root):
    namespace = Namespace()
    rides = cluster(prefix=namespace.prefix)
    rides.start()

    def run():
        create_table(rides.client(), TABLE)
        rides.kill_all()
        nodes = start_nodes(rides, "127.0.0.1")
        assert_serves(rides, "127.0.0.1")
        assert_serves(rides, "[::1]")

        for name in rides.names:
            config = rides.config(name)
            addresses = [at("[::1]", config["listen"][key]) for key in ("peer", "dynamo", "kv")]
            request = admin.message(admin.message(config["nodeId"], name, config["zone"], config["host"], None, None, *addresses))
            eventually(f"the new addresses of {name}", lambda name=name, request=request: admin.call(rides, name, "DescribeNode", request) is not None)
        for node in nodes:
            node.close()
        namespace.inside("ip", "-4", "address", "flush", "dev", "lo")
        start_nodes(rides, "[::1]")
        assert_serves(rides, "[::1]")

    run_in_namespace(namespace, run)
