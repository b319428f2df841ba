"""Random transactions, batches and single writes, on one table for each stream view type."""

from support.limits import table
from support.random_requests import HASHES, Requests

VIEWS = "KEYS_ONLY NEW_IMAGE OLD_IMAGE NEW_AND_OLD_IMAGES".split()
TABLES = [table(view.lower(), {"p": "S", "r": "N"}, ("p", "r"), StreamSpecification={"StreamEnabled": True, "StreamViewType": view}) for view in VIEWS]
NAMES = [one["TableName"] for one in TABLES]
OPERATIONS = "TransactWriteItems TransactWriteItems TransactWriteItems TransactGetItems BatchWriteItem BatchGetItem one Scan"
KINDS = "Put Put Update Update Delete ConditionCheck".split()


class Transactions(Requests):
    TABLES = TABLES

    def __init__(self, seed):
        super().__init__(seed)
        self.seed, self.tokens = seed, []

    # Every write changes its item. Otherwise dynoxide would write a stream record, which DynamoDB
    # does not (developer guide, "Change data capture for DynamoDB Streams").

    def nonce(self):
        return {"N": str(self.random.getrandbits(60))}

    def item(self):
        return super().item() | {"nonce": self.nonce()}

    def update(self):
        return super().update().replace("SET ", f"SET nonce = {self.placeholder(self.nonce())}, ")

    def next_request(self):
        operation = self.random.choice(OPERATIONS.split())
        self.order_by = None
        if operation == "one":
            return self.single_write()
        if operation == "Scan":
            return operation, {"TableName": self.random.choice(NAMES)}
        if operation == "BatchGetItem":
            return operation, {"RequestItems": self.reads()}
        if operation == "BatchWriteItem":
            return operation, {"RequestItems": self.batch()}
        if operation == "TransactGetItems":
            return operation, {"TransactItems": [{"Get": self.get(*target)} for target in self.targets(5)]}
        return operation, self.transaction()

    def targets(self, max_count):
        """Returns up to `max_count` (table, key) pairs, occasionally with a duplicate added."""
        candidates = [(name, {"p": {"S": first}, "r": {"N": str(second)}}) for name in NAMES for first in HASHES for second in range(4)]
        chosen = self.random.sample(candidates, self.random.randrange(1, max_count + 1))
        return [*chosen, chosen[0]] if self.chance(4) else chosen

    def get(self, name, key):
        part = {"TableName": name, "Key": key}
        if self.chance(30):
            # Project the key too, because dynoxide returns it even if it is not projected.
            part["ProjectionExpression"] = ", ".join(self.attribute(name) for name in ["p", "r", *self.random.sample("n s l m flag".split(), 2)])
        return self.placeholders(part)

    def write(self, kind, name, key):
        """Returns the parameters of one write in a transaction."""
        part = {"TableName": name}
        if kind == "Put":
            part["Item"] = self.item() | key
        else:
            part["Key"] = key
        if kind == "Update":
            part["UpdateExpression"] = self.update()
        if kind == "ConditionCheck" or self.chance(25):
            part["ConditionExpression"] = self.condition()
            if self.chance(50):
                part["ReturnValuesOnConditionCheckFailure"] = "ALL_OLD"
        return self.placeholders(part)

    def single_write(self):
        kind = self.random.choice(["Put", "Update", "Delete"])
        return f"{kind}Item", self.write(kind, *self.targets(1)[0])

    def batch(self):
        requests = {}
        for name, key in self.targets(6):
            request = {"DeleteRequest": {"Key": key}} if self.chance(40) else {"PutRequest": {"Item": self.item() | key}}
            requests.setdefault(name, []).append(request)
        return requests

    def reads(self):
        requests = {}
        for name, key in self.targets(6):
            requests.setdefault(name, {"Keys": []})["Keys"].append(key)
        for request in requests.values():
            if self.chance(30):
                request |= {"ConsistentRead": self.chance(50), "ProjectionExpression": f"p, r, {self.attribute(self.random.choice('nslm'))}"}
                self.placeholders(request)
        return requests

    def transaction(self):
        """Returns a transaction. Occasionally it repeats an earlier one, or reuses its token."""
        if self.tokens and self.chance(10):
            return self.random.choice(self.tokens)
        targets = self.targets(5)
        if targets[0] in targets[1:]:
            # The duplicate key must be the only error.
            return {"TransactItems": [{"Delete": {"TableName": name, "Key": key}} for name, key in targets]}
        kinds = [self.random.choice(KINDS) for _ in targets]
        parameters = {"TransactItems": [{kind: self.write(kind, *target)} for kind, target in zip(kinds, targets, strict=True)]}
        if self.tokens and self.chance(5):
            return parameters | {"ClientRequestToken": self.random.choice(self.tokens)["ClientRequestToken"]}
        if self.chance(30):
            parameters["ClientRequestToken"] = f"{self.seed}-{len(self.tokens)}"
            self.tokens.append(parameters)
        return parameters
