"""Global tables across regions with a round trip of 200 ms, through outages and restarts."""

import json
import signal
import threading
import time

import pytest

from harness.certificates import fingerprints
from harness.client import ApiError, RawClient, create_table
from harness.grpc import call, fields
from harness.load import Load
from harness.metrics import expressions, family, parse_openmetrics, scrape, selectors
from harness.regions import FAILURES, Rivals, World, add_replica, wait_until_identical
from harness.wait import eventually

pytestmark = pytest.mark.part("regions")

TABLE = "rides"


def key(name):
    return {"id": {"S": name}}


def put(region, name, **attributes):
    region.client().put_item(TableName=TABLE, Item=key(name) | {attribute: {"S": value} for attribute, value in attributes.items()})


def delete(region, name):
    region.client().delete_item(TableName=TABLE, Key=key(name))


def grpc_conflicts(region):
    """Returns the key, the losing region, its `by` and the winning region of each conflict."""

    def strings(item):
        entries = map(fields, fields(item)[1])
        return {entry[1][0].decode(): fields(entry[2][0])[1][0].decode() for entry in entries}

    request = bytes([0x0A, len(TABLE)]) + TABLE.encode()
    response = call(region.config(region.names[0])["listen"]["kv"], "/ringkv.kv.v1.Kv/ListConflicts", request)
    conflicts = map(fields, fields(response).get(1, []))
    return sorted((strings(one[1][0])["id"], one[3][0].decode(), strings(one[5][0])["by"], one[6][0].decode()) for one in conflicts)


def global_table(world):
    first, *others = world
    create_table(first.client(), TABLE)
    for other in others:
        add_replica(TABLE, first, other)
    return world.all


def start_load(region, seed):
    """Starts a checked load on keys that only this region writes."""
    return Load(region.urls(), TABLE, workers=2, think=0.02, seed=seed, key_prefix=f"{region.name} ").start()


def failed_requests(load):
    return sum(load.counts[outcome] for outcome in ("unknown", "refused", "failed reads"))


def finish(regions, loads, rivals=None):
    """Stops the writers, and checks that every region has every acknowledged write."""
    for writer in [*loads, *([rivals] if rivals else [])]:
        writer.stop()
    items = wait_until_identical(regions, TABLE)
    for load in loads:
        load.verify([region.urls()[0] for region in regions])
    if rivals:
        rivals.check(items)
    for region in regions:
        assert not any(region.metric("ringkv_region_divergent_items_total"))
    return items


@pytest.mark.part("test")
def test_regions_converge_after_a_cut_link_and_report_the_conflict(tmp_path):
    world = World(tmp_path, nodes=1)
    east, west = world
    create_table(east.client(), TABLE)
    for name in ("kept", "deleted", "contested"):
        put(east, name, by="east")
    add_replica(TABLE, east, west)
    assert set(west.items(TABLE)) == {"kept", "deleted", "contested"}

    world.cut(east, west)
    put(east, "contested", by="loser")
    put(west, "contested", by="winner")
    put(east, "deleted", by="loser")
    delete(west, "deleted")
    put(west, "new", by="west")
    assert "new" not in east.items(TABLE)
    world.heal()
    items = wait_until_identical(world, TABLE)
    assert {name: item["by"]["S"] for name, item in items.items()} == {"kept": "east", "contested": "winner", "new": "west"}

    def losers():
        status, out, err = west.run("conflicts", TABLE, "-o", "json")
        assert status == 0, err
        return sorted((one["key"]["id"]["S"], one["loser"]["region"], one["loser"]["item"]["by"]["S"]) for one in json.loads(out)["conflicts"])

    expected = [(name, east.name, "loser") for name in ("contested", "deleted")]
    eventually(lambda: f"{expected} in {losers()}", lambda: losers() == expected, 30, every=0.5)
    over_grpc = [(*loser, west.name) for loser in expected]
    eventually(lambda: f"{over_grpc} in {grpc_conflicts(west)}", lambda: grpc_conflicts(west) == over_grpc, 30, every=0.5)
    eventually("both conflicts are counted", lambda: sum(west.metric("ringkv_region_conflicts_total", east.name)) >= 2, 30, every=0.5)
    kinds, _ = parse_openmetrics(scrape(west, west.names[0]))
    queried = {family(metric) for _, expression in expressions() for metric, _ in selectors(expression)}
    assert not {name for name in queried if name.startswith("ringkv_region_")} - set(kinds)


def test_concurrent_writers_survive_a_cut_a_crash_and_a_rolling_restart(tmp_path, seed, log_result):
    world = World(tmp_path)
    east, west = world
    create_table(east.client(), TABLE)
    loads = [start_load(east, seed)]
    loads[0].wait_for_acks(100)
    add_replica(TABLE, east, west)
    loads.append(start_load(west, seed))
    rivals = Rivals(world, TABLE, seed)

    def progress(*regions):
        for load in regions or loads:
            load.wait_for_acks(100)

    progress()
    world.cut(east, west)
    east.wait_for_peer(west.name, "Down")
    east.wait_for_condition("Degraded", "True")
    assert east.condition("Ready")[0] == "True"
    progress()
    world.heal()
    east.wait_for_peer(west.name)
    progress()
    assert not any(map(failed_requests, loads)), [load.report() for load in loads]

    west.kill_all()
    east.wait_for_peer(west.name, "Down")
    progress(loads[0])
    assert not failed_requests(loads[0]), loads[0].report()
    # A region starts and serves while its only peer is down.
    east.kill_all()
    east.start()
    progress(loads[0])
    west.start()
    progress()

    before = east.pids()
    status, _, err = east.run("restart")
    assert status == 0, err
    eventually("all nodes are restarted", lambda: all(east.pid(name) not in (None, pid) for name, pid in before.items()), 240, every=0.5)
    east.wait_ready()
    progress()
    items = finish(world.all, loads, rivals)
    log_result(f"{len(items)} identical items; rivals {rivals.acked}; " + "; ".join(load.report() for load in loads))


def is_catching_up(region, operation, **parameters):
    """Returns whether the region rejects a call because it is catching up."""
    client = RawClient(region.urls()[0])
    try:
        client.call(operation, **parameters)
    except ApiError as error:
        return error.status == 503 and "caught up" in str(error)
    finally:
        client.close()
    return False


@pytest.mark.parametrize("outage", ["crash", "freeze"])
def test_returning_region_undoes_no_write_of_its_peer(tmp_path, outage, log_result):
    world = World(tmp_path, nodes=1)
    east, west = global_table(world)
    names = [f"ride-{number}" for number in range(200)]
    client = RawClient(east.urls()[0])
    for name in names:
        client.put(TABLE, name, 1)
    wait_until_identical(world, TABLE)
    if outage == "crash":
        west.kill_all()
    else:
        west.send_signal(west.names[0], signal.SIGSTOP)
    east.wait_for_peer(west.name, "Down")
    # On a slow link, these 4 MB take as long as a large backlog.
    world.links[east.name, west.name].bytes_per_second = 400_000
    for name in names:
        client.call("PutItem", TableName=TABLE, Item=key(name) | {"v": {"N": "2"}, "padding": {"S": "x" * 20_000}})

    def retry_updates():
        client = RawClient(west.urls()[0])
        while pending and not stopping.is_set():
            try:
                client.call(
                    "UpdateItem", TableName=TABLE, Key=key(pending[-1]), UpdateExpression="SET seen = :t", ExpressionAttributeValues={":t": {"BOOL": True}}
                )
                pending.pop()
            except FAILURES:
                time.sleep(0.02)
        client.close()

    pending, stopping = list(names), threading.Event()
    updater = threading.Thread(target=retry_updates, daemon=True)
    updater.start()
    began = time.monotonic()
    if outage == "crash":
        west.start(wait=False)
    else:
        west.send_signal(west.names[0], signal.SIGCONT)
    try:
        while pending:
            assert time.monotonic() < began + 240, f"{len(pending)} updates are not acknowledged"
            # The healthy region serves throughout.
            client.get(TABLE, names[0])
            time.sleep(0.1)
    finally:
        stopping.set()
    log_result(f"all updates were acknowledged {time.monotonic() - began:.1f} s after the return")
    items = wait_until_identical(world, TABLE)
    undone = [name for name in names if items[name]["v"] != {"N": "2"}]
    assert not undone, f"{len(undone)} of {len(names)} acknowledged writes were undone"
    assert all("seen" in item for item in items.values())


def test_wait_for_a_backlog_is_shown_and_can_be_ended(tmp_path):
    world = World(tmp_path, nodes=1)
    east, west = global_table(world)
    create_table(west.client(), "regional")
    # Two regions that return together do not block each other.
    west.kill_all()
    put(east, "missed", by="during the outage")
    east.kill_all()
    for region in world:
        region.start(wait=False)
    assert set(wait_until_identical(world, TABLE)) == {"missed"}

    west.kill_all()
    # The peer responds to heartbeats, but its rows never arrive.
    world.links[east.name, west.name].cut()
    put(east, "missed", by="east")
    west.start()
    eventually("the metric", lambda: west.metric("ringkv_region_catching_up") == [1], 30, every=0.5)
    assert east.name in west.wait_for_condition("Degraded", "True", "RegionCatchingUp")
    eventually("the command shows the wait", lambda: "catchUpTimeout" in west.regions(), 30, every=0.5)
    item = {"TableName": TABLE, "Key": key("missed")}
    calls = {
        "GetItem": item,
        "DeleteItem": item,
        "Scan": {"TableName": TABLE},
        "BatchGetItem": {"RequestItems": {TABLE: {"Keys": [key("missed")]}}},
        "BatchWriteItem": {"RequestItems": {TABLE: [{"DeleteRequest": {"Key": key("missed")}}]}},
        "TransactGetItems": {"TransactItems": [{"Get": item}]},
        "TransactWriteItems": {"TransactItems": [{"Delete": item}]},
        "ExecuteStatement": {"Statement": f"SELECT * FROM {TABLE} WHERE id = 'missed'"},
    }
    assert not [operation for operation, parameters in calls.items() if not is_catching_up(west, operation, **parameters)]
    west.client().put_item(TableName="regional", Item=key("served"))

    west.configure(regions={"catchUpTimeout": "0s"})
    eventually("the wait has ended", lambda: not is_catching_up(west, "GetItem", **item), 60, every=0.3)
    assert west.items(TABLE)["missed"]["by"]["S"] == "during the outage"
    logs = (west.node_dir(west.names[0]) / "log").read_text()
    assert [line for line in logs.splitlines() if "region_catch_up_ended" in line and "timeout" in line]


def test_splits_in_both_regions_lose_no_write(tmp_path, seed):
    world = World(tmp_path, nodes=1)
    regions = east, west = global_table(world)
    loads, rivals = [start_load(region, seed) for region in regions], Rivals(regions, TABLE, seed)
    for number in range(12):
        # During the cut, parents split while their logs hold changes that have not been sent.
        if number == 4:
            world.cut(east, west)
        if number == 8:
            world.heal()
        region, at = regions[number % 2], json.dumps(key(f"split-{number}"))
        eventually(f"a split at {at}", lambda region=region, at=at: region.run("split", TABLE, "--at", at)[0] == 0, 30, every=0.2)
        for load in loads:
            load.wait_for_acks(20)
    finish(regions, loads, rivals)


def test_scaling_moves_partitions_without_losing_a_write(tmp_path, seed):
    world = World(tmp_path)
    regions = east, _ = global_table(world)
    loads, rivals = [start_load(region, seed) for region in regions], Rivals(regions, TABLE, seed)

    def has_settled(nodes):
        states = [node["state"] for node in east.status().get("nodes", [])]
        return states == ["Up"] * nodes and east.condition("Progressing")[0] == "False"

    for count in 5, 3:
        east.configure(nodes=count)
        eventually(f"{count} nodes", lambda count=count: has_settled(count), 300, every=0.5)
        for load in loads:
            load.wait_for_acks(50)
    finish(regions, loads, rivals)


def test_cut_off_region_is_suspended_and_catches_up_by_a_scan(tmp_path, root):
    world = World(tmp_path, nodes=1, disk_mebibytes=800)
    east, west = global_table(world)
    for name in "deleted", "kept":
        put(west, name)
    wait_until_identical(world, TABLE)
    world.cut(east, west)
    # The changes take more than 5% of the volume.
    for number in range(150):
        put(east, "large", body=f"{number:03}" * 100_000)
    east.wait_for_peer(west.name, "Suspended")
    eventually("no changes are retained", lambda: east.metric("ringkv_region_backlog_bytes", west.name) == [0], every=0.5)
    delete(east, "deleted")
    put(east, "new")
    world.heal()
    items = wait_until_identical(world, TABLE, 240)
    assert set(items) == {"kept", "large", "new"} and items["large"]["body"]["S"].startswith("149")
    east.wait_for_peer(west.name)


def test_ca_rotation_does_not_interrupt_replication(tmp_path, seed):
    world = World(tmp_path)
    regions = east, west = global_table(world)
    loads = [start_load(region, seed) for region in regions]

    def cas():
        return fingerprints((east.dir / "tls/ca.crt").read_text())

    def is_rotated():
        # A write arrives at every step of the rotation.
        for near, far in world.pairs():
            marker = f"marker {near.name} {loads[0].counts['acked']}"
            put(near, marker)
            eventually(f"{marker} arrives", lambda far=far, marker=marker: marker in far.items(TABLE), 15)
        return len(cas()) == 1 and cas() != first and east.condition("Progressing")[0] == "False"

    first = cas()
    east.configure(tls={"rotatedAt": "first"})
    eventually("the CA is rotated", is_rotated, 240, every=1)
    assert not set(cas()) & set(fingerprints((west.dir / "tls/ca.crt").read_text()))
    assert not any(map(failed_requests, loads)), [load.report() for load in loads]
    # The Secret still has the old CA, so the peer must have stored the new one.
    west.kill_all()
    west.start()
    for load in loads:
        load.wait_for_acks(50)
    finish(regions, loads)


def test_survivors_share_the_last_writes_of_a_lost_region(tmp_path):
    world = World(tmp_path, count=3, nodes=1)
    east, west, lost = global_table(world)
    put(lost, "deleted")
    assert set(wait_until_identical(world, TABLE)) == {"deleted"}
    world.cut(lost, west)
    put(lost, "last")
    delete(lost, "deleted")
    eventually("one survivor has the last writes", lambda: set(east.items(TABLE)) == {"last"})
    lost.kill_all()
    east.regions("remove", lost.name, "--force")
    for region, other in (east, west), (west, east):
        eventually("the lost region is removed", lambda region=region, other=other: region.replicas(TABLE) == {other.name: "ACTIVE"})
    assert set(wait_until_identical([east, west], TABLE)) == {"last"}

    # The region returns with its data, as a regional table.
    world.heal()
    lost.start()
    eventually("the region learns of its removal", lambda: east.name not in lost.replicas(TABLE) and west.name not in lost.replicas(TABLE), 90)
    put(lost, "too late")
    put(west, "later")
    assert set(wait_until_identical([east, west], TABLE)) == {"last", "later"}
    assert set(lost.items(TABLE)) == {"last", "too late"}


def test_comparison_finds_equal_regions_equal(tmp_path):
    world = World(tmp_path, nodes=1)
    east, west = global_table(world)
    for number in range(20):
        put((east, west)[number % 2], f"item-{number}")
    delete(east, "item-0")
    items = wait_until_identical(world, TABLE)
    assert len(items) == 19

    def matched(region, peer):
        return sum(region.metric("ringkv_region_matched_items_total", peer.name))

    assert matched(east, west) == matched(west, east) == 0
    for region in east, west:
        region.configure(regions={"compareInterval": "1m"})
    # The region that receives a digest counts its items.
    for region, peer in (east, west), (west, east):
        eventually(f"{region.name} has matched all items", lambda region=region, peer=peer: matched(region, peer) >= len(items), 180, every=1)
    assert finish([east, west], []) == items


def test_silent_region_is_removed_automatically(tmp_path):
    world = World(tmp_path, nodes=1)
    east, west = global_table(world)
    east.configure(regions={"removePeerAfter": "1m"})
    world.cut(east, west)
    put(west, "unsent")
    eventually("the alert would fire", lambda: max(east.metric("ringkv_region_removal_ratio", west.name), default=0) >= 0.5, 120, every=0.5)
    assert set(east.replicas(TABLE)) == {west.name}
    warned_at = time.monotonic()
    eventually("the region is removed", lambda: not east.replicas(TABLE), 300, every=0.5)
    assert time.monotonic() - warned_at > 60, "the alert needs a minute to fire"
    world.heal()
    eventually("the region learns of its removal", lambda: not west.replicas(TABLE), 90, every=0.5)
    assert (set(east.items(TABLE)), set(west.items(TABLE))) == (set(), {"unsent"})
