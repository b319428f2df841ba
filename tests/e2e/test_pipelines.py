"""Pipelines deliver every change in order, whatever happens to workers, shards and sinks."""

import asyncio
import base64
import gzip
import hashlib
import hmac
import json
import signal
import sys
from decimal import Decimal

import aiohttp
import pytest
import yaml
from harness import shim
from harness.access import connect, declare, environment
from harness.binaries import REPOSITORY
from harness.client import ApiError, RawClient, create_table
from harness.kafka import USER, Kafka
from harness.metrics import expressions, family, parse_openmetrics, selectors
from harness.pipelines import Changes, Pipeline, Webhook, create_source
from harness.ports import free_ports
from harness.process import Process
from harness.s3 import KEY, S3
from harness.wait import eventually
from test_leaderless import definition
from test_splits import split

pytestmark = pytest.mark.part("pipelines")

TABLE = "bookings"
SOURCE = {"table": TABLE}


def example(name):
    return yaml.safe_load((REPOSITORY / "examples/pipelines" / name).read_text())["spec"]


def wait_for(changes, records):
    eventually(lambda: f"{changes.count} records, not {len(records())}", lambda: changes.is_delivered(records()), 120, every=0.1)
    changes.check(records())


def wait_for_shards(workers, *counts):
    def held():
        return sorted(worker.metric("shards") for worker in workers)

    eventually(lambda: f"shards {counts}, not {held()}", lambda: held() == sorted(counts), every=0.2)


@pytest.fixture
def rides(cluster):
    rides = cluster()
    rides.start()
    create_source(rides.client(), TABLE)
    return rides


@pytest.fixture
def node(dev):
    node = dev()
    create_source(node.client(), TABLE)
    return node


@pytest.mark.part("test")
def test_webhook_gets_each_change_in_order_through_faults(rides, tmp_path, seed):
    webhook, changes = Webhook(), Changes(rides.urls()[0], TABLE, seed)
    pipeline = Pipeline(tmp_path, rides.urls(), source=SOURCE, sink={"webhook": {"url": webhook.url, "batchSize": 7}})
    changes.write(100)
    first, second = pipeline.start(), pipeline.start()
    wait_for_shards((first, second), 2, 2)
    wait_for(changes, lambda: list(webhook.records))

    # During the outage, parents and their children collect changes of the same items.
    webhook.respond = lambda *_: (503, {})
    for key in changes.keys[:6]:
        changes.write(50)
        split(rides, TABLE, {"id": {"S": key}})
    assert "status 503" in first.wait_for_state("SinkUnavailable")
    eventually("the lag grows", lambda: second.metric("lag_seconds") >= 2)

    # The paused worker later continues with batches that its successor has delivered.
    first.kill()
    second.send_signal(signal.SIGSTOP)
    third = pipeline.start()
    webhook.respond = lambda *_: (200, {})
    changes.write(100)
    wait_for(changes, lambda: list(webhook.records))
    second.send_signal(signal.SIGCONT)
    changes.write(100)
    wait_for_shards((second, third), 5, 5)
    assert third.terminate() == 0
    changes.write(100)
    wait_for(changes, lambda: list(webhook.records))
    assert pipeline.dead_letters(rides.client()) == []

    kinds, labels = parse_openmetrics(second.page("/metrics"))
    queried = [found for _, expression in expressions() for found in selectors(expression) if found[0].startswith("ringkv_pipeline_")]
    assert queried
    for metric, by in queried:
        assert (kinds[family(metric)] == "counter") == metric.endswith("_total"), metric
        assert by <= labels[family(metric)] | {"namespace", "pipeline", "pod"}, metric


def test_delivery_continues_while_a_node_is_lost(rides, tmp_path, seed):
    webhook, changes = Webhook(), Changes(rides.urls()[1], TABLE, seed)
    worker = Pipeline(tmp_path, rides.urls(), source=SOURCE, sink={"webhook": {"url": webhook.url}}).start()
    worker.wait_for_state("Running")
    changes.write(300)
    rides.kill_operator()
    rides.kill_node(rides.names[0])
    changes.write(300)
    wait_for(changes, lambda: list(webhook.records))


def test_rejected_records_become_dead_letters_and_are_redriven(dev, tmp_path):
    key = {"AWS_ACCESS_KEY_ID": "worker", "AWS_SECRET_ACCESS_KEY": "secret"}
    node = dev("--access-key", "worker", "--secret-key", "secret")
    client, webhook = node.client(access_key="worker", secret_key="secret"), Webhook()
    create_source(client, TABLE)
    broken, seen = {"rejected", "failed"}, set()

    def name(record):
        return record["dynamodb"]["Keys"]["id"]["S"]

    def respond(records, headers, body):
        signed = f"{headers['webhook-id']}.{headers['webhook-timestamp']}.".encode() + body
        if headers["webhook-signature"] != "v1," + base64.b64encode(hmac.digest(b"right", signed, hashlib.sha256)).decode():
            return 400, {}
        # Standard Webhooks advises receivers to drop a request whose ID they have seen.
        if headers["webhook-id"] in seen:
            return 202, {}
        seen.add(headers["webhook-id"])
        if "rejected" in broken & set(map(name, records)):
            return 422, {"cause": "too long"}
        return 200, {"batchItemFailures": [{"itemIdentifier": r["dynamodb"]["SequenceNumber"]} for r in records if name(r) in broken]}

    webhook.respond = respond
    sink = {"webhook": {"url": webhook.url, "secretName": "hook", "maxAttempts": 3}}
    selection = {"filter": "#s <> :draft", "filterNames": {"#s": "status"}, "filterValues": {":draft": {"string": "draft"}}}
    pipeline = Pipeline(tmp_path, [node.url], env=key, source=SOURCE, sink=sink, **selection)
    good = [f"good-{n}" for n in range(40)]
    for item in (*good[:20], "failed", "draft", *good[20:]):
        client.put_item(TableName=TABLE, Item={"id": {"S": item}, "status": {"S": item}})
    # The second record has two images, and is larger than an item can be.
    for letter in "éü":
        client.put_item(TableName=TABLE, Item={"id": {"S": "rejected"}, "text": {"S": letter * 190_000}})
    pipeline.set_secret("hook", {"signingKey": "wrong"})
    worker = pipeline.start()
    assert "status 400" in worker.wait_for_state("SinkUnavailable")
    assert pipeline.dead_letters(client) == []

    pipeline.set_secret("hook", {"signingKey": "whsec_" + base64.b64encode(b"right").decode()})
    eventually("three dead letters", lambda: worker.metric("dead_letters_total") == 3 and len(webhook.records) == len(good))
    assert sorted(map(name, webhook.records)) == sorted(good)
    letters = pipeline.dead_letters(client)
    assert sorted((name(record), "too long" in reason, "3 times" in reason) for reason, record in letters) == [
        ("failed", False, True),
        *[("rejected", True, False)] * 2,
    ]
    assert "Dead letters:  3" in pipeline.run("status")

    broken.remove("rejected")
    status, _, err = pipeline.try_run("redrive")
    assert status == 65 and "redriven: 2" in err, err
    broken.clear()
    pipeline.run("redrive")
    assert sorted(map(json.dumps, webhook.records[len(good) :])) == sorted(json.dumps(record) for _, record in letters)
    assert client.scan(TableName="pipeline.feed.dead-letters")["Count"] == 0


def test_each_restart_passes_a_hundred_more_rejected_records(node, tmp_path):
    webhook, client = Webhook(), RawClient(node.url)
    webhook.respond = lambda *_: (422, {})
    for item in range(230):
        client.put(TABLE, f"item-{item}", 1)
    pipeline = Pipeline(tmp_path, [node.url], source=SOURCE, sink={"webhook": {"url": webhook.url}})
    for count in (100, 200):
        worker = pipeline.start()
        eventually("the worker gives up", lambda: "100 items in a row" in worker.status()["message"], 60, every=0.1)
        assert len(pipeline.dead_letters(node.client())) == count
        assert worker.terminate() == 0
    pipeline.start()
    eventually("all records are dead letters", lambda: len(pipeline.dead_letters(node.client())) == 230, 60, every=0.2)


def keys_of(records):
    return {record["dynamodb"]["Keys"]["id"]["S"] for record in list(records)}


def put_keys(client, keys):
    for key in keys:
        client.put_item(TableName=TABLE, Item={"id": {"S": key}})


def test_the_error_of_a_lambda_function_is_retried(node, tmp_path):
    webhook, keys = Webhook(), {f"item-{n}" for n in range(10)}
    webhook.respond = lambda *_: (200, {"errorType": "ValueError"})
    put_keys(node.client(), keys)
    worker = Pipeline(tmp_path, [node.url], source=SOURCE, sink={"webhook": {"url": webhook.url}}).start()
    assert "X-Amz-Function-Error" in worker.wait_for_state("SinkUnavailable")
    webhook.respond = lambda *_: (200, {})
    eventually("all records are delivered", lambda: keys_of(webhook.records) == keys)


def test_bisection_finds_the_record_that_fails_and_an_outage_discards_nothing(node, tmp_path):
    client, webhook, good = node.client(), Webhook(), {f"good-{n}" for n in range(40)}

    def fail_on_bad(records, *_):
        return 500 if any(key.startswith("bad") for key in keys_of(records)) else 200, {}

    webhook.respond = fail_on_bad
    put_keys(client, ["bad-first", *good, "bad-last"])
    pipeline = Pipeline(tmp_path, [node.url], source=SOURCE, sink={"webhook": {"url": webhook.url, "maxAttempts": 2, "bisectBatchOnError": True}})
    worker = pipeline.start()
    eventually("the good records are delivered", lambda: keys_of(webhook.records) == good, 60)
    eventually("the bad ones are dead letters", lambda: len(pipeline.dead_letters(client)) == 2, 60, every=0.2)

    webhook.respond, later = lambda *_: (500, {}), {f"later-{n}" for n in range(10)}
    put_keys(client, later)
    worker.wait_for_state("SinkUnavailable")
    webhook.respond = fail_on_bad
    eventually("the records of the outage are delivered", lambda: keys_of(webhook.records) == good | later, 60)
    assert keys_of(record for _, record in pipeline.dead_letters(client)) == {"bad-first", "bad-last"}

    # A letter that still fails does not keep the other one from being redriven.
    webhook.respond = lambda records, *_: (500 if "bad-first" in keys_of(records) else 200, {})
    assert "redriven: 1; left in table" in pipeline.try_run("redrive")[2]


def test_items_whose_json_is_huge_are_streamed_scanned_and_delivered(node, tmp_path):
    client, webhook = RawClient(node.url, seconds=120), Webhook()
    lists = [{"L": [{"N": f"{digit}e125"}] * 130_000} for digit in (9, 8)]
    # Sets are denser than lists, so the two images of one change exceed 40 MiB.
    sets = [{"L": [{"NS": [f"{n}e{power}" for n in range(1, 10) for power in range(top - 9, top)]}] * 2300} for top in (125, 124)]
    writes = [("list", lists[0]), ("list", lists[1]), ("sets", sets[0]), ("sets", sets[1]), ("other", lists[0])]
    for key, value in writes:
        client.call("PutItem", TableName=TABLE, Item={"id": {"S": key}, "v": value})

    def numbers(value):
        return sorted(Decimal(text) for one in value["L"] for text in one.get("NS") or [one["N"]])

    Pipeline(tmp_path, [node.url], source=SOURCE, sink={"webhook": {"url": webhook.url}}).start()
    eventually("all changes are delivered", lambda: len({record["eventID"] for record in webhook.records}) == len(writes), 240, every=1)
    last = {record["dynamodb"]["Keys"]["id"]["S"]: record["dynamodb"]["NewImage"]["v"] for record in webhook.records}
    scanned, request = {}, {"TableName": TABLE}
    while request:
        page = RawClient(node.url, seconds=120).call("Scan", **request)
        scanned |= {item["id"]["S"]: item["v"] for item in page["Items"]}
        request = "LastEvaluatedKey" in page and request | {"ExclusiveStartKey": page["LastEvaluatedKey"]}
    for key, value in dict(writes).items():
        assert numbers(last[key]) == numbers(scanned[key]) == numbers(value)


def test_a_filter_drops_only_what_it_can_judge(dev, tmp_path):
    node, webhook = dev(), Webhook()
    client, spec = node.client(), {"filter": "attribute_exists(fare)", "sink": {"webhook": {"url": webhook.url}}}
    create_source(client, "keys", "KEYS_ONLY")
    assert "has only keys" in Pipeline(tmp_path, [node.url], "keys", source={"table": "keys"}, **spec).start().wait_for_state("Misconfigured")
    create_source(client, TABLE, "NEW_IMAGE")
    for item in ({}, {"fare": {"N": "1"}}):
        client.put_item(TableName=TABLE, Item={"id": {"S": "a"}} | item)
    client.delete_item(TableName=TABLE, Key={"id": {"S": "a"}})
    Pipeline(tmp_path, [node.url], source=SOURCE, **spec).start()
    eventually("the deletion is delivered", lambda: [record["eventName"] for record in webhook.records] == ["MODIFY", "REMOVE"])


def test_a_reset_keeps_the_unread_changes_of_an_earlier_stream(node, tmp_path):
    client, webhook = node.client(), Webhook()
    pipeline = Pipeline(tmp_path, [node.url], source=SOURCE, sink={"webhook": {"url": webhook.url}})
    worker = pipeline.start()
    worker.wait_for_state("Running")
    assert worker.terminate() == 0
    put_keys(client, ["unread"])
    for stream in ({"StreamEnabled": False}, {"StreamEnabled": True, "StreamViewType": "NEW_IMAGE"}):
        client.update_table(TableName=TABLE, StreamSpecification=stream)
        eventually("the table is active", lambda: client.describe_table(TableName=TABLE)["Table"]["TableStatus"] == "ACTIVE")
    eventually("the reset is refused", lambda: "--discard-unread" in pipeline.try_run("reset", "--to", "oldest")[2], every=0.5)
    pipeline.run("reset", "--to", "oldest", "--discard-unread")


def test_start_pause_resume_and_reset(node, tmp_path):
    client, webhook = node.client(), Webhook()
    pipeline = Pipeline(tmp_path, [node.url], source=SOURCE | {"start": "Latest"}, sink={"webhook": {"url": webhook.url}})

    def put(value):
        client.put_item(TableName=TABLE, Item={"id": {"S": "a"}, "v": {"N": str(value)}})

    def expect(*values):
        def delivered():
            return tuple(int(record["dynamodb"]["NewImage"]["v"]["N"]) for record in webhook.records)

        eventually(lambda: f"{values}, not {delivered()}", lambda: delivered() == values)

    def pause():
        pipeline.run("pause")
        worker.wait_for_state("Paused")
        wait_for_shards([worker], 0)

    assert pipeline.try_run("pause")[0] == 69
    put(1)
    worker = pipeline.start()
    worker.wait_for_state("Running")
    put(2)
    expect(2)
    pause()
    put(3)
    eventually("the lag grows", lambda: json.loads(pipeline.run("status", "--json"))["lagSeconds"] >= 2, every=0.3)
    expect(2)
    pipeline.run("resume")
    expect(2, 3)
    pause()
    put(4)
    pipeline.run("reset", "--to", "latest")
    pipeline.run("resume")
    put(5)
    expect(2, 3, 5)
    pipeline.run("reset", "--to", "oldest")
    expect(2, 3, 5, 1, 2, 3, 4, 5)

    put(6)
    client.delete_table(TableName=TABLE)
    worker.wait_for_state("SourceEnded")
    expect(2, 3, 5, 1, 2, 3, 4, 5, 6)
    eventually("the name is free", lambda: TABLE not in client.list_tables()["TableNames"])
    create_source(client, TABLE)
    put(7)
    pipeline.run("reset", "--to", "oldest")
    expect(2, 3, 5, 1, 2, 3, 4, 5, 6, 7)
    worker.wait_for_state("Running")


def test_problems_of_the_setup_are_reported(node, tmp_path):
    client = node.client()
    pipeline = Pipeline(tmp_path, [node.url], source={"table": "plain"}, sink={"webhook": {"url": Webhook().url}})
    worker = pipeline.start()
    assert "does not exist" in worker.wait_for_state("SourceUnavailable")
    create_table(client, "plain")
    eventually("the stream is missed", lambda: "no enabled stream" in worker.status()["message"])
    client.update_table(TableName="plain", StreamSpecification={"StreamEnabled": True, "StreamViewType": "KEYS_ONLY"})
    worker.wait_for_state("Running")
    pipeline.write(source=SOURCE)
    assert "spec.source.table is immutable" in pipeline.start().wait_for_state("Misconfigured")
    pipeline.write(filter="fare > 10")
    status, _, err = pipeline.try_run("run")
    assert status == 65 and "spec.filter: must be a condition expression" in err, err


def test_expired_changes_stop_only_the_pipeline_that_has_missed_them(dev, tmp_path):
    node = dev(data_dir=tmp_path / "data")
    create_source(node.client(), TABLE)
    webhook = Webhook()
    behind, current = (Pipeline(tmp_path, [node.url], name, source=SOURCE, sink={"webhook": {"url": webhook.url}}) for name in ("behind", "current"))
    worker = behind.start()
    worker.wait_for_state("Running")
    assert worker.terminate() == 0
    # The second write changes nothing, so the stream has a position without a record.
    for _ in range(2):
        node.client().put_item(TableName=TABLE, Item={"id": {"S": "a"}})
    worker = current.start()
    eventually("the record is delivered", lambda: webhook.records)
    assert worker.terminate() == 0
    node.stop()

    tomorrow = {"LD_PRELOAD": str(shim.build(tmp_path, "clock", shim.WRONG_CLOCK)), "CLOCK_AHEAD": str(25 * 3600)}
    node = dev(data_dir=tmp_path / "data", env=tomorrow)
    behind.endpoints = current.endpoints = [node.url]
    wait_until_trimmed(node, webhook.records[0])
    stopped, running = behind.start(), current.start()
    assert "expired before they were read" in stopped.wait_for_state("DataLost")
    wait_for_shards([stopped], 0)
    node.client().put_item(TableName=TABLE, Item={"id": {"S": "a"}, "v": {"N": "2"}})
    eventually("the other pipeline delivers", lambda: len(webhook.records) == 2)
    assert (stopped.status()["state"], running.status()["state"]) == ("DataLost", "Running")
    behind.run("reset", "--to", "oldest")
    eventually("the reset pipeline delivers", lambda: len(webhook.records) == 3)
    assert webhook.records[1] == webhook.records[2]


def wait_until_trimmed(node, record):
    streams, arn = RawClient(node.url, service="dynamodbstreams"), record["eventSourceARN"]

    def is_trimmed(shard):
        start = shard["SequenceNumberRange"]["StartingSequenceNumber"]
        try:
            streams.call("GetShardIterator", StreamArn=arn, ShardId=shard["ShardId"], ShardIteratorType="AFTER_SEQUENCE_NUMBER", SequenceNumber=start)
        except ApiError as error:
            return error.name == "TrimmedDataAccessException"
        return False

    shards = streams.call("DescribeStream", StreamArn=arn)["StreamDescription"]["Shards"]
    eventually("the changes expire", lambda: any(map(is_trimmed, shards)), every=0.2)


def test_kafka_gets_each_change_in_order_through_faults(rides, tmp_path, seed):
    kafka, client, changes = Kafka(tmp_path / "kafka"), rides.client(), Changes(rides.urls()[0], TABLE, seed)
    spec = example("kafka.yaml")
    spec["sink"]["kafka"]["brokers"] = [kafka.secure]
    pipeline = Pipeline(tmp_path, rides.urls(), **spec)
    pipeline.set_secret("kafka", USER | {"password": "wrong", "ca.crt": kafka.ca.read_text()})
    changes.write(200)
    first, second = pipeline.start(), pipeline.start()
    assert "sasl" in first.wait_for_state("SinkUnavailable").lower()
    pipeline.set_secret("kafka", USER)
    eventually(lambda: f"a missing topic, not {first.status()}", lambda: "topic bookings does not exist" in first.status()["message"])
    kafka.set_topic(TABLE, 5, 20_000)

    def records():
        messages = kafka.messages(TABLE)
        assert all(key == value["dynamodb"]["Keys"] for key, value in messages)
        return [value for _, value in messages]

    wait_for(changes, records)
    kafka.kill()
    for key in changes.keys[:4]:
        changes.write(100)
        split(rides, TABLE, {"id": {"S": key}})
    first.wait_for_state("SinkUnavailable")
    first.kill()
    second.send_signal(signal.SIGSTOP)
    pipeline.start()
    kafka.start()
    changes.write(200)
    wait_for(changes, records)
    second.send_signal(signal.SIGCONT)
    changes.write(200)
    wait_for(changes, records)
    assert pipeline.dead_letters(client) == []

    client.put_item(TableName=TABLE, Item={"id": {"S": "large"}, "text": {"S": "x" * 30_000}})
    ((reason, large),) = eventually("a dead letter", lambda: pipeline.dead_letters(client))
    assert "MessageTooLarge" in reason
    changes.write(50)
    wait_for(changes, records)
    kafka.set_topic(TABLE, 5, 100_000)
    eventually("the broker applies the limit", lambda: pipeline.try_run("redrive")[0] == 0, every=0.5)
    assert large in records() and pipeline.dead_letters(client) == []


def test_objects_hold_each_change_once_through_faults(rides, tmp_path, seed):
    s3, client, changes = S3(tmp_path / "s3"), rides.client(), Changes(rides.urls()[0], TABLE, seed)
    spec = example("object-store.yaml")
    spec["sink"]["objectStore"] |= {"url": "s3://exchange/lake", "endpoint": s3.endpoint, "flushInterval": "1s"}
    pipeline = Pipeline(tmp_path, rides.urls(), **spec)
    pipeline.set_secret("lake", KEY | {"ca.crt": s3.ca.read_text()})

    def records():
        names = sorted(s3.keys("exchange", "lake/bookings/date="))
        return [json.loads(line) for name in names for line in gzip.decompress(s3.get("exchange", name)).splitlines()]

    changes.write(200)
    first, second = pipeline.start(), pipeline.start()
    wait_for_shards((first, second), 2, 2)
    wait_for(changes, records)

    # The uploads that hang now complete later, although their workers cannot record that.
    s3.process.send_signal(signal.SIGSTOP)
    before = [item["pending"] for item in pipeline.checkpoints(client)]
    changes.write(200)
    eventually("uploads hang", lambda: sum("S" in item["pending"] and item["pending"] not in before for item in pipeline.checkpoints(client)) >= 3)
    first.kill()
    second.send_signal(signal.SIGSTOP)
    for key in changes.keys[:3]:
        changes.write(100)
        split(rides, TABLE, {"id": {"S": key}})
    s3.process.send_signal(signal.SIGCONT)
    third = pipeline.start()
    wait_for(changes, records)
    second.send_signal(signal.SIGCONT)
    changes.write(100)
    wait_for_shards((second, third), 3, 4)
    wait_for(changes, records)
    assert second.terminate() == third.terminate() == 0
    assert len(records()) == changes.count and pipeline.dead_letters(client) == []


def test_the_example_pushes_changes_to_websocket_clients(dev, tmp_path):
    node, (port,) = dev(), free_ports(1)
    create_source(node.client(), TABLE, keys=(("rider", "S"), ("booked", "N")))
    Process((sys.executable, "-u", REPOSITORY / "examples/pipelines/push.py", port), tmp_path / "push.log").wait_for_line("Running on")
    spec = example("webhook.yaml")
    spec["sink"]["webhook"]["url"] = spec["sink"]["webhook"]["url"].replace("8090", str(port))

    async def receive():
        async with aiohttp.ClientSession() as session, session.ws_connect(f"ws://127.0.0.1:{port}/riders/ada") as socket:
            for booked, (rider, attribute) in enumerate((("bob", "fare"), ("ada", "note"), ("ada", "fare"))):
                node.client().put_item(TableName=TABLE, Item={"rider": {"S": rider}, "booked": {"N": str(booked)}, attribute: {"N": "9"}})
            Pipeline(tmp_path, [node.url], **spec).start()
            return await socket.receive_json(timeout=60)

    assert asyncio.run(receive())["dynamodb"]["Keys"] == {"rider": {"S": "ada"}, "booked": {"N": "2"}}


def test_workers_use_tls_and_a_key_that_is_limited_to_their_tables(cluster, tmp_path):
    rides = cluster(nodes=1)
    declare(rides, {"feed": {"role": "Admin", "tables": [TABLE, "pipeline.feed.*"]}}, clientTls={})
    rides.start()
    key, webhook = environment(rides, "feed"), Webhook()
    client = connect(key)
    create_source(client, TABLE)
    client.put_item(TableName=TABLE, Item={"id": {"S": "a"}})
    Pipeline(tmp_path, [key["AWS_ENDPOINT_URL_DYNAMODB"]], env=key, source=SOURCE, sink={"webhook": {"url": webhook.url}}).start()
    eventually("the record", lambda: webhook.records, 60)
    assert webhook.records[0]["dynamodb"]["Keys"] == {"id": {"S": "a"}}


def test_a_leaderless_target_is_rejected(node, tmp_path):
    node.client().create_table(**definition("totals", n=1))
    pipeline = Pipeline(tmp_path, [node.url], source=SOURCE, aggregate={"values": {"n": "count"}}, sink={"table": "totals"})
    assert "totals is leaderless" in pipeline.start().wait_for_state("Misconfigured")
