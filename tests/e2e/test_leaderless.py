"""Leaderless tables on real processes: the DynamoDB API, backups, faults and cluster changes."""

import os
import re
import shutil
import signal
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from harness import backups, grpc
from harness.admin import message
from harness.client import RawClient
from harness.load import Load
from harness.metrics import scrape
from harness.netns import Namespace
from harness.shim import node_with_source_address, node_with_wrong_clock
from harness.wait import eventually
from test_backups import begin, command, start, wait_for
from test_capacity import total
from test_crashes import run_in_namespace
from test_disks import DISK_MEBIBYTES
from test_scale import MOVE_SECONDS, failed_requests, settle
from test_splits import split

pytestmark = pytest.mark.part("leaderless")

TABLE = "carts"
CONVERGENCE_SECONDS = 30
KEY = {"id": {"S": "a"}}


def tags(**settings):
    """Returns the tags for settings such as `w=1` and `sloppy_quorum="true"`."""
    return [{"Key": f"ringkv:{name.replace('_', '-')}", "Value": str(value)} for name, value in settings.items()]


def definition(name=TABLE, **settings):
    return {"TableName": name, "BillingMode": "PAY_PER_REQUEST", "Tags": tags(replication="leaderless", **settings), **backups.ID_KEY}


def create(client, **settings):
    """Creates the table and returns its ARN."""
    client.create_table(**definition(**settings))
    return backups.wait_for_table(client, TABLE)["TableArn"]


def assert_rejected(text, call, **parameters):
    name, found = backups.error_of(call, **parameters)
    assert name == "ValidationException" and text in found, (name, found)


class Unconditional(Load):
    """Each key has one writer, which uses no conditions. Reads must see all acknowledged writes."""

    def __init__(self, urls, **options):
        super().__init__(urls, TABLE, shared=0, **options)

    def _put(self, client, key, value, **_):
        return super()._put(client, key, value)


class Native:
    """The gRPC API of one node, for items with the string attributes `id` and `v`."""

    def __init__(self, rides, name):
        self.address = rides.config(name)["listen"]["kv"]

    def _call(self, method, *fields):
        return grpc.fields(grpc.call(self.address, f"/ringkv.kv.v1.Kv/{method}", message(TABLE, *fields)))

    @staticmethod
    def _item(**attributes):
        return b"".join(message(message(name, message(value))) for name, value in attributes.items())

    @staticmethod
    def _value(parent):
        """Returns `v` of the item in field 1, or None if there is no item."""
        for entry in map(grpc.fields, grpc.fields(parent[1][0])[1] if 1 in parent else []):
            if entry[1] == [b"v"]:
                return grpc.fields(entry[2][0])[1][0].decode()
        return None

    def get(self, key, r):
        """Returns the set of the siblings' values, and the context."""
        response = self._call("Get", self._item(id=key), message(None, None, message(r)))
        versions = [grpc.fields(sibling) for sibling in response.get(4, [])] or [response]
        return {self._value(version) for version in versions}, response[2][0]

    def put(self, key, value, w, context=None):
        self._call("Put", self._item(id=key, v=value), None, None, None, None, message(None, None, message(0, w)), context)


def item(key, value):
    return {"id": {"S": key}, "v": {"S": value}}


# The DynamoDB API


@pytest.mark.part("test")
def test_items_queries_batches_and_expiry(dev):
    client = dev("--ttl-interval", "1").client()
    keys = {
        "AttributeDefinitions": [{"AttributeName": "id", "AttributeType": "S"}, {"AttributeName": "at", "AttributeType": "N"}],
        "KeySchema": [{"AttributeName": "id", "KeyType": "HASH"}, {"AttributeName": "at", "KeyType": "RANGE"}],
    }
    client.create_table(**definition(n=1) | keys)
    backups.wait_for_table(client, TABLE)
    items = [{"id": {"S": f"key-{n % 5}"}, "at": {"N": str(n)}} for n in range(100)]
    backups.put_all(client, TABLE, items)
    for deleted in items[:50]:
        client.delete_item(TableName=TABLE, Key=deleted)
    assert "Item" not in client.get_item(TableName=TABLE, Key=items[0], ConsistentRead=True)
    assert backups.scan(client, TABLE, Limit=7) == backups.in_order(items[50:])

    query = {"TableName": TABLE, "KeyConditionExpression": "id = :id", "ExpressionAttributeValues": {":id": {"S": "key-0"}}, "Limit": 3}
    for is_forward, expected in ((True, items[50::5]), (False, items[50::5][::-1])):
        pages = client.get_paginator("query").paginate(**query, ScanIndexForward=is_forward)
        assert [found for page in pages for found in page["Items"]] == expected
    found = client.batch_get_item(RequestItems={TABLE: {"Keys": items[48:52]}})["Responses"][TABLE]
    assert backups.in_order(found) == backups.in_order(items[50:52])

    expired = {"N": str(int(time.time()) - 10)}
    update = {"UpdateExpression": "SET expires = :t", "ExpressionAttributeValues": {":t": expired}, "ReturnValues": "ALL_NEW"}
    assert client.update_item(TableName=TABLE, Key=items[50], **update)["Attributes"] == items[50] | {"expires": expired}
    client.update_time_to_live(TableName=TABLE, TimeToLiveSpecification={"Enabled": True, "AttributeName": "expires"})
    eventually("the item expires", lambda: backups.scan(client, TABLE) == backups.in_order(items[51:]), 90, every=0.5)
    client.delete_table(TableName=TABLE)


@pytest.mark.part("test")
def test_unsupported_features_and_impossible_settings_are_rejected(dev):
    client = dev().client()
    arn = create(client, n=1)
    stream = {"StreamSpecification": {"StreamEnabled": True, "StreamViewType": "KEYS_ONLY"}}
    index = {"IndexName": "again", "KeySchema": backups.ID_KEY["KeySchema"], "Projection": {"ProjectionType": "ALL"}}
    add = {"UpdateExpression": "ADD n :one", "ExpressionAttributeValues": {":one": {"N": "1"}}}

    assert_rejected("conditions", client.put_item, TableName=TABLE, Item=KEY, ConditionExpression="attribute_not_exists(id)")
    assert_rejected("ADD", client.update_item, TableName=TABLE, Key=KEY, **add)
    assert_rejected("transactions", client.transact_write_items, TransactItems=[{"Put": {"TableName": TABLE, "Item": KEY}}])
    assert_rejected("transactions", client.transact_get_items, TransactItems=[{"Get": {"TableName": TABLE, "Key": KEY}}])
    assert_rejected("streams", client.update_table, TableName=TABLE, **stream)
    assert_rejected("streams", client.create_table, **definition("other", n=1), **stream)
    assert_rejected("indexes", client.create_table, **definition("other", n=1), GlobalSecondaryIndexes=[index])
    assert_rejected("ringkv:w", client.create_table, **definition("other", n=1, w=2))
    assert_rejected("nodes", client.create_table, **definition("other", n=3))
    assert_rejected("cannot be changed", client.tag_resource, ResourceArn=arn, Tags=tags(n=2))
    assert_rejected("cannot be changed", client.untag_resource, ResourceArn=arn, TagKeys=["ringkv:replication"])
    assert client.list_tables()["TableNames"] == [TABLE] and not backups.scan(client, TABLE)

    client.tag_resource(ResourceArn=arn, Tags=tags(sloppy_quorum="true"))
    assert_rejected("ConsistentRead", client.get_item, TableName=TABLE, Key=KEY, ConsistentRead=True)


@pytest.mark.part("test")
def test_concurrent_puts_of_one_item_are_not_rejected_at_the_sibling_limit(cluster):
    rides = cluster()
    rides.start()
    create(rides.client())
    # An SDK retries a write that is throttled, but not one that is rejected.
    clients = [rides.client(name, retries=5) for name in rides.names]

    def put(writer):
        for _ in range(4):
            clients[writer % len(clients)].put_item(TableName=TABLE, Item=item("a", "x" * 390_000))

    # Six of these items exceed the limit.
    with ThreadPoolExecutor(16) as pool:
        list(pool.map(put, range(16)))


@pytest.mark.part("test")
def test_backups_cover_the_table_and_point_in_time_recovery_is_rejected(cluster, tmp_path):
    (tmp_path / "backups").mkdir()
    rides = cluster()
    client = start(rides, {"url": f"file://{tmp_path / 'backups'}"})
    create(client, r=1, w=3)
    items = [item(f"key-{n}", "x" * 2000) for n in range(600)]
    backups.put_all(client, TABLE, items)
    client.delete_item(TableName=TABLE, Key={"id": items.pop()["id"]})
    assert_rejected(f"{TABLE} does not support point-in-time recovery", lambda: backups.enable_recovery(client, TABLE))
    assert_rejected(f"{TABLE} does not support exports", lambda: backups.export(client, TABLE, "exports"))

    of_all_tables = begin(rides, "backup", "create")
    wait_for(rides, "backup", of_all_tables, "Available")
    command(rides, "restore", "start", "--backup", of_all_tables, f"{TABLE}=first")
    assert backups.scan(client, "first") == backups.in_order(items)
    assert backups.restore(client, backups.back_up(client, TABLE), "second") == backups.in_order(items)
    for name in ("first", "second"):
        found = client.list_tags_of_resource(ResourceArn=client.describe_table(TableName=name)["Table"]["TableArn"])["Tags"]
        assert all(tag in found for tag in tags(replication="leaderless", r=1, w=3)), found


# Faults


def revive(rides, name):
    """Starts the operator, and waits until the node that it restarts serves metrics."""

    def responds():
        try:
            return scrape(rides, name)
        except OSError:
            return None

    rides.start()
    eventually(f"the metrics of {name}", responds)


@pytest.mark.part("test")
def test_both_sides_of_a_network_partition_keep_writing(cluster, root, log_result, tmp_path):
    namespace = Namespace()
    rides = cluster(nodes=5, prefix=namespace.prefix, node_binary=node_with_source_address(tmp_path))
    rides.start()
    # Each zone has one replica of every key, so both sides have one if the minority is a zone.
    zones = {}
    for node in rides.status()["nodes"]:
        zones.setdefault(node["zone"], []).append(node["name"])
    minority = max(zones.values(), key=len)
    majority = [name for name in rides.names if name not in minority]
    assert (len(zones), len(minority)) == (3, 2), zones
    sides = {"minority": minority, "majority": majority}
    keys = [f"key-{n}" for n in range(30)]

    def run():
        create(rides.client(), r=1, w=1)
        native = Native(rides, majority[0])
        for key in (*keys, "deleted"):
            native.put(key, "before", w=3)
        namespace.cut(rides, *((one, other) for one in minority for other in majority))
        for side, names in sides.items():
            clients = [RawClient(rides.url(name)) for name in names]
            for n, key in enumerate(keys):
                for written in (key, f"{side}-{key}"):
                    clients[n % len(clients)].call("PutItem", TableName=TABLE, Item=item(written, side))
            replicas = 1 if names is minority else 2
            assert all(Native(rides, names[0]).get(key, r=replicas)[0] == {side} for key in keys)
        rides.client(minority[0]).delete_item(TableName=TABLE, Key={"id": {"S": "deleted"}})
        assert namespace.dropped() > 0, "no packets were dropped"
        namespace.heal()

        # A read would repair its item, so the wait uses only metrics.
        healed = time.monotonic()
        eventually("each replica has both versions", lambda: total(rides, "ringkv_quorum_siblings") == 3 * len(keys), CONVERGENCE_SECONDS, every=0.2)
        log_result(f"the replicas converged {time.monotonic() - healed:.1f} s after the network had healed")
        for key in keys:
            values, context = native.get(key, r=3)
            assert values == set(sides), (key, values)
            assert all(native.get(f"{side}-{key}", r=3)[0] == {side} for side in sides)
            assert rides.client().get_item(TableName=TABLE, Key={"id": {"S": key}})["Item"] == item(key, "majority")
            native.put(key, "merged", w=3, context=context)
            assert Native(rides, minority[0]).get(key, r=1)[0] == {"merged"}
        assert native.get("deleted", r=3)[0] == {None}

    run_in_namespace(namespace, run)


def test_a_node_that_may_hold_the_only_copies_is_not_replaced_automatically(cluster):
    rides = cluster(nodes=4)
    rides.write("spec:\n  nodes: 4\n  repair: {after: 10s}\n")
    rides.start()
    create(rides.client(), r=1, w=1)
    rides.send_signal("rides-2", signal.SIGSTOP)
    until = time.monotonic() + 45

    def has_waited():
        assert {node["id"] for node in rides.status()["nodes"]} == {1, 2, 3, 4}
        return time.monotonic() > until

    eventually("several repair delays", has_waited, 60, every=1)
    assert f"leaderless table {TABLE}" in rides.condition("Degraded")[2]
    rides.send_signal("rides-2", signal.SIGCONT)
    settle(rides, 4)
    assert {node["id"] for node in rides.status()["nodes"]} == {1, 2, 3, 4}


def test_replacing_a_node_that_may_hold_the_only_copies_needs_a_confirmation(cluster):
    rides = cluster()
    rides.start()
    create(rides.client(), r=1, w=1)
    rides.send_signal("rides-2", signal.SIGSTOP)
    # The command succeeds until the node counts as down. That request must discard nothing.
    eventually("the refusal", lambda: f"leaderless table {TABLE}" in rides.run("replace", "rides-2")[2], 60, every=1)

    def is_member():
        return any(node["name"] == "rides-2" and node["state"] != "Removed" for node in rides.status()["nodes"])

    assert is_member()
    status, _, err = rides.run("replace", "rides-2", "--confirm-data-loss")
    assert status == 0, err
    eventually("the node is removed", lambda: not is_member(), MOVE_SECONDS, every=0.5)
    rides.send_signal("rides-2", signal.SIGCONT)
    settle(rides, 3)


@pytest.mark.parametrize("settings", [{"r": 1, "w": 1}, {"r": 1, "w": 2, "sloppy_quorum": "true"}], ids=["strict", "sloppy"])
def test_an_update_on_a_node_that_was_frozen_undoes_no_write(cluster, settings):
    rides = cluster()
    rides.start()
    frozen, other, _ = rides.names
    client, old, new = rides.client(other), [f"old-{n}" for n in range(20)], [f"new-{n}" for n in range(20)]
    create(client, **settings)
    backups.put_all(client, TABLE, [{"id": {"S": key}, "v": {"N": "1"}} for key in old])
    time.sleep(1)
    os.kill(rides.pid(frozen), signal.SIGSTOP)
    # Messages wait in the node's sockets until its peers give up on the connections.
    time.sleep(15)
    backups.put_all(client, TABLE, [{"id": {"S": key}, "v": {"N": "2"}} for key in new])
    for key in old:
        client.delete_item(TableName=TABLE, Key={"id": {"S": key}})
    os.kill(rides.pid(frozen), signal.SIGCONT)
    update, stale = {"UpdateExpression": "SET seen = :one", "ExpressionAttributeValues": {":one": {"N": "1"}}}, rides.client(frozen, retries=5)
    with ThreadPoolExecutor(8) as pool:
        results = pool.map(lambda key: stale.update_item(TableName=TABLE, Key={"id": {"S": key}}, ReturnValues="ALL_NEW", **update), old + new)
        assert [result["Attributes"].get("v") for result in results] == [None] * 20 + [{"N": "2"}] * 20


def test_a_small_limit_gets_past_many_tombstones(dev):
    client = dev().client()
    create(client, n=1)
    keys = [{"id": {"S": str(n)}} for n in range(5000)]
    for first in range(0, len(keys), 25):
        client.batch_write_item(RequestItems={TABLE: [{"DeleteRequest": {"Key": key}} for key in keys[first : first + 25]]})

    def seconds(**limit):
        began = time.monotonic()
        assert client.scan(TableName=TABLE, **limit)["Items"] == []
        return time.monotonic() - began

    assert min(seconds(Limit=1) for _ in range(5)) < 4 * min(seconds() for _ in range(5))


def test_a_clock_that_is_ahead_does_not_hide_later_writes(cluster, tmp_path):
    rides = cluster(node_binary=node_with_wrong_clock(tmp_path, "rides-3", 86400))
    rides.start()
    create(rides.client("rides-1"))
    correct, ahead = Native(rides, "rides-1"), Native(rides, "rides-3")
    _, context = ahead.get("a", r=3)
    ahead.put("a", "earlier", w=3, context=context)
    # A timestamp may be 500 ms ahead of the other clocks.
    until = time.monotonic() + 1
    eventually("the tolerated skew has passed", lambda: time.monotonic() > until)
    correct.put("a", "later", w=3, context=context)
    assert correct.get("a", r=3)[0] == {"earlier", "later"}
    assert rides.client("rides-1").get_item(TableName=TABLE, Key=KEY)["Item"] == item("a", "later")


def test_a_wiped_disk_is_refilled(cluster):
    rides = cluster()
    rides.start()
    create(rides.client())
    keys = [f"key-{n}" for n in range(500)]
    backups.put_all(rides.client(), TABLE, [item(key, "kept") for key in keys])
    rides.kill_operator()
    rides.kill_node("rides-2")
    shutil.rmtree(rides.node_dir("rides-2") / "data")
    rides.client().delete_item(TableName=TABLE, Key={"id": {"S": keys[0]}})
    rides.start(wait=False)
    rides.wait_for_condition("Degraded", "True", "IdentityLost")
    status, _, err = rides.run("replace", "rides-2")
    assert status == 0, err
    settle(rides, 3)
    (new,) = {node["name"] for node in rides.status()["nodes"] if node["state"] == "Up"} - set(rides.names)

    rides.kill_operator()
    for name in ("rides-1", "rides-3"):
        rides.kill_node(name)
    assert [Native(rides, new).get(key, r=1)[0] for key in keys] == [{None}] + [{"kept"}] * (len(keys) - 1)


def test_a_disk_that_was_rolled_back_does_not_bring_back_deleted_items(cluster, tmp_path):
    rides = cluster()
    rides.start()
    create(rides.client())
    keys = [f"key-{n}" for n in range(40)]
    for key in keys:
        Native(rides, "rides-1").put(key, "deleted later", w=3)
    rides.kill_operator()
    data, snapshot = rides.node_dir("rides-2") / "data", tmp_path / "snapshot"
    rides.send_signal("rides-2", signal.SIGSTOP)
    subprocess.run(["cp", "-a", "--sparse=always", data, snapshot], check=True)
    copied = time.monotonic()
    rides.send_signal("rides-2", signal.SIGCONT)
    clients = [rides.client(name) for name in rides.names]

    def has_passed_the_snapshot():
        # Each node keeps issuing dots, so that no clock holds back the horizon.
        for client in clients:
            for key in keys:
                client.delete_item(TableName=TABLE, Key={"id": {"S": key}})
        age = re.search(r"^ringkv_quorum_horizon_age_seconds\S* (\S+)$", scrape(rides, "rides-1"), re.M)[1]
        # The metric may be a few seconds old, and is 0 until it includes the table.
        return 0 < float(age) < time.monotonic() - copied - 5

    eventually("the horizon passes the snapshot", has_passed_the_snapshot, 120, every=0.5)
    rides.kill_node("rides-2")
    shutil.rmtree(data)
    snapshot.rename(data)
    rides.start(wait=False)
    eventually("the node is replaced", lambda: {node["id"] for node in rides.status().get("nodes", [])} == {1, 3, 4}, MOVE_SECONDS, every=0.5)
    settle(rides, 3)
    assert all(Native(rides, "rides-4").get(key, r=3)[0] == {None} for key in keys)


def test_a_power_cut_of_all_nodes_loses_nothing(cluster, root, log_result):
    rides = cluster()
    rides.mount_disks(DISK_MEBIBYTES)
    rides.start()
    create(rides.client())
    load = Unconditional(rides.urls())
    for _ in range(3):
        load.start()
        load.wait_for_acks(300)
        rides.cut_power()
        load.stop()
        rides.start()
        load.verify()
    log_result(load.report())


def test_a_killed_node_fails_no_request_of_the_others_and_is_repaired(cluster, log_result):
    rides = cluster()
    rides.start()
    create(rides.client())
    load = Unconditional(rides.urls()[1:], workers=4, think=0.005).start()
    load.wait_for_acks(200)
    rides.kill_operator()
    rides.kill_node("rides-1")
    load.run_for(15)
    load.stop()
    log_result(load.report())
    assert not failed_requests(load), load.report()

    # Until the next failed attempt to connect, the last writes are queued and would need no repair.
    time.sleep(2)
    revive(rides, "rides-1")
    eventually("the repair", lambda: total(rides, "ringkv_quorum_repaired_rows_total") >= len(load.keys), CONVERGENCE_SECONDS, every=0.2)
    # The command restarts the running rounds, whose last page would then not be counted.
    status, _, err = rides.run("repair", TABLE)
    assert status == 0, err
    assert rides.run("repair", "missing")[0] != 0
    load.verify(rides.urls())


def test_a_sloppy_quorum_stores_hints_and_hands_them_off(cluster):
    rides = cluster(nodes=4)
    rides.start()
    create(rides.client(), r=1, w=3, sloppy_quorum="true")
    # The only node of a zone has a replica of every key.
    zones = [node["zone"] for node in rides.status()["nodes"]]
    victim = next(node["name"] for node in rides.status()["nodes"] if zones.count(node["zone"]) == 1)
    others = [name for name in rides.names if name != victim]
    rides.kill_operator()
    rides.kill_node(victim)
    keys = [f"key-{n}" for n in range(50)]
    for key in keys:
        rides.client(others[0]).put_item(TableName=TABLE, Item=item(key, "sloppy"))
    eventually("hints", lambda: total(rides, "ringkv_quorum_hint_bytes") > 0 and total(rides, "ringkv_quorum_sloppy_writes_total") == len(keys))

    revive(rides, victim)
    eventually("the handoff", lambda: total(rides, "ringkv_quorum_hint_bytes") == 0, CONVERGENCE_SECONDS, every=0.2)
    eventually("the event", lambda: total(rides, "ringkv_events_total", event="hints_delivered") > 0)
    rides.kill_operator()
    for name in others:
        rides.kill_node(name)
    assert all(Native(rides, victim).get(key, r=1)[0] == {"sloppy"} for key in keys)


# Changes of the cluster


def restart(rides):
    """Begins a rolling restart, and returns a function that waits for its end."""
    before = rides.pids()
    status, _, err = rides.run("restart")
    assert status == 0, err

    def has_ended():
        return all(pid not in (None, before[name]) for name, pid in rides.pids().items()) and rides.condition("Progressing")[0] == "False"

    return lambda: eventually("the end of the restart", has_ended, MOVE_SECONDS, every=0.2)


def test_splits_scaling_and_restarts_fail_no_request(cluster, log_result):
    rides = cluster()
    rides.start()
    create(rides.client())
    load = Unconditional(rides.urls(), workers=4, keys_each=32, think=0.01).start()
    load.wait_for_acks(200)
    for n in range(3):
        split(rides, TABLE, {"id": {"S": f"key-0-{n}"}})
        load.wait_for_acks(50)
    for nodes in (5, 3):
        rides.write(f"spec:\n  nodes: {nodes}\n")
        settle(rides, nodes)
        load.wait_for_acks(100)
    restart(rides)()
    load.wait_for_acks(100)
    load.stop()
    load.verify()
    log_result(load.report())
    assert not failed_requests(load), load.report()


def test_a_node_is_removed_from_a_cluster_with_a_sloppy_table(cluster):
    rides = cluster(nodes=4)
    rides.start()
    create(rides.client(), sloppy_quorum="true")
    rides.client().put_item(TableName=TABLE, Item=item("a", "kept"))
    rides.write("spec:\n  nodes: 3\n")
    settle(rides, 3)
    up = next(node["name"] for node in rides.status()["nodes"] if node["state"] == "Up")
    assert Native(rides, up).get("a", r=3)[0] == {"kept"}


def test_scale_in_finishes_although_the_leaving_node_does_not_respond(cluster):
    rides = cluster(nodes=4)
    spec = "spec:\n  nodes: {}\n  drainSeconds: 0\n  repair: {{after: 10s}}\n"
    rides.write(spec.format(4))
    rides.start()
    create(rides.client())
    items = [item(f"key-{n}", "kept") for n in range(100)]
    backups.put_all(rides.client(), TABLE, items)
    rides.send_signal("rides-4", signal.SIGSTOP)
    rides.write(spec.format(3))
    eventually("the node is removed", lambda: len(rides.status()["nodes"]) == 3, MOVE_SECONDS, every=0.5)
    settle(rides, 3)
    assert backups.scan(rides.client(), TABLE) == backups.in_order(items)


def test_a_table_that_needs_all_replicas_blocks_a_restart(cluster):
    rides = cluster()
    rides.start()
    arn = create(rides.client(), r=1, w=3)
    before = rides.pids()
    wait_for_restart = restart(rides)
    eventually("a condition names the table", lambda: f"leaderless table {TABLE}" in (rides.condition("Progressing")[2] or ""), every=0.2)
    assert f"leaderless table {TABLE}" in next(line for line in rides.run("status")[1].splitlines() if "Progressing" in line)
    assert rides.pids() == before
    rides.client().tag_resource(ResourceArn=arn, Tags=tags(w=2))
    wait_for_restart()
