"""Clusters with large metadata, and clusters at their replica limit."""

import random
import re
import signal
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from botocore.exceptions import BotoCoreError, ClientError

from harness.client import RawClient, ApiError, create_table
from harness.metrics import scrape
from harness.wait import eventually

pytestmark = pytest.mark.part("processes")

SECONDS = 600
SCHEMA = {
    "AttributeDefinitions": [{"AttributeName": "id", "AttributeType": "S"}],
    "KeySchema": [{"AttributeName": "id", "KeyType": "HASH"}],
}
#: A letter that takes four bytes in UTF-8. The limits on tags count characters.
LETTER = "\U00020000"
TAGS = [{"Key": LETTER * 126 + f"{n:02}", "Value": LETTER * 256} for n in range(50)]
TAG_BYTES = sum(len((tag["Key"] + tag["Value"]).encode()) for tag in TAGS)


def create_tagged_tables(rides, count):
    """Creates tables with the largest tags, and returns their names once all are active."""
    names = [f"table-{n:04}" for n in range(count)]
    urls = rides.urls()

    def create(name):
        client = RawClient(random.choice(urls), seconds=30)

        def is_active():
            try:
                return client.call("DescribeTable", TableName=name)["Table"]["TableStatus"] == "ACTIVE"
            except ApiError as error:
                assert error.status >= 500 or error.name == "ResourceNotFoundException", error
            try:
                client.call("CreateTable", TableName=name, BillingMode="PAY_PER_REQUEST", Tags=TAGS, **SCHEMA)
            except ApiError as error:
                assert error.status >= 500 or error.name == "ResourceInUseException", error
            return False

        eventually(f"{name} is active", is_active, SECONDS, every=0.1)
        client.close()

    with ThreadPoolExecutor(16) as pool:
        list(pool.map(create, names))
    return names


def nodes_up(rides):
    return [node for node in rides.status().get("nodes", []) if node["state"] == "Up"]


def settle(rides, count, without=None):
    """Waits until `count` nodes are up, all replicas are in place, and `without` is gone."""

    def is_settled():
        names = [node["name"] for node in nodes_up(rides)]
        conditions = [rides.condition(kind)[0] for kind in ("Ready", "Progressing", "Degraded")]
        return len(names) == count and without not in names and conditions == ["True", "False", "False"]

    eventually(lambda: f"{count} settled nodes, last {rides.status()}", is_settled, SECONDS, every=1)
    rides.names = [node["name"] for node in nodes_up(rides)]


def wait_until_served(rides, name, table):
    """Waits until the node knows the table's tags and routes requests for its item."""
    client = rides.client(name)

    def is_served():
        try:
            arn = client.describe_table(TableName=table)["Table"]["TableArn"]
            tags = client.list_tags_of_resource(ResourceArn=arn)["Tags"]
            item = client.get_item(TableName=table, Key={"id": {"S": "a"}}, ConsistentRead=True)
        except (BotoCoreError, ClientError):
            return False
        assert tags and all(tag in TAGS for tag in tags) and "Item" in item
        return True

    eventually(f"{name} serves {table}", is_served, SECONDS, every=0.2)


def cluster_with_tags(cluster, tables, **options):
    """Returns four nodes, of which one has no metadata replica, and a table that has an item."""
    rides = cluster(nodes=4, **options)
    rides.start()
    table = create_tagged_tables(rides, tables)[-1]
    rides.client(retries=10).put_item(TableName=table, Item={"id": {"S": "a"}})
    return rides, table


def restart_each_node(rides, table):
    for name in rides.names:
        assert rides.kill_node(name)
        wait_until_served(rides, name, table)


def assert_no_frame_was_too_large(rides):
    for name in rides.names:
        assert 'reason="too-large"' not in scrape(rides, name)


def peak_memory_mib(rides):
    statuses = [Path(f"/proc/{pid}/status").read_text() for pid in rides.pids().values()]
    return [int(re.search(r"VmHWM:\s+(\d+)", status)[1]) >> 10 for status in statuses]


def test_every_node_rejoins_when_the_metadata_exceeds_a_frame(cluster):
    tables = 230
    assert tables * TAG_BYTES > 16 << 20
    rides, table = cluster_with_tags(cluster, tables)
    restart_each_node(rides, table)
    assert_no_frame_was_too_large(rides)


@pytest.mark.part("large-metadata")
def test_a_cluster_with_100_mib_of_metadata_restarts_scales_and_repairs(cluster, log_result):
    began = time.monotonic()

    def done(step):
        nonlocal began
        for name in rides.names:
            wait_until_served(rides, name, table)
        assert_no_frame_was_too_large(rides)
        log_result(f"{step}: {time.monotonic() - began:.0f} s, peak memory {peak_memory_mib(rides)} MiB")
        began = time.monotonic()

    # The test must not depend on the memory of the machine.
    rides, table = cluster_with_tags(cluster, (100 << 20) // TAG_BYTES + 1, env={"RINGKV_MAX_REPLICAS": "8192"})
    done("create")

    restart_each_node(rides, table)
    done("restart each node")

    rides.kill_all()
    rides.start(wait=False)
    for name in rides.names:
        wait_until_served(rides, name, table)
    settle(rides, 4)
    done("restart all nodes")

    # Thousands of empty replicas move, so the test allows more moves at a time than the default.
    rides.write("spec:\n  nodes: 5\n  rebalance:\n    movesPerNode: 32\n")
    settle(rides, 5)
    done("scale out")

    # The operator would restart a killed node, so the node hangs instead.
    rides.write("spec:\n  nodes: 5\n  rebalance:\n    movesPerNode: 32\n  repair:\n    after: 30s\n")
    rides.send_signal("rides-2", signal.SIGSTOP)
    settle(rides, 5, without="rides-2")
    done("repair a failed node")


@pytest.mark.part("test")
def test_huge_provisioned_throughput_creates_few_partitions(cluster):
    rides = cluster()
    rides.start()
    client = rides.client()
    for name in ("first", "second"):
        throughput = {"ReadCapacityUnits": 1, "WriteCapacityUnits": 5_000_000}
        client.create_table(TableName=name, ProvisionedThroughput=throughput, **SCHEMA)
        client.get_waiter("table_exists").wait(TableName=name, WaiterConfig={"Delay": 1, "MaxAttempts": 60})
    eventually("24 partitions per table", lambda: [node["partitions"] for node in nodes_up(rides)] == [48] * 3)
    rides.wait_ready()


def test_the_replica_limit_blocks_tables_indexes_and_splits_but_not_repair(cluster):
    rides = cluster(env={"RINGKV_MAX_REPLICAS": "8"})
    rides.write("spec:\n  nodes: 3\n  partitions:\n    maxBytes: 1Mi\n")
    rides.start()
    client = rides.client()
    create_table(client, "large")
    create_table(client, "unused")

    with pytest.raises(ClientError, match="LimitExceededException.*limit is 8. Add nodes"):
        create_table(client, "third")
    index = {"IndexName": "index", "KeySchema": SCHEMA["KeySchema"], "Projection": {"ProjectionType": "ALL"}}
    with pytest.raises(ClientError, match="LimitExceededException.*Add nodes"):
        client.update_table(
            TableName="large",
            AttributeDefinitions=SCHEMA["AttributeDefinitions"],
            GlobalSecondaryIndexUpdates=[{"Create": index}],
        )
    status, _, err = rides.run("split", "large", "--at", '{"id":{"S":"k"}}')
    assert status != 0 and "Add nodes" in err, err
    assert rides.condition("SplitsBlocked")[0] == "False"

    for n in range(200):
        client.put_item(TableName="large", Item={"id": {"S": f"k{n}"}, "v": {"B": random.Random(n).randbytes(40_000)}})
    message = rides.wait_for_condition("SplitsBlocked", "True", "ReplicaLimitReached", seconds=SECONDS)
    assert "Raise spec.nodes" in message and "rides-1 (8 replicas)" in message

    # The internal table of transactions takes every node over its limit.
    client.transact_write_items(TransactItems=[{"Put": {"TableName": "large", "Item": {"id": {"S": "a"}}}}])
    status, _, err = rides.run("replace", "rides-2")
    assert status == 0, err
    settle(rides, 3, without="rides-2")
    eventually("the new node is over its limit too", lambda: all(node["partitions"] > 8 for node in nodes_up(rides)))

    rides.write("spec:\n  nodes: 9\n  partitions:\n    maxBytes: 1Mi\n")
    before = sum(node["partitions"] for node in nodes_up(rides))
    settle(rides, 9)
    eventually("a split", lambda: sum(node["partitions"] for node in nodes_up(rides)) > before, SECONDS, every=1)


def test_a_kms_key_without_an_effect_is_reported(cluster):
    rides = cluster(nodes=1)
    rides.start()
    client = rides.client()
    create_table(client, "secret")
    client.update_table(TableName="secret", SSESpecification={"Enabled": True})
    assert "secret" in rides.wait_for_condition("EncryptionIgnored", "True", "KmsKeyNotUsed")
    assert "KMS key is reported but not used" in (rides.node_dir(rides.names[0]) / "log").read_text()
    client.delete_table(TableName="secret")
    eventually("the condition to be removed", lambda: rides.condition("EncryptionIgnored")[0] is None)
