"""Requests just below, at and just above each limit in "Quotas in Amazon DynamoDB".

A case is (name, operation, parameters, whether the request is within the limit). The tables in
`TABLES` must exist and be empty.
"""

import base64 as encoding

KEY = {"p": {"S": "a"}, "r": {"S": "b"}}
ITEM_BYTES = 400 * 1024
TRANSACTION_BYTES = 4 * 1024 * 1024


def attributes(**types):
    return [{"AttributeName": name, "AttributeType": kind} for name, kind in types.items()]


def keys(*names):
    return [{"AttributeName": name, "KeyType": kind} for name, kind in zip(names, ("HASH", "RANGE"), strict=False)]


def table(name, types, key, **more):
    return {"TableName": name, "BillingMode": "PAY_PER_REQUEST", "AttributeDefinitions": attributes(**types), "KeySchema": keys(*key)} | more


def index(name, *key, projection=None):
    return {"IndexName": name, "KeySchema": keys(*key), "Projection": projection or {"ProjectionType": "KEYS_ONLY"}}


TABLES = [
    table(
        "limits",
        {"p": "S", "r": "S", "g": "S", "h": "S", "l": "S"},
        ("p", "r"),
        GlobalSecondaryIndexes=[index("global", "g", "h")],
        LocalSecondaryIndexes=[index("local", "p", "l")],
    ),
    table("binary", {"p": "B", "r": "B"}, ("p", "r")),
    table("numbers", {"p": "N", "r": "N"}, ("p", "r")),
    table("single", {"p": "S"}, ("p",)),
    *(table(f"ttl{length}", {"p": "S"}, ("p",)) for length in (254, 255, 256)),
]


def around(limit):
    """Returns (value, whether it is allowed, label) for one below, at and one above a limit."""
    return [(limit - 1, True, f"{limit - 1}"), (limit, True, f"{limit}"), (limit + 1, False, f"{limit + 1}")]


def put(item, name="limits"):
    return "PutItem", {"TableName": name, "Item": item}


def item_of_size(total, **attributes):
    """Returns an item of `total` bytes for the table `limits`. All values must be strings."""
    item = KEY | attributes
    used = sum(len(name) + len(value["S"]) for name, value in item.items())
    return item | {"x": {"S": "x" * (total - used - 1)}}


def items():
    # With an expression, the limit applies to the statement. That adds 23 bytes to the value,
    # whereas the item adds 5: the attribute name and 4 for the key.
    for size, fits, label in around(ITEM_BYTES - 18):
        update = {"TableName": "limits", "Key": KEY, "UpdateExpression": "SET x = :x", "ExpressionAttributeValues": {":x": item_of_size(size)["x"]}}
        yield f"an update by expression to {label} bytes", "UpdateItem", update, fits
    for size, fits, label in around(ITEM_BYTES):
        yield f"an item of {label} bytes", *put(item_of_size(size)), fits
        update = {"TableName": "limits", "Key": KEY, "AttributeUpdates": {"x": {"Action": "PUT", "Value": item_of_size(size)["x"]}}}
        yield f"an update to {label} bytes", "UpdateItem", update, fits
        batch = {"RequestItems": {"limits": [{"PutRequest": {"Item": item_of_size(size)}}]}}
        yield f"an item of {label} bytes in a batch", "BatchWriteItem", batch, fits
        # A number takes one byte per two digits, plus one. A map or list takes three bytes, plus
        # one per element.
        filler = KEY | {"n": {"N": "12345"}, "m": {"M": {"k": {"BOOL": True}}}, "l2": {"L": [{"NULL": True}, {"NS": ["1", "-20"]}]}}
        fixed = 4 + (1 + 4) + (1 + 3 + 1 + 1 + 1) + (2 + 3 + 2 + 1 + 2 + 2 + 1) + 1
        yield f"an item of many types of {label} bytes", *put(filler | {"x": {"S": "x" * (size - fixed)}}), fits
    for length, fits, label in around(2048):
        yield f"a partition key of {label} bytes", *put({"p": {"S": "x" * length}, "r": {"S": "b"}}), fits
        yield f"a partition key of {label} bytes in accents", *put({"p": {"S": "é" * (length // 2) + "x" * (length % 2)}, "r": {"S": "b"}}), fits
        yield f"a binary partition key of {label} bytes", *put({"p": {"B": base64(length)}, "r": {"B": "AA=="}}, "binary"), fits
        yield f"a partition key of {label} bytes to get", "GetItem", {"TableName": "limits", "Key": {"p": {"S": "x" * length}, "r": {"S": "b"}}}, fits
        yield f"a partition key of {label} bytes to delete", "DeleteItem", {"TableName": "limits", "Key": {"p": {"S": "x" * length}, "r": {"S": "b"}}}, fits
        condition = {"KeyConditionExpression": "p = :p", "ExpressionAttributeValues": {":p": {"S": "x" * length}}}
        yield f"a partition key of {label} bytes to query", "Query", {"TableName": "limits"} | condition, fits
        yield f"an index's partition key of {label} bytes", *put(KEY | {"g": {"S": "x" * length}, "h": {"S": "x"}}), fits
    for length, fits, label in around(1024):
        yield f"a sort key of {label} bytes", *put({"p": {"S": "a"}, "r": {"S": "x" * length}}), fits
        yield f"a binary sort key of {label} bytes", *put({"p": {"B": "AA=="}, "r": {"B": base64(length)}}, "binary"), fits
        yield f"a sort key of {label} bytes to get", "GetItem", {"TableName": "limits", "Key": {"p": {"S": "a"}, "r": {"S": "x" * length}}}, fits
        condition = {"KeyConditionExpression": "p = :p AND r = :r", "ExpressionAttributeValues": {":p": {"S": "a"}, ":r": {"S": "x" * length}}}
        yield f"a sort key of {label} bytes to query", "Query", {"TableName": "limits"} | condition, fits
        yield f"a global index's sort key of {label} bytes", *put(KEY | {"g": {"S": "x"}, "h": {"S": "x" * length}}), fits
        yield f"a local index's sort key of {label} bytes", *put(KEY | {"l": {"S": "x" * length}}), fits
    for name, empty in (("limits", {"S": ""}), ("binary", {"B": ""})):
        for part in ("p", "r"):
            other = {"S": "b"} if name == "limits" else {"B": "AA=="}
            yield f"an empty {part} of {name}", *put({"p": other, "r": other} | {part: empty}, name), False
    for length, fits, label in around(65535):
        yield f"an attribute's name of {label} bytes", *put(KEY | {"x" * length: {"S": ""}}), fits
        yield f"a name in a map of {label} bytes", *put(KEY | {"m": {"M": {"x" * length: {"S": ""}}}}), fits
    for depth, fits, label in around(32):
        for kind in "LM":
            value = {"S": "x"}
            for _ in range(depth - 1):
                value = {"L": [value]} if kind == "L" else {"M": {"a": value}}
            yield f"{kind} nested {label} deep", *put(KEY | {"x": value}), fits


def base64(length):
    return encoding.b64encode(b"x" * length).decode()


def numbers():
    for digits, fits, label in around(38):
        for sign in ("", "-"):
            for text in ("1" * digits, "1" * digits + "0" * 40, "0." + "0" * 60 + "1" * digits, "1." + "1" * (digits - 1)):
                yield f"{sign}{text}", *put(KEY | {"x": {"N": sign + text}}), fits
                if len(text) < 60:
                    yield f"the key {sign}{text}", *put({"p": {"N": sign + text}, "r": {"N": "1"}}, "numbers"), fits
        yield f"a set with {label} digits", *put(KEY | {"x": {"NS": ["1", "2" * digits]}}), fits
    for text, fits in (
        ("9.9999999999999999999999999999999999999E+125", True),
        ("1E+126", False),
        ("10E+125", False),
        ("-9.9999999999999999999999999999999999999E+125", True),
        ("-1E+126", False),
        ("1E-130", True),
        ("1E-131", False),
        ("0.1E-129", True),
        ("-1E-130", True),
        ("-9E-131", False),
        # The range check of a zero uses the exponent of its last digit.
        ("0E+500", False),
        ("0E+125", True),
        ("-0", True),
        ("1E+9999999999", False),
        ("1E-9999999999", False),
        ("+1", True),
        (".5", True),
        ("5.", True),
        ("1e5", True),
        (" 1", False),
        ("1_0", False),
        ("0x1", False),
        ("NaN", False),
        ("Infinity", False),
        ("", False),
        ("-", False),
        ("1E", False),
        ("٣", False),
    ):
        yield f"the number {text!r}", *put(KEY | {"x": {"N": text}}), fits
        plus = {"UpdateExpression": "SET y = :x + :x", "ExpressionAttributeValues": {":x": {"N": text}}}
        if fits and "E" not in text:
            yield f"the sum of twice {text!r}", "UpdateItem", {"TableName": "limits", "Key": KEY} | plus, True


def batches():
    def get(count):
        return {"RequestItems": {"single": {"Keys": [{"p": {"S": str(i)}} for i in range(count)]}}}

    def write(count):
        return {"RequestItems": {"single": [{"PutRequest": {"Item": {"p": {"S": str(i)}}}} for i in range(count)]}}

    def delete(count):
        return {"RequestItems": {"single": [{"DeleteRequest": {"Key": {"p": {"S": str(i)}}}} for i in range(count)]}}

    for count, fits, label in around(100):
        yield f"a batch of {label} reads", "BatchGetItem", get(count), fits
    for count, fits, label in around(25):
        yield f"a batch of {label} writes", "BatchWriteItem", write(count), fits
        yield f"a batch of {label} deletes", "BatchWriteItem", delete(count), fits
        two = write(count - 1)["RequestItems"] | {"numbers": [{"PutRequest": {"Item": {"p": {"N": "1"}, "r": {"N": "1"}}}}]}
        yield f"a batch of {label} writes to two tables", "BatchWriteItem", {"RequestItems": two}, fits
        statements = [{"Statement": f"SELECT * FROM single WHERE p = '{i}'"} for i in range(count)]
        yield f"a batch of {label} statements", "BatchExecuteStatement", {"Statements": statements}, fits


def transactions():
    def all_of(kind, operands):
        return {"TransactItems": [{kind: {"TableName": "single"} | operand} for operand in operands]}

    def statements(count):
        return {"TransactStatements": [{"Statement": f"SELECT * FROM single WHERE p = '{i}'"} for i in range(count)]}

    for count, fits, label in around(100):
        keys = [{"p": {"S": str(i)}} for i in range(count)]
        yield f"a transaction of {label} writes", "TransactWriteItems", all_of("Put", [{"Item": key} for key in keys]), fits
        yield f"a transaction of {label} reads", "TransactGetItems", all_of("Get", [{"Key": key} for key in keys]), fits
        yield f"a transaction of {label} statements", "ExecuteTransaction", statements(count), fits
    for length, fits, label in around(36):
        token = {"ClientRequestToken": "t" * length}
        yield f"a transaction with a token of {label} characters", "TransactWriteItems", all_of("Put", [{"Item": {"p": {"S": "a"}}}]) | token, fits
        statement = {"TransactStatements": [{"Statement": "UPDATE single SET x = 1 WHERE p = 'a'"}], "ClientRequestToken": "s" * length}
        yield f"statements with a token of {label} characters", "ExecuteTransaction", statement, fits
    # Ten items cannot reach the limit. Reads also count the member name "Item" of each response.
    names = "abcdefghijk"
    reads = all_of("Get", [{"Key": {"p": {"S": name}}} for name in names])
    for size, fits, label in around(TRANSACTION_BYTES):
        each, rest = divmod(size, len(names))
        sizes = [each + rest] + [each] * (len(names) - 1)
        # Each item has three more bytes: two attribute names and the key's value.
        written = [{"p": {"S": name}, "x": {"S": "x" * (item_size - 3)}} for name, item_size in zip(names, sizes, strict=True)]
        yield f"a transaction that writes {label} bytes", "TransactWriteItems", all_of("Put", [{"Item": item} for item in written]), fits
        written[0]["x"]["S"] = "x" * (sizes[0] - 3 - len("Item") * len(names))
        for item in written:
            yield f"item {item['p']['S']} of {label} bytes together", *put(item, "single"), True
        yield f"a transaction that reads {label} bytes", "TransactGetItems", reads, fits


def expressions():
    value = {"ExpressionAttributeValues": {":v": {"S": "v"}}}

    def padded(text, length):
        return text + " " * (length - len(text))

    for length, fits, label in around(4096):
        yield (
            f"a condition of {label} bytes",
            "PutItem",
            {"TableName": "limits", "Item": KEY, "ConditionExpression": padded("attribute_not_exists(y) OR y <> :v", length)} | value,
            fits,
        )
        update = {"UpdateExpression": padded("SET x = :v", length)}
        yield f"an update of {label} bytes", "UpdateItem", {"TableName": "limits", "Key": KEY} | update | value, fits
        yield f"a filter of {label} bytes", "Scan", {"TableName": "single", "FilterExpression": padded("x = :v", length)} | value, fits
        yield f"a projection of {label} bytes", "Scan", {"TableName": "single", "ProjectionExpression": padded("p", length)}, fits
        yield f"a key condition of {label} bytes", "Query", {"TableName": "single", "KeyConditionExpression": padded("p = :v", length)} | value, fits
    for count, fits, label in around(300):
        # `halves` comparisons, joined by one fewer AND.
        halves = (count + 1) // 2
        text = " AND ".join(["a<b"] * halves) if count % 2 else "NOT " + " AND ".join(["a<b"] * (halves))
        operators = 2 * halves - 1 + (0 if count % 2 else 1)
        assert operators == count
        yield f"a filter of {label} operators", "Scan", {"TableName": "single", "FilterExpression": text}, fits
        yield f"a statement of {label} operators", "ExecuteStatement", {"Statement": f"SELECT * FROM single WHERE {text}"}, fits
    # These limits apply neither to legacy parameters nor to the SET clauses of a statement.
    many = {f"x{i}": {"N": str(i)} for i in range(500)}
    key = {"TableName": "single", "Key": {"p": {"S": "many"}}}
    changes = {name: {"Action": "PUT", "Value": value} for name, value in many.items()}
    tests = {name: {"ComparisonOperator": "EQ", "AttributeValueList": [value]} for name, value in many.items()}
    yield "an update of 500 attributes without an expression", "UpdateItem", key | {"AttributeUpdates": changes}, True
    yield "500 attributes that are expected", "DeleteItem", key | {"Expected": tests}, True
    yield "a filter on 500 attributes without an expression", "Scan", {"TableName": "single", "ScanFilter": tests}, True
    setting = " ".join(f"SET x{i} = {i}" for i in range(400))
    yield "a statement that sets 400 attributes", "ExecuteStatement", {"Statement": f"UPDATE single {setting} WHERE p = 'a'"}, True
    for count, fits, label in around(100):
        text = "x IN (" + ",".join([":v"] * count) + ")"
        yield f"IN of {label} operands", "Scan", {"TableName": "single", "FilterExpression": text} | value, fits
        statement = "SELECT * FROM single WHERE x IN [" + ",".join(["1"] * count) + "]"
        yield f"PartiQL's IN of {label} operands", "ExecuteStatement", {"Statement": statement}, fits
    for length, fits, label in around(255):
        name = "#" + "n" * (length - 1)
        yield (
            f"a placeholder of a name of {label} characters",
            "Scan",
            {
                "TableName": "single",
                "ProjectionExpression": name,
                "ExpressionAttributeNames": {name: "p"},
            },
            fits,
        )
        name = ":" + "v" * (length - 1)
        yield (
            f"a placeholder of a value of {label} characters",
            "Scan",
            {
                "TableName": "single",
                "FilterExpression": f"x = {name}",
                "ExpressionAttributeValues": {name: {"S": "v"}},
            },
            fits,
        )
    for length, fits, label in around(8192):
        statement = "SELECT * FROM single"
        yield f"a statement of {label} characters", "ExecuteStatement", {"Statement": padded(statement, length)}, fits


def tables():
    for length, fits, label in [(2, False, "2"), (3, True, "3"), (4, True, "4"), *around(255)]:
        yield f"a table's name of {label} characters", "CreateTable", table("t" * length, {"p": "S"}, ("p",)), fits
        more = {"GlobalSecondaryIndexes": [index("i" * length, "q")]}
        yield f"an index's name of {label} characters", "CreateTable", table(f"name{label}", {"p": "S", "q": "S"}, ("p",), **more), fits
    for length, fits, label in around(255):
        name = "k" * length
        yield f"a key's name of {label} characters", "CreateTable", table(f"key{label}", {name: "S"}, (name,)), fits
        more = {"GlobalSecondaryIndexes": [index("global", name)]}
        yield f"an index key's name of {label} characters", "CreateTable", table(f"ikey{label}", {"p": "S", name: "S"}, ("p",), **more), fits
        included = {"ProjectionType": "INCLUDE", "NonKeyAttributes": [name]}
        more = {"GlobalSecondaryIndexes": [index("global", "q", projection=included)]}
        yield f"a projected name of {label} characters", "CreateTable", table(f"proj{label}", {"p": "S", "q": "S"}, ("p",), **more), fits
    for count, fits, label in around(20):
        more = {"GlobalSecondaryIndexes": [index(f"global{i}", "q") for i in range(count)]}
        yield f"{label} global indexes", "CreateTable", table(f"globals{label}", {"p": "S", "q": "S"}, ("p",), **more), fits
        included = {"ProjectionType": "INCLUDE", "NonKeyAttributes": [f"a{i}" for i in range(count)]}
        more = {"GlobalSecondaryIndexes": [index("global", "q", projection=included)]}
        yield f"an index with {label} projected attributes", "CreateTable", table(f"included{label}", {"p": "S", "q": "S"}, ("p",), **more), fits
    for count, fits, label in around(4):
        for kind, other in (("HASH", "RANGE"), ("RANGE", "HASH")):
            names = [f"k{i}" for i in range(count)]
            schema = [{"AttributeName": "q", "KeyType": other}] + [{"AttributeName": name, "KeyType": kind} for name in names]
            one = index("global") | {"KeySchema": sorted(schema, key=lambda part: part["KeyType"])}
            types = dict.fromkeys(["p", "q", *names], "S")
            more = {"GlobalSecondaryIndexes": [one]}
            yield f"an index whose {kind} has {label} attributes", "CreateTable", table(f"parts{kind}{label}", types, ("p",), **more), fits
    for count, fits, label in around(5):
        more = {"LocalSecondaryIndexes": [index(f"local{i}", "p", "q") for i in range(count)]}
        yield f"{label} local indexes", "CreateTable", table(f"locals{label}", {"p": "S", "r": "S", "q": "S"}, ("p", "r"), **more), fits
    for count, fits, label in around(100):
        # At most 20 per index, so that only the total reaches its limit.
        names = [f"a{i}" for i in range(count)]
        parts = [names[i : i + 20] for i in range(0, count, 20)]
        indexes = [index(f"global{i}", "q", projection={"ProjectionType": "INCLUDE", "NonKeyAttributes": part}) for i, part in enumerate(parts)]
        yield f"{label} projected attributes in all", "CreateTable", table(f"sum{label}", {"p": "S", "q": "S"}, ("p",), GlobalSecondaryIndexes=indexes), fits
    for count, fits, label in around(50):
        tags = [{"Key": f"k{i}", "Value": ""} for i in range(count)]
        yield f"a table with {label} tags", "CreateTable", table(f"tags{label}", {"p": "S"}, ("p",), Tags=tags), fits
    # DynamoDB raises its quota of 40,000 units on request. ringkv has no such quota.
    for units, fits, label in ((0, False, "0"), (1, True, "1"), *((units, True, label) for units, _, label in around(40_000))):
        throughput = {"ReadCapacityUnits": units, "WriteCapacityUnits": 1}
        one = table(f"units{label}", {"p": "S"}, ("p",), ProvisionedThroughput=throughput) | {"BillingMode": "PROVISIONED"}
        yield f"{label} read units", "CreateTable", one, fits
    for length, fits, label in around(255):
        specification = {"AttributeName": "t" * length, "Enabled": True}
        yield f"an attribute of TTL of {label} characters", "UpdateTimeToLive", {"TableName": f"ttl{label}", "TimeToLiveSpecification": specification}, fits
    for limit, fits, label in [(0, False, "0"), (1, True, "1"), *around(100)]:
        yield f"a list of {label} tables", "ListTables", {"Limit": limit}, fits
    for segments, fits, label in [(0, False, "0"), (1, True, "1"), *around(1_000_000)]:
        yield f"{label} segments", "Scan", {"TableName": "single", "TotalSegments": segments, "Segment": 0}, fits
    for limit, fits in ((0, False), (1, True)):
        yield f"a limit of {limit}", "Scan", {"TableName": "single", "Limit": limit}, fits


def cases():
    for group in (items, numbers, batches, transactions, expressions, tables):
        yield from group()
