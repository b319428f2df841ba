"""A proxy that makes a ringkv node behave like Amazon DynamoDB, as far as that is documented.

It reports no progress in a shard, writes times as in `1.7E9`, has sequence numbers of 40 digits,
puts the attributes of a key in any order, returns empty pages before records, lists children late,
leaves shards out of listings, and throttles. It serves the streams at a second address.
"""

import json
import random
import re
import threading
import time
from contextlib import closing
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from .client import ApiError, RawClient
from .process import STARTED

KEY = {"AWS_ACCESS_KEY_ID": "ASIAEXAMPLE", "AWS_SECRET_ACCESS_KEY": "secret", "AWS_SESSION_TOKEN": "a/token=="}
REGION = "eu-west-1"
STREAM_OPERATIONS = ("DescribeStream", "GetShardIterator", "GetRecords")
SEQUENCE_OFFSET = 10**39
#: How long a child is missing from the listings.
CHILD_SECONDS = 2
#: An iterator has this prefix once for each empty page that precedes its records.
EMPTY_PAGE = "~"


class Amazon:
    """`remote` is the field of a KvPipeline that leads here.

    `intercept(operation, request)` is called before each request is passed on. It may block, or
    raise `ApiError`. `units` has (time, capacity units) of each scan. A new iterator returns
    `empty_pages` empty pages first, unless it starts at the end of its shard.
    """

    def __init__(self, url, seed, is_unreliable=True):
        self.url, self.random, self.is_unreliable = url, random.Random(seed), is_unreliable
        self.intercept, self.units, self.listed_at = lambda operation, request: None, [], {}
        self.empty_pages = 0
        self.servers = [self._serve(is_for_streams) for is_for_streams in (False, True)]
        endpoint, streams = (f"http://127.0.0.1:{server.server_port}" for server in self.servers)
        self.remote = {"region": REGION, "endpoint": endpoint, "streamsEndpoint": streams}
        STARTED.append(self)

    def _serve(self, is_for_streams):
        amazon = self

        class Handler(BaseHTTPRequestHandler):
            protocol_version, disable_nagle_algorithm = "HTTP/1.1", True

            def do_POST(self):
                request = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
                operation = self.headers["X-Amz-Target"].rpartition(".")[2]
                try:
                    if (operation in STREAM_OPERATIONS) != is_for_streams:
                        raise ApiError(400, "UnknownOperationException", "")
                    _authenticate(self.headers)
                    status, text = 200, amazon._respond(operation, request)
                except ApiError as error:
                    status, text = error.status, json.dumps(error.body or {"__type": f"com.amazonaws#{error.name}", "message": error.message})
                self.send_response(status)
                self.send_header("Content-Length", str(len(text)))
                self.end_headers()
                self.wfile.write(text.encode())

            def log_message(self, *_):
                pass

        class Server(ThreadingHTTPServer):
            request_queue_size = 128

        server = Server(("127.0.0.1", 0), Handler)
        # A killed worker resets its connections.
        server.handle_error = lambda *_: None
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        return server

    def _happens(self, share):
        return self.is_unreliable and self.random.random() < share

    def _respond(self, operation, request):
        if operation in ("DescribeStream", "Scan", "GetRecords", "BatchGetItem", "TransactWriteItems") and self._happens(0.03):
            raise ApiError(400, "LimitExceededException" if operation in STREAM_OPERATIONS else "ThrottlingException", "Rate exceeded")
        if operation == "GetRecords" and self._happens(0.2):
            return json.dumps({"Records": [], "NextShardIterator": request["ShardIterator"]})
        if operation == "GetRecords" and request["ShardIterator"].startswith(EMPTY_PAGE):
            return json.dumps({"Records": [], "NextShardIterator": request["ShardIterator"].removeprefix(EMPTY_PAGE)})
        request.pop("RingkvProgress", None)
        if "SequenceNumber" in request:
            request["SequenceNumber"] = f"{int(request['SequenceNumber']) - SEQUENCE_OFFSET:021}"
        self.intercept(operation, request)
        with closing(RawClient(self.url, service="dynamodbstreams" if operation in STREAM_OPERATIONS else "dynamodb")) as client:
            response = client.call(operation, **request)
        if operation == "Scan" and "ConsumedCapacity" in response:
            self.units.append((time.monotonic(), response["ConsumedCapacity"]["CapacityUnits"]))
        if operation == "GetShardIterator" and request["ShardIteratorType"] != "LATEST":
            response["ShardIterator"] = EMPTY_PAGE * self.empty_pages + response["ShardIterator"]
        if operation == "DescribeStream":
            stream = response["StreamDescription"]
            stream["Shards"] = [shard for shard in stream["Shards"] if self._is_listed(shard)]
        for record in response.get("Records", ()):
            keys = list(record["dynamodb"]["Keys"].items())
            record["dynamodb"]["Keys"] = dict(self.random.sample(keys, len(keys)))
        text = re.sub(r'(SequenceNumber": ")(\d+)', lambda found: f"{found[1]}{int(found[2]) + SEQUENCE_OFFSET}", json.dumps(response))
        return re.sub(r'(CreationDateTime": \d)(\d{9})([,}])', r"\1.\2E9\3", text)

    def _is_listed(self, shard):
        if not self.is_unreliable:
            return True
        since = self.listed_at.setdefault(shard["ShardId"], time.monotonic())
        is_late = "ParentShardId" in shard and time.monotonic() < since + CHILD_SECONDS
        return not is_late and not self._happens(0.05)

    def close(self):
        for server in self.servers:
            server.shutdown()
            server.server_close()
        STARTED.remove(self)

    def logs(self):
        return {}


def _authenticate(headers):
    authorization = headers["Authorization"]
    is_signed = f"Credential={KEY['AWS_ACCESS_KEY_ID']}/" in authorization and f"/{REGION}/dynamodb/" in authorization
    if not is_signed or "x-amz-security-token" not in authorization or headers["X-Amz-Security-Token"] != KEY["AWS_SESSION_TOKEN"]:
        raise ApiError(400, "UnrecognizedClientException", "The security token included in the request is invalid.")
