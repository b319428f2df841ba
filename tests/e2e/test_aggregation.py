"""Aggregating pipelines count each event once, and equal a sequential model through faults."""

import json
import random
import signal
import time
from collections import defaultdict
from decimal import Context, Decimal

import pytest
from harness.client import RawClient, create_table
from harness.pipelines import Pipeline, create_source, scan
from harness.wait import eventually
from test_pipelines import example, wait_for_shards
from test_splits import split

pytestmark = pytest.mark.part("pipelines")

SOURCE, TARGET = "rides", "totals"
VALUES = {"rides": "count", "revenue": "sum(fare)", "low": "min(fare)", "top": "max(fare)", "mean": "avg(fare)"}
AGGREGATE = {"groupBy": ["city"], "window": {"size": "1m", "timeAttribute": "at", "lateness": "1h"}, "values": VALUES}


class Model:
    """Generates events, half of them for one city, and computes their totals sequentially."""

    def __init__(self, seed, cities=30):
        self.random, self.cities, self.fares, self.now = random.Random(seed), cities, defaultdict(list), int(time.time())

    def add(self, city, at, fare):
        self.fares[city, at - at % 60].append(Decimal(str(fare)))
        return {"city": city, "at": at, "fare": fare}

    def events(self, count):
        pick = self.random.randrange
        return [self.add(f"city#{pick(2) * pick(self.cities)}", self.now - pick(150), pick(-500, 9000) / 100) for _ in range(count)]

    def totals(self):
        divide = Context(prec=38).divide
        return {group: (len(all), sum(all), min(all), max(all), divide(sum(all), len(all))) for group, all in self.fares.items()}

    def wait(self, client, seconds=120):
        def stored():
            return {(item["city"]["S"], int(item["windowStart"]["N"])): tuple(Decimal(item[name]["N"]) for name in VALUES) for item in scan(client, TARGET)}

        def difference():
            return sorted(expected.items() ^ stored().items())[:6]

        expected = self.totals()
        eventually(lambda: f"the model's totals; these differ: {difference()}", lambda: not difference(), seconds, every=0.3)


def insert(url, events, prefix):
    client = RawClient(url)
    items = [
        {"id": {"S": f"{prefix}-{n}"}} | {name: {"S" if isinstance(value, str) else "N": str(value)} for name, value in event.items()}
        for n, event in enumerate(events)
    ]
    for start in range(0, len(items), 25):
        requests = {SOURCE: [{"PutRequest": {"Item": item}} for item in items[start : start + 25]]}
        while requests:
            requests = client.call("BatchWriteItem", RequestItems=requests)["UnprocessedItems"]


def settle(pipeline, workers):
    """Waits until all that is stored now has passed every tier, so that no count can follow."""
    for _ in range(pipeline.spec["aggregate"].get("tiers", 1)):
        since = time.monotonic()
        eventually("the workers catch up", lambda: all(worker.status()["lagSeconds"] + 3 < time.monotonic() - since for worker in workers), 120, every=0.2)


@pytest.mark.parametrize("tiers", [1, 2, 3])
def test_stream_totals_equal_the_model_through_faults(tiers, cluster, tmp_path, seed):
    rides, model = cluster(), Model(seed)
    rides.start()
    client, url = rides.client(), rides.urls()[0]
    create_source(client, SOURCE, "NEW_IMAGE")
    pipeline = Pipeline(tmp_path, rides.urls(), source={"table": SOURCE}, aggregate=AGGREGATE | {"tiers": tiers}, sink={"table": TARGET})
    workers = [pipeline.start(), pipeline.start()]
    wait_for_shards(workers, 2 * tiers, 2 * tiers)
    for step in range(6):
        # The victim is stopped right after a write, and so before the next checkpoint.
        victim = workers.pop(0)
        eventually("the victim has shards", lambda: victim.metric("shards") > 0)
        insert(url, model.events(300), step)
        before = victim.metric("writes_total")
        eventually("the victim writes", lambda: victim.metric("writes_total") > before + 3, every=0.002)
        victim.send_signal(signal.SIGSTOP if step % 2 else signal.SIGKILL)
        table, key = SOURCE, {"id": {"S": f"{step}-7"}}
        if tiers > 1 and step % 3 == 2:
            table, key = "pipeline.feed.tier-1", {"bucket": {"S": f"{step}.0"}, "shard": {"S": "a"}}
        split(rides, table, key)
        insert(url, model.events(300), f"{step}-later")
        model.wait(client)
        victim.send_signal(signal.SIGCONT)
        workers.append(victim if step % 2 else pipeline.start())

    # Updates and deletions are not events.
    client.update_item(TableName=SOURCE, Key={"id": {"S": "0-0"}}, UpdateExpression="SET fare = :f", ExpressionAttributeValues={":f": {"N": "1"}})
    client.delete_item(TableName=SOURCE, Key={"id": {"S": "0-1"}})
    settle(pipeline, workers)
    model.wait(client, 0)

    # A replay with new events in the same batches overlaps with what is stored.
    for worker in workers:
        assert worker.terminate() == 0
    insert(url, model.events(300), "last")
    pipeline.run("reset", "--to", "oldest")
    worker = pipeline.start()
    model.wait(client)
    settle(pipeline, [worker])
    model.wait(client, 0)
    assert pipeline.dead_letters(client) == []


def test_posts_count_once_through_retries_and_crashes(dev, tmp_path, seed):
    node, model = dev(), Model(seed)
    client = node.client()
    pipeline = Pipeline(tmp_path, [node.url], source={"http": {}}, aggregate=AGGREGATE | {"tiers": 2}, sink={"table": TARGET})
    first, second = pipeline.start(), pipeline.start()
    wait_for_shards((first, second), 1, 1)
    posts = {f"post-{n}": model.events(100) for n in range(40)}
    for key in list(posts)[:20]:
        assert first.post(posts[key], key) == (200, {"duplicate": False, "events": 100, "invalid": 0})
    before = first.metric("writes_total")
    eventually("a flush begins", lambda: first.metric("writes_total") > before + 3, every=0.002)
    first.kill()
    assert [second.post(events, key)[1]["duplicate"] for key, events in posts.items()] == [True] * 20 + [False] * 20
    model.wait(client)

    late = {"city": "Oslo", "at": model.now - 7200, "fare": 3}
    invalid = [late, {"city": "Oslo", "at": model.now}, 7]
    for _ in range(2):
        assert second.post(invalid, "invalid")[0] == 200
    eventually("three dead letters", lambda: len(pipeline.dead_letters(client)) == 3)
    reasons = {json.dumps(event): reason for reason, event in pipeline.dead_letters(client)}
    for event, reason in zip(invalid, ("is late", "fare is missing", "is invalid")):
        assert reason in reasons[json.dumps(event)]
    assert pipeline.try_run("redrive")[0] == 65
    model.add(**late)

    # Neither a replay nor a second redrive counts anything again.
    pipeline.run("reset", "--to", "oldest")
    assert second.post(model.events(100))[0] == 200
    model.wait(client)
    settle(pipeline, [second])
    assert "redriven: 0" in pipeline.try_run("redrive")[2]
    model.wait(client, 0)


def test_bad_posts_are_rejected_and_change_nothing(dev, tmp_path):
    node = dev()
    spec = example("city-totals.yaml") | {"source": {"http": {"secretName": "events"}}}
    pipeline = Pipeline(tmp_path, [node.url], **spec)
    pipeline.set_secret("events", {"token": "right\n"})
    worker = pipeline.start()
    worker.wait_for_state("Running")
    event, token = {"city": "Oslo", "at": int(time.time()), "fare": 1}, {"Authorization": "Bearer right"}
    assert worker.post([event], "first", **token)[0] == 200
    for body, key, headers, expected in (
        ([event], None, {}, 401),
        ([event], None, {"Authorization": "Bearer wrong"}, 401),
        ([event, event], "first", token, 422),
        ([event], "k" * 256, token, 400),
        (b"{}", None, token, 400),
        ([event] * 10_001, None, token, 413),
        ([event | {"city": f"{n:01000}"} for n in range(500)], None, token, 413),
    ):
        assert worker.post(body, key, **headers)[0] == expected
    assert [item["id"]["S"] for item in scan(node.client(), "pipeline.feed.journal")] == ["first"]

    # Events are not accepted while nothing would read them.
    control = {"scope": {"S": "control"}, "id": {"S": "control"}}
    node.client().update_item(TableName="pipeline.feed.checkpoints", Key=control, AttributeUpdates={"lost": {"Value": {"S": "expired"}}})
    worker.wait_for_state("DataLost")
    assert worker.post([event], **token)[0] == 503
    pipeline.run("reset", "--to", "oldest")
    worker.wait_for_state("Running")
    assert worker.post([event], **token)[0] == 200
    node.kill()
    assert worker.post([event], **token)[0] == 503


def test_a_sample_is_the_same_in_a_replay(dev, tmp_path):
    node = dev()
    client = node.client()
    create_source(client, SOURCE)
    insert(node.url, [{"fare": 1}] * 2000 + [{"tip": 1}] * 500, "ride")
    counts = []
    for name in ("first", "second"):
        aggregate = {"values": {"rides": "count"}, "sample": 0.25}
        worker = Pipeline(
            tmp_path, [node.url], name, source={"table": SOURCE}, filter="attribute_exists(fare)", aggregate=aggregate, sink={"table": name}
        ).start()
        eventually(
            "all records are read", lambda: sum(worker.metric(f'records_total{{outcome="{outcome}"}}') for outcome in ("aggregated", "filtered")) == 2500
        )
        assert worker.terminate() == 0
        counts += [int(item["rides"]["N"]) for item in scan(client, name)]
    assert counts[0] == counts[1] and 380 < counts[0] < 620, counts


@pytest.mark.parametrize("tiers", [1, 2])
def test_the_memory_limit_flushes_before_the_interval(tiers, dev, tmp_path):
    node = dev()
    aggregate = {"groupBy": ["city"], "values": {"rides": "count"}, "flushInterval": "5m", "memoryLimit": "1Mi", "tiers": tiers}
    worker = Pipeline(tmp_path, [node.url], source={"http": {}}, aggregate=aggregate, sink={"table": TARGET}).start()
    wait_for_shards([worker], tiers)
    for post in range(40):
        assert worker.post([{"city": f"{post}-{n}"} for n in range(500)])[0] == 200
    # The limit holds fewer than 4,000 groups.
    eventually("most groups are written", lambda: len(scan(node.client(), TARGET)) > 16_000, 180, every=2)


def test_buckets_that_exceed_an_item_are_divided(dev, tmp_path):
    node = dev()
    aggregate = {"groupBy": ["city"], "window": {"size": "1s", "timeAttribute": "at"}, "values": {"rides": "count"}, "tiers": 2}
    pipeline = Pipeline(tmp_path, [node.url], source={"http": {}}, aggregate=aggregate, sink={"table": TARGET})
    worker = pipeline.start()
    worker.wait_for_state("Running")
    pipeline.run("pause")
    wait_for_shards([worker], 0)
    # All windows of a city share a bucket, and each post fills half an item.
    for post in range(6):
        assert worker.post([{"city": "x" * 1000, "at": 200 * post + n} for n in range(200)])[0] == 200
    pipeline.run("resume")
    eventually("each window has a total", lambda: len(scan(node.client(), TARGET)) == 1200, 120, every=1)
    settle(pipeline, [worker])
    assert [item["rides"]["N"] for item in scan(node.client(), TARGET)] == ["1"] * 1200


def test_values_that_an_index_cannot_hold_do_not_stop_the_shard(dev, tmp_path):
    node = dev()
    client = node.client()
    keys = [{"AttributeName": "zone", "KeyType": "HASH"}, {"AttributeName": "city", "KeyType": "RANGE"}]
    client.create_table(
        TableName=TARGET,
        AttributeDefinitions=[{"AttributeName": name, "AttributeType": "S"} for name in ("id", "zone", "city")],
        KeySchema=[{"AttributeName": "id", "KeyType": "HASH"}],
        GlobalSecondaryIndexes=[{"IndexName": "by-zone", "KeySchema": keys, "Projection": {"ProjectionType": "ALL"}}],
        BillingMode="PAY_PER_REQUEST",
    )
    aggregate = {"groupBy": ["city", "zone"], "values": {"rides": "count"}}
    pipeline = Pipeline(tmp_path, [node.url], source={"http": {}}, aggregate=aggregate, sink={"table": TARGET})
    worker = pipeline.start()
    worker.wait_for_state("Running")
    assert worker.post([{"city": "x" * size, "zone": 1} for size in (0, 1022, 1023)])[1]["invalid"] == 1
    eventually("the valid events have totals", lambda: len(scan(client, TARGET)) == 2, every=0.2)
    assert [len(item["city"]["S"]) for item in scan(client, TARGET) if "city" in item] == [1022]
    assert len(pipeline.dead_letters(client)) == 1


def test_totals_never_overwrite_what_clients_have_written(dev, tmp_path):
    node = dev()
    client = node.client()
    create_table(client, TARGET)
    aggregate = {"groupBy": ["city"], "values": {"rides": "count"}, "tiers": 2}
    worker = Pipeline(tmp_path, [node.url], source={"http": {}}, aggregate=aggregate, sink={"table": TARGET}).start()
    worker.wait_for_state("Running")
    oslo, edits, until = {"id": {"S": "Oslo"}}, 0, time.monotonic() + 5
    while time.monotonic() < until:
        assert worker.post([{"city": "Oslo"}])[0] == 200
        client.update_item(TableName=TARGET, Key=oslo, UpdateExpression="ADD edits :one", ExpressionAttributeValues={":one": {"N": "1"}})
        edits += 1
    eventually("the total is complete", lambda: scan(client, TARGET)[0].get("rides") == {"N": str(edits)}, every=0.2)
    assert scan(client, TARGET)[0]["edits"] == {"N": str(edits)}
    tier = "pipeline.feed.tier-1"
    assert client.describe_time_to_live(TableName=tier)["TimeToLiveDescription"]["AttributeName"] == "expiresAt"
    assert min(int(item["expiresAt"]["N"]) for item in scan(client, tier)) > time.time() + 86_400

    bergen = {"id": {"S": "Bergen"}, "rides": {"N": "5000"}}
    client.put_item(TableName=TARGET, Item=bergen)
    worker.post([{"city": "Bergen"}])
    message = worker.wait_for_state("Misconfigured")
    assert "which no pipeline has written" in message and "Bergen" not in message, message
    worker.wait_for_line("Bergen")
    assert bergen in scan(client, TARGET)

    client.update_table(TableName="pipeline.feed.journal", StreamSpecification={"StreamEnabled": False})
    eventually("posts that no worker would read are rejected", lambda: worker.post([{"city": "Oslo"}])[0] == 503, every=0.5)


def share_target(client, pipeline):
    arn = client.describe_table(TableName=TARGET)["Table"]["TableArn"]
    client.tag_resource(ResourceArn=arn, Tags=[{"Key": f"ringkv.dev/pipeline.{pipeline}", "Value": "target"}])


def test_another_pipeline_does_not_add_to_the_totals(dev, tmp_path):
    node = dev()
    client = node.client()
    create_source(client, SOURCE)
    insert(node.url, [{}] * 5, "ride")
    spec = {"source": {"table": SOURCE}, "aggregate": {"values": {"rides": "count"}, "tiers": 2}, "sink": {"table": TARGET}}
    Pipeline(tmp_path, [node.url], "first", **spec).start().wait_for_state("Running")
    eventually("the total is written", lambda: scan(client, TARGET))
    share_target(client, "second")
    assert "totals of another pipeline" in Pipeline(tmp_path, [node.url], "second", **spec).start().wait_for_state("Misconfigured")
    assert [item["rides"]["N"] for item in scan(client, TARGET)] == ["5"]


def test_a_rename_can_be_reverted_and_a_tag_shares_the_target(dev, tmp_path):
    node = dev()
    client = node.client()
    create_source(client, SOURCE)

    def start(name, source=SOURCE, **aggregate):
        return Pipeline(
            tmp_path, [node.url], name, source={"table": source}, aggregate=aggregate | {"values": {"rides": "count"}}, sink={"table": TARGET}
        ).start()

    def expect(**totals):
        def stored():
            return {item["id"]["S"]: int(item["rides"]["N"]) for item in scan(client, TARGET)}

        eventually(lambda: f"{totals}, not {stored()}", lambda: stored() == totals, every=0.2)

    # A pipeline that cannot start claims nothing.
    start("typo", "misspelled").wait_for_state("SourceUnavailable")
    insert(node.url, [{"city": "Oslo"}], "before")
    old = start("old", groupBy=["city"])
    old.wait_for_state("Running")
    expect(Oslo=1)
    assert old.terminate() == 0
    insert(node.url, [{"city": "Oslo"}, {"city": "Bergen"}], "after")
    new = start("new", groupBy=["city"])
    assert "is the target of pipeline old" in new.wait_for_state("Misconfigured")
    assert new.terminate() == 0
    expect(Oslo=1)
    start("old", groupBy=["city"])
    expect(Oslo=2, Bergen=1)

    assert "add the tag ringkv.dev/pipeline.overall" in start("overall").wait_for_state("Misconfigured")
    share_target(client, "overall")
    expect(Oslo=2, Bergen=1, all=3)


def test_a_series_of_invalid_events_is_reported_until_one_counts(dev, tmp_path):
    node = dev()
    aggregate = {"groupBy": ["city"], "values": {"rides": "count"}}
    worker = Pipeline(tmp_path, [node.url], source={"http": {}}, aggregate=aggregate, sink={"table": TARGET}).start()
    worker.wait_for_state("Running")
    assert worker.post([{"town": "Oslo"}] * 99)[0] == 200
    eventually("99 dead letters", lambda: worker.metric("dead_letters_total") == 99)
    assert worker.status()["state"] == "Running"
    assert worker.post([{"town": "Oslo"}])[0] == 200
    worker.wait_for_state("RecordsFailing")
    assert worker.post([{"city": "Oslo"}])[0] == 200
    worker.wait_for_state("Running")


def test_an_unsuitable_table_is_reported(dev, tmp_path):
    node = dev()
    create_table(node.client(), TARGET)
    create_source(node.client(), SOURCE, "KEYS_ONLY")
    for name, source, target, message in (
        ("keys", {"http": {}}, TARGET, "must have the key id (S) and windowStart (N)"),
        ("view", {"table": SOURCE}, "other", "lacks new items"),
    ):
        worker = Pipeline(tmp_path, [node.url], name, source=source, aggregate=AGGREGATE, sink={"table": target}).start()
        assert message in worker.wait_for_state("Misconfigured")


def test_a_replay_is_rejected_once_a_tier_table_was_deleted(dev, tmp_path):
    node = dev()
    pipeline = Pipeline(tmp_path, [node.url], source={"http": {}}, aggregate=AGGREGATE | {"tiers": 2}, sink={"table": TARGET})
    wait_for_shards((pipeline.start(),), 2)
    pipeline.run("reset", "--to", "oldest")
    node.client().delete_table(TableName="pipeline.feed.tier-1")
    eventually("the table to go", lambda: "pipeline.feed.tier-1" not in node.client().list_tables()["TableNames"])
    assert "count events twice" in pipeline.try_run("reset", "--to", "oldest")[2]
    pipeline.run("reset", "--to", "latest")
