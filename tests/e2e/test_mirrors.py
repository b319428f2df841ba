"""OpenSearch and PostgreSQL end with one document per item, whatever happens to the workers."""

import base64
import signal
from decimal import Decimal

import pytest
from harness.client import RawClient
from harness.mirrors import OpenSearch, Postgres
from harness.pipelines import Churn, Pipeline, create_source, disturb, load, numbered, versions
from harness.proxy import Proxy
from harness.wait import eventually
from test_migration import fails
from test_splits import split

pytestmark = pytest.mark.part("migration")

TABLE = "bookings"


@pytest.fixture(params=[OpenSearch, Postgres])
def server(request, tmp_path):
    return request.param(tmp_path / "server")


def mirroring(tmp_path, urls, server, name="feed", **source):
    pipeline = Pipeline(tmp_path, urls, name, source={"table": TABLE} | source, sink=server.sink(TABLE))
    pipeline.set_secret("database", getattr(server, "secret", {}))
    return pipeline


def wait_until_equal(client, server):
    expected = set(versions(client, TABLE).items())

    def differences():
        return expected ^ {(key, document["v"]) for key, document in server.documents(TABLE).items()}

    eventually(lambda: f"no differences, not {sorted(differences())[:9]}", lambda: not differences(), 120, every=0.5)


def test_a_mirror_survives_faults_and_splits(server, cluster, tmp_path, seed):
    rides = cluster()
    rides.start()
    create_source(rides.client(), TABLE)
    load(rides.urls()[0], TABLE, numbered(3000, 400))
    churn, pipeline = Churn(rides.urls()[1], TABLE, seed, 3000), mirroring(tmp_path, rides.urls(), server, readUnitsPerSecond=20)
    worker = disturb(pipeline, churn, lambda key: split(rides, TABLE, key))
    if isinstance(server, Postgres):
        server.crash()
        worker.wait_for_state("SinkUnavailable")
        server.start()
    for key in range(3, 9):
        split(rides, TABLE, {"id": {"S": f"item-{key}"}})
        churn.wait_for(50)
    churn.close()
    wait_until_equal(rides.client(), server)
    assert pipeline.dead_letters(rides.client()) == []


def test_a_delayed_write_neither_replaces_nor_restores_an_item(server, dev, tmp_path):
    node = dev()
    create_source(node.client(), TABLE)
    pipeline, source = mirroring(tmp_path, [node.url], server), RawClient(node.url)
    ((kind, sink),) = pipeline.spec["sink"].items()
    address = sink["url"].split("/")[2]
    link, keys = Proxy(lambda: [address], 0), [f"item-{n}" for n in range(20)]
    pipeline.write(sink={kind: sink | {"url": sink["url"].replace(address, link.address)}})
    late = pipeline.start()
    load(node.url, TABLE, numbered(20))
    late.wait_for_state("Running")
    wait_until_equal(node.client(), server)

    link.cut()
    for key in keys:
        source.put(TABLE, key, 1)
    eventually("the writes hang", lambda: late.status()["lagSeconds"] >= 2, every=0.1)
    late.send_signal(signal.SIGSTOP)
    for key in keys[::2]:
        source.put(TABLE, key, 2)
    for key in keys[1::2]:
        source.call("DeleteItem", TableName=TABLE, Key={"id": {"S": key}})
    pipeline.write(sink={kind: sink})
    pipeline.start()
    wait_until_equal(node.client(), server)
    link.heal()
    late.send_signal(signal.SIGCONT)
    late.wait_for_line("lost a lease")
    assert late.terminate() == 0
    wait_until_equal(node.client(), server)


def test_types_rejected_items_and_a_deleted_target(server, dev, tmp_path):
    node = dev()
    client, is_postgres = node.client(), isinstance(server, Postgres)
    create_source(client, TABLE)
    exact = "0.10000000000000000000000000000000000001"
    values = {"exact": {"N": exact}, "set": {"SS": ["b", "a"]}, "bytes": {"B": b"\0\xff"}, "map": {"M": {"none": {"NULL": True}}}}
    client.put_item(TableName=TABLE, Item={"id": {"S": "a'b"}, "v": {"N": "1"}} | values)
    pipeline = mirroring(tmp_path, [node.url], server)
    worker = pipeline.start()
    worker.wait_for_state("Running")
    plain = {"exact": Decimal(exact), "set": ["a", "b"], "bytes": base64.b64encode(b"\0\xff").decode(), "map": {"none": None}}
    assert server.documents(TABLE) == {"a'b": {"id": "a'b", "v": 1} | plain}
    fails(mirroring(tmp_path, [node.url], server, "second"), "has rows" if is_postgres else "has documents", "status")

    # Neither server can store this value. A redrive must not bring back the deleted item.
    client.put_item(TableName=TABLE, Item={"id": {"S": "bad"}, "v": {"S": "\0"}})
    eventually("a dead letter", lambda: pipeline.dead_letters(client))
    fails(pipeline, "left in table", "redrive")
    assert "reason" not in worker.wait_for_line("setting a record aside")
    client.delete_item(TableName=TABLE, Key={"id": {"S": "bad"}})
    pipeline.run("redrive")
    wait_until_equal(client, server)

    server.delete(TABLE)
    client.delete_item(TableName=TABLE, Key={"id": {"S": "a'b"}})
    load(node.url, TABLE, numbered(10))
    worker.wait_for_state("Misconfigured" if is_postgres else "SinkUnavailable")
    assert is_postgres or server.call("GET", "/_cat/indices?format=json") == []
    pipeline.run("reset", "--to", "snapshot")
    wait_until_equal(client, server)

    # An empty target is not free for another pipeline.
    if is_postgres:
        server.sql(f"TRUNCATE {TABLE}")
    else:
        server.call("POST", f"/{TABLE}/_delete_by_query?refresh=true", {"query": {"match_all": {}}})
    fails(mirroring(tmp_path, [node.url], server, "second"), "belongs to pipeline feed" if is_postgres else "has had documents", "status")


def test_keys_of_every_type(server, dev, tmp_path):
    node = dev()
    client = node.client()
    create_source(client, TABLE, keys=(('It"em', "B"), ("item", "N")))
    keys = [{'It"em': {"B": data}, "item": {"N": number}} for data in (b"\0|", b"x" * 2000) for number in ("1.5", "-1E+125")]
    mirroring(tmp_path, [node.url], server).start().wait_for_state("Running")

    def count():
        return int(server.sql(f"SELECT count(_item) FROM {TABLE}")) if isinstance(server, Postgres) else len(server.documents(TABLE))

    for key in keys:
        client.put_item(TableName=TABLE, Item=key)
    eventually("four items", lambda: count() == 4, every=0.2)
    for key in keys[1:]:
        client.delete_item(TableName=TABLE, Key=key)
    eventually("one item", lambda: count() == 1, every=0.2)


def test_postgres_writes_only_to_the_table_that_got_the_snapshot(dev, tmp_path):
    node, server = dev(), Postgres(tmp_path / "server")
    client, source = node.client(), RawClient(node.url)
    create_source(client, TABLE)
    load(node.url, TABLE, numbered(10))
    pipeline = mirroring(tmp_path, [node.url], server)
    worker = pipeline.start()
    worker.wait_for_state("Running")

    server.sql(f"DROP TABLE {TABLE}; CREATE TABLE {TABLE} (id text PRIMARY KEY, item jsonb)")
    source.put(TABLE, "new", 1)
    assert "--to snapshot" in worker.wait_for_state("Misconfigured")
    assert server.documents(TABLE) == {}
    pipeline.run("reset", "--to", "snapshot")
    worker.wait_for_state("Running")

    # Both statements give the table a new file, but only one of them loses rows.
    server.sql(f"VACUUM FULL {TABLE}")
    source.put(TABLE, "after the vacuum", 1)
    wait_until_equal(client, server)
    server.sql(f"TRUNCATE {TABLE}")
    source.put(TABLE, "after the truncation", 1)
    assert "was truncated" in worker.wait_for_state("Misconfigured")
    assert server.documents(TABLE) == {}
    pipeline.run("reset", "--to", "snapshot")
    worker.wait_for_state("Running")

    server.sql("DROP TABLE ringkv_fences")
    source.put(TABLE, "new", 2)
    assert "pause the pipeline" in worker.wait_for_state("SinkUnavailable")
    pipeline.run("pause")
    eventually("the leases are released", lambda: not any("S" in one.get("owner", {}) for one in pipeline.checkpoints(client)), every=0.2)
    server.dump_and_restore()
    pipeline.run("resume")

    # PostgreSQL rejects this key, even in a deletion.
    source.put(TABLE, "n\0ul", 1)
    eventually("a dead letter", lambda: pipeline.dead_letters(client))
    client.delete_item(TableName=TABLE, Key={"id": {"S": "n\0ul"}})
    pipeline.run("redrive")
    wait_until_equal(client, server)


def test_postgres_reports_a_truncated_partitioned_table(dev, tmp_path):
    node, server = dev(), Postgres(tmp_path / "server")
    client, source = node.client(), RawClient(node.url)
    create_source(client, TABLE)
    load(node.url, TABLE, numbered(10))
    server.sql(f"CREATE TABLE {TABLE} (id text PRIMARY KEY, item jsonb) PARTITION BY LIST (id)")
    server.sql(f"CREATE TABLE others PARTITION OF {TABLE} DEFAULT")
    worker = mirroring(tmp_path, [node.url], server).start()
    worker.wait_for_state("Running")

    for key, statement in {"added": f"CREATE TABLE added PARTITION OF {TABLE} FOR VALUES IN ('added')", "vacuumed": f"VACUUM FULL {TABLE}"}.items():
        server.sql(statement)
        source.put(TABLE, key, 1)
        wait_until_equal(client, server)
    server.sql(f"TRUNCATE {TABLE}")
    source.put(TABLE, "after the truncation", 1)
    assert "was truncated" in worker.wait_for_state("Misconfigured")
    assert server.documents(TABLE) == {}


def test_postgres_keeps_generated_columns_and_reports_mistakes(dev, tmp_path):
    node, server = dev(), Postgres(tmp_path / "server")
    create_source(node.client(), TABLE)
    load(node.url, TABLE, numbered(10))
    pipeline = mirroring(tmp_path, [node.url], server)
    pipeline.set_secret("database", {"password": "wrong"})
    fails(pipeline, "password authentication failed", "status")
    pipeline.set_secret("database", server.secret)
    server.sql(f"CREATE TABLE {TABLE} (id integer PRIMARY KEY, item jsonb)")
    fails(pipeline, 'needs the columns ("id" text, item jsonb', "status")
    server.sql(f"ALTER TABLE {TABLE} ALTER id TYPE text, ADD v integer GENERATED ALWAYS AS ((item->>'v')::integer + 1) STORED")
    pipeline.start().wait_for_state("Running")
    assert server.sql(f"SELECT sum(v) FROM {TABLE}") == "10"
