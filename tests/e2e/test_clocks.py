"""A node whose clock is wrong goes by those of most nodes where clients are concerned, and says how far it is off."""

import re
import time
import urllib.request
from email.utils import parsedate_to_datetime

import pytest

from harness.client import create_table
from harness.shim import node_with_wrong_clock
from harness.wait import eventually

pytestmark = pytest.mark.part("processes")

WRONG, AHEAD_SECONDS = "rides-3", 3600


def test_a_wrong_clock_is_put_right_by_the_others(cluster, tmp_path):
    rides = cluster(node_binary=node_with_wrong_clock(tmp_path, WRONG, AHEAD_SECONDS))
    rides.start()
    create_table(rides.client(), "table")
    client = rides.client(WRONG)

    def ahead():
        answer = client.list_tables()["ResponseMetadata"]["HTTPHeaders"]
        return parsedate_to_datetime(answer["date"]).timestamp() - time.time()

    eventually(lambda: f"the right date from {WRONG}, not one {ahead():.0f} s ahead", lambda: abs(ahead()) < 60, 30)
    with urllib.request.urlopen(f"http://{rides.config(WRONG)['listen']['metrics']}/metrics", timeout=10) as answer:
        (offset,) = re.findall(r"^ringkv_clock_offset_seconds (\S+)$", answer.read().decode(), re.M)
    assert abs(float(offset) + AHEAD_SECONDS) < 60, offset
