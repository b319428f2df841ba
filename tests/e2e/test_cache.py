"""The proxies of a local cluster: what they cache, and what invalidates it.

The crate kv-cache simulates the races. test_cache_failures.py covers crashes and restarts.
"""

import json
import re
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from harness import backups, grpc
from harness.binaries import REPOSITORY
from harness.cache import cache_document, declare, document, metric, proxy_name, served, start, until_hit, wait_for_proxy
from harness.client import RawClient, create_table
from harness.cluster import Cluster
from harness.metrics import expressions, family, parse_openmetrics, scrape, selectors
from harness.regions import World, add_replica
from harness.wait import eventually
from test_access import DENIED, UNKNOWN, connect, environment, outcome
from test_backups import command, try_command
from test_splits import split

#: An invalidation must arrive well before the bound of five seconds, which would hide its loss.
SECONDS = 3
TABLES = [
    {"name": "around", "writePolicy": "WriteAround"},
    {"name": "back", "writePolicy": "WriteBack", "writeBack": {"delay": "2s"}},
    {"name": "lossy", "writePolicy": "WriteBack", "writeBack": {"delay": "5s", "acknowledge": "Immediately"}},
    {"name": "test-*"},
]


def key(name):
    return {"id": {"S": name}}


def item(name, value, **more):
    return key(name) | {"v": {"N": str(value)}} | more


def reader(client, table, name):
    return lambda: client.get_item(TableName=table, Key=key(name))


def value_of(response):
    return int(response["Item"]["v"]["N"]) if "Item" in response else None


def wait_for_value(read, expected, seconds=SECONDS):
    """Waits until a read returns a value, and checks that the cache then holds it."""
    eventually(f"the value {expected}", lambda: value_of(read()) == expected, seconds, every=0.01)
    assert value_of(until_hit(read)) == expected


def wait_for_count(read, expected):
    eventually(f"{expected} items", lambda: read()["Count"] == expected, SECONDS, every=0.01)
    assert until_hit(read)["Count"] == expected


class Tier:
    """One node with two proxies, and a client for each."""

    def __init__(self, root):
        self.rides = Cluster(root, nodes=1)
        self.names = start(self.rides, replicas=2, tables=TABLES)
        self.direct = self.rides.client()
        self.first, self.second = map(self.rides.client, self.names)

    def metric(self, name, **labels):
        return metric(self.rides, self.names[0], name, **labels)


@pytest.fixture(scope="module")
def tier(tmp_path_factory):
    tier = Tier(tmp_path_factory.mktemp("cache"))
    yield tier
    tier.rides.close()


@pytest.fixture
def table(tier, request):
    name = re.sub(r"\W|_", "-", request.node.name)
    create_table(tier.first, name)
    return name


def test_the_example_caches_bookings_and_passes_on_other_tables(tmp_path):
    rides = Cluster(tmp_path)
    rides.file.write_text((REPOSITORY / "examples/cache.yaml").read_text())
    rides.start()
    name = wait_for_proxy(rides)
    listed = eventually("the endpoint", lambda: [one["url"] for one in rides.status()["endpoints"] if one["name"] == "cache"])
    assert listed == [rides.url(name)]
    proxy = rides.client(name)
    for table in ("bookings", "others"):
        create_table(proxy, table)
        rides.client().put_item(TableName=table, Item=item("a", 1))
    read = reader(proxy, "bookings", "a")
    wait_for_value(read, 1)
    for value, node in enumerate(rides.names, 2):
        rides.client(node).put_item(TableName="bookings", Item=item("a", value))
        wait_for_value(read, value)
    assert {served(reader(proxy, "others", "a")()) for _ in range(3)} == {"bypass"}
    rides.stop()
    assert not rides.is_running(name)


def test_only_eventual_reads_use_the_cache(tier, table):
    until_hit(reader(tier.first, table, "other"))
    read = reader(tier.first, table, "a")
    assert [(served(response), value_of(response)) for response in (read(), read())] == [("miss", None), ("hit", None)]
    tier.direct.put_item(TableName=table, Item=item("a", 1))
    strong = tier.first.get_item(TableName=table, Key=key("a"), ConsistentRead=True)
    assert (served(strong), value_of(strong)) == ("bypass", 1)
    wait_for_value(read, 1)
    assert served(tier.first.transact_get_items(TransactItems=[{"Get": {"TableName": table, "Key": key("a")}}])) == "bypass"
    projected = tier.first.get_item(TableName=table, Key=key("a"), ProjectionExpression="v")
    assert (served(projected), projected["Item"]) == ("hit", {"v": {"N": "1"}})
    assert served(tier.first.batch_get_item(RequestItems={table: {"Keys": [key("a"), key("other")]}})) == "hit"


def test_a_page_with_large_expressions_is_not_cached(tier, table):
    def scan(length):
        return lambda: tier.first.scan(TableName=table, FilterExpression="v = :v", ExpressionAttributeValues={":v": {"S": "x" * length}})

    until_hit(scan(60_000))
    assert served(scan(70_000)()) == "bypass"


@pytest.mark.parametrize("writer", ["direct", "first", "second"])
def test_every_kind_of_write_invalidates_items_and_scans(tier, table, writer):
    client, read = getattr(tier, writer), reader(tier.first, table, "a")
    two = [{"Put": {"TableName": table, "Item": item(name, 4)}} for name in "ab"]
    wait_for_value(read, None)
    for write, value, count in [
        (lambda: client.put_item(TableName=table, Item=item("a", 1)), 1, 1),
        (lambda: client.update_item(TableName=table, Key=key("a"), UpdateExpression="SET v = v + v"), 2, 1),
        (lambda: client.batch_write_item(RequestItems={table: [{"PutRequest": {"Item": item("a", 3)}}]}), 3, 1),
        (lambda: client.transact_write_items(TransactItems=two), 4, 2),
        (lambda: client.execute_statement(Statement=f"UPDATE \"{table}\" SET v = 5 WHERE id = 'a'"), 5, 2),
        (lambda: client.delete_item(TableName=table, Key=key("a")), None, 1),
    ]:
        write()
        assert writer != "first" or value_of(read()) == value, "a client reads its own writes"
        wait_for_value(read, value)
        wait_for_count(lambda: tier.first.scan(TableName=table), count)


def test_a_write_invalidates_only_the_queries_on_its_partition_key(tier):
    table = "test-queries"
    attributes = [{"AttributeName": name, "AttributeType": kind} for name, kind in (("id", "S"), ("v", "N"), ("city", "S"))]
    index = {"IndexName": "by-city", "KeySchema": [{"AttributeName": "city", "KeyType": "HASH"}], "Projection": {"ProjectionType": "ALL"}}
    keys = [{"AttributeName": "id", "KeyType": "HASH"}, {"AttributeName": "v", "KeyType": "RANGE"}]
    tier.first.create_table(TableName=table, AttributeDefinitions=attributes, KeySchema=keys, GlobalSecondaryIndexes=[index], BillingMode="PAY_PER_REQUEST")
    backups.wait_for_table(tier.first, table)

    def query(attribute, value, **more):
        return lambda: tier.first.query(TableName=table, KeyConditionExpression=f"{attribute} = :v", ExpressionAttributeValues={":v": {"S": value}}, **more)

    of_a, of_b, in_oslo = query("id", "a"), query("id", "b"), query("city", "Oslo", IndexName="by-city")
    for read in (of_a, of_b, in_oslo):
        wait_for_count(read, 0)
    for count in (1, 2):
        tier.direct.put_item(TableName=table, Item=item("a", count, city={"S": "Oslo"}))
        wait_for_count(of_a, count)
        wait_for_count(in_oslo, count)
    assert served(of_b()) == "hit"
    assert query("id", "a", ScanIndexForward=False, Limit=1)()["Items"][0]["v"] == {"N": "2"}
    assert until_hit(query("id", "a", ProjectionExpression="v"))["Items"] == [{"v": {"N": "1"}}, {"v": {"N": "2"}}]
    assert until_hit(of_a)["Items"] == of_a()["Items"] == [item("a", value, city={"S": "Oslo"}) for value in (1, 2)]


def test_a_split_loses_no_invalidation_and_a_new_table_starts_empty(tier, table):
    reads = {name: reader(tier.first, table, name) for name in "abcdefgh"}
    for value, name in enumerate("ceg"):
        for other, read in reads.items():
            tier.direct.put_item(TableName=table, Item=item(other, value))
            wait_for_value(read, value)
        split(tier.rides, table, key(name))
    tier.direct.delete_table(TableName=table)
    tier.direct.get_waiter("table_not_exists").wait(TableName=table, WaiterConfig={"Delay": 1, "MaxAttempts": 20})
    eventually("the deletion", lambda: outcome(reads["a"]) == "ResourceNotFoundException", SECONDS)
    create_table(tier.direct, table)
    assert value_of(reads["a"]()) is None


def test_a_leaderless_table_is_passed_on_but_never_cached(tier):
    table, tags = "test-leaderless", [{"Key": "ringkv:replication", "Value": "leaderless"}, {"Key": "ringkv:n", "Value": "1"}]
    tier.first.create_table(TableName=table, BillingMode="PAY_PER_REQUEST", Tags=tags, **backups.ID_KEY)
    backups.wait_for_table(tier.first, table)
    for value, client in enumerate((tier.first, tier.direct, tier.second)):
        client.put_item(TableName=table, Item=item("a", value))
        response = reader(tier.first, table, "a")()
        assert (served(response), value_of(response)) == ("bypass", value)


def test_write_through_stores_a_put_and_write_around_does_not(tier, table):
    create_table(tier.first, "around")
    for name, expected in ((table, "hit"), ("around", "miss")):
        until_hit(reader(tier.first, name, "other"))
        tier.first.put_item(TableName=name, Item=item("a", 1))
        response = reader(tier.first, name, "a")()
        assert (served(response), value_of(response)) == (expected, 1)


def test_write_back_combines_puts_and_acknowledges_them_after_the_commit(tier):
    create_table(tier.first, "back")
    before, stored = tier.metric("ringkv_cache_combined_writes_total"), RawClient(tier.rides.urls()[0]).get

    def put(value):
        RawClient(tier.rides.url(tier.names[0])).put("back", "a", value)
        return RawClient(tier.rides.urls()[0]).get("back", "a")

    with ThreadPoolExecutor(8) as pool:
        assert None not in list(pool.map(put, range(8)))
    assert tier.metric("ringkv_cache_combined_writes_total") > before
    assert value_of(reader(tier.first, "back", "a")()) == stored("back", "a")


def test_other_operations_follow_a_put_that_was_acknowledged_immediately(tier):
    create_table(tier.first, "lossy")
    tier.first.put_item(TableName="lossy", Item=item("a", 1))
    assert RawClient(tier.rides.urls()[0]).get("lossy", "a") is None and tier.metric("ringkv_cache_dirty_bytes") > 0
    updated = tier.first.update_item(TableName="lossy", Key=key("a"), UpdateExpression="SET v = v + v", ReturnValues="ALL_NEW")
    assert updated["Attributes"] == item("a", 2)


def test_the_grpc_api_shares_the_cache(tier, table):
    def field(number, value):
        return bytes([number << 3 | 2, len(value)]) + value

    tier.direct.put_item(TableName=table, Item=item("a", 7))
    wait_for_value(reader(tier.first, table, "a"), 7)
    hits = tier.metric("ringkv_cache_requests_total", result="hit")
    request = field(1, table.encode()) + field(2, field(1, field(1, b"id") + field(2, field(1, b"a"))))
    eventual = field(3, field(1, b""))
    response = grpc.call(tier.rides.config(tier.names[0])["listen"]["kv"], "/ringkv.kv.v1.Kv/Get", request + eventual)
    assert field(1, b"v") + field(2, field(2, b"7")) in response
    assert tier.metric("ringkv_cache_requests_total", result="hit") == hits + 1


def test_commands_show_flush_and_warm_all_proxies(tier, table):
    backups.put_all(tier.direct, table, [item(str(number), number) for number in range(50)])
    reads = [reader(client, table, "7") for client in (tier.first, tier.second)]
    for read in reads:
        wait_for_value(read, 7)
    proxies = json.loads(command(tier.rides, "cache", "status", "-o", "json"))["proxies"]
    assert sorted(proxy["name"] for proxy in proxies if proxy["ready"]) == tier.names
    assert command(tier.rides, "cache", "flush", "--table", table).count("removed 1 entries") == 2
    assert [served(read()) for read in reads] == ["miss", "miss"]
    assert command(tier.rides, "cache", "warm", "--table", table).count("loaded 49 entries") == 2
    assert {served(reader(tier.second, table, str(number))()) for number in range(50)} == {"hit"}
    status, _, err = try_command(tier.rides, "cache", "flush", "other")
    assert status != 0 and "the running caches are rides-cache" in err, err


def test_alerts_and_dashboards_use_metrics_that_a_proxy_exports(tier):
    kinds, labels = parse_openmetrics(scrape(tier.rides, tier.names[0]))
    queried = [(family(name), by) for _, expression in expressions() for name, by in selectors(expression) if name.startswith("ringkv_cache_")]
    assert len(queried) > 10
    for name, by in queried:
        assert name in kinds and by <= labels[name] | {"namespace", "cache", "pod"}, name


@pytest.mark.part("cache")
def test_the_deletion_of_an_expired_item_invalidates_it(tier, table):
    tier.direct.put_item(TableName=table, Item=item("a", 1, until={"N": str(int(time.time()) - 60)}))
    read = reader(tier.first, table, "a")
    wait_for_value(read, 1)
    tier.first.update_time_to_live(TableName=table, TimeToLiveSpecification={"Enabled": True, "AttributeName": "until"})
    eventually("the deletion", lambda: RawClient(tier.rides.urls()[0]).get(table, "a") is None, 120, every=0.2)
    wait_for_value(read, None)


@pytest.mark.part("cache")
def test_hits_are_free_but_misses_are_throttled(tier, table):
    backups.put_all(tier.direct, table, [item(str(number), number, pad={"S": "x" * 300_000}) for number in range(20)])
    read = reader(tier.first, table, "0")
    wait_for_value(read, 0)
    tier.first.update_table(TableName=table, OnDemandThroughput={"MaxReadRequestUnits": 1})
    outcomes = {outcome(reader(tier.first, table, str(number))) for number in range(1, 20)}
    assert "ThrottlingException" in outcomes
    assert {served(read()) for _ in range(20)} == {"hit"}


@pytest.mark.part("cache")
def test_memory_and_age_bound_the_entries(cluster):
    rides = cluster(nodes=1)
    (name,) = start(rides, memory="4Mi", queryTtl="1s")
    proxy = rides.client(name)
    create_table(proxy, "large")
    hot = reader(proxy, "large", "hot")
    until_hit(hot)
    for number in range(200):
        proxy.put_item(TableName="large", Item=item(str(number), number, pad={"S": "x" * 50_000}))
        assert served(hot()) == "hit", "the least recently used entry goes first"
    assert metric(rides, name, "ringkv_cache_bytes") <= 4 << 20 and metric(rides, name, "ringkv_cache_evictions_total") > 100
    assert served(reader(proxy, "large", "0")()) == "miss"
    assert sum(page["Count"] for page in proxy.get_paginator("scan").paginate(TableName="large")) == 200
    assert served(hot()) == "hit", "a scan evicts no hot item"
    until_hit(lambda: proxy.scan(TableName="large", Limit=1))
    eventually("the page to expire", lambda: served(proxy.scan(TableName="large", Limit=1)) == "miss", 10)


@pytest.mark.part("cache")
def test_a_partition_that_no_client_reads_is_not_polled(cluster):
    rides = cluster(nodes=1)
    (name,) = start(rides, itemTtl="2s", queryTtl="2s")
    proxy = rides.client(name)
    create_table(proxy, "idle")
    read = reader(proxy, "idle", "a")
    until_hit(read)
    time.sleep(12)
    before = metric(rides, name, "ringkv_cache_invalidations_total")
    rides.client().put_item(TableName="idle", Item=item("a", 1))
    time.sleep(6)
    assert metric(rides, name, "ringkv_cache_invalidations_total") == before
    assert metric(rides, name, "ringkv_cache_staleness_seconds") < 5
    assert served(read()) == "bypass"
    until_hit(read)
    assert read()["Item"] == item("a", 1)


@pytest.mark.part("cache")
def test_keys_roles_policies_and_tls_apply_to_hits(cluster):
    secure = {"auth": {"mode": "Generated"}, "clientTls": {}}
    keys = document("KvAccessKey", "other", {"role": "ReadOnly", "tables": ["other"]})
    rides = cluster(nodes=1)
    (name,) = start(rides, secure, keys + document("KvAccessKey", "app", {"role": "ReadOnly"}))
    url = rides.url(name).replace("http:", "https:")
    admin, app, other = (connect(environment(rides, key), url) for key in ("rides-credentials", "app", "other"))
    arn = create_table(admin, "bookings")["TableArn"]
    admin.put_item(TableName="bookings", Item=item("a", 1))
    wait_for_value(reader(app, "bookings", "a"), 1)
    assert outcome(reader(other, "bookings", "a")) == outcome(other.describe_table, TableName="bookings") == DENIED
    assert outcome(app.put_item, TableName="bookings", Item=item("a", 2)) == outcome(app.delete_table, TableName="bookings") == DENIED
    assert outcome(reader(connect(environment(rides, "app"), rides.url(name)), "bookings", "a")) == DENIED, "TLS is required"

    declare(rides, secure, keys)
    eventually("the revocation", lambda: outcome(reader(app, "bookings", "a")) == UNKNOWN, 20)
    read = reader(admin, "bookings", "a")
    until_hit(read)
    statement = {"Effect": "Deny", "Principal": "*", "Action": "dynamodb:GetItem", "Resource": arn}
    connect(environment(rides, "rides-credentials")).put_resource_policy(ResourceArn=arn, Policy=json.dumps({"Statement": statement}))
    eventually("the policy", lambda: outcome(read) == DENIED, SECONDS)


@pytest.mark.part("cache")
def test_a_table_that_is_restored_under_its_name_is_read_anew(cluster, tmp_path):
    (tmp_path / "backups").mkdir()
    rides = cluster(nodes=1)
    (name,) = start(rides, {"backup": {"location": {"url": f"file://{tmp_path}/backups"}, "interval": "1s"}})
    rides.wait_for_condition("BackupReady", "True")
    proxy = rides.client(name, retries=5)
    create_table(proxy, "bookings")
    proxy.put_item(TableName="bookings", Item=item("a", 1))
    arn = backups.back_up(proxy, "bookings")
    proxy.put_item(TableName="bookings", Item=item("a", 2))
    read = reader(proxy, "bookings", "a")
    wait_for_value(read, 2)
    rides.client().delete_table(TableName="bookings")
    rides.client().get_waiter("table_not_exists").wait(TableName="bookings", WaiterConfig={"Delay": 1, "MaxAttempts": 20})
    assert backups.restore(rides.client(), arn, "bookings") == [item("a", 1)]
    eventually("the restored table", lambda: outcome(read) == "Success", SECONDS)
    wait_for_value(read, 1)


@pytest.mark.part("cache")
def test_a_write_in_another_region_invalidates_the_item(tmp_path):
    east, west = World(tmp_path, nodes=1)
    west.write("spec:" + west.file.read_text().split("\nspec:")[1] + cache_document())
    create_table(east.client(), "global")
    add_replica("global", east, west)
    wait_for_proxy(west)
    proxy = west.client(proxy_name(1))
    read = reader(proxy, "global", "a")
    wait_for_value(read, None)
    for value, client in enumerate((east.client(), proxy, east.client())):
        client.put_item(TableName="global", Item=item("a", value))
        for region in (east, west):
            eventually("the replication", lambda region=region, value=value: region.items("global") == {"a": item("a", value)})
        wait_for_value(read, value)
