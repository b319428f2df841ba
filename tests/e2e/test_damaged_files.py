"""Lost, damaged and unreadable files in a data directory. test_corruption.py has the bad blocks."""

import shutil

import pytest

from harness.backups import in_order, put_all, scan
from harness.client import create_table
from test_backups import try_command
from test_corruption import cluster_with_bad_blocks, items, stop_cleanly, wait_until_replaced
from test_disks import flip_bit
from test_exit_statuses import run_node

pytestmark = pytest.mark.part("recovery")

TABLE = "rides"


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
