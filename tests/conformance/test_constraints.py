"""Violates each constraint in the service model, one at a time, and expects DynamoDB's error.

`differences/constraints.json` lists the responses that differ from what the model predicts, each
with a rule, a request and a source. The test fails for an unlisted difference and for an obsolete
entry.
"""

import json
import re
from pathlib import Path

import pytest
from support.model_requests import Shapes, cases
from harness.client import ApiError, RawClient

KNOWN = Path(__file__).parent / "differences" / "constraints.json"
#: DynamoDB quotes values in full. They are removed from messages longer than this.
SHOWN_MAX = 2000


def outcome(server, case):
    try:
        server.call(case.operation, **case.parameters)
    except ApiError as error:
        return [error.name, error.message]
    return ["ok", ""]


def normalize(response):
    """Sorts enum values, whose order is not in the model, and removes long values and columns."""
    if response is None:
        return None
    name, message = response

    def ordered(match):
        return "enum value set: [" + ", ".join(sorted(match[1].split(", "))) + "]"

    message = re.sub(r"enum value set: \[([^\]]*)\]", ordered, message)
    message = re.sub(r" at line 1 column \d+$", " at line 1 column N", message)
    if len(message) > SHOWN_MAX:
        message = re.sub(r"Value '.*' at '", "Value … at '", message, flags=re.DOTALL)
    return [name, message]


def is_shape_error(response):
    name, message = response
    return name == "SerializationException" or "to satisfy constraint: " in message or name.startswith("Internal")


@pytest.mark.parametrize("service", ["dynamodb", "dynamodbstreams"])
def test_constraint_violations_use_dynamodb_messages(dev, log_result, service):
    shapes = Shapes(service)
    known = [entry for entry in json.loads(KNOWN.read_text()) if entry["service"] == service]
    known = {tuple(entry["request"]): entry for entry in known}
    mismatches, seen, count = [], set(), 0
    server = RawClient(dev().address, service=service)
    for operation in sorted(shapes.operations):
        for case in cases(shapes, operation):
            count += 1
            actual = normalize(outcome(server, case))
            request = (case.operation, case.name)
            expected = normalize(case.expected)
            as_expected = actual == expected if expected else not is_shape_error(actual)
            if request in known:
                seen.add(request)
                if as_expected or known[request]["ours"] != actual:
                    mismatches.append({"request": request, "ours": actual, "rule": expected, "was": known[request]["rule"]})
            elif not as_expected:
                mismatches.append({"request": request, "ours": actual, "rule": expected})
    server.close()
    obsolete = [entry["rule"] for request, entry in known.items() if request not in seen]
    report = "\n".join(json.dumps(one) for one in mismatches[:20])
    assert not mismatches, f"{len(mismatches)} of {count} responses have unlisted differences:\n{report}"
    assert not obsolete, f"differences that are no longer seen: {obsolete}"
    log_result(f"{count} requests from the model of {service}, {len(known)} known differences")
