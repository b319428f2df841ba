"""Throughput limits, fairness between tables, auto scaling and the usage history."""

import itertools
import json
import re
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest
from botocore.exceptions import ClientError
from harness import admin
from harness.binaries import REPOSITORY
from harness.client import ApiError, RawClient, create_table, dynamodb, resource
from harness.metrics import scrape
from harness.wait import eventually
from test_log_events import find, wait_for

TABLE = "rides"
PROVISIONED = "ProvisionedThroughputExceededException"
KEYS = {"AttributeDefinitions": [{"AttributeName": "id", "AttributeType": "S"}], "KeySchema": [{"AttributeName": "id", "KeyType": "HASH"}]}


def units(read, write):
    return {"ProvisionedThroughput": {"ReadCapacityUnits": read, "WriteCapacityUnits": write}}


def create(client, name=TABLE, **settings):
    client.create_table(TableName=name, **(KEYS | settings))
    client.get_waiter("table_exists").wait(TableName=name, WaiterConfig={"Delay": 1, "MaxAttempts": 30})


def item(key, kibibytes=1):
    """Returns an item that costs `kibibytes` write units."""
    return {"id": {"S": str(key)}, "pad": {"S": "x" * (kibibytes * 1024 - 100)}}


def until_throttled(request, attempts=200):
    """Calls `request` with 0, 1, 2 and so on. Returns the response of the first that fails."""
    for number in range(attempts):
        try:
            request(number)
        except ClientError as error:
            return error.response
    raise AssertionError(f"{attempts} requests were not throttled")


def overdraw(client, attributes=None):
    """Uses up a burst of 300 write units, and returns the response to the next write.

    The third write overdraws the bucket, and is still admitted.
    """

    def put(number):
        client.put_item(TableName=TABLE, Item=item(number, 140) | (attributes or {}))

    def is_admitted(number):
        try:
            put(number)
        except ClientError:
            return False
        return True

    # Each write leaves a debt, which throttles the next one if the node's grant is late. The wait
    # is far too short for the refill to repay that debt, so only the burst can admit the write.
    for number in range(3):
        eventually("a write within the burst", lambda: is_admitted(number), 5, every=0.2)
    with pytest.raises(ClientError) as throttled:
        put(3)
    return throttled.value.response


def reason(response):
    """Returns the exception, the throttling reason and the resource within its account."""
    (found,) = response.get("ThrottlingReasons") or response["throttlingReasons"]
    return response["Error"]["Code"], found["reason"], found["resource"].split(":", 5)[5]


def total(rides, metric, **labels):
    """Returns the sum of a metric's series with these labels, over all running nodes."""
    text = "".join(scrape(rides, name) for name in rides.names if rides.is_running(name))
    series = re.findall(rf"^{metric}(\{{.*\}})? (\S+)$", text, re.M)
    return sum(float(value) for found, value in series if all(f'{key}="{wanted}"' in found for key, wanted in labels.items()))


def test_dev_enforces_nothing_unless_asked_and_keeps_no_choice_in_its_directory(dev, tmp_path):
    node = dev("--enforce-capacity", data_dir=tmp_path / "data")
    create(node.client(), **units(1, 1))
    client = node.client()
    until_throttled(lambda n: client.put_item(TableName=TABLE, Item=item(n, 100)))
    node.stop()
    client = dev(data_dir=tmp_path / "data").client()
    for number in range(12):
        client.put_item(TableName=TABLE, Item=item(number, 100))


def test_a_table_has_a_burst_and_then_every_operation_is_throttled_without_effect(dev):
    node = dev("--enforce-capacity")
    client = node.client(region="eu-north-1")
    create(client, **units(1, 1))
    response = overdraw(client)
    assert reason(response) == (PROVISIONED, "TableWriteProvisionedThroughputExceeded", f"table/{TABLE}")
    assert ":eu-north-1:" in response["ThrottlingReasons"][0]["resource"]

    key = {"id": {"S": "new"}}
    insert = f"INSERT INTO {TABLE} VALUE {{'id': 'new'}}"
    for request in (
        lambda: client.update_item(TableName=TABLE, Key=key),
        lambda: client.delete_item(TableName=TABLE, Key={"id": {"S": "0"}}),
        lambda: client.batch_write_item(RequestItems={TABLE: [{"PutRequest": {"Item": key}}]}),
        lambda: client.execute_statement(Statement=insert),
    ):
        with pytest.raises(ClientError, match=PROVISIONED):
            request()
    (statement,) = client.batch_execute_statement(Statements=[{"Statement": insert}])["Responses"]
    assert statement["Error"]["Code"] == "ProvisionedThroughputExceeded"

    create_table(client, "other")
    puts = [{"Put": {"TableName": name, "Item": key}} for name in ("other", TABLE)]
    # boto3 sends a client token.
    with pytest.raises(ClientError, match=PROVISIONED):
        client.transact_write_items(TransactItems=puts)
    client.meta.service_model.operation_model("TransactWriteItems").idempotent_members.clear()
    with pytest.raises(ClientError, match=r"\[None, ProvisionedThroughputExceeded\]"):
        client.transact_write_items(TransactItems=puts)
    assert client.scan(TableName="other", ConsistentRead=True)["Count"] == 0
    batch = {name: [{"PutRequest": {"Item": key}}] for name in ("other", TABLE)}
    assert client.batch_write_item(RequestItems=batch)["UnprocessedItems"] == {TABLE: batch[TABLE]}

    stored = client.scan(TableName=TABLE, ConsistentRead=True, ProjectionExpression="id")["Items"]
    assert sorted(found["id"]["S"] for found in stored) == ["0", "1", "2"]
    response = until_throttled(lambda _: client.scan(TableName=TABLE, ConsistentRead=True, Select="COUNT"))
    assert reason(response)[:2] == (PROVISIONED, "TableReadProvisionedThroughputExceeded")

    client.update_table(TableName=TABLE, **units(1000, 1000))

    def is_served():
        try:
            return client.put_item(TableName=TABLE, Item=key)
        except ClientError:
            return None

    eventually("the new units to repay the debt", is_served, 30)


def test_the_retry_of_a_committed_transaction_is_never_cancelled(dev):
    client = dev("--enforce-capacity").client()
    create(client, **units(1, 1))
    request = {"TransactItems": [{"Put": {"TableName": TABLE, "Item": item(0, 300)}}], "ClientRequestToken": "once"}
    client.transact_write_items(**request)
    with pytest.raises(ClientError) as throttled:
        client.transact_write_items(**request)
    assert throttled.value.response["Error"]["Code"] == PROVISIONED


def test_a_failed_condition_costs_the_size_of_the_stored_item(dev):
    client = dev("--enforce-capacity").client()
    create(client, **units(1, 1))
    for key, kibibytes in [("large", 100)] + [(number, 1) for number in range(20)]:
        client.put_item(TableName=TABLE, Item=item(key, kibibytes))

    def delete(_):
        try:
            client.delete_item(TableName=TABLE, Key={"id": {"S": "large"}}, ConditionExpression="attribute_not_exists(id)")
        except client.exceptions.ConditionalCheckFailedException as failed:
            assert "Item" not in failed.response

    assert until_throttled(delete, attempts=5)["Error"]["Code"] == PROVISIONED


def test_small_puts_are_not_priced_like_the_large_ones_before_them(dev):
    client = dev("--enforce-capacity").client()
    create(client, **units(1, 1))
    client.put_item(TableName=TABLE, Item=item("large", 240))
    # The burst has 60 units left.
    puts = [{"PutRequest": {"Item": item(number)}} for number in range(25)]
    assert client.batch_write_item(RequestItems={TABLE: puts})["UnprocessedItems"] == {}


def test_an_index_throttles_its_table_and_on_demand_maxima_have_their_own_exception(dev):
    node = dev("--enforce-capacity")
    client = node.client()
    index = {"IndexName": "by-city", "KeySchema": [{"AttributeName": "city", "KeyType": "HASH"}], "Projection": {"ProjectionType": "ALL"}}
    attributes = [{"AttributeName": name, "AttributeType": "S"} for name in ("id", "city")]
    create(client, AttributeDefinitions=attributes, GlobalSecondaryIndexes=[index | units(1000, 1)], **units(1000, 1000))
    # Items without a city cost nothing in the index.
    for number in range(10):
        client.put_item(TableName=TABLE, Item=item(f"plain-{number}", 100))
    response = overdraw(client, {"city": {"S": "Oslo"}})
    assert reason(response) == (PROVISIONED, "IndexWriteProvisionedThroughputExceeded", f"table/{TABLE}/index/by-city")

    create(client, "capped", BillingMode="PAY_PER_REQUEST", OnDemandThroughput={"MaxWriteRequestUnits": 1})
    response = until_throttled(lambda n: client.put_item(TableName="capped", Item=item(n, 140)))
    assert reason(response) == ("ThrottlingException", "TableWriteMaxOnDemandThroughputExceeded", "table/capped")


def start(cluster, capacity):
    rides = cluster()
    rides.write(f"spec:\n  nodes: 3\n  drainSeconds: 0\n  capacity: {capacity}\n")
    rides.start()
    rides.wait_for_condition("Progressing", "False")
    return rides


@pytest.mark.part("capacity")
def test_batch_writer_finishes_a_throttled_load_with_every_item_written(cluster):
    rides = start(cluster, "{tableLimit: {writeUnits: 100}}")
    # The cluster does not enforce provisioned units, but counts what they would reject.
    create(rides.client(), **units(1, 1))
    # Like the SDK's default for DynamoDB, these clients retry a batch that is throttled entirely.
    tables = [resource(url, retries=10).Table(TABLE) for url in rides.urls()]

    def load(node):
        with tables[node].batch_writer() as writer:
            for number in range(300):
                writer.put_item(Item={"id": f"{node}-{number}"})

    began = time.monotonic()
    with ThreadPoolExecutor() as pool:
        list(pool.map(load, range(3)))
    assert time.monotonic() - began > 900 / 100 - 4
    assert rides.client().scan(TableName=TABLE, Select="COUNT", ConsistentRead=True)["Count"] == 900
    writes = {"table": TABLE, "direction": "write"}
    assert total(rides, "ringkv_capacity_consumed_units_total", **writes) == 900
    assert total(rides, "ringkv_capacity_throttled_total", **writes, enforced="true") > 0
    assert total(rides, "ringkv_capacity_throttled_total", **writes, enforced="false") > 300
    assert total(rides, "ringkv_capacity_limit_units", **writes, limit="table_limit") == 3 * 100

    def row():
        status, out, _ = rides.run("top", "tables", "-o", "json")
        return status == 0 and [row for row in json.loads(out) if row["write"]["unitsPerSecond"] > 0]

    (found,) = eventually("the table in top", row, every=0.5)
    assert (found["table"], found["write"]["limit"], found["write"]["enforced"]) == (TABLE, 100, True)
    wait_for(rides, "capacity_exceeded", table=TABLE)


class Writers:
    """Threads that put distinct items, and record the outcome of each."""

    def __init__(self, table):
        self.table, self.numbers = table, itertools.count()
        self.admitted, self.throttled, self.failed = [], [], []

    def write(self, url, stopped, pause, batch):
        client = RawClient(url)
        while not stopped.wait(pause):
            keys = [str(next(self.numbers)) for _ in range(batch)]
            try:
                puts = [{"PutRequest": {"Item": {"id": {"S": key}}}} for key in keys]
                left = client.call("BatchWriteItem", RequestItems={self.table: puts})["UnprocessedItems"].get(self.table, [])
                left = {put["PutRequest"]["Item"]["id"]["S"] for put in left}
            except ApiError as error:
                if error.status != 400:
                    self.failed += keys
                    continue
                left = set(keys)
            except OSError:
                self.failed += keys
                continue
            self.throttled += left
            self.admitted += [key for key in keys if key not in left]

    @contextmanager
    def running(self, urls, pause=0.005, batch=1):
        stopped = threading.Event()
        with ThreadPoolExecutor(len(urls)) as pool:
            threads = [pool.submit(self.write, url, stopped, pause, batch) for url in urls]
            try:
                yield self
            finally:
                stopped.set()
            for thread in threads:
                thread.result()

    def rate(self, count):
        """Waits until `count` more items are admitted, and returns their rate per second."""
        before, began = len(self.admitted), time.monotonic()
        eventually(f"{count} admitted writes", lambda: len(self.admitted) >= before + count, 120)
        return (len(self.admitted) - before) / (time.monotonic() - began)


@pytest.mark.part("capacity")
def test_the_limit_holds_and_the_burst_is_not_refilled_when_the_metadata_leader_is_lost(cluster, log_result):
    rides = start(cluster, "{enforce: All}")
    create(rides.client(), **units(1000, 20))
    for number in range(61):
        rides.client(retries=10).put_item(TableName=TABLE, Item=item(f"large-{number}", 100))
    rides.kill_operator()
    leader = max(find(rides, "leader_elected", table="(metadata)"), key=lambda line: line["term"])["node"]
    others = [name for name in rides.names if name != leader]
    with Writers(TABLE).running([rides.url(name) for name in others] * 3) as writers:
        eventually("the end of the burst", lambda: len(writers.throttled) > 500)
        writers.rate(100)
        before = writers.rate(400)
        rides.kill_node(leader)
        after = writers.rate(600)
    log_result(f"{before:.1f} writes per second before the loss, and {after:.1f} after it, for a limit of 20")
    assert 17 <= before <= 23 and 16 <= after <= 23
    pages = rides.client(others[0]).get_paginator("scan").paginate(TableName=TABLE, ConsistentRead=True, ProjectionExpression="id")
    stored = {found["id"]["S"] for page in pages for found in page["Items"]}
    assert len(writers.throttled) > len(writers.admitted)
    assert stored >= set(writers.admitted) and not stored & set(writers.throttled)


@pytest.mark.part("capacity")
def test_under_overload_the_noisy_table_is_limited_and_its_neighbour_is_not(cluster):
    rides = start(cluster, "{enforce: None}")
    for name in ("noisy", "light"):
        create_table(rides.client(), name)
    first, second, _ = rides.urls()
    # The tables use different nodes, which learn of each other from the metadata leader.
    with Writers("light").running([second], pause=0.02) as light:
        with Writers("noisy").running([first] * 150, pause=0, batch=25) as noisy:
            eventually("the noisy table to be throttled", lambda: noisy.throttled, 120)
            assert total(rides, "ringkv_throttled_requests_total", reason="table_share") > 0
            assert total(rides, "ringkv_capacity_table_concurrency_limit") > 0
            light.rate(50)
        assert not light.throttled and not light.failed
        eventually("the limit to be removed", lambda: total(rides, "ringkv_capacity_table_concurrency_limit") == 0, every=0.5)


@pytest.mark.part("capacity")
def test_auto_scaling_raises_the_units_and_cost_compares_the_recorded_usage(cluster):
    rides = start(cluster, "{enforce: All}")
    client = dynamodb(rides.urls()[0])
    create(client, **units(5, 5))

    def scale(minimum, maximum, target):
        request = admin.message("000000000000", TABLE, None, admin.message(minimum, maximum, target))
        return admin.call(rides, rides.names[1], "SetAutoScaling", request)

    assert scale(5, 8, 95) is None, "the target is too high"
    assert scale(5, 8, 50) == admin.message(1) and scale(5, 8, 50) == b"", "only the first call changes it"

    def throughput():
        return client.describe_table(TableName=TABLE)["Table"]["ProvisionedThroughput"]

    with Writers(TABLE).running(rides.urls(), pause=0.1):
        eventually("the units to rise", lambda: throughput()["WriteCapacityUnits"] == 8, 300, every=1)
    assert throughput()["ReadCapacityUnits"] == 5 and "LastIncreaseDateTime" in throughput()
    assert wait_for(rides, "capacity_scaled", table=TABLE)["detail"] == "write units from 5 to 8"

    def cost(*arguments):
        return rides.run("cost", "--prices", REPOSITORY / "examples/prices.yaml", *arguments)

    def check_estimates():
        status, out, err = cost("-o", "json")
        assert status == 0, err
        rows = {(row["class"], row["mode"]): row for row in json.loads(out)}
        assert len(rows) == 6 and all(row["table"] == TABLE and row["recordedMinutes"] >= 2 and row["capacity"] > 0 for row in rows.values())
        assert rows["Standard", "OnDemand"]["storage"] > rows["InfrequentAccess", "OnDemand"]["storage"] > 0

    check_estimates()
    assert "best" in cost("--table", TABLE)[1]
    status, _, err = cost("--table", "none")
    assert status == 64 and "table" in err, err
    rides.stop()
    rides.start()
    check_estimates()
    assert rides.client().list_tables()["TableNames"] == [TABLE]


def start_with_one_replica(cluster, capacity):
    """Returns a cluster in which a node that is killed stays down, and so do its partitions."""
    rides = cluster(threads=2)
    rides.write(f"spec:\n  nodes: 3\n  replicationFactor: 1\n  drainSeconds: 0\n  capacity: {capacity}\n")
    rides.start()
    rides.wait_for_condition("Progressing", "False")
    # These units give the table enough partitions for every node to have some.
    create(rides.client(), **units(100_000, 100_000))
    create_table(rides.client(), "other")
    rides.kill_operator()
    return rides


def keys_by_availability(url):
    """Returns keys that can be written, and keys that cannot."""

    def is_available(key):
        try:
            return RawClient(url, seconds=3).put(TABLE, key, 0) == {}
        except (ApiError, OSError):
            return False

    keys = [str(number) for number in range(60)]
    with ThreadPoolExecutor(len(keys)) as pool:
        available = list(itertools.compress(keys, pool.map(is_available, keys)))
    return available, [key for key in keys if key not in available]


@pytest.mark.part("capacity")
def test_requests_to_a_lost_partition_do_not_throttle_the_other_partitions(cluster):
    rides = start_with_one_replica(cluster, "{enforce: None}")
    rides.kill_node(rides.names[2])
    url = rides.url(rides.names[0])
    available, lost = keys_by_availability(url)
    assert available and lost
    with ThreadPoolExecutor(201) as pool:
        # A table is limited only while another one is in use.
        pool.submit(RawClient(url).get, "other", "0")
        stuck = [pool.submit(RawClient(url).put, TABLE, lost[0], 1) for _ in range(200)]
        eventually("a limit", lambda: total(rides, "ringkv_capacity_table_concurrency_limit") > 0)
        for key in available:
            RawClient(url).put(TABLE, key, 1)
        assert not any(request.done() for request in stuck)


@pytest.mark.part("capacity")
def test_without_a_metadata_quorum_traffic_continues_within_the_limit(cluster, log_result):
    rides = start_with_one_replica(cluster, "{tableLimit: {readUnits: 50}}")
    url = rides.url(rides.names[0])
    for name in rides.names[1:]:
        rides.kill_node(name)
    available, _ = keys_by_availability(url)
    client, admitted, began = RawClient(url), [], time.monotonic()
    while time.monotonic() < began + 10:
        try:
            client.get(TABLE, available[0])
            admitted.append(time.monotonic())
        except ApiError as error:
            assert error.name == "ThrottlingException"
    gap = max(b - a for a, b in itertools.pairwise([began, *admitted, began + 10]))
    log_result(f"{len(admitted)} reads in 10 s, and at most {gap:.2f} s between two")
    # The node has a third of the rate, and a credit of 25 units.
    assert gap < 1 and 140 <= len(admitted) <= 210
