"""A node with a memory limit of 512 MiB survives hostile clients and keeps serving the others."""

import contextlib
import json
import re
import resource
import socket
import threading
import time
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from botocore.exceptions import BotoCoreError, ClientError

from harness.cgroup import memory_limit
from harness.client import RawClient, create_table
from harness.grpc import PREFACE, frame

KEY, SECRET = "AKIDEXAMPLE", "secret"
MIB = 1 << 20
SECONDS = 12


def open_streams(path):
    """Opens 256 HTTP/2 streams, each a POST whose body never comes."""
    headers = b"\x83\x86\x04" + bytes([len(path)]) + path + b"\x01\x01x"
    return PREFACE + frame(4, 0, 0) + b"".join(frame(1, 4, 2 * n + 1, headers) for n in range(256))


def post(headers, body, missing=0):
    lines = ["POST / HTTP/1.1", "Host: x", "Content-Type: application/x-amz-json-1.0", *headers]
    return "\r\n".join([*lines, f"Content-Length: {len(body) + missing}", "", body]).encode()


def flood(address, count, request, stop):
    """Keeps `count` connections open that have sent `request` and read nothing."""
    host, port = address.rsplit(":", 1)
    with contextlib.ExitStack() as connections:
        for _ in range(count):
            with contextlib.suppress(OSError):
                connections.enter_context(socket.create_connection((host, port), 5)).sendall(request)
        stop.wait()


def peak_memory(pid):
    return 1024 * int(re.search(r"VmHWM:\s+(\d+)", Path(f"/proc/{pid}/status").read_text())[1])


def cpu_seconds(pid):
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / 100


def expensive_requests():
    """Returns (operation, parameters) pairs. Each request is valid or nearly so."""
    key = {"id": {"S": "maps"}}
    copies = "SET " + ",".join(f"a{n}=v" for n in range(520))
    get = {"ProjectionExpression": ",".join(["#n"] * 1290), "ExpressionAttributeNames": {"#n": "n" * 65_000}}
    gets = [{"Get": {"TableName": "table", "Key": {"id": {"S": str(n)}}, **get}} for n in range(100)]
    values = [{"N": str(n)} for n in range(500_000)]
    large = [{"id": {"S": f"large{n}"}} for n in range(40)]
    return [
        ("update_item", {"TableName": "table", "Key": key, "UpdateExpression": copies}),
        ("transact_get_items", {"TransactItems": gets}),
        ("scan", {"TableName": "table", "ScanFilter": {"v": {"ComparisonOperator": "IN", "AttributeValueList": values}}}),
        ("scan", {"TableName": "table", "FilterExpression": "attribute_exists(v.a)"}),
        ("batch_get_item", {"RequestItems": {"table": {"Keys": large, "ProjectionExpression": "v"}}}),
    ]


def repeat(client, operation, parameters, stop):
    """Sends one request again and again. It is serialized and signed only once."""
    requests = []
    client.meta.events.register("before-send", lambda request, **_: requests.append(request))
    # The floods can make the node close this connection before it has read the signature.
    with contextlib.suppress(ClientError, BotoCoreError):
        getattr(client, operation)(**parameters)
    request = urllib.request.Request(requests[0].url, requests[0].body, dict(requests[0].headers))
    while not stop.is_set():
        with contextlib.suppress(OSError), urllib.request.urlopen(request, timeout=30) as response:
            response.read()


@pytest.mark.part("processes")
def test_a_small_node_survives_all_attacks_at_once(dev, tmp_path, root, log_result):
    _, files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files, files))
    ports = ("--grpc-listen", "127.0.0.1:0", "--metrics-listen", "127.0.0.1:0")
    with memory_limit(512 * MIB) as prefix, contextlib.ExitStack() as cleanup:
        node = dev("--access-key", KEY, "--secret-key", SECRET, *ports, prefix=prefix, data_dir=tmp_path / "data")
        cleanup.callback(node.kill)
        grpc = node.process.wait_for_line("gRPC on ").split()[-1]
        probes = node.process.wait_for_line("metrics on ").split()[-1]

        def connect():
            return node.client(access_key=KEY, secret_key=SECRET, seconds=60, parameter_validation=False)

        client = connect()
        create_table(client, "table")
        client.put_item(TableName="table", Item={"id": {"S": "maps"}, "v": {"L": [{"M": {"a": {"NULL": True}}}] * 55_000}})
        for n in range(40):
            client.put_item(TableName="table", Item={"id": {"S": f"large{n}"}, "v": {"S": "x" * 390_000}})

        target = "X-Amz-Target: DynamoDB_20120810.ListTables"
        now = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
        credential = f"Credential={KEY}/{now[:8]}/us-east-1/dynamodb/aws4_request"
        repeated = f"Authorization: AWS4-HMAC-SHA256 {credential}, SignedHeaders={'a;' * 10_000}host, Signature=00"
        floods = [
            (node.address, 3000, open_streams(b"/")),
            (grpc, 3000, open_streams(b"/ringkv.kv.v1.Kv/Put")),
            (node.address, 1100, post([target], " " * 65_000, missing=1)),
            (node.address, 20, post([target], " " * (16 * MIB - 1), missing=1)),
            (node.address, 100, post([target, f"X-Amz-Date: {now}", repeated, "a: " + "a" * 30_000], "{}")),
            (probes, 1000, b"GET /metrics HTTP/1.1\r\n"),
        ]
        stop, served = threading.Event(), 0
        with ThreadPoolExecutor(32) as pool:
            try:
                attacks = [pool.submit(flood, *arguments, stop) for arguments in floods]
                attacks += [pool.submit(repeat, connect(), *request, stop) for request in expensive_requests() * 2]
                end = time.monotonic() + SECONDS
                while time.monotonic() < end:
                    # The client does not retry, so a single throttled request fails the test.
                    client.put_item(TableName="table", Item={"id": {"S": "small"}, "v": {"N": str(served)}})
                    assert urllib.request.urlopen(f"http://{probes}/healthz", timeout=10).status == 200
                    served += 1
                assert connect().list_tables()["TableNames"] == ["table"]
            finally:
                stop.set()
        for attack in attacks:
            attack.result()
        peak = peak_memory(node.process.pid)
        log_result(f"{served} writes served; peak memory {peak // MIB} MiB")
        assert peak < 384 * MIB


def test_a_scan_stops_when_its_client_leaves(dev):
    node = dev()
    client = RawClient(node.address)
    create_table(node.client(), "table")
    for first in range(0, 20_000, 25):
        puts = [{"PutRequest": {"Item": {"id": {"S": str(n)}, "v": {"N": "0"}}}} for n in range(first, first + 25)]
        client.call("BatchWriteItem", RequestItems={"table": puts})
    values = [{"N": str(n)} for n in range(1, 80_000)]
    body = {"TableName": "table", "ScanFilter": {"v": {"ComparisonOperator": "IN", "AttributeValueList": values}}}
    impatient = RawClient(node.address, seconds=1)
    with contextlib.suppress(TimeoutError):
        raise AssertionError(f"the scan is too cheap for this test: {json.dumps(impatient.call('Scan', **body))}")
    time.sleep(1)
    before = cpu_seconds(node.process.pid)
    time.sleep(1)
    assert cpu_seconds(node.process.pid) - before < 0.2
