"""Random writes, queries and scans, valid or nearly so, on a table with every kind of index."""

from support.limits import index, table
from support.random_requests import ATTRIBUTES, COMPARISONS, PATHS, Requests

ALL = {"ProjectionType": "ALL"}


def include(*names):
    return {"ProjectionType": "INCLUDE", "NonKeyAttributes": list(names)}


TYPES = {"p": "S", "r": "N", "n": "N", "s": "S", "b": "B"}
LOCAL = [index("local-all", "p", "n", projection=ALL), index("local-keys", "p", "s"), index("local-some", "p", "b", projection=include("m", "n"))]
GLOBAL = [
    index("global-all", "s", "n", projection=ALL),
    index("global-keys", "n"),
    index("global-some", "s", "r", projection=include("l", "n")),
    index("global-turned", "r", "p", projection=ALL),
]
TABLE = table("indexed", TYPES, ("p", "r"), LocalSecondaryIndexes=LOCAL, GlobalSecondaryIndexes=GLOBAL)
#: The key attributes by index name. None stands for the table itself.
KEYS = {one.get("IndexName"): [key["AttributeName"] for key in one["KeySchema"]] for one in (TABLE, *LOCAL, *GLOBAL)}
#: The projected non-key attributes of each index that does not project all. None means keys only.
INCLUDED = {one["IndexName"]: one["Projection"].get("NonKeyAttributes") for one in (*LOCAL, *GLOBAL) if one["Projection"] != ALL}
#: There are few values, so that many items share them.
VALID_KEY_VALUES = {"S": ["a", "b", "c"], "N": ["0", "1", "2", "3"], "B": ["YQ==", "YWI=", "Yg=="]}
#: One invalid value per key attribute. Each produces a different error message.
INVALID_KEY_VALUES = {"p": {"BOOL": True}, "r": {"S": "a"}, "n": {"S": "a"}, "s": {"N": "1"}, "b": {"BOOL": True}}
SELECTS = "ALL_ATTRIBUTES ALL_PROJECTED_ATTRIBUTES COUNT SPECIFIC_ATTRIBUTES".split()


def projected(name):
    """Returns the attributes that an index, or the table, can return without fetching items."""
    return [*ATTRIBUTES, "b"] if name not in INCLUDED else [*{"p": 0, "r": 0} | dict.fromkeys([*KEYS[name], *(INCLUDED[name] or [])])]


def filter_paths(name):
    """Returns the paths that a query's filter may use: projected attributes other than keys."""
    return [path for path in PATHS if (head := path.partition(".")[0].partition("[")[0]) in projected(name) and head not in KEYS[name]]


class Indexed(Requests):
    """Each request has at most one error, because it is unspecified which of two is reported."""

    TABLES = [TABLE]

    def value_of(self, attribute):
        return self.valid_key_value(attribute) if attribute in TYPES else self.value()

    def valid_key_value(self, attribute):
        kind = TYPES[attribute]
        return {kind: self.random.choice(VALID_KEY_VALUES[kind])}

    def attributes_to_update(self):
        """Only the first may be an index key: anything but a plain value would be two errors."""
        others = [name for name in ATTRIBUTES if name not in TYPES]
        first = self.random.choice(ATTRIBUTES)
        return [first, *self.random.sample([name for name in others if name != first], 4)]

    def item(self):
        item = super().item()
        return item | {name: self.valid_key_value(name) for name in "nsb" if name in item or self.chance(60)}

    def next_request(self):
        operation = self.random.choice("PutItem PutItem PutItem UpdateItem DeleteItem Query Query Query Query Query Scan Scan".split())
        parameters = {"TableName": TABLE["TableName"]}
        if operation in ("Query", "Scan"):
            name = self.random.choice(list(KEYS))
            parameters |= self.read(name)
            self.order_by = None if operation == "Scan" else self.order(name)
            if operation == "Query":
                may_be_invalid = not parameters.keys() - {"TableName", "IndexName"}
                parameters |= self.bounds(name, may_be_invalid) | {"ScanIndexForward": self.chance(60)}
        elif operation == "PutItem":
            invalid = self.random.choice("nsb")
            parameters |= {"Item": self.item() | ({invalid: INVALID_KEY_VALUES[invalid]} if self.chance(5) else {}), "ReturnValues": "ALL_OLD"}
        else:
            parameters |= {"Key": self.key(), "ReturnValues": "ALL_OLD"}
        if operation == "UpdateItem":
            parameters |= {"UpdateExpression": self.update(), "ReturnValues": "ALL_NEW"}
        return operation, self.placeholders(parameters)

    def order(self, name):
        """Returns `order_by` for a query. The order of equal keys in an index is unspecified."""
        return ... if not name else KEYS[name][1] if len(KEYS[name]) > 1 else None

    def bounds(self, name, may_be_invalid):
        """Returns a query's key condition, limit and start key, with errors if `may_be_invalid`."""
        first, *others = KEYS[name]
        value = self.valid_key_value(first)
        text = f"{self.attribute(first)} = {self.placeholder(value)}"
        if others and self.chance(45):
            text += f" AND {self.range_condition(others[0], may_be_invalid)}"
            if not name:
                # No limit here, for the reason in `Requests.next_request`.
                return {"KeyConditionExpression": text}
        limit = {"Limit": self.random.randrange(1, 5)} if self.chance(50) else {}
        if not name and self.chance(20):
            limit["ExclusiveStartKey"] = {"p": value, "r": self.valid_key_value("r")} | (
                {"n": self.valid_key_value("n")} if may_be_invalid and self.chance(10) else {}
            )
        return {"KeyConditionExpression": text} | limit

    def range_condition(self, name, may_be_invalid):
        path, kind = self.attribute(name), self.random.randrange(8) if may_be_invalid else 8
        if kind == 0 and name != "b":
            return f"{path} BETWEEN {self.literal(name)} AND {self.literal(name)}"
        if kind == 1:
            return f"begins_with({path}, {self.literal(name)})"
        operators = [one for one in COMPARISONS if may_be_invalid or one != "<>"]
        return f"{path} {self.random.choice(operators)} {self.placeholder(INVALID_KEY_VALUES[name] if may_be_invalid and self.chance(10) else self.valid_key_value(name))}"

    def read(self, name):
        """Returns the parameters that queries and scans have in common."""
        parameters, kind = {"IndexName": name} if name else {}, self.random.randrange(10)
        if kind == 0:
            return parameters | {"ConsistentRead": True}
        if kind < 3:
            return parameters | {"Select": self.random.choice(SELECTS)}
        if kind == 3:
            return parameters | {"ProjectionExpression": self.projection([*ATTRIBUTES, "p", "r", "b"])}
        if kind == 4:
            return parameters | {"ProjectionExpression": self.projection(projected(name)), "Select": self.random.choice(SELECTS)}
        self.paths = filter_paths(name)
        if self.paths and self.chance(70):
            parameters["FilterExpression"] = self.condition()
        self.paths = PATHS
        if self.chance(30):
            parameters["ProjectionExpression"] = self.projection(projected(name))
        return parameters

    def projection(self, names):
        # Use distinct names, because overlapping paths are reported in an unspecified order.
        return ", ".join(self.attribute(one) for one in self.random.sample(names, self.random.randrange(1, 4)))
