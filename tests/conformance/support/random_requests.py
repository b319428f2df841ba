"""Random item requests that are valid or nearly so. The same seed produces the same requests.

The generator avoids cases in which implementations differ, or in which the order of two errors is
unspecified: keys that do not match the schema, numbers that are not in their shortest form, updates
of a new item that set nothing, overlapping paths, `ADD` together with `DELETE`, and binary bounds
of `BETWEEN`.
"""

import random

from support.cases import TABLE

HASHES = ["a", "b", "c"]
ATTRIBUTES = ["n", "s", "l", "m", "ss", "ns", "flag", "none"]
PATHS = [*ATTRIBUTES, "m.x", "m.y", "l[0]", "l[1]", "m.x.z"]
COMPARISONS = ["=", "<>", "<", "<=", ">", ">="]


class Requests:
    """Generates requests for `TABLES`. `next_request` returns (operation, parameters)."""

    TABLES = [TABLE]

    def __init__(self, seed):
        self.random = random.Random(seed)
        self.names, self.values = {}, {}
        #: The paths that conditions may use.
        self.paths = PATHS
        #: How the items of the last read are ordered. See `support.responses.full_response`.
        self.order_by = ...

    def chance(self, percent):
        return self.random.randrange(100) < percent

    def key(self):
        return {"p": {"S": self.random.choice(HASHES)}, "r": {"N": str(self.random.randrange(4))}}

    def number(self):
        return self.random.choice(["0", "-1", "2", "3.5", "100", "-0.001", "12345678901234567890", str(self.random.randrange(10))])

    def value(self, depth=0, kinds=("S", "N", "BOOL", "NULL", "SS", "NS", "B", "L", "M")):
        """Returns a value of any type except a binary set."""
        kind = self.random.choice(kinds[: 9 if depth < 2 else 7])
        if kind == "S":
            return {"S": self.random.choice(["", "x", "xyz", "abc", "é"])}
        if kind == "N":
            return {"N": self.number()}
        if kind == "BOOL":
            return {"BOOL": self.chance(50)}
        if kind == "NULL":
            return {"NULL": True}
        if kind == "B":
            return {"B": self.random.choice(["YQ==", "YWI=", ""])}
        if kind == "SS":
            return {"SS": self.random.sample(["a", "b", "x", "xyz"], self.random.randrange(1, 4))}
        if kind == "NS":
            return {"NS": self.random.sample(["1", "2", "3.5", "-4"], self.random.randrange(1, 4))}
        if kind == "L":
            return {"L": [self.value(depth + 1) for _ in range(self.random.randrange(3))]}
        return {"M": {name: self.value(depth + 1) for name in self.random.sample(["x", "y", "z"], self.random.randrange(3))}}

    def value_of(self, _attribute):
        """Returns a value to assign to an attribute or to compare it with."""
        return self.value()

    def item(self):
        item = self.key()
        for name in self.random.sample(ATTRIBUTES, self.random.randrange(len(ATTRIBUTES))):
            item[name] = self.value_of(name)
        if self.chance(60):
            item["n"] = {"N": self.number()}
        return item

    # Expressions

    def path(self):
        path = self.random.choice(self.paths)
        head, dot, rest = path.partition(".")
        head, bracket, index = head.partition("[")
        return self.attribute(head) + bracket + index + dot + rest

    def placeholder(self, value):
        name = f":v{len(self.values)}"
        self.values[name] = value
        return name

    def literal(self, attribute=None):
        return self.placeholder(self.value_of(attribute))

    def typed_literal(self, *kinds):
        """Returns a literal that usually has one of the types `kinds`."""
        return self.placeholder(self.value(kinds=kinds)) if self.chance(80) else self.literal()

    def bound(self):
        return self.placeholder(self.random.choice([{"N": self.random.choice("259")}, {"S": self.random.choice(["a", "x"])}]))

    def operand(self, *kinds):
        if self.chance(60):
            return self.typed_literal(*kinds) if kinds else self.literal()
        return f"size({self.path()})" if self.chance(20) else self.path()

    def condition(self, depth=0):
        kind = self.random.randrange(10 if depth < 2 else 7)
        if kind < 3:
            operator = self.random.choice(COMPARISONS)
            return f"{self.path()} {operator} {self.operand(*(() if operator in ('=', '<>') else 'SNB'))}"
        if kind == 3:
            return f"{self.random.choice(['attribute_exists', 'attribute_not_exists'])}({self.path()})"
        if kind == 4:
            return f"{self.random.choice(['begins_with', 'contains'])}({self.path()}, {self.typed_literal('S')})"
        if kind == 5:
            return f"{self.path()} IN ({self.operand()}, {self.operand()})"
        if kind == 6:
            return f"{self.path()} BETWEEN {self.bound()} AND {self.bound()}"
        if kind == 7:
            return f"NOT ({self.condition(depth + 1)})"
        joiner = "AND" if kind == 8 else "OR"
        return f"({self.condition(depth + 1)} {joiner} {self.condition(depth + 1)})"

    def attribute(self, name):
        self.names[f"#{name}"] = name
        return f"#{name}"

    def attributes_to_update(self):
        """Returns five distinct attributes for an update."""
        return self.random.sample(ATTRIBUTES, 5)

    def update(self):
        """Returns an update expression with distinct targets. It always sets an attribute."""
        first, second, third, fourth, fifth = self.attributes_to_update()
        clauses = [f"SET {self.attribute(first)} = {self.literal(first)}"]
        if self.chance(30):
            clauses.append(f"REMOVE {self.attribute(third)}")
        # Add at most one action that can be invalid for the stored item, because it is unspecified
        # which of two errors is reported.
        if self.chance(60):
            clauses[0] += f", {self.assignment(self.attribute(second))}"
        elif self.chance(50):
            clauses.append(f"ADD {self.attribute(fourth)} {self.typed_literal('N', 'NS', 'SS')}")
        elif self.chance(50):
            clauses.append(f"DELETE {self.attribute(fifth)} {self.typed_literal('NS', 'SS')}")
        return " ".join(clauses)

    def assignment(self, path):
        kind = self.random.randrange(4)
        if kind == 0:
            return f"{path} = {path} {self.random.choice('+-')} {self.typed_literal('N')}"
        if kind == 1:
            return f"{path} = if_not_exists({self.path()}, {self.literal()})"
        if kind == 2:
            return f"{path} = list_append({path}, {self.typed_literal('L')})"
        return f"{path} = {self.path()}"

    def placeholders(self, parameters):
        if self.names:
            parameters["ExpressionAttributeNames"] = self.names
        if self.values:
            parameters["ExpressionAttributeValues"] = self.values
        self.names, self.values = {}, {}
        return parameters

    def next_request(self):
        operation = self.random.choice("PutItem PutItem UpdateItem UpdateItem UpdateItem DeleteItem GetItem Query Query Scan".split())
        parameters = {"TableName": TABLE["TableName"]}
        self.order_by = None if operation == "Scan" else ...
        if operation == "PutItem":
            parameters["Item"] = self.item()
        elif operation in ("UpdateItem", "DeleteItem", "GetItem"):
            parameters["Key"] = self.key()
        if operation == "UpdateItem":
            parameters["UpdateExpression"] = self.update()
            parameters["ReturnValues"] = self.random.choice("NONE ALL_OLD ALL_NEW UPDATED_OLD UPDATED_NEW".split())
        if operation in ("PutItem", "DeleteItem"):
            parameters["ReturnValues"] = self.random.choice(["NONE", "ALL_OLD"])
        if operation in ("PutItem", "UpdateItem", "DeleteItem") and self.chance(40):
            parameters["ConditionExpression"] = self.condition()
            if self.chance(50):
                parameters["ReturnValuesOnConditionCheckFailure"] = "ALL_OLD"
        if operation in ("GetItem", "Query", "Scan"):
            parameters["ConsistentRead"] = True
            if self.chance(30):
                # Use distinct names, because overlapping paths are reported in an unspecified
                # order.
                names = self.random.sample(ATTRIBUTES, 2)
                self.names |= {f"#{name}": name for name in names}
                parameters["ProjectionExpression"] = ", ".join(f"#{name}" for name in names)
        if operation == "Query":
            self.values[":p"] = {"S": self.random.choice(HASHES)}
            condition = "p = :p"
            if self.chance(40):
                self.values[":r"] = {"N": str(self.random.randrange(4))}
                condition += f" AND r {self.random.choice(['=', '<', '<=', '>', '>='])} :r"
            else:
                # Set a limit only without a sort key condition. If the limit is reached at the end
                # of the key range, dynoxide returns a last key, but ringkv does not (see
                # `last_row` in node/dynamo/src/operations/target.rs).
                parameters |= {"Limit": self.random.randrange(1, 4)} if self.chance(50) else {}
            parameters["KeyConditionExpression"] = condition
            parameters["ScanIndexForward"] = self.chance(50)
        if operation in ("Query", "Scan") and self.chance(50):
            parameters["FilterExpression"] = self.condition()
        return operation, self.placeholders(parameters)
