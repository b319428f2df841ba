"""The Kinesis Client Library reads a table's stream through the adapter for DynamoDB: over splits and its own restart, and then the next stream."""

import re

import pytest

from harness import suites
from harness.client import create_table
from harness.wait import eventually

pytestmark = pytest.mark.part("sdks")

TABLE, APPLICATION = "rides", "audit"
ITEMS, CHANGES = 23, 300


def write(client, numbers):
    for n in numbers:
        client.put_item(TableName=TABLE, Item={"id": {"S": f"item{n % ITEMS}"}, "n": {"N": str(n)}})


def streamed(client, enabled):
    """Begins a stream, or ends the one that there is; answers the ARN of the latest."""
    view = {"StreamViewType": "NEW_AND_OLD_IMAGES"} if enabled else {}
    client.update_table(TableName=TABLE, StreamSpecification={"StreamEnabled": enabled, **view})

    def latest():
        table = client.describe_table(TableName=TABLE)["Table"]
        return table["TableStatus"] == "ACTIVE" and table["LatestStreamArn"]

    return eventually("the table with its stream", latest, 30)


def test_the_kinesis_client_reads_each_change_once_and_in_order(cluster, say):
    rides = cluster()
    rides.start()
    client = rides.client()
    create_table(client, TABLE)
    read, shards = [], set()

    def consume(stream, count):
        said = suites.kinesis(rides.urls()[0], stream, APPLICATION, count)
        shards.update(re.findall(r"^begin (\S+) at", said, re.MULTILINE))
        changes = re.findall(r"^change (\S+) (\d+)$", said, re.MULTILINE)
        assert len(changes) == count, said
        read.extend(changes)

    first = streamed(client, True)
    write(client, range(CHANGES))
    status, _, err = rides.run("split", TABLE)
    assert status == 0, err
    write(client, range(CHANGES, 2 * CHANGES))
    consume(first, 2 * CHANGES)
    # Another process goes on where that one ended, and reads the stream to its end.
    write(client, range(2 * CHANGES, 3 * CHANGES))
    streamed(client, False)
    consume(first, CHANGES)
    # What was read is kept by the names of shards: the next stream has others.
    second = streamed(client, True)
    write(client, range(3 * CHANGES, 4 * CHANGES))
    consume(second, CHANGES)
    for item in range(ITEMS):
        numbers = [int(n) for id, n in read if id == f"item{item}"]
        assert numbers == list(range(item, 4 * CHANGES, ITEMS)), f"item{item}"
    say(f"{len(read)} changes from {len(shards)} shards")
