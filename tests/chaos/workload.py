"""The clients of a run. All use one global table with an index, a stream and TTL.

Conditions and transactions hold only within a region, so each register, bank and lease is used in
one region. Only the documents are written in both.

- A *register* is read, written and compared-and-set. Each value is written once.
- A *bank* has accounts whose total never changes. Each transfer also adds 1 to its client's tally.
- A *lease* is an item with a TTL. It expires soon, unless it is extended in time.
- A *document* is put, updated and deleted, which moves it within the index and out of it.
"""

import itertools
import random
import threading
import time

from harness.client import ApiError, RawClient
from harness.load import FAILURES

TABLE, INDEX = "chaos", "by-shelf"
DEFINITION = {
    "TableName": TABLE,
    "BillingMode": "PAY_PER_REQUEST",
    "AttributeDefinitions": [{"AttributeName": name, "AttributeType": "S"} for name in ("id", "shelf")],
    "KeySchema": [{"AttributeName": "id", "KeyType": "HASH"}],
    "GlobalSecondaryIndexes": [{"IndexName": INDEX, "KeySchema": [{"AttributeName": "shelf", "KeyType": "HASH"}], "Projection": {"ProjectionType": "ALL"}}],
    "StreamSpecification": {"StreamEnabled": True, "StreamViewType": "NEW_AND_OLD_IMAGES"},
}

#: Shorter than a node's deadline, so that a stuck client soon sends its next request.
CLIENT_SECONDS = 3
THINK_SECONDS = 0.1
#: A register is replaced after this many requests or unknown outcomes. The time that Porcupine
#: needs grows exponentially with the latter.
REGISTERS, REGISTER_REQUESTS_MAX, REGISTER_UNKNOWN_MAX = 6, 200, 4
BANKS, ACCOUNTS, INITIAL_BALANCE = 4, 4, 100
BANK_TOTAL = ACCOUNTS * INITIAL_BALANCE
DOCUMENTS = [f"document-{n}" for n in range(100)]
SHELVES = 16
SHORT_LEASE_SECONDS, LONG_LEASE_SECONDS = 5, 30 * 86_400
#: The relative frequency of each kind of request.
WEIGHTS = {"read": 6, "write": 2, "cas": 4, "transfer": 3, "audit": 2, "lease": 0.5, "extend": 0.3, "edit": 2, "browse": 2}


def key(name):
    return {"id": {"S": name}}


def number(value):
    return {"N": str(value)}


def number_in(item, attribute):
    """Returns a numeric attribute, or 0 if there is no item."""
    return int(item[attribute]["N"]) if item else 0


def accounts(region, bank):
    return [f"account-{region}-{bank}-{n}" for n in range(ACCOUNTS)]


def initial_accounts(region):
    return [key(name) | {"balance": number(INITIAL_BALANCE), "shelf": {"S": name}} for bank in range(BANKS) for name in accounts(region, bank)]


def outcome_of(error):
    if isinstance(error, ApiError):
        reasons = {reason["Code"] for reason in error.body.get("CancellationReasons", [])}
        if error.name == "ConditionalCheckFailedException" or reasons & {"ConditionalCheckFailed", "TransactionConflict"}:
            return "rejected"
        return "failed" if error.outcome_is_known else "unknown"
    return "failed" if isinstance(error, ConnectionRefusedError) else "unknown"


class Register:
    def __init__(self, name):
        self.name, self.requests, self.unknown = name, 0, 0
        #: The latest value that a client has seen, which is what a compare-and-set expects.
        self.seen = 0


class Registers:
    """The registers that the clients of one region currently use."""

    def __init__(self, region):
        self.names, self.lock = (f"register-{region}-{n}" for n in itertools.count()), threading.Lock()
        self.current = [Register(next(self.names)) for _ in range(REGISTERS)]

    def choose(self, rng):
        with self.lock:
            slot = rng.randrange(REGISTERS)
            if self.current[slot].requests >= REGISTER_REQUESTS_MAX or self.current[slot].unknown >= REGISTER_UNKNOWN_MAX:
                self.current[slot] = Register(next(self.names))
            self.current[slot].requests += 1
            return self.current[slot]


class Client:
    """Sends one request at a time to one endpoint, and never retries.

    Each kind of request is a method that sends it, and adds its details to the history's entry.
    """

    def __init__(self, id, endpoint, region, url, registers, history, seed):
        self.id, self.endpoint, self.region, self.registers, self.history = id, endpoint, region, registers, history
        self.connection, self.rng = RawClient(url, CLIENT_SECONDS, region=region), random.Random(f"{seed} {id}")
        self.values = itertools.count(id * 10**9 + 1)
        self.last_lease = None
        #: The number of requests since the last error.
        self.streak = 0

    def send_request(self):
        [kind] = self.rng.choices(list(WEIGHTS), list(WEIGHTS.values()))
        if kind == "extend" and not self.last_lease:
            kind = "lease"
        register = self.registers.choose(self.rng) if kind in ("read", "write", "cas") else None
        entry = {"client": self.id, "endpoint": self.endpoint, "kind": kind, "outcome": "ok", "begin": self.history.now()}
        try:
            getattr(self, kind)(entry, *([register] if register else []))
        except FAILURES as error:
            entry["outcome"] = outcome_of(error)
            if entry["outcome"] != "rejected":
                entry["error"] = str(error) if isinstance(error, ApiError) else type(error).__name__
            elif register:
                entry["found"] = register.seen = number_in(error.body.get("Item"), "v")
        entry["end"] = self.history.now()
        if entry["outcome"] == "unknown" and kind in ("write", "cas"):
            register.unknown += 1
        self.streak = 0 if "error" in entry else self.streak + 1
        self.history.add(entry)

    def _call(self, operation, **parameters):
        return self.connection.call(operation, TableName=TABLE, **parameters)

    def _shelf(self):
        return {"S": f"shelf-{self.rng.randrange(SHELVES)}"}

    # Registers

    def read(self, entry, register):
        entry["key"] = register.name
        entry["found"] = register.seen = self.connection.get(TABLE, register.name) or 0

    def write(self, entry, register):
        entry |= {"key": register.name, "value": next(self.values)}
        self._set(register, entry["value"], {})

    def cas(self, entry, register):
        entry |= {"key": register.name, "value": next(self.values), "expected": register.seen}
        condition, values = ("v = :old", {":old": number(entry["expected"])}) if entry["expected"] else ("attribute_not_exists(id)", {})
        self._set(register, entry["value"], values, ConditionExpression=condition, ReturnValuesOnConditionCheckFailure="ALL_OLD")

    def _set(self, register, value, values, **condition):
        if self.rng.random() < 0.5:
            item = key(register.name) | {"v": number(value), "shelf": self._shelf()}
            self._call("PutItem", Item=item, **condition, **({"ExpressionAttributeValues": values} if values else {}))
        else:
            values = values | {":new": number(value)}
            self._call("UpdateItem", Key=key(register.name), UpdateExpression="SET v = :new", ExpressionAttributeValues=values, **condition)
        register.seen = value

    # Banks

    def transfer(self, entry):
        source, target = self.rng.sample(accounts(self.region, self.rng.randrange(BANKS)), 2)
        amount = self.rng.randint(1, 30)
        entry |= {"source": source, "target": target, "amount": amount, "key": f"tally-{self.id}"}

        def update(name, expression, value, **condition):
            values = {":n": number(value)}
            return {"Update": {"TableName": TABLE, "Key": key(name), "UpdateExpression": expression, "ExpressionAttributeValues": values, **condition}}

        debit = update(source, "SET balance = balance - :n", amount, ConditionExpression="balance >= :n")
        items = [debit, update(target, "ADD balance :n", amount), update(entry["key"], "ADD transfers :n", 1)]
        self.connection.call("TransactWriteItems", TransactItems=items)

    def audit(self, entry):
        names = accounts(self.region, self.rng.randrange(BANKS))
        response = self.connection.call("TransactGetItems", TransactItems=[{"Get": {"TableName": TABLE, "Key": key(name)}} for name in names])
        entry["balances"] = {name: number_in(found.get("Item"), "balance") for name, found in zip(names, response["Responses"], strict=True)}

    # Leases

    def lease(self, entry):
        is_long = self.rng.random() < 0.2
        entry |= {"key": f"lease-{next(self.values)}", "expires": int(time.time()) + (LONG_LEASE_SECONDS if is_long else SHORT_LEASE_SECONDS)}
        self.last_lease = entry["key"]
        self._call("PutItem", Item=key(entry["key"]) | {"expires": number(entry["expires"]), "shelf": self._shelf()})

    def extend(self, entry):
        """Extends the last lease. It may have expired, so that this races with its deletion."""
        entry |= {"key": self.last_lease, "expires": int(time.time()) + LONG_LEASE_SECONDS}
        self.last_lease = None
        update = {"UpdateExpression": "SET expires = :new", "ExpressionAttributeValues": {":new": number(entry["expires"])}}
        self._call("UpdateItem", Key=key(entry["key"]), ConditionExpression="attribute_exists(id)", **update)

    # Documents

    def edit(self, entry):
        entry["key"] = self.rng.choice(DOCUMENTS)
        document, version = key(entry["key"]), number(next(self.values))
        match self.rng.randrange(4):
            case 0:
                self._call("PutItem", Item=document | {"version": version, "shelf": self._shelf(), "body": {"S": "x" * 1000}})
            case 1:
                values = {":version": version, ":shelf": self._shelf()}
                self._call("UpdateItem", Key=document, UpdateExpression="SET version = :version, shelf = :shelf", ExpressionAttributeValues=values)
            case 2:
                self._call("UpdateItem", Key=document, UpdateExpression="REMOVE shelf")
            case 3:
                self._call("DeleteItem", Key=document)

    def browse(self, entry):
        """An eventually consistent read of a document or of the index, which the proxy caches."""
        if self.rng.random() < 0.7:
            self._call("GetItem", Key=key(self.rng.choice(DOCUMENTS)))
        else:
            self._call("Query", IndexName=INDEX, KeyConditionExpression="shelf = :shelf", ExpressionAttributeValues={":shelf": self._shelf()}, Limit=5)


class Workload:
    """Runs `clients_each` clients for each of the `endpoints` of a deployment."""

    def __init__(self, endpoints, history, seed, clients_each):
        registers = {region: Registers(region) for region, _ in endpoints.values()}
        places = [(name, region, url, registers[region]) for name, (region, url) in endpoints.items()] * clients_each
        self.clients = [Client(id, *place, history, seed) for id, place in enumerate(places)]
        self.stopping, self.crashes = threading.Event(), []
        self.threads = [threading.Thread(target=self._run, args=(client,), daemon=True) for client in self.clients]
        for thread in self.threads:
            thread.start()

    def _run(self, client):
        try:
            while not self.stopping.wait(client.rng.uniform(0, 2 * THINK_SECONDS)):
                client.send_request()
        except Exception as error:
            self.crashes.append(f"the client of {client.endpoint} crashed: {error!r}")
            raise

    def reset_streaks(self):
        for client in self.clients:
            client.streak = 0

    def struggling_endpoints(self, streak=8):
        """Returns the endpoints whose clients have not yet had `streak` responses in a row."""
        return sorted({client.endpoint for client in self.clients if client.streak < streak})

    def stop(self):
        self.stopping.set()
        for thread in self.threads:
            thread.join()
