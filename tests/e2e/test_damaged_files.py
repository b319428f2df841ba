"""Lost, damaged and unreadable files in a data directory. test_corruption.py has the bad blocks."""

import contextlib
import os
import re
import shutil

import pytest

import test_leaderless
from harness.backups import in_order, put_all, scan
from harness.binaries import system
from harness.client import ApiError, RawClient, create_table
from harness.faults import Faults
from harness.process import is_alive
from harness.wait import eventually
from test_backups import try_command
from test_corruption import cluster_with_bad_blocks, items, locate, stop_cleanly, wait_until_replaced
from test_disks import flip_bit
from test_exit_statuses import run_node

pytestmark = pytest.mark.part("recovery")

TABLE = "rides"
DELETES_VOLUMES = "  storage: {policy: Delete}\n"


def serves(url):
    with contextlib.closing(RawClient(url)) as client, contextlib.suppress(ApiError, OSError):
        return client.call("DescribeTable", TableName=TABLE)


@pytest.mark.part("test")
@pytest.mark.parametrize("lost", ["engine", "log"])
def test_dev_refuses_to_start_without_a_store(tmp_path, dev, lost):
    data = tmp_path / "data"
    node = dev(data_dir=data)
    create_table(node.client(), TABLE)
    node.stop()
    shutil.move(data / lost, tmp_path / "aside")
    status, message = run_node("dev", "--listen", "127.0.0.1:0", "--data-dir", data)
    assert status == 65 and f"{data / lost} is missing" in message, (status, message)
    assert not (data / lost).exists()
    shutil.move(tmp_path / "aside", data / lost)
    assert dev(data_dir=data).client().list_tables()["TableNames"] == [TABLE]


@pytest.mark.parametrize(("part", "then"), [("header", "scrub"), ("header", "stop"), ("entry", "crash")])
def test_two_nodes_survive_a_flipped_bit_in_an_applied_log_record(cluster, part, then):
    damaged = ["rides-1", "rides-2"]
    rides, written = cluster_with_bad_blocks(cluster, [])
    rides.start()
    rides.kill_operator()
    for name in damaged:
        path = min((rides.node_dir(name) / "data" / "log").glob("*.raftlog"))
        # The header of the first batch follows the 69 bytes of the file's header.
        flip_bit(path, 75 if part == "header" else path.read_bytes().index(written[0]["v"]["B"]))
    if then == "scrub":
        status, out, err = try_command(rides, "verify")
        assert status == 65, (out, err)
    later = [{**item, "id": {"S": f"later-{n}"}} for n, item in enumerate(items(50))]
    put_all(rides.client("rides-3", retries=10), TABLE, later)
    if then == "stop":
        stop_cleanly(rides)
    rides.kill_all()
    rides.start()
    assert ".raftlog" in rides.wait_for_condition("DataInconsistent", "True", "NodesDamaged")
    names = wait_until_replaced(rides, damaged)
    assert "exit status" not in rides.operator.output().replace("exit status: 0", "")
    assert scan(rides.client(names[-1]), TABLE) == in_order(written + later)
    assert len(list(rides.dir.glob("retired/*/rides-[12]/data/log.damaged"))) == 2, "the files are kept"


# Every kind of file

#: The kinds of file in a data directory, with the numbers in their names replaced.
KINDS = {
    *("LOCK", "identity", "ballast", "disk_errors"),
    *(f"engine/{name}" for name in ("CURRENT", "FLUSHED", "IDENTITY", "LOCK", "LOG", "LOG.old.N", "MANIFEST-N", "N.log", "N.sst", "OPTIONS-N")),
    *(f"log/{name}" for name in ("LOCK", "N.raftlog", "N.rewrite", "spare.N", "synced")),
    *(f"log/checkpoint/{name}" for name in ("LOCK", "N.raftlog", "N.rewrite", "synced")),
}
#: Work that a crash has interrupted.
LEFTOVERS = ("staging/7/0.sst", "scratch/7")
KINDS |= {re.sub(r"\d+", "N", path) for path in LEFTOVERS}
#: The node must notice each fault in these.
VITAL = {"identity", "engine/CURRENT", "engine/MANIFEST-N", "engine/N.sst", "log/N.raftlog"}
FAULTS = ("flip", "cut", "delete", "unreadable")


def largest_of_each_kind(data):
    files = sorted((path for path in data.rglob("*") if path.is_file()), key=lambda path: path.stat().st_size)
    return {re.sub(r"\d+", "N", str(path.relative_to(data))): path for path in files}


def inflict(faults, name, path, fault):
    """Damages the middle of a file's contents. Some files end in zeros that are never used."""
    with open(path, "rb") as file:
        middle = len(file.read(1 << 24).rstrip(b"\0")) // 2
    if fault == "delete":
        path.unlink()
    elif fault == "cut":
        os.truncate(path, middle)
    elif fault == "unreadable":
        faults.break_sector(name, path, middle)
    else:
        flip_bit(path, middle)


@pytest.mark.parametrize("stop", ["clean", "crash"])
@pytest.mark.parametrize("fault", FAULTS)
def test_damage_to_any_file_is_harmless_or_gets_the_node_replaced(cluster, tmp_path, log_result, fault, stop):
    """Each case starts from a copy of the same cluster of one node, so no peer can hide a loss.

    With peers, the operator replaces a retired or damaged node, as the other tests show.
    """
    name = "rides-1"
    rides, written = cluster_with_bad_blocks(cluster, [], "  replicationFactor: 1\n", nodes=1)
    data, original, faults = rides.node_dir(name) / "data", tmp_path / "original", Faults(rides)
    rides.start()
    if stop == "clean":
        stop_cleanly(rides)
    rides.kill_all()
    data.rename(original)
    for path in (original / path for path in LEFTOVERS):
        path.parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(next(original.glob("engine/*.sst")), path)
    files = largest_of_each_kind(original)
    assert VITAL <= set(files) <= KINDS, files

    def exits():
        return re.findall(r"terminated: (?:exit status: )?(\w+)", rides.operator.output())

    def outcome(kind):
        shutil.rmtree(data, ignore_errors=True)
        system("cp", "-a", "--sparse=always", original, data)
        inflict(faults, name, largest_of_each_kind(data)[kind], fault)
        tables = {path.name for path in data.glob("engine/*.sst")}
        rides.start(wait=False)
        try:
            eventually(f"the node serves or exits with a damaged {kind}", lambda: exits() or serves(rides.url(name)), every=0.05)
            if exits():
                assert set(exits()) == {"65"}, (kind, rides.operator.output())
                assert tables <= {path.name for path in data.glob("engine/*.sst")}, "the node has deleted its data"
                return "retired"
            status, out, err = try_command(rides, "verify") if kind in VITAL else (0, "", "")
            # A compaction that meets a bad block costs one restart.
            assert exits() in ([], ["74"] * (kind == "engine/N.sst")), (kind, rides.operator.output())
            if status != 0:
                assert "is damaged" in err, (kind, out, err)
            if kind != "engine/N.sst":
                assert scan(rides.client(retries=10), TABLE) == written, kind
            return "damaged" if status else "harmless"
        finally:
            rides.kill_all()
            faults.heal()

    # How the node has stopped matters only for its log, and an empty file can only be deleted.
    kinds = {kind for kind, path in files.items() if (stop == "crash" or kind.startswith("log/")) and (fault == "delete" or path.stat().st_size)}
    outcomes = {kind: outcome(kind) for kind in sorted(kinds)}
    log_result(f"{fault} after a {stop} stop: { {kind: it for kind, it in outcomes.items() if it != 'harmless'} }")
    assert all(outcomes[kind] != "harmless" for kind in VITAL & kinds), outcomes
    assert all(outcome == "harmless" for kind, outcome in outcomes.items() if not kind.startswith(("identity", "engine/", "log/"))), outcomes
    assert stop == "crash" or "retired" not in outcomes.values(), outcomes


@pytest.mark.parametrize("marker", ["retired", "engine/DAMAGED"])
def test_damage_to_the_record_of_earlier_damage_does_not_clear_it(cluster, tmp_path, marker):
    """A node whose record is deleted finds the cause again."""
    name = "rides-1"
    rides, written = cluster_with_bad_blocks(cluster, [], "  replicationFactor: 1\n", nodes=1)
    data, original, faults = rides.node_dir(name) / "data", tmp_path / "original", Faults(rides)
    data.rename(original)
    (original / marker).write_text("the damage that an earlier run has found")
    for fault in FAULTS:
        shutil.rmtree(data, ignore_errors=True)
        system("cp", "-a", "--sparse=always", original, data)
        # In the other cases, only the record tells of the damage.
        if fault == "delete" and marker == "retired":
            inflict(faults, name, max(data.glob("engine/MANIFEST-*")), "flip")
        elif fault == "delete":
            flip_bit(*locate(rides, name, written[0]))
        inflict(faults, name, data / marker, fault)
        rides.start(wait=marker != "retired")
        if marker == "retired":
            assert "exit status: 65" in rides.operator.wait_for_line(f"{name} terminated", 60), fault
        else:
            if fault == "delete":
                try_command(rides, "verify")
            assert name in rides.wait_for_condition("DataInconsistent", "True", "NodesDamaged"), fault
        assert (data / marker).exists(), fault
        rides.kill_all()
        faults.heal()


def test_a_node_whose_disk_fails_again_and_again_is_replaced(cluster):
    """The node returns each time, so it is never down for `spec.repair.after`."""
    name, rides = "rides-2", cluster()
    rides.write(f"spec:\n  nodes: 3\n{DELETES_VOLUMES}")
    faults, written = Faults(rides), items(3)
    rides.start()
    create_table(rides.client(), TABLE)
    for item in written:
        eventually(f"{name} serves", lambda: serves(rides.url(name)), 90)
        assert rides.condition("DataInconsistent")[0] != "True"
        pid = rides.pid(name)
        faults.fail_syncs(name)
        put_all(rides.client("rides-1", retries=10), TABLE, [item])
        eventually(f"{name} exits", lambda pid=pid: not is_alive(pid), 60)
        faults.heal()
    assert "3 times in a row" in rides.wait_for_condition("DataInconsistent", "True", "NodesDamaged")
    assert set(re.findall(r"terminated: (?:exit status: )?(\w+)", rides.operator.output())) == {"74"}
    names = wait_until_replaced(rides, [name])
    assert scan(rides.client(names[-1]), TABLE) == written
    eventually("the files are kept", lambda: any(rides.dir.glob(f"retired/*/{name}/data/engine")))


@pytest.mark.parametrize("lost", ["engine/CURRENT", "log"])
def test_a_node_that_has_lost_a_store_is_replaced_and_its_files_are_kept(cluster, tmp_path, lost):
    rides, written = cluster_with_bad_blocks(cluster, [], DELETES_VOLUMES)
    data = rides.node_dir("rides-2") / "data"
    tables = {path.name for path in data.glob("engine/*.sst")}
    shutil.move(data / lost, tmp_path / "aside")
    rides.start(wait=False)
    rides.operator.wait_for_line("has lost its files", 60)
    names = wait_until_replaced(rides, ["rides-2"])
    assert scan(rides.client(names[-1]), TABLE) == written
    assert {path.name for path in rides.dir.glob("retired/*/rides-2/data/engine/*.sst")} == tables


def test_the_checkpoint_continues_the_journals_of_a_leaderless_table(cluster):
    rides, written = cluster(), items(100)
    rides.start()
    test_leaderless.create(rides.client())
    put_all(rides.client(), test_leaderless.TABLE, written[:50])
    stop_cleanly(rides)
    for name in rides.names:
        flip_bit(min((rides.node_dir(name) / "data" / "log").glob("*.raftlog")), 75)
    rides.start()
    rides.kill_operator()
    put_all(rides.client(retries=10), test_leaderless.TABLE, written[50:])
    assert scan(rides.client(retries=10), test_leaderless.TABLE) == in_order(written)
    assert all(map(rides.is_running, rides.names))
