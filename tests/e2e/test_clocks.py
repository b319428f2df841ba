"""A node with a skewed clock uses the majority's time for clients, and exports its offset."""

import re
import time
import urllib.request
from email.utils import parsedate_to_datetime

import pytest

from harness.client import create_table
from harness.shim import node_with_wrong_clock
from harness.wait import eventually

pytestmark = pytest.mark.part("processes")

SKEWED_NODE, AHEAD_SECONDS = "rides-3", 3600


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
