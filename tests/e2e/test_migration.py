"""A copy ends equal to its source, and a cut-over loses nothing, even if its workers fail."""

import base64
import gzip
import json
import re
import signal
import threading
import time

import pytest
from harness import shim
from harness.amazon import KEY as AMAZON_KEY
from harness.amazon import Amazon
from harness.client import ApiError, RawClient, create_table, dynamodb, dynamodb_streams
from harness.dynoxide import Dynoxide
from harness.pipelines import KEY, Churn, Pipeline, Webhook, create_source, disturb, load, numbered, scan, versions
from harness.wait import eventually
from test_splits import split

pytestmark = pytest.mark.part("migration")

TABLE, COPY = "bookings", "copied"
EVERY_TYPE = {
    "id": {"S": 'every "type"\n\0é'},
    "v": {"N": "0"},
    "numbers": {"NS": ["1E+125", "-0.10000000000000000000000000000000000001"]},
    "texts": {"SS": ["b", "a", ""]},
    "binaries": {"BS": [base64.b64encode(b"\0\xff").decode()]},
    "nested": {"M": {"z": {"L": [{"NULL": True}, {"BOOL": False}, {"B": ""}]}, "a": {"M": {}}}},
}


def copying(tmp_path, urls, remote=None, name="feed", env=KEY, **source):
    """Returns a pipeline that copies TABLE to COPY."""
    source |= {"table": TABLE} | ({"remote": remote} if remote else {})
    return Pipeline(tmp_path, urls, name, env, source=source, sink={"copy": {"table": COPY}})


def from_amazon(tmp_path, urls, amazon, **source):
    pipeline = copying(tmp_path, urls, amazon.remote | {"secretName": "amazon"}, **source)
    pipeline.set_secret("amazon", AMAZON_KEY)
    return pipeline


def wait_until_equal(source, target, tables=(TABLE, COPY)):
    expected = versions(source, tables[0])

    def differences():
        return set(expected.items()) ^ set(versions(target, tables[1]).items())

    eventually(lambda: f"no differences, not {sorted(differences())[:9]}", lambda: not differences(), 120, every=0.3)


def cut_over(pipeline, *arguments, compares=False):
    """Returns the seconds that the command takes."""
    began, out = time.monotonic(), pipeline.run("cutover", "--yes", *arguments)
    assert "Point the application at" in out and ("Comparing" in out) == compares, out
    return time.monotonic() - began


def has_stream(client, table):
    return client.describe_table(TableName=table)["Table"].get("StreamSpecification", {}).get("StreamEnabled", False)


def fails(pipeline, expected, *arguments, **options):
    status, out, err = pipeline.try_run(*arguments, **options)
    assert status != 0 and expected in out + err, out + err
    return status


@pytest.fixture
def node(dev):
    node = dev()
    create_source(node.client(), TABLE)
    return node


@pytest.fixture
def rides(cluster):
    rides = cluster()
    rides.start()
    create_source(rides.client(), TABLE)
    return rides


@pytest.mark.part("test")
def test_a_live_table_moves_from_another_service_and_back(dev, tmp_path, seed, log_result):
    source, node = dev(), dev()
    old, new = dynamodb(source.url), node.client()
    index = {"IndexName": "by-v", "KeySchema": [{"AttributeName": "v", "KeyType": "HASH"}], "Projection": {"ProjectionType": "KEYS_ONLY"}}
    old.create_table(
        TableName=TABLE,
        AttributeDefinitions=[{"AttributeName": "id", "AttributeType": "S"}, {"AttributeName": "v", "AttributeType": "N"}],
        KeySchema=[{"AttributeName": "id", "KeyType": "HASH"}],
        GlobalSecondaryIndexes=[index],
        BillingMode="PAY_PER_REQUEST",
        StreamSpecification={"StreamEnabled": True, "StreamViewType": "NEW_IMAGE"},
    )
    old.update_time_to_live(TableName=TABLE, TimeToLiveSpecification={"Enabled": True, "AttributeName": "until"})
    load(source.url, TABLE, [EVERY_TYPE, *numbered(1000)])
    churn = Churn(source.url, TABLE, seed, 1000)
    pipeline = from_amazon(tmp_path, [node.url], Amazon(source.url, seed, is_unreliable=False))
    worker = pipeline.start()
    worker.wait_for_state("Running", 120)
    (copied,) = new.describe_table(TableName=COPY)["Table"]["GlobalSecondaryIndexes"]
    assert copied | index == copied
    assert "Found no differences" in pipeline.run("verify")

    churn.close()
    assert fails(pipeline, f"DISABLE THE STREAM of table {TABLE} at", "cutover", "--reverse", answer="no\n") == 64
    assert has_stream(old, TABLE) and not has_stream(new, COPY)
    log_result(f"the cut-over took {cut_over(pipeline, '--reverse'):.1f} s")
    assert versions(old, TABLE) == versions(new, COPY) and not has_stream(old, TABLE)
    assert new.describe_time_to_live(TableName=COPY)["TimeToLiveDescription"]["AttributeName"] == "until"
    assert new.get_item(TableName=COPY, Key={"id": EVERY_TYPE["id"]})["Item"].keys() == EVERY_TYPE.keys()

    churn = Churn(node.url, COPY, seed + 1, 1000)
    churn.wait_for(300)
    churn.close()
    assert re.search(rf"Source: +table {COPY}\nTarget: +table {TABLE} at", pipeline.run("status"))
    fails(pipeline, "to undo it, pass --back", "cutover", "--yes", "--reverse")
    log_result(f"the cut-over back took {cut_over(pipeline, '--back'):.1f} s")
    assert versions(old, TABLE) == versions(new, COPY) and has_stream(old, TABLE)
    worker.wait_for_state("CutOver")
    assert "Found no differences" in pipeline.run("verify")
    fails(pipeline, "cut over already", "cutover", "--yes", "--reverse")


def test_a_copy_from_dynoxide_survives_faults(dev, tmp_path, seed):
    source, node = Dynoxide(tmp_path), dev()
    create_source(dynamodb(source.url), TABLE)
    load(source.url, TABLE, numbered(3000, 400))
    churn = Churn(source.url, TABLE, seed, 3000)
    pipeline = copying(tmp_path, [node.url], {"region": "us-east-1", "endpoint": source.url}, readUnitsPerSecond=20)
    disturb(pipeline, churn)
    churn.close()
    # A cut-over is not possible, because dynoxide lists its open shard with an end.
    wait_until_equal(dynamodb(source.url), node.client())


def test_a_copy_from_an_unreliable_service_survives_faults_and_splits(rides, dev, tmp_path, seed):
    node, amazon = dev(), Amazon(rides.urls()[0], seed)
    load(rides.urls()[0], TABLE, numbered(3000, 400))
    churn, pipeline = Churn(rides.urls()[1], TABLE, seed, 3000), from_amazon(tmp_path, [node.url], amazon, readUnitsPerSecond=20)
    worker = disturb(pipeline, churn, lambda key: split(rides, TABLE, key))
    began, ended = amazon.units[0][0], amazon.units[-1][0]
    assert sum(units for _, units in amazon.units) <= 20 * (ended - began) + 100

    # The last changes are in children that are not listed yet.
    for key in ("item-3", "item-4", "item-5"):
        split(rides, TABLE, {"id": {"S": key}})
    churn.wait_for(50)
    churn.close()
    cut_over(pipeline, "--reverse")
    assert versions(rides.client(), TABLE) == versions(node.client(), COPY)

    churn = Churn(node.url, COPY, seed + 1, 3000)
    churn.wait_for(300)
    worker.close()
    pipeline.start()
    churn.wait_for(300)
    churn.close()
    wait_until_equal(node.client(), rides.client(), (COPY, TABLE))
    cut_over(pipeline, "--back", "--reverse")
    rides.client().put_item(TableName=TABLE, Item={"id": {"S": "last"}, "v": {"N": "1"}})
    wait_until_equal(rides.client(), node.client())


def test_a_copy_to_another_service_survives_faults_and_splits(rides, dev, tmp_path, seed):
    node = dev()
    amazon = Amazon(node.url, seed)
    load(rides.urls()[0], TABLE, numbered(3000, 400))
    churn = Churn(rides.urls()[1], TABLE, seed, 3000)
    # The worker's own variables are the standard credentials.
    sink = {"copy": {"table": COPY, "remote": amazon.remote}}
    pipeline = Pipeline(tmp_path, rides.urls(), env=AMAZON_KEY, source={"table": TABLE, "readUnitsPerSecond": 20}, sink=sink)
    disturb(pipeline, churn, lambda key: split(rides, TABLE, key))
    churn.close()
    pipeline.write(source={"table": TABLE})
    cut_over(pipeline, "--keep-stream", compares=True)
    assert versions(rides.client(), TABLE) == versions(node.client(), COPY) and has_stream(rides.client(), TABLE)


@pytest.mark.parametrize("successor", ["the same worker", "another worker", "a reset"])
def test_a_delayed_write_neither_replaces_nor_restores_an_item(node, dev, tmp_path, seed, successor):
    target = dev()
    amazon, source = Amazon(target.url, seed, is_unreliable=False), RawClient(node.url)
    pipeline = Pipeline(tmp_path, [node.url], source={"table": TABLE}, sink={"copy": {"table": COPY, "remote": amazon.remote | {"secretName": "amazon"}}})
    pipeline.set_secret("amazon", AMAZON_KEY)
    worker, delayed = pipeline.start(), {}
    worker.wait_for_state("Running")

    def delay(operation, request):
        if operation == "TransactWriteItems":
            delayed[json.dumps(request["TransactItems"][1:])] = request
            raise ApiError(504, "Timeout", "")

    amazon.intercept = delay
    # Both must be in one page, because the worker reads no further while it retries.
    puts = [{"Put": {"TableName": TABLE, "Item": {"id": {"S": key}, "v": {"N": "1"}}}} for key in ("replaced", "deleted")]
    source.call("TransactWriteItems", TransactItems=puts)
    eventually("both writes are under way", lambda: all(key in "".join(delayed) for key in ("replaced", "deleted")))
    if successor != "the same worker":
        worker.kill()
    amazon.intercept = lambda *_: None
    source.put(TABLE, "replaced", 2)
    source.call("DeleteItem", TableName=TABLE, Key={"id": {"S": "deleted"}})
    if successor == "a reset":
        target.client().delete_table(TableName=COPY)
        eventually("the reset", lambda: pipeline.try_run("reset", "--to", "snapshot")[0] == 0)
    if successor != "the same worker":
        pipeline.start()
    wait_until_equal(node.client(), target.client())
    for request in delayed.values():
        with pytest.raises(ApiError, match="ConditionalCheckFailed"):
            RawClient(target.url).call("TransactWriteItems", **request)
    wait_until_equal(node.client(), target.client())


def test_verify_finds_one_difference_of_each_kind_among_100000_items(node, tmp_path, seed, log_result):
    load(node.url, TABLE, numbered(100_000, 50))
    pipeline, client = copying(tmp_path, [node.url]), node.client()
    pipeline.start().wait_for_state("Running", 600)
    churn = Churn(node.url, TABLE, seed, 1000)
    client.delete_item(TableName=COPY, Key={"id": {"S": "item-99999"}})
    client.put_item(TableName=COPY, Item={"id": {"S": "planted"}})
    client.update_item(TableName=COPY, Key={"id": {"S": "item-50000"}}, AttributeUpdates={"v": {"Value": {"S": "0"}}})
    began = time.monotonic()
    status, out, _ = pipeline.try_run("verify")
    log_result(f"verify took {time.monotonic() - began:.0f} s")
    found = re.findall(r'^(\w+) +{"id":{"S":"(.*)"}}$', out, re.M)
    assert (status, sorted(found)) == (1, [("different", "item-50000"), ("extra", "planted"), ("missing", "item-99999")]), out

    churn.close()
    fails(pipeline, "the copy continues", "cutover", "--yes", "--keep-stream")
    RawClient(node.url).put(TABLE, "later", 1)
    eventually("the copy continues", lambda: RawClient(node.url).get(COPY, "later"))


def test_bad_input_gets_a_clear_error_and_changes_nothing(node, dev, tmp_path, seed):
    home, amazon, client = dev(), Amazon(node.url, seed, is_unreliable=False), node.client()
    create_table(client, "no-stream")
    create_source(client, "only-keys", "KEYS_ONLY")
    create_table(home.client(), "other-key", "at")
    create_table(home.client(), "has-items")
    RawClient(home.url).put("has-items", "a", 1)
    remote = amazon.remote | {"secretName": "amazon"}
    for number, (source, target, key, state, message) in enumerate(
        [
            (TABLE, COPY, {"AWS_SESSION_TOKEN": "expired"}, "RemoteUnavailable", "check the credentials"),
            (TABLE, COPY, {"AWS_SECRET_ACCESS_KEY": ""}, "RemoteUnavailable", "AWS_SECRET_ACCESS_KEY"),
            ("missing", COPY, {}, "SourceUnavailable", "does not exist"),
            ("no-stream", COPY, {}, "SourceUnavailable", "has no enabled stream"),
            ("only-keys", COPY, {}, "Misconfigured", "lacks new items"),
            (TABLE, "other-key", {}, "Misconfigured", "has the key id (S) and at (N), but the source has id (S)"),
            (TABLE, "has-items", {}, "Misconfigured", "has items"),
        ]
    ):
        pipeline = Pipeline(tmp_path, [home.url], f"bad-{number}", source={"table": source, "remote": remote}, sink={"copy": {"table": target}})
        pipeline.set_secret("amazon", AMAZON_KEY | key)
        assert message in pipeline.start().wait_for_state(state)
        fails(pipeline, message, "status")
    assert home.client().list_tables()["TableNames"] == ["has-items", "other-key"]

    itself = {"copy": {"table": TABLE, "remote": {"region": "us-east-1", "endpoint": node.url}}}
    fails(Pipeline(tmp_path, [node.url], "itself", source={"table": TABLE}, sink=itself), "is the source itself", "status")
    copying(tmp_path, [node.url]).start().wait_for_state("Running")
    fails(copying(tmp_path, [node.url], name="second"), "belongs to pipeline feed", "status")
    client.update_table(TableName=COPY, StreamSpecification={"StreamEnabled": True, "StreamViewType": "NEW_IMAGE"})
    back = Pipeline(tmp_path, [node.url], "back", source={"table": COPY}, sink={"copy": {"table": TABLE}})
    eventually("the opposite direction is rejected", lambda: "only one direction" in back.try_run("status")[2])


def test_a_profile_is_standard_credentials(node, dev, tmp_path, seed):
    amazon, file = Amazon(node.url, seed, is_unreliable=False), tmp_path / "credentials"
    file.write_text("[work]\n" + "".join(f"{name.lower()} = {value}\n" for name, value in AMAZON_KEY.items()))
    env = {"AWS_SHARED_CREDENTIALS_FILE": str(file), "RINGKV_NO_CREDENTIALS": "true"}
    pipeline = copying(tmp_path, [dev().url], amazon.remote, env=env)
    fails(pipeline, "there are no credentials", "status")
    pipeline.env = env | {"AWS_PROFILE": "home"}
    fails(pipeline, "profile home has no access key", "status")
    pipeline.env = env | {"AWS_PROFILE": "work"}
    pipeline.start().wait_for_state("Running")


@pytest.mark.parametrize("reports_progress", [True, False])
def test_a_stream_that_expires_during_the_snapshot_is_a_loss(dev, tmp_path, seed, reports_progress):
    source, home = dev(data_dir=tmp_path / "data"), dev(data_dir=tmp_path / "home")
    create_source(source.client(), TABLE)
    load(source.url, TABLE, numbered(500, 400))
    amazon = Amazon(source.url, seed, is_unreliable=False)

    def pipeline_with(**options):
        if reports_progress:
            return copying(tmp_path, [home.url], {"region": "us-east-1", "endpoint": source.url}, **options)
        return from_amazon(tmp_path, [home.url], amazon, **options)

    pipeline = pipeline_with(readUnitsPerSecond=1)
    worker = pipeline.start()
    worker.wait_for_state("SnapshotRunning")
    fails(pipeline, "snapshot is not complete", "verify")
    fails(pipeline, "needs the state Running", "cutover", "--yes")
    assert worker.terminate() == 0
    for item in range(20):
        RawClient(source.url).put(TABLE, f"item-{item}", 1)
    source.stop()
    home.stop()

    tomorrow = {"LD_PRELOAD": str(shim.build(tmp_path, "clock", shim.WRONG_CLOCK)), "CLOCK_AHEAD": str(25 * 3600)}
    source, home = (dev(data_dir=tmp_path / name, env=tomorrow) for name in ("data", "home"))
    amazon.url, streams = source.url, dynamodb_streams(source.url)
    arn = source.client().describe_table(TableName=TABLE)["Table"]["LatestStreamArn"]

    def has_records(shard):
        iterator = streams.get_shard_iterator(StreamArn=arn, ShardId=shard["ShardId"], ShardIteratorType="TRIM_HORIZON")["ShardIterator"]
        return streams.get_records(ShardIterator=iterator)["Records"]

    eventually("the changes expire", lambda: not any(map(has_records, streams.describe_stream(StreamArn=arn)["StreamDescription"]["Shards"])), every=0.2)
    pipeline = pipeline_with()
    # The worker's own clock still shows yesterday. It takes the time from its cluster.
    pipeline.env = KEY
    worker = pipeline.start()
    assert "expired before they were read" in worker.wait_for_state("DataLost")
    fails(pipeline, "DataLost", "cutover", "--yes")
    fails(pipeline, "use --to snapshot", "reset", "--to", "oldest")
    fails(pipeline, "has items", "reset", "--to", "snapshot")
    home.client().delete_table(TableName=COPY)
    eventually("the reset", lambda: pipeline.try_run("reset", "--to", "snapshot")[0] == 0)
    worker.wait_for_state("Running")
    wait_until_equal(source.client(), home.client())


def test_a_cutover_refuses_what_would_lose_changes(node, dev, tmp_path, seed):
    home, client = dev(), node.client()
    index = {"IndexName": "by-v", "KeySchema": [{"AttributeName": "v", "KeyType": "HASH"}], "Projection": {"ProjectionType": "ALL"}}
    types = [{"AttributeName": "id", "AttributeType": "S"}, {"AttributeName": "v", "AttributeType": "N"}]
    keys = [{"AttributeName": "id", "KeyType": "HASH"}]
    home.client().create_table(TableName=COPY, AttributeDefinitions=types, KeySchema=keys, GlobalSecondaryIndexes=[index], BillingMode="PAY_PER_REQUEST")
    amazon = Amazon(node.url, seed, is_unreliable=False)
    pipeline = from_amazon(tmp_path, [home.url], amazon)
    worker = pipeline.start()
    worker.wait_for_state("Running")

    churn = Churn(node.url, TABLE, seed, 100)
    fails(pipeline, "stop all writes", "cutover", "--yes")
    churn.close()

    # The index of the target rejects this item. A redrive must not bring back its old version.
    client.put_item(TableName=TABLE, Item={"id": {"S": "bad"}, "v": {"S": "text"}})
    eventually("a dead letter", lambda: pipeline.dead_letters(home.client()))
    fails(pipeline, "1 dead letters", "cutover", "--yes")
    fails(pipeline, "left in table", "redrive")
    RawClient(node.url).put(TABLE, "bad", 7)
    wait_until_equal(client, home.client())
    pipeline.run("redrive")
    wait_until_equal(client, home.client())
    assert has_stream(client, TABLE)

    # One write arrives just before the stream ends, and another one just after.
    def write_late(operation, _):
        if operation == "UpdateTable":
            RawClient(node.url).put(TABLE, "before", 1)
        elif operation == "Scan":
            RawClient(node.url).put(TABLE, "after", 1)

    amazon.intercept = write_late
    fails(pipeline, 'missing    {"id":{"S":"after"}}', "cutover", "--yes")
    assert "a cut-over is in progress" in worker.wait_for_state("SourceEnded")
    RawClient(home.url).put(COPY, "after", 1)
    cut_over(pipeline, compares=True)


@pytest.mark.parametrize("step", ["Disabling the stream", "Waiting for the last changes", "Enabling a stream"])
def test_an_interrupted_cutover_continues(node, dev, tmp_path, seed, step):
    home, amazon = dev(), Amazon(node.url, seed, is_unreliable=False)
    load(node.url, TABLE, numbered(100))
    pipeline = from_amazon(tmp_path, [home.url], amazon)
    pipeline.start().wait_for_state("Running")
    command = pipeline.start_command("cutover", "--yes", "--reverse")
    command.wait_for_line(step)
    command.kill()
    # Whether the tables are compared depends on whether the stream was disabled already.
    assert "Point the application at" in pipeline.run("cutover", "--yes", "--reverse")
    RawClient(home.url).put(COPY, "new", 1)
    wait_until_equal(home.client(), node.client(), (COPY, TABLE))


@pytest.fixture
def moving(node, dev, tmp_path, seed):
    """A running copy of 20 items: its pipeline and worker, the source proxy and the target."""
    home, amazon = dev(), Amazon(node.url, seed, is_unreliable=False)
    load(node.url, TABLE, numbered(20))
    pipeline = from_amazon(tmp_path, [home.url], amazon)
    worker = pipeline.start()
    worker.wait_for_state("Running")
    return pipeline, worker, amazon, home


def test_writes_after_an_abandoned_cutover_are_noticed(node, moving):
    pipeline, worker, amazon, _ = moving

    def fail_before_the_end(operation, _):
        if operation == "DescribeStream" and not has_stream(client, TABLE):
            raise ApiError(400, "AccessDeniedException", "denied")

    client, amazon.intercept = node.client(), fail_before_the_end
    fails(pipeline, "denied", "cutover", "--yes")
    amazon.intercept = lambda *_: None
    worker.wait_for_state("SourceEnded")
    RawClient(node.url).put(TABLE, "later", 1)
    fails(pipeline, "1 missing", "cutover", "--yes")


def test_a_cutover_that_keeps_the_stream_notices_writes_and_can_be_interrupted(node, moving):
    pipeline, worker, amazon, home = moving

    # Only the scan of the target looks up keys in the source, after the source was scanned.
    amazon.intercept = lambda operation, _: operation == "BatchGetItem" and RawClient(node.url).put(TABLE, "new", 1)
    amazon.empty_pages = 24
    fails(pipeline, "was written during the comparison", "cutover", "--yes", "--keep-stream")
    amazon.empty_pages = 0
    wait_until_equal(node.client(), home.client())

    amazon.intercept = lambda operation, _: operation == "Scan" and time.sleep(2)
    command = pipeline.start_command("cutover", "--yes", "--keep-stream")
    command.wait_for_line("Comparing")
    command.kill()
    assert "run it again" in worker.wait_for_state("Paused")
    amazon.intercept = lambda *_: None
    cut_over(pipeline, "--keep-stream", "--reverse", compares=True)
    RawClient(home.url).put(COPY, "back", 1)
    wait_until_equal(home.client(), node.client(), (COPY, TABLE))


def test_a_frozen_worker_does_not_pass_for_a_quiet_source(node, moving):
    pipeline, worker, _, _ = moving
    worker.send_signal(signal.SIGSTOP)
    fails(pipeline, "no worker is running", "cutover", "--yes")
    assert has_stream(node.client(), TABLE)


def test_a_reversal_checks_its_permissions_and_protects_the_new_table(node, moving):
    pipeline, worker, amazon, home = moving

    def deny(operation, _):
        if operation == "TransactWriteItems":
            raise ApiError(400, "AccessDeniedException", "denied")

    before, amazon.intercept = scan(node.client(), TABLE), deny
    fails(pipeline, "--reverse cannot write", "cutover", "--yes", "--reverse")
    assert has_stream(node.client(), TABLE)
    amazon.intercept = lambda *_: None
    cut_over(pipeline, "--reverse")
    assert scan(node.client(), TABLE) == before
    fails(pipeline, f"delete table {TABLE} at", "reset", "--to", "oldest")

    # Without its checkpoints, the pipeline starts in the direction of its spec.
    worker.close()
    home.client().delete_table(TableName="pipeline.feed.checkpoints")
    node.client().update_table(TableName=TABLE, StreamSpecification={"StreamEnabled": True, "StreamViewType": "NEW_IMAGE"})
    eventually("the warning", lambda: "do not delete it" in pipeline.try_run("status")[2], every=0.2)


def test_a_cutover_compares_the_tables_if_the_dead_letters_were_deleted(moving):
    pipeline, worker, _, home = moving
    assert worker.terminate() == 0
    home.client().delete_table(TableName="pipeline.feed.dead-letters")
    home.client().get_waiter("table_not_exists").wait(TableName="pipeline.feed.dead-letters", WaiterConfig={"Delay": 1})
    home.client().delete_item(TableName=COPY, Key={"id": {"S": "item-1"}})
    pipeline.start().wait_for_state("Running")
    fails(pipeline, "1 missing", "cutover", "--yes")


def test_verify_does_not_pass_an_item_that_it_cannot_compare(node, moving):
    pipeline, worker, amazon, home = moving
    pipeline.run("pause")
    eventually("the worker stops", lambda: worker.metric("shards") == 0)
    amazon.intercept = lambda operation, _: operation in ("Scan", "BatchGetItem") and RawClient(node.url).put(TABLE, "item-1", time.time_ns())
    status, out, _ = pipeline.try_run("verify")
    assert status == 69 and 'changing   {"id":{"S":"item-1"}}' in out and "state is Paused" in out and "Inconclusive" in out, out


@pytest.mark.parametrize("error", ["LimitExceededException", "ExpiredIteratorException"])
def test_errors_do_not_restart_the_skipping_of_old_records(node, dev, tmp_path, seed, error):
    class WithOldRecords(Amazon):
        pages = 0

        def _respond(self, operation, request):
            if operation != "GetRecords":
                return super()._respond(operation, request)
            self.pages += 1
            if self.pages % 5 == 0:
                raise ApiError(400, error, "")
            response = json.loads(super()._respond(operation, request | {"Limit": 2}))
            for change in (record["dynamodb"] for record in response["Records"]):
                change["ApproximateCreationDateTime"] -= 0 if change["Keys"]["id"]["S"] == "new" else 3600
            return json.dumps(response)

    home = dev()
    load(node.url, TABLE, numbered(100))
    from_amazon(tmp_path, [home.url], WithOldRecords(node.url, seed, is_unreliable=False)).start().wait_for_state("Running")
    RawClient(node.url).put(TABLE, "new", 1)
    wait_until_equal(node.client(), home.client())


def test_a_replaced_target_or_a_stream_that_ended_early_is_noticed(node, tmp_path):
    client, pipeline = node.client(), copying(tmp_path, [node.url])
    load(node.url, TABLE, numbered(10))
    worker = pipeline.start()
    worker.wait_for_state("Running")
    client.delete_table(TableName=COPY)
    client.get_waiter("table_not_exists").wait(TableName=COPY, WaiterConfig={"Delay": 1})
    create_table(client, COPY)
    assert "not the table that the copy began with" in worker.wait_for_state("Misconfigured")
    pipeline.run("reset", "--to", "snapshot")
    worker.wait_for_state("Running")

    client.update_table(TableName=TABLE, StreamSpecification={"StreamEnabled": False})
    worker.wait_for_state("SourceEnded")
    RawClient(node.url).put(TABLE, "unseen", 1)
    fails(pipeline, "1 missing", "cutover", "--yes")


def replay(records):
    """Returns the versions that result from the first deliveries of the records."""
    state = {}
    for record in {record["eventID"]: record for record in records}.values():
        change = record["dynamodb"]
        state[change["Keys"]["id"]["S"]] = None if record["eventName"] == "REMOVE" else int(change["NewImage"]["v"]["N"])
    return {key: version for key, version in state.items() if version is not None}


def test_a_webhook_gets_the_items_and_then_the_changes(rides, tmp_path, seed):
    load(rides.urls()[0], TABLE, numbered(3000, 400))
    webhook, churn, progress = Webhook(), Churn(rides.urls()[1], TABLE, seed, 3000), []
    source = {"table": TABLE, "start": "Snapshot", "readUnitsPerSecond": 20}
    pipeline, stopping = Pipeline(tmp_path, rides.urls(), source=source, sink={"webhook": {"url": webhook.url}}), threading.Event()

    def watch():
        while not stopping.wait(1):
            progress.append(pipeline.try_run("status")[1])

    threading.Thread(target=watch, daemon=True).start()
    disturb(pipeline, churn, lambda key: split(rides, TABLE, key))
    stopping.set()
    churn.close()
    expected = versions(rides.client(), TABLE)
    eventually("all changes", lambda: replay(list(webhook.records)) == expected, 60, every=0.3)
    first = {record["eventID"]: record for record in webhook.records}.values()
    marks = [record.get("ringkvSnapshot", False) for record in first]
    assert marks == sorted(marks, reverse=True) and 2000 < sum(marks) < 3200
    # A successor continues its segments instead of starting over.
    assert sum("ringkvSnapshot" in record for record in webhook.records) < 1.5 * sum(marks)
    estimates = [int(total) for total in re.findall(r"Snapshot: +\d+ of about (\d+) items, \d+[sm] left", "".join(progress))]
    assert estimates and 2000 < estimates[-1] < 4000, progress


def test_objects_hold_the_items_and_then_the_changes(node, tmp_path, seed):
    load(node.url, TABLE, numbered(3000, 400))
    lake, churn = tmp_path / "lake", Churn(node.url, TABLE, seed, 3000)
    lake.mkdir()
    source = {"table": TABLE, "start": "Snapshot", "readUnitsPerSecond": 20}
    disturb(Pipeline(tmp_path, [node.url], source=source, sink={"objectStore": {"url": f"file://{lake}", "flushInterval": "1s"}}), churn)
    churn.close()

    def records():
        return [json.loads(line) for file in sorted(lake.rglob("*.gz")) for line in gzip.decompress(file.read_bytes()).splitlines()]

    expected = versions(node.client(), TABLE)
    eventually("all changes", lambda: replay(records()) == expected, 60, every=0.3)


def test_one_bad_item_does_not_hold_up_the_snapshot(node, tmp_path):
    load(node.url, TABLE, numbered(3))
    webhook = Webhook()
    webhook.respond = lambda records, *_: (500 if "item-1" in json.dumps(records) else 200, {})
    sink = {"webhook": {"url": webhook.url, "bisectBatchOnError": True, "maxAttempts": 6}}
    pipeline = Pipeline(tmp_path, [node.url], source={"table": TABLE, "start": "Snapshot"}, sink=sink)
    worker = pipeline.start()
    eventually("a dead letter", lambda: worker.metric("dead_letters_total") == 1, 60, every=0.1)
    worker.wait_for_state("Running")
    assert replay(webhook.records) == {"item-0": 0, "item-2": 0}


def test_the_local_operator_runs_and_stops_the_workers(cluster, node, tmp_path, seed):
    load(node.url, TABLE, numbered(100))
    rides, amazon = cluster(nodes=1), Amazon(node.url, seed, is_unreliable=False)

    def declare(**changes):
        source = {"table": TABLE, "remote": amazon.remote | {"secretName": "amazon"}}
        spec = {"clusterName": "rides", "replicas": 2, "source": source, "sink": {"copy": {"table": COPY}}} | changes
        pipeline = {"apiVersion": "ringkv.dev/v1alpha1", "kind": "KvPipeline", "metadata": {"name": "feed"}, "spec": spec}
        rides.write(f"spec: {{nodes: 1, auth: {{mode: Generated}}, clientTls: {{}}}}\n---\n{json.dumps(pipeline)}\n")

    def wait_for(state, workers):
        def check():
            status, out, _ = rides.run_pipeline("status", "feed", "--json")
            return status == 0 and (json.loads(out)["state"], json.loads(out)["workers"]) == (state, workers)

        eventually(lambda: f"{state} with {workers} workers, not {rides.run_pipeline('status', 'feed')}", check, 60, every=0.3)

    declare()
    rides.start()
    rides.operator.wait_for_line("pipeline feed cannot run: Secret amazon does not exist")
    rides.store_secret("amazon", json.dumps({"stringData": AMAZON_KEY}))
    wait_for("Running", 2)
    declare(replicas=1)
    wait_for("Running", 1)
    rides.operator.send_signal(signal.SIGKILL)
    wait_for("Starting", 0)
    rides.kill_operator()
    rides.start()
    wait_for("Running", 1)
    assert "Read 100 items of the source and 100" in rides.run_pipeline("verify", "feed")[1]
    assert rides.run_pipeline("status", "other")[0] == 66
    rides.stop()
    assert rides.run("delete", "--yes")[0] == 0 and not (rides.dir / "pipelines").exists()


@pytest.mark.parametrize(("count", "size"), [(100_000, 1000), (2000, 390_000)])
def test_speed_and_memory(rides, dev, tmp_path, log_result, count, size):
    source, items = dev(data_dir=tmp_path / "source"), numbered(count, size)
    create_source(source.client(), TABLE)
    load(source.url, TABLE, items)
    create_table(rides.client(), "loaded")
    began = time.monotonic()
    load(rides.urls()[0], "loaded", items, threads=16 if size <= 1000 else 2)
    reference, began = time.monotonic() - began, time.monotonic()
    pipeline = copying(tmp_path, rides.urls(), {"region": "us-east-1", "endpoint": source.url})
    worker = pipeline.start()
    worker.wait_for_state("Running", 900)
    ratio = reference / (time.monotonic() - began)
    log_result(f"{count} items of {size} bytes: {ratio:.2f} times the speed of BatchWriteItem ({count / reference:.0f} per second)")
    log_result(f"the worker used {worker.peak_mebibytes():.0f} MiB, and the cut-over took {cut_over(pipeline, '--reverse'):.1f} s")
    assert worker.peak_mebibytes() < 256
    assert sum(page["Count"] for page in rides.client().get_paginator("scan").paginate(TableName=COPY, Select="COUNT")) == count


def test_items_whose_json_is_huge_are_copied_in_bounded_memory(node, tmp_path):
    for key in range(48):
        RawClient(node.url).call("PutItem", TableName=TABLE, Item={"id": {"S": str(key)}, "list": {"L": [{"NULL": True}] * 150_000}})
    pipeline = copying(tmp_path, [node.url])
    worker = pipeline.start()
    worker.wait_for_state("Running", 300)
    assert "Read 48 items of the source and 48 of the target.\nFound no" in pipeline.run("verify")
    assert worker.peak_mebibytes() < 256 and not scan(node.client(), "pipeline.feed.dead-letters")
