"""Tests each DynamoDB quota at its boundary.

`differences/limits.json` has the expected responses where implementations differ, each with a rule
and a source. `test_differential.py` compares all responses with dynoxide.
"""

import json
from pathlib import Path

import pytest
from support.limits import ITEM_BYTES, TABLES, cases, item_of_size, table
from support.responses import create_tables, outcome
from harness.client import ApiError, RawClient

KNOWN = Path(__file__).parent / "differences" / "limits.json"
#: The number of items in each page of a query, by the size of an item in bytes.
PAGES = {ITEM_BYTES: [3, 3, 2], 104_857: [11, 10], 104_858: [10, 10, 1], 131_072: [8, 8, 4], 10_000: [105, 15]}


@pytest.fixture
def server(dev):
    server = RawClient(dev().address, seconds=30)
    create_tables(server, TABLES)
    yield server
    server.close()


def test_limits_are_enforced_with_expected_messages(server, log_result):
    expected = {tuple(entry["request"]): entry["ours"] for entry in json.loads(KNOWN.read_text())}
    mismatches, seen = [], []
    for name, operation, parameters, fits in cases():
        request, response = (operation, name), outcome(server, operation, parameters)
        seen.append(request)
        if (response[0] == "ok") != fits or response != expected.get(request, response):
            mismatches.append({"request": request, "ours": response, "fits": fits, "expected": expected.get(request)})
    report = "\n".join(json.dumps(one) for one in mismatches)
    assert not mismatches, f"{len(mismatches)} of {len(seen)} responses are wrong:\n{report}"
    assert not expected.keys() - seen, "these entries have no request"
    log_result(f"{len(seen)} requests at limits")


def page_counts(server, partition):
    """Returns the number of items in each page of a query."""
    found, more = [], {}
    while True:
        values = {":p": {"S": partition}}
        page = server.call("Query", TableName="limits", KeyConditionExpression="p = :p", ExpressionAttributeValues=values, **more)
        found.append(page["Count"])
        if "LastEvaluatedKey" not in page:
            return found
        more = {"ExclusiveStartKey": page["LastEvaluatedKey"]}


def test_a_page_ends_with_the_item_that_reaches_1_mib(server):
    """dynoxide ends it one item earlier. DynamoDB reads past 1 MiB: a full page costs 128.5 read
    units, not 128 ("DynamoDB Scan (and why 128.5 RCU?)", on dev.to).
    """
    for size, counts in PAGES.items():
        partition = f"p{size}"
        for number in range(sum(counts)):
            server.call("PutItem", TableName="limits", Item=item_of_size(size, p={"S": partition}, r={"S": f"{number:04}"}))
        assert page_counts(server, partition) == counts, f"items of {size} bytes"


def test_batch_get_stops_at_16_mib(server):
    """The remaining keys are returned as unprocessed."""
    keys = [{"p": {"S": "batch"}, "r": {"S": f"{number:04}"}} for number in range(45)]
    for key in keys:
        server.call("PutItem", TableName="limits", Item=item_of_size(ITEM_BYTES, **key))
    response = server.call("BatchGetItem", RequestItems={"limits": {"Keys": keys}})
    assert (len(response["Responses"]["limits"]), len(response["UnprocessedKeys"]["limits"]["Keys"])) == (40, 5)


def test_get_records_returns_at_most_1000_records(server):
    """`Limit` can lower the maximum, but not raise it."""
    spec = {"StreamEnabled": True, "StreamViewType": "KEYS_ONLY"}
    create_tables(server, [table("logged", {"p": "S"}, ("p",), StreamSpecification=spec)])
    for first in range(0, 1025, 25):
        puts = [{"PutRequest": {"Item": {"p": {"S": str(number)}}}} for number in range(first, first + 25)]
        assert not server.call("BatchWriteItem", RequestItems={"logged": puts})["UnprocessedItems"]
    arn = server.call("DescribeTable", TableName="logged")["Table"]["LatestStreamArn"]
    streams = RawClient(server.address, service="dynamodbstreams", seconds=30)
    (shard,) = streams.call("DescribeStream", StreamArn=arn)["StreamDescription"]["Shards"]
    start = {"StreamArn": arn, "ShardId": shard["ShardId"], "ShardIteratorType": "TRIM_HORIZON"}
    iterator = {"ShardIterator": streams.call("GetShardIterator", **start)["ShardIterator"]}
    assert [len(streams.call("GetRecords", **iterator, **limit)["Records"]) for limit in ({}, {"Limit": 1000}, {"Limit": 999})] == [1000, 1000, 999]
    with pytest.raises(ApiError, match="less than or equal to 1000"):
        streams.call("GetRecords", **iterator, Limit=1001)
    streams.close()
