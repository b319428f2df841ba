"""Lost, damaged and unreadable files in a data directory. test_corruption.py has the bad blocks."""

import shutil

import pytest

from harness.client import create_table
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
