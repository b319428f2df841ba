"""Clients that send requests at fixed rates, and whose live data does not grow.

- `sessions` has an index. Each item gets a new key, and expires after five minutes.
- `rides` has a stream, TTL and point-in-time recovery. Its items are written in transactions.
- Temporary tables have an index, a stream and TTL, and some have point-in-time recovery.
"""

import itertools
import random
import secrets
import threading
import time
from collections import Counter
from contextlib import closing

from harness import backups
from harness.client import RawClient

SESSIONS, RIDES = "sessions", "rides"
TEXT_BYTES, LIFETIME_SECONDS, RIDE_KEYS = 1000, 300, 5000
#: A record has the old item, the new item and the key.
RECORD_BYTES = 2 * TEXT_BYTES + 300
#: A client opens a new connection after this many steps, so that a leaked socket shows.
STEPS_PER_CONNECTION = 50
TEMPORARY_ITEMS, TEMPORARY_TABLES_PER_PROTECTED = 200, 6


def create_table(client, name, has_index, has_stream):
    definition = {"TableName": name, "BillingMode": "PAY_PER_REQUEST", **backups.ID_KEY}
    if has_index:
        definition["AttributeDefinitions"] = [{"AttributeName": key, "AttributeType": "S"} for key in ("id", "owner")]
        keys = [{"AttributeName": "owner", "KeyType": "HASH"}]
        definition["GlobalSecondaryIndexes"] = [{"IndexName": "by-owner", "KeySchema": keys, "Projection": {"ProjectionType": "ALL"}}]
    if has_stream:
        definition["StreamSpecification"] = {"StreamEnabled": True, "StreamViewType": "NEW_AND_OLD_IMAGES"}
    client.create_table(**definition)
    backups.wait_for_table(client, name)
    client.update_time_to_live(TableName=name, TimeToLiveSpecification={"Enabled": True, "AttributeName": "expires"})


def owner():
    return {"S": str(random.randrange(1000))}


def item(name):
    expires = {"N": str(int(time.time()) + LIFETIME_SECONDS)}
    return {"id": {"S": str(name)}, "owner": owner(), "expires": expires, "text": {"S": secrets.token_urlsafe(TEXT_BYTES * 3 // 4)}}


class Workload:
    """`steps` and `errors` count by the name of a step. `records` counts those of the stream."""

    def __init__(self, cluster):
        self.urls, self.admin = cluster.urls(), cluster.client(retries=5)
        create_table(self.admin, SESSIONS, has_index=True, has_stream=False)
        create_table(self.admin, RIDES, has_index=False, has_stream=True)
        backups.protect(self.admin, RIDES)
        self.arn = self.admin.describe_table(TableName=RIDES)["Table"]["LatestStreamArn"]
        self.steps, self.errors, self.records = Counter(), Counter(), 0
        self.iterators, self.stopping = {}, threading.Event()
        rates = {self.put_session: 50, self.query_sessions: 10, self.update_rides: 4, self.get_ride: 50, self.read_stream: 1, self.replace_table: 0.05}
        self.threads = [threading.Thread(target=self._repeat, args=pair, daemon=True) for pair in rates.items()]
        for thread in self.threads:
            thread.start()

    def stop(self):
        self.stopping.set()
        for thread in self.threads:
            thread.join()

    def _repeat(self, step, per_second):
        service = "dynamodbstreams" if step == self.read_stream else "dynamodb"
        started, numbers = time.monotonic(), itertools.count()
        for url in itertools.cycle(self.urls):
            with closing(RawClient(url, service=service)) as client:
                for n in itertools.islice(numbers, STEPS_PER_CONNECTION):
                    if self.stopping.wait(started + n / per_second - time.monotonic()):
                        return
                    try:
                        step(client, n)
                        self.steps[step.__name__] += 1
                    except Exception as error:  # noqa: BLE001 - reported in the summary
                        self.errors[f"{step.__name__}: {getattr(error, 'name', repr(error))}"] += 1

    def put_session(self, client, n):
        client.call("PutItem", TableName=SESSIONS, Item=item(n))

    def query_sessions(self, client, _):
        condition = {"KeyConditionExpression": "#o = :o", "ExpressionAttributeNames": {"#o": "owner"}}
        client.call("Query", TableName=SESSIONS, IndexName="by-owner", ExpressionAttributeValues={":o": owner()}, **condition)

    def update_rides(self, client, _):
        puts = [{"Put": {"TableName": RIDES, "Item": item(key)}} for key in random.sample(range(RIDE_KEYS), 2)]
        client.call("TransactWriteItems", TransactItems=puts, ClientRequestToken=secrets.token_hex(16))

    def get_ride(self, client, n):
        client.call("GetItem", TableName=RIDES, Key={"id": {"S": str(random.randrange(RIDE_KEYS))}}, ConsistentRead=n % 2 == 0)

    def read_stream(self, client, _):
        for shard in client.call("DescribeStream", StreamArn=self.arn)["StreamDescription"]["Shards"]:
            name = shard["ShardId"]
            if name not in self.iterators:
                self.iterators[name] = client.call("GetShardIterator", StreamArn=self.arn, ShardId=name, ShardIteratorType="TRIM_HORIZON")["ShardIterator"]
            if self.iterators[name]:
                page = client.call("GetRecords", ShardIterator=self.iterators[name])
                self.iterators[name] = page.get("NextShardIterator")
                self.records += len(page["Records"])

    def replace_table(self, _, n):
        name = f"temporary-{n}"
        create_table(self.admin, name, has_index=True, has_stream=True)
        if n % TEMPORARY_TABLES_PER_PROTECTED == 0:
            backups.enable_recovery(self.admin, name)
        backups.put_all(self.admin, name, [item(key) for key in range(TEMPORARY_ITEMS)])
        for old in self.admin.list_tables()["TableNames"]:
            if old not in (SESSIONS, RIDES, name):
                backups.delete_protected(self.admin, old)
