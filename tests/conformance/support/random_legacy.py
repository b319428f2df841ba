"""Random requests with legacy parameters.

These are `Expected`, `AttributeUpdates`, `KeyConditions`, the filters and `AttributesToGet`.
"""

from support.cases import TABLE
from support.random_requests import ATTRIBUTES, HASHES, Requests

#: The number of values that each operator takes, and their allowed types (None means any).
#: `NOT_CONTAINS` is only in `support.cases`, because dynoxide differs for a missing attribute.
OPERATORS = {
    "EQ": (1, None),
    "NE": (1, None),
    "LT": (1, "SNB"),
    "LE": (1, "SNB"),
    "GT": (1, "SNB"),
    "GE": (1, "SNB"),
    "CONTAINS": (1, "SNB"),
    "BEGINS_WITH": (1, "SB"),
    "IN": (2, "SNB"),
    "BETWEEN": (2, None),
    "NULL": (0, None),
    "NOT_NULL": (0, None),
}
#: The operators for the sort key, which is a number.
RANGES = ["EQ", "LT", "LE", "GT", "GE", "BETWEEN"]


class Legacy(Requests):
    """At most one condition is invalid, because it is unspecified which of two is reported."""

    def comparison(self, is_invalid=False):
        """Returns an operator and its values. If `is_invalid`, their count or type may be wrong."""
        operator = self.random.choice(list(OPERATORS))
        count, kinds = OPERATORS[operator]
        if operator == "BETWEEN":
            return {"ComparisonOperator": operator, "AttributeValueList": [{"N": "1"}, {"N": self.random.choice("159")}]}
        if is_invalid and self.chance(50):
            count += 1 if operator != "IN" else -2
        elif is_invalid:
            kinds = None
        values = [self.value(kinds=tuple(kinds)) if kinds else self.value() for _ in range(count)]
        return {"ComparisonOperator": operator} | ({"AttributeValueList": values} if values or self.chance(20) else {})

    def conditions(self, make_condition):
        """Returns conditions on up to three attributes, and the parameter that joins them."""
        names = self.random.sample(ATTRIBUTES, self.random.choice([1, 1, 2, 3]))
        invalid = self.random.choice(names) if self.chance(10) else None
        joined = {"ConditionalOperator": self.random.choice(["AND", "OR"])} if len(names) > 1 and self.chance(70) else {}
        return {name: make_condition(name == invalid) for name in names}, joined

    def expected(self, is_invalid):
        kind = self.random.randrange(5)
        if kind == 0:
            return {"Exists": False} | ({"Value": self.value()} if is_invalid else {})
        if kind == 1:
            return {"Value": self.value()} | ({"Exists": True} if self.chance(50) else {})
        if kind == 2 and is_invalid:
            return {"Exists": True}
        return self.comparison(is_invalid)

    def updates(self):
        """Returns `AttributeUpdates` of which at most one is invalid, for this item or for any."""
        first, second, third = self.random.sample(ATTRIBUTES, 3)
        changes = {first: {"Value": self.value()} | ({"Action": "PUT"} if self.chance(50) else {})}
        if self.chance(40):
            changes[second] = {"Action": "DELETE"}
        kind = self.random.randrange(4)
        if kind == 0:
            changes[third] = {"Action": "ADD", "Value": self.value(kinds=("N", "NS", "SS"))}
        elif kind == 1:
            changes[third] = {"Action": "DELETE", "Value": self.value(kinds=("NS", "SS"))}
        elif kind == 2:
            changes[third] = {"Action": self.random.choice(["ADD", "DELETE", "PUT"])} | ({"Value": self.value()} if self.chance(50) else {})
        return changes

    def bounds(self):
        bounds = {"p": {"ComparisonOperator": "EQ", "AttributeValueList": [{"S": self.random.choice(HASHES)}]}}
        if self.chance(50):
            operator = self.random.choice(RANGES)
            first = self.random.randrange(4)
            values = [first, first + self.random.randrange(3)] if operator == "BETWEEN" else [first]
            bounds["r"] = {"ComparisonOperator": operator, "AttributeValueList": [{"N": str(value)} for value in values]}
        return bounds

    def next_request(self):
        operation = self.random.choice("PutItem PutItem PutItem UpdateItem UpdateItem UpdateItem DeleteItem GetItem Query Query Scan Scan".split())
        parameters = {"TableName": TABLE["TableName"]}
        self.order_by = None if operation == "Scan" else ...
        if operation == "PutItem":
            parameters |= {"Item": self.item(), "ReturnValues": "ALL_OLD"}
        elif operation in ("UpdateItem", "DeleteItem", "GetItem"):
            parameters["Key"] = self.key()
        if operation in ("PutItem", "UpdateItem", "DeleteItem") and self.chance(50):
            parameters["Expected"], joined = self.conditions(self.expected)
            parameters |= joined
        if operation == "UpdateItem":
            parameters |= {"AttributeUpdates": self.updates(), "ReturnValues": self.random.choice("ALL_OLD ALL_NEW UPDATED_OLD UPDATED_NEW".split())}
        if operation in ("GetItem", "Query", "Scan"):
            parameters["ConsistentRead"] = True
            if self.chance(30):
                parameters["AttributesToGet"] = self.random.sample([*ATTRIBUTES, "p", "r"], 2)
        if operation == "Query":
            parameters |= {"KeyConditions": self.bounds(), "ScanIndexForward": self.chance(50)}
        if operation in ("Query", "Scan") and self.chance(60):
            parameters["QueryFilter" if operation == "Query" else "ScanFilter"], joined = self.conditions(self.comparison)
            parameters |= joined
        return operation, parameters
