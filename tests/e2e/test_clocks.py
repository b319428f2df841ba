"""Wrong wall clocks change no result, and reads can do without any clock."""

import re
import signal
import time
import urllib.request
from email.utils import parsedate_to_datetime

import pytest

from harness import backups
from harness.client import RawClient, create_table
from harness.shim import Clocks, node_with_wrong_clock
from harness.wait import eventually
from test_backups import command, start
from test_log_events import wait_for
from test_splits import split

pytestmark = pytest.mark.part("processes")

SKEWED_NODE, AHEAD_SECONDS = "rides-3", 3600
DAY = 86400
TABLE = "table"


def test_skewed_clock_is_corrected_by_peers(cluster, tmp_path):
    rides = cluster(node_binary=node_with_wrong_clock(tmp_path, SKEWED_NODE, AHEAD_SECONDS))
    rides.start()
    create_table(rides.client(), "table")
    client = rides.client(SKEWED_NODE)

    def skew_seconds():
        response = client.list_tables()["ResponseMetadata"]["HTTPHeaders"]
        return parsedate_to_datetime(response["date"]).timestamp() - time.time()

    eventually(lambda: f"the correct date from {SKEWED_NODE}, not one {skew_seconds():.0f} s ahead", lambda: abs(skew_seconds()) < 60, 30)
    with urllib.request.urlopen(f"http://{rides.config(SKEWED_NODE)['listen']['metrics']}/metrics", timeout=10) as response:
        (offset,) = re.findall(r"^ringkv_clock_offset_seconds (\S+)$", response.read().decode(), re.M)
    assert abs(float(offset) + AHEAD_SECONDS) < 60, offset


def keys(url, table=TABLE):
    return {item["id"]["S"] for item in RawClient(url).call("Scan", TableName=table, ConsistentRead=True)["Items"]}


def create_split_table(rides, table=TABLE):
    """Creates a table with enough partitions for every node to lead one."""
    create_table(rides.client(), table)
    for key in "abcde":
        split(rides, table, {"id": {"S": key}})


@pytest.mark.parametrize("fault", ["one of two", "all", "all at a restart"])
def test_a_step_of_the_clocks_deletes_nothing_early(cluster, tmp_path, fault):
    clocks = Clocks(tmp_path)
    rides = cluster(node_binary=clocks.node)
    rides.start()
    create_split_table(rides)
    client, living = RawClient(rides.url("rides-1")), {f"item-{n}" for n in range(50)}
    expired = {f"expired-{n}" for n in range(50)}
    for names, expires in ((living, 6 * 3600), (expired, -3600)):
        for name in names:
            client.call("PutItem", TableName=TABLE, Item={"id": {"S": name}, "at": {"N": str(int(time.time()) + expires)}})

    if fault == "one of two":
        rides.send_signal("rides-3", signal.SIGSTOP)
        clocks.set_ahead(["rides-1"], DAY)
        assert "rides-1" in rides.wait_for_condition("ClockSkew", "True", "ClocksDiffer")
        wait_for(rides, "clock_stepped", reason="own_clock", node="rides-1")
    elif fault == "all":
        clocks.set_ahead(rides.names, DAY)
        rides.wait_for_condition("ClockSkew", "True", "ClocksStepped")
        wait_for(rides, "clock_stepped", reason="most_clocks")
    else:
        rides.kill_all()
        clocks.set_ahead(rides.names, DAY)
        rides.start()
        rides.wait_for_condition("ClockSkew", "True", "TimeUnconfirmed")
    url = rides.url("rides-1")
    RawClient(url).call("UpdateTimeToLive", TableName=TABLE, TimeToLiveSpecification={"Enabled": True, "AttributeName": "at"})
    # The expired items show that TTL has scanned every partition.
    eventually("the expired items are deleted", lambda: not keys(url) & expired, 90, every=0.5)
    assert keys(url) == living

    clocks.set_ahead(rides.names, 0)
    rides.send_signal("rides-3", signal.SIGCONT)
    eventually("the condition is removed", lambda: rides.condition("ClockSkew")[0] is None, 60)


@pytest.mark.parametrize("fault", ["each", "all", "all at a restart"])
def test_restores_are_exact_after_a_step_of_the_clocks(cluster, tmp_path, fault):
    clocks = Clocks(tmp_path)
    rides = cluster(node_binary=clocks.node)
    (tmp_path / "backups").mkdir()
    client = start(rides, {"url": f"file://{tmp_path}/backups"})
    for table in (TABLE, "idle"):
        create_split_table(rides, table)
    backups.enable_recovery(client, TABLE)

    def write_for(seconds):
        raw, end = RawClient(rides.url("rides-1")), time.monotonic() + seconds
        while time.monotonic() < end:
            raw.put(TABLE, "hot", 1)

    if fault == "all at a restart":
        rides.kill_all()
    for names in [[name] for name in rides.names] if fault == "each" else [rides.names]:
        clocks.set_ahead(names, DAY)
        if fault == "all at a restart":
            rides.start()
        write_for(2)
        clocks.set_ahead(names, 0)
    eventually("the condition is removed", lambda: rides.condition("ClockSkew")[0] is None, 60)
    client, url = rides.client(retries=5), rides.url("rides-1")
    backups.enable_recovery(client, "idle")
    command(rides, "backup", "create")

    written, raw = {f"item-{n}" for n in range(100)}, RawClient(url)
    for table in (TABLE, "idle"):
        for name in written:
            raw.put(table, name, 1)
    # The latest restorable time lags by a few intervals of one second.
    time.sleep(6)
    for table in (TABLE, "idle"):
        client.restore_table_to_point_in_time(SourceTableName=table, TargetTableName=f"{table}-copy", UseLatestRestorableTime=True)
        backups.wait_for_table(client, f"{table}-copy")
        assert keys(url, f"{table}-copy") - {"hot"} == written
    if fault != "all at a restart":
        assert backups.window(client, TABLE)["LatestRestorableDateTime"].timestamp() < time.time() + 1


def test_quorum_reads_do_not_use_a_lease(cluster):
    rides = cluster()
    rides.start()
    create_table(rides.client(), TABLE)
    RawClient(rides.url("rides-1")).put(TABLE, "a", 1)

    def reads_alone(name):
        """Returns whether a node serves a strongly consistent read just after its peers stop."""
        client, peers = RawClient(rides.url(name), seconds=0.3), set(rides.names) - {name}
        assert RawClient(rides.url(name)).get(TABLE, "a") == 1
        try:
            for peer in peers:
                rides.send_signal(peer, signal.SIGSTOP)
            time.sleep(0.02)
            return client.get(TABLE, "a") == 1
        except TimeoutError:
            return False
        finally:
            for peer in peers:
                rides.send_signal(peer, signal.SIGCONT)

    eventually("a read under a lease", lambda: any(map(reads_alone, rides.names)), 30)
    rides.write("spec:\n  nodes: 3\n  consistentReads: Quorum\n")
    eventually("no read under a lease", lambda: not any(map(reads_alone, rides.names * 3)), 30)
