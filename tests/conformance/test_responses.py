"""Checks the responses in `differences/responses.json`, which emulators have got wrong.

Each entry has a rule, a source, a request and the expected response. It can also have requests that
are sent before.
"""

import json
from contextlib import closing
from pathlib import Path

from support import cases, random_indexes, random_transactions
from support.responses import create_tables, empty_table, full_response
from harness.client import RawClient

KNOWN = Path(__file__).parent / "differences" / "responses.json"
TABLES = [cases.TABLE, random_indexes.TABLE, random_transactions.TABLES[0]]


def test_responses_are_as_recorded(dev):
    with closing(RawClient(dev().address)) as server:
        create_tables(server, TABLES)
        for entry in json.loads(KNOWN.read_text()):
            for table in TABLES:
                empty_table(server, table)
            for operation, parameters in entry.get("before", []):
                server.call(operation, **parameters)
            assert full_response(server, *entry["request"], ...) == entry["ours"], entry["rule"]
