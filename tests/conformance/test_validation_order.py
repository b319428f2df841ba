"""A request with two errors gets the message of the first one in `support.error_pairs.ORDER`."""

import json

import pytest
from support.cases import ITEM, TABLE
from support.responses import create_tables, outcome
from support.error_pairs import ORDER, pairs, singles
from harness.client import RawClient


@pytest.fixture
def server(dev):
    server = RawClient(dev().address)
    create_tables(server, [TABLE])
    server.call("PutItem", TableName=TABLE["TableName"], Item=ITEM)
    yield server
    server.close()


def test_every_error_has_a_validation_stage():
    named = {(operation, error) for operation, lines in ORDER.items() for line in lines for error in line}
    assert named == {(operation, error) for operation, error, _ in singles()}


def is_same_error(reported, alone, parameters):
    """Returns whether a response reports the same error as `alone`, the response to one error.

    Mutually exclusive parameters are listed in one message, so only its prefix is compared.
    """
    conflict = "Can not use both expression and non-expression parameters in the same request"
    return reported == alone or alone[1].startswith(conflict) and reported[1].startswith(conflict)


def test_reports_the_earlier_of_two_errors(server, log_result):
    alone = {(operation, name): outcome(server, operation, parameters) for operation, name, parameters in singles()}
    accepted = [key for key, reported in alone.items() if reported[0] == "ok"]
    assert not accepted, f"invalid requests were accepted: {accepted}"
    mismatches, count = [], 0
    for operation, first, second, parameters in pairs():
        count += 1
        reported = outcome(server, operation, parameters)
        several = "validation errors detected" in reported[1]
        if not is_same_error(reported, alone[operation, first], parameters) and not several:
            mismatches.append({"operation": operation, "first": first, "second": second, "told": reported})
    report = "\n".join(json.dumps(one) for one in mismatches[:20])
    assert not mismatches, f"{len(mismatches)} of {count} pairs report the wrong error:\n{report}"
    log_result(f"{count} pairs of errors")
