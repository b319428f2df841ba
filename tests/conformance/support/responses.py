"""Normalizes the responses of two servers for comparison by removing unspecified details."""

import itertools
import json
import re

from harness.client import ApiError
from harness.wait import eventually

#: No paginated read in the tests has more pages than this.
PAGES_MAX = 60
#: `outcome` removes the value from a message that is longer than this.
SHOWN_MAX = 300


def to_json(value):
    return json.dumps(value, sort_keys=True)


def sort_sets(value):
    """Returns the value with all sets sorted, because their order has no meaning."""
    if isinstance(value, dict):
        return {key: sorted(member) if key in ("SS", "NS", "BS") else sort_sets(member) for key, member in value.items()}
    return [sort_sets(member) for member in value] if isinstance(value, list) else value


def normalized_response(server, operation, parameters):
    """Returns ["ok", response], or [exception, message, item or cancellation reasons]."""
    try:
        response = server.call(operation, **parameters)
    except ApiError as error:
        name, message = normalized_error(error)
        # The attribute names that an index does not project are also listed in no particular order.
        message = re.sub(r"(?<= )\[([\w, ]+)\]$", lambda names: f"[{', '.join(sorted(names[1].split(', ')))}]", message)
        details = {name: value for name, value in error.body.items() if name in ("Item", "CancellationReasons")}
        return [name, message, sort_sets(details)]
    if operation == "BatchGetItem":
        # The order of the items is unspecified.
        response["Responses"] = {table: sorted(items, key=to_json) for table, items in response["Responses"].items()}
    return ["ok", sort_sets(response)]


def pages(server, operation, parameters):
    """Returns the response for every page of a read."""
    name, start = ("NextToken", "NextToken") if operation == "ExecuteStatement" else ("LastEvaluatedKey", "ExclusiveStartKey")
    responses = []
    while len(responses) < PAGES_MAX:
        responses.append(normalized_response(server, operation, parameters))
        token = responses[-1][1].get(name) if responses[-1][0] == "ok" else None
        if token is None:
            return responses
        parameters = parameters | {start: token}
        if name == "NextToken":
            # Tokens are specific to each server, and the key that accompanies them is optional.
            responses[-1][1] |= {"NextToken": "its own", "LastEvaluatedKey": None}
    raise AssertionError(f"{operation} {to_json(parameters)} returned too many pages")


def merge_pages(responses, order_by):
    """Merges the pages of a read that is ordered only by the attribute `order_by`, or unordered
    (None).

    Returns each page's scanned count, the total count, and the items, with ties sorted. Page
    boundaries and last keys are dropped, because they differ between servers within a tie.
    """
    items = [item for _, page in responses for item in page.get("Items", [])]
    groups = itertools.groupby(items, lambda item: item.get(order_by))
    scanned = [page.get("ScannedCount") for _, page in responses]
    return [scanned, sum(page.get("Count", 0) for _, page in responses), [sorted(group, key=to_json) for _, group in groups]]


def full_response(server, operation, parameters, order_by):
    """Returns a server's normalized response to a request, including all pages of a read.

    `order_by` is the attribute that orders the items. It is None if they are unordered, and `...`
    if their order is fully specified.
    """
    if operation not in ("Query", "Scan", "ExecuteStatement"):
        return normalized_response(server, operation, parameters)
    responses = pages(server, operation, parameters)
    if responses[-1][0] != "ok":
        return responses[-1]
    return responses if order_by is ... else merge_pages(responses, order_by)


def create_tables(server, tables):
    for table in tables:
        server.call("CreateTable", **table)
    names = [table["TableName"] for table in tables]
    eventually("the tables are active", lambda: all(server.call("DescribeTable", TableName=name)["Table"]["TableStatus"] == "ACTIVE" for name in names))


def delete_table(server, table):
    """Deletes a table that a case created, as soon as its status allows that."""

    def is_deleted():
        try:
            server.call("DeleteTable", TableName=table)
        except ApiError as error:
            return error.name == "ResourceNotFoundException"
        return False

    eventually(f"{table} is deleted", is_deleted)


def outcome(server, operation, parameters):
    """Returns ["ok", ""] or [exception, message], with long values removed from the message."""
    try:
        server.call(operation, **parameters)
    except ApiError as error:
        name, message = normalized_error(error)
        if len(message) > SHOWN_MAX:
            message = re.sub(r"Value '.*' at '", "Value … at '", message, flags=re.DOTALL)
        return [name, message]
    if operation == "CreateTable":
        delete_table(server, parameters["TableName"])
    return ["ok", ""]


def empty_table(server, table):
    """Deletes all items of a table. They must fit in one batch."""
    keys = [key["AttributeName"] for key in table["KeySchema"]]
    items = server.call("Scan", TableName=table["TableName"])["Items"]
    requests = [{"DeleteRequest": {"Key": {name: item[name] for name in keys}}} for item in items]
    if requests:
        server.call("BatchWriteItem", RequestItems={table["TableName"]: requests})


def normalized_error(error):
    """Returns [exception, message] of an error, without the parts that vary between regions.

    Since June 2026, DynamoDB validates PutItem, UpdateItem, DeleteItem and the values of Query in a
    newer layer (paritysuite/dynamodb-conformance, `error-messages/valueLayers`). The older
    messages lack the error count, name the placeholder of an invalid value, and list the null
    parameters when values have no expression. This function removes those parts.
    node/dynamo/tests/dynamo/errors.rs tests the exact messages.
    """
    message = error.message
    if "to satisfy constraint: " not in message:
        message = message.removeprefix("1 validation error detected: ")
    message = re.sub(r"^ExpressionAttributeValues contains invalid value: (.*) for key :\w+$", r"\1", message, flags=re.DOTALL)
    message = re.sub(r"^(ExpressionAttributeValues can only be specified when using expressions): .* null$", r"\1", message)
    return [error.name, message]
