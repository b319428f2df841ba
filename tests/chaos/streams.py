"""A consumer that follows the table's stream in one region, also during faults."""

import itertools
import threading

from harness.client import RawClient
from harness.load import FAILURES

from .checkers import Replay
from .workload import CLIENT_SECONDS, TABLE

POLL_SECONDS = 1
PAGE_RECORDS = 200


class Consumer:
    """Passes each record to `replay` once, and those of a shard before those of its children."""

    def __init__(self, region):
        self.region, self.urls = region.name, itertools.cycle(region.urls())
        self.arn, self.replay = region.describe(TABLE)["LatestStreamArn"], Replay()
        self.iterators, self.positions, self.finished = {}, {}, set()
        self.last_error, self.stopping, self.lock = None, threading.Event(), threading.Lock()
        self.thread = threading.Thread(target=self._run, daemon=True)
        self.thread.start()

    def items(self):
        with self.lock:
            return dict(self.replay.items)

    def stop(self):
        self.stopping.set()
        self.thread.join()

    def _run(self):
        while not self.stopping.wait(POLL_SECONDS):
            client = RawClient(next(self.urls), CLIENT_SECONDS, "dynamodbstreams", self.region)
            try:
                for shard in client.call("DescribeStream", StreamArn=self.arn)["StreamDescription"]["Shards"]:
                    if shard["ShardId"] not in self.finished and shard.get("ParentShardId") in (None, *self.finished):
                        self._read(client, shard["ShardId"])
            except FAILURES as error:
                self.last_error = repr(error)
            client.close()

    def _read(self, client, shard):
        # After an error, the consumer resumes from its last record, as a restarted one would.
        iterator = self.iterators.pop(shard, None) or self._resume(client, shard)
        while iterator:
            page = client.call("GetRecords", ShardIterator=iterator, Limit=PAGE_RECORDS)
            with self.lock:
                for record in page["Records"]:
                    self.replay.apply(record)
                    self.positions[shard] = record["dynamodb"]["SequenceNumber"]
            iterator = page.get("NextShardIterator")
            if iterator and len(page["Records"]) < PAGE_RECORDS:
                self.iterators[shard] = iterator
                return
        self.finished.add(shard)

    def _resume(self, client, shard):
        start = {"ShardIteratorType": "TRIM_HORIZON"}
        if shard in self.positions:
            start = {"ShardIteratorType": "AFTER_SEQUENCE_NUMBER", "SequenceNumber": self.positions[shard]}
        return client.call("GetShardIterator", StreamArn=self.arn, ShardId=shard, **start)["ShardIterator"]
