"""Sends the same requests to `kv-node dev` and to dynoxide, and compares the responses.

dynoxide is an independent implementation, but not an authority. `differences/dynoxide.toml` lists
the known differences with their sources. The tests fail for any other difference.
"""

import itertools
import json
import os
import re
import tomllib
from pathlib import Path

import pytest
import test_limits
from support import limits
from support.cases import ITEM, TABLE, cases
from support.error_pairs import singles
from support.random_indexes import Indexed
from support.random_legacy import Legacy
from support.random_requests import Requests
from support.random_statements import Statements
from support.random_transactions import Transactions
from support.responses import create_tables, empty_table, full_response, normalized_response, outcome, sort_sets, to_json
from support.statements import ITEMS, STATEMENTS
from support.streams import Stream
from harness.client import RawClient
from harness.dynoxide import Dynoxide

pytestmark = pytest.mark.part("differential")

KNOWN = tomllib.loads((Path(__file__).parent / "differences" / "dynoxide.toml").read_text())["difference"]
#: The request generator and the number of sequences for each family.
FAMILIES = {
    "items": (Requests, 12),
    "indexes": (Indexed, 8),
    "transactions": (Transactions, 6),
    "statements": (Statements, 8),
    "legacy": (Legacy, 8),
}
REQUESTS = 50
TABLES = {table["TableName"]: table for generator, _ in FAMILIES.values() for table in generator.TABLES}


@pytest.fixture
def servers(dev, tmp_path):
    """ringkv and dynoxide, with empty tables."""
    both = [RawClient(server.address, seconds=30) for server in (dev(), Dynoxide(tmp_path))]
    for server in both:
        create_tables(server, [*TABLES.values(), *limits.TABLES])
    yield both
    for server in both:
        server.close()


def matches(entry, **values):
    return all(re.search(entry.get(name, ""), to_json(value).replace('"', "")) for name, value in values.items())


def align_items(servers):
    """Gives dynoxide the items of ringkv, in each table in which they differ."""
    for name, table in TABLES.items():
        ours, theirs = (sorted(sort_sets(server.call("Scan", TableName=name)["Items"]), key=to_json) for server in servers)
        if ours != theirs:
            empty_table(servers[1], table)
            for item in ours:
                servers[1].call("PutItem", TableName=name, Item=item)


def difference(servers, send, operation, parameters, *options):
    """Sends a request to both servers. Returns their responses if they differ in an unknown way."""
    request, ours = [operation, parameters], send(servers[0], operation, parameters, *options)
    known = [entry for entry in KNOWN if matches(entry, ours=ours, request=request)]
    if any("theirs" not in entry for entry in known):
        return None
    theirs = send(servers[1], operation, parameters, *options)
    if ours == theirs:
        return None
    if any(matches(entry, theirs=theirs) for entry in known):
        align_items(servers)
        return None
    return {"ours": ours, "theirs": theirs, "request": request}


def assert_no_differences(results):
    found = [one for one in results if one]
    report = "\n".join(json.dumps(one)[:3000] for one in found[:10])
    assert not found, f"{len(found)} of {len(results)} differ:\n{report}"


def test_fixed_requests_match(servers):
    results = []
    for operation, parameters in cases():
        if operation != "DeleteItem":
            for server in servers:
                server.call("PutItem", TableName=TABLE["TableName"], Item=ITEM)
        results.append(difference(servers, normalized_response, operation, {"TableName": TABLE["TableName"]} | parameters))
    assert_no_differences(results)


def test_statements_match(servers):
    results = []
    for statement in STATEMENTS:
        for server in servers:
            empty_table(server, TABLE)
            for item in ITEMS:
                server.call("PutItem", TableName=TABLE["TableName"], Item=item)
        results.append(difference(servers, full_response, "ExecuteStatement", {"Statement": statement}, ... if "p = " in statement else None))
    assert_no_differences(results)


def test_errors_match(servers):
    """Pairs of errors are not compared, because dynoxide finds many errors only when it reads."""
    for server in servers:
        server.call("PutItem", TableName=TABLE["TableName"], Item=ITEM)
    assert_no_differences([difference(servers, outcome, operation, parameters) for operation, _, parameters in singles()])


def test_limits_match(servers):
    """The cases in `differences/limits.json` are left out, because they have their own sources."""
    recorded = [entry["request"] for entry in json.loads(test_limits.KNOWN.read_text())]
    assert_no_differences(
        [difference(servers, outcome, operation, parameters) for name, operation, parameters, _ in limits.cases() if [operation, name] not in recorded]
    )
    test_limits.test_batch_get_stops_at_16_mib(servers[1])


def seeds(count):
    """Returns the seeds 1 to `count`. E2E_SEED=N selects one seed, and E2E_SEED=N-M a range."""
    first, _, last = os.environ.get("E2E_SEED", "").partition("-")
    return range(int(first), int(last or first) + 1) if first else range(1, count + 1)


def first_difference(servers, requests, streams):
    """Returns the first difference in a sequence's responses or stream records, or None."""
    for _ in range(REQUESTS):
        operation, parameters = requests.next_request()
        found = difference(servers, full_response, operation, parameters, requests.order_by)
        if found:
            return found
    for table, pair in streams.items():
        ours, theirs = (stream.read(limit=3) for stream in pair)
        for key in sorted(ours | theirs):
            if ours.get(key) != theirs.get(key):
                return {"stream": table, "item": key, "ours": ours.get(key), "theirs": theirs.get(key)}
    return None


@pytest.mark.parametrize("family", FAMILIES)
def test_random_requests_match(servers, family, log_result):
    (generator, sequences), results = FAMILIES[family], []
    streamed = [table["TableName"] for table in generator.TABLES if "StreamSpecification" in table]
    streams = {name: [Stream(server, name) for server in servers] for name in streamed}
    for seed in seeds(sequences):
        for server in servers:
            for table in generator.TABLES:
                empty_table(server, table)
        for stream in itertools.chain(*streams.values()):
            stream.read(limit=1000)
        found = first_difference(servers, generator(seed), streams)
        results.append(found and {"E2E_SEED": seed} | found)
    assert_no_differences(results)
    log_result(f"{len(results) * REQUESTS} random requests")
