"""The bank test on three real nodes: transfers preserve the total, even if nodes are killed.

Each transfer debits one account, credits another, and records its ID in both. A reader sums all
accounts in one transaction.
"""

import http.client
import random
import threading
import time

import pytest

from harness.client import ApiError, RawClient, create_table
from harness.wait import eventually

pytestmark = pytest.mark.part("processes")

TABLE = "accounts"
ACCOUNTS = 12
INITIAL_BALANCE = 100
#: The number of successful sums that a test waits for before it continues.
SUMS = 5
FAILURES = (ApiError, OSError, http.client.HTTPException)


def key(account):
    return {"id": {"S": f"account-{account}"}}


def number(value):
    return {"N": str(value)}


def adjust_balance(account, amount, transfer):
    return {
        "Update": {
            "TableName": TABLE,
            "Key": key(account),
            "UpdateExpression": "SET balance = balance + :amount ADD transfers :transfer",
            "ConditionExpression": "balance >= :least",
            "ExpressionAttributeValues": {":amount": number(amount), ":least": number(-min(amount, 0)), ":transfer": {"NS": [str(transfer)]}},
        }
    }


class Bank:
    """Clients that transfer money through different nodes, and one that checks the total."""

    def __init__(self, urls, seed, clients=6):
        self.urls, self.stopping, self.lock = urls, threading.Event(), threading.Lock()
        self.next, self.done, self.unknown, self.rejected, self.sums, self.wrong_totals = 0, set(), set(), {}, 0, []
        self.threads = [threading.Thread(target=self._transfer, args=(n, random.Random(seed + n)), daemon=True) for n in range(clients)]
        self.threads.append(threading.Thread(target=self._audit, args=(random.Random(seed - 1),), daemon=True))
        for thread in self.threads:
            thread.start()

    def _transfer(self, client, rng):
        connection, url_index = None, client
        while not self.stopping.is_set():
            with self.lock:
                self.next += 1
                transfer = self.next
            source, target = rng.sample(range(ACCOUNTS), 2)
            amount = rng.randint(1, 20)
            items = [adjust_balance(source, -amount, transfer), adjust_balance(target, amount, transfer)]
            token, outcome = f"transfer-{transfer}", self.unknown
            # Retry an unknown outcome on another node, with the same token.
            for _ in range(rng.randint(1, 4)):
                connection = connection or RawClient(self.urls[url_index % len(self.urls)], 11)
                try:
                    connection.call("TransactWriteItems", TransactItems=items, ClientRequestToken=token)
                    outcome = self.done
                    break
                except ApiError as error:
                    with self.lock:
                        self.rejected[error.name] = self.rejected.get(error.name, 0) + 1
                    if error.status == 400 and error.name != "TransactionInProgressException" and outcome is self.unknown:
                        break
                    url_index += 1
                    connection.close()
                    connection = None
                except (OSError, http.client.HTTPException):
                    url_index += 1
                    connection.close()
                    connection = None
                    self.stopping.wait(0.05)
            with self.lock:
                outcome.add(transfer)
            # Without a pause, some account would almost always be in a transaction, blocking sums.
            self.stopping.wait(rng.uniform(0.01, 0.04))

    def _audit(self, rng):
        gets = [{"Get": {"TableName": TABLE, "Key": key(account)}} for account in range(ACCOUNTS)]
        while not self.stopping.is_set():
            connection = RawClient(rng.choice(self.urls), 11)
            try:
                found = connection.call("TransactGetItems", TransactItems=gets)["Responses"]
            except FAILURES:
                self.stopping.wait(0.02)
            else:
                total = sum(int(one["Item"]["balance"]["N"]) for one in found)
                self.sums += 1
                if total != ACCOUNTS * INITIAL_BALANCE:
                    self.wrong_totals.append(total)
            connection.close()

    def wait_for_transfers(self, more, seconds=60):
        transfers, sums = len(self.done) + more, self.sums + SUMS
        eventually(f"{more} more transfers and {SUMS} sums", lambda: len(self.done) >= transfers and self.sums >= sums, seconds, every=0.1)

    def stop(self):
        self.stopping.set()
        for thread in self.threads:
            thread.join(30)

    def report(self):
        return f"{len(self.done)} transfers done, {len(self.unknown)} not known or refused, {self.sums} sums; refusals {self.rejected}"


def open_accounts(rides):
    create_table(rides.client(), TABLE)
    client = RawClient(rides.urls()[0])
    for account in range(ACCOUNTS):
        client.call("PutItem", TableName=TABLE, Item={**key(account), "balance": number(INITIAL_BALANCE)})
    client.close()


def verify(rides, bank):
    assert not bank.wrong_totals, f"sums of all accounts were {bank.wrong_totals[:5]}"
    assert bank.sums >= SUMS
    client = RawClient(rides.urls()[0])
    accounts_by_transfer = {}
    total = 0
    for account in range(ACCOUNTS):
        # A write that meets an unfinished transaction aborts or completes it.
        eventually(f"account {account} can be written", lambda a=account: is_writable(client, a), 30, every=0.2)
        item = client.call("GetItem", TableName=TABLE, Key=key(account), ConsistentRead=True)["Item"]
        total += int(item["balance"]["N"])
        assert int(item["balance"]["N"]) >= 0
        for transfer in item.get("transfers", {"NS": []})["NS"]:
            accounts_by_transfer.setdefault(int(transfer), []).append(account)
    client.close()
    assert total == ACCOUNTS * INITIAL_BALANCE
    assert all(len(accounts) == 2 for accounts in accounts_by_transfer.values()), "a transfer is recorded in only one account"
    assert bank.done <= set(accounts_by_transfer), f"acknowledged transfers are missing: {sorted(bank.done - set(accounts_by_transfer))[:5]}"


def is_writable(client, account):
    try:
        client.call("UpdateItem", TableName=TABLE, Key=key(account), UpdateExpression="SET touched = :one", ExpressionAttributeValues={":one": number(1)})
    except ApiError as error:
        assert error.name == "TransactionConflictException"
        return False
    return True


def test_transfers_preserve_total_balance(cluster, seed, log_result):
    rides = cluster()
    rides.start()
    open_accounts(rides)
    bank = Bank(rides.urls(), seed)
    bank.wait_for_transfers(150)
    bank.stop()
    verify(rides, bank)
    log_result(f"seed {seed}: {bank.report()}")


@pytest.mark.part("test")
def test_transfers_preserve_total_balance_across_kills(cluster, seed, log_result):
    rides = cluster()
    rides.start()
    open_accounts(rides)
    bank = Bank(rides.urls(), seed)
    bank.wait_for_transfers(50)
    rng, kills, end = random.Random(seed), 0, time.monotonic() + 25
    while time.monotonic() < end:
        rides.kill_node(rng.choice(rides.names))
        kills += 1
        bank.stopping.wait(rng.uniform(2, 4))
    rides.wait_ready(90)
    bank.wait_for_transfers(50)
    bank.stop()
    verify(rides, bank)
    log_result(f"seed {seed}: {kills} kills; {bank.report()}")


def test_a_repetition_on_another_node_is_charged_by_the_deleted_item(cluster):
    rides = cluster()
    rides.start()
    create_table(rides.client(), TABLE)
    rides.client().put_item(TableName=TABLE, Item=key(0) | {"data": {"S": "x" * 9000}})
    units = []
    for name in rides.names:
        response = rides.client(name, retries=10).transact_write_items(
            TransactItems=[{"Delete": {"TableName": TABLE, "Key": key(0)}}],
            ClientRequestToken="delete",
            ReturnConsumedCapacity="TOTAL",
        )
        units.append(response["ConsumedCapacity"][0]["CapacityUnits"])
    assert units == [18, 6, 6]
