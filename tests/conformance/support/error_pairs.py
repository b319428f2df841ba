"""Requests with one error or with two, to test which error a response reports.

Each error is a change to a valid request. `ERRORS` lists them by operation, and `ORDER` gives their
precedence.
"""

import copy
import itertools

KEY = {"p": {"S": "a"}, "r": {"N": "1"}}
CHECKED = {"ConditionExpression": "n <> :v", "ExpressionAttributeValues": {":v": {"N": "1"}}}
#: Each request has an expression and placeholders, so that the errors in those always apply.
VALID = {
    "PutItem": {"Item": KEY | {"n": {"N": "5"}}} | CHECKED,
    "GetItem": {"Key": KEY, "ProjectionExpression": "#v", "ExpressionAttributeNames": {"#v": "n"}},
    "UpdateItem": {"Key": KEY, "UpdateExpression": "SET x = :v", "ExpressionAttributeValues": {":v": {"N": "1"}}},
    "DeleteItem": {"Key": KEY} | CHECKED,
    "Query": {"KeyConditionExpression": "p = :v", "ExpressionAttributeValues": {":v": {"S": "a"}}},
    "Scan": {"FilterExpression": "n <> :v", "ExpressionAttributeValues": {":v": {"N": "1"}}},
}


def set_members(**members):
    """Returns a change that sets members of the request. The value `...` removes a member."""

    def change(parameters):
        for name, value in members.items():
            if value is ...:
                parameters.pop(name, None)
            else:
                parameters[name] = value

    change.members = set(members)
    return change


def set_entries(name, **members):
    """Returns a change that sets entries of the map `name`. The value `...` removes an entry."""

    def change(parameters):
        inner = parameters.setdefault(name, {})
        for key, value in members.items():
            if value is ...:
                inner.pop(key, None)
            else:
                inner[key] = value

    change.members = {(name, key) for key in members}
    return change


def values(**more):
    return set_entries("ExpressionAttributeValues", **{f":{name}": value for name, value in more.items()})


def names(**more):
    return set_entries("ExpressionAttributeNames", **{f"#{name}": value for name, value in more.items()})


def combine(*changes):
    def change(parameters):
        for one in changes:
            one(parameters)

    change.members = set().union(*(one.members for one in changes))
    return change


TABLE = {"no such table": set_members(TableName="nowhere")}
PLACEHOLDERS = {
    "an unused value": values(unused={"N": "1"}),
    "an unused name": names(unused="x"),
    "an empty name": names(empty=""),
    "a value with a bad number": values(bad={"N": "x"}),
    "a value with an empty set": values(bad={"SS": []}),
    "a value of no type": values(bad={}),
    "a name of a bad form": set_entries("ExpressionAttributeNames", bad="x"),
    "a value of a bad form": set_entries("ExpressionAttributeValues", bad={"N": "1"}),
}


def expression(name, undefined="n <> :v AND x = :nosuch", syntax="x =", reserved="data = :v"):
    return {
        f"{name} empty": set_members(**{name: ""}),
        f"{name} too long": set_members(**{name: "a = :v OR " * 500 + "a = :v"}),
        f"{name} of bad syntax": set_members(**{name: syntax}),
        f"{name} with a reserved word": set_members(**{name: reserved}),
        f"{name} undefined": set_members(**{name: undefined}),
    }


CONDITION = expression("ConditionExpression")
FILTER = expression("FilterExpression")
PROJECTION = expression("ProjectionExpression", "#v, #nosuch", "a,", "data")
EXPECTED = {
    "Expected": set_members(Expected={"x": {"Exists": False}}),
    "ConditionalOperator": set_members(ConditionalOperator="AND"),
}
KEYS = {
    "a key without its range": set_entries("Key", r=...),
    "a key of another type": set_entries("Key", r={"S": "x"}),
    "a key with more": set_entries("Key", z={"N": "1"}),
    "a key that is empty": set_entries("Key", p={"S": ""}),
    "a key with a bad number": set_entries("Key", r={"N": "x"}),
    "a key too long": set_entries("Key", p={"S": "x" * 2049}),
}
SHAPE = {
    "ReturnConsumedCapacity of no kind": set_members(ReturnConsumedCapacity="X"),
}
PAGES = {
    "a limit of 0": set_members(Limit=0),
    "Select of specific attributes": set_members(Select="SPECIFIC_ATTRIBUTES"),
    # This is an error only without an index.
    "Select of projected attributes": set_members(Select="ALL_PROJECTED_ATTRIBUTES", IndexName=...),
    "AttributesToGet": set_members(AttributesToGet=["x"]),
    "no such index": set_members(IndexName="nosuch"),
    "a start that is no key": set_members(ExclusiveStartKey={"p": {"S": "a"}}),
    "a start of another type": set_members(ExclusiveStartKey={"p": {"N": "1"}, "r": {"N": "1"}}),
    "ConditionalOperator": set_members(ConditionalOperator="AND"),
}

ERRORS = {
    "PutItem": TABLE
    | PLACEHOLDERS
    | CONDITION
    | EXPECTED
    | SHAPE
    | {
        "an item without a range": set_entries("Item", r=...),
        "an item with a key of another type": set_entries("Item", r={"S": "x"}),
        "an item with an empty key": set_entries("Item", p={"S": ""}),
        "an item with a bad number": set_entries("Item", bad={"N": "x"}),
        "an item with an empty set": set_entries("Item", bad={"SS": []}),
        "an item with a set of duplicates": set_entries("Item", bad={"NS": ["1", "1"]}),
        "an item too large": set_entries("Item", large={"S": "x" * 410_000}),
        "an item with a value of two types": set_entries("Item", bad={"S": "a", "N": "1"}),
        "ReturnValues of an update": set_members(ReturnValues="ALL_NEW"),
    },
    "GetItem": TABLE
    | KEYS
    | PROJECTION
    | SHAPE
    | {"AttributesToGet": set_members(AttributesToGet=["x"])}
    | {"an unused name": names(unused="x"), "an empty name": names(empty="")},
    "UpdateItem": TABLE
    | KEYS
    | PLACEHOLDERS
    | CONDITION
    | EXPECTED
    | SHAPE
    | expression("UpdateExpression", "SET b = :v, a = :nosuch", "SET a", "SET data = :v")
    | {
        "an update of a key": set_members(UpdateExpression="SET r = :v"),
        "an update with clashing paths": set_members(UpdateExpression="SET a = :v, a.b = :v"),
        "an update that is too large": values(v={"S": "x" * 410_000}),
        "AttributeUpdates": set_members(AttributeUpdates={"x": {"Value": {"N": "1"}}}),
    },
    "DeleteItem": TABLE | KEYS | PLACEHOLDERS | CONDITION | EXPECTED | SHAPE | {"ReturnValues of an update": set_members(ReturnValues="ALL_NEW")},
    "Query": TABLE
    | PLACEHOLDERS
    | FILTER
    | PROJECTION
    | SHAPE
    | PAGES
    | expression("KeyConditionExpression", "p = :v AND r = :nosuch", "p =", "data = :v")
    | {
        "a key condition without the hash": set_members(KeyConditionExpression="r = :v"),
        "a key condition of another type": values(v={"N": "1"}),
        "a key condition of no key": set_members(KeyConditionExpression="p = :v AND x = :v"),
        "a key condition with OR": set_members(KeyConditionExpression="p = :v OR r = :v"),
        "a key condition of an empty key": values(v={"S": ""}),
        "KeyConditions": set_members(KeyConditions={"p": {"ComparisonOperator": "EQ", "AttributeValueList": [{"S": "a"}]}}),
        "QueryFilter": set_members(QueryFilter={"x": {"ComparisonOperator": "NULL"}}),
        "a filter of a key": combine(set_members(FilterExpression="r = :r"), values(r={"N": "1"})),
    },
    "Scan": TABLE
    | PLACEHOLDERS
    | FILTER
    | PROJECTION
    | SHAPE
    | PAGES
    | {
        "a segment alone": set_members(Segment=0),
        "segments alone": set_members(TotalSegments=2),
        "a segment too high": set_members(Segment=2, TotalSegments=2),
        "ScanFilter": set_members(ScanFilter={"x": {"ComparisonOperator": "NULL"}}),
        "a negative segment": set_members(Segment=-1),
    },
}


EXPRESSION = "empty, too long, of bad syntax, with a reserved word, undefined".split(", ")


def expression_errors(name):
    return [f"{name} {error}" for error in EXPRESSION]


#: The errors in placeholders, in order of precedence.
MAPS = [
    ["a name of a bad form"],
    ["an empty name"],
    ["a value of a bad form"],
    ["a value with a bad number", "a value with an empty set", "a value of no type"],
]
UNUSED = [["an unused name"], ["an unused value"]]
KEYS_ORDER = [["a key without its range", "a key of another type", "a key with more"], ["a key that is empty", "a key too long"]]
CAPACITY = ["ReturnConsumedCapacity of no kind"]

#: The validation stages of each operation. Of two errors, the one in the earlier stage is reported.
#: The order within a stage is unspecified. DynamoDB checks the shape of the request, mutually
#: exclusive parameters, values, rules specific to the operation, placeholders, expressions, unused
#: placeholders, and finally what depends on the table's key schema and indexes.
#: The source is dynalite, whose tests pass against DynamoDB: `checkValidations` and
#: `validateExpressions` in validations/index.js, each operation's file in validations/ and
#: actions/, `validateKey` in db/index.js, and test/query.js.
ORDER = {
    "PutItem": [
        CAPACITY,
        ["Expected", "ConditionalOperator"],
        ["an item with a bad number", "an item with an empty set", "an item with a set of duplicates", "an item with a value of two types"],
        ["ReturnValues of an update"],
        ["an item too large"],
        *MAPS,
        expression_errors("ConditionExpression"),
        *UNUSED,
        ["no such table"],
        ["an item without a range", "an item with a key of another type"],
        ["an item with an empty key"],
    ],
    "GetItem": [
        CAPACITY,
        ["AttributesToGet"],
        ["a key with a bad number"],
        ["an empty name"],
        expression_errors("ProjectionExpression"),
        ["an unused name"],
        ["no such table"],
        *KEYS_ORDER,
    ],
    "UpdateItem": [
        CAPACITY,
        ["Expected", "ConditionalOperator", "AttributeUpdates"],
        ["a key with a bad number"],
        *MAPS,
        [*expression_errors("UpdateExpression"), "an update with clashing paths"],
        expression_errors("ConditionExpression"),
        *UNUSED,
        ["no such table"],
        *KEYS_ORDER,
        ["an update of a key"],
        ["an update that is too large"],
    ],
    "DeleteItem": [
        CAPACITY,
        ["Expected", "ConditionalOperator"],
        ["a key with a bad number"],
        ["ReturnValues of an update"],
        *MAPS,
        expression_errors("ConditionExpression"),
        *UNUSED,
        ["no such table"],
        *KEYS_ORDER,
    ],
    "Query": [
        [*CAPACITY, "a limit of 0"],
        ["AttributesToGet", "ConditionalOperator", "KeyConditions", "QueryFilter"],
        *MAPS,
        expression_errors("KeyConditionExpression"),
        expression_errors("FilterExpression"),
        expression_errors("ProjectionExpression"),
        *UNUSED,
        ["a key condition with OR"],
        ["Select of specific attributes", "Select of projected attributes"],
        ["no such table"],
        ["no such index"],
        ["a start that is no key", "a start of another type"],
        ["a key condition without the hash"],
        ["a key condition of another type"],
        ["a key condition of no key"],
        ["a key condition of an empty key"],
        ["a filter of a key"],
    ],
    "Scan": [
        [*CAPACITY, "a limit of 0", "a negative segment"],
        ["AttributesToGet", "ConditionalOperator", "ScanFilter"],
        ["a segment alone", "segments alone", "a segment too high"],
        *MAPS,
        expression_errors("FilterExpression"),
        expression_errors("ProjectionExpression"),
        *UNUSED,
        ["Select of specific attributes", "Select of projected attributes"],
        ["no such table"],
        ["no such index"],
        ["a start that is no key", "a start of another type"],
    ],
}


def stage(operation, error):
    """Returns the index of an error's stage in `ORDER`."""
    return next(number for number, errors_of_stage in enumerate(ORDER[operation]) if error in errors_of_stage)


def singles():
    """Yields (operation, error, parameters) for each single error."""
    for operation, errors in ERRORS.items():
        for name, change in errors.items():
            yield operation, name, apply_changes(operation, change)


def pairs():
    """Yields (operation, reported error, other error, parameters) for each pair of errors.

    The errors of a pair are in different stages and change different members.
    """
    for operation, errors in ERRORS.items():
        for (name, change), (other, another) in itertools.permutations(errors.items(), 2):
            if stage(operation, name) < stage(operation, other) and not overlaps(change.members, another.members):
                yield operation, name, other, apply_changes(operation, change, another)


def apply_changes(operation, *changes):
    parameters = {"TableName": "cases"} | copy.deepcopy(VALID[operation])
    for change in changes:
        change(parameters)
    return parameters


def overlaps(one, two):
    """Returns whether two changes modify the same member."""

    def outer(member):
        return member if isinstance(member, str) else member[0]

    whole = {member for member in one | two if isinstance(member, str)}
    return bool(one & two) or any(outer(a) == outer(b) and outer(a) in whole for a in one for b in two)
