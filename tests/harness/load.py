"""A workload that checks every response against the writes that were acknowledged.

Requests are never retried, so an unknown outcome stays unknown. Each worker is a thread with one
connection to one node, and with a random generator derived from the seed. Workers send writes and
strongly consistent reads for the keys in `models`. Each register has one writer, whereas all
workers write the counters, chains and plain keys. A worker moves to the next node when a request
fails or the node closes the connection. The first violation ends the run.
"""

import http.client
import random
import threading
import time

from .client import ApiError, RawClient
from .models import Chain, Counter, Plain, Register
from .wait import eventually

#: The client timeout. It is shorter than a node's deadline, so a timeout leaves the outcome
#: unknown.
CLIENT_SECONDS = 4
PAUSE_AFTER_ERROR = 0.02
FAILURES = (ApiError, OSError, http.client.HTTPException)


class Load:
    def __init__(self, urls, table, workers=8, keys_each=8, shared=2, payload_bytes=300, think=0, enter=None, seed=1, key_prefix=""):
        """`think` is a worker's pause between requests, in seconds.

        `key_prefix` keeps the keys of two loads apart. Each worker calls `enter` when it starts.
        """
        self.urls, self.table, self.think, self.enter, self.seed = urls, table, think, enter, seed
        self.payload = {"pad": {"S": "x" * payload_bytes}}
        self.owned = [[Register(f"{key_prefix}key-{worker}-{n}") for n in range(keys_each)] for worker in range(workers)]
        self.registers = [key for keys in self.owned for key in keys]
        self.shared = [kind(f"{key_prefix}{kind.__name__.lower()}-{n}") for kind in (Counter, Chain, Plain) for n in range(shared)]
        self.keys = self.registers + self.shared
        self.counts = dict.fromkeys(("acked", "unknown", "refused", "failed conditions", "reads", "failed reads"), 0)
        self.errors, self.violations = {}, []
        self.longest_gap, self.last_ack = 0.0, None
        self.lock, self.stopping, self.violated = threading.Lock(), threading.Event(), threading.Event()
        self.threads = []

    # Control

    def start(self):
        self.last_ack = time.monotonic()
        self.stopping.clear()
        self.threads = [threading.Thread(target=self._run_worker, args=(n,), daemon=True) for n in range(len(self.owned))]
        for thread in self.threads:
            thread.start()
        return self

    def run_for(self, seconds):
        """Lets the load run for `seconds`. Fails as soon as a violation is found."""
        self.violated.wait(seconds)
        self.check()

    def wait_for_acks(self, number=50, seconds=180):
        """Waits for `number` more acknowledged writes and returns the seconds that this took."""
        begin, before = time.monotonic(), self.counts["acked"]
        eventually(f"{number} more writes, {self.errors}", lambda: self.counts["acked"] >= before + number or self.violated.is_set(), seconds, every=0.01)
        self.check()
        return time.monotonic() - begin

    def stop(self):
        self.stopping.set()
        for thread in self.threads:
            thread.join(5 * CLIENT_SECONDS)
            assert not thread.is_alive(), "a client hangs"
        self.check()

    def check(self):
        assert not self.violations, f"seed {self.seed}: " + "; ".join(self.violations[:5])

    # Workers

    def _run_worker(self, number):
        try:
            if self.enter:
                self.enter()
            self._work(number)
        except BaseException as error:  # noqa: BLE001 - a dead worker must fail the test
            self._record_violation(f"worker {number} died: {error!r}")

    def _work(self, number):
        rng = random.Random(f"{self.seed} {number}")
        url_index = number
        client = RawClient(self.urls[url_index % len(self.urls)], CLIENT_SECONDS)
        while not self.stopping.is_set():
            draw = rng.random()
            if draw < 0.5:
                ok = self._write(client, rng.choice(self.owned[number]), rng)
            elif draw < 0.75 and self.shared:
                ok = self._write(client, rng.choice(self.shared), rng)
            else:
                ok = self._read(client, rng.choice(self.keys))[0]
            if not ok or client.closed_by_server():
                client.close()
                url_index += 1
                client = RawClient(self.urls[url_index % len(self.urls)], CLIENT_SECONDS)
            if not ok:
                self.stopping.wait(PAUSE_AFTER_ERROR)
            if self.think:
                self.stopping.wait(self.think)
        client.close()

    def _write(self, client, key, rng):
        """Sends one write and returns whether the worker should keep using this node."""
        if isinstance(key, Register):
            return self._write_register(client, key)
        if isinstance(key, Counter):
            return self._add(client, key)
        if isinstance(key, Chain):
            return self._replace(client, key)
        return self._put_or_delete(client, key, delete=rng.random() < 0.2)

    def _write_register(self, client, key):
        begin = time.monotonic()
        value = key.begin(begin)
        condition = {"ConditionExpression": "attribute_not_exists(id) OR v < :v", "ExpressionAttributeValues": {":v": {"N": str(value)}}}
        return self._send(
            lambda: self._put(client, key, value, **condition),
            lambda response, now: key.acked(value),
            lambda: key.rejected(value),
            lambda: key.condition_failed(value),
        )

    def _add(self, client, key):
        begin = time.monotonic()
        floor = key.begin(begin)
        update = {
            "Key": {"id": {"S": key.name}},
            "UpdateExpression": "ADD v :one",
            "ExpressionAttributeValues": {":one": {"N": "1"}},
            "ReturnValues": "UPDATED_NEW",
        }
        return self._send(
            lambda: client.call("UpdateItem", TableName=self.table, **update),
            lambda response, now: key.acked(floor, int(response["Attributes"]["v"]["N"])),
            key.rejected,
        )

    def _replace(self, client, key):
        ok, old = self._read(client, key)
        if not ok:
            return False
        value = key.begin(old)
        if old:
            condition = {"ConditionExpression": "v = :old", "ExpressionAttributeValues": {":old": {"N": str(old)}}}
        else:
            condition = {"ConditionExpression": "attribute_not_exists(id)"}
        return self._send(
            lambda: self._put(client, key, value, **condition),
            lambda response, now: key.acked(old, value),
            lambda: key.rejected(old, value),
            lambda: key.condition_failed(old, value),
        )

    def _put_or_delete(self, client, key, delete):
        begin = time.monotonic()
        value = key.begin(begin, delete=delete)

        def send():
            if delete:
                return client.call("DeleteItem", TableName=self.table, Key={"id": {"S": key.name}})
            return self._put(client, key, value)

        return self._send(send, lambda response, now: key.acked(value, begin, now), lambda: key.rejected(value))

    def _put(self, client, key, value, **parameters):
        item = {"id": {"S": key.name}, "v": {"N": str(value)}, **self.payload}
        return client.call("PutItem", TableName=self.table, Item=item, **parameters)

    def _send(self, send, acked, rejected, condition_failed=None):
        """Sends a write and reports its outcome to the key's model."""
        try:
            response = send()
        except ApiError as error:
            if error.name == "ConditionalCheckFailedException":
                self._count("failed conditions")
                self._record_violation(condition_failed() if condition_failed else f"an unconditional write was answered {error}")
                return True
            if error.outcome_is_known:
                rejected()
                self._count("refused", error)
                if error.status == 400 and error.name != "ThrottlingException":
                    self._record_violation(f"a write was refused with {error}")
            else:
                self._count("unknown", error)
            return False
        except (OSError, http.client.HTTPException) as error:
            self._count("unknown", error)
            return False
        now = time.monotonic()
        self._record_violation(acked(response, now))
        with self.lock:
            self.counts["acked"] += 1
            self.longest_gap = max(self.longest_gap, now - self.last_ack)
            self.last_ack = now
        return True

    def _read(self, client, key):
        """Returns (whether the worker should keep using this node, the value or 0)."""
        floor = key.begin_read(time.monotonic())
        try:
            value = client.get(self.table, key.name)
        except FAILURES as error:
            self._count("failed reads", error)
            return False, 0
        violation = key.check_read(value, floor)
        self._record_violation(violation and f"{violation} (through {client.address})")
        self._count("reads")
        return not violation, value or 0

    def _count(self, outcome, error=None):
        with self.lock:
            self.counts[outcome] += 1
            if error is not None:
                name = error.name or str(error.status) if isinstance(error, ApiError) else type(error).__name__
                self.errors[name] = self.errors.get(name, 0) + 1

    def _record_violation(self, text):
        if text:
            with self.lock:
                self.violations.append(text)
            self.violated.set()

    # Final checks

    def find_violations(self, url=None, seconds=60):
        """Reads every key with strong consistency and returns the violations."""
        client, violations = RawClient(url or self.urls[0], CLIENT_SECONDS), []
        for key in self.keys:
            floor, values = key.begin_read(time.monotonic()), []

            def read(key=key, values=values):
                try:
                    values.append(client.get(self.table, key.name))
                except FAILURES:
                    return False
                return True

            eventually(f"a strong read of {key.name}", read, seconds)
            violation = key.check_read(values[0], floor)
            if violation:
                violations.append(violation)
        client.close()
        return violations

    def verify(self, urls=None):
        """Asserts that every acknowledged write can be read through each node."""
        self.check()
        for url in urls or self.urls:
            violations = self.find_violations(url)
            assert not violations, f"through {url}, seed {self.seed}: " + "; ".join(violations[:5])
        assert self.counts["acked"] > 0, "nothing was acknowledged: the load did not run"

    def report(self):
        counts = ", ".join(f"{number} {outcome}" for outcome, number in self.counts.items())
        return f"{counts}; errors {self.errors or 'none'}; longest without an acknowledged write {self.longest_gap:.2f} s"
