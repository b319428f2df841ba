"""The Kinesis Client Library reads a stream through the DynamoDB Streams adapter.

The test covers a partition split, a restart of the consumer, and a second stream of the table.
"""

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


def set_stream(client, enabled):
    """Enables or disables the table's stream, and returns the ARN of the latest stream."""
    view = {"StreamViewType": "NEW_AND_OLD_IMAGES"} if enabled else {}
    client.update_table(TableName=TABLE, StreamSpecification={"StreamEnabled": enabled, **view})

    def latest():
        table = client.describe_table(TableName=TABLE)["Table"]
        return table["TableStatus"] == "ACTIVE" and table["LatestStreamArn"]

    return eventually("the table with its stream", latest, 30)


def test_kinesis_client_reads_each_change_once_in_order(cluster, log_result):
    rides = cluster()
    rides.start()
    client = rides.client()
    create_table(client, TABLE)
    read, shards = [], set()

    def consume(stream, count):
        output = suites.kinesis(rides.urls()[0], stream, APPLICATION, count)
        shards.update(re.findall(r"^begin (\S+) at", output, re.MULTILINE))
        changes = re.findall(r"^change (\S+) (\d+)$", output, re.MULTILINE)
        assert len(changes) == count, output
        read.extend(changes)

    first = set_stream(client, True)
    write(client, range(CHANGES))
    status, _, err = rides.run("split", TABLE)
    assert status == 0, err
    write(client, range(CHANGES, 2 * CHANGES))
    consume(first, 2 * CHANGES)
    # A new consumer process resumes from the checkpoint and reads the stream to its end.
    write(client, range(2 * CHANGES, 3 * CHANGES))
    set_stream(client, False)
    consume(first, CHANGES)
    # Checkpoints are stored by shard ID, so the next stream must use different IDs.
    second = set_stream(client, True)
    write(client, range(3 * CHANGES, 4 * CHANGES))
    consume(second, CHANGES)
    for item in range(ITEMS):
        numbers = [int(n) for id, n in read if id == f"item{item}"]
        assert numbers == list(range(item, 4 * CHANGES, ITEMS)), f"item{item}"
    log_result(f"{len(read)} changes from {len(shards)} shards")
