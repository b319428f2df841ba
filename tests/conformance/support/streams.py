"""Reads the records of a table's stream page by page, and groups them by item."""

from support.responses import sort_sets, to_json
from harness.client import RawClient

#: Fields that depend on the server's identifiers or clock, and are therefore not compared.
SERVER_FIELDS = ("eventID", "awsRegion")
#: The size is not compared either, because dynoxide reports the length of the JSON text.
SERVER_RECORD_FIELDS = ("ApproximateCreationDateTime", "SequenceNumber", "SizeBytes")


class Stream:
    """Resumes after the last record that it has seen, like a consumer with a checkpoint."""

    def __init__(self, server, table):
        self.client = RawClient(server.address, service="dynamodbstreams")
        self.arn = server.call("DescribeTable", TableName=table)["Table"]["LatestStreamArn"]
        shards = self.client.call("DescribeStream", StreamArn=self.arn)["StreamDescription"]["Shards"]
        self.seen = {shard["ShardId"]: None for shard in shards}
        self.client.close()

    def read(self, limit):
        """Returns the new records by item key, in stream order."""
        found = {}
        for shard in self.seen:
            for record in self.records(shard, limit):
                found.setdefault(to_json(record["dynamodb"]["Keys"]), []).append(comparable(record))
        # Otherwise the server might close the idle connection before the next read.
        self.client.close()
        return found

    def iterator(self, shard):
        seen = self.seen[shard]
        kind = {"ShardIteratorType": "AFTER_SEQUENCE_NUMBER", "SequenceNumber": seen} if seen else {"ShardIteratorType": "TRIM_HORIZON"}
        return self.client.call("GetShardIterator", StreamArn=self.arn, ShardId=shard, **kind)["ShardIterator"]

    def records(self, shard, limit):
        iterator, options, is_end = self.iterator(shard), {"Limit": limit}, False
        while not is_end:
            page = self.client.call("GetRecords", ShardIterator=iterator, **options)
            iterator = page["NextShardIterator"]
            for record in page["Records"]:
                self.seen[shard] = record["dynamodb"]["SequenceNumber"]
                yield record
            # With a limit, a page may be empty before the end. Confirm with an unlimited request.
            is_end = not page["Records"] and not options
            options = {"Limit": limit} if page["Records"] else {}


def comparable(record):
    change = {name: value for name, value in record["dynamodb"].items() if name not in SERVER_RECORD_FIELDS}
    return sort_sets({name: value for name, value in record.items() if name not in SERVER_FIELDS} | {"dynamodb": change})
