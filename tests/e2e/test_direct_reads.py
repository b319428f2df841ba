"""Reads that a node forwards to a peer, without the reactor of either."""

import re
import signal
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from harness.client import create_table
from harness.metrics import scrape
from harness.wait import eventually

pytestmark = pytest.mark.part("processes")

TABLE = "rides"
#: The largest item is above the size from which responses are charged to the node's memory.
ITEMS = [{"id": {"S": f"item-{n}"}, "value": {"S": "v" * (300_000 if n == 0 else n)}} for n in range(40)]


def direct_reads(rides, name):
    return int(re.search(r"^ringkv_direct_reads_total (\d+)$", scrape(rides, name), re.M)[1])


def start(rides):
    rides.start()
    create_table(rides.client(), TABLE)
    for item in ITEMS:
        rides.client(retries=5).put_item(TableName=TABLE, Item=item)


def read_all(client, is_strong):
    options = {"TableName": TABLE, "ConsistentRead": is_strong}

    def read(item):
        query = {"KeyConditionExpression": "id = :id", "ExpressionAttributeValues": {":id": item["id"]}}
        return [client.get_item(Key={"id": item["id"]}, **options).get("Item"), *client.query(**query, **options)["Items"]]

    with ThreadPoolExecutor(len(ITEMS)) as pool:
        assert list(pool.map(read, ITEMS)) == [[item, item] for item in ITEMS]
    filtered = {"FilterExpression": "size(#v) < :n", "ExpressionAttributeNames": {"#v": "value"}, "ExpressionAttributeValues": {":n": {"N": "11"}}}
    assert client.scan(**filtered, **options)["Count"] == 10


def test_gets_queries_and_scans_are_served_directly(cluster):
    rides = cluster(nodes=6)
    start(rides)
    for is_strong in True, False:
        before = sum(direct_reads(rides, name) for name in rides.names)
        for name in rides.names:
            read_all(rides.client(name), is_strong)
        # Half of the nodes have no replica of an item. A node's first read may miss the leader.
        least = before + 2 * len(ITEMS)
        eventually("the reads are counted", lambda least=least: sum(direct_reads(rides, name) for name in rides.names) > least)


@pytest.mark.parametrize("is_strong", [True, False])
def test_reads_go_on_when_their_peer_freezes(cluster, is_strong):
    rides = cluster(nodes=6)
    start(rides)
    victim = rides.node_with_most_leaders()
    clients = [rides.client(name) for name in rides.names if name != victim]
    for client in clients:
        read_all(client, is_strong)
    rides.send_signal(victim, signal.SIGSTOP)
    began = time.monotonic()
    with ThreadPoolExecutor(len(clients)) as pool:
        list(pool.map(lambda client: read_all(client, is_strong), clients))
    rides.send_signal(victim, signal.SIGCONT)
    assert time.monotonic() - began < 10
